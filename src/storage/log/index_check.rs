//! Compares the indexes of a segment with its batches, during an inspection.
//!
//! The offset and time indexes of the active segment are left out, because they still change.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{Attribute, DiskFile, OpenMode};
use crate::index_file::IndexEntry;
use crate::offset_index::OffsetEntry;
use crate::producer_state::batches::{marker_of, read_marker};
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::Located;
use crate::time_index::TimeEntry;
use crate::transaction_index::mark::Mark;
use crate::transaction_index::{AbortedTransaction, TransactionIndex, checksum_of};
use milena_wire::model::{Offset, ProducerId};

use super::LogReader;

/// The entries that no batch has confirmed yet, each list with its oldest last.
#[derive(Debug, Default)]
pub(super) struct IndexCheck {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    aborted: Vec<AbortedTransaction>,
    /// The first offset in this segment of each transaction that has records, and no marker yet.
    open: BTreeMap<ProducerId, Offset>,
    is_wrong: bool,
    /// The transaction index, and the checksum of the entries under inspection.
    transaction_index: Option<(Arc<dyn DiskFile>, u64)>,
}

impl IndexCheck {
    /// Reads the indexes. `active_end` is the log end offset if the segment is the active one.
    pub(super) fn begin(
        reader: &LogReader,
        info: &SegmentInfo,
        active_end: Option<Offset>,
    ) -> Option<IndexCheck> {
        match IndexCheck::read(reader, info, active_end) {
            Ok(check) => Some(check),
            Err(error) => (!error.is_passing()).then(|| IndexCheck {
                is_wrong: true,
                ..IndexCheck::default()
            }),
        }
    }

    fn read(
        reader: &LogReader,
        info: &SegmentInfo,
        active_end: Option<Offset>,
    ) -> Result<IndexCheck, StorageError> {
        let disk = &*reader.shared.disk;
        let base = info.base_offset;
        let open = |kind| disk.open(&reader.shared.path(base, kind), OpenMode::Read);
        let mut check = IndexCheck::default();
        if active_end.is_none() {
            let offsets = open(FileKind::OffsetIndex)?;
            check.offsets = OffsetEntry::read_entries(&*offsets, info.offset_entries, base)?;
            let times = open(FileKind::TimeIndex)?;
            check.times = TimeEntry::read_entries(&*times, info.time_entries, base)?;
        }
        let path = reader.shared.path(base, FileKind::TransactionIndex);
        if info.has_aborted {
            let file = open(FileKind::TransactionIndex)?;
            check.aborted = TransactionIndex::read(disk, &path, base)?.unwrap_or_default();
            check
                .aborted
                .retain(|it| active_end.is_none_or(|end| it.last_offset < end));
            check.transaction_index = Some((file, checksum_of(&check.aborted)));
        }
        check.offsets.reverse();
        check.times.reverse();
        check.aborted.reverse();
        Ok(check)
    }

    /// Removes the entries that the next batch confirms.
    pub(super) fn note(
        &mut self,
        batch: &Located,
        file: &dyn DiskFile,
    ) -> Result<(), StorageError> {
        let header = &batch.header;
        let offsets = header.base_offset..header.next_offset();
        self.offsets.pop_if(|it| {
            u64::from(it.position) == batch.position && it.offset == header.last_offset()
        });
        self.times
            .pop_if(|it| offsets.contains(&it.offset) && it.timestamp == header.max_timestamp);
        if let Some(marker) = marker_of(header, &read_marker(batch, file)?) {
            let entry = self.aborted.pop_if(|it| {
                marker.aborted
                    && it.producer_id == marker.producer_id
                    && it.last_offset == header.base_offset
            });
            // Compaction may have removed the first records of the transaction, or all of them.
            if let Some(first) = self
                .open
                .remove(&marker.producer_id)
                .filter(|_| marker.aborted)
            {
                self.is_wrong |= entry.is_none_or(|it| it.first_offset > first);
            }
        } else if header.is_transactional() && !header.is_control() && header.records_count > 0 {
            self.open
                .entry(header.producer_id)
                .or_insert(header.base_offset);
        }
        Ok(())
    }

    /// Gives a confirmed transaction index its checksum and its marks, if an earlier release or a
    /// copy has left them out. `segment` is the `.log` file. Blocks.
    pub(super) fn protect(&self, reader: &LogReader, segment: &dyn DiskFile) {
        let Some((index, checksum)) = self
            .transaction_index
            .as_ref()
            .filter(|_| self.has_passed())
        else {
            return;
        };
        // The writer sets a checksum with each change, and that one is newer.
        if Attribute::Checksum.get(&**index).is_none() {
            Attribute::Checksum.set(&**index, *checksum);
        }
        Mark::Here.set(segment);
        let shared = &reader.shared;
        let last = shared.view().segments.last().map(|it| it.base_offset);
        if let Some(Ok(active)) = last.map(|it| {
            shared
                .disk
                .open(&shared.path(it, FileKind::Log), OpenMode::Read)
        }) && Mark::of(&*active).is_none()
        {
            Mark::Earlier.set(&*active);
        }
    }

    /// Whether the batches have confirmed every entry.
    pub(super) fn has_passed(&self) -> bool {
        !self.is_wrong
            && self.offsets.is_empty()
            && self.times.is_empty()
            && self.aborted.is_empty()
    }
}
