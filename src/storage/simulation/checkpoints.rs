//! Passes the offsets of the simulated logs to the broker's [`ReplicaStore`], and tells their models
//! what a restart may find.

use super::checks::ensure;
use super::model::Fault;
use super::partition::TestLog;
use crate::StorageError;
use crate::disk::seeded::SeededDisk;
use crate::replica_state::{ReplicaOffsets, ReplicaState, ReplicaStore};
use milena_wire::model::Offset;

/// Returns the offsets of an open log. Everything that is flushed and committed counts as compacted.
pub(super) fn state(partition: &TestLog) -> Option<ReplicaState<'_>> {
    let log = partition.log.as_ref()?;
    let high_watermark = Offset(partition.model.high_watermark);
    Some(ReplicaState {
        name: &partition.name,
        topic_id: partition.topic_id,
        end: log.log_end_offset(),
        offsets: ReplicaOffsets {
            recovery_point: log.recovery_point(),
            log_start: log.log_start_offset(),
            high_watermark,
            cleaned: high_watermark.min(log.recovery_point()),
        },
    })
}

/// Writes the offsets of all open logs. With `are_flushed`, the recovery points are the log ends.
pub(super) fn write_all(
    store: &mut ReplicaStore,
    partitions: &mut [TestLog],
    are_flushed: bool,
    disk: &SeededDisk,
) -> Result<(), StorageError> {
    store.update(partitions.iter().filter_map(state).map(|mut state| {
        if are_flushed {
            state.offsets.recovery_point = state.end;
        }
        state
    }));
    let flushed = store.flush();
    for partition in partitions {
        note_attempt(partition, flushed.is_ok() && !disk.has_ended());
    }
    flushed
}

/// Writes the start offset of one log.
pub(super) fn write_start(
    store: &mut ReplicaStore,
    partitions: &mut [TestLog],
    at: usize,
    disk: &SeededDisk,
) {
    match store.flush_starts(state(&partitions[at]).as_slice()) {
        // The models have the outcome.
        Ok(false) => drop(write_all(store, partitions, false, disk)),
        flushed => note_attempt(&mut partitions[at], flushed.is_ok() && !disk.has_ended()),
    }
}

fn note_attempt(partition: &mut TestLog, is_durable: bool) {
    let Some(log) = &partition.log else {
        return;
    };
    let start = log.log_start_offset().0;
    let model = &mut partition.model;
    model.start_max = model.start_max.max(start);
    model.checkpointed_end = model.checkpointed_end.max(log.log_end_offset().0);
    if is_durable || start < model.floor {
        model.floor = start;
    }
}

/// Checks that a log can have had the offsets that were read for it.
pub(super) fn check_read(partition: &TestLog, read: ReplicaOffsets) -> Result<(), Fault> {
    let end = partition.model.checkpointed_end;
    let offsets = [
        read.recovery_point,
        read.log_start,
        read.high_watermark,
        read.cleaned,
    ];
    ensure!(
        offsets.iter().all(|offset| offset.0 <= end),
        "{} has {read:?}, but was never checkpointed beyond {end}",
        partition.name
    );
    Ok(())
}
