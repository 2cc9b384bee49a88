//! Loads the quorum log's files for [`super::QuorumLog::open`], and fails if acknowledged entries
//! are lost.
//!
//! An interrupted write leaves one invalid frame at the very end. It is truncated, and so is damage
//! there that looks the same. An invalid frame anywhere else is media corruption, and a node that
//! ran without it could violate Raft's guarantees. Only data after the last intact frame of the last
//! file is ever truncated.

use std::path::Path;
use std::sync::Arc;

use super::frame::{self, Frame, InvalidFrame, Kind};
use super::segment::{FrameLocation, Segment, Segments};
use crate::StorageError;
use crate::disk::{Disk, OpenMode};

/// Maximum file size, far above a full segment plus the largest frame.
pub(super) const FILE_LENGTH_MAX: usize = 1 << 30;

/// Reads all files. `purged` is the index of the last purged entry.
pub(super) fn recover(
    disk: &dyn Disk,
    directory: &Path,
    purged: Option<u64>,
) -> Result<Segments, StorageError> {
    let mut segments = Segments::new(purged);
    let numbers = list(disk, directory)?;
    for (position, number) in numbers.iter().enumerate() {
        let path = Segment::path(directory, *number);
        let earlier = position.checked_sub(1).and_then(|at| numbers.get(at));
        if let Some(earlier) = earlier
            && earlier.checked_add(1) != Some(*number)
        {
            return Err(StorageError::corrupt(
                &path,
                format!("the files between it and number {earlier} are missing"),
            ));
        }
        let is_last = position + 1 == numbers.len();
        read_file(disk, &path, *number, is_last, &mut segments)?;
    }
    segments.check_no_gap_after_purge(directory)?;
    // After a process crash, directory entries such as the vote's may still be unflushed.
    disk.sync_dir(directory)?;
    Ok(segments)
}

fn list(disk: &dyn Disk, directory: &Path) -> Result<Vec<u64>, StorageError> {
    let entries = disk.list(directory)?;
    let mut numbers: Vec<u64> = entries
        .iter()
        .filter(|entry| !entry.is_directory)
        .filter_map(|entry| Segment::number_of(&entry.name))
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn read_file(
    disk: &dyn Disk,
    path: &Path,
    number: u64,
    is_last: bool,
    segments: &mut Segments,
) -> Result<(), StorageError> {
    let bytes = disk.read_file(path, FILE_LENGTH_MAX)?;
    let file = disk.open(path, OpenMode::Write)?;
    segments.push(Segment::new(number, Arc::clone(&file)));
    let mut position = 0;
    while position < bytes.len() {
        match frame::parse(&bytes[position..]) {
            Ok(frame) => {
                take(segments, &frame, position as u64)
                    .map_err(|detail| at(path, position, &detail))?;
                position += frame.size();
            }
            Err(error) if is_last && is_torn(&bytes, position, error) => {
                log::warn!(
                    "{}: truncating the last {} bytes at position {position}: the last entry is \
                     incomplete or damaged, usually because the node stopped while writing it",
                    path.display(),
                    bytes.len() - position,
                );
                file.truncate(position as u64)?;
                break;
            }
            Err(error) => return Err(at(path, position, &error.to_string())),
        }
    }
    if is_last {
        // After a process crash the last frame may be unflushed, but it is relied on from now on.
        file.sync_data()?;
    }
    segments.set_length(position as u64);
    Ok(())
}

/// Returns whether an invalid frame is a torn write: no intact frame follows it, and it is not
/// merely from a later release.
pub(super) fn is_torn(bytes: &[u8], position: usize, error: InvalidFrame) -> bool {
    match error {
        InvalidFrame::Short | InvalidFrame::Magic | InvalidFrame::Checksum => {
            frame::find_next(bytes, position + 1).is_none()
        }
        InvalidFrame::Schema(_) | InvalidFrame::Kind(_) => false,
    }
}

fn at(path: &Path, position: usize, detail: &str) -> StorageError {
    StorageError::corrupt(
        path,
        format!(
            "at position {position}: {detail}; it is not the end of the log, so entries that were \
             acknowledged would be lost, and the node does not start; restore its directories \
             from a backup, or, if other nodes have the metadata, run \
             `milena storage recover-quorum --rejoin`"
        ),
    )
}

/// Applies a frame to the in-memory index.
fn take(segments: &mut Segments, frame: &Frame<'_>, position: u64) -> Result<(), String> {
    match frame.kind {
        Kind::Entries => {
            if frame::split_entries(frame).is_none() || frame.count == 0 {
                return Err("the frame's entry count does not match its payload".to_owned());
            }
            segments.add(FrameLocation {
                first: frame.index,
                count: u64::from(frame.count),
                position,
                size: frame.size() as u64,
            })
        }
        Kind::Truncation => {
            segments.truncate_from(frame.index);
            Ok(())
        }
        Kind::Vote | Kind::Purged | Kind::Snapshot | Kind::Committed => {
            Err("the frame's kind is not allowed in a log file".to_owned())
        }
    }
}
