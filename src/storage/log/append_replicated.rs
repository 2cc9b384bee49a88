//! Appends the batches that a follower fetched, byte for byte and with as few writes as possible.
//!
//! Called by the log actor. The whole input is validated first, so one invalid batch also rejects
//! the valid ones before it.

use std::io::IoSlice;

use crate::StorageError;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchHeader, batches, verify_crc};

use super::Log;
use super::append::AppendError;
use super::retention::DeletedFiles;

/// The result of a follower append.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Replicated {
    /// The number of batches appended.
    pub batches: u64,
    /// The number of records, according to the batch headers.
    pub records: u64,
    /// The number of bytes appended.
    pub bytes: usize,
    /// Whether a segment was rolled. As in Kafka, the caller should then schedule a flush.
    pub rolled: bool,
}

impl Log {
    /// Appends fetched batches unchanged. A partial batch at the end is ignored. If a transient
    /// error stops the append midway, the result covers the batches written, and the follower
    /// fetches the rest again.
    ///
    /// # Errors
    /// Fails if a batch is corrupt, offsets or leader epochs are out of order, or the write fails.
    pub fn append_run_as_follower(
        &mut self,
        bytes: &[u8],
        now: Timestamp,
    ) -> Result<Replicated, AppendError> {
        self.refuse_if_poisoned()?;
        self.check_segment_linked(now)?;
        self.forget_epochs_without_batches();
        let headers = self.check_replicated(bytes)?;
        if let Some(first) = headers.first() {
            self.recovery_point = self.recovery_point.min(first.base_offset);
        }
        let mut left = headers.as_slice();
        let mut stored = Replicated::default();
        while let Some(first) = left.first() {
            let run = self.prepare_segment(first, now).and_then(|rolled| {
                stored.rolled |= rolled;
                let (run, behind) = left.split_at(self.run_length(left, now));
                let size = run.iter().map(BatchHeader::size).sum::<usize>();
                let bytes = &bytes[stored.bytes..stored.bytes + size];
                self.write_replicated(run, bytes)?;
                Ok((run, behind, bytes))
            });
            let (run, behind, mut bytes) = match run {
                Ok(run) => run,
                Err(error) if error.is_passing() && stored.batches > 0 => break,
                Err(error) => return Err(error.into()),
            };
            for header in run {
                let (batch, rest) = bytes.split_at(header.size());
                self.publish(header, batch, now);
                stored.batches += 1;
                stored.records += u64::from(header.records_count.unsigned_abs());
                stored.bytes += batch.len();
                bytes = rest;
            }
            left = behind;
        }
        Ok(stored)
    }

    /// Deletes the segments of a log without records if `first`, the leader's next batch, starts
    /// before its end. Such a log has no epoch left that could show its divergence, and only a log
    /// without segments can start inside a batch.
    ///
    /// # Errors
    /// See [`Self::truncate_fully`].
    #[doc(hidden)]
    pub fn restart_if_emptied_inside(
        &mut self,
        first: &BatchHeader,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        let end = self.log_end_offset;
        let is_inside = first.base_offset < end && end <= first.last_offset();
        if is_inside && self.active.is_some() && self.log_start_offset() == end {
            // The log starts at its end, so its segments have only deleted records.
            return self.truncate_fully(end);
        }
        Ok(Vec::new())
    }

    /// Validates all complete batches as a continuation of this log and returns their headers.
    fn check_replicated(&self, bytes: &[u8]) -> Result<Vec<BatchHeader>, AppendError> {
        let mut headers: Vec<BatchHeader> = Vec::new();
        let mut end = self.log_end_offset;
        let mut epoch = self.latest_epoch;
        for batch in batches(bytes) {
            let (header, batch) = batch.map_err(|error| AppendError::Damaged(error.to_string()))?;
            let offset = header.base_offset;
            let is_sound = offset >= Offset::ZERO
                && header.last_offset_delta >= 0
                && header.next_offset() > header.last_offset()
                && verify_crc(batch);
            if !is_sound {
                return Err(AppendError::Damaged(format!("at offset {offset}")));
            }
            // The leader's log may start inside a batch. An empty follower accepts that whole
            // batch.
            let begins = self.active.is_none() && headers.is_empty() && header.last_offset() >= end;
            if offset < end && !begins {
                return Err(AppendError::OutOfOrder {
                    sent: offset,
                    log_end_offset: end,
                });
            }
            let sent = header.partition_leader_epoch;
            if sent < epoch {
                let detail = format!("leader epoch {sent} follows {epoch} at offset {offset}");
                return Err(AppendError::Damaged(detail));
            }
            (end, epoch) = (header.next_offset(), sent);
            headers.push(header);
        }
        Ok(headers)
    }

    /// Returns how many of the leading batches can share one write to the active segment. The
    /// result is at least one.
    fn run_length(&self, headers: &[BatchHeader], now: Timestamp) -> usize {
        let mut bytes = 0;
        let fits_run = |(at, header): &(usize, &BatchHeader)| {
            let behind = (*at, bytes);
            bytes += header.size();
            // A marker is written alone, because it needs the producer state of all earlier
            // batches.
            let is_alone = header.is_control() || headers[0].is_control();
            let rolls = self
                .active
                .as_ref()
                .is_none_or(|active| active.should_roll_after(behind, header, &self.config, now));
            *at == 0 || !is_alone && !rolls
        };
        headers.iter().enumerate().take_while(fits_run).count()
    }

    /// Writes a run to the active segment. After an error, either the file is unchanged or the log
    /// is poisoned.
    fn write_replicated(&mut self, run: &[BatchHeader], bytes: &[u8]) -> Result<(), StorageError> {
        for header in run {
            if header.partition_leader_epoch > self.latest_epoch {
                self.note_epoch(header.partition_leader_epoch, header.base_offset);
            }
        }
        let written = self.write_with_metadata(&run[0], bytes);
        if written.is_err() {
            self.forget_epochs_without_batches();
        }
        written
    }

    fn write_with_metadata(
        &mut self,
        first: &BatchHeader,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        if self.epochs_need_checkpoint() {
            self.write_epochs()?;
        }
        let indexed = self.index_abort_marker(first, bytes)?;
        let written = self.write(&[IoSlice::new(bytes)]);
        if written.is_err() && indexed && !self.poisoned {
            self.unindex_from(first.base_offset)?;
        }
        written
    }

    /// Removes leader epochs that were started on this replica but have no batches. They are
    /// meaningless once another replica leads.
    pub(super) fn forget_epochs_without_batches(&mut self) {
        let mut view = self.shared.view();
        if view.epochs.truncate_from_end(self.log_end_offset) {
            let latest = view.epochs.latest();
            self.latest_epoch = latest.map_or(LeaderEpoch::NONE, |latest| latest.epoch);
            self.epoch_unwritten = false;
            self.epochs_changed = true;
        }
    }
}
