//! A deterministic in-memory disk with fault injection, for simulation tests.
//!
//! After [`SeededDisk::lose_power`], each unflushed write survives in full, in part or not at all,
//! independently of the others. Unflushed directory changes may also be lost. Any call can fail,
//! space can run out at any byte, and the process can crash during any call. The seed and the order
//! of calls determine every outcome.
//!
//! [`SeededDisk::lose_power`] and [`SeededDisk::end_process`] invalidate all open handles.

mod content;
mod faults;
mod file;
mod names;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

pub use faults::Fault;

use super::{Call, DirectoryEntry, Disk, DiskFile, OpenMode, Space};
use crate::StorageError;
use content::{Content, SurvivalOdds};
use faults::Outcome;
use file::SeededFile;
use names::{Namespace, Node, lock};
use state::{State, io_error, not_found};

/// A simulated disk driven by a seed. Clones share the same state.
#[derive(Debug, Clone)]
pub struct SeededDisk(Arc<Mutex<State>>);

impl SeededDisk {
    /// Creates an empty disk with no faults enabled.
    pub fn new(seed: u64) -> SeededDisk {
        SeededDisk(Arc::new(Mutex::new(State::new(seed))))
    }

    /// Simulates a power loss and reboot. Unflushed changes survive at random.
    pub fn lose_power(&self) {
        let mut state = lock(&self.0);
        let State { names, random, .. } = &mut *state;
        names.lose_power(random);
        let odds = SurvivalOdds::draw(random);
        for file in names.files() {
            lock(&file).lose_power(odds, random);
        }
        state.faults.failed_to_flush = false;
        state.boots += 1;
        state.restart_process();
    }

    /// Simulates `kill -9` and a restart. All writes survive.
    pub fn end_process(&self) {
        lock(&self.0).restart_process();
    }

    /// Crashes the process during the call that follows `calls` more. Every call then fails until
    /// [`Self::lose_power`] or [`Self::end_process`].
    pub fn end_after(&self, calls: u64) {
        lock(&self.0).faults.end_after(calls);
    }

    /// Returns whether the process has crashed.
    pub fn has_ended(&self) -> bool {
        lock(&self.0).faults.has_ended()
    }

    /// Limits further growth of files to `bytes`. `None` removes the limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        lock(&self.0).faults.space_left = bytes;
    }

    /// Returns the space that [`Self::limit_space`] still allows.
    #[cfg(test)]
    pub(crate) fn space_left(&self) -> Option<u64> {
        lock(&self.0).faults.space_left
    }

    /// Makes overwriting need free space, as on btrfs and ZFS.
    pub fn copy_on_write(&self) {
        lock(&self.0).faults.copies_on_write = true;
    }

    /// Adds a fault rule.
    pub fn fail(&self, fault: Fault) {
        lock(&self.0).faults.add(fault);
    }

    /// Fails all calls on `directory` and its descendants.
    pub fn fail_below(&self, directory: PathBuf) {
        lock(&self.0).faults.failed_directory = Some(directory);
    }

    /// Returns the number of calls that have failed with an injected EIO.
    pub fn failed(&self) -> u64 {
        lock(&self.0).faults.failed()
    }

    /// Returns whether a flush has failed since the last power loss.
    pub fn failed_to_flush(&self) -> bool {
        lock(&self.0).faults.failed_to_flush
    }

    /// Suspends or resumes fault injection. While it is suspended, calls neither fail nor count.
    pub fn pause_faults(&self, paused: bool) {
        lock(&self.0).faults.paused = paused;
    }

    /// Clears all faults and the space limit.
    pub fn repair(&self) {
        lock(&self.0).faults.repair();
    }

    /// Makes flushes of files or of directories report success without persisting anything.
    pub fn lie(&self, of_files: bool, of_directories: bool) {
        let faults = &mut lock(&self.0).faults;
        (faults.skips_file_syncs, faults.skips_directory_syncs) = (of_files, of_directories);
    }

    /// Flips one bit of a file. Returns `false` if the file does not exist.
    pub fn flip_bit(&self, path: &Path, position: usize, bit: u8) -> bool {
        let file = lock(&self.0).names.file(path);
        file.map(|file| lock(&file).flip_bit(position, bit))
            .is_some()
    }

    /// Returns a fault-free disk with the visible content of the files that `wanted` selects.
    pub fn copy(&self, wanted: impl Fn(&Path) -> bool) -> SeededDisk {
        let copy = SeededDisk::new(0);
        let from = lock(&self.0);
        copy_below(
            &from.names,
            Path::new("/"),
            &wanted,
            &mut lock(&copy.0).names,
        );
        drop(from);
        copy
    }

    /// Returns the visible content of every file.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        list_below(&lock(&self.0).names, Path::new("/"), &mut files);
        files
    }

    /// Runs `act`, subject to fault injection.
    fn call<T>(
        &self,
        call: Call,
        path: &Path,
        act: impl FnOnce(&mut State) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut state = lock(&self.0);
        match state.check_call(call, path) {
            Outcome::Succeeds => act(&mut state),
            Outcome::Fails { takes_effect } => {
                if takes_effect {
                    // The call takes effect although it reports an error.
                    let _ = act(&mut state);
                }
                Err(faults::failure(path))
            }
        }
    }
}

