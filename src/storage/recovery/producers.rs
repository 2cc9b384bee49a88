//! Rebuilds producer state from the newest readable snapshot and the batches after it.
//!
//! The replay also rebuilds the transaction indexes of the segments that it covers.

use crate::StorageError;
use crate::disk::OpenMode;
use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::batches::{marker_of, read_marker, replay_batch};
use crate::producer_state::{
    ProducerShare, ProducerStates, load_newest_of, load_or_delete, snapshot_path,
};
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName};
use crate::segment::search::SegmentSearch;
use crate::transaction_index::mark::Mark;
use crate::transaction_index::{AbortedTransaction, TransactionIndex};
use milena_wire::model::{Offset, Timestamp};

use super::context::RecoveryContext;
use super::damaged_segment::Headers;

/// The part of a log whose producer state is being rebuilt.
pub(super) struct Range<'a> {
    pub(super) log_start_offset: Offset,
    pub(super) log_end_offset: Offset,
    /// The highest snapshot offset that can be trusted.
    pub(super) snapshot_max: Offset,
    pub(super) segments: &'a mut [SegmentInfo],
    pub(super) epochs: &'a LeaderEpochs,
    /// The offsets of the snapshots in the directory, ascending.
    pub(super) snapshots: Vec<Offset>,
    /// The names of the snapshots and rewritten transaction indexes that have not been flushed.
    pub(super) unflushed: Vec<Box<str>>,
}

/// Returns the producer state at the log end and the number of batches replayed. Snapshots that are
/// beyond the end, unreadable or obsolete are deleted.
pub(super) fn load_producers(
    context: &RecoveryContext<'_>,
    range: &mut Range<'_>,
    now: Timestamp,
) -> Result<(ProducerStates, u64), StorageError> {
    let start = range.log_start_offset;
    let end = range.log_end_offset;
    let disk = &**context.disk;
    let newest = range
        .snapshots
        .iter()
        .rfind(|offset| **offset <= end)
        .copied();
    // Like Kafka, keep one snapshot per segment plus the newest.
    let is_kept = |offset: &Offset| {
        let at = range
            .segments
            .binary_search_by_key(offset, |segment| segment.base_offset);
        *offset <= end && (Some(*offset) == newest || at.is_ok())
    };
    let (kept, unused): (Vec<_>, Vec<_>) = range.snapshots.iter().copied().partition(is_kept);
    for unused in unused {
        disk.remove_file_if_present(&snapshot_path(context.directory, unused))?;
    }
    let expiration_ms = context.config.producer_id_expiration_ms;
    let trusted = start..=end.min(range.snapshot_max);
    // The later ones were not flushed, and no recovery reads them once there is a newer one.
    for &offset in kept.iter().filter(|offset| *offset > trusted.end()) {
        if load_or_delete(disk, context.directory, offset, expiration_ms, now)?.is_some() {
            let name = FileName::live(offset, FileKind::Snapshot).to_string();
            range.unflushed.push(name.into());
        }
    }
    let mut states = load_newest_of(disk, context.directory, &kept, trusted, expiration_ms, now)?;
    states.expect(context.options.boundary, range.epochs);
    let memory = context.options.producer_memory;
    let mut share = memory.map(|memory| ProducerShare::new(memory, None));
    let mut limit = |states: &mut ProducerStates, is_end| {
        if let Some(share) = &mut share {
            share.update_recovered(states, now, is_end);
        }
    };
    limit(&mut states, false);
    let replayed = replay(context, range, &mut states, &mut |it| limit(it, false))?;
    drop_aborts_without_marker(context, range)?;
    states.set_end_offset(end);
    states.expire(now);
    limit(&mut states, true);
    Ok((states, replayed))
}

/// Removes transaction index entries whose markers are not in their segment.
///
/// An entry can reach the disk without its marker. Its removal is durable only once the recovery
/// point has passed the end of the segment, so a closed segment can have such an entry too.
fn drop_aborts_without_marker(
    context: &RecoveryContext<'_>,
    range: &mut Range<'_>,
) -> Result<(), StorageError> {
    let mut end = range.log_end_offset;
    for segment in range.segments.iter_mut().rev() {
        if segment.has_aborted {
            write_aborted(context, segment, end, &[])?;
            let name = index_name(segment);
            if !range.unflushed.contains(&name) {
                range.unflushed.push(name);
            }
        }
        end = segment.base_offset;
        if end < range.snapshot_max {
            break;
        }
    }
    Ok(())
}

/// Replays the batches between the end offset of `states` and the log end offset.
fn replay(
    context: &RecoveryContext<'_>,
    range: &mut Range<'_>,
    states: &mut ProducerStates,
    after_batch: &mut dyn FnMut(&mut ProducerStates),
) -> Result<u64, StorageError> {
    let from = states.end_offset();
    if from >= range.log_end_offset {
        return Ok(0);
    }
    let mut replayed = 0;
    let above = range.segments.partition_point(|s| s.base_offset <= from);
    for segment in &mut range.segments[above.saturating_sub(1)..] {
        if segment.size == 0 {
            continue;
        }
        let found = replay_segment(context, segment, from, states, after_batch)?;
        replayed += found.batches;
        let has_index = segment.has_aborted || !found.aborted.is_empty();
        let Some(begins) = found.begins.filter(|_| has_index) else {
            continue;
        };
        if !segment.has_aborted && from > segment.base_offset && is_marked(context, segment)? {
            // The index was lost, and may have had earlier entries. The log rebuilds it.
            write_aborted(context, segment, begins, &found.aborted)?.invalidate();
            range.unflushed.push(index_name(segment));
        } else if begins < range.snapshot_max {
            rewrite_flushed(context, segment, begins, &found.aborted)?;
        } else {
            write_aborted(context, segment, begins, &found.aborted)?;
            range.unflushed.push(index_name(segment));
        }
    }
    Ok(replayed)
}

