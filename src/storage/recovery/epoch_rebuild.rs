//! Rebuilds leader epochs from batch headers when the checkpoint is missing or incomplete.
//!
//! Epochs never decrease along a log. If the first batches of two segments have the same epoch, the
//! batches between them need not be read. The cost is one binary search per leader change instead
//! of a full scan.

use std::collections::BTreeMap;

use crate::StorageError;
use crate::disk::OpenMode;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::HeaderScan;
use milena_wire::model::{LeaderEpoch, Offset};

use super::context::RecoveryContext;
use super::epoch_scan::EpochScan;
use super::recovered::Recovered;

/// Adds the leader epochs missing from `epochs`. All are missing without a checkpoint. The oldest
/// are missing if the log start offset has reverted to an earlier checkpointed value.
pub(super) fn complete(
    context: &RecoveryContext<'_>,
    recovered: &Recovered,
    epochs: &mut LeaderEpochs,
) -> Result<(), StorageError> {
    let earliest = epochs.earliest().map(|earliest| earliest.start_offset);
    let known_from = earliest.unwrap_or(recovered.log_end_offset);
    let start = recovered.log_start_offset;
    if known_from <= start {
        return Ok(());
    }
    let segments = &recovered.segments;
    let below = segments.partition_point(|segment| segment.base_offset < known_from);
    // Skip segments entirely below the log start offset, which may never have been flushed.
    let above = segments.partition_point(|segment| segment.base_offset <= start);
    let first = above.saturating_sub(1).min(below);
    // Compaction may have left no batch between the log start and the first known epoch.
    if let Some(segment) = segments.get(first)
        && first_batch(context, segment)?.is_some_and(|(_, offset)| offset >= known_from)
    {
        return Ok(());
    }
    let known = std::mem::take(epochs);
    *epochs = read(context, &segments[first..below])?;
    if earliest.is_some() {
        epochs.truncate_from_end(known_from);
    }
    for entry in known.entries() {
        epochs.assign(entry.epoch, entry.start_offset);
    }
    Ok(())
}

/// Reads the leader epochs of the batches in `segments`.
fn read(
    context: &RecoveryContext<'_>,
    segments: &[SegmentInfo],
) -> Result<LeaderEpochs, StorageError> {
    let mut search = Search {
        context,
        segments,
        firsts: BTreeMap::new(),
        to_read: Vec::new(),
    };
    if let Some(last) = segments.len().checked_sub(1) {
        search.between(0, last)?;
        search.to_read.push(last);
    }
    let mut epochs = EpochScan::default();
    for (at, first) in &search.firsts {
        if let Some((epoch, offset)) = first {
            epochs.add(*epoch, *offset);
        }
        if search.to_read.binary_search(at).is_ok() {
            read_segment(context, &segments[*at], &mut epochs)?;
        }
    }
    Ok(epochs.finish())
}

struct Search<'a> {
    context: &'a RecoveryContext<'a>,
    segments: &'a [SegmentInfo],
    /// The leader epoch and offset of the first batch, if any, of each probed segment.
    firsts: BTreeMap<usize, Option<(LeaderEpoch, Offset)>>,
    /// The segments in which a new epoch may start, ascending.
    to_read: Vec<usize>,
}

impl Search<'_> {
    /// Bisects the range `low..=high` for segments in which the epoch changes.
    fn between(&mut self, low: usize, high: usize) -> Result<(), StorageError> {
        let first = self.first_of(low)?;
        let last = self.first_of(high)?;
        let same = first
            .zip(last)
            .is_some_and(|(first, last)| first.0 == last.0);
        if same || low == high {
            return Ok(());
        }
        if high - low == 1 {
            self.to_read.push(low);
            return Ok(());
        }
        let middle = low + (high - low) / 2;
        self.between(low, middle)?;
        self.between(middle, high)
    }

    fn first_of(&mut self, at: usize) -> Result<Option<(LeaderEpoch, Offset)>, StorageError> {
        if let Some(known) = self.firsts.get(&at) {
            return Ok(*known);
        }
        let first = first_batch(self.context, &self.segments[at])?;
        self.firsts.insert(at, first);
        Ok(first)
    }
}

/// Returns the leader epoch and offset of a segment's first batch.
fn first_batch(
    context: &RecoveryContext<'_>,
    segment: &SegmentInfo,
) -> Result<Option<(LeaderEpoch, Offset)>, StorageError> {
    let path = context.path(segment.base_offset, FileKind::Log);
    let file = context.disk.open(&path, OpenMode::Read)?;
    let first = match HeaderScan::new(file, 0, segment.size).next() {
        Err(StorageError::Corrupt { .. }) => None,
        first => first?,
    };
    Ok(first.map(|first| {
        (
            first.header.partition_leader_epoch,
            first.header.base_offset,
        )
    }))
}

fn read_segment(
    context: &RecoveryContext<'_>,
    segment: &SegmentInfo,
    epochs: &mut EpochScan,
) -> Result<(), StorageError> {
    let path = context.path(segment.base_offset, FileKind::Log);
    let mut scan = HeaderScan::new(context.disk.open(&path, OpenMode::Read)?, 0, segment.size);
    loop {
        match scan.next() {
            Ok(Some(located)) => {
                let header = located.header;
                epochs.add(header.partition_leader_epoch, header.base_offset);
            }
            Ok(None) => return Ok(()),
            // Stop here. The first read that reaches the damage reports it.
            Err(StorageError::Corrupt { path, detail }) => {
                log::warn!("{} is damaged: {detail}", path.display());
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
}
