//! The description of a remote segment.
//!
//! A segment's batches are stored unchanged in consecutive part objects, so that an upload needs no
//! multipart request and leaves nothing behind that a listing does not show. Each part consists of
//! chunks, which are the unit of indexing, checksums and reads.

use std::ops::Range;

use milena_storage::transaction_index::AbortedTransaction;
use milena_wire::model::{Offset, Timestamp};

use crate::ObjectId;
use crate::codec::stored_fields;

/// A segment's entry in a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The id of the upload.
    pub id: ObjectId,
    /// The lowest offset that the segment can contain.
    pub base_offset: Offset,
    /// The offset after the segment.
    pub end_offset: Offset,
    /// The total size of the batches in bytes.
    pub size: u64,
    /// The largest record timestamp, or -1 if there is none.
    pub max_timestamp: Timestamp,
    /// The time from which `retention.ms` is measured.
    pub retention_timestamp: Timestamp,
    pub(crate) metadata_checksum: u32,
}

stored_fields!(SegmentInfo {
    id,
    base_offset,
    end_offset,
    size,
    max_timestamp,
    retention_timestamp,
    metadata_checksum,
});

impl SegmentInfo {
    /// Describes a segment by its index and the checksum of that. Retention uses `modified` if no
    /// record has a timestamp.
    pub(crate) fn new(
        id: ObjectId,
        offsets: Range<Offset>,
        (metadata, metadata_checksum): (&SegmentMetadata, u32),
        modified: Timestamp,
    ) -> SegmentInfo {
        let chunks = &metadata.chunks;
        let max_timestamp = chunks.iter().map(|chunk| chunk.max_timestamp).max();
        SegmentInfo {
            id,
            base_offset: offsets.start,
            end_offset: offsets.end,
            size: chunks.iter().map(|chunk| u64::from(chunk.length)).sum(),
            max_timestamp: max_timestamp.unwrap_or(Timestamp::NONE),
            retention_timestamp: max_timestamp.filter(|it| it.0 >= 0).unwrap_or(modified),
            metadata_checksum,
        }
    }

    /// Returns whether a rebuild found no intact index for these offsets. Reading them fails, unless
    /// the objects are put back.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.metadata_checksum == 0
    }
}

/// A run of whole batches in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkInfo {
    /// The base offset of the first batch.
    pub base_offset: Offset,
    /// The offset after the last batch.
    pub end_offset: Offset,
    /// The largest record timestamp, or -1 if there is none.
    pub max_timestamp: Timestamp,
    /// The size in bytes.
    pub length: u32,
    /// The number of the part object that contains the chunk.
    pub(crate) part: u32,
    /// The position in that object.
    pub(crate) position: u32,
    pub(crate) checksum: u32,
}

stored_fields!(ChunkInfo {
    base_offset,
    end_offset,
    max_timestamp,
    length,
    part,
    position,
    checksum,
});

/// The index of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentMetadata {
    /// The chunks in offset order.
    pub chunks: Vec<ChunkInfo>,
    /// The aborted transactions that overlap the segment, even if their markers come after it.
    pub aborted: Vec<AbortedTransaction>,
    pub(crate) producers_checksum: u32,
}

stored_fields!(SegmentMetadata {
    chunks,
    aborted,
    producers_checksum
});

impl SegmentMetadata {
    /// Returns the index of the first chunk that ends after `offset`.
    pub fn chunk_for_offset(&self, offset: Offset) -> Option<usize> {
        let index = self
            .chunks
            .partition_point(|chunk| chunk.end_offset <= offset);
        (index < self.chunks.len()).then_some(index)
    }

    /// Returns the index of the first chunk that ends after `from` and has a timestamp at or above
    /// `timestamp`.
    pub fn chunk_for_timestamp(&self, timestamp: Timestamp, from: Offset) -> Option<usize> {
        self.chunks
            .iter()
            .position(|chunk| chunk.end_offset > from && chunk.max_timestamp >= timestamp)
    }

    /// Returns the approximate memory use in bytes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.chunks[..]) + size_of_val(&self.aborted[..])
    }
}
