//! Runs openraft's storage test suite against the log store and the state machine.
//!
//! Many of its cases start at index 1 or skip indexes, which a running engine never does. Milena
//! rejects such gaps on purpose, because they would mean lost metadata. The two adapters here fill
//! them with blank entries, and pass everything else through.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, LogState, OptionalSend, StorageError};

use crate::raft::disk::QuorumDisk;
use crate::raft::log_store::LogStore;
use crate::raft::state::{SnapshotLimits, State};
use crate::raft::state_machine::{SnapshotBuilder, StateMachine};
use crate::raft::types::{
    Entry, LogId, QuorumTypes, Snapshot, SnapshotMeta, StoredMembership, Vote,
};
use milena_storage::disk::MemoryDisk;
use milena_storage::quorum_log::QuorumLog;

type StorageSuite = Suite<QuorumTypes, DenseLog, DenseStateMachine, Builder, ()>;

/// Differs from the suite's node ids, because a node downgrades its own stored leadership.
const OWN_ID: u64 = 99;

/// Returns `entries`, with a blank entry for each index that is skipped after `last`.
fn fill_gaps(mut last: Option<LogId>, entries: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
    let mut filled = Vec::new();
    for entry in entries {
        let leader = last.map_or(Vote::new(0, 0).leader_id, |last| last.leader_id);
        let next = last.map_or(0, |last| last.index + 1);
        filled.extend((next..entry.log_id.index).map(|index| Entry {
            log_id: LogId::new(leader, index),
            payload: EntryPayload::Blank,
        }));
        last = Some(entry.log_id);
        filled.push(entry);
    }
    filled
}

struct DenseLog(LogStore);

impl RaftLogStorage<QuorumTypes> for DenseLog {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<QuorumTypes>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.0.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<QuorumTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let last = self.0.get_log_state().await?.last_log_id;
        self.0.append(fill_gaps(last, entries), callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.0.purge(log_id).await
    }
}

/// A stream of entries that no proposer waits for.
struct Entries(std::vec::IntoIter<Entry>);

impl Stream for Entries {
    type Item = io::Result<EntryResponder<QuorumTypes>>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.next().map(|entry| Ok((entry, None))))
    }
}

struct DenseStateMachine(StateMachine);

impl RaftStateMachine<QuorumTypes> for DenseStateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<QuorumTypes>>> + Unpin + OptionalSend,
    {
        while let Some(next) = poll_fn(|context| Pin::new(&mut entries).poll_next(context)).await {
            let (entry, proposer) = next?;
            let (last, _) = self.0.applied_state().await?;
            let filled = fill_gaps(last, [entry]);
            self.0.apply(Entries(filled.into_iter())).await?;
            if let Some(proposer) = proposer {
                proposer.send(());
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        self.0.try_create_snapshot_builder(force).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        self.0.install_snapshot(meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.0.get_current_snapshot().await
    }
}

fn empty_store() -> (DenseLog, DenseStateMachine) {
    let log = QuorumLog::open(Arc::new(MemoryDisk::new()), "/quorum".into(), 4096).unwrap();
    let disk = QuorumDisk::new(log, None);
    let limits = SnapshotLimits {
        entries: u64::MAX,
        bytes: u64::MAX,
    };
    let state = Rc::new(State::new(OWN_ID, None, limits, Default::default()));
    (
        DenseLog(LogStore::new(disk.clone(), Rc::clone(&state))),
        DenseStateMachine(StateMachine::new(disk, state)),
    )
}

struct Builder;

impl StoreBuilder<QuorumTypes, DenseLog, DenseStateMachine> for Builder {
    async fn build(&self) -> Result<((), DenseLog, DenseStateMachine), StorageError<QuorumTypes>> {
        let (log, state_machine) = empty_store();
        Ok(((), log, state_machine))
    }
}

macro_rules! cases {
    ($($name:ident)*) => {$(
        #[actix::test]
        async fn $name() {
            let (log, state_machine) = empty_store();
            StorageSuite::$name(log, state_machine).await.unwrap();
        }
    )*};
}

cases! {
    last_membership_in_log_initial
    last_membership_in_log
    last_membership_in_log_multi_step
    get_membership_initial
    get_membership_from_log_and_empty_sm
    get_membership_from_empty_log_and_sm
    get_membership_from_log_le_sm_last_applied
    get_membership_from_log_gt_sm_last_applied_1
    get_membership_from_log_gt_sm_last_applied_2
    get_initial_state_without_init
    get_initial_state_membership_from_empty_log_and_sm
    get_initial_state_membership_from_sm_inlog_is_smaller
    get_initial_state_membership_from_log_insm_is_smaller
    get_initial_state_with_state
    get_initial_state_last_log_gt_sm
    get_initial_state_last_log_lt_sm
    get_initial_state_inverted_log_order
    get_initial_state_conflict_at_same_index
    get_initial_state_log_ids
    get_initial_state_re_apply_committed
    save_vote
    get_log_entries
    limited_get_log_entries
    leader_bounded_stream
    entries_stream
    try_get_log_entry
    log_reader_reads_new_entries
    initial_logs
    get_log_state
    get_log_id
    last_id_in_log
    last_applied_state
    purge_logs_upto_0
    purge_logs_upto_5
    purge_logs_upto_20
    delete_logs_after_11
    delete_logs_after_5
    delete_logs_after_0
    delete_logs_after_none
    append_to_log
    snapshot_meta
    snapshot_meta_optional
    apply_single
    apply_multiple
}

#[actix::test]
async fn transfer_snapshot() {
    StorageSuite::transfer_snapshot(&Builder).await.unwrap();
}
