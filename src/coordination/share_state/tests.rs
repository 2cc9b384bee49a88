//! Tests of the share coordinator's state machine.

use super::batches::rank;
use super::*;
use milena_random::SplitMix64;
use milena_wire::model::Uuid;
use milena_wire::model::share::DeliveryState::{self, Acknowledged, Archived, Available};
use milena_wire::model::share::StateBatch;
use milena_wire::protocol::share_group_state::{decode, encode};

const NOW: Timestamp = Timestamp(1_000);

/// A state machine with its log.
struct Shard {
    states: ShareStates,
    log: Vec<Record>,
}

impl Shard {
    fn new(updates_per_snapshot: u32) -> Shard {
        Shard {
            states: ShareStates::new(updates_per_snapshot),
            log: Vec::new(),
        }
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    fn append(&mut self, record: Record) {
        self.states.replay(record.clone(), self.end());
        self.log.push(record);
    }

    fn send(&mut self, partition: i32, request: Request) -> Result<Response, StateError> {
        let key = key(partition);
        let plan = self.states.plan(&key, request, true, NOW)?;
        if let Some(change) = plan.change {
            self.append(Record { key, change });
        }
        Ok(plan.response)
    }

    fn state(&mut self) -> ShareState {
        let epoch = summary(self.states.entries.get(&key(0))).leader_epoch;
        match self.send(0, Request::Read(epoch, Vec::new())) {
            Ok(Response::State(state)) => state,
            other => panic!("{other:?}"),
        }
    }

    fn snapshot_idle(&mut self, before: Offset) -> usize {
        let records = self.states.plan_idle_snapshots(before, self.end(), NOW);
        let count = records.len();
        records.into_iter().for_each(|record| self.append(record));
        count
    }
}

fn key(partition: i32) -> SharePartitionKey {
    SharePartitionKey {
        group: "g".into(),
        topic_id: Uuid([1; 16]),
        partition,
    }
}

fn batch(first: i64, last: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset: Offset(first),
        last_offset: Offset(last),
        state,
        delivery_count,
    }
}

fn initialize(state_epoch: i32, start: Option<i64>) -> Request {
    Request::Initialize {
        state_epoch,
        start_offset: start.map(Offset),
        log_epoch: None,
        epochs: Vec::new(),
    }
}

fn delete(state_epoch: Option<i32>) -> Request {
    Request::Delete { state_epoch }
}

fn truncate(leader_epoch: i32, end: i64) -> Request {
    Request::Truncate {
        state_epoch: 1,
        leader_epoch: LeaderEpoch(leader_epoch),
        end: Offset(end),
    }
}

fn write(state_epoch: i32, leader_epoch: i32, start: i64, batches: &[StateBatch]) -> Request {
    Request::Write(StateWrite {
        state_epoch,
        leader_epoch: LeaderEpoch(leader_epoch),
        start_offset: Some(Offset(start)),
        delivery_complete_count: 0,
        batches: batches.to_vec(),
    })
}

fn random_batches(random: &mut SplitMix64) -> Vec<StateBatch> {
    (0..random.below(6))
        .map(|_| {
            let first = random.below(30) as i64;
            let state = [Available, Acknowledged, Archived][random.below(3) as usize];
            let last = first + random.below(10) as i64;
            batch(first, last, state, random.below(3) as i16)
        })
        .collect()
}

#[test]
fn combining_gives_each_offset_its_most_advanced_state() {
    let mut random = SplitMix64::new(1);
    for _ in 0..2_000 {
        let old = random_batches(&mut random);
        let new = random_batches(&mut random);
        let start = Offset(random.below(10) as i64);
        let combined = combine(&combine(&[], &old, None), &new, Some(start));
        for offset in (0..45).map(Offset) {
            let covers = |b: &&StateBatch| (b.first_offset..=b.last_offset).contains(&offset);
            let expected = old.iter().chain(&new).filter(covers).map(rank).max();
            let actual: Vec<_> = combined.iter().filter(covers).map(rank).collect();
            assert_eq!(actual, Vec::from_iter(expected.filter(|_| offset >= start)));
        }
        assert!(combined.is_sorted_by(|a, b| {
            a.last_offset + i64::from(rank(a) == rank(b)) < b.first_offset
        }));
    }
    let all = [batch(0, i64::MAX, Archived, 1)];
    assert_eq!(combine(&all, &all, None), all);
}

