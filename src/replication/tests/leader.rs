//! Unit tests of how a leader shrinks and expands the ISR.

use std::time::Duration;

use crate::*;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

const SECOND: u64 = 1000;

fn assignment(partition_epoch: i32, isr: &[i32]) -> Assignment {
    Assignment {
        leader: BrokerId(1),
        leader_epoch: LeaderEpoch(5),
        partition_epoch,
        replicas: [1, 2, 3].map(BrokerId).to_vec(),
        isr: isr.iter().map(|id| BrokerId(*id)).collect(),
    }
}

/// Returns a leader with ten records, at time zero.
fn leader(isr: &[i32]) -> Partition {
    leader_with_minimum(isr, 1)
}

fn leader_with_minimum(isr: &[i32], min_insync_replicas: usize) -> Partition {
    let config = PartitionConfig {
        min_insync_replicas,
        replica_lag_time_max: Duration::from_secs(30),
    };
    let ends = (Offset(0), Offset(0));
    let mut leader = Partition::new(BrokerId(1), assignment(1, isr), config, ends, Moment(0));
    leader.handle_appended(Offset(0), Offset(10), false, None, &mut Vec::new());
    leader
}

fn fetch(follower: i32, offset: i64) -> FollowerFetch {
    FollowerFetch {
        follower: BrokerId(follower),
        broker_epoch: 40 + i64::from(follower),
        current_epoch: Some(LeaderEpoch(5)),
        offset: Offset(offset),
        log_start: Offset(0),
        may_join: true,
    }
}

/// Delivers a follower's fetch and returns the resulting ISR change request, if any.
fn fetched(leader: &mut Partition, follower: i32, offset: i64, now: u64) -> Option<IsrChange> {
    let mut effects = Vec::new();
    leader.handle_follower_fetched(&fetch(follower, offset), Moment(now), &mut effects);
    requested_change(effects)
}

fn timeout(leader: &mut Partition, now: u64) -> Option<IsrChange> {
    let mut effects = Vec::new();
    leader.handle_timeout(Moment(now), &mut effects);
    requested_change(effects)
}

fn requested_change(effects: Vec<Effect>) -> Option<IsrChange> {
    effects.into_iter().find_map(|effect| match effect {
        Effect::AlterIsr(change) => Some(*change),
        _ => None,
    })
}

fn change(partition_epoch: i32, isr: &[(i32, i64)]) -> Option<IsrChange> {
    Some(IsrChange {
        leader_epoch: LeaderEpoch(5),
        partition_epoch,
        isr: isr
            .iter()
            .map(|(id, epoch)| (BrokerId(*id), *epoch))
            .collect(),
    })
}

#[test]
fn a_follower_that_lags_leaves_and_counts_until_the_controller_has_agreed() {
    let mut leader = leader(&[1, 2, 3]);
    assert_eq!(fetched(&mut leader, 2, 10, 20 * SECOND), None);
    assert_eq!(fetched(&mut leader, 3, 4, 20 * SECOND), None);
    assert_eq!(leader.next_timeout(), Some(Moment(30 * SECOND + 1)));
    assert_eq!(timeout(&mut leader, 30 * SECOND), None);
    let left = change(1, &[(1, -1), (2, 42)]);
    assert_eq!(timeout(&mut leader, 30 * SECOND + 1), left);
    assert_eq!(leader.high_watermark(), Offset(4));
    assert_eq!(
        timeout(&mut leader, 40 * SECOND),
        None,
        "the change is already pending"
    );
    leader.handle_assignment(assignment(2, &[1, 2]), Moment(41 * SECOND), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(10));
}

#[test]
fn a_caught_up_follower_of_an_idle_partition_never_lags() {
    let mut leader = leader(&[1, 2]);
    fetched(&mut leader, 2, 10, SECOND);
    assert_eq!(leader.next_timeout(), None);
    assert_eq!(timeout(&mut leader, 1000 * SECOND), None);
    fetched(&mut leader, 2, 10, 1000 * SECOND);
    // A follower that always reaches the log end of its previous fetch stays in the ISR too.
    for step in 0..100 {
        let end = 10 + step;
        leader.handle_appended(Offset(end), Offset(end + 1), false, None, &mut Vec::new());
        let now = (1000 + 10 * step.unsigned_abs()) * SECOND;
        assert_eq!(fetched(&mut leader, 2, end, now), None);
        assert_eq!(timeout(&mut leader, now), None);
    }
}

