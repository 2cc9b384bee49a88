//! The `milena-segment-times` file, which caches the largest timestamp of each closed segment.
//!
//! After a crash it saves a timestamp lookup from opening the time index of every earlier segment.
//! Only logs with many segments have the file. The log rewrites it periodically as segments roll,
//! and recovery reads it. It is only a cache: an entry is used only if the segment's size is
//! unchanged, and a corrupt file is ignored.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::StorageError;
use crate::disk::Disk;
use crate::own_file::OwnFile;
use crate::segment::SegmentInfo;
use crate::time_index::TimeEntry;
use milena_wire::codec::{self, digest};
use milena_wire::model::{Offset, Timestamp};

/// The name of the file inside a partition directory. Kafka ignores it.
pub(crate) const SEGMENT_TIMES_FILE: &str = OwnFile::SegmentTimes.name();
/// Increment when the format changes. Files of other versions are ignored.
const VERSION: u32 = 1;
/// The size of the checksum that precedes the content.
const DIGEST_SIZE: usize = 8;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    segments: Vec<SegmentTime>,
}

/// A segment's base offset and size, with its largest timestamp and that timestamp's offset.
#[derive(Serialize, Deserialize)]
struct SegmentTime {
    base_offset: i64,
    size: u64,
    timestamp: i64,
    offset: i64,
}

/// Returns the content of the file, or `None` if encoding fails.
pub(crate) fn encode(segments: &[SegmentInfo]) -> Option<Vec<u8>> {
    let entries = segments.iter().filter_map(|segment| {
        let largest = segment.max_timestamp?;
        Some(SegmentTime {
            base_offset: segment.base_offset.0,
            size: segment.size,
            timestamp: largest.timestamp.0,
            offset: largest.offset.0,
        })
    });
    let content = Content {
        version: VERSION,
        segments: entries.collect(),
    };
    let content = codec::encode(&content).ok()?;
    let mut bytes = digest(&content).to_le_bytes().to_vec();
    bytes.extend(content);
    Some(bytes)
}

/// Fills in the largest timestamps of segments that are known only from the directory listing.
pub(crate) fn recall(
    disk: &dyn Disk,
    directory: &Path,
    segments: &mut [SegmentInfo],
) -> Result<(), StorageError> {
    let bytes = match OwnFile::SegmentTimes.read(disk, directory) {
        Err(StorageError::Corrupt { .. }) => return Ok(()),
        bytes => bytes?.unwrap_or_default(),
    };
    for entry in decode(&bytes).unwrap_or_default() {
        let base_offset = Offset(entry.base_offset);
        let at = segments.binary_search_by_key(&base_offset, |segment| segment.base_offset);
        if let Some(segment) = at.ok().and_then(|at| segments.get_mut(at))
            && segment.size == entry.size
        {
            segment.max_timestamp.get_or_insert(TimeEntry {
                timestamp: Timestamp(entry.timestamp),
                offset: Offset(entry.offset),
            });
        }
    }
    Ok(())
}

fn decode(bytes: &[u8]) -> Option<Vec<SegmentTime>> {
    let (expected, content) = bytes.split_first_chunk::<DIGEST_SIZE>()?;
    if digest(content) != u64::from_le_bytes(*expected) {
        return None;
    }
    let content: Content = codec::decode(content).ok()?;
    (content.version == VERSION).then_some(content.segments)
}
