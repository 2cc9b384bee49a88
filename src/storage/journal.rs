//! The journal of a log directory, in which one flush makes the small appends of many logs durable.
//!
//! Appends go to their segments as always. Instead of flushing each segment, the journal copies the
//! new bytes into its own file and flushes that. The file has two halves that are filled in turn,
//! and the segments of a half are flushed before it is overwritten. At startup, [`recover`] writes
//! the entries to their segments before any log is opened.
//!
//! Invariant: an entry applies only while its partition directory has the same journal id, and a log
//! gives up that id before it changes any stored byte. A replay can therefore apply any entries in
//! any order, and can be repeated.

mod entry;
mod link;
mod overlay;
mod replay;
mod targets;

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use link::Link;
pub use overlay::Overlay;
pub use replay::{Replay, recover};

use crate::disk::{Attribute, Disk, DiskFile, OpenMode, can_sync_all_of};
use crate::{FlushJob, Flushed, StorageError, log_dir};
use milena_wire::model::Offset;

/// The name of the file in a log directory.
pub const JOURNAL_FILE: &str = "milena-journal";
/// The maximum bytes of one entry. Writing more than this twice costs as much as a flush.
pub const ENTRY_BYTES_MAX: u64 = 128 << 10;
/// The smallest useful size of a journal.
pub const BYTES_MIN: u64 = 4 * PAGE_BYTES;
/// The number of dirty files from which one flush of the whole file system is faster.
pub const FLUSHED_TOGETHER_MIN: usize = 64;
/// Each write starts a new page, so that it never reads or tears the entries before it.
const PAGE_BYTES: u64 = 4096;
const WRITE_BYTES_MAX: u64 = 1 << 20;
const CONSEQUENCE: &str = "if the machine has lost power, recent records may be missing";

/// The segments that have entries, by journal id and base offset.
type Segments = BTreeMap<(u64, Offset), Arc<Link>>;

/// The open file of a journal.
#[derive(Debug, Clone)]
struct JournalFile {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
}

/// The writer of a journal.
#[derive(Debug)]
pub struct Journal {
    file: JournalFile,
    directory: PathBuf,
    half_bytes: u64,
    /// The position of the half that is being filled.
    start: u64,
    /// The bytes of that half that have been written.
    used: u64,
    /// The segments that depend on that half.
    current: Segments,
    /// The segments that depend on the other half. It is not overwritten while there are any.
    previous: Segments,
    buffer: Vec<u8>,
}

/// Flushes the segments that depend on a journal. It runs on any thread, concurrently with writes.
#[derive(Debug)]
pub struct WriteBack {
    file: JournalFile,
    segments: Segments,
}

impl Journal {
    /// Creates a journal of about `bytes`, and marks the directory so that earlier releases refuse
    /// it. Call it only after [`recover`].
    ///
    /// # Errors
    /// Fails if the files cannot be written. The directory then has no journal entries.
    pub fn create(
        disk: Arc<dyn Disk>,
        directory: &Path,
        bytes: u64,
    ) -> Result<Journal, StorageError> {
        debug_assert!(bytes >= BYTES_MIN, "the caller checks the size");
        // An earlier file has no entries: the recovery has emptied it, or its creation has failed.
        let half_bytes = bytes / 2 / PAGE_BYTES * PAGE_BYTES;
        let file = disk.open(&directory.join(JOURNAL_FILE), OpenMode::Truncate)?;
        let created = fill(&*file, 2 * half_bytes)
            .and_then(|()| disk.sync_dir(directory))
            .and_then(|()| log_dir::mark_journal(&*disk, directory, true));
        if let Err(error) = created {
            // The next startup removes whatever remains.
            let _ = remove(&*disk, directory, &*file);
            return Err(error);
        }
        Ok(Journal {
            file: JournalFile { disk, file },
            directory: directory.to_owned(),
            half_bytes,
            start: 0,
            used: 0,
            current: Segments::new(),
            previous: Segments::new(),
            buffer: Vec::new(),
        })
    }

    /// Makes the appends of the first jobs durable with one flush, and returns a result for each job
    /// handled. `None` means that the job must be run instead. The caller resubmits the other jobs.
    ///
    /// # Errors
    /// Fails if the journal cannot be written or flushed. Earlier entries remain durable.
    pub fn write(&mut self, jobs: &[FlushJob]) -> Result<Vec<Option<Flushed>>, StorageError> {
        self.buffer.clear();
        let mut results = Vec::with_capacity(jobs.len());
        for job in jobs {
            let Some(tail) = job.tail().filter(|it| is_beside(it.file, &*self.file.file)) else {
                results.push(None);
                continue;
            };
            let size = self.buffer.len() as u64 + entry::size(&tail);
            let fits = size <= (self.half_bytes - self.used).min(WRITE_BYTES_MAX);
            if !fits && !self.buffer.is_empty() {
                break;
            }
            // The read fails if the log has been truncated since the job was created.
            let is_added =
                (fits || self.switch_half(size)) && entry::encode(&tail, &mut self.buffer).is_ok();
            if is_added {
                self.current
                    .entry((tail.link.id(), tail.segment))
                    .or_insert_with(|| Arc::clone(tail.link));
            }
            results.push(is_added.then_some(tail.done));
        }
        if !self.buffer.is_empty() {
            let length = self.buffer.len().next_multiple_of(PAGE_BYTES as usize);
            self.buffer.resize(length, 0);
            let file = &self.file.file;
            file.write_at(&[IoSlice::new(&self.buffer)], self.start + self.used)?;
            file.sync_data()?;
            self.used += length as u64;
        }
        Ok(results)
    }

