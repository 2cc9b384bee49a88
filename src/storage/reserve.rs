//! Disk space and inodes that are held back for the writes which end a full disk.
//!
//! The metadata log has a reserve for starts and for changes that delete data. Each log directory
//! has one for retention, which must create a segment before it can delete the last one.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use crate::StorageError;
use crate::disk::{Disk, OpenMode};
use milena_random::SplitMix64;

/// The start of the names in a log directory.
pub(crate) const FILE_PREFIX: &str = ".milena-reserve.";
/// The name in the directory of the metadata log.
pub(crate) const QUORUM_FILE: &str = "reserve";
/// XFS needs several hundred kilobytes to create a file.
const BYTES_MAX: u64 = 1 << 20;
/// A roll creates three files, and several logs roll at a time.
pub(crate) const FILES: u64 = 16;
const STEP_BYTES: usize = 64 << 10;

/// A few files, of which the first holds the space.
#[derive(Debug)]
pub struct Reserve {
    files: Vec<PathBuf>,
    bytes: u64,
}

impl Reserve {
    pub(crate) fn of_quorum(directory: &Path) -> Reserve {
        Reserve {
            files: vec![directory.join(QUORUM_FILE)],
            bytes: BYTES_MAX,
        }
    }

    /// Returns the reserve of a log directory that keeps `floor` bytes free.
    pub fn of_log_dir(directory: &Path, floor: u64) -> Reserve {
        let file = |number| directory.join(format!("{FILE_PREFIX}{number}"));
        Reserve {
            files: (0..FILES).map(file).collect(),
            bytes: (floor / 4).min(BYTES_MAX),
        }
    }

    /// Fills the reserve as far as possible. A disk in memory has none.
    pub fn fill(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        if !disk.waits() {
            return Ok(());
        }
        let file = disk.open(&self.files[0], OpenMode::Create)?;
        for position in (file.length()?..self.bytes).step_by(STEP_BYTES) {
            if let Err(error) = file.write_at(&[IoSlice::new(&filler(position))], position) {
                file.truncate(position)?;
                return Err(error);
            }
        }
        let create = |path: &PathBuf| disk.open(path, OpenMode::Create).map(drop);
        self.files[1..].iter().try_for_each(create)
    }

    /// Releases a small part, because another program may take what the caller does not need.
    /// Returns `false` if nothing is left.
    pub fn release_some(&self, disk: &dyn Disk) -> bool {
        let shorten = || {
            let file = disk.open(&self.files[0], OpenMode::Write).ok()?;
            let length = file.length().ok()?.checked_sub(STEP_BYTES as u64)?;
            file.truncate(length).ok()
        };
        shorten().is_some() || self.release(disk)
    }

    /// Releases everything. Returns `false` if nothing was left.
    pub fn release(&self, disk: &dyn Disk) -> bool {
        self.files
            .iter()
            .filter(|it| disk.remove_file(it).is_ok())
            .count()
            > 0
    }
}

/// Returns bytes that occupy their size. Some file systems overcommit preallocated space, and those
/// that compress or deduplicate store zeroes in none.
fn filler(position: u64) -> Vec<u8> {
    let mut random = SplitMix64::new(position);
    let words = std::iter::repeat_with(|| random.next_u64().to_le_bytes());
    Vec::from_iter(words.take(STEP_BYTES / 8)).into_flattened()
}
