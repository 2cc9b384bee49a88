//! What is fetched when, step by step.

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

fn answer(has_records: bool, high_watermark: i64) -> FetchAnswer {
    FetchAnswer {
        error: ErrorCode::None,
        high_watermark: Offset(high_watermark),
        log_start: Offset(0),
        diverging: None,
        has_records,
    }
}

fn failure(error: ErrorCode) -> FetchAnswer {
    FetchAnswer {
        error,
        ..answer(false, -1)
    }
}

/// A fetcher that is ready to fetch so many partitions from their beginning.
fn ready(count: i32) -> Fetcher {
    let mut fetcher = Fetcher::new(LIMITS);
    for index in 0..count {
        let look = fetcher.follow(key(index), LeaderEpoch(1), Moment(0));
        assert_eq!(look.step, Step::Look);
        fetcher.handle_done(&look, Some(at(0)), Moment(0));
    }
    fetcher
}

fn indexes(fetch: Option<Fetch>) -> Vec<i32> {
    let partitions = fetch.map(|fetch| fetch.partitions).unwrap_or_default();
    partitions.iter().map(|((_, index), ..)| *index).collect()
}

/// The leader goes on with the session, and has said all it has to say.
const ANSWERED: FetchEnd = FetchEnd::Answered(7);

#[test]
fn one_fetch_is_under_way_and_its_records_are_appended_before_the_next() {
    let mut fetcher = ready(1);
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(1), at(0))]);
    assert_eq!(fetcher.next_fetch(Moment(9_000)), None);
    let append = fetcher
        .handle_answer(key(0), &answer(true, 3), Moment(5))
        .unwrap();
    let told = Step::Append {
        high_watermark: Offset(3),
        log_start: Offset(0),
    };
    assert_eq!((append.step, append.epoch), (told, LeaderEpoch(1)));
    fetcher.handle_fetched(ANSWERED, Moment(5));
    assert_eq!(fetcher.next_fetch(Moment(5_000)), None);
    fetcher.handle_done(&append, Some(at(4)), Moment(5_000));
    let fetch = fetcher.next_fetch(Moment(5_000)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(1), at(4))]);
}

#[test]
fn the_leader_is_told_only_what_has_changed() {
    let mut fetcher = ready(3);
    let mut names = |with_records: &[i32]| {
        let fetch = fetcher.next_fetch(Moment(0)).unwrap();
        for index in with_records {
            let task = fetcher.handle_answer(key(*index), &answer(true, 0), Moment(0));
            fetcher.handle_done(&task.unwrap(), Some(at(1)), Moment(0));
        }
        fetcher.handle_fetched(ANSWERED, Moment(0));
        assert_eq!(fetch.forgotten, []);
        (fetch.session.id, fetch.session.epoch, indexes(Some(fetch)))
    };
    assert_eq!(names(&[]), (0, 0, vec![0, 1, 2]));
    assert_eq!(names(&[1]), (7, 1, vec![]));
    assert_eq!(names(&[]), (7, 2, vec![1]));
    assert_eq!(names(&[]), (7, 3, vec![]));
}

#[test]
fn a_leader_that_opens_no_session_is_told_all_each_time() {
    let mut fetcher = ready(2);
    for _ in 0..3 {
        let fetch = fetcher.next_fetch(Moment(0)).unwrap();
        assert_eq!(fetch.session, FetchSession::default());
        assert_eq!(indexes(Some(fetch)), [0, 1]);
        fetcher.handle_fetched(FetchEnd::Answered(0), Moment(0));
    }
}

#[test]
fn a_lost_session_is_opened_anew_at_once_and_then_with_pauses() {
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
    assert_eq!(fetch(ANSWERED, 0), Some((0, 0, 2)));
    assert_eq!(fetch(FetchEnd::SessionLost, 0), Some((7, 1, 0)));
    assert_eq!(fetch(FetchEnd::SessionLost, 0), Some((0, 0, 2)));
    assert_eq!(fetch(ANSWERED, 9), None);
    assert_eq!(fetch(ANSWERED, 10), Some((0, 0, 2)));
    // Nobody knows what the leader remembers: what there is of it is closed.
    assert_eq!(fetch(FetchEnd::Failed, 10), Some((7, 1, 0)));
    assert_eq!(fetch(ANSWERED, 14), None);
    assert_eq!(fetch(ANSWERED, 15), Some((7, 0, 2)));
}

