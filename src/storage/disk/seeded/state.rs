//! What all clones of the disk and its open files share, and how a call changes it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Weak;

use super::faults::{Faults, Verdict};
use super::names::{Inode, Names, Node, lock};
use super::random::Random;
use crate::StorageError;
use crate::disk::{Call, DiskFile, OpenMode};

/// See the module.
#[derive(Debug)]
pub(super) struct State {
    pub(super) names: Names,
    pub(super) faults: Faults,
    pub(super) random: Random,
    pub(super) run: u64,
    /// How often the power was lost.
    pub(super) boots: u64,
    pub(super) locks: BTreeMap<PathBuf, Weak<dyn DiskFile>>,
}

impl State {
    /// An empty disk that works until told otherwise.
    pub(super) fn new(seed: u64) -> State {
        State {
            names: Names::default(),
            faults: Faults::default(),
            random: Random::new(seed),
            run: 0,
            boots: 0,
            locks: BTreeMap::new(),
        }
    }

    pub(super) fn begin_life(&mut self) {
        self.run += 1;
        self.faults.begin_life();
        self.locks.clear();
    }

    pub(super) fn judge(&mut self, call: Call, path: &Path) -> Verdict {
        self.faults.judge(call, path, &mut self.random)
    }

    pub(super) fn open(&mut self, path: &Path, mode: OpenMode) -> Result<Inode, StorageError> {
        match (self.names.get(path), mode) {
            (Some(Node::Directory(_)), _) => {
                Err(refused("open", path, io::ErrorKind::IsADirectory))
            }
            (Some(Node::File(inode)), OpenMode::Truncate) => {
                let mut content = lock(&inode);
                self.faults.give_back(content.seen.len());
                content.resize(0);
                drop(content);
                Ok(inode)
            }
            (Some(Node::File(inode)), _) => Ok(inode),
            (None, OpenMode::Read | OpenMode::Write) => Err(not_found(path)),
            (None, OpenMode::Create | OpenMode::Truncate) => {
                // A name may need a block of its own, or find room in one.
                if self.faults.space_left == Some(0) && self.random.percent(50) {
                    let path = path.to_owned();
                    return Err(StorageError::OutOfSpace { path });
                }
                self.names.create_file(path).ok_or_else(|| not_found(path))
            }
        }
    }

    pub(super) fn forget(&mut self, node: &Node) {
        if let Node::File(inode) = node {
            self.faults.give_back(lock(inode).seen.len());
        }
    }
}

pub(super) fn not_found(path: &Path) -> StorageError {
    StorageError::NotFound {
        path: path.to_owned(),
    }
}

pub(super) fn refused(operation: &'static str, path: &Path, kind: io::ErrorKind) -> StorageError {
    StorageError::from_io(operation, path, kind.into())
}
