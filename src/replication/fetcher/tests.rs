//! Unit tests of the replica fetcher's state machine.

use super::*;
use milena_wire::model::{Offset, TopicId};

const LIMITS: FetchLimits = FetchLimits {
    partition_bytes_max: 1 << 20,
    bytes_max: 10 << 20,
    bytes_min: 1,
    wait_max: Duration::from_millis(500),
    backoff: Duration::from_millis(1000),
};

fn key(index: i32) -> PartitionKey {
    (TopicId::ZERO, index)
}

fn at(log_end: i64) -> Position {
    Position {
        log_start: Offset(0),
        log_end: Offset(log_end),
        last_epoch: (log_end > 0).then_some(LeaderEpoch(1)),
        high_watermark: Offset(log_end),
    }
}

fn response(has_records: bool, high_watermark: i64) -> PartitionResponse {
    PartitionResponse {
        error: ErrorCode::None,
        high_watermark: Offset(high_watermark),
        log_start: Offset(0),
        diverging: None,
        has_records,
    }
}

fn failure(error: ErrorCode) -> PartitionResponse {
    PartitionResponse {
        error,
        ..response(false, -1)
    }
}

/// Returns a fetcher with `count` partitions that are ready to be fetched from offset 0.
fn ready(count: i32) -> Fetcher {
    let mut fetcher = Fetcher::new(LIMITS);
    for index in 0..count {
        let read = fetcher.follow(key(index), LeaderEpoch(1), Moment(0));
        assert_eq!(read.step, Step::ReadPosition);
        fetcher.handle_done(&read, Some(at(0)), Moment(0));
    }
    fetcher
}

fn indexes(fetch: Option<Fetch>) -> Vec<i32> {
    let partitions = fetch.map(|fetch| fetch.partitions).unwrap_or_default();
    partitions.iter().map(|((_, index), ..)| *index).collect()
}

/// A successful response in session 7.
const RESPONDED: FetchOutcome = FetchOutcome::Response(7);

#[test]
fn the_next_fetch_waits_for_the_previous_response_to_be_appended() {
    let mut fetcher = ready(1);
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(1), at(0))]);
    assert_eq!(fetcher.next_fetch(Moment(9_000)), None);
    let append = fetcher
        .handle_partition_response(key(0), &response(true, 3), Moment(5))
        .unwrap();
    let expected = Step::Append {
        from: Offset(0),
        high_watermark: Offset(3),
        log_start: Offset(0),
    };
    assert_eq!((append.step, append.epoch), (expected, LeaderEpoch(1)));
    fetcher.handle_fetched(RESPONDED, Moment(5));
    assert_eq!(fetcher.next_fetch(Moment(5_000)), None);
    fetcher.handle_done(&append, Some(at(4)), Moment(5_000));
    let fetch = fetcher.next_fetch(Moment(5_000)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(1), at(4))]);
}

#[test]
fn an_incremental_fetch_lists_only_changed_partitions() {
    let mut fetcher = ready(3);
    let mut names = |with_records: &[i32]| {
        let fetch = fetcher.next_fetch(Moment(0)).unwrap();
        for index in with_records {
            let task =
                fetcher.handle_partition_response(key(*index), &response(true, 0), Moment(0));
            fetcher.handle_done(&task.unwrap(), Some(at(1)), Moment(0));
        }
        fetcher.handle_fetched(RESPONDED, Moment(0));
        assert_eq!(fetch.forgotten, []);
        (fetch.session.id, fetch.session.epoch, indexes(Some(fetch)))
    };
    assert_eq!(names(&[]), (0, 0, vec![0, 1, 2]));
    assert_eq!(names(&[1]), (7, 1, vec![]));
    assert_eq!(names(&[]), (7, 2, vec![1]));
    assert_eq!(names(&[]), (7, 3, vec![]));
}

#[test]
fn every_fetch_is_full_if_the_leader_opens_no_session() {
    let mut fetcher = ready(2);
    for _ in 0..3 {
        let fetch = fetcher.next_fetch(Moment(0)).unwrap();
        assert_eq!(fetch.session, FetchSession::default());
        assert_eq!(indexes(Some(fetch)), [0, 1]);
        fetcher.handle_fetched(FetchOutcome::Response(0), Moment(0));
    }
}

