//! An in-memory [`Disk`] that tracks which data would survive a power loss.
//!
//! Used by tests and by in-memory brokers. Each file has two images that share their bytes: the
//! visible content and the flushed content. [`MemoryDisk::lose_power`] reverts to the flushed
//! image. A [`MemoryDisk::volatile`] disk keeps only the visible one. No lock is held while bytes
//! are copied to a reader.

mod content;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Bound;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{DirectoryEntry, Disk, DiskFile, OpenMode, Space};
use crate::StorageError;
use content::Content;

/// The visible and the flushed content of a file.
#[derive(Debug, Default, Clone)]
struct Images {
    visible: Content,
    flushed: Content,
}

/// A file's content, shared by its directory entry and its open handles.
type Inode = Arc<Mutex<Images>>;

/// The target of a path.
#[derive(Debug, Clone)]
enum Node {
    Directory,
    File(Inode),
}

#[derive(Debug, Default)]
struct Namespace {
    visible: BTreeMap<PathBuf, Node>,
    flushed: BTreeMap<PathBuf, Node>,
    /// Directory renames (from, to) whose parent has not been flushed yet. Flushing the parent also
    /// moves the flushed entries inside them to the new path.
    renamed: Vec<(PathBuf, PathBuf)>,
    locks: BTreeMap<PathBuf, std::sync::Weak<MemoryFile>>,
}

impl Namespace {
    /// Returns all descendants of a directory, sorted by path.
    fn below<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = (&'a PathBuf, &'a Node)> {
        self.visible
            .range::<Path, _>((Bound::Excluded(path), Bound::Unbounded))
            .take_while(move |(name, _)| name.starts_with(path))
    }
}

/// An in-memory file system. Clones share the same files.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    names: Arc<Mutex<Namespace>>,
    volatile: bool,
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = lock(&self.names);
        f.debug_struct("MemoryDisk")
            .field("names", &names.visible.len())
            .finish()
    }
}

/// Locks `mutex`, ignoring poisoning: a panic cannot leave the data inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn not_found(path: &Path) -> StorageError {
    StorageError::NotFound {
        path: path.to_owned(),
    }
}

fn io_error(operation: &'static str, path: &Path, kind: io::ErrorKind) -> StorageError {
    StorageError::from_io(operation, path, kind.into())
}

impl MemoryDisk {
    /// Creates an empty disk that tracks flushed data.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// Creates an empty disk that does not track flushed data, because a power loss discards
    /// everything. Its operations never block.
    pub fn volatile() -> MemoryDisk {
        MemoryDisk {
            volatile: true,
            ..MemoryDisk::default()
        }
    }

    /// Simulates a power loss by reverting to the flushed state.
    ///
    /// For each file with an unflushed tail, `kept(path, tail_length)` returns how many of those
    /// bytes survive, which produces torn writes. A file whose directory entry was never flushed
    /// survives if any of its tail does, because real file systems write back in any order.
    pub fn lose_power(&self, kept: &mut dyn FnMut(&Path, usize) -> usize) {
        let mut names = lock(&self.names);
        let mut survivors = names.flushed.clone();
        for (path, node) in &names.visible {
            match node {
                Node::Directory => {
                    survivors.insert(path.clone(), Node::Directory);
                }
                Node::File(inode) => {
                    let survived = drop_unflushed(path, inode, kept);
                    if survived {
                        survivors.insert(path.clone(), node.clone());
                    }
                }
            }
        }
        for node in survivors.values() {
            if let Node::File(inode) = node {
                let mut content = lock(inode);
                content.visible = content.flushed.clone();
            }
        }
        names.flushed.clone_from(&survivors);
        names.visible = survivors;
        names.renamed.clear();
    }

    /// Flips one bit of a file to simulate media corruption.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub fn flip_bit(&self, path: &Path, position: usize, bit: u8) -> Result<(), StorageError> {
        let inode = self.inode(path)?;
        let mut images = lock(&inode);
        let Images { visible, flushed } = &mut *images;
        for content in [visible, flushed] {
            if let [byte] = *content.piece_at(position, 1) {
                content.write(&[IoSlice::new(&[byte ^ (1 << (bit & 7))])], position);
            }
        }
        Ok(())
    }

    fn inode(&self, path: &Path) -> Result<Inode, StorageError> {
        match lock(&self.names).visible.get(path) {
            Some(Node::File(inode)) => Ok(Arc::clone(inode)),
            _ => Err(not_found(path)),
        }
    }

    fn handle(&self, inode: &Inode, path: &Path) -> Arc<MemoryFile> {
        Arc::new(MemoryFile {
            images: Arc::clone(inode),
            volatile: self.volatile,
            path: path.to_owned(),
        })
    }
}

