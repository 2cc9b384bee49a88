//! Appends a run of client batches with one write.
//!
//! A pipelining producer delivers several batches at once. Writing them together needs one system
//! call and lets the kernel allocate pages in larger units, which dominates the cost of small
//! batches. The result is the same as calling [`Log::append_as_leader`] for each batch.

use std::io::IoSlice;

use crate::StorageError;
use crate::producer_state::{ProducerBatch, Verdict};
use milena_wire::model::{LeaderEpoch, Timestamp};
use milena_wire::record::{BatchHeader, ValidBatch, next_sequence};

use super::Log;
use super::append::{AppendError, Appended, HEAD_SIZE, body_of, head_of};

/// The maximum number of batches per write. Each needs two of the system's 1024 I/O vectors.
pub const RUN_BATCHES_MAX: usize = 64;
/// The maximum size of a multi-batch write. Larger writes are no faster.
pub const RUN_BYTES_MAX: usize = 1 << 20;

impl Log {
    /// Appends the first batch and as many following ones as fit into the same write, each with its
    /// leader epoch. Returns one result per batch handled. The caller resubmits the rest.
    pub fn append_run_as_leader(
        &mut self,
        batches: &[(&ValidBatch, LeaderEpoch)],
        now: Timestamp,
    ) -> Vec<Result<Appended, AppendError>> {
        if let Err(error) = self.check_segment_linked(now) {
            return vec![Err(error.into())];
        }
        let run = self.run(batches, now);
        if run.len() > 1 {
            match self.write_run(&run, batches) {
                Ok(()) => {
                    let stored = run.iter().zip(batches);
                    return stored
                        .map(|(header, (batch, _))| Ok(self.publish(header, &batch.bytes, now)))
                        .collect();
                }
                // Fall back to single appends, which write as many batches as there is space for.
                Err(error) if error.is_passing() => {}
                Err(error) => return vec![Err(error.into())],
            }
        }
        batches
            .first()
            .map(|(batch, epoch)| self.append_as_leader(batch, *epoch, now))
            .into_iter()
            .collect()
    }

    /// Returns the final headers of the leading batches that fit into the active segment and need
    /// nothing but a plain write.
    fn run(&self, batches: &[(&ValidBatch, LeaderEpoch)], now: Timestamp) -> Vec<BatchHeader> {
        let mut run: Vec<BatchHeader> = Vec::new();
        let Some(active) = self.active.as_ref().filter(|active| active.size > 0) else {
            return run;
        };
        if batches.len() < 2 || self.poisoned || self.epochs_need_checkpoint() {
            return run;
        }
        let mut offset = self.log_end_offset;
        let mut bytes = 0;
        for (batch, epoch) in batches.iter().take(RUN_BATCHES_MAX) {
            let header = BatchHeader {
                base_offset: offset,
                partition_leader_epoch: self.latest_epoch.max(*epoch),
                ..batch.header
            };
            let size = bytes + header.size();
            let fits_run = *epoch <= self.latest_epoch
                && (run.is_empty() || size <= RUN_BYTES_MAX)
                && !active.should_roll_after((run.len(), bytes), &header, &self.config, now)
                && self.follows(&run, &header);
            if !fits_run {
                break;
            }
            offset = header.next_offset();
            bytes = size;
            run.push(header);
        }
        run
    }

    /// Returns whether the batch's producer sequence is valid after the batches in `run`. A batch
    /// that needs more than a sequence check is left for a single append.
    fn follows(&self, run: &[BatchHeader], header: &BatchHeader) -> bool {
        if header.is_control() {
            return false;
        }
        let Some(batch) = ProducerBatch::of(header) else {
            return true;
        };
        let of_same = |earlier: &&BatchHeader| earlier.producer_id == header.producer_id;
        match run.iter().rev().find(of_same) {
            Some(earlier) => {
                earlier.producer_epoch == header.producer_epoch
                    && earlier.is_transactional() == header.is_transactional()
                    && next_sequence(earlier.last_sequence(), 1) == header.base_sequence
            }
            None => matches!(self.producers.check(&batch), Ok(Verdict::Append)),
        }
    }

    /// Writes the run. After an error, either the file is unchanged or the log is poisoned.
    fn write_run(
        &mut self,
        run: &[BatchHeader],
        batches: &[(&ValidBatch, LeaderEpoch)],
    ) -> Result<(), StorageError> {
        let heads: Vec<[u8; HEAD_SIZE]> = run.iter().map(head_of).collect();
        let slices: Vec<IoSlice<'_>> = heads
            .iter()
            .zip(batches)
            .flat_map(|(head, (batch, _))| {
                [IoSlice::new(head), IoSlice::new(body_of(&batch.bytes))]
            })
            .collect();
        self.write(&slices)
    }
}