fn is_marked(context: &RecoveryContext<'_>, segment: &SegmentInfo) -> Result<bool, StorageError> {
    let path = context.path(segment.base_offset, FileKind::Log);
    Ok(Mark::of(&*context.disk.open(&path, OpenMode::Read)?) == Some(Mark::Here))
}

/// The result of replaying one segment.
#[derive(Default)]
struct Replayed {
    batches: u64,
    /// The base offset of the first replayed batch.
    begins: Option<Offset>,
    aborted: Vec<AbortedTransaction>,
}

fn open_search(
    context: &RecoveryContext<'_>,
    segment: &SegmentInfo,
) -> Result<SegmentSearch, StorageError> {
    let open = |kind| {
        let path = context.path(segment.base_offset, kind);
        context.disk.open(&path, OpenMode::Read)
    };
    Ok(SegmentSearch {
        begins_at: 0,
        info: *segment,
        log: open(FileKind::Log)?,
        index: open(FileKind::OffsetIndex).ok(),
        pending: Vec::new(),
        suspects: None,
    })
}

fn replay_segment(
    context: &RecoveryContext<'_>,
    segment: &SegmentInfo,
    from: Offset,
    states: &mut ProducerStates,
    after_batch: &mut dyn FnMut(&mut ProducerStates),
) -> Result<Replayed, StorageError> {
    let search = open_search(context, segment)?;
    // If the search hits damage, scan the segment from its start and skip the damage.
    let first = match search.batch_reaching(from) {
        Err(StorageError::Corrupt { .. }) => None,
        first => match first? {
            Some(first) => Some(first),
            None => return Ok(Replayed::default()),
        },
    };
    let mut headers = Headers::new(
        search.scan(first.map_or(0, |first| first.position)),
        &search,
    );
    let mut found = Replayed::default();
    while let Some(located) = headers.next()? {
        if located.header.last_offset() < from {
            continue;
        }
        found.begins.get_or_insert(located.header.base_offset);
        found.batches += 1;
        found
            .aborted
            .extend(replay_batch(states, &located, &*search.log)?);
        after_batch(states);
    }
    Ok(found)
}

/// Like [`write_aborted`], for entries that were already flushed.
///
/// A later recovery trusts the entries below its snapshot. The first directory flush keeps a power
/// loss from restoring a deleted snapshot, and the file is flushed before a new one is written.
fn rewrite_flushed(
    context: &RecoveryContext<'_>,
    segment: &mut SegmentInfo,
    from: Offset,
    aborted: &[AbortedTransaction],
) -> Result<(), StorageError> {
    context.disk.sync_dir(context.directory)?;
    let creates_file = !segment.has_aborted;
    let index = write_aborted(context, segment, from, aborted)?;
    index.file().map_or(Ok(()), |file| file.sync_data())?;
    if creates_file {
        context.disk.sync_dir(context.directory)?;
    }
    Ok(())
}

/// Replaces the transaction index entries from offset `from` on, without a flush.
fn write_aborted(
    context: &RecoveryContext<'_>,
    segment: &mut SegmentInfo,
    from: Offset,
    aborted: &[AbortedTransaction],
) -> Result<TransactionIndex, StorageError> {
    let disk = &**context.disk;
    let path = context.path(segment.base_offset, FileKind::TransactionIndex);
    let index =
        TransactionIndex::replace_from(disk, path, segment.base_offset, from, aborted, |entry| {
            contradicts(&open_search(context, segment)?, entry)
        })?;
    segment.has_aborted = !index.entries().is_empty();
    Ok(index)
}

/// Whether the batch at the entry's marker offset is not its abort marker. Returns `false` if that
/// batch is damaged, or if compaction has removed or emptied it.
fn contradicts(search: &SegmentSearch, entry: &AbortedTransaction) -> Result<bool, StorageError> {
    let found = match search.batch_reaching(entry.last_offset) {
        Err(StorageError::Corrupt { .. }) => None,
        found => found?,
    };
    let Some(found) = found.filter(|it| it.header.base_offset <= entry.last_offset) else {
        return Ok(false);
    };
    let marker = marker_of(&found.header, &read_marker(&found, &*search.log)?);
    Ok(!found.header.is_control()
        || found.header.producer_id != entry.producer_id
        || marker.is_some_and(|marker| !marker.aborted))
}

fn index_name(segment: &SegmentInfo) -> Box<str> {
    let name = FileName::live(segment.base_offset, FileKind::TransactionIndex);
    name.to_string().into()
}
