//! The subject and the result of a `milena why` query.
//!
//! The state machines build the sentences from their recent decisions; the broker returns them
//! unchanged.

use std::fmt;

use super::Timestamp;

/// The subject of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Explained {
    /// A group, by id.
    Group(String),
    /// A partition, by topic name and index.
    Partition(String, i32),
    /// A transactional id.
    TransactionalId(String),
}

/// The recent history and current state of a group, partition or transactional id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The time at which the recorded history starts, and a clause that explains why it starts
    /// there.
    pub known_since: Option<(Timestamp, String)>,
    /// The recorded decisions, one sentence each, oldest first.
    pub decisions: Vec<(Timestamp, String)>,
    /// A description of the current state.
    pub present: String,
    /// A suggested action, if there is one.
    pub advice: Option<String>,
}

impl Explanation {
    /// Notes that the latest state change is not yet committed in the coordinator's `partition`.
    #[doc(hidden)]
    pub fn wait_for_replicas_of(&mut self, partition: &str) {
        self.present += "; waiting for the replicas of ";
        self.present += partition;
        self.present += " to commit this state";
        self.advice = Some(format!("milena why partition {partition}"));
    }
}

/// A duration in milliseconds that displays as `300 ms`, `45 s`, `12 min` or `3 h`, rounded down.
#[derive(Debug, Clone, Copy)]
pub struct ShortDuration(pub i64);

impl fmt::Display for ShortDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECOND: i64 = 1_000;
        const MINUTE: i64 = 60 * SECOND;
        const HOUR: i64 = 60 * MINUTE;
        let ms = self.0.max(0);
        match ms {
            ..SECOND => write!(f, "{ms} ms"),
            SECOND..MINUTE => write!(f, "{} s", ms / SECOND),
            MINUTE..HOUR if ms % MINUTE < SECOND || ms >= 10 * MINUTE => {
                write!(f, "{} min", ms / MINUTE)
            }
            MINUTE..HOUR => write!(f, "{} min {} s", ms / MINUTE, ms % MINUTE / SECOND),
            HOUR.. if ms >= 48 * HOUR => write!(f, "{} days", ms / (24 * HOUR)),
            HOUR.. if ms % HOUR < MINUTE => write!(f, "{} h", ms / HOUR),
            HOUR.. => write!(f, "{} h {} min", ms / HOUR, ms % HOUR / MINUTE),
        }
    }
}

/// Returns the longest prefix of `text` that has at most `bytes_max` bytes and ends on a character
/// boundary.
pub fn truncate_utf8(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Starts the state of a partition according to a broker whose metadata is stale.
const STALE: &str =
    "unknown, because this broker cannot reach an active controller; last known state: ";

impl Explanation {
    /// Marks the state of a partition as the last one that the responding broker knows.
    #[doc(hidden)]
    pub fn mark_stale(&mut self) {
        self.present.insert_str(0, STALE);
    }

    /// Whether [`Explanation::mark_stale`] was called.
    #[doc(hidden)]
    pub fn is_stale(&self) -> bool {
        self.present.starts_with(STALE)
    }
}

/// Ends the state of a group whose offsets the client sees only in part.
const HIDDEN_TOPICS: &str = "; the group has offsets for topics that you may not describe";

impl Explanation {
    /// Notes that the group has offsets for topics that the client may not describe.
    #[doc(hidden)]
    pub fn mark_hidden_topics(&mut self) {
        self.present.push_str(HIDDEN_TOPICS);
    }

    /// Whether [`Explanation::mark_hidden_topics`] was called.
    #[doc(hidden)]
    pub fn has_hidden_topics(&self) -> bool {
        self.present.ends_with(HIDDEN_TOPICS)
    }
}

/// Starts the part of [`Explanation::present`] that only the responding broker knows.
const TIER_FAILURES: &str = "; tiered storage is failing on broker ";

impl Explanation {
    /// Appends a broker's id and failures of tiered storage to the state of a partition.
    #[doc(hidden)]
    pub fn add_tier_failures(&mut self, failures: &str) {
        self.present.push_str(TIER_FAILURES);
        self.present.push_str(failures);
        self.advice.get_or_insert_with(|| {
            "repair the object store, or the broker's access to it; the broker retries by itself"
                .to_owned()
        });
    }

    /// Removes and returns what [`Explanation::add_tier_failures`] appended, so that the failures of
    /// several brokers can be combined.
    #[doc(hidden)]
    pub fn take_tier_failures(&mut self) -> Option<String> {
        let (state, failures) = self.present.split_once(TIER_FAILURES)?;
        let failures = failures.to_owned();
        self.present.truncate(state.len());
        Some(failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_in_readable_units() {
        let format = |ms| ShortDuration(ms).to_string();
        let durations = [300, 45_999, 90_000, 300_000, 725_000, 3_600_000, 5_000_000];
        assert_eq!(
            durations.map(format),
            [
                "300 ms",
                "45 s",
                "1 min 30 s",
                "5 min",
                "12 min",
                "1 h",
                "1 h 23 min"
            ]
        );
        assert_eq!(format(200_000_000), "2 days");
        assert_eq!(format(-5), "0 ms");
    }

    #[test]
    fn truncation_respects_character_boundaries() {
        assert_eq!(
            ["aý", "a", ""],
            [3, 2, 0].map(|bytes| truncate_utf8("aýb", bytes))
        );
    }
}