#[test]
fn a_read_fences_older_leaders_even_after_a_new_initialization() {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, None)).unwrap();
    shard
        .send(0, Request::Read(LeaderEpoch(4), Vec::new()))
        .unwrap();
    let fenced = Err(StateError::FencedLeaderEpoch);
    assert_eq!(shard.send(0, write(1, 3, 5, &[])), fenced);
    shard.send(0, initialize(2, None)).unwrap();
    assert_eq!(
        shard.send(0, Request::Read(LeaderEpoch(3), Vec::new())),
        fenced
    );
    assert_eq!(shard.send(0, write(2, 4, 5, &[])), Ok(Response::Done));
}

#[test]
fn a_new_state_epoch_discards_the_state_and_fences_other_epochs() {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, None)).unwrap();
    let accepted = [batch(12, 13, Acknowledged, 1)];
    shard.send(0, write(1, 0, 10, &accepted)).unwrap();
    shard.send(0, initialize(2, Some(3))).unwrap();
    for stale in [
        initialize(1, None),
        write(1, 0, 20, &[]),
        write(3, 0, 20, &[]),
    ] {
        assert_eq!(shard.send(0, stale), Err(StateError::FencedStateEpoch));
    }
    let expected = ShareState {
        state_epoch: 2,
        start_offset: Some(Offset(3)),
        batches: Vec::new(),
        log_epoch: None,
    };
    assert_eq!(shard.state(), expected);
}

#[test]
fn delayed_copies_of_requests_do_not_undo_progress() {
    let mut shard = Shard::new(2);
    let requests = [
        initialize(1, Some(0)),
        write(1, 0, 2, &[batch(2, 9, Available, 2)]),
        write(1, 0, 5, &[batch(7, 8, Acknowledged, 1)]),
    ];
    for request in requests.iter().chain(requests.iter().rev()) {
        shard.send(0, request.clone()).unwrap();
    }
    let state = shard.state();
    assert_eq!(state.start_offset, Some(Offset(5)));
    let expected = [
        batch(5, 6, Available, 2),
        batch(7, 8, Acknowledged, 1),
        batch(9, 9, Available, 2),
    ];
    assert_eq!(state.batches, expected);
}

#[test]
fn a_deletion_fences_older_epochs_and_cannot_remove_a_newer_state() {
    let mut shard = Shard::new(500);
    let fenced = Err(StateError::FencedStateEpoch);
    shard.send(0, initialize(5, Some(100))).unwrap();
    shard.send(0, delete(Some(6))).unwrap();
    assert_eq!(shard.states.count(), 0);
    let late_write = shard.send(0, write(5, 0, 100, &[]));
    assert_eq!(late_write, Err(StateError::WriteUninitialized));
    assert_eq!(shard.send(0, initialize(5, Some(100))), fenced);
    assert_eq!(shard.send(0, initialize(6, Some(0))), fenced);

    shard.send(0, initialize(7, Some(0))).unwrap();
    assert_eq!(shard.send(0, delete(Some(6))), fenced);
    assert_eq!(shard.send(0, write(5, 0, 100, &[])), fenced);
    assert_eq!(shard.state().start_offset, Some(Offset(0)));
    assert_eq!(shard.states.count(), 1);
}

#[test]
fn a_deleted_state_is_removed_after_an_hour() {
    let mut shard = Shard::new(500);
    shard.send(0, delete(Some(1))).unwrap();
    shard.send(1, initialize(1, None)).unwrap();
    let removed_after = |ms| {
        let records = shard
            .states
            .plan_tombstones(|_| true, Timestamp(NOW.0 + ms));
        Vec::from_iter(records.iter().map(|record| record.key.partition))
    };
    assert_eq!(removed_after(DELETED_RETENTION_MS - 1), [0; 0]);
    assert_eq!(removed_after(DELETED_RETENTION_MS), [0]);
}

#[test]
fn a_truncation_discards_the_state_of_lost_records_once() {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, None)).unwrap();
    let accepted = [batch(12, 19, Acknowledged, 1), batch(25, 29, Archived, 1)];
    shard.send(0, write(1, 0, 10, &accepted)).unwrap();
    shard.send(0, truncate(1, 15)).unwrap();
    assert_eq!(shard.state().batches, [batch(12, 14, Acknowledged, 1)]);
    let summary = summary(shard.states.entries.get(&key(0)));
    assert_eq!(summary.delivery_complete_count, 3);

    shard.send(0, truncate(2, 4)).unwrap();
    assert_eq!(shard.state().end_offset(), Some(Offset(4)));
    shard.send(0, write(1, 2, 8, &[])).unwrap();
    shard.send(0, truncate(2, 4)).unwrap();
    assert_eq!(shard.state().start_offset, Some(Offset(8)));
}

/// Returns the read of a leader whose log has these epochs and start offsets.
fn read(epochs: &[(i32, i64)]) -> Request {
    let epochs = Vec::from_iter(epochs.iter().map(|it| (LeaderEpoch(it.0), Offset(it.1))));
    Request::Read(epochs.last().unwrap().0, epochs)
}

