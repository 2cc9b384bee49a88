//! Rewrites the metadata log of a stopped node, to recover a quorum that has lost its majority.
//!
//! Called by `milena storage recover-quorum`. The node becomes the only voter, in a term that is
//! `TERM_GAP` higher. That gap tells the recovered quorum from the old one without a new message
//! or record: a node rejects Raft requests from the other side of it, and the node with the old log
//! stops.
//!
//! Invariants: the log is copied before it is changed. The recovery takes effect with one atomic
//! write, that of the snapshot, and can be repeated if it was interrupted before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use openraft::{BasicNode, EntryPayload};

use super::disk::DiskFailure;
use super::state_machine::read_snapshot;
use super::stored::{StateSnapshot, StoredEntry, StoredLogId, StoredVote};
use super::types::{LogId, Membership, StoredMembership, Vote, broker_id};
use super::voter_id;
use milena_metadata::Image;
use milena_metadata::recovery::{INDEX_GAP, recovered_records};
use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::log_dir::QUORUM_DIRECTORY;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::CollectTree as _;
use milena_wire::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, Timestamp};

/// The terms that a recovery skips. No quorum holds half as many elections while a node is away.
const TERM_GAP: u64 = 10_000_000;
/// The size limit of a file of the log.
const FILE_BYTES_MAX: usize = 1 << 30;

/// The rejection of a request from before a recovery. The sender recognizes these words, so they
/// must not change.
pub(super) const SUPERSEDED: &str = "the quorum was recovered without the sender's log";
/// The fatal error of a node whose log is from before a recovery.
pub(super) const MUST_REJOIN: &str = "the quorum was recovered from another node's log, and this node's metadata log is outdated; keep its directories, run `milena storage recover-quorum --rejoin` with its configuration, and start it again";

/// Whether a recovery lies between an earlier and a later term.
pub(super) fn is_recovery_between(earlier: u64, later: u64) -> bool {
    later.saturating_sub(earlier) >= TERM_GAP / 2
}

/// A failure to read or write the metadata log.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RecoveryError(DiskFailure);

impl From<DiskFailure> for RecoveryError {
    fn from(error: DiskFailure) -> RecoveryError {
        RecoveryError(error)
    }
}

impl From<StorageError> for RecoveryError {
    fn from(error: StorageError) -> RecoveryError {
        RecoveryError(error.into())
    }
}

impl From<CodecError> for RecoveryError {
    fn from(error: CodecError) -> RecoveryError {
        RecoveryError(error.into())
    }
}

/// The last entry of a metadata log, written as `EPOCH:OFFSET`. Of two logs, the one with the
/// greater position is newer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    term: u64,
    index: u64,
}

impl LogPosition {
    /// Whether this log belongs to a quorum that was recovered after `earlier`.
    pub fn is_recovered_from(self, earlier: LogPosition) -> bool {
        is_recovery_between(earlier.term, self.term)
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.term, self.index)
    }
}

/// Text that is not a [`LogPosition`].
#[derive(Debug, thiserror::Error)]
#[error("expected EPOCH:OFFSET, such as 3:1250")]
pub struct InvalidPosition;

impl FromStr for LogPosition {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<LogPosition, InvalidPosition> {
        let (term, index) = text.split_once(':').ok_or(InvalidPosition)?;
        Ok(LogPosition {
            term: term.parse().map_err(|_| InvalidPosition)?,
            index: index.parse().map_err(|_| InvalidPosition)?,
        })
    }
}

/// The content of a stopped node's metadata log. It includes the entries that are not known to be
/// committed, because the lost voters may have committed them.
#[derive(Debug, Default)]
pub struct SurvivingLog {
    pub position: LogPosition,
    pub image: Image,
    pub voters: BTreeSet<BrokerId>,
    /// All members with their addresses. An observer without a controller listener has an empty one.
    pub members: BTreeMap<BrokerId, String>,
    /// Whether the node started empty and had not copied all committed entries yet.
    pub is_catching_up: bool,
    /// The highest term in the vote or the log.
    term: u64,
}

