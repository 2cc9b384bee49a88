//! Resolves the TLS settings of each listener and of connections to other nodes.
//!
//! Called by `broker` at startup and when a listener's dynamic configuration changes. Invariant:
//! the TLS settings of a loaded configuration are valid; only the files that they name can still
//! fail to load.

use super::error::ConfigError;
use super::listeners::{Listeners, SecurityProtocol, protocol};
use super::values::StaticValues;
use milena_metadata::ConfigValues;
use milena_net::tls::{TlsError, TlsSettings};
use milena_settings::key;

impl SecurityProtocol {
    /// Whether the protocol uses TLS.
    pub const fn is_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }
}

pub(super) fn controller_listener_protocol(
    values: &StaticValues,
    listeners: &Listeners,
) -> (String, SecurityProtocol) {
    if let Some(own) = listeners.controller.first() {
        return (own.name.clone(), own.protocol);
    }
    let name = values
        .list(key!("controller.listener.names"))
        .first()
        .map_or_else(|| "CONTROLLER".to_owned(), |name| name.to_ascii_uppercase());
    let protocol = protocol(values, &name, true).unwrap_or(SecurityProtocol::Plaintext);
    (name, protocol)
}

pub(super) fn settings(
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
        if let Some(value) = changed.and_then(|changed| changed.get(&format!("{prefix}{key}"))) {
            Some(value.clone())
        } else if has_login && key == "ssl.client.auth" {
            // As in Kafka, a SASL listener requests client certificates only through its prefixed
            // key.
            Some(values.own_text(listener, key).unwrap_or("none".to_owned()))
        } else {
            values.text_for(listener, key)
        }
    })
}

/// Validates the TLS settings of all listeners and of connections to controllers.
pub(super) fn validate(values: &StaticValues, listeners: &Listeners) -> Result<(), ConfigError> {
    let all = listeners
        .open
        .iter()
        .chain(&listeners.controller)
        .map(|listener| (listener.name.clone(), listener.protocol))
        .chain([controller_listener_protocol(values, listeners)]);
    for (name, _) in all.filter(|(_, protocol)| protocol.is_tls()) {
        settings(values, &name, None)
            .map_err(|error| ConfigError::combination(format!("listener {name}: {error}")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerConfig;

    #[test]
    fn sasl_listener_uses_only_its_prefixed_client_auth() {
        let settings_of = |listener: &str, own: &str| {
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
        assert!(settings_of("A", "none").contains("client_auth: Required"));
        assert!(settings_of("B", "none").contains("client_auth: None"));
        assert!(settings_of("B", "requested").contains("client_auth: Requested"));
    }
}