#[test]
fn a_truncation_and_another_log_are_flushed_but_progress_is_not() {
    let mut shard = Shard::new(0);
    shard.send(0, initialize(1, Some(0))).unwrap();
    shard.send(0, read(&[(0, 0)])).unwrap();
    for (request, expected) in [
        (write(1, 0, 20, &[batch(25, 29, Acknowledged, 1)]), false),
        (write(1, 0, 30, &[]), false),
        (truncate(1, 15), true),
        (read(&[(0, 0), (2, 15)]), true),
        (write(1, 2, 20, &[]), false),
        (read(&[(0, 0), (1, 5), (3, 30)]), true),
    ] {
        let plan = shard.states.plan(&key(0), request, true, NOW).unwrap();
        let record = Record {
            key: key(0),
            change: plan.change.unwrap(),
        };
        assert_eq!(shard.states.sets_start(&record), expected, "{record:?}");
        shard.append(record);
    }
}

#[test]
fn unfinished_records_that_one_leader_lacks_are_delivered_by_the_next() {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, Some(0))).unwrap();
    shard.send(0, read(&[(0, 0)])).unwrap();
    let accepted = [batch(5, 5, Acknowledged, 1)];
    shard.send(0, write(1, 0, 2, &accepted)).unwrap();
    shard.send(0, read(&[(1, 7)])).unwrap();
    shard.send(0, write(1, 1, 8, &[])).unwrap();
    shard.send(0, read(&[(0, 0), (2, 6)])).unwrap();
    assert_eq!(shard.state().start_offset, Some(Offset(2)));
}

#[test]
fn a_state_is_compared_with_the_log_once_per_leader_epoch() {
    let mut shard = Shard::new(500);
    let checks = |shard: &Shard, epoch| shard.states.log_checks(|_| Some(LeaderEpoch(epoch)));
    shard.send(0, initialize(1, None)).unwrap();
    assert_eq!(checks(&shard, 1), []);
    shard.send(0, write(1, 1, 10, &[])).unwrap();
    assert_eq!(checks(&shard, 1), []);

    let intact = checks(&shard, 2).remove(0);
    assert_eq!(intact.epoch(), LeaderEpoch(1));
    assert_eq!(shard.states.finish_log_check(&intact, Offset(10)), None);
    assert_eq!(checks(&shard, 2), []);

    let outdated = checks(&shard, 3).remove(0);
    shard.send(0, write(1, 2, 20, &[])).unwrap();
    assert_eq!(shard.states.finish_log_check(&outdated, Offset(5)), None);

    let short = checks(&shard, 3).remove(0);
    let request = shard.states.finish_log_check(&short, Offset(15));
    let unstored = summary(shard.states.entries.get(&key(0)));
    assert_eq!(unstored.start_offset, Some(Offset(15)));
    shard.send(0, request.unwrap()).unwrap();
    assert_eq!(shard.state().start_offset, Some(Offset(15)));
    let delayed = shard.send(0, write(1, 2, 25, &[]));
    assert_eq!(delayed, Err(StateError::FencedLeaderEpoch));
}

/// Returns a shard with a state without a log epoch, which was upgraded in this leader epoch.
fn upgraded_shard(epoch: i32) -> Shard {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, Some(10))).unwrap();
    let epochs = BTreeMap::from([(key(0).topic_id, vec![LeaderEpoch(epoch)])]);
    shard.states.upgrade_epochs = UpgradeEpochs(epochs.into());
    shard
}

#[test]
fn a_state_without_a_log_epoch_gets_one_at_its_first_check() {
    for upgrade_epoch in [2, 4] {
        let mut shard = upgraded_shard(upgrade_epoch);
        let check = shard.states.log_checks(|_| Some(LeaderEpoch(4))).remove(0);
        assert_eq!(check.epoch(), LeaderEpoch(upgrade_epoch));
        let request = shard.states.finish_log_check(&check, Offset(30));
        shard.send(0, request.unwrap()).unwrap();
        assert_eq!(shard.state().start_offset, Some(Offset(10)));
        assert_eq!(shard.state().log_epoch, Some(LeaderEpoch(4)));
    }
}

#[test]
fn a_read_by_a_new_leader_keeps_the_epoch_of_an_old_state() {
    let mut shard = upgraded_shard(2);
    shard
        .send(0, Request::Read(LeaderEpoch(5), Vec::new()))
        .unwrap();
    assert_eq!(shard.state().log_epoch, Some(LeaderEpoch(2)));
}

