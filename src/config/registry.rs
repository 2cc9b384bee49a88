//! Reads the settings of the schema registry.

use super::api_endpoint::{ApiEndpoint, EndpointKeys, connections_max};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::values::StaticValues;
use milena_settings::key;

pub const ENABLE: &str = "milena.registry.enable";
pub const LISTENER: &str = "milena.registry.listener";
pub const HTTPS: &str = "milena.registry.https";
pub const ID_MIN: &str = "milena.registry.id.min";
/// The name under which `listener.name.NAME.ssl.*` keys apply to the registry.
pub const TLS_NAME: &str = "registry";
const KEYS: EndpointKeys = EndpointKeys {
    purpose: "the schema registry",
    enable: key!(ENABLE),
    listener: LISTENER,
    https: HTTPS,
    tls_name: TLS_NAME,
};
/// The part of the memory budget that allows one connection.
const BUDGET_PER_CONNECTION: u64 = 1 << 20;

/// The settings of an enabled registry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistryConfig {
    pub endpoint: ApiEndpoint,
    pub state_bytes_max: usize,
    /// The memory for large requests, and as much for large responses.
    pub buffer_bytes: usize,
    pub connections_max: usize,
}

pub(super) fn read(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<Option<RegistryConfig>, ConfigError> {
    let Some(endpoint) = KEYS.read(values, listeners)? else {
        return Ok(None);
    };
    let budget = values.memory.bytes;
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    Ok(Some(RegistryConfig {
        endpoint,
        state_bytes_max: match values.number(key!("milena.registry.bytes.max"))? {
            0 => size(budget / 16),
            bytes => bytes,
        },
        buffer_bytes: size((budget / 32).clamp(4 << 20, 64 << 20)),
        connections_max: connections_max(budget / BUDGET_PER_CONNECTION),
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
                .map(|it| it.registry().unwrap().endpoint.requires_login)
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