#[test]
fn a_session_is_replaced_once_after_the_fetch_in_flight() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    fetcher.unfollow(&key(1));
    fetcher.replace_session();
    for expected in [(0, 1), (1, 0)] {
        fetcher.handle_fetched(RESPONDED, Moment(0));
        let fetch = fetcher.next_fetch(Moment(0)).unwrap();
        assert_eq!((fetch.session.epoch, fetch.partitions.len()), expected);
        assert_eq!(fetch.forgotten, []);
    }
}

#[test]
fn a_lost_session_is_reopened_immediately_and_then_with_backoff() {
    let mut fetcher = ready(2);
    let mut fetch = |end, now| {
        let fetch = fetcher.next_fetch(Moment(now))?;
        fetcher.handle_fetched(end, Moment(now));
        Some((
            fetch.session.id,
            fetch.session.epoch,
            fetch.partitions.len(),
        ))
    };
    assert_eq!(fetch(RESPONDED, 0), Some((0, 0, 2)));
    assert_eq!(fetch(FetchOutcome::SessionLost, 0), Some((7, 1, 0)));
    assert_eq!(fetch(FetchOutcome::SessionLost, 0), Some((0, 0, 2)));
    assert_eq!(fetch(RESPONDED, 9), None);
    assert_eq!(fetch(RESPONDED, 10), Some((0, 0, 2)));
    // The state of the leader's session is unknown after a failure, so the fetcher closes it.
    assert_eq!(fetch(FetchOutcome::Failed, 10), Some((7, 1, 0)));
    assert_eq!(fetch(RESPONDED, 14), None);
    assert_eq!(fetch(RESPONDED, 15), Some((7, 0, 2)));
}

#[test]
fn busy_and_unfollowed_partitions_are_removed_from_the_session() {
    let mut fetcher = ready(3);
    fetcher.next_fetch(Moment(0)).unwrap();
    let slow = fetcher.handle_partition_response(key(0), &response(true, 1), Moment(0));
    fetcher.handle_fetched(RESPONDED, Moment(0));
    fetcher.unfollow(&key(1));
    let fetch = fetcher.next_fetch(Moment(10)).unwrap();
    assert_eq!(fetch.forgotten, [key(0), key(1)]);
    assert_eq!(indexes(Some(fetch)), [0; 0]);
    fetcher.handle_done(&slow.unwrap(), Some(at(0)), Moment(20));
    fetcher.handle_fetched(RESPONDED, Moment(20));
    // The position is unchanged, but the session no longer contains it.
    assert_eq!(indexes(fetcher.next_fetch(Moment(20))), [0]);
}

#[test]
fn a_partition_with_a_new_epoch_leaves_the_session_before_it_is_added_again() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let read = fetcher.follow(key(0), LeaderEpoch(2), Moment(0));
    fetcher.handle_done(&read, Some(at(0)), Moment(0));
    fetcher.handle_fetched(RESPONDED, Moment(0));
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!((fetch.forgotten, fetch.partitions), (vec![key(0)], vec![]));
    assert!(fetcher.should_wake_fetch(Moment(0)));
    fetcher.handle_fetched(RESPONDED, Moment(0));
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(2), at(0))]);
}

#[test]
fn a_partition_that_missed_a_high_watermark_leaves_the_session_before_it_is_added_again() {
    let diverging = PartitionResponse {
        diverging: Some((LeaderEpoch(1), Offset(5))),
        ..response(false, 5)
    };
    // The first task is a truncation, and the second an append that fails.
    for (response, result) in [(diverging, Some(at(5))), (response(true, 5), None)] {
        let mut fetcher = ready(1);
        fetcher.next_fetch(Moment(0)).unwrap();
        let task = fetcher.handle_partition_response(key(0), &response, Moment(0));
        fetcher.handle_fetched(RESPONDED, Moment(0));
        fetcher.handle_done(&task.unwrap(), result, Moment(0));
        for read in fetcher.due(Moment(5)) {
            fetcher.handle_done(&read, Some(at(5)), Moment(5));
        }
        let fetch = fetcher.next_fetch(Moment(5)).unwrap();
        assert_eq!((fetch.forgotten, fetch.partitions), (vec![key(0)], vec![]));
        fetcher.handle_fetched(RESPONDED, Moment(5));
        assert_eq!(indexes(fetcher.next_fetch(Moment(5))), [0]);
    }
}

