//! Reads the settings of the schema registry.
//!
//! Invariants: the registry never admits an anonymous caller where listeners require credentials, and
//! it accepts passwords over plain HTTP only on a loopback address.

use super::addresses::{Address, read_address};
use super::console::{Https, requires_certificate};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::roles::Roles;
use super::values::StaticValues;
use milena_security::sasl::openid::is_loopback;
use milena_settings::key;

pub const ENABLE: &str = "milena.registry.enable";
pub const LISTENER: &str = "milena.registry.listener";
pub const ID_MIN: &str = "milena.registry.id.min";
/// The name under which `listener.name.NAME.ssl.*` keys apply to the registry.
pub const TLS_NAME: &str = "registry";
/// Containers reach their host's loopback address by these names, which public DNS does not have.
const CONTAINER_HOSTS: [&str; 2] = ["host.docker.internal", "host.containers.internal"];
const CONNECTIONS_MAX: u64 = 4_096;
/// The part of the memory budget that allows one connection.
const BUDGET_PER_CONNECTION: u64 = 1 << 20;

/// The settings of an enabled registry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistryConfig {
    pub address: Address,
    pub https: Https,
    pub requires_login: bool,
    /// The names that a `Host` header may have besides `localhost` and IP addresses, or `None` for any.
    pub host_names: Option<Vec<String>>,
    pub state_bytes_max: usize,
    /// The memory for large requests, and as much for large responses.
    pub buffer_bytes: usize,
    pub connections_max: usize,
}

pub(super) fn read(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<Option<RegistryConfig>, ConfigError> {
    let open = &listeners.open;
    // A dedicated controller has no registry, and may share its file with the brokers.
    if !values.boolean(key!(ENABLE))? || !Roles::of(values).broker {
        return Ok(None);
    }
    let rejected = |message| Err(ConfigError::combination(message));
    let Some(address) = read_address(values, LISTENER)? else {
        return rejected(format!("{ENABLE}=true needs a host:port in {LISTENER}"));
    };
    let https = Https::read(values, "milena.registry.https");
    let has_sasl = open.iter().any(|listener| listener.protocol.has_sasl());
    if has_sasl && https == Https::Off && !is_loopback(&address.host) {
        return rejected(format!(
            "{LISTENER}={address} would receive passwords unencrypted; set milena.registry.https to on or proxy, or use a loopback address"
        ));
    }
    let has_certificates = open.iter().any(|it| requires_certificate(values, it));
    let asks_for_certificate =
        https == Https::On && values.own_text(TLS_NAME, "ssl.client.auth").is_some();
    if has_certificates && !has_sasl && !asks_for_certificate {
        return rejected(format!(
            "clients authenticate by certificate, so the schema registry needs milena.registry.https=on and listener.name.{TLS_NAME}.ssl.client.auth=required"
        ));
    }
    let requires_login = has_sasl || has_certificates;
    // Only its address protects such a registry, and DNS rebinding lets a web page reach that.
    let is_local = !requires_login && https == Https::Off && is_loopback(&address.host);
    let mut host_names = values.list(key!("milena.console.hosts"));
    host_names.extend(CONTAINER_HOSTS.map(str::to_owned));
    let budget = values.memory.bytes;
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    // The logs and the Kafka connections keep most file descriptors.
    let files = milena_platform::process::open_files_limit().map_or(u64::MAX, |it| it / 8);
    Ok(Some(RegistryConfig {
        address,
        https,
        requires_login,
        host_names: is_local.then_some(host_names),
        state_bytes_max: match values.number(key!("milena.registry.bytes.max"))? {
            0 => size(budget / 16),
            bytes => bytes,
        },
        buffer_bytes: size((budget / 32).clamp(4 << 20, 64 << 20)),
        connections_max: size(
            (budget / BUDGET_PER_CONNECTION)
                .min(files)
                .clamp(16, CONNECTIONS_MAX),
        ),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerConfig;

    #[test]
    fn the_registry_is_off_by_default_and_never_weaker_than_the_listeners() {
        assert_eq!(ServerConfig::of(&[]).unwrap().registry(), None);
        let registry = |protocol: &str, address| {
            let listeners = format!("{protocol}://127.0.0.1:9092");
            let config = ServerConfig::of(&[
                (ENABLE, "true"),
                (LISTENER, address),
                ("listeners", &listeners),
                ("security.inter.broker.protocol", protocol),
                ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
                ("ssl.client.auth", "required"),
            ]);
            config
                .map(|it| it.registry().unwrap().requires_login)
                .map_err(|it| it.to_string())
        };
        assert_eq!(registry("PLAINTEXT", "0.0.0.0:1"), Ok(false));
        assert_eq!(registry("SASL_PLAINTEXT", "localhost:1"), Ok(true));
        assert!(
            registry("SASL_PLAINTEXT", "0.0.0.0:1")
                .unwrap_err()
                .contains("unencrypted")
        );
        assert!(
            registry("SSL", "localhost:1")
                .unwrap_err()
                .contains("by certificate")
        );
    }
}
