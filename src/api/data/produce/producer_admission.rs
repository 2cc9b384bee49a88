//! Decides whether the batches of a connection may add producers to their partitions.
//!
//! A partition accepts any sequence from an unknown producer, so a batch must not overtake a refused
//! one. Invariant: a topic that was barred stays barred for the rest of the connection. The client
//! sends its unacknowledged batches again, in order, after it has reconnected.

use milena_storage::ProducerMemory;
use milena_wire::model::TopicId;

/// Beyond this many barred topics, all are barred.
const TOPICS_MAX: usize = 64;

/// The topics in which a connection may add no producers.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProducerAdmission {
    barred: Vec<TopicId>,
    bars_all: bool,
}

impl ProducerAdmission {
    /// Bars all topics, because a batch was deferred.
    pub(super) fn bar_all(&mut self) {
        self.bars_all = true;
    }

    /// Whether the connection's next batch for a topic may add a producer.
    pub(super) fn admits(&mut self, topic: TopicId, memory: &ProducerMemory) -> bool {
        if self.bars_all || self.barred.contains(&topic) {
            return false;
        }
        let has_room = memory.admits(topic);
        if !has_room {
            self.barred.push(topic);
            self.bars_all = self.barred.len() > TOPICS_MAX;
        }
        has_room
    }

    /// Whether a barred topic still has no room.
    pub(super) fn is_limited(&self, memory: &ProducerMemory) -> bool {
        self.barred.iter().any(|topic| !memory.admits(*topic))
    }

    /// Whether a new connection could add producers that this one cannot.
    pub(super) fn is_outdated(&self, memory: &ProducerMemory) -> bool {
        self.bars_all || self.barred.iter().any(|topic| memory.admits(*topic))
    }
}
