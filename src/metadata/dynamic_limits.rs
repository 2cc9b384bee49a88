//! Validates dynamic changes of a broker's connection limits, thread counts and assignment
//! intervals.
//!
//! Used by the controller. Invariant: no change locks every client out, because a dynamic value
//! survives a restart and can only be removed over a connection.

use core::net::IpAddr;

use super::config_check::check_value;
use super::config_layers::{ConfigLayers, ConfigTables};
use super::effective_config::entries;
use super::image::ConfigValues;
use milena_settings::config_key::{InvalidConfigValue, UpdateMode};

/// Counts that may at most be halved or doubled in one change, as in Kafka's `DynamicThreadPool`.
const THREAD_COUNTS: [&str; 4] = [
    "background.threads",
    "num.io.threads",
    "num.network.threads",
    "num.replica.fetchers",
];
const MAX_CONNECTIONS: &str = "max.connections";
const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Parses `max.connections.per.ip.overrides`: `address:count` pairs. The count follows the last
/// colon, so IPv6 addresses need no brackets.
///
/// # Errors
/// Names the first entry that is not such a pair.
pub fn parse_overrides(text: &str) -> Result<Vec<(IpAddr, u32)>, InvalidConfigValue> {
    let parse = |entry: &str| {
        let (host, count) = entry.rsplit_once(':')?;
        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        let address: IpAddr = host.parse().ok()?;
        Some((address.to_canonical(), count.trim().parse().ok()?))
    };
    entries(text)
        .map(|entry| {
            parse(entry).ok_or_else(|| {
                InvalidConfigValue(format!(
                    "{OVERRIDES} holds {entry}, which is not address:count, for example 127.0.0.1:200; correct it"
                ))
            })
        })
        .collect()
}

/// Whether a key with a listener prefix is a SASL setting that is only read at startup.
pub(super) fn is_fixed_for_listener(tables: &ConfigTables, name: &str) -> bool {
    let is_login = name.contains(".sasl.")
        || name.contains(".milena.oauth.")
        || name.ends_with(".connections.max.reauth.ms");
    let key = tables.listener_key(name);
    is_login && key.is_none_or(|key| key.update_mode != UpdateMode::PerListener)
}

/// Validates the dynamic values of one broker resource that differ between `before` and `after`.
pub(super) fn check_changed_values(
    tables: &ConfigTables,
    before: &ConfigValues,
    after: &ConfigValues,
) -> Result<(), InvalidConfigValue> {
    for (name, value) in after {
        if before.get(name) == Some(value) {
            continue;
        }
        let of_listener = tables.listener_key(name);
        if let Some(key) = of_listener {
            check_value(key, value)?;
        }
        let key = of_listener.map_or(name.as_str(), |key| key.name);
        if key == MAX_CONNECTIONS && value.trim().parse() == Ok(0) {
            return Err(InvalidConfigValue(format!(
                "{name}=0 would reject every connection, including the one needed to change it back"
            )));
        }
        if key == OVERRIDES {
            parse_overrides(value)?;
        }
    }
    Ok(())
}

/// Validates the effective values of a broker; `before` and `after` are its layers without and with
/// a change.
pub(super) fn check_effective_values(
    tables: &ConfigTables,
    before: &ConfigLayers<'_>,
    after: &ConfigLayers<'_>,
) -> Result<(), InvalidConfigValue> {
    let text =
        |layers: &ConfigLayers<'_>, name: &str| layers.broker_value(tables.broker.get(name)?).value;
    let number =
        |layers: &ConfigLayers<'_>, name: &str| text(layers, name)?.trim().parse::<i64>().ok();
    let check_range = |name: &str, min: i64, max: i64| match number(after, name) {
        Some(new) if Some(new) != number(before, name) && !(min..=max).contains(&new) => {
            Err(InvalidConfigValue(format!(
                "{name}={new} is outside the range {min} to {max} that this change may set"
            )))
        }
        _ => Ok(()),
    };
    for name in THREAD_COUNTS {
        if let Some(old) = number(before, name) {
            check_range(name, (old / 2).max(1), old.saturating_mul(2))?;
        }
    }
    for kind in ["consumer", "share", "streams"] {
        let bound = |which| {
            number(
                after,
                &format!("group.{kind}.{which}.assignment.interval.ms"),
            )
        };
        if let (Some(min), Some(max)) = (bound("min"), bound("max")) {
            check_range(&format!("group.{kind}.assignment.interval.ms"), min, max)?;
        }
    }
    let overrides = parse_overrides(&text(after, OVERRIDES).unwrap_or_default());
    let admits_any = overrides.is_ok_and(|all| all.iter().any(|(_, count)| *count > 0));
    if number(after, PER_IP) == Some(0) && !admits_any {
        return Err(InvalidConfigValue(format!(
            "{PER_IP} can be 0 only if {OVERRIDES} admits at least one address"
        )));
    }
    Ok(())
}
