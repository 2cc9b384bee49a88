//! The host of an ACL: one address, or a range in CIDR notation (KIP-1276).

use core::net::IpAddr;

use ipnet::IpNet;

/// A host that contains a slash, but is not a range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid CIDR notation '{host}': {reason}")]
pub struct InvalidRange {
    host: String,
    reason: &'static str,
}

/// Whether a host is written as a range, valid or not.
pub fn is_range(host: &str) -> bool {
    host.contains('/')
}

/// Parses a range. Bits after the prefix are ignored.
///
/// # Errors
/// If the address or the length of the prefix is invalid.
pub fn parse_range(host: &str) -> Result<IpNet, InvalidRange> {
    let invalid = |reason| InvalidRange {
        host: host.to_owned(),
        reason,
    };
    let malformed = || invalid("expected a range such as 10.0.0.0/8 or 2001:db8::/32");
    let (address, length) = host.split_once('/').ok_or_else(malformed)?;
    let address = parse_address(address).ok_or_else(malformed)?;
    if address != address.to_canonical() {
        return Err(invalid("write an IPv4-mapped range in IPv4 notation"));
    }
    let range = length
        .parse()
        .ok()
        .and_then(|it| IpNet::new(address, it).ok());
    range.ok_or_else(|| invalid("the prefix length must be at most 32 for IPv4, and 128 for IPv6"))
}

/// Kafka accepts brackets, a zone and leading zeros in a range, so imported ACLs can have them.
fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        let bracketed = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        return bracketed.unwrap_or(text).split('%').next()?.parse().ok();
    }
    let bytes: Option<Vec<u8>> = text.split('.').map(|it| it.parse().ok()).collect();
    Some(<[u8; 4]>::try_from(bytes?).ok()?.into())
}

/// Matches the hosts of connections.
#[derive(Debug, Clone)]
pub(crate) enum HostMatcher {
    /// The canonical form, as connections report it. Java formats some addresses differently.
    One(Box<str>),
    Range(IpNet),
}

impl HostMatcher {
    /// An invalid range, which an earlier release may have stored, matches no address.
    pub(crate) fn new(host: &str) -> HostMatcher {
        match (parse_range(host), host.parse::<IpAddr>()) {
            (Ok(range), _) => HostMatcher::Range(range),
            (_, Ok(address)) => HostMatcher::One(address.to_canonical().to_string().into()),
            _ => HostMatcher::One(host.into()),
        }
    }

    /// `address` returns the parsed `host`.
    pub(crate) fn matches(&self, host: &str, address: impl FnOnce() -> Option<IpAddr>) -> bool {
        match self {
            HostMatcher::One(own) => **own == *host,
            HostMatcher::Range(range) => address().is_some_and(|it| range.contains(&it)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_ranges_are_rejected() {
        for host in [
            "127.0.0.0/33",
            "::/129",
            "10.0.0/8",
            "10.0.0.0/",
            "/8",
            "10.0.0.0/-1",
            "10.0.0.0/8/8",
            "localhost/8",
            "::ffff:10.0.0.0/104",
            "*/8",
            "256.0.0.0/8",
        ] {
            assert!(parse_range(host).is_err(), "{host}");
        }
    }
}
