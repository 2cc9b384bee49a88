//! Validates configuration values: their types, their bounds, and constraints between keys.
//!
//! The controller calls this for every value that is created or altered, and `config/` for the
//! broker's file. The messages match those of Kafka's `ConfigDef` and `LogConfig`, because tools
//! display them. Invariant: a value that passes validation can be parsed when settings are
//! resolved.

use super::config_layers::{ConfigLayers, ConfigTables};
use super::effective_config::entries;
use super::image::ConfigValues;
use crate::share_settings::check_schedule;
use crate::topic_policy::{NAME_PATTERN, TopicPolicy};
use milena_patterns::topic_pattern::TopicPattern;
use milena_security::redaction::{KEY_INSTEAD_OF_PATH, is_key_material};
use milena_settings::config_key::{
    Allowed, ConfigKey, ConfigTable, ConfigType, InvalidConfigValue,
};
use milena_settings::key;
use milena_settings::keys::KeyName;
use milena_wire::model::ShareOffsetReset;

/// The maximum length of a value in bytes: the most that DescribeConfigs versions with two-byte
/// lengths can encode. Kafka has no limit of its own, but its tools cannot display a longer value.
pub const VALUE_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum number of keys on one resource. Only broker resources accept unknown keys.
pub const VALUES_PER_RESOURCE_MAX: usize = 1000;

/// The key that lists the log directories which accept no new partitions.
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

const GZIP_LEVEL: &str = "compression.gzip.level";
const SHARE_OFFSET_RESET: &str = "share.auto.offset.reset";
const THROTTLED_REPLICAS: [&str; 2] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// Validates the number and the size of the values on one resource of any kind.
pub fn check_amount(values: &ConfigValues) -> Result<(), InvalidConfigValue> {
    if values.len() > VALUES_PER_RESOURCE_MAX {
        return Err(InvalidConfigValue(format!(
            "{} keys are more than the {VALUES_PER_RESOURCE_MAX} that may be set on one resource",
            values.len()
        )));
    }
    let too_long = |(key, value): &(&String, &String)| key.len().max(value.len()) > VALUE_BYTES_MAX;
    match values.iter().find(too_long) {
        None => Ok(()),
        Some((key, value)) => Err(InvalidConfigValue(format!(
            "A key of {} bytes with a value of {} bytes exceeds the maximum of {VALUE_BYTES_MAX} bytes",
            key.len(),
            value.len()
        ))),
    }
}

/// Validates one value against the type and bounds of its key.
pub fn check_value(key: &ConfigKey, text: &str) -> Result<(), InvalidConfigValue> {
    let text = text.trim();
    let invalid = |value: &str, reason: &str| {
        InvalidConfigValue(format!(
            "Invalid value {value} for configuration {}: {reason}",
            key.name
        ))
    };
    let is_path = key.name.ends_with(".location") || key.name.ends_with(".file");
    if is_path && is_key_material(text) {
        return Err(invalid("[hidden]", KEY_INSTEAD_OF_PATH));
    }
    check_type(key.config_type, text).map_err(|reason| invalid(text, reason))?;
    if key.name == GZIP_LEVEL && !matches!(text.parse(), Ok(-1 | 1..=9)) {
        let reason = "Value must be between 1 and 9 or equal to -1";
        return Err(invalid(text, reason));
    }
    if key.name == SHARE_OFFSET_RESET && text.parse::<ShareOffsetReset>().is_err() {
        let reason = "Value must be earliest, latest or by_duration: and an ISO 8601 duration";
        return Err(invalid(text, reason));
    }
    if key.name == NAME_PATTERN {
        TopicPattern::new(text).map_err(|error| invalid(text, &error.to_string()))?;
    }
    if key.name == crate::table_settings::COLUMNS {
        milena_settings::table_columns::parse(text).map_err(|error| invalid(text, &error.0))?;
    }
    if key.config_type == ConfigType::List {
        return check_list(key, text).map_err(|(entry, reason)| invalid(&entry, &reason));
    }
    check_allowed(key.allowed, text).map_err(|reason| invalid(text, &reason))
}

fn check_type(config_type: ConfigType, text: &str) -> Result<(), &'static str> {
    let (is_valid, reason) = match config_type {
        ConfigType::Boolean => (
            text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false"),
            "Expected value to be either true or false",
        ),
        ConfigType::Short => (text.parse::<i16>().is_ok(), "Not a number of type SHORT"),
        ConfigType::Int => (text.parse::<i32>().is_ok(), "Not a number of type INT"),
        ConfigType::Long => (text.parse::<i64>().is_ok(), "Not a number of type LONG"),
        ConfigType::Double => (
            text.parse::<f64>().is_ok_and(f64::is_finite),
            "Not a number of type DOUBLE",
        ),
        ConfigType::String | ConfigType::List | ConfigType::Class | ConfigType::Password => {
            (true, "")
        }
    };
    if is_valid { Ok(()) } else { Err(reason) }
}

