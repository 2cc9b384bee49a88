//! Holds back idempotent writes while the leader's producer state may lack a damaged batch.
//!
//! Such a leader would reject the producer's next batch as out of order, or store a retry twice.
//! It is about to be repaired or replaced, so the producer gets a retriable error meanwhile.

use std::time::Duration;

use super::PartitionActor;
use crate::log::requests::{Append, WriteError};
use milena_storage::{AppendError, StorageError};

/// Keeps the partition writable if no replica has the batch intact.
const HOLD_MAX: Duration = Duration::from_secs(45);

impl PartitionActor {
    /// Returns the error for a batch whose sequence cannot be checked for now.
    pub(super) fn producer_hold(&mut self, append: &Append) -> Option<WriteError> {
        let header = &append.batch.header;
        let has_sequence = header.has_producer_id() && header.base_sequence >= 0;
        if !has_sequence || !self.partition.has_other_replicas() {
            return None;
        }
        let damage = self.reader.damage_in_producer_state()?;
        let now = self.clock.now();
        let end = *self.producer_hold_end.get_or_insert(now + HOLD_MAX);
        let error = StorageError::corrupt(self.reader.directory(), damage.to_string());
        (now < end).then(|| AppendError::Storage(error).into())
    }
}
