//! The settings that a [`ServerConfig`] derives from its values on demand. Its public fields are
//! released, so it cannot store them.

use super::ServerConfig;
use crate::audit::{self, AuditConfig};
use crate::cluster::QuorumNodes;
use crate::console::{self, ConsoleConfig};
use crate::error::ConfigError;
use crate::listeners::SecurityProtocol;
use crate::registry::{self, RegistryConfig};
use crate::roles::Roles;
use crate::sasl::kerberos::{self, KerberosConfig};
use crate::{object_store, tls};
use milena_metadata::ConfigValues;
use milena_net::tls::{TlsError, TlsSettings};
use milena_security::sasl::ClaimRules;
use milena_settings::key;
use milena_tier::StoreConfig;

impl ServerConfig {
    /// Whether the node has the broker role; otherwise it is only a controller.
    #[doc(hidden)]
    pub fn is_broker(&self) -> bool {
        self.roles().broker
    }

    /// Returns `process.roles`.
    #[doc(hidden)]
    pub fn roles(&self) -> Roles {
        Roles::of(&self.values)
    }

    /// Returns the quorum settings.
    #[doc(hidden)]
    pub fn quorum_nodes(&self) -> Result<QuorumNodes, ConfigError> {
        QuorumNodes::read(&self.values, &self.listeners)
    }

    /// Returns the settings of the audit log.
    #[doc(hidden)]
    pub fn audit(&self) -> AuditConfig {
        audit::read(&self.values).expect("the values were validated")
    }

    /// Returns the rules for the claims of a listener's tokens.
    #[doc(hidden)]
    pub fn claim_rules(&self, listener: &str) -> ClaimRules {
        crate::sasl::claim_rules(&self.values, listener).expect("the values were validated")
    }

    /// Returns the console's settings, or `None` if this node serves no console.
    #[doc(hidden)]
    pub fn console(&self) -> Option<ConsoleConfig> {
        // Loading the configuration has reported any error.
        let console = console::read(&self.values, &self.listeners, &self.sasl)
            .ok()
            .flatten();
        console.filter(|_| self.is_broker())
    }

    /// Returns the Kerberos settings.
    #[doc(hidden)]
    pub fn kerberos(&self) -> KerberosConfig {
        // Loading the configuration has reported any error.
        kerberos::read(&self.values, &self.listeners).unwrap_or_default()
    }

    /// Returns the settings of the schema registry, if this node serves it.
    #[doc(hidden)]
    pub fn registry(&self) -> Option<RegistryConfig> {
        // Loading the configuration has reported any error.
        registry::read(&self.values, &self.listeners).ok().flatten()
    }

    /// Returns the settings of the HTTP API, if this node serves it.
    #[doc(hidden)]
    pub fn http_api(&self) -> Option<crate::http_api::HttpApiConfig> {
        crate::http_api::read(&self.values, &self.listeners)
            .ok()
            .flatten()
    }

    /// Returns the TLS settings of the console or of an API. Clients are asked for a
    /// certificate only by the prefixed key.
    #[doc(hidden)]
    pub fn https_settings(&self, name: &str) -> Result<TlsSettings, TlsError> {
        TlsSettings::read(|key| match key {
            "ssl.principal.mapping.rules" if name == console::TLS_NAME => None,
            "ssl.client.auth" => {
                let own = self.values.own_text(name, key);
                Some(own.unwrap_or_else(|| "none".to_owned()))
            }
            _ => self.values.text_for(name, key),
        })
    }

    /// Returns the object store, or `None` if tiered storage is disabled.
    #[doc(hidden)]
    pub fn object_store(&self) -> Option<StoreConfig> {
        // An invalid setting was rejected when the configuration was loaded.
        object_store::read(&self.values).ok().flatten()
    }

    /// Returns `milena.tier.read.only`.
    #[doc(hidden)]
    pub fn is_tier_read_only(&self) -> bool {
        self.values
            .boolean(key!("milena.tier.read.only"))
            .unwrap_or(false)
    }

    /// Returns `milena.tier.threads`.
    #[doc(hidden)]
    pub fn tier_threads(&self) -> usize {
        self.values.number(key!("milena.tier.threads")).unwrap_or(1)
    }

    /// Returns a listener's TLS settings, with the dynamic values in `changed` taking precedence.
    ///
    /// # Errors
    /// If a setting is invalid.
    #[doc(hidden)]
    pub fn tls_settings(
        &self,
        listener: &str,
        changed: Option<&ConfigValues>,
    ) -> Result<TlsSettings, TlsError> {
        tls::settings(&self.values, listener, changed)
    }

    /// Returns the security protocol of the inter-broker listener.
    #[doc(hidden)]
    pub fn inter_broker_protocol(&self) -> SecurityProtocol {
        self.listeners
            .open
            .iter()
            .find(|listener| listener.name == self.listeners.inter_broker)
            .map_or(SecurityProtocol::Plaintext, |listener| listener.protocol)
    }

    /// Returns the listener name and protocol for connections to controllers: as in Kafka, the
    /// first of `controller.listener.names`.
    #[doc(hidden)]
    pub fn controller_listener_protocol(&self) -> (String, SecurityProtocol) {
        tls::controller_listener_protocol(&self.values, &self.listeners)
    }
}