fn copy_below(from: &Namespace, path: &Path, wanted: &dyn Fn(&Path) -> bool, to: &mut Namespace) {
    to.create_dir_all(path);
    for (name, node) in from.list(path).unwrap_or_default() {
        let path = path.join(name);
        match node {
            Node::Directory(_) => copy_below(from, &path, wanted, to),
            Node::File(inode) if wanted(&path) => {
                let content = Content::settled(lock(&inode).visible.clone());
                to.link(&path, Node::File(Arc::new(Mutex::new(content))));
            }
            Node::File(_) => {}
        }
    }
}

fn list_below(names: &Namespace, path: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for (name, node) in names.list(path).unwrap_or_default() {
        let path = path.join(name);
        match node {
            Node::Directory(_) => list_below(names, &path, files),
            Node::File(inode) => {
                files.insert(path, lock(&inode).visible.clone());
            }
        }
    }
}

impl Disk for SeededDisk {
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.call(Call::Name, path, |state| {
            if state.names.create_dir_all(path) {
                Ok(())
            } else {
                let kind = io::ErrorKind::AlreadyExists;
                Err(io_error("make directory", path, kind))
            }
        })
    }

    fn list(&self, path: &Path) -> Result<Vec<DirectoryEntry>, StorageError> {
        self.call(Call::Read, path, |state| {
            let listed = state.names.list(path).ok_or_else(|| not_found(path))?;
            Ok(listed
                .into_iter()
                .map(|(name, node)| DirectoryEntry {
                    name,
                    is_directory: matches!(node, Node::Directory(_)),
                    is_file: matches!(node, Node::File(_)),
                    length: match node {
                        Node::Directory(_) => 0,
                        Node::File(inode) => lock(&inode).visible.len() as u64,
                    },
                    modified: None,
                })
                .collect())
        })
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let call = match mode {
            OpenMode::Read | OpenMode::Write => Call::Read,
            OpenMode::Create | OpenMode::Truncate => Call::Name,
        };
        self.call(call, path, |state| {
            let inode = state.open(path, mode)?;
            Ok(Arc::new(SeededFile::new(&self.0, state.run, inode, path)) as Arc<dyn DiskFile>)
        })
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        self.call(Call::Read, path, |state| {
            Ok(state.names.get(path).is_some())
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.call(Call::Name, from, |state| {
            if let Some(replaced) = state.names.get(to) {
                state.forget(&replaced);
            }
            if state.names.rename(from, to) {
                Ok(())
            } else {
                Err(not_found(from))
            }
        })
    }

    fn remove_file(&self, path: &Path) -> Result<(), StorageError> {
        self.call(Call::Name, path, |state| {
            if state.names.file(path).is_none() {
                return Err(not_found(path));
            }
            if let Some(node) = state.names.unlink(path) {
                state.forget(&node);
            }
            Ok(())
        })
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.call(Call::Name, path, |state| {
            for (name, _) in state.names.list(path).unwrap_or_default() {
                if let Some(node) = state.names.unlink(&path.join(name)) {
                    state.forget(&node);
                }
            }
            state
                .names
                .unlink(path)
                .map(|_| ())
                .ok_or_else(|| not_found(path))
        })
    }

    fn sync_dir(&self, path: &Path) -> Result<(), StorageError> {
        self.call(Call::Sync, path, |state| {
            let known = state.faults.skips_directory_syncs || state.names.flush(path);
            known.then_some(()).ok_or_else(|| not_found(path))
        })
    }

    fn boot_id(&self) -> Option<String> {
        Some(format!("boot {}", lock(&self.0).boots))
    }

    fn can_sync_all(&self) -> bool {
        true
    }

    fn sync_all(&self, open: &dyn DiskFile) -> Result<(), StorageError> {
        self.call(Call::Sync, open.path(), |state| {
            if !state.faults.skips_file_syncs {
                state.names.flush_all();
            }
            Ok(())
        })
    }

    fn space(&self, _: &Path) -> Result<Space, StorageError> {
        let left = lock(&self.0).faults.space_left;
        Ok(Space {
            free: left.unwrap_or(u64::MAX / 2),
            total: u64::MAX / 2,
        })
    }

    fn lock(&self, path: &Path) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        self.call(Call::Name, path, |state| {
            let inode = state.open(path, OpenMode::Create)?;
            let held = state.locks.get(path);
            if held.is_some_and(|held| held.strong_count() > 0) {
                return Ok(None);
            }
            let file: Arc<dyn DiskFile> =
                Arc::new(SeededFile::new(&self.0, state.run, inode, path));
            state.locks.insert(path.to_owned(), Arc::downgrade(&file));
            Ok(Some(file))
        })
    }
}