impl SurvivingLog {
    /// Reads the log in a metadata directory. Returns `None` if there is none or it has no entries.
    ///
    /// # Errors
    /// Fails if the log is corrupt or from a later release.
    pub fn read(
        disk: &Arc<dyn Disk>,
        metadata: &Path,
    ) -> Result<Option<SurvivingLog>, RecoveryError> {
        if !disk.exists(&metadata.join(QUORUM_DIRECTORY))? {
            return Ok(None);
        }
        let log = open(disk, metadata)?;
        let mut found = SurvivingLog {
            is_catching_up: log.is_catching_up()?,
            ..SurvivingLog::default()
        };
        let mut last = None;
        if let Some(snapshot) = read_snapshot(&log)? {
            let meta = snapshot.meta();
            found.image = Image::of_records(&snapshot.records);
            found.set_members(meta.last_membership.membership());
            last = meta.last_log_id;
        }
        let next = last.map_or(0, |last| last.index.saturating_add(1));
        if log.first_index() > next {
            let detail = format!("the entries from {next} on are purged, but no snapshot has them");
            return Err(StorageError::corrupt(log.directory(), detail).into());
        }
        for bytes in log.read(next, log.next_index(), usize::MAX)? {
            let entry = StoredEntry::read(&bytes)?;
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(records) => {
                    records.0.iter().for_each(|it| found.image.replay(it));
                }
                EntryPayload::Membership(members) => found.set_members(members),
            }
            last = Some(entry.log_id);
        }
        let Some(last) = last else {
            return Ok(None);
        };
        found.position = LogPosition {
            term: last.leader_id.term,
            index: last.index,
        };
        found.image.version = last.index;
        found.term = voted_term(&log)?.max(found.position.term);
        Ok(Some(found))
    }

    fn set_members(&mut self, members: &Membership) {
        self.voters = members.voter_ids().map(broker_id).collect_tree();
        self.members = members
            .nodes()
            .map(|(id, node)| (broker_id(*id), node.addr.clone()))
            .collect_tree();
    }

    /// Replaces the log in `metadata` with a snapshot of this one in which `node` is the only
    /// voter. The other members remain as observers, so that the new leader contacts them and a
    /// returning one stops.
    ///
    /// # Errors
    /// Fails if the log cannot be written. The call can then be repeated.
    pub fn recover(
        &self,
        disk: &Arc<dyn Disk>,
        metadata: &Path,
        node: BrokerId,
        address: &str,
        now: Timestamp,
    ) -> Result<(), RecoveryError> {
        let mut log = open(disk, metadata)?;
        let own_id = voter_id(node);
        let term = self.term.max(voted_term(&log)?).saturating_add(TERM_GAP);
        let vote = Vote::new(term, own_id);
        let index = self.position.index.max(log.next_index());
        let last = LogId::new(vote.leader_id, index.saturating_add(INDEX_GAP));
        let mut nodes: BTreeMap<u64, BasicNode> = self
            .members
            .iter()
            .map(|(id, address)| (voter_id(*id), BasicNode::new(address)))
            .collect_tree();
        nodes.insert(own_id, BasicNode::new(address));
        let members = Membership::new(vec![BTreeSet::from([own_id])], nodes)
            .map_err(|error| DiskFailure(error.to_string()))?;
        let members = StoredMembership::new(Some(last), members);
        let snapshot =
            StateSnapshot::new(Some(last), &members, recovered_records(&self.image, now));
        // The vote comes first, because it must never be lower than the term of the last entry.
        log.save_vote(&encode(&StoredVote::from(vote))?)?;
        log.save_snapshot(last.index, &snapshot.write()?)?;
        log.purge_to(last.index, &encode(&StoredLogId::from(last))?)?;
        Ok(log.set_catching_up(false)?)
    }
}

fn open(disk: &Arc<dyn Disk>, metadata: &Path) -> Result<QuorumLog, StorageError> {
    // No entries are appended, so the segment size is irrelevant.
    QuorumLog::open(Arc::clone(disk), metadata.join(QUORUM_DIRECTORY), u64::MAX)
}

fn voted_term(log: &QuorumLog) -> Result<u64, RecoveryError> {
    let Some(bytes) = log.read_vote()? else {
        return Ok(0);
    };
    Ok(Vote::from(decode::<StoredVote>(&bytes)?).leader_id.term)
}

/// Returns the first unused path for a backup of the log in `metadata`.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn backup_path(disk: &dyn Disk, metadata: &Path) -> Result<PathBuf, StorageError> {
    let mut number = 1_u64;
    loop {
        let path = metadata.join(format!("{QUORUM_DIRECTORY}.backup.{number}"));
        if !disk.exists(&path)? {
            return Ok(path);
        }
        number += 1;
    }
}

/// Copies the log in `metadata` to `backup`, which appears only when it is complete.
///
/// # Errors
/// Fails if a file cannot be copied.
pub fn copy_log(disk: &dyn Disk, metadata: &Path, backup: &Path) -> Result<(), StorageError> {
    let log = metadata.join(QUORUM_DIRECTORY);
    let partial = metadata.join(format!("{QUORUM_DIRECTORY}.backup.partial"));
    if disk.exists(&partial)? {
        disk.remove_dir_all(&partial)?;
    }
    disk.create_dir_all(&partial)?;
    if let Err(error) = disk.keep_from_others(&partial) {
        log::warn!("other users of this machine can read the credentials in the backup: {error}");
    }
    for file in disk.list(&log)?.iter().filter(|entry| entry.is_file) {
        let bytes = disk.read_file(&log.join(&file.name), FILE_BYTES_MAX)?;
        disk.write_file_atomically(&partial.join(&file.name), &bytes)?;
    }
    disk.rename(&partial, backup)?;
    disk.sync_dir(metadata)
}

/// Moves the log in `metadata` to `backup`, and leaves an empty one. The node then replicates the
/// metadata from the leader, and keeps its partitions.
///
/// # Errors
/// Fails if the directory cannot be changed. The call can then be repeated.
pub fn set_log_aside(disk: &dyn Disk, metadata: &Path, backup: &Path) -> Result<(), StorageError> {
    let log = metadata.join(QUORUM_DIRECTORY);
    if disk.exists(&log)? {
        disk.rename(&log, backup)?;
    }
    disk.create_dir_all(&log)?;
    disk.sync_dir(metadata)
}
