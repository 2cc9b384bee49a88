//! Truncates a follower's log to match its leader, and first saves the removed records.
//!
//! Runs on a disk thread. A replica learns late which records are committed, and after a restart it
//! knows only its last checkpoint, so it saves all of them. Invariant: records below the high
//! watermark are not truncated until they are saved, unless `milena.truncated.retention.ms` is 0.

use std::sync::Arc;

use super::device::Device;
use super::gauges::PartitionGauges;
use super::partition_of;
use crate::deletion_hold::Cause;
use crate::runtime::clock::Clock;
use milena_replication::Truncation;
use milena_storage::log_dir::truncated::Truncated;
use milena_storage::{DeletedFiles, Log, StorageError};
use milena_wire::model::{LeaderEpoch, Offset};

/// A log that restarts saves at most about this much, from its end.
const RESTART_BYTES_MAX: u64 = 1 << 30;

/// The surroundings of one truncation.
pub(super) struct Truncator {
    pub(super) device: Arc<Device>,
    pub(super) gauges: Arc<PartitionGauges>,
    /// The leader epoch in which the truncation was decided.
    pub(super) epoch: LeaderEpoch,
    pub(super) clock: Clock,
}

impl Truncator {
    /// # Errors
    /// Fails if committed records cannot be saved, or if the truncation fails.
    pub(super) fn run(
        &self,
        log: &mut Log,
        truncation: Truncation,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        match truncation {
            Truncation::To(offset) => self.truncate(log, offset),
            Truncation::RestartAt(offset) => {
                // The leader has deleted all offsets that this log has.
                let end = log.log_end_offset();
                assert!(
                    offset >= end,
                    "a log that ends at {end} would restart at {offset}"
                );
                self.save_before_restart(log);
                log.restart_at(offset)
            }
            Truncation::Replace => self.replace(log),
        }
    }

    /// Removes the records from `offset` on, which the leader lacks.
    ///
    /// They can be committed, even in the leader's own epoch, because a restore of older metadata
    /// reuses epochs. A replica that refused would later look as if it had the leader's records.
    fn truncate(&self, log: &mut Log, offset: Offset) -> Result<Vec<DeletedFiles>, StorageError> {
        // Otherwise every retry on a full disk would save the records again.
        log.prepare_truncation(offset)?;
        let committed_end = self.gauges.high_watermark().min(log.log_end_offset());
        let is_committed = offset.max(log.log_start_offset()) < committed_end;
        match self.describe(log, offset, is_committed) {
            Some(records) => save(log, &self.device, offset, records)?,
            None => assert!(
                !is_committed || self.device.truncated_retention().ms <= 0,
                "committed records of {} would be truncated without a copy",
                log.directory().display()
            ),
        }
        log.truncate_to(offset, self.clock.wall())
    }

    /// Saves the end of a log that is about to restart beyond it.
    ///
    /// Usually the leader has deleted or uploaded these records. But after an election that this
    /// replica has missed, nothing shows whether the leader ever had them.
    pub(super) fn save_before_restart(&self, log: &Log) {
        let last_epoch = log.reader().epoch_for(log.log_end_offset() + -1);
        // On a full disk, the leader has deleted them to make room.
        if self.device.space().is_low() || last_epoch == Some(self.epoch) {
            return;
        }
        // Starting one offset before a segment links that segment instead of copying it.
        let offset = log.start_of_newest(RESTART_BYTES_MAX) + -1;
        if let Some(records) = self.describe(log, offset, false) {
            // A failure is logged, and returned only for committed records.
            let _ = save(log, &self.device, offset, records);
        }
    }

    /// Saves all segments of a damaged log as links, and empties it. The replica has left the ISR, so
    /// it cannot be elected while it is empty.
    fn replace(&self, log: &mut Log) -> Result<Vec<DeletedFiles>, StorageError> {
        assert!(
            self.gauges.is_being_replaced(),
            "{} would be emptied without a replacement",
            log.directory().display()
        );
        let high_watermark = self.gauges.high_watermark();
        let epoch = log.reader().epoch_for(high_watermark + -1);
        let copy = Truncated {
            partition: partition_of(log).ok_or_else(|| self.device.poisoned())?,
            offsets: log.log_start_offset()..high_watermark,
            at: self.clock.wall(),
            is_committed: false,
            damaged: Some(epoch.unwrap_or(LeaderEpoch(0))),
        };
        log.save_tail(Offset(-1), &copy.path(self.device.path()))?;
        log.restart_at(Offset::ZERO)
    }

    /// Describes the records from `offset` on. Returns `None` if there are none, or none are kept.
    fn describe(&self, log: &Log, offset: Offset, is_committed: bool) -> Option<Truncated> {
        let offsets = offset.max(log.log_start_offset())..log.log_end_offset();
        let is_waived = self.device.truncated_retention().ms <= 0
            && (self.device.hold().permit(Cause::SpareCopy, self.clock)).is_ok();
        (!offsets.is_empty() && !is_waived).then_some(Truncated {
            partition: partition_of(log)?,
            offsets,
            at: self.clock.wall(),
            is_committed,
            damaged: None,
        })
    }
}

fn save(
    log: &Log,
    device: &Device,
    offset: Offset,
    mut records: Truncated,
) -> Result<(), StorageError> {
    // The clock may have been set back, and long topic names are shortened.
    while device
        .disk()
        .exists(&records.path(device.path()))
        .unwrap_or(false)
    {
        records.at.0 += 1;
    }
    let path = records.path(device.path());
    let Truncated {
        partition, offsets, ..
    } = &records;
    let what = format!(
        "offsets {} to {} of {partition}",
        offsets.start,
        offsets.end + -1
    );
    match log.save_tail(offset, &path) {
        Ok(()) if records.is_committed => log::warn!(
            "saved {what} in {}, because the leader lacks them although some were committed; `milena dump-log --output json` reads that directory",
            path.display()
        ),
        Ok(()) => log::info!(
            "saved {what} in {}, because the leader lacks them; they were probably never committed, or have expired",
            path.display()
        ),
        Err(error) if records.is_committed => return Err(error),
        Err(error) => log::warn!("{what} are truncated without a copy: {error}"),
    }
    Ok(())
}