fn check_allowed(allowed: Allowed, text: &str) -> Result<(), String> {
    match allowed {
        Allowed::Any | Allowed::ListOf(_) => Ok(()),
        Allowed::Between(first, last) => match text.parse::<i64>() {
            Ok(number) if number < first => Err(format!("Value must be at least {first}")),
            Ok(number) if number > last => Err(format!("Value must be no more than {last}")),
            _ => Ok(()),
        },
        Allowed::Fraction(first, last) => match text.parse::<f64>() {
            Ok(number) if number < first => Err(format!("Value must be at least {first}")),
            Ok(number) if number > last => Err(format!("Value must be no more than {last}")),
            _ => Ok(()),
        },
        Allowed::OneOf(texts) if texts.contains(&text) => Ok(()),
        Allowed::OneOf(texts) => Err(format!("String must be one of: {}", texts.join(", "))),
        Allowed::NotEmpty if text.is_empty() => Err("String must be non-empty".to_owned()),
        Allowed::NotEmpty => Ok(()),
        Allowed::Only(only, _) if text.eq_ignore_ascii_case(only) => Ok(()),
        Allowed::Only(_, reason) => Err(reason.to_owned()),
    }
}

/// Validates a list. The error holds the offending entry, or the whole list, and the reason.
fn check_list(key: &ConfigKey, text: &str) -> Result<(), (String, String)> {
    let listed: Vec<&str> = entries(text).collect();
    let shown = || format!("[{}]", listed.join(", "));
    if THROTTLED_REPLICAS.contains(&key.name) {
        return check_replicas(key.name, &listed).map_err(|reason| (shown(), reason));
    }
    match key.allowed {
        Allowed::NotEmpty if listed.is_empty() => Err((shown(), "List must not be empty".into())),
        Allowed::Only(..) => check_allowed(key.allowed, text).map_err(|reason| (shown(), reason)),
        Allowed::ListOf(texts) => {
            if let Some(other) = listed.iter().find(|entry| !texts.contains(*entry)) {
                let reason = format!("String must be one of: {}", texts.join(", "));
                return Err(((*other).to_owned(), reason));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check_replicas(name: &str, listed: &[&str]) -> Result<(), String> {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let pair = |entry: &&str| {
        entry
            .split_once(':')
            .is_some_and(|(partition, broker)| number(partition) && number(broker))
    };
    if listed == ["*"] || listed.iter().all(pair) {
        return Ok(());
    }
    Err(format!(
        "{name} must be the literal '*' or a list of replicas in the following format: \
         [partitionId]:[brokerId],[partitionId]:[brokerId],..."
    ))
}

/// Validates `cordoned.log.dirs` (KIP-1066): either a subset of `log_dirs`, or `*` for all.
pub fn check_cordoned(text: &str, log_dirs: &[String]) -> Result<(), InvalidConfigValue> {
    let listed: Vec<&str> = entries(text).collect();
    if listed == ["*"] {
        return Ok(());
    }
    if listed.contains(&"*") {
        return Err(InvalidConfigValue(format!(
            "When {CORDONED_LOG_DIRS} is set to *, it must not contain other values"
        )));
    }
    let known = |entry: &&&str| log_dirs.iter().any(|dir| dir == **entry);
    match listed.iter().find(|entry| !known(entry)) {
        None => Ok(()),
        Some(entry) => Err(InvalidConfigValue(format!(
            "Invalid value {text} for configuration {CORDONED_LOG_DIRS}: Invalid entry in \
             {CORDONED_LOG_DIRS}: {entry}. All cordoned log dirs must be entries of log.dirs or \
             log.dir."
        ))),
    }
}

/// Validates the complete set of values for a topic. `layers` supplies the broker's defaults.
pub fn check_topic(
    tables: &ConfigTables,
    layers: &ConfigLayers<'_>,
    values: &ConfigValues,
) -> Result<(), InvalidConfigValue> {
    check_known(&tables.topic, "Unknown topic config name", values)?;
    let layers = layers.clone().with_topic_values(values);
    let number = |name: &str| {
        let key = tables.topic.get(name)?;
        layers.topic_value(key).value?.trim().parse::<i64>().ok()
    };
    let min = "min.compaction.lag.ms";
    let max = "max.compaction.lag.ms";
    if let (Some(least), Some(most)) = (number(min), number(max))
        && least > most
    {
        return Err(InvalidConfigValue(format!(
            "conflict topic config setting {min} ({least}) > {max} ({most})"
        )));
    }
    check_schedule(tables, &layers)
}

/// The lower bound for the offset map of one cleaner thread, in bytes.
const DEDUPE_BYTES_MIN: i64 = 1 << 20;

/// Validates the constraints between a broker's log keys (Kafka's `KafkaConfig.validateValues` and
/// `LogConfig.validateValues`). `number` returns the effective value of a key.
pub fn check_log_defaults(
    number: impl Fn(KeyName) -> Option<i64>,
) -> Result<(), InvalidConfigValue> {
    let reject = |reason: String| Err(InvalidConfigValue(reason));
    if number(key!("log.retention.ms")) == Some(0) {
        return reject(
            "log.retention.ms=0 would keep nothing; set -1 for unlimited retention, or at least 1"
                .to_owned(),
        );
    }
    let min = key!("log.cleaner.min.compaction.lag.ms");
    let max = key!("log.cleaner.max.compaction.lag.ms");
    if let (Some(least), Some(most)) = (number(min), number(max))
        && least > most
    {
        return reject(format!(
            "{min}={least} is above {max}={most}; lower the first or raise the second"
        ));
    }
    let threads = key!("log.cleaner.threads");
    let buffer = key!("log.cleaner.dedupe.buffer.size");
    match (number(threads), number(buffer)) {
        (Some(..1), _) => reject(format!(
            "{threads} must be at least 1; log.cleaner.enable=false switches compaction off"
        )),
        (Some(count), Some(bytes)) if bytes / count <= DEDUPE_BYTES_MIN => reject(format!(
            "{buffer}={bytes} must be more than {DEDUPE_BYTES_MIN} bytes for each of {threads}={count}"
        )),
        _ => Ok(()),
    }
}

/// Validates a change of a broker's configuration. `before` and `after` are its layers without and
/// with the change. As in Kafka's `LogCleaner.validateReconfiguration`, one change can at most
/// halve or double the number of cleaner threads.
pub fn check_broker(
    tables: &ConfigTables,
    before: &ConfigLayers<'_>,
    after: &ConfigLayers<'_>,
) -> Result<(), InvalidConfigValue> {
    let number = |layers: &ConfigLayers<'_>, name: &str| {
        let key = tables.broker.get(name)?;
        layers.broker_value(key).value?.trim().parse::<i64>().ok()
    };
    check_log_defaults(|name| number(after, &name))?;
    let layers = after.clone();
    TopicPolicy { tables, layers }.validate()?;
    let threads = "log.cleaner.threads";
    let (Some(old), Some(new)) = (number(before, threads), number(after, threads)) else {
        return Ok(());
    };
    if new < old / 2 || new > old.saturating_mul(2) {
        return Err(InvalidConfigValue(format!(
            "{threads} can at most be halved or doubled in one change: it is {old}, so set a value from {} to {}",
            (old / 2).max(1),
            old.saturating_mul(2)
        )));
    }
    Ok(())
}

/// Validates the complete set of values for a group. The broker's configuration in `layers` bounds
/// them: for example, `group.consumer.min.session.timeout.ms` bounds `consumer.session.timeout.ms`.
pub fn check_group(
    tables: &ConfigTables,
    layers: &ConfigLayers<'_>,
    values: &ConfigValues,
) -> Result<(), InvalidConfigValue> {
    check_known(&tables.group, "Unknown group config name", values)?;
    let of_broker = |name: &str| {
        let key = tables.broker.get(name)?;
        layers.broker_value(key).value?.trim().parse::<i64>().ok()
    };
    for (name, value) in values {
        let (Some((kind, rest)), Ok(number)) = (name.split_once('.'), value.trim().parse::<i64>())
        else {
            continue;
        };
        // The keys that bound `num.standby.replicas` omit the `num.`.
        let rest = rest.trim_start_matches("num.");
        let min = format!("group.{kind}.min.{rest}");
        let max = format!("group.{kind}.max.{rest}");
        let outside = |bound: &str, relation: &str| {
            InvalidConfigValue(format!(
                "{name} must be {relation} than or equal to {bound}"
            ))
        };
        if of_broker(&min).is_some_and(|least| number < least) {
            return Err(outside(&min, "greater"));
        }
        if of_broker(&max).is_some_and(|most| number > most) {
            return Err(outside(&max, "less"));
        }
    }
    check_heartbeats(tables, layers, values)
}

/// Checks that each session timeout exceeds its heartbeat interval (`GroupConfig.validateValues`).
fn check_heartbeats(
    tables: &ConfigTables,
    layers: &ConfigLayers<'_>,
    values: &ConfigValues,
) -> Result<(), InvalidConfigValue> {
    let layers = layers.clone().with_topic_values(values);
    let number = |name: &str| {
        let key = tables.group.get(name)?;
        layers.topic_value(key).value?.trim().parse::<i64>().ok()
    };
    for kind in ["consumer", "share", "streams"] {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        if let (Some(timeout), Some(interval)) = (number(&session), number(&heartbeat))
            && timeout <= interval
        {
            return Err(InvalidConfigValue(format!(
                "{session} must be greater than {heartbeat}"
            )));
        }
    }
    Ok(())
}

/// Validates the values of a resource whose keys are all in `table`. `unknown` is the prefix of the
/// error message for any other key.
pub fn check_known(
    table: &ConfigTable,
    unknown: &str,
    values: &ConfigValues,
) -> Result<(), InvalidConfigValue> {
    for name in values.keys() {
        if table.get(name).is_none() {
            return Err(InvalidConfigValue(format!("{unknown}: {name}")));
        }
    }
    for (name, value) in values {
        if let Some(key) = table.get(name) {
            check_value(key, value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
