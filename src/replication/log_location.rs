//! Decides which copy of a replica may open, and whether a missing one may start empty.
//!
//! The broker collects the [`Facts`] from its log directories and from the metadata, and applies
//! the [`Verdict`]. [`crate::data_loss`] then checks the content of that log. Directories are
//! identified by their index. [`Facts::decide`] asserts the invariants.

use crate::data_loss::{MissingDirectory, OtherReplicas};
use milena_wire::model::DirectoryId;

/// The directory of a replica according to the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recorded {
    /// The broker has never reported one.
    Unassigned,
    /// The broker has opened it. It may have failed since.
    Present(usize),
    Missing(DirectoryId),
    /// The operator has marked it as permanently lost.
    DeclaredLost,
    /// The replica is marked as lost, without its directory.
    Unknown,
}

/// The state of a log that has the partition's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// The previous run has checkpointed it, and its disk has not been absent.
    InUse,
    /// It may be a manual copy, or be on a disk that has returned.
    Unconfirmed,
    /// It has had this verdict since the broker started.
    Chosen { may_be_elsewhere: bool },
    /// Its directory has failed.
    Failed,
}

/// The state of all log directories of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Directories {
    /// A configured one could not be opened.
    pub has_unusable: bool,
    /// One has failed since the start.
    pub has_failed: bool,
    /// One that has left the configuration, and is not declared lost.
    pub removed: Option<DirectoryId>,
    /// The broker is starting without one of its earlier directories, which may have logs that were
    /// never reported.
    pub may_hide_unassigned: bool,
    /// A failed one could not be marked as stale.
    pub are_marks_missing: bool,
}

impl Directories {
    fn classify(&self, recorded: Recorded) -> MissingDirectory {
        match recorded {
            Recorded::DeclaredLost => MissingDirectory::DeclaredLost,
            _ if self.has_unusable || self.has_failed => MissingDirectory::MayReturn,
            Recorded::Unknown if self.removed.is_none() => MissingDirectory::Unknown,
            _ => MissingDirectory::NotConfigured,
        }
    }

    /// Whether a replica that was not found cannot return with one of the configured directories.
    pub fn have_lost(&self, recorded: Recorded) -> bool {
        !matches!(recorded, Recorded::Unassigned | Recorded::Present(_))
            && self.classify(recorded) != MissingDirectory::MayReturn
    }
}

/// Everything on which the location of a replica depends.
#[derive(Debug, Clone, Copy)]
pub struct Facts {
    pub others: OtherReplicas,
    pub recorded: Recorded,
    /// The directory that has a log of this name.
    pub found: Option<(usize, Found)>,
    /// During startup: the directory that has a checkpoint of the log.
    pub checkpointed_in: Option<usize>,
    pub directories: Directories,
}

/// The decision on a replica that is assigned to the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Open the log that was found.
    Open {
        /// If that log is another topic's, decide again without it, instead of replacing it.
        may_be_elsewhere: bool,
    },
    /// Start an empty log.
    Create {
        /// The directory whose checkpoints show whether records are missing. `None` allows any.
        dir: Option<usize>,
        replaces_lost: bool,
    },
    Offline(OfflineReason),
}

/// The reason why a partition is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum OfflineReason {
    /// Its directory has failed.
    #[error("their log directory has failed")]
    Failed,
    /// The partition is, or may be, in a directory that is unavailable.
    #[error("their log directory is missing or unusable")]
    Missing,
    /// Its log was found, but a newer one may be in a directory that could not be opened.
    #[error(
        "their logs may be outdated copies of logs in an unusable log directory; mount that disk and restart the broker. If the disk is lost, first start the brokers of the other replicas, so that an outdated copy does not lead, and then run `milena storage declare-lost`"
    )]
    FoundBesideUnusable,
    /// Its log was found, but a newer one may be in this directory, which is not configured.
    #[error(
        "their logs may be outdated copies, because the log directory {0} is missing; restore it, or run `milena storage declare-lost FILE --directory {0} --execute` to use the copies, and restart the broker"
    )]
    FoundOutside(DirectoryId),
    /// A failed directory may have an earlier log of it, which would not be known to be outdated.
    #[error(
        "a failed log directory could not be marked as stale in the file milena-log-dirs; free space in the metadata directory"
    )]
    MarksMissing,
}

impl OfflineReason {
    /// Whether it can end without a restart.
    pub fn is_transient(self) -> bool {
        self == OfflineReason::MarksMissing
    }
}

impl Facts {
    /// Returns the verdict.
    ///
    /// # Panics
    /// If it would let a replica that may lack committed records be elected.
    pub fn decide(&self) -> Verdict {
        let verdict = match self.found {
            Some((_, Found::Failed)) => Verdict::Offline(OfflineReason::Failed),
            Some((_, Found::Chosen { may_be_elsewhere })) => Verdict::Open { may_be_elsewhere },
            Some((dir, found)) => self.with_log(dir, found),
            None => self.without_log(),
        };
        self.assert_invariants(verdict);
        verdict
    }

    fn with_log(&self, dir: usize, found: Found) -> Verdict {
        let is_relied_on = self.others.rely_on_local_replica();
        // A directory that may have a newer log, if the found one is in doubt.
        let doubt = match self.recorded {
            Recorded::Missing(id) => Some(is_relied_on.then_some(id)),
            Recorded::Unknown if is_relied_on && found != Found::InUse => {
                Some(self.directories.removed)
            }
            _ => None,
        };
        match doubt {
            Some(_) if self.directories.has_unusable => {
                Verdict::Offline(OfflineReason::FoundBesideUnusable)
            }
            Some(Some(id)) => Verdict::Offline(OfflineReason::FoundOutside(id)),
            _ => Verdict::Open {
                may_be_elsewhere: match self.without_log() {
                    Verdict::Create { dir: expected, .. } => expected.is_some_and(|it| it != dir),
                    _ => is_relied_on,
                },
            },
        }
    }

    fn without_log(&self) -> Verdict {
        let directories = &self.directories;
        let is_unassigned = self.recorded == Recorded::Unassigned;
        let may_be_empty = self
            .others
            .allow_empty_log(directories.classify(self.recorded))
            || is_unassigned && !directories.may_hide_unassigned;
        let create = |dir, replaces_lost| Verdict::Create { dir, replaces_lost };
        match self.recorded {
            Recorded::Present(dir) => create(Some(dir), false),
            _ if !may_be_empty => Verdict::Offline(OfflineReason::Missing),
            _ if self.others.rely_on_local_replica() => {
                create(self.checkpointed_in, !is_unassigned)
            }
            _ if directories.are_marks_missing => Verdict::Offline(OfflineReason::MarksMissing),
            _ => create(None, !is_unassigned),
        }
    }

    fn assert_invariants(&self, verdict: Verdict) {
        let is_relied_on = self.others.rely_on_local_replica();
        let is_missing = matches!(self.recorded, Recorded::Missing(_));
        match verdict {
            Verdict::Create { replaces_lost, .. } => {
                assert!(self.found.is_none(), "a second log: {self:?}");
                assert!(
                    !(replaces_lost && is_relied_on)
                        || self.others == OtherReplicas::None && !is_missing,
                    "an empty log would replace records that may return: {self:?}"
                );
            }
            Verdict::Open { .. } => assert!(
                !(is_missing && is_relied_on)
                    || matches!(self.found, Some((_, Found::Chosen { .. }))),
                "an outdated copy could lead: {self:?}"
            ),
            Verdict::Offline(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
