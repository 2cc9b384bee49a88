//! Addresses as keys hold them: `NAME://host:port` and `address:count`, comma-separated.
//!
//! Called by `listeners` and `server_config`. Invariant: what is not such an address is refused with the
//! entry and an example.

use std::fmt;
use std::net::IpAddr;

use super::error::ConfigError;
use super::values::StaticValues;
use milena_metadata::dynamic_limits::parse_overrides;
use milena_wire::model::BrokerId;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A name or an address, without brackets. Empty, for a socket to open: every address.
    pub host: String,
    /// The port. 0, for a socket to open: the system chooses; in an advertised address: as bound.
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
    /// Reads `host:port`, with brackets around an address of IPv6.
    pub(crate) fn read(text: &str) -> Option<Address> {
        let (_, address) = named_address(&format!("NODE://{}", text.trim()))?;
        Some(address)
    }

    /// Whether a socket at this address takes connections at every address of the machine.
    pub(super) fn is_everywhere(&self) -> bool {
        let unspecified = |address: IpAddr| address.is_unspecified();
        self.host.is_empty() || self.host.parse().is_ok_and(unspecified)
    }

    /// Whether only clients on this machine reach it.
    pub(super) fn is_this_machine(&self) -> bool {
        let loopback = |address: IpAddr| address.is_loopback();
        self.host == "localhost" || self.host.parse().is_ok_and(loopback)
    }
}

/// Reads a list of `NAME://host:port`.
pub(super) fn named_addresses(
    values: &StaticValues,
    key: &str,
) -> Result<Vec<(String, Address)>, ConfigError> {
    let mut found: Vec<(String, Address)> = Vec::new();
    for entry in values.list(key) {
        let (name, address) = named_address(&entry).ok_or_else(|| {
            ConfigError::combination(format!(
                "{key} holds {entry}, which is not NAME://host:port with a port up to 65535, for example PLAINTEXT://127.0.0.1:9092; correct it"
            ))
        })?;
        if found.iter().any(|(other, _)| *other == name) {
            return Err(ConfigError::combination(format!(
                "{key} holds {name} twice; give each listener a name of its own"
            )));
        }
        found.push((name, address));
    }
    Ok(found)
}

/// Reads `id@host:port`, a voter of the metadata quorum.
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

/// Reads `max.connections.per.ip.overrides`.
pub(super) fn overrides_per_ip(text: &str) -> Result<Vec<(IpAddr, u32)>, ConfigError> {
    parse_overrides(text).map_err(|error| ConfigError::combination(error.0))
}