#[test]
fn who_is_left_out_is_forgotten_by_the_leader() {
    let mut fetcher = ready(3);
    fetcher.next_fetch(Moment(0)).unwrap();
    let slow = fetcher.handle_answer(key(0), &answer(true, 1), Moment(0));
    fetcher.handle_fetched(ANSWERED, Moment(0));
    fetcher.unfollow(&key(1));
    let fetch = fetcher.next_fetch(Moment(10)).unwrap();
    assert_eq!(fetch.forgotten, [key(0), key(1)]);
    assert_eq!(indexes(Some(fetch)), [0; 0]);
    fetcher.handle_done(&slow.unwrap(), Some(at(0)), Moment(20));
    fetcher.handle_fetched(ANSWERED, Moment(20));
    // The same as before, but nobody remembers.
    assert_eq!(indexes(fetcher.next_fetch(Moment(20))), [0]);
}

#[test]
fn who_is_followed_anew_is_forgotten_first_so_that_all_is_told_again() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let look = fetcher.follow(key(0), LeaderEpoch(2), Moment(0));
    fetcher.handle_done(&look, Some(at(0)), Moment(0));
    fetcher.handle_fetched(ANSWERED, Moment(0));
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!((fetch.forgotten, fetch.partitions), (vec![key(0)], vec![]));
    assert!(fetcher.hurries(Moment(0)));
    fetcher.handle_fetched(ANSWERED, Moment(0));
    let fetch = fetcher.next_fetch(Moment(0)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(2), at(0))]);
}

#[test]
fn an_answer_without_news_costs_the_partition_nothing() {
    let mut fetcher = ready(1);
    let mut ask = |answer| {
        fetcher.next_fetch(Moment(0)).unwrap();
        let task = fetcher.handle_answer(key(0), &answer, Moment(0));
        fetcher.handle_fetched(ANSWERED, Moment(0));
        task.map(|task| {
            fetcher.handle_done(&task, Some(at(0)), Moment(0));
            task.step
        })
    };
    assert_eq!(ask(answer(false, 0)), None);
    assert_eq!(ask(answer(false, 7)), None, "it has nothing to commit");
    let log_start = Offset(2);
    let moved = ask(FetchAnswer {
        log_start,
        ..answer(false, 7)
    });
    assert!(matches!(moved, Some(Step::Append { log_start: told, .. }) if told == log_start));
}

#[test]
fn who_had_records_last_comes_last() {
    let mut fetcher = ready(3);
    assert_eq!(indexes(fetcher.next_fetch(Moment(0))), [0, 1, 2]);
    for (index, has_records) in [(0, true), (1, true), (2, false)] {
        let answer = answer(has_records, 0);
        if let Some(task) = fetcher.handle_answer(key(index), &answer, Moment(0)) {
            fetcher.handle_done(&task, Some(at(1)), Moment(0));
        }
    }
    fetcher.handle_fetched(FetchEnd::Answered(0), Moment(0));
    assert_eq!(indexes(fetcher.next_fetch(Moment(0))), [2, 0, 1]);
}

#[test]
fn a_slow_log_holds_back_no_other_and_hurries_the_fetch_when_it_is_done() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let slow = fetcher.handle_answer(key(0), &answer(true, 1), Moment(100));
    fetcher.handle_fetched(ANSWERED, Moment(100));
    assert_eq!(fetcher.next_fetch(Moment(101)), None, "it may be done soon");
    assert_eq!(fetcher.next_timeout(), Some(Moment(110)));
    assert!(fetcher.next_fetch(Moment(110)).is_some());
    assert!(!fetcher.hurries(Moment(150)));
    fetcher.handle_done(&slow.unwrap(), Some(at(1)), Moment(200));
    let hurries = [200, 201].map(|now| fetcher.hurries(Moment(now)));
    assert_eq!(hurries, [true, false], "once is enough");
    fetcher.handle_fetched(ANSWERED, Moment(202));
    assert_eq!(indexes(fetcher.next_fetch(Moment(202))), [0]);
}