#[test]
fn a_response_without_changes_creates_no_task() {
    let mut fetcher = ready(1);
    let mut round_trip = |response| {
        fetcher.next_fetch(Moment(0)).unwrap();
        let task = fetcher.handle_partition_response(key(0), &response, Moment(0));
        fetcher.handle_fetched(RESPONDED, Moment(0));
        task.map(|task| {
            fetcher.handle_done(&task, Some(at(0)), Moment(0));
            task.step
        })
    };
    assert_eq!(round_trip(response(false, 0)), None);
    assert_eq!(
        round_trip(response(false, 7)),
        None,
        "it has nothing to commit"
    );
    let log_start = Offset(2);
    let moved = round_trip(PartitionResponse {
        log_start,
        ..response(false, 7)
    });
    assert!(
        matches!(moved, Some(Step::Append { log_start: expected, .. }) if expected == log_start)
    );
}

#[test]
fn the_most_recently_served_partition_is_listed_last() {
    let mut fetcher = ready(3);
    assert_eq!(indexes(fetcher.next_fetch(Moment(0))), [0, 1, 2]);
    for (index, has_records) in [(0, true), (1, true), (2, false)] {
        let response = response(has_records, 0);
        if let Some(task) = fetcher.handle_partition_response(key(index), &response, Moment(0)) {
            fetcher.handle_done(&task, Some(at(1)), Moment(0));
        }
    }
    fetcher.handle_fetched(FetchOutcome::Response(0), Moment(0));
    assert_eq!(indexes(fetcher.next_fetch(Moment(0))), [2, 0, 1]);
}

#[test]
fn a_slow_log_delays_no_other_and_wakes_the_fetch_when_it_is_done() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let slow = fetcher.handle_partition_response(key(0), &response(true, 1), Moment(100));
    fetcher.handle_fetched(RESPONDED, Moment(100));
    assert_eq!(fetcher.next_fetch(Moment(101)), None, "it may be done soon");
    assert_eq!(fetcher.next_timeout(), Some(Moment(110)));
    assert!(fetcher.next_fetch(Moment(110)).is_some());
    assert!(!fetcher.should_wake_fetch(Moment(150)));
    fetcher.handle_done(&slow.unwrap(), Some(at(1)), Moment(200));
    let should_wake_fetch = [200, 201].map(|now| fetcher.should_wake_fetch(Moment(now)));
    assert_eq!(should_wake_fetch, [true, false], "once is enough");
    fetcher.handle_fetched(RESPONDED, Moment(202));
    assert_eq!(indexes(fetcher.next_fetch(Moment(202))), [0]);
}

#[test]
fn an_expired_deadline_is_not_scheduled_again() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let appends = [0, 1].map(|index| {
        let append = fetcher.handle_partition_response(key(index), &response(true, 1), Moment(0));
        append.unwrap()
    });
    fetcher.handle_fetched(FetchOutcome::Failed, Moment(0));
    // The appends take longer than the backoff.
    assert_eq!(fetcher.next_fetch(Moment(500)), None);
    assert_eq!(fetcher.next_timeout(), None);
    fetcher.handle_done(&appends[0], Some(at(1)), Moment(500));
    assert_eq!(indexes(fetcher.next_fetch(Moment(500))), [0]);
    // Now the backoff is longer than the wait for the other log.
    fetcher.handle_fetched(FetchOutcome::Failed, Moment(500));
    assert_eq!(fetcher.next_fetch(Moment(501)), None);
    assert_eq!(fetcher.next_timeout(), Some(Moment(510)));
}

