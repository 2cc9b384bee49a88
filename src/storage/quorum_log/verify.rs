//! Checks the frames of a quorum file, without opening the log or writing.

use std::path::Path;

use super::frame::{self, InvalidFrame};
use super::recovery::{FILE_LENGTH_MAX, is_torn};
use super::segment::Segment;
use super::state_files::is_state_file;
use crate::StorageError;
use crate::disk::Disk;
use crate::reserve::QUORUM_FILE;

/// A byte range that is not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameFault {
    /// The start of the range.
    pub position: usize,
    /// The position of the next intact frame, or the end of the file.
    pub end: usize,
    /// A description of the fault.
    pub what: String,
}

/// Returns the invalid ranges in a quorum file: a log file, the vote or a snapshot.
pub fn verify_file(name: &str, bytes: &[u8]) -> Vec<FrameFault> {
    let mut faults = Vec::new();
    if name == QUORUM_FILE {
        return faults;
    }
    let mut position = 0;
    while position < bytes.len() {
        match frame::parse(&bytes[position..]) {
            Ok(frame) => position += frame.size(),
            Err(error) => {
                let end = frame::find_next(bytes, position + 1).unwrap_or(bytes.len());
                faults.push(FrameFault {
                    position,
                    end,
                    what: error.to_string(),
                });
                position = end;
            }
        }
    }
    faults
}

/// Returns the first damage in the directory of a metadata log. Files that cannot be read, and
/// frames of a later release, are left to [`QuorumLog::open`](super::QuorumLog::open).
///
/// `is_complete` means that no power loss and no running write can explain a wrong last frame.
pub fn find_damage(disk: &dyn Disk, directory: &Path, is_complete: bool) -> Option<StorageError> {
    let entries = disk.list(directory).ok()?;
    let last = entries
        .iter()
        .filter_map(|it| Segment::number_of(&it.name))
        .max();
    entries.iter().find_map(|entry| {
        let number = Segment::number_of(&entry.name);
        if number.is_none() && !is_state_file(&entry.name) {
            return None;
        }
        let path = directory.join(&entry.name);
        let bytes = disk.read_file(&path, FILE_LENGTH_MAX).ok()?;
        if bytes.is_empty() && number.is_none() {
            return Some(StorageError::corrupt(&path, "it is empty"));
        }
        let position = verify_file(&entry.name, &bytes).first()?.position;
        let error = frame::parse(&bytes[position..]).err()?;
        let may_be_torn = number.is_some()
            && number == last
            && (!is_complete || matches!(error, InvalidFrame::Short))
            && is_torn(&bytes, position, error);
        let is_later = matches!(error, InvalidFrame::Schema(_) | InvalidFrame::Kind(_));
        (!may_be_torn && !is_later)
            .then(|| StorageError::corrupt(&path, format!("at position {position}: {error}")))
    })
}