    /// Continues in the other half, if no segment depends on it and `size` bytes fit into it.
    fn switch_half(&mut self, size: u64) -> bool {
        let is_possible = self.previous.is_empty() && size <= self.half_bytes;
        if is_possible {
            // Each record of the other half is in a segment that has been flushed since.
            self.previous = std::mem::take(&mut self.current);
            self.start = self.half_bytes - self.start;
            self.used = 0;
        }
        is_possible
    }

    /// Returns the job that frees the other half, unless it is free. Run one at a time, and call
    /// [`Self::written_back`] after it has succeeded.
    pub fn write_back(&self) -> Option<WriteBack> {
        (!self.previous.is_empty()).then(|| WriteBack {
            file: self.file.clone(),
            segments: self.previous.clone(),
        })
    }

    /// Allows the other half to be overwritten.
    pub fn written_back(&mut self) {
        self.previous.clear();
    }

    /// Flushes all segments that depend on the journal, and removes it.
    ///
    /// # Errors
    /// Fails on an I/O error, or if a log has failed to flush. The next startup replays the journal.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.current.append(&mut self.previous);
        let all = WriteBack {
            file: self.file,
            segments: self.current,
        };
        all.run()?;
        remove(&*all.file.disk, &self.directory, &*all.file.file)
    }
}

impl WriteBack {
    /// Flushes the segments, blocking on the device.
    ///
    /// # Errors
    /// Only after [`StorageError::TooManyFiles`] can a retry succeed. After any other error, the
    /// journal may have the only durable copy of some records.
    pub fn run(&self) -> Result<(), StorageError> {
        let JournalFile { disk, file } = &self.file;
        if flushes_together(&**disk, &**file, self.segments.len()) {
            let flushed = disk.sync_all(&**file);
            for link in self.segments.values() {
                link.confirm(flushed.is_ok())?;
            }
            return flushed;
        }
        for ((_, segment), link) in &self.segments {
            match disk.open(&link.segment_path(*segment), OpenMode::Write) {
                // The segment was deleted, or its log was flushed and renamed.
                Err(error) if error.is_not_found() => {}
                opened => {
                    let opened = opened?;
                    link.flush(|| opened.sync_data())?;
                }
            }
        }
        Ok(())
    }
}

fn flushes_together(disk: &dyn Disk, journal: &dyn DiskFile, files: usize) -> bool {
    files >= FLUSHED_TOGETHER_MIN && can_sync_all_of(disk, journal)
}

/// Whether a flush of the journal's file system includes the segment. A partition directory can be
/// a mount point.
fn is_beside(segment: &dyn DiskFile, journal: &dyn DiskFile) -> bool {
    let device = |file: &dyn DiskFile| file.inode().map(|(device, _)| device);
    device(segment) == device(journal)
}

/// Writes zeroes, so that later flushes need neither space nor an update of the inode. A copy-on-write
/// file system needs space for each of them anyway. Without it, the logs flush their own segments.
fn fill(file: &dyn DiskFile, length: u64) -> Result<(), StorageError> {
    let zeroes = vec![0; length.min(WRITE_BYTES_MAX) as usize];
    for position in (0..length).step_by(zeroes.len()) {
        let step = (length - position).min(WRITE_BYTES_MAX) as usize;
        file.write_at(&[IoSlice::new(&zeroes[..step])], position)?;
    }
    Attribute::JournalLength.set(file, length);
    file.sync_data()?;
    // The kernel has cached these writes in large units, which make each small write slower.
    file.evict(0, length);
    Ok(())
}

/// Truncates the journal. The file's attribute has its length, so that other truncations are noticed.
fn shorten(file: &dyn DiskFile, length: u64) -> Result<(), StorageError> {
    Attribute::JournalLength.set(file, length);
    file.truncate(length)?;
    file.sync_data()
}

/// Fails if another program has shortened the journal.
fn check_length(file: &dyn DiskFile) -> Result<(), StorageError> {
    let length = file.length()?;
    match Attribute::JournalLength.get(file) {
        Some(expected) if length < expected => {
            let detail = format!("it has {length} of {expected} bytes; {CONSEQUENCE}");
            Err(StorageError::corrupt(file.path(), detail))
        }
        _ => Ok(()),
    }
}

fn missing_file(directory: &Path) -> StorageError {
    let detail = format!("the file is missing; {CONSEQUENCE}");
    StorageError::corrupt(&directory.join(JOURNAL_FILE), detail)
}

/// Removes a journal on which no segment depends. It is emptied first, because an earlier release
/// may change the logs as soon as the mark is gone, and removing the mark needs space.
fn remove(disk: &dyn Disk, directory: &Path, file: &dyn DiskFile) -> Result<(), StorageError> {
    shorten(file, 0)?;
    remove_empty(disk, directory)
}

fn remove_empty(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    match log_dir::mark_journal(disk, directory, false) {
        Ok(()) => disk.remove_file_if_present(&directory.join(JOURNAL_FILE)),
        Err(error) if error.is_passing() => {
            log::warn!("{error}; earlier releases refuse this directory until its next start");
            Ok(())
        }
        Err(error) => Err(error),
    }
}