/// Appends ten records every second, which followers 2 and 3 fetch after these numbers of seconds.
/// Returns the first ISR change of five minutes.
fn replicate_with_delays(mut leader: Partition, delays: [i64; 2]) -> Option<IsrChange> {
    (1..300).find_map(|second: i64| {
        let (end, now) = (10 + 10 * second, second.unsigned_abs() * SECOND);
        leader.handle_appended(Offset(end - 10), Offset(end), false, None, &mut Vec::new());
        let [two, three] = delays.map(|delay| (end - 10 * delay).max(10));
        fetched(&mut leader, 2, two, now)
            .or_else(|| fetched(&mut leader, 3, three, now))
            .or_else(|| timeout(&mut leader, now))
    })
}

#[test]
fn followers_with_a_lasting_backlog_stay_unless_their_delay_exceeds_the_limit() {
    let replicate = |delays| replicate_with_delays(leader(&[1, 2, 3]), delays);
    assert_eq!(replicate([3, 3]), None);
    assert_eq!(replicate([2, 25]), None);
    assert_eq!(replicate([5, 31]), change(1, &[(1, -1), (2, 42)]));
}

#[test]
fn followers_that_keep_advancing_leave_once_a_backlog_takes_too_long() {
    let mut leader = leader_with_minimum(&[1, 2, 3], 2);
    // They copy half of what is appended, so each backlog takes twice as long as the previous one.
    let removal = (1..300).find_map(|second: i64| {
        let (end, now) = (10 + 10 * second, second.unsigned_abs() * SECOND);
        leader.handle_appended(Offset(end - 10), Offset(end), false, None, &mut Vec::new());
        let change = fetched(&mut leader, 2, 10 + 5 * second, now)
            .or_else(|| fetched(&mut leader, 3, 10 + 5 * second, now))?;
        Some((second, change.isr))
    });
    // The backlogs end after 6, 12, 24 and 48 s, and the next one would take 48 s.
    assert_eq!(removal, Some((48 + 31, vec![(BrokerId(1), -1)])));
}

#[test]
fn an_outpaced_follower_leaves_unless_the_minimum_needs_it() {
    let left = change(1, &[(1, -1), (2, 42)]);
    for (min_isr, expected) in [(1, left.clone()), (2, left), (3, None)] {
        // Follower 2 keeps up, also if it always has one fetch in flight.
        for delays in [[0, 5], [1, 5]] {
            let leader = leader_with_minimum(&[1, 2, 3], min_isr);
            assert_eq!(replicate_with_delays(leader, delays), expected);
        }
    }
    for (min_isr, expected) in [(1, change(1, &[(1, -1)])), (2, None)] {
        let leader = leader_with_minimum(&[1, 2], min_isr);
        assert_eq!(replicate_with_delays(leader, [5, 300]), expected);
    }
}

#[test]
fn a_follower_with_a_backlog_joins_when_it_advances_beyond_the_high_watermark() {
    // The high watermark stays at zero, because the ISR is below the minimum.
    let mut leader = leader_with_minimum(&[1], 2);
    assert_eq!(fetched(&mut leader, 2, 3, SECOND), None);
    assert_eq!(fetched(&mut leader, 2, 3, 2 * SECOND), None, "it is stuck");
    let joined = change(1, &[(1, -1), (2, 42)]);
    assert_eq!(fetched(&mut leader, 2, 4, 3 * SECOND), joined);
    leader.handle_assignment(assignment(2, &[1, 2]), Moment(3 * SECOND), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(4));
    assert_eq!(timeout(&mut leader, 33 * SECOND), None);
}

#[test]
fn the_high_watermark_does_not_wait_for_a_delayed_follower_outside_the_isr() {
    let mut leader = leader(&[1]);
    leader.handle_appended(Offset(10), Offset(100), false, None, &mut Vec::new());
    for second in 1..20_i64 {
        let end = 100 + 10 * second;
        leader.handle_appended(Offset(end - 10), Offset(end), false, None, &mut Vec::new());
        assert_eq!(leader.high_watermark(), Offset(end));
        let now = second.unsigned_abs() * SECOND;
        assert_eq!(fetched(&mut leader, 2, end - 30, now), None);
    }
}

#[test]
fn a_follower_that_has_caught_up_joins_and_counts_at_once() {
    let mut leader = leader(&[1]);
    assert_eq!(leader.high_watermark(), Offset(10));
    assert_eq!(fetched(&mut leader, 2, 9, SECOND), None);
    let joined = change(1, &[(1, -1), (2, 42)]);
    assert_eq!(fetched(&mut leader, 2, 10, 2 * SECOND), joined);
    leader.handle_appended(Offset(10), Offset(12), false, None, &mut Vec::new());
    assert_eq!(
        leader.high_watermark(),
        Offset(10),
        "the follower may be in the ISR already"
    );
    assert_eq!(fetched(&mut leader, 2, 12, 2 * SECOND), None);
    assert_eq!(leader.high_watermark(), Offset(12));
}

