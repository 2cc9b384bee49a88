//! An open file of the simulated disk. It stays usable after it is unlinked.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use super::faults::{Outcome, failure};
use super::names::{Inode, lock};
use super::state::{State, io_error};
use crate::StorageError;
use crate::disk::{Call, DiskFile};

#[derive(Debug)]
pub(super) struct SeededFile {
    disk: Arc<Mutex<State>>,
    /// The process incarnation that opened the file. The handle is invalid in later ones.
    run: u64,
    inode: Inode,
    path: PathBuf,
    /// Whether the next flush includes the attribute, by the rule of the system's files.
    has_new_attribute: AtomicBool,
}

/// The largest position accepted, since files live in memory.
const LENGTH_MAX: usize = 64 << 20;

impl SeededFile {
    pub(super) fn new(disk: &Arc<Mutex<State>>, run: u64, inode: Inode, path: &Path) -> SeededFile {
        SeededFile {
            disk: Arc::clone(disk),
            run,
            inode,
            path: path.to_owned(),
            has_new_attribute: AtomicBool::new(true),
        }
    }

    fn position(&self, position: u64) -> Result<usize, StorageError> {
        usize::try_from(position)
            .ok()
            .filter(|position| *position <= LENGTH_MAX)
            .ok_or_else(|| io_error("seek in", &self.path, io::ErrorKind::InvalidInput))
    }

    fn check_call(&self, state: &mut State, call: Call) -> Outcome {
        if state.run == self.run {
            state.check_call(call, &self.path)
        } else {
            Outcome::Fails {
                takes_effect: false,
            }
        }
    }

    fn failed<T>(&self) -> Result<T, StorageError> {
        Err(failure(&self.path))
    }
}

impl DiskFile for SeededFile {
    fn length(&self) -> Result<u64, StorageError> {
        Ok(lock(&self.inode).visible.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let start = self.position(position)?;
        let mut state = lock(&self.disk);
        if self.check_call(&mut state, Call::Read) != Outcome::Succeeds {
            return self.failed();
        }
        let content = lock(&self.inode);
        let rest = content.visible.get(start..).unwrap_or_default();
        let length = rest.len().min(buffer.len());
        buffer[..length].copy_from_slice(&rest[..length]);
        Ok(length)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let start = self.position(position)?;
        let bytes = slices
            .iter()
            .map(|slice| &**slice)
            .collect::<Vec<_>>()
            .concat();
        let mut state = lock(&self.disk);
        let outcome = self.check_call(&mut state, Call::Write);
        let mut content = lock(&self.inode);
        let wanted = match outcome {
            Outcome::Succeeds => bytes.len(),
            // A failed write may have written a prefix.
            Outcome::Fails { takes_effect: true } => state.random.index(bytes.len() + 1),
            Outcome::Fails {
                takes_effect: false,
            } => 0,
        };
        let is_short = |left: u64| left < wanted as u64;
        if state.faults.copies_on_write
            && start < content.visible.len()
            && state.faults.space_left.is_some_and(is_short)
        {
            let path = self.path.clone();
            return Err(StorageError::OutOfSpace { path });
        }
        let growth = (start + wanted).saturating_sub(content.visible.len());
        let taken = state.faults.take_space(growth.min(wanted));
        let written = wanted - (growth.min(wanted) - taken);
        content.write(start, &bytes[..written]);
        match outcome {
            Outcome::Fails { .. } => self.failed(),
            Outcome::Succeeds if written < bytes.len() => Err(StorageError::OutOfSpace {
                path: self.path.clone(),
            }),
            Outcome::Succeeds => Ok(()),
        }
    }

    fn truncate(&self, length: u64) -> Result<(), StorageError> {
        let length = self.position(length)?;
        let mut state = lock(&self.disk);
        let outcome = self.check_call(&mut state, Call::Truncate);
        if outcome
            != (Outcome::Fails {
                takes_effect: false,
            })
        {
            let mut content = lock(&self.inode);
            let shorter = content.visible.len().saturating_sub(length);
            state.faults.release_space(shorter);
            content.resize(length);
        }
        match outcome {
            Outcome::Succeeds => Ok(()),
            Outcome::Fails { .. } => self.failed(),
        }
    }

    fn allocate(&self, _: u64, _: u64) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        let mut state = lock(&self.disk);
        let outcome = self.check_call(&mut state, Call::Sync);
        let mut content = lock(&self.inode);
        match outcome {
            Outcome::Succeeds => {
                if !state.faults.skips_file_syncs {
                    content.flush();
                }
                if self.has_new_attribute.swap(false, Relaxed) {
                    content.flush_attribute();
                }
                Ok(())
            }
            Outcome::Fails { takes_effect } => {
                if state.faults.has_ended() {
                    // The process crashed during the flush. The device itself did not fail.
                    if takes_effect && !state.faults.skips_file_syncs {
                        content.flush();
                    }
                } else if state.run == self.run {
                    content.fail_flush(&mut state.random);
                }
                self.failed()
            }
        }
    }

    fn attribute(&self) -> Option<u64> {
        lock(&self.inode).attribute
    }

    fn set_attribute(&self, value: u64) {
        if lock(&self.disk).run == self.run {
            lock(&self.inode).attribute = Some(value);
            self.has_new_attribute.store(true, Relaxed);
        }
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
