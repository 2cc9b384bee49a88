//! Implements openraft's state machine: applies entries to the shared state, and builds and
//! installs snapshots.
//!
//! Owned by openraft's state machine task. Invariants: a snapshot is on disk before openraft learns
//! of it, and therefore before the log is purged. A snapshot that does not fit on the disk is
//! postponed, because openraft stops at the first error.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;

use futures_core::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};

use super::disk::{DiskFailure, QuorumDisk};
use super::state::State;
use super::stored::{StateSnapshot, records_received, records_to_send};
use super::types::{LogId, QuorumTypes, Snapshot, SnapshotMeta, StoredMembership};
use milena_actors::runtime::probe::{self, Point};
use milena_storage::quorum_log::QuorumLog;

/// The Raft engine, with this state machine.
pub(super) type Raft = openraft::Raft<QuorumTypes, StateMachine>;

#[derive(Debug)]
pub(super) struct StateMachine {
    disk: QuorumDisk,
    state: Rc<State>,
}

impl StateMachine {
    pub(super) fn new(disk: QuorumDisk, state: Rc<State>) -> StateMachine {
        StateMachine { disk, state }
    }

    /// Writes a snapshot of the applied state; returns `None` if the disk is full. Either way, the
    /// counters for the next snapshot are reset.
    async fn take_snapshot(&self) -> Result<Option<Snapshot>, DiskFailure> {
        self.state.snapshot_taken();
        let image = self.state.image();
        let (applied, members) = self.state.applied();
        self.disk
            .run(move |log| {
                let snapshot = StateSnapshot::new(applied, &members, image.to_records());
                if save_snapshot(log, &snapshot)? {
                    Ok(Some(to_send(&snapshot)?))
                } else {
                    Ok(None)
                }
            })
            .await
    }
}

/// Hands openraft a snapshot that is already on disk, or the error from writing it.
#[derive(Debug)]
pub(super) struct SnapshotBuilder(Result<Snapshot, DiskFailure>);

/// Reads the newest snapshot.
pub(super) fn read_snapshot(log: &QuorumLog) -> Result<Option<StateSnapshot>, DiskFailure> {
    match log.read_snapshot()? {
        Some(bytes) => Ok(Some(StateSnapshot::read(&bytes)?)),
        None => Ok(None),
    }
}

/// Saves a snapshot. Returns false if the disk is full.
fn save_snapshot(log: &mut QuorumLog, snapshot: &StateSnapshot) -> Result<bool, DiskFailure> {
    let index = snapshot.meta().last_log_id.map_or(0, |last| last.index);
    match log.save_snapshot(index, &snapshot.write()?) {
        Ok(()) => Ok(true),
        Err(error) if error.is_out_of_space() => {
            log::warn!("{error}; no snapshot of the metadata was written");
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

fn no_space() -> DiskFailure {
    DiskFailure("there is no space for a snapshot of the metadata".to_owned())
}

/// Converts a snapshot to openraft's form, whose data is the encoded records.
fn to_send(snapshot: &StateSnapshot) -> Result<Snapshot, DiskFailure> {
    Ok(Snapshot {
        meta: snapshot.meta(),
        snapshot: records_to_send(&snapshot.records)?,
    })
}

impl RaftSnapshotBuilder<QuorumTypes> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        Ok(self.0.clone()?)
    }
}

impl RaftStateMachine<QuorumTypes> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.state.applied())
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<QuorumTypes>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = poll_fn(|context| Pin::new(&mut entries).poll_next(context)).await {
            let (entry, proposer) = next?;
            self.state.apply(entry);
            if let Some(proposer) = proposer {
                proposer.send(());
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if force {
            Some(self.get_snapshot_builder().await)
        } else {
            self.take_snapshot().await.transpose().map(SnapshotBuilder)
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let taken = self.take_snapshot().await;
        SnapshotBuilder(taken.and_then(|snapshot| snapshot.ok_or_else(no_space)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Vec<u8>,
    ) -> Result<(), io::Error> {
        let last = meta.last_log_id;
        let members = meta.last_membership.clone();
        let installed = self.disk.run(move |log| {
            let records = records_received(&snapshot)?;
            let snapshot = StateSnapshot::new(last, &members, records);
            let index = last.map_or(0, |last| last.index);
            let bytes = snapshot.write()?;
            log.with_reserve(|log| log.save_snapshot(index, &bytes))?;
            Ok(snapshot)
        });
        let snapshot = installed.await?;
        self.state.install(&snapshot);
        probe::reach(Point::MetadataSnapshotInstalled);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.disk.run(|log| match read_snapshot(log)? {
            Some(snapshot) => Ok(Some(to_send(&snapshot)?)),
            None => Ok(None),
        });
        Ok(current.await?)
    }
}
