//! Log recovery: turns the files left by a crash, a full disk or a Kafka broker into a log that
//! accepts appends.
//!
//! Called only by `Log::open`. Afterwards every batch below the log end offset is complete, and the
//! CRC of every batch above the recovery point has been verified. The [`RecoveryReport`] lists
//! anything that was truncated.

mod closed_log;
mod context;
mod damaged_segment;
mod damaged_tail;
mod epoch_rebuild;
mod epoch_scan;
mod existing_indexes;
mod index_builder;
mod inventory;
mod producers;
mod recovered;
mod segments;

pub use closed_log::ClosedLog;
pub(crate) use closed_log::ClosedSegment;
pub use context::Progress;
pub(crate) use context::RecoveryContext;
#[doc(hidden)]
pub use context::{DamagedTail, RecoveryOptions};
pub(crate) use index_builder::{IndexBuilder, later};
pub(crate) use recovered::{ActiveSegmentState, Recovered};
pub use recovered::{RecoveryInput, RecoveryReport};
pub(crate) use segments::{TRUNCATION_MARK_BYTES, rebuild_indexes};

use milena_wire::model::{Offset, Timestamp};

use super::StorageError;
use super::checked_file::restore_bit;
use super::leader_epochs::{LEADER_EPOCH_CHECKPOINT, LeaderEpochs};
use super::producer_state::ProducerStates;
use super::segment::names::{FileKind, FileName};
use super::segment_times;
use epoch_scan::EpochScan;

/// Recovers the log in a directory. A missing directory yields an empty log.
pub(crate) fn recover(
    context: &RecoveryContext<'_>,
    input: &RecoveryInput,
    now: Timestamp,
) -> Result<Recovered, StorageError> {
    let Some(mut taken) = inventory::take(context)? else {
        return Ok(empty_log(context, input));
    };
    if let Some(closed) = context
        .options
        .closed
        .filter(|closed| input.clean_shutdown && closed.is_of(input.topic_id))
    {
        taken.exclude_foreign_segments(closed);
    }
    let mut report = RecoveryReport {
        strange: taken.strange,
        ..RecoveryReport::default()
    };
    let (checkpointed, epochs_known) = load_epochs(context)?;
    let mut loader = segments::Loader {
        context,
        input,
        epochs: EpochScan::new(checkpointed.clone(), checkpoint_end(context, input)),
        report: &mut report,
    };
    let loaded = loader.load(&taken.segments)?;
    let mut epochs = loader.epochs.finish();
    let mut recovered = assemble(context, input, loaded, &mut report)?;
    if taken.has_times {
        segment_times::recall(&**context.disk, context.directory, &mut recovered.segments)?;
    }
    remove_epochs_beyond(context, &checkpointed, recovered.log_end_offset)?;
    if !epochs_known {
        epochs.clear();
    }
    epoch_rebuild::complete(context, &recovered, &mut epochs)?;
    epochs.truncate_from_end(recovered.log_end_offset);
    epochs.truncate_from_start(recovered.log_start_offset);
    let latest_epoch = |epochs: &LeaderEpochs| epochs.latest().map(|entry| entry.epoch);
    recovered.epochs_changed = epochs != checkpointed;
    recovered.has_new_epoch = epochs_known && latest_epoch(&epochs) > latest_epoch(&checkpointed);
    recovered.epochs = epochs;
    let mut range = producers::Range {
        log_start_offset: recovered.log_start_offset,
        log_end_offset: recovered.log_end_offset,
        // After a crash, replay everything above the recovery point. This also rebuilds the
        // transaction indexes, which have no checksums. Deleted segments cannot be replayed, so the
        // snapshot that follows them counts even if the checkpointed recovery point is older.
        snapshot_max: if input.clean_shutdown {
            recovered.log_end_offset
        } else {
            let first = recovered.segments.first().map(|it| it.base_offset);
            recovered.recovery_point.max(first.unwrap_or_default())
        },
        segments: &mut recovered.segments,
        epochs: &recovered.epochs,
        snapshots: taken.snapshots,
        unflushed: Vec::new(),
    };
    let (producers, replayed) = producers::load_producers(context, &mut range, now)?;
    recovered.unflushed_files = range.unflushed;
    if let Some(active) = recovered.segments.last().filter(|_| !input.clean_shutdown) {
        // This recovery or an interrupted one may have removed the entries of lost batches. They must
        // not return once the recovery point has passed the batches that take their place.
        let names = [FileKind::OffsetIndex, FileKind::TimeIndex]
            .map(|kind| FileName::live(active.base_offset, kind).to_string().into());
        recovered.unflushed_files.extend(names);
    }
    recovered.producers = producers;
    // A recovery that was interrupted may have set files aside too.
    if taken.has_set_aside && !input.clean_shutdown || !report.set_aside.is_empty() {
        // Otherwise a power loss could undo its renames after the log has been appended to.
        context.disk.sync_dir(context.directory)?;
    }
    report.batches_replayed = replayed;
    report.segments = recovered.segments.len();
    recovered.report = report;
    Ok(recovered)
}

