//! Checks the frames of a quorum file for `storage::verify`, without opening the log or writing.

use super::frame;
use super::reserve::RESERVE_FILE;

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
    if name == RESERVE_FILE {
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
