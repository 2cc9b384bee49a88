//! The values of `format` that the validators of deserializers commonly enforce.

use core::net::{Ipv4Addr, Ipv6Addr};

use chrono::DateTime;

use crate::records::parse_uuid;

/// Returns `None` for any other format.
pub(super) fn matches(format: &str, text: &str) -> Option<bool> {
    let is_time = |text: &str| !text.contains(' ') && DateTime::parse_from_rfc3339(text).is_ok();
    Some(match format {
        "date-time" => is_time(text),
        "date" => is_time(&format!("{text}T00:00:00Z")),
        "time" => is_time(&format!("2000-01-01T{text}")),
        "uuid" => parse_uuid(text).is_some(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        // Validators disagree on everything else about an address.
        "email" if !text.trim_matches('@').contains('@') => false,
        _ => return None,
    })
}
