//! Derives leader epochs from the batches that recovery reads.
//!
//! No checksum covers the epoch of a batch. A damaged one must not become the log's latest epoch,
//! because the followers of that log would truncate their records. Epochs never decrease along a
//! log, so a new epoch counts only if the batches after it confirm it.

use crate::leader_epochs::{EpochEntry, LeaderEpochs};
use milena_wire::model::{LeaderEpoch, Offset};

/// The number of later batches that are needed to tell which of two neighbours is damaged.
const SUCCESSORS: usize = 2;

/// Leader epochs that are extended by batches in offset order.
#[derive(Clone, Default)]
pub(super) struct EpochScan {
    epochs: LeaderEpochs,
    /// The checkpoint has the epochs of all batches below this offset.
    covered_end: Offset,
    /// The newest batches, which wait for their successors.
    pending: Vec<EpochEntry>,
}

impl EpochScan {
    /// Starts with a checkpoint that may lack the epochs from offset `covered_end` on.
    pub(super) fn new(epochs: LeaderEpochs, covered_end: Offset) -> EpochScan {
        EpochScan {
            epochs,
            covered_end,
            pending: Vec::new(),
        }
    }

    /// Adds a batch. A batch that is read again does not confirm itself.
    pub(super) fn add(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        self.pending
            .retain(|batch| batch.start_offset < start_offset);
        self.pending.push(EpochEntry {
            epoch,
            start_offset,
        });
        if self.pending.len() > SUCCESSORS {
            self.decide_oldest();
        }
    }

    /// Returns the epochs of a log that ends with the last added batch.
    pub(super) fn finish(mut self) -> LeaderEpochs {
        while !self.pending.is_empty() {
            self.decide_oldest();
        }
        self.epochs
    }

    fn decide_oldest(&mut self) {
        let batch = self.pending.remove(0);
        let is_confirmed = match &self.pending[..] {
            [] => batch.start_offset >= self.covered_end,
            [next] => next.epoch >= batch.epoch,
            [next, later, ..] => next.epoch >= batch.epoch || later.epoch == batch.epoch,
        };
        if is_confirmed {
            self.epochs.note_batch(batch.epoch, batch.start_offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the epochs and start offsets for batches of one record each.
    fn scan(batches: &[i32], covered_end: i64) -> Vec<(i32, i64)> {
        let mut scan = EpochScan::new(LeaderEpochs::default(), Offset(covered_end));
        for (offset, epoch) in (0..).zip(batches) {
            scan.add(LeaderEpoch(*epoch), Offset(offset));
            scan.add(LeaderEpoch(*epoch), Offset(offset));
        }
        let epochs = scan.finish();
        let entries = epochs.entries().iter();
        Vec::from_iter(entries.map(|entry| (entry.epoch.0, entry.start_offset.0)))
    }

    #[test]
    fn an_epoch_of_one_batch_counts() {
        assert_eq!(scan(&[1, 2, 5], 0), [(1, 0), (2, 1), (5, 2)]);
    }

    #[test]
    fn an_epoch_above_that_of_the_next_batch_is_ignored() {
        assert_eq!(scan(&[1, 65, 1, 2, 66, 2], 0), [(1, 0), (2, 3)]);
    }

    #[test]
    fn a_damaged_second_batch_does_not_move_the_start_of_its_epoch() {
        assert_eq!(scan(&[1, 3, 1, 3], 0), [(1, 0), (3, 1)]);
    }

    #[test]
    fn the_last_batch_starts_an_epoch_only_where_the_checkpoint_may_lack_it() {
        assert_eq!(scan(&[1, 1, 9], 2), [(1, 0), (9, 2)]);
        assert_eq!(scan(&[1, 1, 9], 3), [(1, 0)]);
    }
}