/// Extends the flushed image by the part of the unflushed tail that `kept` selects. Returns whether
/// any unflushed byte survived.
fn drop_unflushed(path: &Path, inode: &Inode, kept: &mut dyn FnMut(&Path, usize) -> usize) -> bool {
    let mut images = lock(inode);
    let Images { visible, flushed } = &mut *images;
    let common = flushed.length().min(visible.length());
    let appended = visible.length() - common;
    if appended == 0 {
        return false;
    }
    let survived = kept(path, appended).min(appended);
    flushed.resize(common);
    flushed.append_from(visible, common, survived);
    survived > 0
}

impl Disk for MemoryDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        for ancestor in path.ancestors() {
            if let Some(Node::File(_)) = names.visible.get(ancestor) {
                return Err(io_error(
                    "make directory",
                    path,
                    io::ErrorKind::AlreadyExists,
                ));
            }
            names.visible.insert(ancestor.to_owned(), Node::Directory);
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError> {
        let names = lock(&self.names);
        if !matches!(names.visible.get(path), Some(Node::Directory)) {
            return Err(not_found(path));
        }
        let mut entries = Vec::new();
        for (child, node) in names.below(path) {
            if child.parent() != Some(path) {
                continue;
            }
            let Some(name) = child.file_name().and_then(|name| name.to_str()) else {
                continue;
            };
            entries.push(DirectoryEntry {
                name: name.to_owned(),
                is_directory: matches!(node, Node::Directory),
                is_file: matches!(node, Node::File(_)),
                length: match node {
                    Node::Directory => 0,
                    Node::File(inode) => lock(inode).visible.length() as u64,
                },
                modified: None,
            });
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let mut names = lock(&self.names);
        let existing = match names.visible.get(path) {
            Some(Node::Directory) => {
                return Err(io_error("open", path, io::ErrorKind::IsADirectory));
            }
            Some(Node::File(inode)) => Some(Arc::clone(inode)),
            None => None,
        };
        let inode = match (existing, mode) {
            (Some(inode), OpenMode::Truncate) => {
                lock(&inode).visible.resize(0);
                inode
            }
            (Some(inode), _) => inode,
            (None, OpenMode::Read | OpenMode::Write) => return Err(not_found(path)),
            (None, OpenMode::Create | OpenMode::Truncate) => {
                let parent = path.parent().unwrap_or(Path::new(""));
                if parent != Path::new("")
                    && !matches!(names.visible.get(parent), Some(Node::Directory))
                {
                    return Err(not_found(path));
                }
                let inode = Inode::default();
                names
                    .visible
                    .insert(path.to_owned(), Node::File(Arc::clone(&inode)));
                inode
            }
        };
        Ok(self.handle(&inode, path))
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        Ok(lock(&self.names).visible.contains_key(path))
    }

    fn look(&self, path: &Path) -> Result<Option<DirectoryEntry>, StorageError> {
        let names = lock(&self.names);
        let name = path.file_name().and_then(|name| name.to_str());
        let (Some(node), Some(name)) = (names.visible.get(path), name) else {
            return Ok(None);
        };
        Ok(Some(DirectoryEntry {
            name: name.to_owned(),
            is_directory: matches!(node, Node::Directory),
            is_file: matches!(node, Node::File(_)),
            length: match node {
                Node::Directory => 0,
                Node::File(inode) => lock(inode).visible.length() as u64,
            },
            modified: None,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        let itself = names.visible.contains_key(from).then(|| from.to_owned());
        if matches!(names.visible.get(from), Some(Node::Directory)) {
            names.renamed.push((from.to_owned(), to.to_owned()));
        }
        let below = names.below(from).map(|(name, _)| name.clone());
        let moved: Vec<PathBuf> = itself.into_iter().chain(below).collect();
        if moved.is_empty() {
            return Err(not_found(from));
        }
        for old in moved {
            let Ok(rest) = old.strip_prefix(from) else {
                continue;
            };
            let new = if rest.as_os_str().is_empty() {
                to.to_owned()
            } else {
                to.join(rest)
            };
            if let Some(node) = names.visible.remove(&old) {
                names.visible.insert(new, node);
            }
        }
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        match names.visible.get(path) {
            Some(Node::File(_)) => {
                names.visible.remove(path);
                Ok(())
            }
            _ => Err(not_found(path)),
        }
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        let below: Vec<PathBuf> = names.below(path).map(|(name, _)| name.clone()).collect();
        let itself = names.visible.remove(path);
        for name in &below {
            names.visible.remove(name);
        }
        if itself.is_none() && below.is_empty() {
            return Err(not_found(path));
        }
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        if !matches!(names.visible.get(path), Some(Node::Directory)) {
            return Err(not_found(path));
        }
        if self.volatile {
            return Ok(());
        }
        let inside = |name: &Path| name.parent() == Some(path);
        let renamed: Vec<(PathBuf, PathBuf)> =
            names.renamed.extract_if(.., |(_, to)| inside(to)).collect();
        for (from, to) in renamed {
            let below: Vec<PathBuf> = names
                .flushed
                .keys()
                .filter(|name| name.starts_with(&from))
                .cloned()
                .collect();
            for name in below {
                if let Some(node) = names.flushed.remove(&name)
                    && let Ok(rest) = name.strip_prefix(&from)
                {
                    names.flushed.insert(to.join(rest), node);
                }
            }
        }
        names.flushed.retain(|name, _| !inside(name));
        let mut current: BTreeMap<PathBuf, Node> = names
            .visible
            .iter()
            .filter(|(name, _)| inside(name))
            .map(|(name, node)| (name.clone(), node.clone()))
            .collect();
        // Merging takes far fewer comparisons of paths than inserting each entry.
        names.flushed.append(&mut current);
        Ok(())
    }

    fn can_sync_all(&self) -> bool {
        true
    }

    fn sync_all(&self, _: &dyn DiskFile) -> Result<(), StorageError> {
        let mut names = lock(&self.names);
        for node in names.visible.values() {
            if let Node::File(inode) = node {
                let mut content = lock(inode);
                content.flushed = content.visible.clone();
            }
        }
        names.flushed = names.visible.clone();
        Ok(())
    }

    fn space(&self, _path: &Path) -> Result<Space, StorageError> {
        Ok(Space {
            free: u64::MAX / 2,
            total: u64::MAX / 2,
        })
    }

    fn waits(&self) -> bool {
        !self.volatile
    }

    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        self.open(path, OpenMode::Create)?;
        let inode = self.inode(path)?;
        let mut names = lock(&self.names);
        if names
            .locks
            .get(path)
            .is_some_and(|held| held.strong_count() > 0)
        {
            return Ok(None);
        }
        let handle = self.handle(&inode, path);
        names.locks.insert(path.to_owned(), Arc::downgrade(&handle));
        Ok(Some(handle))
    }
}

/// An open in-memory file. As on a real file system, it stays usable after it is unlinked.
#[derive(Debug)]
struct MemoryFile {
    images: Inode,
    volatile: bool,
    path: PathBuf,
}

/// Converts a file position, rejecting one that cannot fit in memory.
fn position_in_memory(path: &Path, position: u64) -> Result<usize, StorageError> {
    usize::try_from(position)
        .ok()
        .filter(|position| *position <= isize::MAX as usize / 2)
        .ok_or_else(|| io_error("seek in", path, io::ErrorKind::InvalidInput))
}

impl DiskFile for MemoryFile {
    fn length(&self) -> Result<u64, StorageError> {
        Ok(lock(&self.images).visible.length() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let start = position_in_memory(&self.path, position)?;
        let mut read = 0;
        while let Some(rest) = buffer.get_mut(read..).filter(|rest| !rest.is_empty()) {
            let piece = lock(&self.images)
                .visible
                .piece_at(start + read, rest.len());
            if piece.is_empty() {
                break;
            }
            rest[..piece.len()].copy_from_slice(&piece);
            read += piece.len();
        }
        Ok(read)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let start = position_in_memory(&self.path, position)?;
        lock(&self.images).visible.write(slices, start);
        Ok(())
    }

    fn truncate(&self, length: u64) -> Result<(), StorageError> {
        let length = position_in_memory(&self.path, length)?;
        lock(&self.images).visible.resize(length);
        Ok(())
    }

    fn share_at(&self, position: u64, length: usize) -> Option<Bytes> {
        let start = usize::try_from(position).ok()?;
        let piece = lock(&self.images).visible.piece_at(start, length);
        (piece.len() == length).then_some(piece)
    }

    fn allocate(&self, _position: u64, _length: u64) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        if !self.volatile {
            let mut images = lock(&self.images);
            images.flushed = images.visible.clone();
        }
        Ok(())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
mod tests;
