//! Parses the addresses in configuration values: `NAME://host:port`, `id@host:port` and
//! `address:count`.
//!
//! Called by `listeners`, `cluster` and `server_config`. An invalid entry is rejected with an error
//! that quotes it.

use std::fmt;
use std::net::IpAddr;

use super::error::ConfigError;
use super::values::StaticValues;
use milena_metadata::dynamic_limits::parse_overrides;
use milena_settings::keys::KeyName;
use milena_wire::model::BrokerId;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A host name or IP address, without brackets. In a bind address, empty means all interfaces.
    pub host: String,
    /// The port. In a bind address, 0 lets the operating system choose; in an advertised address, 0
    /// means the bound port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Address {
    /// Parses `host:port`, with brackets around an IPv6 address.
    #[doc(hidden)]
    pub fn read(text: &str) -> Option<Address> {
        let (_, address) = named_address(&format!("NODE://{}", text.trim()))?;
        Some(address)
    }

    /// Whether this address binds all interfaces.
    pub(super) fn is_wildcard(&self) -> bool {
        let unspecified = |address: IpAddr| address.is_unspecified();
        self.host.is_empty() || self.host.parse().is_ok_and(unspecified)
    }

    /// Whether this is a loopback address.
    pub(super) fn is_loopback(&self) -> bool {
        let loopback = |address: IpAddr| address.is_loopback();
        self.host == "localhost" || self.host.parse().is_ok_and(loopback)
    }
}

/// Parses the value of `key` as a list of `NAME://host:port`.
pub(super) fn named_addresses(
    values: &StaticValues,
    key: KeyName,
) -> Result<Vec<(String, Address)>, ConfigError> {
    let mut found: Vec<(String, Address)> = Vec::new();
    for entry in values.list(key) {
        let (name, address) = named_address(&entry).ok_or_else(|| {
            ConfigError::combination(format!(
                "{key} contains {entry}, which is not NAME://host:port with a port up to 65535, for example PLAINTEXT://127.0.0.1:9092; correct it"
            ))
        })?;
        if found.iter().any(|(other, _)| *other == name) {
            return Err(ConfigError::combination(format!(
                "{key} contains {name} twice; give each listener a unique name"
            )));
        }
        found.push((name, address));
    }
    Ok(found)
}

/// Parses `id@host:port`, a voter of the metadata quorum.
pub(super) fn voter_address(text: &str) -> Option<(BrokerId, Address)> {
    let (id, address) = text.split_once('@')?;
    Some((BrokerId(id.trim().parse().ok()?), Address::read(address)?))
}

fn named_address(text: &str) -> Option<(String, Address)> {
    let (name, rest) = text.split_once("://")?;
    let (host, port) = rest.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None => host,
    };
    let port = port.parse().ok()?;
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-._%:".contains(letter);
    if name.is_empty() || !host.chars().all(plain) {
        return None;
    }
    Some((
        name.to_ascii_uppercase(),
        Address {
            host: host.to_owned(),
            port,
        },
    ))
}

/// Parses `max.connections.per.ip.overrides`.
pub(super) fn overrides_per_ip(text: &str) -> Result<Vec<(IpAddr, u32)>, ConfigError> {
    parse_overrides(text).map_err(|error| ConfigError::combination(error.0))
}

/// Reads the address of an HTTP server. Embedded and test brokers have one only if it is set
/// explicitly.
pub(super) fn read_address(
    values: &StaticValues,
    name: &str,
) -> Result<Option<Address>, ConfigError> {
    let text = values
        .text(name)
        .filter(|_| values.has_default_http_ports || values.get_set(name).is_some())
        .unwrap_or_default();
    match text.trim() {
        "" => Ok(None),
        text => Address::read(text).map(Some).ok_or_else(|| {
            ConfigError::combination(format!(
                "{name}={text} is not host:port with a port up to 65535, for example 127.0.0.1:9404; correct it"
            ))
        }),
    }
}
