//! The published bounds of the partitions that the consumers on one arbiter have read to the end.
//!
//! The Fetch handler adds them from the partitions' replies. Invariant: the entries of closed
//! partitions at most double the size.

use std::collections::HashMap;

use milena_actors::partition::messages::PartitionKey;
use milena_actors::partition::published_bounds::PublishedBounds;

/// The bounds by partition.
#[derive(Debug, Default)]
pub(crate) struct KnownBounds {
    partitions: HashMap<PartitionKey, PublishedBounds>,
    /// The number of entries that the last pruning left.
    open: usize,
}

impl KnownBounds {
    pub(crate) fn get(&self, key: &PartitionKey) -> Option<&PublishedBounds> {
        self.partitions.get(key)
    }

    pub(crate) fn insert(&mut self, key: PartitionKey, bounds: PublishedBounds) {
        if self.partitions.len() > 2 * self.open {
            self.partitions.retain(|_, bounds| !bounds.is_closed());
            self.open = self.partitions.len();
        }
        self.partitions.insert(key, bounds);
    }
}
