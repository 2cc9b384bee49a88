//! Truncates a follower's log to match its leader, and first saves the removed records.
//!
//! Runs on a disk thread. A replica learns late which records are committed, and after a restart it
//! knows only its last checkpoint, so it saves all of them. Invariant: records below the high
//! watermark are not truncated until they are saved, unless `milena.truncated.retention.ms` is 0.

use super::device::Device;
use super::partition_of;
use milena_storage::log_dir::truncated::Truncated;
use milena_storage::{DeletedFiles, Log, StorageError};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

/// A log that restarts saves at most about this much, from its end.
const RESTART_BYTES_MAX: u64 = 1 << 30;

/// Removes the records from `offset` on.
///
/// # Errors
/// Fails if committed records cannot be saved, or if the truncation fails.
pub(super) fn truncate(
    log: &mut Log,
    device: &Device,
    offset: Offset,
    high_watermark: Offset,
    now: Timestamp,
) -> Result<Vec<DeletedFiles>, StorageError> {
    // Otherwise every retry on a full disk would save the records again.
    log.prepare_truncation(offset)?;
    let is_committed = offset.max(log.log_start_offset()) < high_watermark;
    if let Some(records) = describe(log, device, offset, is_committed, now) {
        save(log, device, offset, records)?;
    }
    log.truncate_to(offset, now)
}

/// Saves the end of a log that is about to restart beyond it, in leader epoch `epoch`.
///
/// Usually the leader has deleted or uploaded these records. But after an election that this
/// replica has missed, nothing shows whether the leader ever had them.
pub(super) fn save_before_restart(log: &Log, device: &Device, epoch: LeaderEpoch, now: Timestamp) {
    // On a full disk, the leader has deleted them to make room.
    if device.space().is_low() || log.reader().epoch_for(log.log_end_offset() + -1) == Some(epoch) {
        return;
    }
    // Starting one offset before a segment links that segment instead of copying it.
    let offset = log.start_of_newest(RESTART_BYTES_MAX) + -1;
    if let Some(records) = describe(log, device, offset, false, now) {
        // A failure is logged, and returned only for committed records.
        let _ = save(log, device, offset, records);
    }
}

/// Saves all segments of a damaged log as links, and empties it.
pub(super) fn replace(
    log: &mut Log,
    device: &Device,
    high_watermark: Offset,
    at: Timestamp,
) -> Result<Vec<DeletedFiles>, StorageError> {
    let epoch = log.reader().epoch_for(high_watermark + -1);
    let copy = Truncated {
        partition: partition_of(log).ok_or_else(|| device.poisoned())?,
        offsets: log.log_start_offset()..high_watermark,
        at,
        is_committed: false,
        damaged: Some(epoch.unwrap_or(LeaderEpoch(0))),
    };
    log.save_tail(Offset(-1), &copy.path(device.path()))?;
    log.restart_at(Offset::ZERO)
}

/// Describes the records from `offset` on. Returns `None` if there are none, or none are kept.
fn describe(
    log: &Log,
    device: &Device,
    offset: Offset,
    is_committed: bool,
    at: Timestamp,
) -> Option<Truncated> {
    let offsets = offset.max(log.log_start_offset())..log.log_end_offset();
    let is_kept =
        !offsets.is_empty() && (device.truncated_retention().ms > 0 || device.hold().is_held());
    is_kept.then_some(Truncated {
        partition: partition_of(log)?,
        offsets,
        at,
        is_committed,
        damaged: None,
    })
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
