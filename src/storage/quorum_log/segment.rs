//! The in-memory index of the quorum log: its files and the entry frames in them.
//!
//! Owned by [`super::QuorumLog`]. The live entries are contiguous across all frames and files.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;

const SUFFIX: &str = ".log";
const NUMBER_DIGITS: usize = 20;

/// The location of a frame of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameLocation {
    /// The index of its first entry.
    pub(super) first: u64,
    /// The number of live entries, which is lower than the stored count after a truncation.
    pub(super) count: u64,
    /// The position of the frame in its file.
    pub(super) position: u64,
    /// The size of the frame in bytes.
    pub(super) size: u64,
}

impl FrameLocation {
    /// Returns the index after the last live entry.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.count)
    }
}

/// One file of the log.
#[derive(Debug, Clone)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
    pub(super) frames: VecDeque<FrameLocation>,
}

impl Segment {
    pub(super) fn new(number: u64, file: Arc<dyn DiskFile>) -> Segment {
        Segment {
            number,
            file,
            length: 0,
            frames: VecDeque::new(),
        }
    }

    pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
        directory.join(format!("{number:020}{SUFFIX}"))
    }

    pub(super) fn number_of(name: &str) -> Option<u64> {
        let digits = name.strip_suffix(SUFFIX)?;
        let only_digits = digits.bytes().all(|byte| byte.is_ascii_digit());
        (digits.len() == NUMBER_DIGITS && only_digits).then(|| digits.parse().ok())?
    }
}

/// All files, oldest first.
#[derive(Debug, Clone)]
pub(super) struct Segments {
    pub(super) list: VecDeque<Segment>,
    pub(super) purged: Option<u64>,
}

impl Segments {
    pub(super) fn new(purged: Option<u64>) -> Segments {
        Segments {
            list: VecDeque::new(),
            purged,
        }
    }

    /// Returns the index of the next entry.
    pub(super) fn next_index(&self) -> u64 {
        self.frames()
            .next_back()
            .map_or(0, FrameLocation::end)
            .max(self.first_index())
    }

    /// Returns the oldest index that has not been purged.
    pub(super) fn first_index(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.saturating_add(1))
    }

    pub(super) fn frames(&self) -> impl DoubleEndedIterator<Item = &FrameLocation> {
        self.list.iter().flat_map(|segment| segment.frames.iter())
    }

    pub(super) fn push(&mut self, segment: Segment) {
        self.list.push_back(segment);
    }

    /// Sets the valid length of the last file.
    pub(super) fn set_length(&mut self, length: u64) {
        if let Some(last) = self.list.back_mut() {
            last.length = length;
        }
    }

    /// Adds a frame to the last file. It must follow the previous frame, unless all entries in
    /// between have been purged.
    pub(super) fn add(&mut self, frame: FrameLocation) -> Result<(), String> {
        let last = self.frames().next_back().map(FrameLocation::end);
        let follows = last.is_none_or(|end| frame.first == end);
        let purged_between =
            last.is_some_and(|end| frame.first > end) && frame.first <= self.first_index();
        if !follows && !purged_between {
            return Err(format!(
                "the frame starts with entry {}, expected {}",
                frame.first,
                last.unwrap_or_default()
            ));
        }
        match self.list.back_mut() {
            Some(segment) => segment.frames.push_back(frame),
            None => return Err("there is no file for the frame".to_owned()),
        }
        Ok(())
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate_from(&mut self, index: u64) {
        for segment in self.list.iter_mut().rev() {
            while let Some(frame) = segment.frames.back_mut() {
                if frame.end() <= index {
                    return;
                }
                frame.count = index.saturating_sub(frame.first);
                if frame.count > 0 {
                    return;
                }
                segment.frames.pop_back();
            }
        }
    }

    /// Removes and returns the oldest file if all its entries are purged. The last file is kept.
    pub(super) fn pop_purged(&mut self) -> Option<Segment> {
        let first_index = self.first_index();
        let oldest = self.list.front()?;
        let needed = oldest.frames.iter().any(|frame| frame.end() > first_index);
        if needed || self.list.len() == 1 {
            return None;
        }
        self.list.pop_front()
    }

    /// Checks that no entry is missing between the purge point and the oldest frame.
    pub(super) fn check_no_gap_after_purge(&self, directory: &Path) -> Result<(), StorageError> {
        match self.frames().next() {
            Some(oldest) if oldest.first > self.first_index() => Err(StorageError::corrupt(
                directory,
                format!(
                    "the entries {} to {} are missing",
                    self.first_index(),
                    oldest.first - 1
                ),
            )),
            _ => Ok(()),
        }
    }
}
