//! Reads the settings of the web console.
//!
//! Invariants: the console never admits an anonymous user where listeners require credentials, and
//! it accepts passwords over plain HTTP only on a loopback address. The defaults never cause an
//! error.

use std::net::{IpAddr, SocketAddr};

use super::addresses::{Address, read_address};
use super::error::ConfigError;
use super::listeners::{Listener, Listeners, SecurityProtocol};
use super::values::{Place, StaticValues};
use milena_settings::key;

pub(super) const LISTENER: &str = "milena.console.listener";
/// The default port minus the port of the first listener: 9555 for 9092. Its difference from the
/// distance of the metrics port is an odd 151, so that brokers with a usual spacing do not collide.
pub(super) const PORT_DISTANCE: u16 = 463;
/// The name under which `listener.name.NAME.ssl.*` keys apply to the console.
pub(super) const TLS_NAME: &str = "console";

/// How browsers reach the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Https {
    Off,
    On,
    /// A proxy terminates TLS.
    Proxy,
}

/// The settings of an enabled console.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct ConsoleConfig {
    #[doc(hidden)]
    pub address: Address,
    #[doc(hidden)]
    pub is_read_only: bool,
    #[doc(hidden)]
    pub requires_login: bool,
    #[doc(hidden)]
    pub https: Https,
    #[doc(hidden)]
    pub host_names: Vec<String>,
}

impl ConsoleConfig {
    /// Returns the URL of a console that is bound to `address`.
    #[doc(hidden)]
    pub fn url(&self, address: SocketAddr) -> String {
        match self.https {
            Https::On => format!("https://{address}"),
            Https::Off | Https::Proxy => format!("http://{address}"),
        }
    }
}

/// Reads and validates the console's keys.
pub(super) fn read(
    values: &StaticValues,
    listeners: &Listeners,
) -> Result<Option<ConsoleConfig>, ConfigError> {
    let keyword = |key| values.text(key).unwrap_or_default().to_ascii_lowercase();
    let mode = keyword("milena.console");
    let Some(address) = read_address(values, LISTENER)?.filter(|_| mode != "off") else {
        return Ok(None);
    };
    let open = &listeners.open;
    let requires_login = open.iter().any(|listener| listener.protocol.has_sasl());
    let requires_certificate = |listener: &Listener| {
        let client_auth = values.text_for(&listener.name, "ssl.client.auth");
        listener.protocol == SecurityProtocol::Ssl
            && client_auth.is_some_and(|value| value.eq_ignore_ascii_case("required"))
    };
    if !requires_login && open.iter().any(requires_certificate) {
        let is_explicit = values
            .get_set(&key!(LISTENER))
            .is_some_and(|value| !matches!(value.place, Place::Derived(_)));
        if !is_explicit {
            return Ok(None);
        }
        if open.iter().all(requires_certificate) {
            return Err(ConfigError::combination(format!(
                "{LISTENER} is set, but all listeners authenticate clients by certificate, so the console has no users who could log in; add a SASL listener, or set milena.console=off"
            )));
        }
    }
    let https = match keyword("milena.console.https").as_str() {
        "on" => Https::On,
        "proxy" => Https::Proxy,
        _ => Https::Off,
    };
    if requires_login && https == Https::Off && !is_loopback(&address.host) {
        return Err(ConfigError::combination(format!(
            "{LISTENER}={address} would receive passwords unencrypted; set milena.console.https to on or proxy, or use a loopback address"
        )));
    }
    Ok(Some(ConsoleConfig {
        address,
        is_read_only: mode == "read-only",
        requires_login,
        https,
        host_names: values.list(key!("milena.console.hosts")),
    }))
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerConfig;
    use crate::Sources;

    const SASL: &str =
        "listeners=SASL_PLAINTEXT://:9092\nsecurity.inter.broker.protocol=SASL_PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256\n";
    const CERTIFICATES: &str = "listeners=SSL://:9092\nsecurity.inter.broker.protocol=SSL
ssl.client.auth=required\n";

    fn console(text: &str) -> Result<Option<ConsoleConfig>, String> {
        let sources = Sources {
            file: Some(("server.properties", text.as_bytes())),
            ..Sources::default()
        };
        let config = ServerConfig::load(sources).map_err(|error| error.to_string())?;
        Ok(config.console())
    }

    #[test]
    fn the_address_is_derived_for_servers_and_explicit_otherwise() {
        for (text, expected) in [
            ("node.id=1", Some("127.0.0.1:9555")),
            ("listeners=PLAINTEXT://:9094", Some("127.0.0.1:9557")),
            ("listeners=PLAINTEXT://127.0.0.1:0", None),
            ("listeners=PLAINTEXT://127.0.0.1:65500", None),
            ("milena.console.listener=0.0.0.0:80", Some("0.0.0.0:80")),
            ("milena.console.listener=", None),
            ("milena.console=off", None),
        ] {
            let address = console(text).unwrap().map(|it| it.address.to_string());
            assert_eq!(address.as_deref(), expected, "{text}");
        }
        for config in [ServerConfig::of, ServerConfig::embedded] {
            assert_eq!(config(&[]).unwrap().console(), None);
            let explicit = config(&[(LISTENER, "127.0.0.1:0")]).unwrap();
            assert!(explicit.console().is_some());
        }
    }

    #[test]
    fn a_login_needs_loopback_or_https() {
        assert!(console(SASL).unwrap().unwrap().requires_login);
        let public = format!("{SASL}{LISTENER}=0.0.0.0:80\n");
        assert!(console(&public).unwrap_err().contains("unencrypted"));
        let proxied = console(&format!("{public}milena.console.https=proxy"));
        assert_eq!(proxied.unwrap().unwrap().https, Https::Proxy);
    }

    #[test]
    fn listeners_that_require_certificates_leave_no_anonymous_console() {
        assert_eq!(console(CERTIFICATES), Ok(None));
        let explicit = console(&format!("{CERTIFICATES}{LISTENER}=127.0.0.1:80"));
        assert!(explicit.unwrap_err().contains("by certificate"));
    }
}
