//! The [`Disk`] implementation for the operating system's file system.
//!
//! It uses buffered positional I/O: pwritev(2), pread(2), and fdatasync(2) or, on macOS,
//! `F_FULLFSYNC`. Files are not memory-mapped, so a bad sector causes an error instead of a signal.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use milena_platform::file as platform;
use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr, fstat, statvfs};
use rustix::io::{Errno, pwritev};

use super::recent_writes::RecentWrites;
use super::{DirectoryEntry, Disk, DiskFile, OpenMode, Space, directory_lock};
use crate::StorageError;
use milena_wire::model::Timestamp;

/// The distance between two bytes probed to estimate whether a range is in the page cache.
const CACHE_PROBE_STEP: usize = 128 << 10;
/// The name of the extended attribute, whichever [meaning](super::Attribute) it has.
const ATTRIBUTE: &str = "user.milena.checksum";

/// The local file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemDisk;

fn with_context<T>(
    operation: &'static str,
    path: &Path,
    result: io::Result<T>,
) -> Result<T, StorageError> {
    result.map_err(|error| StorageError::from_io(operation, path, error))
}

fn open(path: &Path, mode: OpenMode) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true);
    match mode {
        OpenMode::Read => {}
        OpenMode::Write => {
            options.write(true);
        }
        OpenMode::Create => {
            options.write(true).create(true).truncate(false);
        }
        OpenMode::Truncate => {
            options.write(true).create(true).truncate(true);
        }
    }
    options.open(path)
}

fn timestamp(time: SystemTime) -> Option<Timestamp> {
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    Some(Timestamp(i64::try_from(since.as_millis()).ok()?))
}

fn to_entry(name: String, metadata: &fs::Metadata) -> DirectoryEntry {
    let is_file = metadata.is_file();
    DirectoryEntry {
        name,
        is_directory: metadata.is_dir(),
        is_file,
        length: if is_file { metadata.len() } else { 0 },
        modified: metadata.modified().ok().and_then(timestamp),
    }
}

impl SystemDisk {
    fn entry(entry: &fs::DirEntry) -> io::Result<Option<DirectoryEntry>> {
        let name = match entry.file_name().into_string() {
            Ok(name) => name,
            Err(name) => {
                return Ok(Some(DirectoryEntry {
                    name: name.to_string_lossy().into_owned(),
                    is_directory: false,
                    is_file: false,
                    length: 0,
                    modified: None,
                }));
            }
        };
        match entry.metadata() {
            Ok(metadata) => Ok(Some(to_entry(name, &metadata))),
            // The entry was deleted between readdir and stat.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Disk for SystemDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        with_context("make directory", path, fs::create_dir_all(path))
    }

    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError> {
        let mut entries = Vec::new();
        for entry in with_context("list", path, fs::read_dir(path))? {
            let entry = with_context("list", path, entry)?;
            entries.extend(with_context("list", path, Self::entry(&entry))?);
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn visit(&self, path: &Path, visit: &mut dyn FnMut(&str, bool)) -> Result<(), StorageError> {
        for entry in with_context("list", path, fs::read_dir(path))? {
            let entry = with_context("list", path, entry)?;
            let kind = match entry.file_type() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                kind => with_context("list", path, kind)?,
            };
            if let Some(name) = entry.file_name().to_str()
                && (kind.is_file() || kind.is_dir())
            {
                visit(name, kind.is_dir());
            }
        }
        Ok(())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let file = with_context("open", path, open(path, mode))?;
        Ok(SystemFile::shared(file, path))
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        with_context("stat", path, path.try_exists())
    }

    fn look(&self, path: &Path) -> Result<Option<DirectoryEntry>, StorageError> {
        let name = path.file_name().and_then(|name| name.to_str());
        match fs::symlink_metadata(path) {
            Ok(metadata) => Ok(name.map(|name| to_entry(name.to_owned(), &metadata))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => with_context("stat", path, Err(error)),
        }
    }

    fn leads_to(&self, path: &Path, open: &dyn DiskFile) -> Result<bool, StorageError> {
        let named = match fs::metadata(path) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                return Ok(false);
            }
            named => with_context("stat", path, named)?,
        };
        let is_same = open.inode() == Some((named.dev(), named.ino()));
        let Some(descriptor) = open.descriptor().filter(|_| !is_same) else {
            return Ok(true);
        };
        // Some network file systems change inode numbers, so a mismatch alone proves nothing. If
        // the open file also has no links left, the file at `path` is a replacement.
        let written = with_context("stat", path, fstat(descriptor).map_err(Into::into))?;
        Ok(written.st_nlink > 0)
    }

    fn keep_from_others(&self, path: &Path) -> Result<(), StorageError> {
        const OTHERS: u32 = 0o007;
        let mode = with_context("stat", path, fs::metadata(path))?
            .permissions()
            .mode();
        if mode & OTHERS == 0 {
            return Ok(());
        }
        let restricted = fs::Permissions::from_mode(mode & !OTHERS);
        with_context(
            "change the mode of",
            path,
            fs::set_permissions(path, restricted),
        )
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        with_context("rename", from, fs::rename(from, to))
    }

    fn rename_if_absent(&self, from: &Path, to: &Path) -> Result<bool, StorageError> {
        match fs::hard_link(from, to) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(false),
            linked => {
                with_context("link", to, linked)?;
                self.remove_file_if_present(from).map(|()| true)
            }
        }
    }

