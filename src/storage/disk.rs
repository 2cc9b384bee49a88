//! The file system abstraction. All storage code reads and writes through [`Disk`].
//!
//! [`SystemDisk`] uses the operating system, [`MemoryDisk`] keeps files in memory, and
//! [`FaultyDisk`] injects errors into either. Every error is a classified [`StorageError`] that
//! names its file.

mod attribute;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod counting;
mod directory_lock;
mod faulty;
mod memory;
mod mounted;
mod recent_writes;
#[cfg(any(test, feature = "simulation"))]
#[doc(hidden)]
pub mod seeded;
mod system;

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use attribute::Attribute;
pub use faulty::{Call, FaultyDisk};
pub use memory::MemoryDisk;
pub use mounted::MountedDisk;
pub use system::SystemDisk;

use super::StorageError;
use milena_wire::codec::digest;
use milena_wire::model::Timestamp;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Opens a file for reading and writing, creating it if necessary.
    Create,
    /// Like [`OpenMode::Create`], but also discards existing content.
    Truncate,
}

/// Copies the bytes of a file from `position` on into a new file, and flushes that.
pub(crate) fn copy_tail(
    disk: &(impl Disk + ?Sized),
    from: &Path,
    position: u64,
    to: &Path,
) -> Result<(), StorageError> {
    const CHUNK_BYTES: usize = 256 << 10;
    let source = disk.open(from, OpenMode::Read)?;
    let target = disk.open(to, OpenMode::Truncate)?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut copied = 0;
    loop {
        let length = source.read_at(&mut buffer, position + copied)?;
        if length == 0 {
            return target.sync_data();
        }
        target.write_at(&[IoSlice::new(&buffer[..length])], copied)?;
        copied += length as u64;
    }
}

/// Returns whether [`Disk::sync_all`] can be trusted for the file system that contains `open`. If not,
/// each file must be flushed by itself.
#[doc(hidden)]
pub fn can_sync_all_of(disk: &dyn Disk, open: &dyn DiskFile) -> bool {
    let descriptor = open.descriptor();
    disk.can_sync_all() && descriptor.is_none_or(milena_platform::file::honours_sync_file_system)
}

/// Reads an open file like [`Disk::read_file`].
pub(crate) fn read_whole(file: &dyn DiskFile, length_max: usize) -> Result<Vec<u8>, StorageError> {
    let length = usize::try_from(file.length()?).unwrap_or(usize::MAX);
    if length > length_max {
        return Err(StorageError::corrupt(
            file.path(),
            format!("its size of {length} bytes exceeds the limit of {length_max}"),
        ));
    }
    let mut bytes = vec![0; length];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Writes the content of an empty file, with the checksum that `checked_file` verifies.
pub(crate) fn write_whole(file: &dyn DiskFile, bytes: &[u8]) -> Result<(), StorageError> {
    file.write_at(&[IoSlice::new(bytes)], 0)?;
    Attribute::Checksum.set(file, digest(bytes));
    Ok(())
}

/// An entry of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The file name. Milena creates only UTF-8 names, so any other name is converted lossily and
    /// reported as neither a file nor a directory.
    pub name: String,
    /// Whether the entry is a directory. Symbolic links are not followed.
    pub is_directory: bool,
    /// Whether the entry is a regular file, as opposed to a symbolic link, pipe, socket or device.
    pub is_file: bool,
    /// The file size in bytes, or zero if the entry is not a regular file.
    pub length: u64,
    /// The modification time, if the disk records one.
    pub modified: Option<Timestamp>,
}

