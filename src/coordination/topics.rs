//! The topic metadata that groups need. The group actor provides it from the metadata image.

use std::sync::Arc;

use milena_wire::model::TopicId;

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
    /// Calls `visit` with the name of every topic.
    fn for_each_name(&self, visit: &mut dyn FnMut(&Arc<str>));
    /// Returns a number that increases with every metadata change.
    fn version(&self) -> i64;
}
