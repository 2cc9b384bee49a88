use std::time::Duration;

use proptest::prelude::*;

use super::super::Ticket;
use super::super::transactions::EndedTransaction;
use super::*;

const ME: BrokerId = BrokerId(1);
const LATER: Moment = Moment(30_000);
const CONFIG: PartitionConfig = PartitionConfig {
    min_insync_replicas: 2,
    replica_lag_time_max: Duration::from_secs(60),
};

fn assignment(epoch: i32, isr: &[i32]) -> Assignment {
    Assignment {
        leader: ME,
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
        isr: isr.iter().map(|id| BrokerId(*id)).collect(),
    }
}

fn alone() -> Partition {
    let assignment = Assignment {
        replicas: vec![ME],
        ..assignment(5, &[1])
    };
    Partition::new(ME, assignment, CONFIG, (Offset(0), Offset(0)), Moment(0))
}

fn three(isr: &[i32]) -> Partition {
    let ends = (Offset(0), Offset(0));
    Partition::new(ME, assignment(5, isr), CONFIG, ends, Moment(0))
}

/// Delivers a follower's fetch and returns its effects, except for ISR changes.
fn fetched(partition: &mut Partition, follower: i32, offset: i64) -> Vec<Effect> {
    let mut effects = fetched_at(partition, follower, offset, 0);
    effects.retain(|effect| !matches!(effect, Effect::AlterIsr(_)));
    effects
}

fn fetched_at(partition: &mut Partition, follower: i32, offset: i64, now: u64) -> Vec<Effect> {
    let mut effects = Vec::new();
    let fetch = FollowerFetch {
        follower: BrokerId(follower),
        broker_epoch: 7,
        current_epoch: None,
        offset: Offset(offset),
        log_start: Offset(0),
        may_join: true,
    };
    partition.handle_follower_fetched(&fetch, Moment(now), &mut effects);
    effects
}

fn waiting(ticket: u64, acks: Acks, deadline: Moment) -> Option<WaitingWrite> {
    Some(WaitingWrite {
        ticket: Ticket(ticket),
        acks,
        deadline,
        epoch: LeaderEpoch(5),
    })
}

fn append(partition: &mut Partition, range: (i64, i64), acks: Acks, ticket: u64) -> Vec<Effect> {
    let mut effects = Vec::new();
    let caller = waiting(ticket, acks, LATER);
    partition.handle_appended(
        Offset(range.0),
        Offset(range.1),
        false,
        caller,
        &mut effects,
    );
    effects
}

#[test]
fn a_single_replica_acknowledges_acks_all_regardless_of_min_insync_replicas() {
    let mut partition = alone();
    assert_eq!(partition.handle_append(Acks::All, None), Ok(LeaderEpoch(5)));
    assert_eq!(
        append(&mut partition, (0, 3), Acks::All, 1),
        [
            Effect::Committed(Offset(3)),
            Effect::Respond(Ticket(1), WriteOutcome::Done)
        ]
    );
}

#[test]
fn acks_all_waits_for_every_replica_in_sync_and_acks_one_does_not() {
    let mut partition = three(&[1, 2]);
    assert_eq!(
        append(&mut partition, (0, 3), Acks::Leader, 1),
        [Effect::Respond(Ticket(1), WriteOutcome::Done)]
    );
    assert_eq!(append(&mut partition, (3, 5), Acks::All, 2), []);
    assert_eq!(
        fetched(&mut partition, 2, 4),
        [Effect::Committed(Offset(4))]
    );
    assert_eq!(
        fetched(&mut partition, 2, 5),
        [
            Effect::Committed(Offset(5)),
            Effect::Respond(Ticket(2), WriteOutcome::Done)
        ]
    );
}

#[test]
fn too_few_in_sync_replicas_refuse_acks_all_before_anything_is_stored() {
    let partition = three(&[1]);
    assert_eq!(
        partition.handle_append(Acks::All, None),
        Err(AppendRefusal::NotEnoughReplicas {
            in_sync: 1,
            required: 2
        })
    );
    assert_eq!(
        partition.handle_append(Acks::Leader, None),
        Ok(LeaderEpoch(5))
    );
}

#[test]
fn the_high_watermark_does_not_advance_below_min_isr() {
    let mut partition = three(&[1]);
    let mut effects = Vec::new();
    let caller = waiting(7, Acks::Leader, LATER);
    partition.handle_appended(Offset(0), Offset(5), false, caller, &mut effects);
    let answer = |ticket| Effect::Respond(Ticket(ticket), WriteOutcome::Done);
    assert_eq!(effects, [answer(7)], "acks=1 needs only the leader");
    assert_eq!(fetched(&mut partition, 2, 5), []);
    let bound = partition.read_bound(Reader::Consumer, None);
    assert_eq!(bound, Ok(Offset(0)));
    effects.clear();
    let grown = Assignment {
        partition_epoch: 6,
        ..assignment(5, &[1, 2])
    };
    partition.handle_assignment(grown, Moment(0), &mut effects);
    assert_eq!(effects, [Effect::Committed(Offset(5))]);
}

