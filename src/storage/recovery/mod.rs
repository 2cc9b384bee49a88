//! Opening the log of a partition: from whatever a crash, a full disk or a Kafka left behind to
//! segments that can be appended to.
//!
//! Called by `Log::open` only. Invariant of the result: every batch below the log end is whole, and
//! those above the recovery point were read and their checksums are right. What is cut is said in
//! the report.

mod closed;
mod damaged;
mod existing_indexes;
mod index_builder;
mod inventory;
mod producers;
mod rebuilt_epochs;
mod recovered;
mod segments;
mod site;

pub use closed::ClosedLog;
pub(crate) use closed::ClosedSegment;
pub(crate) use index_builder::{IndexBuilder, later};
pub(crate) use recovered::{ActiveFacts, Recovered};
pub use recovered::{RecoveryInput, RecoveryReport};
pub(crate) use segments::index_again;
pub use site::Progress;
pub(crate) use site::Site;

use milena_wire::model::{Offset, Timestamp};

use super::StorageError;
use super::leader_epochs::LeaderEpochs;
use super::producer_state::ProducerStates;
use super::segment_times;

/// Opens what is in a directory, or nothing if there is no directory yet.
pub(crate) fn recover(
    site: &Site<'_>,
    input: &RecoveryInput,
    now: Timestamp,
) -> Result<Recovered, StorageError> {
    let Some(mut taken) = inventory::take(site)? else {
        return Ok(nothing(site, input));
    };
    if let Some(closed) = site
        .closed
        .filter(|closed| input.clean_shutdown && closed.is_of(input.topic_id))
    {
        taken.tell_foreign(closed);
    }
    let mut report = RecoveryReport {
        strange: taken.strange,
        ..RecoveryReport::default()
    };
    let (epochs, epochs_known) = load_epochs(site)?;
    let checkpointed = epochs.clone();
    let mut loader = segments::Loader {
        site,
        input,
        epochs,
        report: &mut report,
    };
    let loaded = loader.load(&taken.segments)?;
    let mut epochs = std::mem::take(&mut loader.epochs);
    let mut recovered = assemble(site, input, loaded, &mut report)?;
    if taken.has_times {
        segment_times::recall(&**site.disk, site.directory, &mut recovered.segments)?;
    }
    if !epochs_known {
        epochs.clear();
    }
    rebuilt_epochs::complete(site, &recovered, &mut epochs)?;
    epochs.truncate_from_end(recovered.log_end_offset);
    epochs.truncate_from_start(recovered.log_start_offset);
    recovered.epochs_changed = epochs != checkpointed;
    recovered.epochs = epochs;
    let mut range = producers::Range {
        log_start_offset: recovered.log_start_offset,
        log_end_offset: recovered.log_end_offset,
        snapshot_max: match input.clean_shutdown {
            true => recovered.log_end_offset,
            // What lies behind is looked at again, so that the indexes of aborted transactions,
            // which have no checksums, are made again, too.
            false => recovered.recovery_point,
        },
        segments: &mut recovered.segments,
        snapshots: taken.snapshots,
        rewritten: Vec::new(),
    };
    let (producers, replayed) = producers::load_producers(site, &mut range, now)?;
    recovered.unflushed_files = range.rewritten;
    recovered.producers = producers;
    if !report.set_aside.is_empty() {
        // Else a loss of power could bring those files back beside what came after them.
        site.disk.sync_dir(site.directory)?;
    }
    report.batches_replayed = replayed;
    report.segments = recovered.segments.len();
    recovered.report = report;
    Ok(recovered)
}

fn nothing(site: &Site<'_>, input: &RecoveryInput) -> Recovered {
    let start = input.log_start_offset.max(Offset::ZERO);
    let mut producers = ProducerStates::new(site.config.producer_id_expiration_ms);
    producers.set_end_offset(start);
    Recovered {
        segments: Vec::new(),
        active: None,
        log_start_offset: start,
        log_end_offset: start,
        recovery_point: start,
        epochs: LeaderEpochs::default(),
        epochs_changed: false,
        producers,
        unflushed_files: Vec::new(),
        report: RecoveryReport::default(),
    }
}

fn assemble(
    site: &Site<'_>,
    input: &RecoveryInput,
    loaded: segments::Loaded,
    report: &mut RecoveryReport,
) -> Result<Recovered, StorageError> {
    let mut recovered = nothing(site, input);
    let Some(first) = loaded.segments.first() else {
        return Ok(recovered);
    };
    let log_start_offset = input.log_start_offset.max(first.base_offset);
    if loaded.log_end_offset < log_start_offset {
        // What is left lies below what was deleted on demand: the log goes on where it starts.
        for segment in &loaded.segments {
            inventory::set_aside(site, segment.base_offset, report)?;
        }
        return Ok(recovered);
    }
    recovered.log_start_offset = log_start_offset;
    recovered.log_end_offset = loaded.log_end_offset;
    // A clean close flushed everything; a scan only checked it, so it still has to be flushed.
    recovered.recovery_point = match input.clean_shutdown {
        true => loaded.log_end_offset,
        // It may lie below the start: what was deleted vouches for nothing behind it.
        false => input.recovery_point.min(loaded.log_end_offset),
    };
    recovered.active = loaded.active;
    recovered.segments = loaded.segments;
    Ok(recovered)
}

/// Reads the checkpoint; the second value is whether it could be believed.
fn load_epochs(site: &Site<'_>) -> Result<(LeaderEpochs, bool), StorageError> {
    match LeaderEpochs::read_if_there(&**site.disk, site.directory) {
        // It is replaced without waiting for the device: a loss of power may leave it empty.
        Ok(Some(epochs)) => {
            let known = epochs.latest().is_some();
            Ok((epochs, known))
        }
        Ok(None) => Ok((LeaderEpochs::default(), false)),
        Err(StorageError::Corrupt { detail, .. }) => {
            log::warn!("reading leader epochs from the batches: {detail}");
            Ok((LeaderEpochs::default(), false))
        }
        Err(error) => Err(error),
    }
}
