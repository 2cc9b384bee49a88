//! Topic name validation, the internal topics, and [`TopicPartition`].

use std::fmt;
use std::sync::Arc;

/// The internal topic that stores committed offsets and group metadata.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The internal topic that stores transaction metadata.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The internal topic that stores the delivery state of share groups.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

const LENGTH_MAX: usize = 249;

/// A topic name and a partition index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates a `TopicPartition`. The name is not validated.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The reason why a topic name is invalid (Kafka's `Topic.validate`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicName {
    /// The name is empty.
    #[error("Topic name is invalid: the empty string is not allowed")]
    Empty,
    /// The name is `.` or `..`, which are reserved directory names.
    #[error("Topic name is invalid: '.' or '..' is not allowed")]
    Dots,
    /// The name is too long for the directory names of its partitions.
    #[error("Topic name is invalid: the length of '{0}' is longer than the max allowed length 249")]
    TooLong(String),
    /// The name contains a character other than ASCII letters, digits, `.`, `_` and `-`.
    #[error(
        "Topic name is invalid: '{0}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
    )]
    Characters(String),
}

/// Validates the name of a new topic.
pub fn validate_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    match name {
        "" => Err(InvalidTopicName::Empty),
        "." | ".." => Err(InvalidTopicName::Dots),
        _ if name.len() > LENGTH_MAX => Err(InvalidTopicName::TooLong(name.to_owned())),
        _ if !name.chars().all(allowed) => Err(InvalidTopicName::Characters(name.to_owned())),
        _ => Ok(()),
    }
}

/// Whether a name contains `.` or `_`, which are indistinguishable in Kafka's metric names.
pub fn has_collision_characters(name: &str) -> bool {
    name.contains(['.', '_'])
}

/// Returns a key that is equal for names that differ only in `.` and `_`.
pub fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

/// Whether a topic is internal. Clients may read internal topics but not write to them.
pub fn is_internal(name: &str) -> bool {
    matches!(
        name,
        CONSUMER_OFFSETS | TRANSACTION_STATE | SHARE_GROUP_STATE
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_follows_kafkas_rules() {
        assert_eq!(validate_topic_name("Orders.v1_a-b"), Ok(()));
        assert_eq!(validate_topic_name(""), Err(InvalidTopicName::Empty));
        assert_eq!(validate_topic_name(".."), Err(InvalidTopicName::Dots));
        assert_eq!(validate_topic_name(&"a".repeat(249)), Ok(()));
        assert!(matches!(
            validate_topic_name(&"a".repeat(250)),
            Err(InvalidTopicName::TooLong(_))
        ));
        assert!(matches!(
            validate_topic_name("a b"),
            Err(InvalidTopicName::Characters(_))
        ));
        assert!(matches!(
            validate_topic_name("käse"),
            Err(InvalidTopicName::Characters(_))
        ));
    }

    #[test]
    fn names_that_differ_only_in_dot_and_underscore_collide() {
        assert_eq!(collision_key("a.b_c"), collision_key("a_b.c"));
        assert_ne!(collision_key("a-b"), collision_key("a.b"));
    }
}
