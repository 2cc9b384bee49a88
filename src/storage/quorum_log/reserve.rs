//! Disk space reserved for the metadata log, so that a broker can start and delete topics on a full
//! disk.
//!
//! A startup has to write a vote and a broker registration. [`super::QuorumLog`] releases the
//! reserve only for a write that needs it, and immediately reclaims the remainder.

use std::io::IoSlice;
use std::path::Path;

use crate::StorageError;
use crate::disk::{Disk, OpenMode};

pub(super) const RESERVE_FILE: &str = "reserve";
/// Enough for hundreds of restarts and deletions.
const RESERVE_BYTES: u64 = 256 << 10;
const STEP_BYTES: usize = 16 << 10;

/// Fills the reserve as far as possible, and returns `true` if space ran out. An in-memory disk has
/// no reserve.
pub(super) fn take(disk: &dyn Disk, directory: &Path) -> bool {
    if !disk.waits() {
        return false;
    }
    match try_fill(disk, directory) {
        Ok(()) => false,
        Err(error) if error.is_out_of_space() => true,
        Err(error) => {
            if !error.is_passing() {
                log::warn!("cannot reserve disk space for the metadata log: {error}");
            }
            false
        }
    }
}

fn try_fill(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    let file = disk.open(&directory.join(RESERVE_FILE), OpenMode::Create)?;
    let mut length = file.length()?;
    // Write real zeroes, because some file systems overcommit preallocated space.
    let zeros = [0; STEP_BYTES];
    while length < RESERVE_BYTES {
        if let Err(error) = file.write_at(&[IoSlice::new(&zeros)], length) {
            file.truncate(length)?;
            return Err(error);
        }
        length += zeros.len() as u64;
    }
    Ok(())
}

/// Truncates the reserve file and returns whether that freed any space.
pub(super) fn release(disk: &dyn Disk, directory: &Path) -> bool {
    let Ok(file) = disk.open(&directory.join(RESERVE_FILE), OpenMode::Write) else {
        return false;
    };
    file.length().is_ok_and(|length| length > 0) && file.truncate(0).is_ok()
}
