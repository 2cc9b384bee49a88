//! Decides which calls to the simulated disk fail.

use std::io;
use std::path::{Path, PathBuf};

use super::super::Call;
use crate::StorageError;
use milena_random::SplitMix64;

/// A rule that fails matching calls with EIO.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    /// The kind of call to fail.
    pub call: Call,
    /// The path suffix to match. An empty suffix matches every path.
    pub suffix: &'static str,
    /// The number of matching calls that succeed first.
    pub after: u64,
    /// Whether all later matching calls fail too.
    pub lasting: bool,
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeds,
    /// The call returns an error, but may still take effect in full or in part.
    Fails {
        takes_effect: bool,
    },
}

/// The fault injection state of a disk.
#[derive(Debug, Default)]
pub(super) struct Faults {
    armed: Vec<Fault>,
    /// A directory whose whole subtree fails.
    pub(super) failed_directory: Option<PathBuf>,
    failed: u64,
    /// The number of calls until the process crashes.
    ends_in: Option<u64>,
    ended: bool,
    pub(super) paused: bool,
    pub(super) failed_to_flush: bool,
    /// Bytes by which files may still grow.
    pub(super) space_left: Option<u64>,
    /// Whether overwriting needs as much free space as appending.
    pub(super) copies_on_write: bool,
    pub(super) skips_file_syncs: bool,
    pub(super) skips_directory_syncs: bool,
}

pub(super) fn failure(path: &Path) -> StorageError {
    let error = io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error());
    StorageError::from_io("use", path, error)
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        self.armed.push(fault);
    }

    pub(super) fn end_after(&mut self, calls: u64) {
        self.ends_in = Some(calls);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed
    }

    pub(super) fn repair(&mut self) {
        self.armed.clear();
        self.failed_directory = None;
        self.space_left = None;
    }

    pub(super) fn restart_process(&mut self) {
        self.ended = false;
        self.ends_in = None;
    }

    pub(super) fn check_call(
        &mut self,
        call: Call,
        path: &Path,
        random: &mut SplitMix64,
    ) -> Outcome {
        if self.paused {
            return Outcome::Succeeds;
        }
        if self.ended {
            return Outcome::Fails {
                takes_effect: false,
            };
        }
        if let Some(left) = &mut self.ends_in {
            match left.checked_sub(1) {
                Some(fewer) => *left = fewer,
                None => {
                    self.ended = true;
                    let takes_effect = random.percent(50);
                    return Outcome::Fails { takes_effect };
                }
            }
        }
        if self
            .failed_directory
            .as_ref()
            .is_some_and(|failed_directory| path.starts_with(failed_directory))
        {
            self.failed += 1;
            return Outcome::Fails {
                takes_effect: false,
            };
        }
        let name = path.as_os_str().to_string_lossy();
        let hit = self.armed.iter_mut().position(|fault| {
            if fault.call != call || !name.ends_with(fault.suffix) {
                return false;
            }
            match fault.after.checked_sub(1) {
                Some(fewer) => {
                    fault.after = fewer;
                    false
                }
                None => true,
            }
        });
        let Some(at) = hit else {
            return Outcome::Succeeds;
        };
        if !self.armed[at].lasting {
            self.armed.remove(at);
        }
        self.failed += 1;
        self.failed_to_flush |= call == Call::Sync;
        let takes_effect = random.percent(25);
        Outcome::Fails { takes_effect }
    }

    /// Consumes space for up to `growth` bytes and returns how many fit.
    pub(super) fn take_space(&mut self, growth: usize) -> usize {
        let Some(left) = &mut self.space_left else {
            return growth;
        };
        let taken = growth.min(usize::try_from(*left).unwrap_or(usize::MAX));
        *left -= taken as u64;
        taken
    }

    /// Makes truncated or deleted bytes available again.
    pub(super) fn release_space(&mut self, bytes: usize) {
        if let Some(left) = &mut self.space_left {
            *left = left.saturating_add(bytes as u64);
        }
    }
}
