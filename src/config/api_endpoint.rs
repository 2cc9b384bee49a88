//! Reads where an HTTP API listens, and whom it admits.
//!
//! Invariants: an API never admits an anonymous caller where listeners require credentials, and it
//! accepts passwords over plain HTTP only on a loopback address.

use super::addresses::{Address, read_address};
use super::console::{Https, requires_certificate};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::roles::Roles;
use super::values::StaticValues;
use milena_security::sasl::openid::is_loopback;
use milena_settings::key;
use milena_settings::keys::KeyName;

/// Containers reach their host's loopback address by these names, which public DNS does not have.
const CONTAINER_HOSTS: [&str; 2] = ["host.docker.internal", "host.containers.internal"];

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApiEndpoint {
    pub address: Address,
    pub https: Https,
    pub requires_login: bool,
    /// The names that a `Host` header may have besides `localhost` and IP addresses, or `None` for any.
    pub host_names: Option<Vec<String>>,
}

/// The names of one API.
pub(super) struct EndpointKeys {
    pub purpose: &'static str,
    pub enable: KeyName,
    pub listener: &'static str,
    pub https: &'static str,
    /// As in `listener.name.NAME.ssl.*`.
    pub tls_name: &'static str,
}

impl EndpointKeys {
    /// Returns `None` if this node does not serve the API.
    pub(super) fn read(
        &self,
        values: &StaticValues,
        listeners: &Listeners,
    ) -> Result<Option<ApiEndpoint>, ConfigError> {
        let EndpointKeys {
            purpose,
            enable,
            listener,
            https: https_key,
            tls_name,
        } = *self;
        let open = &listeners.open;
        // A dedicated controller serves no API, and may share its file with the brokers.
        if !values.boolean(enable)? || !Roles::of(values).broker {
            return Ok(None);
        }
        let rejected = |message| Err(ConfigError::combination(message));
        let Some(address) = read_address(values, listener)? else {
            return rejected(format!("{}=true needs a host:port in {listener}", &*enable));
        };
        let https = Https::read(values, https_key);
        let has_sasl = open.iter().any(|listener| listener.protocol.has_sasl());
        if has_sasl && https == Https::Off && !is_loopback(&address.host) {
            return rejected(format!(
                "{listener}={address} would receive passwords unencrypted; set {https_key} to on or proxy, or use a loopback address"
            ));
        }
        let has_certificates = open
            .iter()
            .any(|listener| requires_certificate(values, listener));
        let asks_for_certificate =
            https == Https::On && values.own_text(tls_name, "ssl.client.auth").is_some();
        if has_certificates && !has_sasl && !asks_for_certificate {
            return rejected(format!(
                "clients authenticate by certificate, so {purpose} needs {https_key}=on and listener.name.{tls_name}.ssl.client.auth=required"
            ));
        }
        let requires_login = has_sasl || has_certificates;
        // Only its address protects such an API, and DNS rebinding lets a web page reach that.
        let is_local = !requires_login && https == Https::Off && is_loopback(&address.host);
        let mut host_names = values.list(key!("milena.console.hosts"));
        host_names.extend(CONTAINER_HOSTS.map(str::to_owned));
        Ok(Some(ApiEndpoint {
            address,
            https,
            requires_login,
            host_names: is_local.then_some(host_names),
        }))
    }
}

/// Returns how many of the `wanted` connections an API may have. The logs and the Kafka connections keep
/// most file descriptors.
pub(super) fn connections_max(wanted: u64) -> usize {
    let files = milena_platform::process::open_files_limit().map_or(u64::MAX, |files| files / 8);
    wanted.min(files).clamp(16, 4_096) as usize
}