#[test]
fn a_rejected_isr_change_is_retried_after_a_second() {
    let mut leader = leader(&[1]);
    let joined = change(1, &[(1, -1), (3, 43)]);
    assert_eq!(fetched(&mut leader, 3, 10, 0), joined);
    leader.handle_isr_refused(1, Moment(SECOND), &mut Vec::new());
    assert_eq!(fetched(&mut leader, 3, 10, 2 * SECOND - 1), None);
    assert_eq!(fetched(&mut leader, 3, 10, 2 * SECOND), joined);
}

#[test]
fn the_high_watermark_ignores_a_follower_removed_from_the_isr() {
    let mut leader = leader(&[1, 2]);
    fetched(&mut leader, 2, 10, SECOND);
    leader.handle_assignment(assignment(2, &[1]), Moment(2 * SECOND), &mut Vec::new());
    leader.handle_appended(Offset(10), Offset(12), false, None, &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(12));
}

#[test]
fn unknown_replicas_and_stale_broker_epochs_are_rejected() {
    let mut leader = leader(&[1, 2]);
    let unknown = Err(FetchRefusal::UnknownEpoch(LeaderEpoch(5)));
    assert_eq!(leader.check_follower(&fetch(2, 0)), Ok(()));
    assert_eq!(leader.check_follower(&fetch(9, 0)), unknown);
    let without_epoch = FollowerFetch {
        current_epoch: None,
        ..fetch(9, 0)
    };
    let not_leader = Err(FetchRefusal::NotLeader);
    assert_eq!(leader.check_follower(&without_epoch), not_leader);
    fetched(&mut leader, 2, 3, 0);
    let earlier = FollowerFetch {
        broker_epoch: 41,
        ..fetch(2, 10)
    };
    assert_eq!(leader.check_follower(&earlier), not_leader);
    leader.handle_follower_fetched(&earlier, Moment(0), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(3));
}

#[test]
fn a_follower_joins_the_isr_only_after_reaching_the_epoch_start_offset() {
    let config = PartitionConfig {
        min_insync_replicas: 1,
        replica_lag_time_max: Duration::from_secs(30),
    };
    // Ten records, and only three of them are known to be committed.
    let ends = (Offset(3), Offset(10));
    let assignment = assignment(1, &[1, 3]);
    let mut leader = Partition::new(BrokerId(1), assignment, config, ends, Moment(0));
    assert_eq!(fetched(&mut leader, 2, 9, 0), None);
    let joined = change(1, &[(1, -1), (2, 42), (3, -1)]);
    assert_eq!(fetched(&mut leader, 2, 10, 0), joined);
}

#[test]
fn nothing_is_committed_before_the_log_switches_to_the_new_epoch() {
    let mut leader = leader(&[1]);
    let next = Assignment {
        leader_epoch: LeaderEpoch(6),
        ..assignment(2, &[1])
    };
    leader.handle_assignment(next, Moment(0), &mut Vec::new());
    leader.handle_appended(Offset(10), Offset(11), false, None, &mut Vec::new());
    leader.handle_epoch_started(LeaderEpoch(5), Offset(11), Moment(0), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(10));
    let follower = FollowerFetch {
        current_epoch: Some(LeaderEpoch(6)),
        ..fetch(2, 10)
    };
    let not_yet = Err(FetchRefusal::UnknownEpoch(LeaderEpoch(6)));
    assert_eq!(
        leader.check_follower(&follower),
        not_yet,
        "the log may still be truncated"
    );
    leader.handle_epoch_started(LeaderEpoch(6), Offset(11), Moment(0), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(11));
    assert_eq!(leader.check_follower(&follower), Ok(()));
}

#[test]
fn the_high_watermark_ignores_an_ineligible_follower() {
    let mut leader = leader(&[1, 2]);
    assert_eq!(fetched(&mut leader, 2, 10, SECOND), None);
    assert_eq!(leader.high_watermark(), Offset(10));
    // The follower shuts down: it leaves the ISR first, then its last fetches arrive.
    leader.handle_assignment(assignment(2, &[1]), Moment(SECOND), &mut Vec::new());
    let last = FollowerFetch {
        may_join: false,
        ..fetch(2, 10)
    };
    let mut effects = Vec::new();
    leader.handle_follower_fetched(&last, Moment(SECOND), &mut effects);
    leader.handle_follower_waits(BrokerId(2), Moment(2 * SECOND));
    assert_eq!(requested_change(effects), None);
    leader.handle_appended(Offset(10), Offset(11), false, None, &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(11));
    let back = change(2, &[(1, -1), (2, 42)]);
    assert_eq!(fetched(&mut leader, 2, 11, 3 * SECOND), back);
}

