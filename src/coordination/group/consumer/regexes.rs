//! Validates regex subscriptions and resolves them to topic names.
//!
//! A regex is a [`TopicPattern`] and must match the whole name. Unlike Kafka, Milena limits the
//! number per group, because each one is matched against every topic in the cluster. Internal
//! topics never match; otherwise a consumer of all topics would read its own commits forever.

use std::sync::Arc;

use super::state::ResolvedRegexes;
use crate::messages::GroupError;
use crate::topics::{Topics, scan};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::{Timestamp, shown};
use milena_wire::protocol::consumer_offsets::RegularExpressionValue;

/// The maximum number of distinct regexes per group.
pub(super) const REGEXES_MAX: usize = 128;
/// The minimum time between two resolutions in one group (Kafka's
/// `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`).
pub(super) const RESOLUTION_INTERVAL_MS_MIN: i64 = 10_000;

/// Rejects an invalid or oversized regex with Kafka's error message.
pub(super) fn validate(expression: &str) -> Result<(), GroupError> {
    let Err(why) = TopicPattern::new(expression) else {
        return Ok(());
    };
    Err(GroupError::InvalidRegularExpression(format!(
        "SubscribedTopicRegex `{}` is not a valid regular expression: {why}.",
        shown(expression)
    )))
}

/// Matches each regex against the current topics.
pub(super) fn resolve<'a>(
    group: &str,
    regexes: impl Iterator<Item = &'a Arc<str>>,
    topics: &dyn Topics,
    now: Timestamp,
) -> ResolvedRegexes {
    let version = topics.version();
    regexes
        .map(|expression| {
            let value = RegularExpressionValue {
                topics: matching(group, expression, topics),
                version,
                resolved: now,
            };
            (Arc::clone(expression), Arc::new(value))
        })
        .collect()
}

/// Returns the names that match a regex.
fn matching(group: &str, expression: &str, topics: &dyn Topics) -> Vec<Arc<str>> {
    if let Some(names) = topics.known_matches(expression) {
        return names;
    }
    match scan(topics, expression) {
        Ok(names) => names,
        // A different broker version accepted this regex.
        Err(why) => {
            log::warn!(
                "group {}: subscription regex {} is invalid and matches no topic: {why}; correct it in the group's consumers",
                shown(group),
                shown(expression)
            );
            Vec::new()
        }
    }
}

/// Returns the time of the last resolution. All regexes of a group are resolved together.
pub(super) fn last_resolved(regexes: &ResolvedRegexes) -> Option<Timestamp> {
    regexes.values().map(|value| value.resolved).max()
}
