//! Checks the delay of a record against the configuration of its topic.

use std::time::Duration;

use milena_client::ConfigEntry;
use milena_wire::model::{ShortDuration, Timestamp};

/// Why a topic cannot delay a record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDelay {
    #[error("The topic would deliver the record at once. Set its key milena.share.scheduled=true.")]
    NotScheduled,
    #[error("The topic accepts delays of up to {}. Raise its message.timestamp.after.max.ms.", ShortDuration(*.0))]
    TooLong(i64),
}

/// Checks a delay. `config` are the keys of the topic.
pub fn check_delay(config: &[ConfigEntry], delay: Duration) -> Result<(), InvalidDelay> {
    let value = |key: &str| {
        config
            .iter()
            .find(|entry| entry.name == key)?
            .value
            .as_deref()
    };
    if !value("milena.share.scheduled")
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    {
        return Err(InvalidDelay::NotScheduled);
    }
    match value("message.timestamp.after.max.ms").and_then(|value| value.parse::<i64>().ok()) {
        Some(max_ms) if delay.as_millis() > max_ms.unsigned_abs().into() => {
            Err(InvalidDelay::TooLong(max_ms))
        }
        _ => Ok(()),
    }
}

/// Returns the timestamp of a record that is due after `delay`.
pub fn after(now: Timestamp, delay: Duration) -> Timestamp {
    Timestamp(
        now.0
            .saturating_add(delay.as_millis().try_into().unwrap_or(i64::MAX)),
    )
}
