//! The floor of free space in a log directory, below which only some writes continue.
//!
//! Producers stop first. Replication continues to half of the floor, so that followers can copy
//! what a leader has accepted. The rest is for the metadata log, coordinators and deletion.
//!
//! Invariant: between two measurements, logs write at most a quarter of the space above the floor.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use milena_storage::StorageError;
use milena_storage::disk::{Disk, Space};
use milena_storage::reserve::Reserve;

/// The default floor is this part of the file system, up to a size that a laptop can spare.
const DEFAULT_PART: u64 = 20;
const DEFAULT_BYTES_MAX: u64 = 128 << 20;
/// The floor of free inodes is the same part, up to this number.
const INODES_MAX: u64 = 256;
/// Coordinators leave at most this much, which is for the metadata log.
const LAST_BYTES_MAX: u64 = 256 << 10;
/// Other programs write too, so even a large disk is measured after this many bytes.
const CREDIT_MAX: u64 = 64 << 20;
/// The journal takes at most this part of the file system.
const JOURNAL_PART: u64 = 50;
/// Its limit on a disk without a real size, which keeps its files in memory.
const UNSIZED_JOURNAL_BYTES: u64 = 1 << 20;
/// The estimate for the blocks that a write takes besides its batches.
const WRITE_OVERHEAD_BYTES: u64 = 4096;
/// How long writes wait for the copies of deleted topics to be removed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The source of a write, which decides how much space it must leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Producer,
    Replica,
    /// It needs space before it frees some.
    Cleaner,
    /// Transaction markers, and the records of internal topics.
    Coordinator,
}

/// One measurement of a file system.
#[derive(Debug, Clone, Copy)]
pub struct Level {
    pub bytes: Space,
    pub floor: u64,
    inodes: Option<Space>,
}

impl Level {
    /// Whether this many quarters of the floor remain after a write of `bytes`.
    fn leaves(&self, quarters: u64, bytes: u64) -> bool {
        let has_inodes = |inodes: Space| inodes.free >= inode_floor(inodes) / 4 * quarters;
        self.floor == 0
            || self.bytes.free
                >= (self.floor / 4)
                    .saturating_mul(quarters)
                    .saturating_add(bytes)
                && self.inodes.is_none_or(has_inodes)
    }

    /// Returns the number of free inodes if it is below a tenth, or below four times their floor.
    pub fn scarce_inodes(&self) -> Option<u64> {
        let inodes = self.inodes.filter(|_| self.floor > 0)?;
        (inodes.free < (inodes.total / 10).max(4 * inode_floor(inodes))).then_some(inodes.free)
    }

    /// Returns the level at which producers stop, or this one if it is lower.
    pub(super) fn when_full(mut self) -> Level {
        if self.floor > 0 {
            self.bytes.free = self.bytes.free.min(self.floor);
        }
        self
    }

    /// Returns how much of a segment may be copied in order to free the rest.
    pub(super) fn copied_bytes_max(&self) -> u64 {
        self.bytes.free.saturating_sub(LAST_BYTES_MAX) / 2
    }

    pub(super) fn journal_bytes_max(&self) -> u64 {
        size_of_disk(self.bytes).map_or(UNSIZED_JOURNAL_BYTES, |size| size / JOURNAL_PART)
    }

    /// Whether the copies of deleted topics may stay. They go at three times the floor, before a
    /// mirror or a producer stops.
    pub(crate) fn has_room_for_copies(&self) -> bool {
        self.leaves(12, 0)
    }

    /// Whether a copy of `bytes` fits without stopping producers.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        self.bytes.free >= bytes && self.leaves(5, bytes)
    }
}

fn inode_floor(inodes: Space) -> u64 {
    (inodes.total / DEFAULT_PART).min(INODES_MAX)
}

/// Returns the capacity of a file system, if it has a real one.
fn size_of_disk(space: Space) -> Option<u64> {
    Some(space.total).filter(|total| *total < u64::MAX / 2)
}

