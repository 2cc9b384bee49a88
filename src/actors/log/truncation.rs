//! Truncates a follower's log to match its leader, and first saves the removed records.
//!
//! Runs on a disk thread. A replica learns late which records are committed, and after a restart it
//! knows only its last checkpoint, so it saves all of them. Invariant: records below the high
//! watermark are not truncated until they are saved, unless `milena.truncated.retention.ms` is 0.

use super::device::Device;
use milena_storage::log_dir::PartitionDirectory;
use milena_storage::log_dir::truncated::Truncated;
use milena_storage::{DeletedFiles, Log, StorageError};
use milena_wire::model::{Offset, Timestamp};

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
    let offsets = offset.max(log.log_start_offset())..log.log_end_offset();
    let name = log.directory().file_name().and_then(|name| name.to_str());
    if let Some(directory) = name.and_then(PartitionDirectory::parse)
        && !offsets.is_empty()
        && device.truncated_retention().ms > 0
    {
        let records = Truncated {
            partition: directory.partition,
            is_committed: offsets.start < high_watermark,
            offsets,
            at: now,
        };
        save(log, device, offset, records)?;
    }
    log.truncate_to(offset, now)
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
            "saved {what} in {}, because the leader lacks them; they were not known to be committed",
            path.display()
        ),
        Err(error) if records.is_committed => return Err(error),
        Err(error) => log::warn!("{what} are truncated without a copy: {error}"),
    }
    Ok(())
}
