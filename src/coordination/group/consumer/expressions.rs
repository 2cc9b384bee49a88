//! Subscriptions by regular expression: their limits, and which topics match.
//!
//! An expression is a [`TopicPattern`] and must match the whole name. Kafka does not bound their number;
//! we do, because each expression is tried on every topic of the cluster. Internal topics are never
//! matched: a consumer of all topics would else read its own commits for ever.

use std::sync::Arc;

use super::state::Expressions;
use crate::messages::GroupError;
use crate::topics::Topics;
use milena_wire::model::topic_pattern::TopicPattern;
use milena_wire::model::{Timestamp, is_internal, shown};
use milena_wire::protocol::consumer_offsets::RegularExpressionValue;

/// How many different expressions a group may have.
pub(super) const EXPRESSIONS_MAX: usize = 128;
/// The least time between two resolutions in one group, milliseconds (Kafka's
/// `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`).
pub(super) const RESOLUTION_INTERVAL_MS_MIN: i64 = 10_000;

/// Refuses what is no expression, or too large a one, in Kafka's words.
pub(super) fn validate(expression: &str) -> Result<(), GroupError> {
    let Err(why) = TopicPattern::new(expression) else {
        return Ok(());
    };
    Err(GroupError::InvalidRegularExpression(format!(
        "SubscribedTopicRegex `{}` is not a valid regular expression: {why}.",
        shown(expression)
    )))
}

/// Resolves expressions against the topics there are.
pub(super) fn resolve<'a>(
    group: &str,
    expressions: impl Iterator<Item = &'a Arc<str>>,
    topics: &dyn Topics,
    now: Timestamp,
) -> Expressions {
    let mut names = Vec::new();
    topics.for_each_name(&mut |name| {
        if !is_internal(name) {
            names.push(Arc::clone(name));
        }
    });
    names.sort_unstable();
    let version = topics.version();
    let resolved = expressions.map(|expression| {
        let value = RegularExpressionValue {
            topics: matching(group, expression, &names),
            version,
            resolved: now,
        };
        (Arc::clone(expression), Arc::new(value))
    });
    resolved.collect()
}

/// Those of the names that an expression matches.
fn matching(group: &str, expression: &str, names: &[Arc<str>]) -> Vec<Arc<str>> {
    match TopicPattern::new(expression) {
        Ok(pattern) => {
            let matched = names.iter().filter(|name| pattern.matches(name));
            matched.cloned().collect()
        }
        // Another version let its member in.
        Err(why) => {
            log::warn!(
                "group {} subscribes by {}, which matches no topic: {why}; correct the expression in its consumers",
                shown(group),
                shown(expression)
            );
            Vec::new()
        }
    }
}

/// When the expressions were last resolved; they are resolved all at once.
pub(super) fn last_resolved(expressions: &Expressions) -> Option<Timestamp> {
    expressions.values().map(|value| value.resolved).max()
}