#[test]
fn a_pending_flush_delays_the_response_and_the_high_watermark() {
    let mut partition = alone();
    let mut effects = Vec::new();
    let caller = |ticket| waiting(ticket, Acks::Leader, LATER);
    partition.handle_appended(Offset(0), Offset(2), true, caller(1), &mut effects);
    partition.handle_appended(Offset(2), Offset(4), true, caller(2), &mut effects);
    assert_eq!(effects, []);
    partition.handle_flushed(Offset(2), &mut effects);
    assert_eq!(
        effects,
        [
            Effect::Committed(Offset(2)),
            Effect::Respond(Ticket(1), WriteOutcome::Done)
        ]
    );
    effects.clear();
    partition.handle_flushed(Offset(4), &mut effects);
    assert_eq!(
        effects,
        [
            Effect::Committed(Offset(4)),
            Effect::Respond(Ticket(2), WriteOutcome::Done)
        ]
    );
}

#[test]
fn a_timed_out_write_gets_no_second_response_on_commit() {
    let mut partition = three(&[1, 2]);
    append(&mut partition, (0, 1), Acks::All, 7);
    assert_eq!(partition.next_timeout(), Some(LATER));
    let mut effects = Vec::new();
    partition.handle_timeout(Moment(29_999), &mut effects);
    assert_eq!(effects, []);
    partition.handle_timeout(LATER, &mut effects);
    assert_eq!(
        effects,
        [Effect::Respond(Ticket(7), WriteOutcome::TimedOut)]
    );
    assert_eq!(
        fetched(&mut partition, 2, 1),
        [Effect::Committed(Offset(1))]
    );
}

#[test]
fn a_leader_change_fails_all_delayed_writes() {
    let mut partition = three(&[1, 2]);
    append(&mut partition, (0, 1), Acks::All, 7);
    let mut effects = Vec::new();
    let theirs = Assignment {
        leader: BrokerId(2),
        ..assignment(6, &[1, 2])
    };
    partition.handle_assignment(theirs, Moment(0), &mut effects);
    assert_eq!(
        effects,
        [Effect::Respond(Ticket(7), WriteOutcome::LeaderChanged)]
    );
    assert_eq!(
        partition.handle_append(Acks::Leader, None),
        Err(AppendRefusal::NotLeader)
    );
}

#[test]
fn delayed_writes_survive_an_epoch_bump_with_the_same_leader() {
    let mut partition = three(&[1, 2]);
    assert_eq!(append(&mut partition, (0, 1), Acks::All, 1), []);
    let mut effects = Vec::new();
    partition.handle_assignment(assignment(6, &[1, 2]), Moment(0), &mut effects);
    assert_eq!(effects, []);
    // Accepted in the previous epoch, but reported by the log only now.
    assert_eq!(append(&mut partition, (1, 2), Acks::All, 2), []);
    let done = |ticket| Effect::Respond(Ticket(ticket), WriteOutcome::Done);
    assert_eq!(append(&mut partition, (2, 3), Acks::Leader, 3), [done(3)]);
    partition.handle_epoch_started(LeaderEpoch(6), Offset(3), Moment(0), &mut effects);
    assert_eq!(effects, []);
    let committed = Effect::Committed(Offset(3));
    assert_eq!(fetched(&mut partition, 2, 3), [committed, done(1), done(2)]);
}

#[test]
fn a_write_accepted_before_another_broker_led_fails_with_leader_changed() {
    let mut partition = three(&[1, 2]);
    let theirs = Assignment {
        leader: BrokerId(2),
        ..assignment(6, &[1, 2])
    };
    partition.handle_assignment(theirs, Moment(0), &mut Vec::new());
    partition.handle_assignment(assignment(7, &[1, 2]), Moment(0), &mut Vec::new());
    let accepted = |epoch| partition.handle_append(Acks::Appended, Some(LeaderEpoch(epoch)));
    assert_eq!(
        [5, 7, 8].map(accepted),
        [
            Err(AppendRefusal::NotLeader),
            Ok(LeaderEpoch(7)),
            Err(AppendRefusal::NotLeader)
        ]
    );
    for (ticket, acks) in [(1, Acks::Leader), (2, Acks::All), (3, Acks::Appended)] {
        assert_eq!(
            append(&mut partition, (0, 1), acks, ticket),
            [Effect::Respond(Ticket(ticket), WriteOutcome::LeaderChanged)]
        );
    }
}

#[test]
fn older_epochs_are_fenced_and_newer_epochs_are_unknown() {
    let partition = three(&[1, 2, 3]);
    let bound = |epoch| partition.read_bound(Reader::Replica, epoch);
    assert_eq!(
        bound(Some(LeaderEpoch(4))),
        Err(FetchRefusal::FencedEpoch(LeaderEpoch(5)))
    );
    assert_eq!(
        bound(Some(LeaderEpoch(6))),
        Err(FetchRefusal::UnknownEpoch(LeaderEpoch(5)))
    );
    assert_eq!(bound(Some(LeaderEpoch(5))), Ok(Offset(0)));
    assert_eq!(bound(None), Ok(Offset(0)));
}