#[test]
fn a_follower_that_left_the_isr_is_ignored_until_it_reaches_the_new_log_end() {
    let mut leader = leader(&[1, 2, 3]);
    fetched(&mut leader, 2, 10, SECOND);
    fetched(&mut leader, 3, 10, SECOND);
    leader.handle_appended(Offset(10), Offset(12), false, None, &mut Vec::new());
    // The follower had no disk space for those two records.
    leader.handle_assignment(assignment(2, &[1, 3]), Moment(SECOND), &mut Vec::new());
    fetched(&mut leader, 2, 10, SECOND + 1);
    fetched(&mut leader, 3, 12, SECOND + 1);
    assert_eq!(leader.high_watermark(), Offset(12));
}

#[test]
fn the_high_watermark_does_not_wait_for_a_follower_that_returns_far_behind() {
    let mut leader = leader(&[1, 2]);
    fetched(&mut leader, 2, 10, SECOND);
    leader.handle_assignment(assignment(2, &[1]), Moment(2 * SECOND), &mut Vec::new());
    leader.handle_appended(Offset(10), Offset(5000), false, None, &mut Vec::new());
    // The follower returns within replica.lag.time.max.ms, at the log end of its departure.
    assert_eq!(fetched(&mut leader, 2, 10, 5 * SECOND), None);
    leader.handle_appended(Offset(5000), Offset(5001), false, None, &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(5001));
}

#[test]
fn a_reader_diverges_if_its_epoch_is_unknown_or_ended_before_its_offset() {
    let found = (LeaderEpoch(3), Offset(40));
    let diverging = |epoch, offset| diverging_epoch(LeaderEpoch(epoch), Offset(offset), found);
    assert_eq!(diverging(3, 40), None);
    assert_eq!(diverging(3, 41), Some(found));
    assert_eq!(diverging(4, 10), Some(found));
}

#[test]
fn eligible_leaders_keep_the_isr_below_the_minimum() {
    let config = PartitionConfig {
        min_insync_replicas: 2,
        replica_lag_time_max: Duration::ZERO,
    };
    let minimum = |isr, eligible| {
        config
            .protecting_eligible_leaders(isr, eligible)
            .min_insync_replicas
    };
    assert_eq!([minimum(2, 0), minimum(2, 1), minimum(0, 1)], [2, 3, 2]);
}

/// Appends one record with `acks=1`, and returns the outcome unless the write is delayed.
fn write_with_acks_1(leader: &mut Partition) -> Option<WriteOutcome> {
    let start = leader.log_end_offset();
    let caller = WaitingWrite {
        ticket: Ticket(start.0.unsigned_abs()),
        acks: Acks::Leader,
        deadline: Moment(30 * SECOND),
        epoch: leader.leader_epoch(),
    };
    let mut effects = Vec::new();
    leader.handle_appended(
        start,
        Offset(start.0 + 1),
        false,
        Some(caller),
        &mut effects,
    );
    effects.into_iter().find_map(|effect| match effect {
        Effect::Respond(_, outcome) => Some(outcome),
        _ => None,
    })
}

#[test]
fn a_stopping_leader_acknowledges_only_replicated_writes() {
    let mut leader = leader(&[1, 2]);
    assert!(!leader.lacks_acknowledged(BrokerId(2)));
    assert_eq!(write_with_acks_1(&mut leader), Some(WriteOutcome::Done));
    leader.handle_stopping();
    assert_eq!(write_with_acks_1(&mut leader), None);
    assert!(leader.lacks_acknowledged(BrokerId(2)));
    fetched(&mut leader, 2, 11, SECOND);
    assert!(!leader.lacks_acknowledged(BrokerId(2)));
    let mut effects = Vec::new();
    leader.handle_follower_fetched(&fetch(2, 12), Moment(SECOND), &mut effects);
    assert!(effects.contains(&Effect::Respond(Ticket(11), WriteOutcome::Done)));
}

#[test]
fn a_stopping_leader_below_the_minimum_delays_no_write() {
    let mut leader = leader_with_minimum(&[1], 2);
    assert!(leader.handle_append(Acks::Leader, None).is_ok());
    leader.handle_stopping();
    assert_eq!(
        write_with_acks_1(&mut leader),
        Some(WriteOutcome::TooFewReplicas)
    );
    assert!(leader.handle_append(Acks::Leader, None).is_err());
}