    fn link(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        match fs::hard_link(from, to) {
            Ok(()) => self.open(to, OpenMode::Write)?.sync_data(),
            // Some file systems have no hard links.
            Err(_) => super::copy_tail(self, from, 0, to),
        }
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        with_context("remove", path, fs::remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        with_context("remove", path, fs::remove_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> Result<(), StorageError> {
        let directory = with_context("open", path, File::open(path))?;
        with_context("flush", path, directory.sync_all())
    }

    fn boot_id(&self) -> Option<String> {
        platform::boot_id()
    }

    fn can_sync_all(&self) -> bool {
        platform::can_sync_file_system()
    }

    fn sync_all(&self, open: &dyn DiskFile) -> Result<(), StorageError> {
        let flushed = match open.descriptor() {
            Some(descriptor) => platform::sync_file_system(descriptor),
            None => Err(Errno::BADF.into()),
        };
        with_context("sync the file system of", open.path(), flushed)
    }

    fn space(&self, path: &Path) -> Result<Space, StorageError> {
        let stats = with_context(
            "get the free space of",
            path,
            statvfs(path).map_err(Into::into),
        )?;
        Ok(Space {
            free: stats.f_bavail.saturating_mul(stats.f_frsize),
            total: stats.f_blocks.saturating_mul(stats.f_frsize),
        })
    }

    fn inodes(&self, path: &Path) -> Option<Space> {
        let stats = statvfs(path).ok().filter(|stats| stats.f_files > 0)?;
        Some(Space {
            free: stats.f_favail,
            total: stats.f_files,
        })
    }

    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        let file = with_context("open", path, open(path, OpenMode::Create))?;
        let is_locked = with_context("lock", path, directory_lock::try_lock(&file))?;
        Ok(is_locked.then(|| SystemFile::shared(file, path)))
    }
}

/// An operating system file, closed when its last handle is dropped.
#[derive(Debug)]
struct SystemFile {
    file: File,
    path: PathBuf,
    recent_writes: RecentWrites,
    inode: OnceLock<Option<(u64, u64)>>,
    /// Whether the attribute may have been set since the last flush, also through an earlier handle.
    /// fdatasync(2) need not write it.
    has_new_attribute: AtomicBool,
}

/// Returns the positions to probe to estimate whether a range is in the page cache.
fn probes(position: u64, length: usize) -> impl Iterator<Item = u64> {
    let end = position.saturating_add(length as u64);
    (position..end)
        .step_by(CACHE_PROBE_STEP)
        .chain([end.saturating_sub(1)])
}

impl SystemFile {
    fn shared(file: File, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(SystemFile {
            file,
            path: path.to_owned(),
            recent_writes: RecentWrites::default(),
            inode: OnceLock::new(),
            has_new_attribute: AtomicBool::new(true),
        })
    }

    fn with_context<T>(
        &self,
        operation: &'static str,
        result: io::Result<T>,
    ) -> Result<T, StorageError> {
        with_context(operation, &self.path, result)
    }

    /// Completes a short vectored write. This is rare, so one call per slice is acceptable.
    fn write_rest(
        &self,
        slices: &[IoSlice<'_>],
        mut written: usize,
        mut position: u64,
    ) -> io::Result<()> {
        for slice in slices {
            let skipped = written.min(slice.len());
            written -= skipped;
            position += skipped as u64;
            let rest = &slice[skipped..];
            self.file.write_all_at(rest, position)?;
            position += rest.len() as u64;
        }
        Ok(())
    }
}

impl DiskFile for SystemFile {
    fn length(&self) -> Result<u64, StorageError> {
        self.with_context("get the size of", self.file.metadata())
            .map(|metadata| metadata.len())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let mut filled = 0;
        while filled < buffer.len() {
            let result = self
                .file
                .read_at(&mut buffer[filled..], position + filled as u64);
            match result {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return self.with_context("read", Err(error)),
            }
        }
        Ok(filled)
    }

    /// Probes one byte per 128 KiB, the granularity of read-ahead.
    fn is_cached(&self, position: u64, length: usize) -> bool {
        probes(position, length).all(|at| {
            platform::is_cached(&self.file, at).unwrap_or_else(|| self.recent_writes.contain(at))
        })
    }

    fn attribute(&self) -> Option<u64> {
        let mut value = [0; 8];
        let length = fgetxattr(&self.file, ATTRIBUTE, &mut value[..]).ok()?;
        (length == value.len()).then_some(u64::from_be_bytes(value))
    }

    fn set_attribute(&self, value: u64) {
        let value = value.to_be_bytes();
        if fsetxattr(&self.file, ATTRIBUTE, &value, XattrFlags::empty()).is_err() {
            // An earlier value would make the file look damaged.
            let _ = fremovexattr(&self.file, ATTRIBUTE);
        }
        self.has_new_attribute.store(true, Ordering::Release);
    }

    fn inode(&self) -> Option<(u64, u64)> {
        let read = || self.file.metadata().ok().map(|it| (it.dev(), it.ino()));
        *self.inode.get_or_init(read)
    }

    fn load(&self, position: u64, length: usize) -> bool {
        platform::load(&self.file, position, length)
    }

    fn read_aside(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        platform::disable_read_ahead(&self.file);
        let is_unused = |at| platform::is_cached(&self.file, at) == Some(false);
        let was_unused = probes(position, buffer.len()).all(is_unused);
        let read = self.read_at(buffer, position)?;
        if was_unused {
            self.evict(position, read as u64);
        }
        Ok(read)
    }

    fn evict(&self, position: u64, length: u64) {
        if let Some(length) = NonZeroU64::new(length) {
            platform::evict(&self.file, position, length);
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let total: usize = slices.iter().map(|slice| slice.len()).sum();
        self.recent_writes.record(position, total);
        let written = loop {
            match pwritev(&self.file, slices, position) {
                Ok(written) => break written,
                Err(Errno::INTR) => {}
                Err(error) => return self.with_context("write", Err(error.into())),
            }
        };
        if written == total {
            return Ok(());
        }
        self.with_context("write", self.write_rest(slices, written, position))
    }

    fn truncate(&self, length: u64) -> Result<(), StorageError> {
        self.with_context("truncate", self.file.set_len(length))
    }

    fn allocate(&self, position: u64, length: u64) -> Result<(), StorageError> {
        match platform::preallocate(&self.file, position, length) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
                self.with_context("allocate", Err(error))
            }
            // Unsupported, or out of space. A later write reports the latter if it matters.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        let flushed = if self.has_new_attribute.swap(false, Ordering::AcqRel) {
            self.file.sync_all()
        } else {
            self.file.sync_data()
        };
        self.with_context("flush", flushed)
    }

    fn set_modified(&self, modified: Timestamp) -> Result<(), StorageError> {
        let Some(time) = u64::try_from(modified.0)
            .ok()
            .and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)))
        else {
            return Ok(());
        };
        self.with_context("set the time of", self.file.set_modified(time))
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectored_write_can_be_read_back_and_truncated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let file = SystemDisk.open(&path, OpenMode::Create).unwrap();
        file.allocate(0, 1 << 20).unwrap();
        file.write_at(&[IoSlice::new(b"head"), IoSlice::new(b"body")], 2)
            .unwrap();
        assert_eq!(file.length().unwrap(), 10);
        let mut buffer = [0; 16];
        assert_eq!(file.read_at(&mut buffer, 2).unwrap(), 8);
        assert_eq!(&buffer[..8], b"headbody");
        assert!(file.read_exact_at(&mut buffer, 0).is_err());
        file.truncate(6).unwrap();
        assert_eq!(SystemDisk.list(directory.path()).unwrap()[0].length, 6);
    }

    #[test]
    fn write_file_atomically_replaces_the_whole_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("checkpoint");
        SystemDisk.write_file_atomically(&path, b"old").unwrap();
        SystemDisk.write_file_atomically(&path, b"new one").unwrap();
        assert_eq!(SystemDisk.read_file(&path, 100).unwrap(), b"new one");
        assert!(SystemDisk.read_file(&path, 3).is_err());
        assert_eq!(SystemDisk.list(directory.path()).unwrap().len(), 1);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_file_system_of_unknown_kind_is_not_flushed_as_a_whole() {
        let file = SystemDisk.open(Path::new("/proc/version"), OpenMode::Read);
        assert!(!crate::disk::can_sync_all_of(&SystemDisk, &*file.unwrap()));
    }

    #[test]
    fn missing_file_is_reported_as_not_found() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        let error = SystemDisk.open(&missing, OpenMode::Read).unwrap_err();
        assert!(error.is_not_found());
        assert!(!SystemDisk.exists(&missing).unwrap());
    }

    #[test]
    fn lock_is_exclusive_until_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(".lock");
        let held = SystemDisk.lock(&path).unwrap();
        assert!(held.is_some());
        assert!(SystemDisk.lock(&path).unwrap().is_none());
        drop(held);
        assert!(SystemDisk.lock(&path).unwrap().is_some());
    }
}
