//! Confirms the result of a search that has not found a batch starting at the requested offset.
//!
//! A search reads only headers. Damage to a base offset or a length therefore looks like a gap that
//! compaction has left, and a reader would skip records.

use std::sync::Arc;

use crate::StorageError;
use crate::leader_epochs::LeaderEpochs;
use crate::scrub::walk::{Extent, Walk};
use crate::segment::scan::Located;
use crate::segment::search::SegmentSearch;
use milena_wire::model::Offset;

/// Verifies the batches that the search for `from` has passed, up to its result `first`. `end` is
/// the offset at which the segment ends, if that is known.
pub(super) fn confirm(
    search: &SegmentSearch,
    from: Offset,
    first: Option<Located>,
    end: Option<Offset>,
) -> Result<(), StorageError> {
    let invalid = || {
        let detail = format!("the batches around offset {from} are invalid");
        Err(StorageError::corrupt(search.log.path(), detail))
    };
    if search.is_contradicted(from, first) {
        return invalid();
    }
    let length = first.map_or(search.info.size, |first| first.end());
    let next = search
        .scan(length)
        .next()?
        .map(|it| it.header.base_offset)
        .or(end);
    let is_continued =
        |it: Located| it.header.base_offset <= from && Some(it.header.next_offset()) == next;
    if first.is_some_and(is_continued) {
        return Ok(());
    }
    let extent = Extent {
        base_offset: search.info.base_offset,
        length,
        next,
        epochs: LeaderEpochs::default(),
    };
    let start = search.scan_start(from)?;
    let intact = Walk::new(Arc::clone(&search.log), extent).intact_batches(start)?;
    if intact.map_or(start, |(_, last)| last.end()) == length {
        return Ok(());
    }
    invalid()
}
