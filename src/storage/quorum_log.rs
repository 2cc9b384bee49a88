//! Durable Raft storage for the metadata quorum: log entries, the vote and snapshots.
//!
//! `quorum::raft` drives it from one thread. Payloads are opaque bytes here. A write is durable
//! when its method returns, and a log that can no longer guarantee that is poisoned and rejects
//! further writes.
//!
//! The directory contains:
//!
//! - numbered, append-only `.log` files of frames
//! - `vote`, `purged`, `committed` and `<index>.snapshot`, each replaced atomically
//! - `catching-up`, an empty marker
//! - `reserve`, disk space held back for writes on a full disk

#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod crashing_disk;
mod frame;
mod recovery;
mod segment;
mod state_files;
#[cfg(test)]
mod tests;
mod verify;

#[doc(hidden)]
pub use verify::find_damage;
pub use verify::{FrameFault, verify_file};

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use frame::Kind;
use segment::{FrameLocation, Segment, Segments};

use super::StorageError;
use super::disk::{Disk, OpenMode};
use super::reserve::Reserve;
#[doc(inline)]
pub use milena_wire::codec;

/// Delays a write for which the disk and the reserve have no space.
#[doc(hidden)]
pub trait SpaceWait: Send + Sync + std::fmt::Debug {
    /// Blocks for a while, and returns whether to try again.
    fn wait(&mut self, error: &StorageError) -> bool;

    /// Notes that no write waits any more.
    fn end(&mut self);
}

/// The quorum's log, open for writing.
#[derive(Debug)]
pub struct QuorumLog {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    segment_bytes: u64,
    segments: Segments,
    next_number: u64,
    purged_stamp: Option<Vec<u8>>,
    snapshot: Option<u64>,
    poisoned: bool,
    /// Whether the disk is too full to restore the reserve.
    is_short: Arc<AtomicBool>,
    space_wait: Option<Box<dyn SpaceWait>>,
}

