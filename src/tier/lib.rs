//! The remote tier: log segments, their manifests and cluster backups in an object store.
//!
//! A [`Tier`] wraps an [`ObjectStore`], and a [`PartitionTier`] reads and writes the objects of one
//! partition. The leader uploads a segment, writes a [`Manifest`] that names it, and commits the
//! [`ManifestRef`] in the metadata quorum. The crate has no actors and makes no decisions about
//! when to upload or delete.
//!
//! Invariants: every object with data has a unique key and is never overwritten; every byte that is
//! read is verified against a checksum; a manifest can be rebuilt from the segments; a complete
//! segment is deleted only if it has expired, was discarded, or is a duplicate.

#![warn(missing_docs)]

mod backups;
mod blocking;
mod codec;
mod error;
mod garbage;
mod keys;
mod locks;
mod manifest;
mod manifest_writer;
mod owner;
mod part_window;
mod partition;
pub mod reader;
mod rebuild;
mod segment;
mod snapshots;
mod store;
#[cfg(test)]
mod tests;
mod tier;
mod upload;
mod verify;
mod writers;

pub use backups::BackupKind;
pub use blocking::{Blocking, Job};
pub use error::{TierError, unless_lost};
pub use futures_util::future::BoxFuture;
pub use garbage::{Collected, Sweep};
pub use keys::ObjectId;
pub use manifest::{Manifest, ManifestRef};
pub use manifest_writer::ManifestChange;
pub use partition::PartitionTier;
pub use segment::{ChunkInfo, SegmentInfo, SegmentMetadata};
pub use snapshots::{Snapshot, SnapshotPart, StoredSnapshots};
pub use store::{
    AwsIdentity, CloudConfig, CloudStore, DirectoryStore, InvalidStore, LIST_KEYS_MAX, ObjectInfo,
    ObjectStore, Spawn, StoreConfig, StoreFuture, Variables,
};
#[cfg(any(test, feature = "test-support"))]
pub use store::{SeededStore, StoreFaults};
pub use tier::{Random, Tier};
pub use upload::{SegmentSource, Throttle, Unthrottled, Upload, UploadedSegment};
pub use verify::{Depth, Verified};
pub use writers::WriterWatch;
