//! The topic metadata that groups need. The group actor provides it from the metadata image.

use std::sync::Arc;

use milena_patterns::topic_pattern::{PatternError, TopicPattern, literal_prefix};
use milena_wire::model::{TopicId, is_internal};

/// The metadata of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetadata {
    pub id: TopicId,
    pub name: Arc<str>,
    /// The partition count.
    pub partitions: i32,
    /// The sorted racks of each partition's replicas. Empty if no broker has a rack.
    pub racks: Vec<Vec<Arc<str>>>,
}

/// A snapshot of the cluster's topics.
pub trait Topics {
    fn by_name(&self, name: &str) -> Option<TopicMetadata>;
    fn by_id(&self, id: &TopicId) -> Option<TopicMetadata>;
    /// Returns the name under which groups keep their state for a topic: its own, or its
    /// [alias](milena_wire::model::deleted_topics::alias) while it is deleted and can be restored.
    fn state_name(&self, id: &TopicId) -> Option<Arc<str>> {
        self.by_id(id).map(|topic| topic.name)
    }
    /// Returns the topic that was last deleted under a name, if it can be or has been restored.
    fn last_deleted_as(&self, _name: &str) -> Option<TopicId> {
        None
    }
    /// Calls `visit` with the name of every topic.
    fn for_each_name(&self, visit: &mut dyn FnMut(&Arc<str>));
    /// Like [`Topics::for_each_name`], but may skip the names that do not start with `prefix`.
    fn for_each_name_with(&self, _prefix: &str, visit: &mut dyn FnMut(&Arc<str>)) {
        self.for_each_name(visit);
    }
    /// Returns the sorted names that match a subscription regex, if they are known without a scan.
    fn known_matches(&self, _expression: &str) -> Option<Vec<Arc<str>>> {
        None
    }
    /// Returns a number that increases with every metadata change.
    fn version(&self) -> i64;
}

/// Returns the sorted names that match a subscription regex. Internal topics never match.
pub(crate) fn scan(topics: &dyn Topics, expression: &str) -> Result<Vec<Arc<str>>, PatternError> {
    let pattern = TopicPattern::new(expression)?;
    let mut names = Vec::new();
    topics.for_each_name_with(literal_prefix(expression), &mut |name| {
        if !is_internal(name) && pattern.matches(name) {
            names.push(Arc::clone(name));
        }
    });
    names.sort_unstable();
    Ok(names)
}
