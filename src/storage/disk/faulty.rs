//! A [`Disk`] wrapper that injects failures.
//!
//! A test can limit the free space or fail the n-th call of a kind. For power loss and media
//! corruption, see [`super::MemoryDisk::lose_power`] and [`super::MemoryDisk::flip_bit`]. Clones
//! share their faults.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{DirectoryEntry, Disk, DiskFile, OpenMode, Space};
use crate::StorageError;

/// The kind of a disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// A write to a file.
    Write,
    /// A read from a file.
    Read,
    /// A flush of a file or directory.
    Sync,
    /// A file truncation.
    Truncate,
    /// An operation on a path: open, create, rename, list or remove.
    Name,
}

/// An action that runs once, before the file with this name is opened.
type BeforeOpen = (String, Box<dyn FnOnce() + Send>);

#[derive(Default)]
struct Faults {
    /// Bytes that may still be written.
    space_left: Option<u64>,
    /// The kind of call to fail, and how many such calls succeed first.
    failing: Option<(Call, u64)>,
    broken: bool,
    /// Whether others take all space that is freed, so that not even a longer name fits.
    stays_full: bool,
    /// Whether each file vanishes just before its removal.
    loses_removals: bool,
    before_open: Option<BeforeOpen>,
}

/// A wrapper around another disk that fails calls on demand.
#[derive(Clone)]
pub struct FaultyDisk {
    inner: Arc<dyn Disk>,
    faults: Arc<Mutex<Faults>>,
}

impl fmt::Debug for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyDisk")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

fn lock(faults: &Mutex<Faults>) -> MutexGuard<'_, Faults> {
    // The state is plain counters, so it stays valid after a panic.
    faults.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Faults {
    /// Counts a call and returns the injected error, if any.
    fn admit(&mut self, call: Call, path: &Path) -> Result<(), StorageError> {
        if let Some((kind, left)) = &mut self.failing
            && *kind == call
        {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => self.broken = true,
            }
            if self.broken {
                let error = io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error());
                return Err(StorageError::from_io("use", path, error));
            }
        }
        Ok(())
    }

    /// Consumes space for up to `wanted` bytes and returns how many fit.
    fn take_space(&mut self, wanted: usize) -> usize {
        let Some(left) = &mut self.space_left else {
            return wanted;
        };
        let taken = wanted.min(usize::try_from(*left).unwrap_or(usize::MAX));
        *left -= taken as u64;
        taken
    }

    /// Makes truncated bytes available again.
    fn release_space(&mut self, bytes: u64) {
        if let Some(left) = self.space_left.as_mut().filter(|_| !self.stays_full) {
            *left = left.saturating_add(bytes);
        }
    }
}

impl FaultyDisk {
    /// Wraps `inner` with no faults enabled.
    pub fn new(inner: Arc<dyn Disk>) -> FaultyDisk {
        FaultyDisk {
            inner,
            faults: Arc::default(),
        }
    }

    /// Limits further writes to `bytes`, after which they fail for lack of space. `None` removes
    /// the limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        lock(&self.faults).space_left = bytes;
    }

    /// Lets `calls` more calls of this kind succeed and fails all later ones with EIO.
    pub fn fail_after(&self, call: Call, calls: u64) {
        let mut faults = lock(&self.faults);
        faults.failing = Some((call, calls));
        faults.broken = false;
    }

    /// Fills the disk, and keeps it full whatever is truncated.
    #[cfg(test)]
    pub(crate) fn keep_full(&self) {
        self.limit_space(Some(0));
        lock(&self.faults).stays_full = true;
    }

    /// Lets each removal find that another thread has just removed the file.
    #[cfg(test)]
    pub(crate) fn lose_removals(&self) {
        lock(&self.faults).loses_removals = true;
    }

    /// Runs an action just before a file is next opened, as if another thread had been faster.
    #[cfg(any(test, feature = "test-support"))]
    #[doc(hidden)]
    pub fn before_open(&self, name: String, action: impl FnOnce() + Send + 'static) {
        lock(&self.faults).before_open = Some((name, Box::new(action)));
    }

    /// Clears all faults, including the space limit.
    pub fn repair(&self) {
        *lock(&self.faults) = Faults::default();
    }

    fn named<T>(
        &self,
        path: &Path,
        call: impl FnOnce(&dyn Disk) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        lock(&self.faults).admit(Call::Name, path)?;
        call(&*self.inner)
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(FaultyFile {
            inner: file,
            faults: Arc::clone(&self.faults),
        })
    }
}

impl Disk for FaultyDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.named(path, |disk| disk.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError> {
        self.named(path, |disk| disk.list(path))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let due = lock(&self.faults)
            .before_open
            .take_if(|it| path.ends_with(&it.0));
        if let Some((_, action)) = due {
            action();
        }
        self.named(path, |disk| disk.open(path, mode))
            .map(|file| self.wrap(file))
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        self.named(path, |disk| disk.exists(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        if lock(&self.faults).stays_full && to.as_os_str().len() > from.as_os_str().len() {
            let path = to.to_owned();
            return Err(StorageError::OutOfSpace { path });
        }
        self.named(from, |disk| disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        if lock(&self.faults).loses_removals {
            self.inner.remove_file(path)?;
        }
        self.named(path, |disk| disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.named(path, |disk| disk.remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> Result<(), StorageError> {
        lock(&self.faults).admit(Call::Sync, path)?;
        self.inner.sync_dir(path)
    }

    fn boot_id(&self) -> Option<String> {
        self.inner.boot_id()
    }

    fn can_sync_all(&self) -> bool {
        self.inner.can_sync_all()
    }

    fn sync_all(&self, open: &dyn DiskFile) -> Result<(), StorageError> {
        lock(&self.faults).admit(Call::Sync, open.path())?;
        self.inner.sync_all(open)
    }

    fn space(&self, path: &Path) -> Result<Space, StorageError> {
        let space = self.inner.space(path)?;
        Ok(match lock(&self.faults).space_left {
            Some(free) => Space { free, ..space },
            None => space,
        })
    }

    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        self.named(path, |disk| disk.lock(path))
    }
}

struct FaultyFile {
    inner: Arc<dyn DiskFile>,
    faults: Arc<Mutex<Faults>>,
}

impl fmt::Debug for FaultyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl FaultyFile {
    fn admit(&self, call: Call) -> Result<(), StorageError> {
        lock(&self.faults).admit(call, self.inner.path())
    }
}

impl DiskFile for FaultyFile {
    fn length(&self) -> Result<u64, StorageError> {
        self.inner.length()
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.admit(Call::Read)?;
        self.inner.read_at(buffer, position)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        self.admit(Call::Write)?;
        let wanted = Vec::from_iter(slices.iter().map(|slice| &slice[..])).concat();
        let taken = lock(&self.faults).take_space(wanted.len());
        self.inner
            .write_at(&[IoSlice::new(&wanted[..taken])], position)?;
        if taken < wanted.len() {
            Err(StorageError::OutOfSpace {
                path: self.inner.path().to_owned(),
            })
        } else {
            Ok(())
        }
    }

    fn truncate(&self, length: u64) -> Result<(), StorageError> {
        self.admit(Call::Truncate)?;
        let before = self.inner.length()?;
        self.inner.truncate(length)?;
        lock(&self.faults).release_space(before.saturating_sub(length));
        Ok(())
    }

    fn allocate(&self, position: u64, length: u64) -> Result<(), StorageError> {
        self.inner.allocate(position, length)
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        self.admit(Call::Sync)?;
        self.inner.sync_data()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn path(&self) -> &Path {
        self.inner.path()
    }
}
