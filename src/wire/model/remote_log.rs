//! The committed state of a partition's remote tier, and the changes that its leader may request.
//!
//! The metadata quorum stores one [`RemoteLog`] per tiered partition. The segments are listed in a
//! manifest in the object store. These types are stored and sent between nodes as they are, so
//! changing one requires a new version of the record and of the request.
//!
//! Invariants: within a generation, the log start offset and the end offset never decrease. A
//! replica deletes local records only below [`RemoteLog::resume_offset`].

use serde::{Deserialize, Serialize};

use super::{LeaderEpoch, Offset, Timestamp};

/// The name and checksum of a manifest in the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestId {
    /// The epoch of the leader that wrote the manifest.
    pub leader_epoch: LeaderEpoch,
    /// One more than the sequence number of the previous manifest.
    pub sequence: u64,
    /// A random number that distinguishes the attempts to write the same sequence number.
    pub nonce: u64,
    /// The checksum of the content.
    pub checksum: u32,
}

/// The committed state of a partition's remote tier. The default is an empty tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RemoteLog {
    /// Incremented when tiering is disabled, which fences the changes that are in flight.
    pub generation: u32,
    /// The current manifest. It may still list segments below `log_start` or above `end`.
    pub manifest: Option<ManifestId>,
    /// The start offset of the whole log. It advances without access to the object store.
    pub log_start: Offset,
    /// The offset after the last copied record.
    pub end: Offset,
    /// The leader epoch of the record before `end`, if that record exists.
    pub last_epoch: Option<LeaderEpoch>,
    /// The total size of the manifest's segments.
    pub size_bytes: u64,
    /// The number of the manifest's segments.
    pub segments: u64,
    /// An upper bound of the timestamps by which the segments expire.
    pub newest: Timestamp,
}

/// The segment that a new manifest adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedSegment {
    /// The offset after the segment.
    pub end: Offset,
    /// The leader epoch of the record before `end`, if that record exists.
    pub last_epoch: Option<LeaderEpoch>,
    /// The timestamp by which the segment expires.
    pub timestamp: Timestamp,
}

/// A change of a [`RemoteLog`]. Applying a change twice has the effect of applying it once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemoteLogChange {
    /// Deletes the records below this offset, for retention or DeleteRecords.
    AdvanceStart(Offset),
    /// Continues the tier at this offset, because the leader has no earlier record left to copy.
    SkipTo(Offset),
    /// Replaces the manifest with its successor.
    Manifest {
        /// The manifest from which the new one was derived.
        previous: Option<ManifestId>,
        /// The new manifest.
        next: ManifestId,
        /// The total size of its segments.
        size_bytes: u64,
        /// The number of its segments.
        segments: u64,
        /// The segment that it adds, if any.
        copied: Option<CopiedSegment>,
    },
}

impl RemoteLog {
    /// Whether the tier has records that are not deleted.
    pub fn has_records(&self) -> bool {
        self.log_start < self.end
    }

    /// Returns the first offset that is neither copied nor deleted.
    pub fn resume_offset(&self) -> Offset {
        self.log_start.max(self.end)
    }

    /// Returns the log start offset that clients see on a replica whose local log starts at
    /// `local_start`.
    pub fn log_start_offset(&self, local_start: Offset) -> Offset {
        if self.has_records() {
            self.log_start
        } else {
            self.log_start.max(local_start)
        }
    }

    /// Returns the state after tiering is disabled. The manifest is kept, so that the leader can
    /// replace it with an empty one and delete its segments.
    pub fn discarded(&self) -> RemoteLog {
        RemoteLog {
            generation: self.generation.wrapping_add(1),
            manifest: self.manifest,
            ..RemoteLog::default()
        }
    }

    /// Returns the state after a change that was decided in `generation`, or `None` if the change
    /// is based on an outdated state.
    pub fn apply(&self, generation: u32, change: &RemoteLogChange) -> Option<RemoteLog> {
        if generation != self.generation {
            return None;
        }
        let mut after = *self;
        match *change {
            RemoteLogChange::AdvanceStart(offset) => after.log_start = self.log_start.max(offset),
            RemoteLogChange::SkipTo(offset) if offset <= self.resume_offset() => {}
            RemoteLogChange::SkipTo(offset) if self.has_records() => {
                after.end = offset;
                after.last_epoch = None;
            }
            RemoteLogChange::SkipTo(offset) => after.log_start = offset,
            RemoteLogChange::Manifest { next, .. } if self.manifest == Some(next) => {}
            RemoteLogChange::Manifest { previous, .. } if self.manifest != previous => return None,
            RemoteLogChange::Manifest {
                next,
                size_bytes,
                segments,
                copied,
                ..
            } => {
                after.manifest = Some(next);
                after.size_bytes = size_bytes;
                after.segments = segments;
                if let Some(copied) = copied {
                    after.add(&copied);
                }
            }
        }
        Some(after)
    }

    fn add(&mut self, copied: &CopiedSegment) {
        self.newest = if self.has_records() {
            self.newest.max(copied.timestamp)
        } else {
            copied.timestamp
        };
        if copied.end > self.end {
            self.end = copied.end;
            self.last_epoch = copied.last_epoch;
        }
    }
}
