//! The handlers' interface for finding the high watermarks of partitions on any broker.

use std::collections::{BTreeMap, BTreeSet};

use milena_net::LocalBoxFuture;
use milena_wire::model::{Offset, TopicPartition};

/// Finds high watermarks.
pub trait EndOffsetSource {
    /// Returns the high watermarks of these partitions, omitting those whose leader does not
    /// respond in time.
    fn find(
        &self,
        partitions: BTreeSet<TopicPartition>,
    ) -> LocalBoxFuture<'_, BTreeMap<TopicPartition, Offset>>;
}
