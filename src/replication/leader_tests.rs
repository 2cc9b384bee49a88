//! Who is in sync, as a leader sees it.

use std::time::Duration;

use super::*;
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

/// A leader with ten records, at time zero.
fn leader(isr: &[i32]) -> Partition {
    let config = PartitionConfig {
        min_insync_replicas: 1,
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

/// The follower fetches; what the controller is asked then.
fn fetched(leader: &mut Partition, follower: i32, offset: i64, now: u64) -> Option<IsrChange> {
    let mut effects = Vec::new();
    leader.handle_follower_fetched(&fetch(follower, offset), Moment(now), &mut effects);
    asked(effects)
}

fn timeout(leader: &mut Partition, now: u64) -> Option<IsrChange> {
    let mut effects = Vec::new();
    leader.handle_timeout(Moment(now), &mut effects);
    asked(effects)
}

fn asked(effects: Vec<Effect>) -> Option<IsrChange> {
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
        "it was asked already"
    );
    leader.handle_assignment(assignment(2, &[1, 2]), Moment(41 * SECOND), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(10));
}

#[test]
fn who_has_everything_does_not_lag_however_long_nothing_happens() {
    let mut leader = leader(&[1, 2]);
    fetched(&mut leader, 2, 10, SECOND);
    assert_eq!(leader.next_timeout(), None);
    assert_eq!(timeout(&mut leader, 1000 * SECOND), None);
    fetched(&mut leader, 2, 10, 1000 * SECOND);
    // One that never takes the last few records, but always those of a moment ago, keeps up as well.
    for step in 0..100 {
        let end = 10 + step;
        leader.handle_appended(Offset(end), Offset(end + 1), false, None, &mut Vec::new());
        let now = (1000 + 10 * step.unsigned_abs()) * SECOND;
        assert_eq!(fetched(&mut leader, 2, end, now), None);
        assert_eq!(timeout(&mut leader, now), None);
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
        "it may be in sync already"
    );
    assert_eq!(fetched(&mut leader, 2, 12, 2 * SECOND), None);
    assert_eq!(leader.high_watermark(), Offset(12));
}

#[test]
fn a_refused_change_is_asked_for_again_a_second_later() {
    let mut leader = leader(&[1]);
    let joined = change(1, &[(1, -1), (3, 43)]);
    assert_eq!(fetched(&mut leader, 3, 10, 0), joined);
    leader.handle_isr_refused(1, Moment(SECOND), &mut Vec::new());
    assert_eq!(fetched(&mut leader, 3, 10, 2 * SECOND - 1), None);
    assert_eq!(fetched(&mut leader, 3, 10, 2 * SECOND), joined);
}

#[test]
fn who_was_taken_out_is_not_waited_for() {
    let mut leader = leader(&[1, 2]);
    fetched(&mut leader, 2, 10, SECOND);
    leader.handle_assignment(assignment(2, &[1]), Moment(2 * SECOND), &mut Vec::new());
    leader.handle_appended(Offset(10), Offset(12), false, None, &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(12));
}

#[test]
fn strangers_and_earlier_lives_of_a_replica_are_refused() {
    let mut leader = leader(&[1, 2]);
    let unknown = Err(FetchRefusal::UnknownEpoch(LeaderEpoch(5)));
    assert_eq!(leader.check_follower(&fetch(2, 0)), Ok(()));
    assert_eq!(leader.check_follower(&fetch(9, 0)), unknown);
    let nameless = FollowerFetch {
        current_epoch: None,
        ..fetch(9, 0)
    };
    let not_leader = Err(FetchRefusal::NotLeader);
    assert_eq!(leader.check_follower(&nameless), not_leader);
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
fn a_new_leader_takes_nobody_in_who_lacks_what_the_one_before_may_have_committed() {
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
fn nothing_is_committed_in_a_new_epoch_before_the_log_is_led_in_it() {
    let mut leader = leader(&[1]);
    let next = Assignment {
        leader_epoch: LeaderEpoch(6),
        ..assignment(2, &[1])
    };
    leader.handle_assignment(next, Moment(0), &mut Vec::new());
    leader.handle_appended(Offset(10), Offset(11), false, None, &mut Vec::new());
    leader.handle_led(LeaderEpoch(5), Offset(11), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(10));
    let follower = FollowerFetch {
        current_epoch: Some(LeaderEpoch(6)),
        ..fetch(2, 10)
    };
    let not_yet = Err(FetchRefusal::UnknownEpoch(LeaderEpoch(6)));
    assert_eq!(
        leader.check_follower(&follower),
        not_yet,
        "it may still be cut back"
    );
    leader.handle_led(LeaderEpoch(6), Offset(11), &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(11));
    assert_eq!(leader.check_follower(&follower), Ok(()));
}

#[test]
fn nobody_waits_for_a_follower_that_may_not_join() {
    let mut leader = leader(&[1, 2]);
    assert_eq!(fetched(&mut leader, 2, 10, SECOND), None);
    assert_eq!(leader.high_watermark(), Offset(10));
    // It stops: out of sync first, and then its last fetches.
    leader.handle_assignment(assignment(2, &[1]), Moment(SECOND), &mut Vec::new());
    let last = FollowerFetch {
        may_join: false,
        ..fetch(2, 10)
    };
    let mut effects = Vec::new();
    leader.handle_follower_fetched(&last, Moment(SECOND), &mut effects);
    leader.handle_follower_waits(BrokerId(2), Moment(2 * SECOND));
    assert_eq!(asked(effects), None);
    leader.handle_appended(Offset(10), Offset(11), false, None, &mut Vec::new());
    assert_eq!(leader.high_watermark(), Offset(11));
    let back = change(2, &[(1, -1), (2, 42)]);
    assert_eq!(fetched(&mut leader, 2, 11, 3 * SECOND), back);
}

#[test]
fn who_left_while_it_had_everything_is_waited_for_only_if_it_takes_what_came_then() {
    let mut leader = leader(&[1, 2, 3]);
    fetched(&mut leader, 2, 10, SECOND);
    fetched(&mut leader, 3, 10, SECOND);
    leader.handle_appended(Offset(10), Offset(12), false, None, &mut Vec::new());
    // It had no space for those two.
    leader.handle_assignment(assignment(2, &[1, 3]), Moment(SECOND), &mut Vec::new());
    fetched(&mut leader, 2, 10, SECOND + 1);
    fetched(&mut leader, 3, 12, SECOND + 1);
    assert_eq!(leader.high_watermark(), Offset(12));
}