/// The path-based operations of a file system.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Creates a directory and any missing parents. Succeeds if it already exists.
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError>;

    /// Lists a directory, sorted by name.
    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError>;

    /// Passes the name of each file and subdirectory to `visit`, with whether it is a directory. The
    /// order is arbitrary, so that a large directory need not be in memory.
    fn visit(&self, path: &Path, visit: &mut dyn FnMut(&str, bool)) -> Result<(), StorageError> {
        let entries = self.list(path)?;
        for entry in entries.iter().filter(|it| it.is_file || it.is_directory) {
            visit(&entry.name, entry.is_directory);
        }
        Ok(())
    }

    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError>;

    /// Returns whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> Result<bool, StorageError>;

    /// Returns the metadata of `path`, or `None` if it does not exist.
    fn look(&self, path: &Path) -> Result<Option<DirectoryEntry>, StorageError> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(None);
        };
        match self.list(parent) {
            Ok(entries) => Ok(entries
                .into_iter()
                .find(|entry| name.to_str() == Some(&entry.name))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether `path` still refers to the open file. It does not if the file or a parent
    /// directory was deleted or renamed, or if the file system was unmounted.
    fn leads_to(&self, path: &Path, _open: &dyn DiskFile) -> Result<bool, StorageError> {
        self.exists(path)
    }

    /// Removes all permissions for others (`chmod o-rwx`). Does nothing on a disk without
    /// permissions.
    fn keep_from_others(&self, _path: &Path) -> Result<(), StorageError> {
        Ok(())
    }

    /// Renames a file or directory, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError>;

    /// Renames a file unless `to` exists, and returns whether it did. The default is not atomic, which
    /// suffices for a disk that only one process uses.
    #[doc(hidden)]
    fn rename_if_absent(&self, from: &Path, to: &Path) -> Result<bool, StorageError> {
        if self.exists(to)? {
            return Ok(false);
        }
        self.rename(from, to).map(|()| true)
    }

    /// Gives a file that is no longer written a second name, and flushes its content. The default
    /// copies the file.
    fn link(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        copy_tail(self, from, 0, to)
    }

    /// Removes a file.
    fn remove_file(&self, path: &Path) -> Result<(), StorageError>;

    /// Removes a file, unless it is already gone.
    fn remove_file_if_present(&self, path: &Path) -> Result<(), StorageError> {
        match self.remove_file(path) {
            Err(error) if error.is_not_found() => Ok(()),
            removed => removed,
        }
    }

    /// Removes a directory recursively.
    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError>;

    /// Flushes a directory, so that its entries survive a power loss.
    fn sync_dir(&self, path: &Path) -> Result<(), StorageError>;

    /// Returns whether [`Self::sync_all`] is supported.
    fn can_sync_all(&self) -> bool {
        false
    }

    /// Flushes all data and directory entries of the file system that contains `open`. Write-back
    /// errors are reported if they occurred while that file was open.
    fn sync_all(&self, open: &dyn DiskFile) -> Result<(), StorageError> {
        let unsupported = io::ErrorKind::Unsupported.into();
        Err(StorageError::from_io(
            "sync the file system of",
            open.path(),
            unsupported,
        ))
    }

    /// Returns an id that changes whenever the machine may have lost unflushed writes, or `None` if
    /// there is no such id.
    fn boot_id(&self) -> Option<String> {
        None
    }

    /// Returns whether operations can block on a device. A disk that never blocks needs no disk
    /// threads.
    fn waits(&self) -> bool {
        true
    }

    /// Returns the free and total space of the file system that contains `path`.
    fn space(&self, path: &Path) -> Result<Space, StorageError>;

    /// Returns the free and total number of inodes, if the file system limits them.
    #[doc(hidden)]
    fn inodes(&self, _path: &Path) -> Option<Space> {
        None
    }

    /// Locks a file exclusively, creating it if necessary. The lock is held until the returned
    /// handle is dropped. Returns `None` if another process holds it.
    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError>;

    /// Reads a whole file. A file longer than `length_max` bytes is reported as corrupt.
    fn read_file(&self, path: &Path, length_max: usize) -> Result<Vec<u8>, StorageError> {
        read_whole(&*self.open(path, OpenMode::Read)?, length_max)
    }

    /// Replaces a small file atomically: writes and flushes a temporary file, renames it, and
    /// flushes the directory. After a crash the file has either its old or its new content.
    fn write_file_atomically(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let temporary = Path::new(&temporary);
        let file = self.open(temporary, OpenMode::Truncate)?;
        write_whole(&*file, bytes)?;
        file.sync_data()?;
        drop(file);
        self.rename(temporary, path)?;
        match path.parent() {
            Some(parent) => self.sync_dir(parent),
            None => Ok(()),
        }
    }
}

/// The capacity of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The space available to an unprivileged user.
    pub free: u64,
    /// The size of the file system.
    pub total: u64,
}