#[test]
fn an_old_state_that_was_read_after_the_upgrade_has_the_epoch_of_its_reader() {
    let mut shard = upgraded_shard(2);
    let entry = shard.states.entries.get_mut(&key(0)).unwrap();
    entry.state.progress.leader_epoch = LeaderEpoch(3);
    let check = shard.states.log_checks(|_| Some(LeaderEpoch(6))).remove(0);
    assert_eq!(check.epoch(), LeaderEpoch(3));
}

#[test]
fn invalid_requests_write_nothing() {
    let mut shard = Shard::new(500);
    shard.send(0, initialize(1, None)).unwrap();
    let many: Vec<_> = (0..=BATCHES_MAX as i64)
        .map(|index| batch(2 * index, 2 * index, Archived, 1))
        .collect();
    let reversed = [batch(5, 4, Archived, 1)];
    for (partition, request, error) in [
        (-1, delete(None), StateError::NegativePartition),
        (0, write(1, -1, 0, &[]), StateError::NegativeEpoch),
        (1, write(1, 0, 0, &[]), StateError::WriteUninitialized),
        (
            1,
            Request::Read(LeaderEpoch(0), Vec::new()),
            StateError::ReadUninitialized,
        ),
        (0, write(1, 0, 0, &reversed), StateError::InvalidBatch),
        (0, write(1, 0, 0, &many), StateError::TooManyBatches),
    ] {
        assert_eq!(shard.send(partition, request), Err(error));
    }
    let unknown = shard.states.plan(&key(1), initialize(1, None), false, NOW);
    assert_eq!(unknown, Err(StateError::UnknownPartition));
    assert_eq!(shard.log.len(), 1);
}

#[test]
fn idle_snapshots_let_pruning_advance_and_then_stop() {
    let mut shard = Shard::new(3);
    shard.send(0, initialize(1, None)).unwrap();
    shard.send(1, initialize(1, None)).unwrap();
    for start in 0..8 {
        shard.send(1, write(1, 0, start, &[])).unwrap();
    }
    assert_eq!(shard.states.first_needed_offset(), Some(Offset(0)));
    assert_eq!(shard.snapshot_idle(Offset(2)), 1);
    assert_eq!(shard.states.first_needed_offset(), Some(Offset(9)));
    assert_eq!(shard.snapshot_idle(shard.end()), 0);
}

#[test]
fn the_pruned_log_restores_the_same_state() {
    for seed in 0..100 {
        let mut random = SplitMix64::new(seed);
        let mut shard = Shard::new(random.below(4) as u32);
        for step in 0..120 {
            let epoch = step / 40;
            let request = match random.below(20) {
                0 => delete((step % 2 == 0).then_some(epoch + 1)),
                6 => truncate(step, random.below(30) as i64),
                1..=3 => initialize(epoch, None),
                4 => Request::Read(LeaderEpoch(step), Vec::new()),
                5 => {
                    shard.snapshot_idle(shard.end() + -5);
                    continue;
                }
                _ => write(
                    epoch,
                    step,
                    i64::from(step / 8),
                    &random_batches(&mut random),
                ),
            };
            let _ = shard.send(random.below(3) as i32, request);
        }
        // A load may also begin earlier, in the middle of another key's updates.
        let needed = shard.states.first_needed_offset().unwrap_or(shard.end());
        let start = random.below(needed.0 as u64 + 1) as usize;
        let mut loaded = ShareStates::new(shard.states.updates_per_snapshot);
        for (offset, record) in shard.log.iter().enumerate().skip(start) {
            let encoded = encode(record).unwrap();
            let decoded = decode(&encoded.key, encoded.value.as_deref()).unwrap();
            loaded.replay(decoded.unwrap(), Offset(offset as i64));
        }
        assert_eq!(format!("{loaded:?}"), format!("{:?}", shard.states));
    }
}

#[test]
fn deleted_states_beyond_their_memory_keep_only_new_partitions_out_until_they_expire() {
    let mut shard = Shard::new(10);
    shard.states = ShareStates::new(10).with_deleted_bytes_max(2 * DELETED_BYTES);
    shard.send(0, initialize(1, Some(0))).unwrap();
    for partition in [1, 2] {
        shard.send(partition, initialize(1, None)).unwrap();
        shard.send(partition, delete(Some(2))).unwrap();
    }
    let rejected = shard.send(3, initialize(1, None));
    assert_eq!(rejected, Err(StateError::TooManyPartitions));
    shard.send(3, delete(Some(2))).unwrap();
    assert_eq!(shard.states.entries.len(), 3);
    shard.send(0, write(1, 0, 5, &[])).unwrap();
    let later = Timestamp(NOW.0 + SCARCE_RETENTION_MS);
    for record in shard.states.plan_tombstones(|_| true, later) {
        shard.append(record);
    }
    shard.send(3, initialize(3, None)).unwrap();
}
