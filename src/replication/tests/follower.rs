//! Unit tests of a follower's high watermark, log start offset and truncation.

use std::time::Duration;

use crate::*;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};

/// Returns the replica on broker 2, which follows broker 1 and has ten records.
fn follower() -> Partition {
    let assignment = Assignment {
        leader: BrokerId(1),
        leader_epoch: LeaderEpoch(5),
        partition_epoch: 1,
        replicas: [1, 2].map(BrokerId).to_vec(),
        isr: [1, 2].map(BrokerId).to_vec(),
    };
    let config = PartitionConfig {
        min_insync_replicas: 1,
        replica_lag_time_max: Duration::from_secs(30),
    };
    let ends = (Offset(3), Offset(10));
    Partition::new(BrokerId(2), assignment, config, ends, Moment(0))
}

fn leader_reports(
    follower: &mut Partition,
    epoch: i32,
    committed: i64,
    log_start: i64,
) -> Vec<Effect> {
    let epoch = LeaderEpoch(epoch);
    let mut effects = Vec::new();
    follower.handle_leader_offsets(epoch, Offset(committed), Offset(log_start), &mut effects);
    effects
}

#[test]
fn the_high_watermark_comes_from_the_leader_and_never_passes_the_own_log() {
    let mut follower = follower();
    assert_eq!(follower.high_watermark(), Offset(3));
    assert_eq!(
        leader_reports(&mut follower, 4, 9, 0),
        [],
        "of another epoch"
    );
    assert_eq!(
        leader_reports(&mut follower, 5, 7, 0),
        [Effect::Committed(Offset(7))]
    );
    assert_eq!(
        leader_reports(&mut follower, 5, 12, 0),
        [Effect::Committed(Offset(10))]
    );
    let mut effects = Vec::new();
    follower.handle_appended(Offset(10), Offset(14), false, None, &mut effects);
    assert_eq!(effects, [Effect::Committed(Offset(12))]);
    assert_eq!(
        leader_reports(&mut follower, 5, 11, 0),
        [],
        "a new leader's high watermark can lag"
    );
}

#[test]
fn the_log_start_follows_the_leaders_as_far_as_is_committed() {
    let mut follower = follower();
    let start = |offset| Effect::MoveLogStart(Offset(offset));
    assert_eq!(leader_reports(&mut follower, 5, 3, 2), [start(2)]);
    assert_eq!(leader_reports(&mut follower, 5, 3, 6), [start(3)]);
    assert_eq!(
        leader_reports(&mut follower, 5, 8, 6),
        [Effect::Committed(Offset(8)), start(6)]
    );
    assert_eq!(leader_reports(&mut follower, 5, 8, 6), []);
}

#[test]
fn truncation_lowers_the_high_watermark_to_the_log_end() {
    let mut follower = follower();
    leader_reports(&mut follower, 5, 10, 0);
    follower.handle_truncated(Offset(6));
    assert_eq!(follower.log_end_offset(), Offset(6));
    assert_eq!(follower.high_watermark(), Offset(6));
}

#[test]
fn a_follower_truncates_to_the_common_prefix() {
    let end = |epoch, offset| (LeaderEpoch(epoch), Offset(offset));
    let cases = [
        // The epoch ends earlier, or later, on the leader.
        (end(3, 40), Some(end(3, 50)), 40),
        (end(3, 60), Some(end(3, 50)), 50),
        // The follower lacks the epoch and truncates to the end of the previous one.
        (end(3, 40), Some(end(2, 20)), 20),
        // The follower's epoch cache has no result.
        (end(3, 40), None, 40),
        (end(3, 400), None, 100),
    ];
    for (leader, own, expected) in cases {
        let found = truncation_offset(leader, own, Offset(100));
        assert_eq!(found, Offset(expected), "{leader:?} {own:?}");
    }
}

#[test]
fn an_out_of_range_follower_restarts_if_it_is_behind_and_truncates_if_it_is_ahead() {
    let realign = |log_end| Truncation::for_out_of_range(Offset(log_end), Offset(10)..Offset(20));
    assert_eq!(realign(9), Truncation::RestartAt(Offset(10)));
    assert_eq!(realign(21), Truncation::To(Offset(20)));
}