/// An open file. All I/O is positional, so any number of readers can share a handle with the single
/// writer.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Returns the file size in bytes.
    fn length(&self) -> Result<u64, StorageError>;

    /// Reads from `position` until the buffer is full or the file ends; returns the bytes read.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError>;

    /// Like [`Self::read_at`], but without read-ahead and without adding to the page cache. Meant
    /// for background scans of cold data. The read-ahead setting sticks to the handle, so the
    /// handle must not be shared.
    fn read_aside(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.read_at(buffer, position)
    }

    /// Writes the slices consecutively at `position`. After an error, any part of them may have
    /// been written.
    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError>;

    /// Truncates the file to `length` bytes or extends it with zeroes, and releases any blocks
    /// preallocated beyond that.
    fn truncate(&self, length: u64) -> Result<(), StorageError>;

    /// Preallocates blocks for a range without changing the file size. This is a hint: it is not an
    /// error if the file system cannot allocate them.
    fn allocate(&self, position: u64, length: u64) -> Result<(), StorageError>;

    /// Flushes the file, so that all previous writes survive a power loss.
    fn sync_data(&self) -> Result<(), StorageError>;

    /// Sets the modification time, for a file that replaces an older one. Does nothing if the file
    /// system does not record times.
    fn set_modified(&self, _modified: Timestamp) -> Result<(), StorageError> {
        Ok(())
    }

    /// Estimates whether the range is in the page cache, without reading it. Returns `true` if that
    /// cannot be determined.
    fn is_cached(&self, _position: u64, _length: usize) -> bool {
        true
    }

    /// Loads a range into the page cache without copying it. Returns `false` if the range must be
    /// read instead.
    fn load(&self, _position: u64, _length: usize) -> bool {
        false
    }

    /// Accesses a range a second time after a read, so that it stays in the page cache until it is
    /// sent. Linux first evicts the pages that were accessed only once, so it would otherwise keep
    /// the ranges that have been sent, and evict those that wait.
    #[doc(hidden)]
    fn keep_cached(&self, position: u64, length: usize) {
        self.load(position, length);
    }

    /// Advises the system to drop the flushed pages of a range from the page cache.
    fn evict(&self, _position: u64, _length: u64) {}

    /// Returns the range without copying, if the file is in memory and the range is contiguous.
    fn share_at(&self, _position: u64, _length: usize) -> Option<Bytes> {
        None
    }

    /// Returns the value of [`Self::set_attribute`], if the file system has kept one.
    #[doc(hidden)]
    fn attribute(&self) -> Option<u64> {
        None
    }

    /// Attaches a number to the file, outside its content, if the file system can. The number is durable
    /// after the next [`Self::sync_data`] of this handle. A flush through another one may omit it.
    #[doc(hidden)]
    fn set_attribute(&self, _value: u64) {}

    /// Returns the device and inode numbers that the file had at the first call, if it has any.
    #[doc(hidden)]
    fn inode(&self) -> Option<(u64, u64)> {
        None
    }

    /// Returns the file descriptor for sendfile(2), or `None` for an in-memory file.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;

    /// Fills `buffer` from `position`. A file that is too short is reported as corrupt.
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> Result<(), StorageError> {
        let read = self.read_at(buffer, position)?;
        if read == buffer.len() {
            return Ok(());
        }
        Err(StorageError::corrupt(
            self.path(),
            format!("ends after {read} of {} bytes at {position}", buffer.len()),
        ))
    }

    /// Returns the path at the time of opening, for messages. The file may have been renamed since.
    fn path(&self) -> &Path;
}