#[test]
fn a_moment_that_has_passed_is_not_waited_for_again() {
    let mut fetcher = ready(2);
    fetcher.next_fetch(Moment(0)).unwrap();
    let appends = [0, 1].map(|index| {
        let append = fetcher.handle_answer(key(index), &answer(true, 1), Moment(0));
        append.unwrap()
    });
    fetcher.handle_fetched(FetchEnd::Failed, Moment(0));
    // The logs take longer than the pause after a failure.
    assert_eq!(fetcher.next_fetch(Moment(500)), None);
    assert_eq!(fetcher.next_timeout(), None);
    fetcher.handle_done(&appends[0], Some(at(1)), Moment(500));
    assert_eq!(indexes(fetcher.next_fetch(Moment(500))), [0]);
    // And now the pause is longer than the other log is waited for.
    fetcher.handle_fetched(FetchEnd::Failed, Moment(500));
    assert_eq!(fetcher.next_fetch(Moment(501)), None);
    assert_eq!(fetcher.next_timeout(), Some(Moment(510)));
}

#[test]
fn a_partition_that_failed_is_fetched_again_soon_and_then_less_and_less() {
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
            assert_eq!(fetcher.handle_answer(key(0), &failure(error), now), None);
            fetcher.handle_fetched(ANSWERED, now);
            let due = fetcher.next_timeout().unwrap();
            assert_eq!(fetcher.next_fetch(now), None);
            assert_eq!(fetcher.due(due), [], "where its log stands is known");
            pauses.push(due.since(now).as_millis());
            now = due;
        }
        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);
        fetcher.next_fetch(now).unwrap();
        fetcher.handle_answer(key(0), &answer(false, 0), now);
        fetcher.handle_answer(key(0), &failure(error), now);
        assert_eq!(fetcher.next_timeout(), Some(now + Duration::from_millis(5)));
    }
}

#[test]
fn a_task_that_failed_is_followed_by_a_look_at_the_log() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let append = fetcher.handle_answer(key(0), &answer(true, 3), Moment(0));
    fetcher.handle_done(&append.unwrap(), None, Moment(0));
    assert_eq!(fetcher.due(Moment(4)), []);
    let looks: Vec<_> = fetcher.due(Moment(5));
    assert_eq!((looks[0].key, looks[0].step), (key(0), Step::Look));
}

#[test]
fn a_log_that_parted_from_its_leaders_is_cut_back_until_both_are_the_same() {
    let mut fetcher = ready(1);
    let part = |fetcher: &mut Fetcher, end| {
        fetcher.next_fetch(Moment(0)).unwrap();
        let diverging = Some((LeaderEpoch(0), Offset(end)));
        let answer = FetchAnswer {
            diverging,
            ..answer(false, 9)
        };
        let task = fetcher.handle_answer(key(0), &answer, Moment(0)).unwrap();
        assert_eq!(task.step, Step::Truncate((LeaderEpoch(0), Offset(end))));
        fetcher.handle_fetched(ANSWERED, Moment(0));
        task
    };
    let cut = part(&mut fetcher, 5);
    fetcher.handle_done(&cut, Some(at(5)), Moment(0));
    let cut = part(&mut fetcher, 3);
    // It stays where it is: to ask at once would be to ask without end.
    fetcher.handle_done(&cut, Some(at(5)), Moment(0));
    assert_eq!(fetcher.next_fetch(Moment(4)), None);
    assert_eq!(fetcher.due(Moment(5)).len(), 1);
}

#[test]
fn an_offset_outside_the_leaders_log_is_realigned() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let answer = failure(ErrorCode::OffsetOutOfRange);
    let task = fetcher.handle_answer(key(0), &answer, Moment(0)).unwrap();
    assert_eq!(task.step, Step::Realign);
}

#[test]
fn what_was_begun_under_an_earlier_leader_counts_no_more() {
    let mut fetcher = ready(1);
    fetcher.next_fetch(Moment(0)).unwrap();
    let look = fetcher.follow(key(0), LeaderEpoch(2), Moment(1));
    assert_eq!(
        fetcher.handle_answer(key(0), &answer(true, 1), Moment(2)),
        None
    );
    fetcher.handle_fetched(FetchEnd::Answered(0), Moment(2));
    // Also when the epoch is the same: the replica was taken away and given back.
    let again = fetcher.follow(key(0), LeaderEpoch(2), Moment(3));
    fetcher.handle_done(&look, Some(at(7)), Moment(3));
    assert_eq!(fetcher.next_fetch(Moment(50)), None);
    fetcher.handle_done(&again, Some(at(8)), Moment(50));
    let fetch = fetcher.next_fetch(Moment(50)).unwrap();
    assert_eq!(fetch.partitions, [(key(0), LeaderEpoch(2), at(8))]);
    fetcher.unfollow(&key(0));
    assert!(fetcher.is_empty());
    assert_eq!(
        fetcher.handle_answer(key(0), &answer(true, 1), Moment(60)),
        None
    );
}
