//! Two safeguards for the committed metadata, which Raft alone does not give once a disk can be
//! replaced.
//!
//! A node that starts empty copies the log from its beginning, so its partial log can end in an old
//! membership in which it is the only voter. Invariant: such a node does not stand for election,
//! even after a restart, until it has stored everything that was committed when it began to copy.
//!
//! Independently, a node never follows a leader whose log contradicts a committed entry. It stops,
//! and remembers the entry on disk so that a restart does not remove the protection. `engine`,
//! `elections` and `request_handler` call both.

use std::cell::Cell;

use super::disk::{DiskFailure, QuorumDisk};
use super::state_machine::Raft;
use super::stored::StoredLogId;
use super::types::{LogId, Vote};
use milena_wire::codec::{decode, encode};

/// Tracks whether this node is still copying the log that it started without.
#[derive(Debug)]
pub(super) struct CatchUp {
    disk: QuorumDisk,
    is_pending: Cell<bool>,
    /// The first commit index that a leader reported in this run.
    target: Cell<Option<u64>>,
}

impl CatchUp {
    pub(super) async fn load(disk: QuorumDisk) -> Result<CatchUp, DiskFailure> {
        let is_pending = disk.run(|log| Ok(log.is_catching_up()?)).await?;
        Ok(CatchUp {
            disk,
            is_pending: Cell::new(is_pending),
            target: Cell::new(None),
        })
    }

    /// Whether the membership in the local log may be outdated, so that this node must not stand
    /// for election.
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending.get()
    }

    pub(super) async fn set_pending(&self, is_pending: bool) -> Result<(), DiskFailure> {
        if self.is_pending() != is_pending {
            self.disk
                .run(move |log| Ok(log.set_catching_up(is_pending)?))
                .await?;
            self.is_pending.set(is_pending);
        }
        Ok(())
    }

    /// Records that the local log matches the leader's up to `stored`, and that the leader has
    /// committed up to `committed`.
    pub(super) async fn note_stored(
        &self,
        leader: Vote,
        stored: Option<LogId>,
        committed: Option<LogId>,
    ) -> Result<(), DiskFailure> {
        // A leader knows the commit index only after it has committed an entry of its own term.
        let committed = committed.filter(|entry| entry.leader_id == leader.leader_id);
        let target = self.target.get().or(committed.map(|entry| entry.index));
        self.target.set(target);
        match stored.zip(target) {
            Some((stored, target)) if stored.index >= target => self.set_pending(false).await,
            _ => Ok(()),
        }
    }
}

/// Stops the node when a leader's log contradicts an entry that is known to be committed.
#[derive(Debug)]
pub(super) struct CommitGuard {
    disk: QuorumDisk,
    /// The entry for which an earlier run stopped.
    remembered: Option<LogId>,
}

impl CommitGuard {
    pub(super) async fn load(disk: QuorumDisk) -> Result<CommitGuard, DiskFailure> {
        let stored = disk.run(|log| match log.read_committed()? {
            Some(bytes) => Ok(Some(decode::<StoredLogId>(&bytes)?)),
            None => Ok(None),
        });
        let remembered = stored.await?.map(LogId::from);
        Ok(CommitGuard { disk, remembered })
    }

    /// Checks the ids of a leader's entries against the newest entry that this node has `applied`.
    /// On a contradiction the engine is shut down with the returned error.
    pub(super) async fn check(
        &self,
        raft: &Raft,
        leader: Vote,
        entries: &[LogId],
        applied: Option<LogId>,
    ) -> Result<(), DiskFailure> {
        let Some(committed) = applied.max(self.remembered) else {
            return Ok(());
        };
        if !entries.iter().any(|entry| contradicts(*entry, committed)) {
            return Ok(());
        }
        // A deposed leader may lack committed entries. The engine rejects it because of its vote.
        let current = raft.with_raft_state(|state| state.vote_ref().leader_id);
        if current
            .await
            .is_ok_and(|current| leader.leader_id < current)
        {
            return Ok(());
        }
        let node = leader.leader_id.node_id;
        let failure = DiskFailure(format!(
            "node {node} leads term {} without committed entry {}; this node stops so that the cluster's metadata is not erased. Stop node {node}, restart the other nodes, then run `milena storage recover-quorum --rejoin` on node {node}, which keeps its data, and start it",
            leader.leader_id.term, committed.index
        ));
        let stamp = encode(&StoredLogId::from(committed))?;
        let stopped = self.disk.run(move |log| {
            if let Err(error) = log.save_committed(&stamp) {
                log::error!("the commit index of the metadata log was not saved: {error}");
            }
            Err(failure)
        });
        let stopped = stopped.await;
        // The actor sees the engine end, and reports the first failure of the disk as the reason.
        let _ = raft.shutdown().await;
        stopped
    }
}

/// Whether no log can contain both entries: terms never decrease along a log.
fn contradicts(entry: LogId, committed: LogId) -> bool {
    (entry.index <= committed.index && entry.leader_id > committed.leader_id)
        || (entry.index >= committed.index && entry.leader_id < committed.leader_id)
}
