//! The manifest: the list of a partition's remote segments.
//!
//! The manifest object contains the newest segments, and refers to immutable pages for the older
//! ones. It grows by one page reference per [`PAGE_SEGMENTS`] segments.
//!
//! Invariants: segments are in offset order and do not overlap. The last segment is never in a
//! page. The first page may still list segments that end at or below the log start offset; they are
//! not part of the manifest.

use std::sync::Arc;

use milena_storage::leader_epochs::LeaderEpochs;
use milena_wire::model::{Offset, Timestamp};

use crate::codec::stored_fields;
use crate::{ObjectId, SegmentInfo};

/// The number of segments in a page.
pub(crate) const PAGE_SEGMENTS: usize = 256;

/// Identifies a manifest and its content. The metadata quorum stores one for each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ManifestRef {
    /// The id of the manifest. The first has sequence 1, and each successor the next.
    pub id: ObjectId,
    /// The checksum of the object.
    pub checksum: u32,
}

/// A reference to a page of segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageInfo {
    pub(crate) id: ObjectId,
    pub(crate) base_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) max_timestamp: Timestamp,
    pub(crate) checksum: u32,
}

stored_fields!(PageInfo {
    id,
    base_offset,
    end_offset,
    max_timestamp,
    checksum
});

/// The content of a manifest object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Root {
    pub(crate) log_start_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) size_bytes: u64,
    pub(crate) segment_count: u64,
    /// The sequence of the last manifest that truncated the tier. Older uploads are obsolete.
    pub(crate) truncation_sequence: u64,
    pub(crate) first: Option<SegmentInfo>,
    pub(crate) pages: Vec<PageInfo>,
    /// The segments after the last page.
    pub(crate) tail: Vec<SegmentInfo>,
    pub(crate) leader_epochs: LeaderEpochs,
}

stored_fields!(Root {
    log_start_offset,
    end_offset,
    size_bytes,
    segment_count,
    truncation_sequence,
    first,
    pages,
    tail,
    leader_epochs,
});

impl Root {
    /// Adds a segment at the end.
    pub(crate) fn push(&mut self, segment: SegmentInfo) {
        debug_assert!(segment.base_offset >= self.end_offset);
        if self.first.is_none() {
            self.first = Some(segment);
            self.log_start_offset = self.log_start_offset.max(segment.base_offset);
        }
        self.tail.push(segment);
        self.end_offset = segment.end_offset;
        self.size_bytes = self.size_bytes.saturating_add(segment.size);
        self.segment_count = self.segment_count.saturating_add(1);
    }
}

/// One version of a partition's remote tier. It is immutable and cheap to clone. The default is the
/// tier of a partition that has never written a manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    pub(crate) reference: Option<ManifestRef>,
    pub(crate) root: Arc<Root>,
}

impl Manifest {
    /// Returns the reference to commit, or `None` for the default manifest.
    pub fn reference(&self) -> Option<ManifestRef> {
        self.reference
    }

    /// Returns the log start offset. It can be inside the first segment, or above the end offset.
    pub fn log_start_offset(&self) -> Offset {
        self.root.log_start_offset
    }

    /// Returns the offset after the last uploaded segment, even if that segment has expired.
    pub fn end_offset(&self) -> Offset {
        self.root.end_offset
    }

    /// Returns the total size of the segments in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.root.size_bytes
    }

    /// Returns the number of segments.
    pub fn segment_count(&self) -> u64 {
        self.root.segment_count
    }

    /// Returns whether there are no segments.
    pub fn is_empty(&self) -> bool {
        self.root.first.is_none()
    }

    /// Returns the oldest segment.
    pub fn first_segment(&self) -> Option<SegmentInfo> {
        self.root.first
    }

    /// Returns the newest segment.
    pub fn last_segment(&self) -> Option<SegmentInfo> {
        self.root.tail.last().copied()
    }

    /// Returns an upper bound of the record timestamps, or -1 if there are none. It can come from a
    /// record below the log start offset.
    pub fn max_timestamp(&self) -> Timestamp {
        let pages = self.root.pages.iter().map(|page| page.max_timestamp);
        let tail = self.root.tail.iter().map(|segment| segment.max_timestamp);
        pages.chain(tail).max().unwrap_or(Timestamp::NONE)
    }

    /// Returns the leader epochs from the log start offset to the end offset.
    pub fn leader_epochs(&self) -> &LeaderEpochs {
        &self.root.leader_epochs
    }

    /// Returns whether the tier was emptied after the manifest with this sequence.
    pub fn is_discarded_since(&self, sequence: u64) -> bool {
        self.root.truncation_sequence > sequence
    }

    /// Returns the same content as a base whose successor comes after the object `id`.
    pub fn after(&self, id: ObjectId) -> Manifest {
        let own = self.reference.map_or(id, |reference| reference.id);
        let id = ObjectId {
            leader_epoch: own.leader_epoch.max(id.leader_epoch),
            sequence: own.sequence.max(id.sequence),
            nonce: 0,
        };
        Manifest {
            reference: Some(ManifestRef { id, checksum: 0 }),
            root: Arc::clone(&self.root),
        }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.reference
            .map_or(1, |reference| reference.id.sequence.saturating_add(1))
    }
}