#[test]
fn a_failing_partition_is_retried_with_exponential_backoff() {
    for error in [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownLeaderEpoch,
        ErrorCode::FencedLeaderEpoch,
        ErrorCode::UnknownTopicId,
        ErrorCode::KafkaStorageError,
    ] {
        let mut fetcher = ready(1);
        let mut now = Moment(0);
        let mut pauses = Vec::new();
        for _ in 0..10 {
            fetcher.next_fetch(now).unwrap();
            assert_eq!(
                fetcher.handle_partition_response(key(0), &failure(error), now),
                None
            );
            fetcher.handle_fetched(RESPONDED, now);
            let due = fetcher.next_timeout().unwrap();
            assert_eq!(fetcher.next_fetch(now), None);
            assert_eq!(fetcher.due(due), [], "the position is still known");
            pauses.push(due.since(now).as_millis());
            now = due;
        }
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);
        fetcher.next_fetch(now).unwrap();
        fetcher.handle_partition_response(key(0), &response(false, 0), now);
        fetcher.handle_partition_response(key(0), &failure(error), now);
        assert_eq!(fetcher.next_timeout(), Some(now + Duration::from_millis(5)));
    }
}

#[test]
fn the_position_is_read_again_after_a_failed_task() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let append = fetcher.handle_partition_response(key(0), &response(true, 3), Moment(0));
    fetcher.handle_done(&append.unwrap(), None, Moment(0));
    assert_eq!(fetcher.due(Moment(4)), []);
    let reads: Vec<_> = fetcher.due(Moment(5));
    assert_eq!((reads[0].key, reads[0].step), (key(0), Step::ReadPosition));
}

#[test]
fn a_diverging_log_is_truncated_and_backs_off_without_progress() {
    let mut fetcher = ready(1);
    let diverge = |fetcher: &mut Fetcher, end| {
        fetcher.next_fetch(Moment(0)).unwrap();
        let diverging = Some((LeaderEpoch(0), Offset(end)));
        let response = PartitionResponse {
            diverging,
            ..response(false, 9)
        };
        let task = fetcher
            .handle_partition_response(key(0), &response, Moment(0))
            .unwrap();
        assert_eq!(task.step, Step::Truncate((LeaderEpoch(0), Offset(end))));
        fetcher.handle_fetched(RESPONDED, Moment(0));
        task
    };
    let truncation = diverge(&mut fetcher, 5);
    fetcher.handle_done(&truncation, Some(at(5)), Moment(0));
    assert_eq!(fetcher.next_fetch(Moment(0)).unwrap().forgotten, [key(0)]);
    fetcher.handle_fetched(RESPONDED, Moment(0));
    let truncation = diverge(&mut fetcher, 3);
    // The truncation changed nothing, so an immediate retry would loop forever.
    fetcher.handle_done(&truncation, Some(at(5)), Moment(0));
    assert_eq!(fetcher.next_fetch(Moment(4)), None);
    assert_eq!(fetcher.due(Moment(5)).len(), 1);
}

#[test]
fn an_offset_outside_the_leaders_log_is_realigned() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let response = failure(ErrorCode::OffsetOutOfRange);
    let task = fetcher
        .handle_partition_response(key(0), &response, Moment(0))
        .unwrap();
    assert_eq!(task.step, Step::Realign);
}

#[test]
fn results_from_before_a_leader_change_are_ignored() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let read = fetcher.follow(key(0), LeaderEpoch(2), Moment(1));
    assert_eq!(
        fetcher.handle_partition_response(key(0), &response(true, 1), Moment(2)),
        None
    );
    fetcher.handle_fetched(FetchOutcome::Response(0), Moment(2));
    // The same holds within one epoch, when the replica is removed and added again.
    let again = fetcher.follow(key(0), LeaderEpoch(2), Moment(3));
    fetcher.handle_done(&read, Some(at(7)), Moment(3));
    assert_eq!(fetcher.next_fetch(Moment(50)), None);
    fetcher.handle_done(&again, Some(at(8)), Moment(50));
    let fetch = fetcher.next_fetch(Moment(50)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(2), at(8))]);
    fetcher.unfollow(&key(0));
    assert!(fetcher.is_empty());
    assert_eq!(
        fetcher.handle_partition_response(key(0), &response(true, 1), Moment(60)),
        None
    );
}