fn empty_log(context: &RecoveryContext<'_>, input: &RecoveryInput) -> Recovered {
    let start = input.log_start_offset.max(Offset::ZERO);
    let mut producers = ProducerStates::new(context.config.producer_id_expiration_ms);
    producers.set_end_offset(start);
    Recovered {
        segments: Vec::new(),
        active: None,
        log_start_offset: start,
        log_end_offset: start,
        recovery_point: start,
        epochs: LeaderEpochs::default(),
        epochs_changed: false,
        has_new_epoch: false,
        producers,
        unflushed_files: Vec::new(),
        report: RecoveryReport::default(),
    }
}

fn assemble(
    context: &RecoveryContext<'_>,
    input: &RecoveryInput,
    loaded: segments::Loaded,
    report: &mut RecoveryReport,
) -> Result<Recovered, StorageError> {
    let mut recovered = empty_log(context, input);
    let Some(first) = loaded.segments.first() else {
        return Ok(recovered);
    };
    let log_start_offset = input.log_start_offset.max(first.base_offset);
    if loaded.log_end_offset < log_start_offset {
        // All remaining data is below the log start offset, so the log restarts empty there.
        for segment in &loaded.segments {
            inventory::set_aside(context, segment.base_offset, report)?;
        }
        return Ok(recovered);
    }
    recovered.log_start_offset = log_start_offset;
    recovered.log_end_offset = loaded.log_end_offset;
    // A clean shutdown flushed everything. Data that was only scanned still has to be flushed.
    recovered.recovery_point = if input.clean_shutdown {
        loaded.log_end_offset
    } else {
        // This may be below the log start offset: deleting records does not flush later ones.
        input.recovery_point.min(loaded.log_end_offset)
    };
    recovered.active = loaded.active;
    recovered.segments = loaded.segments;
    Ok(recovered)
}

/// Returns the offset below which the epoch checkpoint is complete. It is written before the first
/// batch of each epoch, and becomes durable with the next flush.
fn checkpoint_end(context: &RecoveryContext<'_>, input: &RecoveryInput) -> Offset {
    if input.clean_shutdown || context.options.is_complete {
        Offset(i64::MAX)
    } else {
        input.recovery_point
    }
}

/// Durably removes an epoch checkpoint that starts after the end of the log. If another power loss
/// restored it, the new batches before that start would look deleted, and get its epochs.
fn remove_epochs_beyond(
    context: &RecoveryContext<'_>,
    checkpointed: &LeaderEpochs,
    end: Offset,
) -> Result<(), StorageError> {
    if checkpointed
        .earliest()
        .is_none_or(|it| it.start_offset <= end)
    {
        return Ok(());
    }
    let path = context.directory.join(LEADER_EPOCH_CHECKPOINT);
    context.disk.remove_file(&path)?;
    context.disk.sync_dir(context.directory)
}

/// Reads the leader epoch checkpoint. The flag is `false` if it is missing, empty or corrupt.
fn load_epochs(context: &RecoveryContext<'_>) -> Result<(LeaderEpochs, bool), StorageError> {
    let disk = &**context.disk;
    let mut read = LeaderEpochs::read_if_there(disk, context.directory);
    // The batches are the weaker source, because their epochs have no checksum.
    if matches!(read, Err(StorageError::Corrupt { .. }))
        && restore_bit(disk, &context.directory.join(LEADER_EPOCH_CHECKPOINT)).is_ok()
    {
        read = LeaderEpochs::read_if_there(disk, context.directory);
    }
    match read {
        // The file is replaced without a flush, so a power loss may leave it empty.
        Ok(Some(epochs)) => {
            let known = epochs.latest().is_some();
            Ok((epochs, known))
        }
        Ok(None) => Ok((LeaderEpochs::default(), false)),
        Err(StorageError::Corrupt { detail, .. }) => {
            log::warn!(
                "{}: rebuilding the leader epoch checkpoint from the log, because it is incomplete or damaged: {detail}",
                context.directory.display()
            );
            Ok((LeaderEpochs::default(), false))
        }
        Err(error) => Err(error),
    }
}