#[test]
fn a_replica_without_a_leader_serves_no_consumers() {
    let not_leader = Err(FetchRefusal::NotLeader);
    for (leader, expected) in [(BrokerId(2), Ok(Offset(3))), (BrokerId::NONE, not_leader)] {
        let assignment = Assignment {
            leader,
            ..assignment(5, &[1, 2])
        };
        let partition = Partition::new(ME, assignment, CONFIG, (Offset(3), Offset(9)), Moment(0));
        let bound = partition.read_bound_anywhere(Reader::Consumer, Some(LeaderEpoch(5)));
        assert_eq!(bound, expected);
    }
}

#[test]
fn a_transaction_holds_committed_readers_back_until_its_marker_is_committed() {
    let mut partition = three(&[1, 2]);
    let ended = [(4, 8), (2, 6)].map(|(first, marker)| EndedTransaction {
        first_offset: Offset(first),
        marker: Offset(marker),
    });
    partition.handle_transactions(Transactions {
        first_open: None,
        ended: ended.to_vec(),
    });
    append(&mut partition, (0, 10), Acks::Leader, 1);
    let stable = [1, 3, 6, 7, 8, 9, 10].map(|follower| {
        fetched(&mut partition, 2, follower);
        partition.read_bound(Reader::CommittedConsumer, None)
    });
    assert_eq!(stable, [1, 2, 2, 4, 4, 9, 10].map(|end| Ok(Offset(end))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Under random writes, follower progress, flushes, timeouts and new epochs of the same leader,
    /// the high watermark is monotonic and never passes an ISR member, and each write gets exactly
    /// one response.
    #[test]
    fn the_high_watermark_is_monotonic_and_each_write_gets_one_response(
        steps in prop::collection::vec((0u8..6, 1i64..5), 1..80),
    ) {
        let mut partition = three(&[1, 2]);
        let mut epoch = 5;
        let mut end = 0i64;
        let mut flushed = 0i64;
        let mut follower = 0i64;
        let mut now = 0u64;
        let mut tickets = 0u64;
        let mut answered = std::collections::BTreeSet::new();
        for (step, amount) in steps {
            let mut effects = Vec::new();
            let before = partition.high_watermark();
            match step {
                0 | 1 => {
                    let acks = if amount % 2 == 0 { Acks::All } else { Acks::Leader };
                    let caller = waiting(tickets, acks, Moment(now + 10));
                    tickets += 1;
                    let start = Offset(end);
                    let owed = step == 1;
                    end += amount;
                    if !owed && flushed == start.0 { flushed = end; }
                    partition.handle_appended(start, Offset(end), owed, caller, &mut effects);
                }
                2 => {
                    follower = (follower + amount).min(end);
                    effects.extend(fetched(&mut partition, 2, follower));
                }
                3 => {
                    flushed = end;
                    partition.handle_flushed(Offset(end), &mut effects);
                }
                4 => {
                    epoch += 1;
                    let renewed = assignment(epoch, &[1, 2]);
                    partition.handle_assignment(renewed, Moment(now), &mut effects);
                    prop_assert!(partition.high_watermark() >= before);
                    let epoch = LeaderEpoch(epoch);
                    partition.handle_epoch_started(epoch, Offset(end), Moment(now), &mut effects);
                }
                _ => {
                    now += amount.unsigned_abs();
                    partition.handle_timeout(Moment(now), &mut effects);
                }
            }
            prop_assert!(partition.high_watermark() >= before);
            prop_assert!(partition.high_watermark().0 <= follower);
            for effect in effects {
                if let Effect::Respond(ticket, _) = effect {
                    prop_assert!(answered.insert(ticket), "{ticket:?} was answered twice");
                }
            }
        }
        let mut effects = Vec::new();
        partition.handle_flushed(Offset(end), &mut effects);
        effects.extend(fetched(&mut partition, 2, end));
        let rest = effects.iter().filter(|effect| matches!(effect, Effect::Respond(..))).count();
        prop_assert_eq!(answered.len() + rest, usize::try_from(tickets).unwrap());
    }
}

#[test]
fn a_replica_with_a_full_disk_requests_once_to_leave_the_isr() {
    let no_space = |partition: &mut Partition| {
        let mut effects = Vec::new();
        partition.handle_no_space(&mut effects);
        effects
    };
    let leaves = |epoch, isr: &[i32]| {
        [Effect::AlterIsr(Box::new(IsrChange {
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: epoch,
            isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
        }))]
    };
    let mut partition = three(&[1, 2, 3]);
    assert_eq!(no_space(&mut partition), leaves(5, &[2, 3]));
    assert_eq!(no_space(&mut partition), []);
    let follows = Assignment {
        leader: BrokerId(2),
        ..assignment(6, &[3, 1])
    };
    partition.handle_assignment(follows, Moment(0), &mut Vec::new());
    assert_eq!(no_space(&mut partition), leaves(6, &[3]));
    partition.handle_assignment(assignment(7, &[2, 3]), Moment(0), &mut Vec::new());
    assert_eq!(no_space(&mut partition), [], "it has left");
    assert_eq!(no_space(&mut alone()), [], "it is the only replica");
}