impl QuorumLog {
    /// Opens the log in `directory`, creating the directory if necessary. A file is rolled once it
    /// reaches `segment_bytes`.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] with the file and position if acknowledged data cannot be
    /// read. The node must then not start, because it could violate Raft's guarantees.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        segment_bytes: u64,
    ) -> Result<QuorumLog, StorageError> {
        disk.create_dir_all(&directory)?;
        // Not fatal: some file systems have no permissions, and another user may own the volume.
        if let Err(error) = disk.keep_from_others(&directory) {
            log::warn!(
                "other users of this machine can read the credentials in the metadata: {error}"
            );
        }
        if let Some(parent) = directory.parent() {
            disk.sync_dir(parent)?;
        }
        let snapshot = state_files::newest_snapshot(&*disk, &directory)?;
        let purged_path = directory.join(state_files::PURGED_FILE);
        let purged = state_files::read(&*disk, &purged_path, Kind::Purged)?;
        let (purged, purged_stamp) = purged.unzip();
        let segments = recovery::recover(&*disk, &directory, purged)?;
        let next_number = segments
            .list
            .back()
            .map_or(0, |segment| segment.number.saturating_add(1));
        let mut log = QuorumLog {
            disk,
            directory,
            segment_bytes,
            segments,
            next_number,
            purged_stamp,
            snapshot,
            poisoned: false,
            is_short: Arc::default(),
            space_wait: None,
        };
        log.remove_purged_files()?;
        log.keep_space_back();
        Ok(log)
    }

    /// Refills the reserve as far as free space allows.
    pub fn keep_space_back(&self) {
        let error = Reserve::of_quorum(&self.directory).fill(&*self.disk).err();
        if let Some(error) = error.as_ref().filter(|it| !it.is_passing()) {
            log::warn!("cannot reserve disk space for the metadata log: {error}");
        }
        let is_short = error.is_some_and(|it| it.is_out_of_space());
        self.is_short.store(is_short, Ordering::Release);
    }

    /// Makes writes wait for space when the reserve is used up, instead of failing.
    #[doc(hidden)]
    pub fn wait_for_space(&mut self, wait: Box<dyn SpaceWait>) {
        self.space_wait = Some(wait);
    }

    /// Returns a shared flag that is set while the disk is full and writes use the reserve. The
    /// reserve is enough for restarts and for changes that free space.
    pub fn is_short(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_short)
    }

    /// Returns the log's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the index of the next entry.
    pub fn next_index(&self) -> u64 {
        self.segments.next_index()
    }

    /// Returns the oldest index that has not been purged.
    pub fn first_index(&self) -> u64 {
        self.segments.first_index()
    }

    /// Returns the stamp passed to the last [`Self::purge_to`].
    pub fn purged_stamp(&self) -> Option<&[u8]> {
        self.purged_stamp.as_deref()
    }

    /// Appends entries starting at `index`, with one write and one flush.
    ///
    /// # Errors
    /// After a transient error such as [`StorageError::OutOfSpace`] the log is unchanged. Any other
    /// I/O error poisons it.
    pub fn append(&mut self, index: u64, entries: &[Vec<u8>]) -> Result<(), StorageError> {
        if entries.is_empty() {
            return self.check_poisoned();
        }
        if index != self.next_index() {
            let expected = self.next_index();
            let detail = format!("cannot append entry {index}, expected {expected}");
            return Err(StorageError::corrupt(&self.directory, detail));
        }
        let too_long = || StorageError::corrupt(&self.directory, "an entry is too long");
        let mut lengths = Vec::with_capacity(entries.len());
        for entry in entries {
            let length = u32::try_from(entry.len()).map_err(|_| too_long())?;
            lengths.push(length.to_be_bytes());
        }
        let parts: Vec<&[u8]> = lengths
            .iter()
            .zip(entries)
            .flat_map(|(length, entry)| [length.as_slice(), entry.as_slice()])
            .collect();
        let count = u32::try_from(entries.len()).map_err(|_| too_long())?;
        let bytes = frame::encode(Kind::Entries, index, count, &parts).ok_or_else(too_long)?;
        let position = self.with_reserve(|log| log.write_frame(&bytes))?;
        let frame = FrameLocation {
            first: index,
            count: u64::from(count),
            position,
            size: bytes.len() as u64,
        };
        let directory = &self.directory;
        let added = self.segments.add(frame);
        added.map_err(|detail| StorageError::corrupt(directory, detail))
    }

    /// Removes the entries from `index` on, which conflict with a new leader's.
    pub fn truncate_from(&mut self, index: u64) -> Result<(), StorageError> {
        self.check_poisoned()?;
        if index >= self.next_index() {
            return Ok(());
        }
        let bytes = frame::encode(Kind::Truncation, index, 0, &[])
            .ok_or_else(|| StorageError::corrupt(&self.directory, "a frame is too long"))?;
        self.with_reserve(|log| log.write_frame(&bytes))?;
        self.segments.truncate_from(index);
        Ok(())
    }

    /// Appends and flushes a frame, and returns its position in the last file.
    fn write_frame(&mut self, bytes: &[u8]) -> Result<u64, StorageError> {
        self.check_poisoned()?;
        let full = |segment: &Segment| segment.length >= self.segment_bytes;
        if self.segments.list.back().is_none_or(full) {
            self.start_file()?;
        }
        self.check_file_linked()?;
        let Some(segment) = self.segments.list.back_mut() else {
            return Err(StorageError::corrupt(&self.directory, "it has no file"));
        };
        let position = segment.length;
        if let Err(error) = segment.file.write_at(&[IoSlice::new(bytes)], position) {
            let cut = segment.file.truncate(position);
            self.poisoned = !error.is_passing() || cut.is_err();
            return Err(error);
        }
        if let Err(error) = segment.file.sync_data() {
            // After a failed flush the on-disk state is unknown, and a retry would not reveal it.
            self.poisoned = true;
            return Err(error);
        }
        segment.length = position + bytes.len() as u64;
        Ok(position)
    }

    /// Poisons the log if its last file was unlinked. Writes to it would succeed but be lost.
    fn check_file_linked(&mut self) -> Result<(), StorageError> {
        let Some(segment) = self.segments.list.back() else {
            return Ok(());
        };
        let path = Segment::path(&self.directory, segment.number);
        let found = match self.disk.leads_to(&path, &*segment.file) {
            Ok(true) => Ok(()),
            Ok(false) => Err(StorageError::NotFound { path }),
            Err(error) => Err(error),
        };
        self.poison_on_error(found)
    }

    /// Runs a write that cannot be postponed. While the disk is full, it is retried with more and
    /// more of the reserve.
    #[doc(hidden)]
    pub fn with_reserve<T>(
        &mut self,
        mut write: impl FnMut(&mut QuorumLog) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut written = write(self);
        while let Some(error) = written.as_ref().err().filter(|it| it.is_out_of_space()) {
            if !self.is_short.swap(true, Ordering::AcqRel) {
                log::warn!("{error}; using the space reserved for the metadata log");
            }
            if !Reserve::of_quorum(&self.directory).release_some(&*self.disk)
                && !self.space_wait.as_mut().is_some_and(|it| it.wait(error))
            {
                break;
            }
            written = write(self);
        }
        if let Some(wait) = &mut self.space_wait {
            wait.end();
        }
        if self.is_short.load(Ordering::Acquire) {
            self.keep_space_back();
        }
        written
    }

    fn start_file(&mut self) -> Result<(), StorageError> {
        let path = Segment::path(&self.directory, self.next_number);
        let file = self.disk.open(&path, OpenMode::Truncate)?;
        let synced = self.disk.sync_dir(&self.directory);
        self.poison_on_error(synced)?;
        self.segments.push(Segment::new(self.next_number, file));
        self.next_number = self.next_number.saturating_add(1);
        Ok(())
    }

    /// Reads the available entries in `from..to`, oldest first. Stops after the entry that reaches
    /// `bytes_max`.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Vec<u8>>, StorageError> {
        let from = from.max(self.first_index());
        let mut entries: Vec<Vec<u8>> = Vec::new();
        let mut bytes_read = 0;
        for segment in &self.segments.list {
            let start = segment.frames.partition_point(|frame| frame.end() <= from);
            for frame in segment.frames.iter().skip(start) {
                if frame.first >= to || bytes_read >= bytes_max {
                    return Ok(entries);
                }
                let skip = usize::try_from(from.saturating_sub(frame.first)).unwrap_or(usize::MAX);
                let take = usize::try_from(frame.end().min(to) - frame.first).unwrap_or(usize::MAX);
                for entry in read_frame(segment, frame)?.drain(..).take(take).skip(skip) {
                    if bytes_read >= bytes_max {
                        break;
                    }
                    bytes_read = bytes_read.saturating_add(entry.len());
                    entries.push(entry);
                }
            }
        }
        Ok(entries)
    }

    /// Purges the entries up to and including `index`, which a snapshot covers. Only whole files
    /// are deleted. `stamp` is stored for [`Self::purged_stamp`].
    pub fn purge_to(&mut self, index: u64, stamp: &[u8]) -> Result<(), StorageError> {
        self.check_poisoned()?;
        if index < self.first_index() {
            return Ok(());
        }
        let path = self.directory.join(state_files::PURGED_FILE);
        self.with_reserve(|log| {
            let written = state_files::write(&*log.disk, &path, Kind::Purged, index, stamp);
            log.poison_on_error(written)
        })?;
        self.segments.purged = Some(index);
        self.purged_stamp = Some(stamp.to_vec());
        self.remove_purged_files()
    }

    /// Deletes purged files oldest first, flushing after each, so that a crash leaves no gap.
    fn remove_purged_files(&mut self) -> Result<(), StorageError> {
        while let Some(segment) = self.segments.pop_purged() {
            let path = Segment::path(&self.directory, segment.number);
            let synced = self
                .disk
                .remove_file(&path)
                .and_then(|()| self.disk.sync_dir(&self.directory));
            self.poison_on_error(synced)?;
        }
        Ok(())
    }

    /// Replaces the vote.
    pub fn save_vote(&mut self, vote: &[u8]) -> Result<(), StorageError> {
        self.check_poisoned()?;
        let path = self.directory.join(state_files::VOTE_FILE);
        self.with_reserve(|log| {
            let written = state_files::write(&*log.disk, &path, Kind::Vote, 0, vote);
            log.poison_on_error(written)
        })
    }

    /// Reads the vote. Returns `None` if none has been saved.
    pub fn read_vote(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.directory.join(state_files::VOTE_FILE);
        let vote = state_files::read(&*self.disk, &path, Kind::Vote)?;
        Ok(vote.map(|(_, payload)| payload))
    }

    /// Returns whether this node started empty and has not copied the committed entries yet.
    #[doc(hidden)]
    pub fn is_catching_up(&self) -> Result<bool, StorageError> {
        let path = self.directory.join(state_files::CATCHING_UP_FILE);
        self.disk.exists(&path)
    }

    /// Durably sets or clears the flag that [`Self::is_catching_up`] returns.
    #[doc(hidden)]
    pub fn set_catching_up(&mut self, is_catching_up: bool) -> Result<(), StorageError> {
        let path = self.directory.join(state_files::CATCHING_UP_FILE);
        if is_catching_up {
            return self.with_reserve(|log| log.disk.write_file_atomically(&path, &[]));
        }
        self.disk.remove_file_if_present(&path)?;
        self.disk.sync_dir(&self.directory)
    }

    /// Saves the id of a committed entry.
    #[doc(hidden)]
    pub fn save_committed(&mut self, stamp: &[u8]) -> Result<(), StorageError> {
        let path = self.directory.join(state_files::COMMITTED_FILE);
        self.with_reserve(|log| state_files::write(&*log.disk, &path, Kind::Committed, 0, stamp))
    }

    /// Reads the id stored by [`Self::save_committed`].
    #[doc(hidden)]
    pub fn read_committed(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.directory.join(state_files::COMMITTED_FILE);
        let committed = state_files::read(&*self.disk, &path, Kind::Committed)?;
        Ok(committed.map(|(_, stamp)| stamp))
    }

    /// Saves a snapshot of the state up to `index` and deletes the previous one.
    ///
    /// # Errors
    /// After [`StorageError::OutOfSpace`] the previous snapshot remains and the log stays usable.
    /// Snapshots do not use the reserve: unlike entries and votes, they can be postponed.
    pub fn save_snapshot(&mut self, index: u64, state: &[u8]) -> Result<(), StorageError> {
        self.check_poisoned()?;
        let path = state_files::snapshot_path(&self.directory, index);
        let written = state_files::write(&*self.disk, &path, Kind::Snapshot, index, state);
        self.poison_on_error(written)?;
        match self.snapshot.replace(index) {
            Some(older) if older != index => {
                let path = state_files::snapshot_path(&self.directory, older);
                let removed = self.disk.remove_file(&path);
                self.poison_on_error(removed)
            }
            _ => Ok(()),
        }
    }

    /// Reads the newest snapshot.
    pub fn read_snapshot(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(index) = self.snapshot else {
            return Ok(None);
        };
        let path = state_files::snapshot_path(&self.directory, index);
        let snapshot = state_files::read(&*self.disk, &path, Kind::Snapshot)?;
        Ok(snapshot.map(|(_, payload)| payload))
    }

    /// Poisons the log after a write that may have partly succeeded. A transient error changes
    /// nothing.
    fn poison_on_error<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result {
            self.poisoned |= !error.is_passing();
        }
        result
    }

    fn check_poisoned(&self) -> Result<(), StorageError> {
        if self.poisoned {
            let path = self.directory.clone();
            return Err(StorageError::Poisoned { path });
        }
        Ok(())
    }
}

fn read_frame(segment: &Segment, frame: &FrameLocation) -> Result<Vec<Vec<u8>>, StorageError> {
    let damaged = |detail: String| {
        let path = segment.file.path();
        StorageError::corrupt(path, format!("at position {}: {detail}", frame.position))
    };
    let size = usize::try_from(frame.size)
        .map_err(|_| damaged("the frame does not fit into memory".to_owned()))?;
    let mut bytes = vec![0; size];
    segment.file.read_exact_at(&mut bytes, frame.position)?;
    let parsed = frame::parse(&bytes).map_err(|error| damaged(error.to_string()))?;
    let entries = frame::split_entries(&parsed)
        .ok_or_else(|| damaged("the frame's entry count does not match its payload".to_owned()))?;
    Ok(entries.into_iter().map(<[u8]>::to_vec).collect())
}
