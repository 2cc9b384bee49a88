//! Which listeners are served with TLS, and how, and how other nodes of the cluster are reached.
//!
//! Called by `broker` at the start and whenever values of a listener change. Invariant: a configuration that was
//! loaded has no setting of TLS that cannot be; only the files may turn out to be wrong.

use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol, protocol};
use super::server_config::ServerConfig;
use super::values::StaticValues;
use milena_metadata::ConfigValues;
use milena_net::tls::{TlsError, TlsSettings};

impl SecurityProtocol {
    /// Whether its bytes are encrypted.
    pub const fn is_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }
}

impl ServerConfig {
    /// The settings of TLS of a listener, below what was set for this broker while it runs.
    ///
    /// # Errors
    /// If what was set cannot be.
    pub(crate) fn tls_settings(
        &self,
        listener: &str,
        changed: Option<&ConfigValues>,
    ) -> Result<TlsSettings, TlsError> {
        settings(&self.values, listener, changed)
    }

    /// The protocol of the listener between brokers.
    pub(crate) fn protocol_between_brokers(&self) -> SecurityProtocol {
        let mut open = self.listeners.open.iter();
        let between = open.find(|listener| listener.name == self.listeners.inter_broker);
        between.map_or(SecurityProtocol::Plaintext, |listener| listener.protocol)
    }

    /// The name and the protocol of the listener at which controllers are reached: the first of
    /// `controller.listener.names`, as in Kafka.
    pub(crate) fn way_to_controllers(&self) -> (String, SecurityProtocol) {
        way_to_controllers(&self.values, &self.listeners)
    }
}

fn way_to_controllers(values: &StaticValues, listeners: &Listeners) -> (String, SecurityProtocol) {
    if let Some(own) = listeners.controller.first() {
        return (own.name.clone(), own.protocol);
    }
    let named = values.list("controller.listener.names").into_iter().next();
    let name = named.unwrap_or_else(|| "CONTROLLER".to_owned());
    let name = name.to_ascii_uppercase();
    let protocol = protocol(values, &name, true).unwrap_or(SecurityProtocol::Plaintext);
    (name, protocol)
}

fn settings(
    values: &StaticValues,
    listener: &str,
    changed: Option<&ConfigValues>,
) -> Result<TlsSettings, TlsError> {
    let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
    let has_login = protocol(values, listener, true).is_ok_and(SecurityProtocol::has_sasl);
    TlsSettings::read(|key| {
        // SASL determines the principal, so a certificate that matches no rule is no reason to reject a client.
        if has_login && key == "ssl.principal.mapping.rules" {
            return None;
        }
        let changed = changed.and_then(|changed| changed.get(&format!("{prefix}{key}")));
        changed
            .cloned()
            .or_else(|| match has_login && key == "ssl.client.auth" {
                // Who logs in shows a certificate only where that listener itself asks for one, as in Kafka.
                true => Some(values.own_text(listener, key).unwrap_or("none".to_owned())),
                false => values.text_for(listener, key),
            })
    })
}

/// Refuses settings with which a listener could not be served, or no other node be reached.
pub(super) fn judge(values: &StaticValues, listeners: &Listeners) -> Result<(), ConfigError> {
    let own = listeners.open.iter().chain(&listeners.controller);
    let own = own.map(|listener| (listener.name.clone(), listener.protocol));
    let all = own.chain([way_to_controllers(values, listeners)]);
    for (name, _) in all.filter(|(_, protocol)| protocol.is_tls()) {
        settings(values, &name, None)
            .map_err(|error| ConfigError::combination(format!("listener {name}: {error}")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServerConfig;

    #[test]
    fn who_logs_in_needs_a_certificate_only_where_the_listener_itself_asks_for_one() {
        let asks = |listener: &str, own: &str| {
            let config = ServerConfig::of(&[
                (
                    "listener.security.protocol.map",
                    "PLAINTEXT:PLAINTEXT,A:SSL,B:SASL_SSL",
                ),
                ("ssl.client.auth", "required"),
                ("listener.name.b.ssl.client.auth", own),
            ]);
            let settings = settings(&config.unwrap().values, listener, None);
            format!("{:?}", settings.unwrap())
        };
        assert!(asks("A", "none").contains("client_auth: Required"));
        assert!(asks("B", "none").contains("client_auth: None"));
        assert!(asks("B", "requested").contains("client_auth: Requested"));
    }
}
