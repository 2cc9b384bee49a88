//! Loads segments that are damaged below the recovery point, without truncating them.
//!
//! Flushed data was once intact, so the batches after a damaged range are as valid as those before
//! it. `segments` calls this module when a scan hits invalid data, and it rereads the whole
//! segment.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::{DiskFile, OpenMode};
use crate::leader_epochs::LeaderEpochs;
use crate::scrub::damage::Damage;
use crate::scrub::walk::{Extent, Gap, Step, Walk};
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::{HeaderScan, Located};
use crate::segment::search::SegmentSearch;
use milena_wire::model::Offset;

use super::context::RecoveryContext;
use super::existing_indexes::ExistingIndexes;
use super::index_builder::IndexBuilder;

/// A segment that has valid batches after a damaged range.
pub(super) struct DamagedSegment {
    pub(super) first: Option<Located>,
    /// The offset after the last valid batch.
    pub(super) next_offset: Offset,
    /// The damaged ranges between valid batches.
    pub(super) damages: Vec<Damage>,
    /// The position and reason to truncate at, if the rest is unflushed or has no valid batch.
    pub(super) ends: Option<(u64, String)>,
}

fn walk(file: Arc<dyn DiskFile>, base_offset: Offset, length: u64) -> Walk {
    let extent = Extent {
        base_offset,
        length,
        next: None,
        // Recovery derives the epochs from the batches, so it does not validate against them.
        epochs: LeaderEpochs::default(),
    };
    Walk::new(file, extent)
}

/// Walks a segment whose batches below `flushed` were durable, skipping damage and passing the
/// valid batches to `take`. Returns `None` if no valid batch follows any damaged range.
pub(super) fn walk_over_damage(
    file: Arc<dyn DiskFile>,
    base_offset: Offset,
    length: u64,
    flushed: Offset,
    take: &mut dyn FnMut(&Located),
) -> Result<Option<DamagedSegment>, StorageError> {
    let mut walk = walk(file, base_offset, length);
    let mut found = DamagedSegment {
        first: None,
        next_offset: base_offset,
        damages: Vec::new(),
        ends: None,
    };
    let mut pending: Option<Gap> = None;
    loop {
        match walk.next()? {
            Step::Batch(located) => {
                let gap = pending.take().map(|gap| Damage::of(base_offset, &gap));
                found.damages.extend(gap);
                found.first.get_or_insert(located);
                found.next_offset = located.header.next_offset();
                take(&located);
            }
            Step::Gap(gap) => {
                let flushed = gap.first_offset < flushed;
                pending = Some(gap);
                if !flushed {
                    break;
                }
            }
            Step::Pause => {}
            Step::End => break,
        }
    }
    found.ends = pending.map(|gap| (gap.position, gap.fault.to_string()));
    Ok((!found.damages.is_empty()).then_some(found))
}

/// Indexes the valid batches of a segment and skips damaged ranges.
pub(super) fn index_valid_batches(
    context: &RecoveryContext<'_>,
    info: &SegmentInfo,
) -> Result<IndexBuilder, StorageError> {
    let path = context.path(info.base_offset, FileKind::Log);
    let file = context.disk.open(&path, OpenMode::Read)?;
    let mut walk = walk(file, info.base_offset, info.size);
    let mut indexes =
        IndexBuilder::new(context.config, info.base_offset, ExistingIndexes::default());
    loop {
        match walk.next()? {
            Step::Batch(located) => indexes.add(&located),
            Step::Gap(_) | Step::Pause => {}
            Step::End => return Ok(indexes),
        }
    }
}

/// Iterates over a segment's batch headers. After the first corrupt header, it switches to a
/// validating walk and returns only valid batches.
pub(super) struct Headers {
    scan: HeaderScan,
    walk: Option<Walk>,
    info: SegmentInfo,
    file: Arc<dyn DiskFile>,
    next_offset: Offset,
}

impl Headers {
    /// Continues from the current position of `scan`.
    pub(super) fn new(scan: HeaderScan, search: &SegmentSearch) -> Headers {
        Headers {
            scan,
            walk: None,
            info: search.info,
            file: Arc::clone(&search.log),
            next_offset: search.info.base_offset,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Located>, StorageError> {
        if self.walk.is_none() {
            match self.scan.next() {
                Err(StorageError::Corrupt { path, detail }) => {
                    log::error!(
                        "{}: {detail}; producer state is rebuilt without the damaged batches",
                        path.display()
                    );
                    let base = self.info.base_offset;
                    let size = self.info.size;
                    self.walk = Some(walk(Arc::clone(&self.file), base, size));
                }
                next => {
                    let next = next?;
                    let behind = next.map(|located| located.header.next_offset());
                    self.next_offset = behind.unwrap_or(self.next_offset);
                    return Ok(next);
                }
            }
        }
        let Some(walk) = &mut self.walk else {
            return Ok(None);
        };
        loop {
            match walk.next()? {
                Step::Batch(located) if located.header.base_offset >= self.next_offset => {
                    return Ok(Some(located));
                }
                Step::Batch(_) | Step::Gap(_) | Step::Pause => {}
                Step::End => return Ok(None),
            }
        }
    }
}
