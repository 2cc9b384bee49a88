//! The largest timestamps of a log's closed segments, in a file of our own, so that after a crash a
//! search by timestamp need not open the index of each segment in front of what it looks for.
//!
//! Only logs of many segments have the file; the log replaces it every so many rolls, and recovery
//! reads it. Invariant: the file only saves work. What it says of a segment
//! counts when the segment has the length it had then, and a file that is damaged says nothing.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::StorageError;
use crate::disk::Disk;
use crate::quorum_log::codec::{self, digest};
use crate::segment::SegmentInfo;
use crate::time_index::TimeEntry;
use milena_wire::model::{Offset, Timestamp};

/// The file's name inside a partition's directory. Kafka leaves it alone.
pub(crate) const SEGMENT_TIMES_FILE: &str = "milena-segment-times";
/// Raised when the content changes: another version says nothing.
const VERSION: u32 = 1;
/// Bytes of the digest in front of the content.
const DIGEST_SIZE: usize = 8;
/// Room for a million segments and more.
const LENGTH_MAX: usize = 64 << 20;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    segments: Vec<Known>,
}

/// Of one segment: its base offset and bytes, its largest timestamp and where that is.
#[derive(Serialize, Deserialize)]
struct Known {
    base_offset: i64,
    size: u64,
    timestamp: i64,
    offset: i64,
}

/// The content of the file; none when it cannot be written down.
pub(crate) fn encode(segments: &[SegmentInfo]) -> Option<Vec<u8>> {
    let known = segments.iter().filter_map(|segment| {
        let largest = segment.max_timestamp?;
        Some(Known {
            base_offset: segment.base_offset.0,
            size: segment.size,
            timestamp: largest.timestamp.0,
            offset: largest.offset.0,
        })
    });
    let content = Content {
        version: VERSION,
        segments: known.collect(),
    };
    let content = codec::encode(&content).ok()?;
    let mut bytes = digest(&content).to_le_bytes().to_vec();
    bytes.extend(content);
    Some(bytes)
}

/// Fills in what the file knows of segments that were only listed.
pub(crate) fn recall(
    disk: &dyn Disk,
    directory: &Path,
    segments: &mut [SegmentInfo],
) -> Result<(), StorageError> {
    let bytes = match disk.read_file(&directory.join(SEGMENT_TIMES_FILE), LENGTH_MAX) {
        Ok(bytes) => bytes,
        Err(StorageError::Corrupt { .. } | StorageError::NotFound { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    for known in decode(&bytes).unwrap_or_default() {
        let base_offset = Offset(known.base_offset);
        let at = segments.binary_search_by_key(&base_offset, |segment| segment.base_offset);
        if let Some(segment) = at.ok().and_then(|at| segments.get_mut(at))
            && segment.size == known.size
        {
            segment.max_timestamp.get_or_insert(TimeEntry {
                timestamp: Timestamp(known.timestamp),
                offset: Offset(known.offset),
            });
        }
    }
    Ok(())
}

fn decode(bytes: &[u8]) -> Option<Vec<Known>> {
    let (expected, content) = bytes.split_first_chunk::<DIGEST_SIZE>()?;
    if digest(content) != u64::from_le_bytes(*expected) {
        return None;
    }
    let content: Content = codec::decode(content).ok()?;
    (content.version == VERSION).then_some(content.segments)
}
