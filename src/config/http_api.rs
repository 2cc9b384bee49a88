//! Reads the settings of the HTTP API.

use super::api_endpoint::{ApiEndpoint, EndpointKeys, connections_max};
use super::error::ConfigError;
use super::listeners::Listeners;
use super::values::StaticValues;
use milena_settings::key;

pub const ENABLE: &str = "milena.http.api.enable";
pub const LISTENER: &str = "milena.http.api.listener";
pub const HTTPS: &str = "milena.http.api.https";
/// The name under which `listener.name.NAME.ssl.*` keys apply to the API.
pub const TLS_NAME: &str = "http";
const KEYS: EndpointKeys = EndpointKeys {
    purpose: "the HTTP API",
    enable: key!(ENABLE),
    listener: LISTENER,
    https: HTTPS,
    tls_name: TLS_NAME,
};
/// The connections have a quarter of the memory, and each takes about 64 KiB.
const MEMORY_PER_CONNECTION: u64 = 4 * (64 << 10);

/// The settings of an enabled API.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpApiConfig {
    pub endpoint: ApiEndpoint,
    pub memory_bytes: usize,
    pub connections_max: usize,
}

pub(super) fn read(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<Option<HttpApiConfig>, ConfigError> {
    let Some(endpoint) = KEYS.read(values, listeners)? else {
        return Ok(None);
    };
    let bytes: u64 = values.number(key!("milena.http.api.memory.bytes"))?;
    Ok(Some(HttpApiConfig {
        endpoint,
        memory_bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
        connections_max: connections_max(bytes / MEMORY_PER_CONNECTION),
    }))
}
