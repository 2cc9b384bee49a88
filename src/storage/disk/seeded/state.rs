//! The state shared by all clones of a simulated disk and its open files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Weak;

use super::faults::{Faults, Outcome};
use super::names::{Inode, Namespace, Node, lock};
use crate::StorageError;
use crate::disk::{Call, DiskFile, OpenMode};
use milena_random::SplitMix64;

#[derive(Debug)]
pub(super) struct State {
    pub(super) names: Namespace,
    pub(super) faults: Faults,
    pub(super) random: SplitMix64,
    /// The number of process restarts so far. Calls on files opened in an earlier run fail.
    pub(super) run: u64,
    /// The number of power losses so far.
    pub(super) boots: u64,
    pub(super) locks: BTreeMap<PathBuf, Weak<dyn DiskFile>>,
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            names: Namespace::default(),
            faults: Faults::default(),
            random: SplitMix64::new(seed),
            run: 0,
            boots: 0,
            locks: BTreeMap::new(),
        }
    }

    /// Simulates a process restart, which invalidates open files and releases file locks.
    pub(super) fn restart_process(&mut self) {
        self.run += 1;
        self.faults.restart_process();
        self.locks.clear();
    }

    /// Decides whether a disk call succeeds or suffers an injected fault.
    pub(super) fn check_call(&mut self, call: Call, path: &Path) -> Outcome {
        self.faults.check_call(call, path, &mut self.random)
    }

    /// Returns the file at `path`, creating or truncating it as `mode` requires.
    pub(super) fn open(&mut self, path: &Path, mode: OpenMode) -> Result<Inode, StorageError> {
        match (self.names.get(path), mode) {
            (Some(Node::Directory(_)), _) => {
                Err(io_error("open", path, io::ErrorKind::IsADirectory))
            }
            (Some(Node::File(inode)), OpenMode::Truncate) => {
                let mut content = lock(&inode);
                self.faults.release_space(content.visible.len());
                content.resize(0);
                drop(content);
                Ok(inode)
            }
            (Some(Node::File(inode)), _) => Ok(inode),
            (None, OpenMode::Read | OpenMode::Write) => Err(not_found(path)),
            (None, OpenMode::Create | OpenMode::Truncate) => {
                // A new directory entry may or may not need a new block.
                if self.faults.space_left == Some(0) && self.random.percent(50) {
                    let path = path.to_owned();
                    return Err(StorageError::OutOfSpace { path });
                }
                self.names.create_file(path).ok_or_else(|| not_found(path))
            }
        }
    }

    /// Releases the disk space of a file that is deleted or replaced.
    pub(super) fn forget(&mut self, node: &Node) {
        if let Node::File(inode) = node {
            self.faults.release_space(lock(inode).visible.len());
        }
    }
}

pub(super) fn not_found(path: &Path) -> StorageError {
    StorageError::NotFound {
        path: path.to_owned(),
    }
}

pub(super) fn io_error(operation: &'static str, path: &Path, kind: io::ErrorKind) -> StorageError {
    StorageError::from_io(operation, path, kind.into())
}
