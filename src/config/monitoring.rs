//! Reads the monitoring settings: the HTTP endpoint for metrics and health, and the slow request
//! log.
//!
//! Called by `config::server_config`. The default HTTP port is derived from the first listener, so
//! that several servers on one machine get different ports.

use std::sync::Arc;

use super::addresses::{Address, read_address};
use super::console;
use super::error::ConfigError;
use super::listeners::Listeners;
use super::values::{Place, StaticValues};
use milena_settings::key;

const HTTP: &str = "milena.http.listener";
/// The default HTTP port minus the port of the first listener: 9404 for 9092.
const PORT_DISTANCE: u16 = 312;

/// The monitoring settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MonitoringConfig {
    /// `milena.http.listener`; `None` disables the endpoint.
    pub http: Option<Address>,
    /// `milena.metrics.partitions.max`.
    pub partitions_max: usize,
    /// `milena.lag.interval.ms`.
    pub lag_interval_ms: u64,
    /// `milena.slow.request.ms`; `None` disables the slow request log.
    pub slow_request_ms: Option<u64>,
}

/// Derives the ports of the HTTP endpoint and of the console from the first listener, unless they
/// are set.
pub(super) fn derive_http_ports(values: &mut StaticValues, listeners: &Listeners) {
    values.has_default_http_ports = true;
    derive_port(values, listeners, HTTP, PORT_DISTANCE);
    derive_port(values, listeners, console::LISTENER, console::PORT_DISTANCE);
}

fn derive_port(values: &mut StaticValues, listeners: &Listeners, name: &str, distance: u16) {
    let table = Arc::clone(values.table());
    let (None, Some(key)) = (values.get_set(name), table.get(name)) else {
        return;
    };
    let first = listeners.open.iter().chain(&listeners.controller).next();
    // A listener on an ephemeral port gets no HTTP endpoint.
    let address = first
        .map(|listener| listener.bind.port)
        .filter(|port| *port != 0)
        .and_then(|port| port.checked_add(distance))
        .map_or_else(String::new, |port| format!("127.0.0.1:{port}"));
    if key.default != Some(&address) {
        values.set(key, address, Place::Derived("listeners"));
    }
}

/// Reads the monitoring keys.
pub(super) fn monitoring(values: &StaticValues) -> Result<MonitoringConfig, ConfigError> {
    let http = read_address(values, HTTP)?;
    let slow: u64 = values.number(key!("milena.slow.request.ms"))?;
    Ok(MonitoringConfig {
        http,
        partitions_max: values.number(key!("milena.metrics.partitions.max"))?,
        lag_interval_ms: values.number(key!("milena.lag.interval.ms"))?,
        slow_request_ms: Some(slow).filter(|slow| *slow > 0),
    })
}

#[cfg(test)]
mod tests {
    use crate::{ServerConfig, Sources};

    fn listener(config: &ServerConfig) -> Option<String> {
        config.monitoring.http.as_ref().map(ToString::to_string)
    }

    #[test]
    fn http_port_is_derived_for_servers_and_explicit_otherwise() {
        let server = |text: &str| {
            let file = Some(("server.properties", text.as_bytes()));
            let sources = Sources {
                file,
                ..Sources::default()
            };
            listener(&ServerConfig::load(sources).unwrap())
        };
        let expected = [
            ("node.id=1", Some("127.0.0.1:9404")),
            (
                "listeners=PLAINTEXT://:9094,CONTROLLER://:19094",
                Some("127.0.0.1:9406"),
            ),
            ("listeners=PLAINTEXT://127.0.0.1:0", None),
            ("milena.http.listener=0.0.0.0:80", Some("0.0.0.0:80")),
            ("milena.http.listener=", None),
        ];
        for (text, address) in expected {
            assert_eq!(server(text).as_deref(), address, "{text}");
        }
        let chosen = [("milena.http.listener", "[::1]:0")];
        for config in [ServerConfig::of, ServerConfig::embedded] {
            assert_eq!(listener(&config(&[]).unwrap()), None);
            assert_eq!(listener(&config(&chosen).unwrap()).unwrap(), "[::1]:0");
        }
        let message = ServerConfig::of(&[("milena.http.listener", "9404")]).unwrap_err();
        assert!(
            message
                .to_string()
                .starts_with("milena.http.listener=9404 is not host:port")
        );
    }
}