/// The free space of one log directory, and its reserve.
pub struct FreeSpace {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    configured: Option<u64>,
    /// The bytes that may be written before the next measurement.
    credit: AtomicI64,
    is_low: AtomicBool,
    has_floor: AtomicBool,
    has_reserve: AtomicBool,
    has_room_for_copies: AtomicBool,
    copies_must_go: Notify,
    /// How often the room for copies has ended, and after how many of these they have been removed.
    shortages: AtomicU64,
    handled_shortages: AtomicU64,
    shortage_handled: Notify,
}

impl FreeSpace {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf, configured: Option<u64>) -> FreeSpace {
        FreeSpace {
            disk,
            path,
            configured,
            credit: AtomicI64::new(0),
            is_low: AtomicBool::new(false),
            has_floor: AtomicBool::new(true),
            has_reserve: AtomicBool::new(false),
            has_room_for_copies: AtomicBool::new(true),
            copies_must_go: Notify::new(),
            shortages: AtomicU64::new(0),
            handled_shortages: AtomicU64::new(0),
            shortage_handled: Notify::new(),
        }
    }

    /// Whether producers are rejected. They resume a quarter above the floor, so that the state
    /// does not change with every write.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low.load(Relaxed)
    }

    /// Whether the directory keeps any space free. One without a real size does not by default.
    pub(crate) fn has_floor(&self) -> bool {
        self.has_floor.load(Relaxed)
    }

    /// Completes when a measurement finds that [`Level::has_room_for_copies`] has ended.
    pub(crate) fn copies_must_go(&self) -> Notified<'_> {
        self.copies_must_go.notified()
    }

    /// Returns the number of the latest shortage, for [`Self::note_copies_removed`].
    pub(crate) fn latest_shortage(&self) -> u64 {
        self.shortages.load(Relaxed)
    }

    /// Lets writes continue that have waited since this shortage or an earlier one.
    pub(crate) fn note_copies_removed(&self, shortage: u64) {
        self.handled_shortages.fetch_max(shortage, Relaxed);
        self.shortage_handled.notify_waiters();
    }

    /// Whether copies may be about to be removed. Writes wait for that, or they could reach the floor
    /// first.
    pub(super) fn awaits_removal(&self) -> bool {
        self.handled_shortages.load(Relaxed) < self.latest_shortage()
    }

    pub(super) async fn removal(&self) {
        let handled = self.shortage_handled.notified();
        if self.awaits_removal()
            && tokio::time::timeout(REMOVAL_TIMEOUT, handled)
                .await
                .is_err()
        {
            self.note_copies_removed(self.latest_shortage());
        }
    }

    /// Asks the file system for its free space.
    ///
    /// # Errors
    /// Fails if the directory cannot be reached.
    pub fn measure(&self) -> Result<Level, StorageError> {
        let bytes = self.disk.space(&self.path)?;
        let default =
            size_of_disk(bytes).map_or(0, |size| (size / DEFAULT_PART).min(DEFAULT_BYTES_MAX));
        let level = Level {
            bytes,
            floor: self.configured.unwrap_or(default),
            inodes: self.disk.inodes(&self.path),
        };
        let is_low = !level.leaves(if self.is_low() { 5 } else { 4 }, 0);
        let spare = if is_low {
            0
        } else {
            bytes.free - level.floor.min(bytes.free)
        };
        let has_room = level.has_room_for_copies();
        if self.has_room_for_copies.swap(has_room, Relaxed) && !has_room {
            self.shortages.fetch_add(1, Relaxed);
            self.copies_must_go.notify_one();
        }
        self.is_low.store(is_low, Relaxed);
        self.has_floor.store(level.floor > 0, Relaxed);
        self.credit
            .store((spare / 4).min(CREDIT_MAX).cast_signed(), Relaxed);
        Ok(level)
    }

    /// Whether a replica of a mirror may write `bytes`. A leader leaves twice the floor. A follower
    /// leaves half a floor less, so that it can copy what an equal leader has accepted.
    pub(super) fn has_room_for_mirror(&self, leads: bool, bytes: usize) -> bool {
        let quarters = if leads { 8 } else { 6 };
        // The write itself reports a broken disk.
        !self.has_floor()
            || self
                .measure()
                .map_or(true, |it| it.leaves(quarters, bytes as u64))
    }

    /// Fails like a full disk unless `writer` may write `bytes` now.
    pub(crate) fn admit(
        &self,
        writer: impl FnOnce() -> Writer,
        bytes: usize,
    ) -> Result<(), StorageError> {
        let bytes = bytes as u64;
        let cost = (bytes + WRITE_OVERHEAD_BYTES).cast_signed();
        if !self.has_floor() || self.credit.fetch_sub(cost, Relaxed) >= cost {
            return Ok(());
        }
        // The write itself reports a broken disk.
        let Ok(level) = self.measure() else {
            return Ok(());
        };
        self.credit.fetch_sub(cost, Relaxed);
        let is_admitted = match writer() {
            Writer::Producer => !self.is_low() && level.leaves(3, bytes),
            Writer::Replica => level.leaves(2, bytes),
            Writer::Cleaner => level.leaves(1, 0),
            Writer::Coordinator => level.bytes.free >= (level.floor / 16).min(LAST_BYTES_MAX),
        };
        is_admitted
            .then_some(())
            .ok_or_else(|| StorageError::OutOfSpace {
                path: self.path.clone(),
            })
    }

    /// Measures the space, and fills the reserve if that is needed and possible. Blocks.
    pub fn refresh(&self) {
        if let Ok(level) = self.measure()
            && level.floor > 0
            && level.leaves(2, 0)
            && !self.has_reserve.swap(true, Relaxed)
            && Reserve::of_log_dir(&self.path, level.floor)
                .fill(&*self.disk)
                .is_err()
        {
            self.has_reserve.store(false, Relaxed);
        }
    }

    /// Runs a small write that belongs to a deletion. While it lacks space, frees more of the
    /// reserve and repeats it. Blocks.
    pub(crate) fn with_reserve(
        &self,
        mut write: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        loop {
            let written = write();
            if !written.as_ref().is_err_and(StorageError::is_out_of_space)
                || !Reserve::of_log_dir(&self.path, 0).release_some(&*self.disk)
            {
                return written;
            }
            self.has_reserve.store(false, Relaxed);
        }
    }

    /// Frees the reserve for a deletion that needs space. Returns whether there was one. Blocks.
    pub(crate) fn release_reserve(&self) -> bool {
        let is_released =
            self.has_floor() && Reserve::of_log_dir(&self.path, 0).release(&*self.disk);
        self.has_reserve.store(false, Relaxed);
        is_released
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_storage::disk::seeded::SeededDisk;

    #[test]
    fn inodes_are_scarce_before_the_copies_of_deleted_topics_go() {
        let level = |free| Level {
            bytes: Space {
                free: 900,
                total: 1000,
            },
            floor: 50,
            inodes: Some(Space { free, total: 4000 }),
        };
        assert_eq!(level(800).scarce_inodes(), None);
        assert_eq!(level(799).scarce_inodes(), Some(799));
        assert!(level(799).has_room_for_copies() && !level(599).has_room_for_copies());
    }

    #[test]
    fn producers_stop_first_and_resume_last() {
        let disk = SeededDisk::new(1);
        let space = FreeSpace::new(Arc::new(disk.clone()), "/".into(), Some(1600));
        let writers = [Writer::Producer, Writer::Replica, Writer::Coordinator];
        for (free, rejected) in [
            (1600, 0),
            (1599, 1),
            (809, 2),
            (99, 3),
            (1999, 1),
            (2000, 0),
        ] {
            disk.limit_space(Some(free));
            let results = writers.map(|writer| space.admit(|| writer, 10).is_err());
            assert_eq!(
                results,
                [0, 1, 2].map(|index| index < rejected),
                "{free} bytes"
            );
        }
    }
}
