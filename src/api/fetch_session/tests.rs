//! Tests of fetch sessions from the client's point of view.

use super::*;
use milena_wire::model::LeaderEpoch;
use milena_wire::protocol::TopicKey;

fn key(topic: &str, partition: i32) -> PartitionKey {
    PartitionKey {
        topic: TopicKey::Name(topic.into()),
        partition,
    }
}

fn params(offset: i64) -> FetchParams {
    FetchParams {
        current_leader_epoch: LeaderEpoch::NONE,
        fetch_offset: Offset(offset),
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start_offset: Offset::NONE,
        max_bytes: 1024,
    }
}

fn request(session_id: i32, epoch: i32, partitions: &[(&str, i32, i64)]) -> SessionRequest {
    SessionRequest {
        session_id,
        session_epoch: epoch,
        uses_topic_ids: false,
        from_follower: false,
        is_watching: false,
        serves_consumers: false,
        partitions: partitions
            .iter()
            .map(|(topic, partition, offset)| (key(topic, *partition), params(*offset)))
            .collect(),
        forgotten: Vec::new(),
    }
}

fn outcome(records_bytes: usize, high_watermark: i64) -> PartitionOutcome {
    PartitionOutcome {
        records_bytes,
        high_watermark: Offset(high_watermark),
        log_start_offset: Offset(0),
        error: ErrorCode::None,
        redirects: false,
        is_watched: false,
    }
}

/// A cache with ids 1, 2, 3 … and a clock set by hand.
struct Fixture {
    sessions: FetchSessions,
    next_id: u32,
    now: Moment,
}

impl Fixture {
    fn new(slots: usize) -> Fixture {
        Fixture {
            sessions: FetchSessions::new(slots, 1_000, Default::default()),
            next_id: 0,
            now: Moment(0),
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
    }

    fn begin(&mut self, request: SessionRequest) -> Result<FetchContext, SessionError> {
        self.sessions.begin(request, self.now)
    }

    fn finish(&mut self, context: &FetchContext, outcomes: &[PartitionOutcome]) -> Finished {
        let next_id = &mut self.next_id;
        self.sessions.finish(context, outcomes, self.now, &mut || {
            *next_id += 2;
            *next_id
        })
    }

    /// Opens a session of `size` partitions and returns its id, or 0 if the cache is full.
    fn open(&mut self, size: i32, from_follower: bool) -> i32 {
        let mut full = request(0, 0, &[]);
        full.from_follower = from_follower;
        full.partitions = (0..size).map(|p| (key("t", p), params(0))).collect();
        let context = self.begin(full).unwrap();
        let outcomes = vec![outcome(0, 0); context.partitions.len()];
        self.finish(&context, &outcomes).session_id
    }

    fn is_known(&mut self, session_id: i32) -> bool {
        self.sessions.sessions.contains_key(&session_id)
    }
}

fn names(context: &FetchContext) -> Vec<String> {
    context
        .partitions
        .iter()
        .map(|(key, params)| match &key.topic {
            TopicKey::Name(name) => format!("{name}-{}@{}", key.partition, params.fetch_offset),
            TopicKey::Id(id) => format!("{id}-{}@{}", key.partition, params.fetch_offset),
        })
        .collect()
}

#[test]
fn a_follower_rereads_only_unwatched_and_updated_partitions() {
    let mut fixture = Fixture::new(10);
    let key = |partition| PartitionKey::of_id(milena_wire::model::TopicId::ZERO, partition);
    let follower_request = |id, epoch, partitions: &[i32]| SessionRequest {
        uses_topic_ids: true,
        from_follower: true,
        is_watching: true,
        partitions: partitions.iter().map(|p| (key(*p), params(5))).collect(),
        ..request(id, epoch, &[])
    };
    let watched = |is_watched| PartitionOutcome {
        is_watched,
        ..outcome(0, 5)
    };
    let full = fixture.begin(follower_request(0, 0, &[0, 1, 2])).unwrap();
    let id = fixture
        .finish(&full, &[watched(true), watched(false), watched(true)])
        .session_id;
    let mut read = |epoch, named: &[i32], outcomes: &[PartitionOutcome]| {
        let context = fixture.begin(follower_request(id, epoch, named)).unwrap();
        fixture.finish(&context, outcomes);
        context
            .partitions
            .iter()
            .map(|(key, _)| key.partition)
            .collect::<Vec<_>>()
    };
    assert_eq!(read(1, &[], &[watched(true)]), [1]);
    assert_eq!(read(2, &[], &[]), [0; 0]);
    assert_eq!(read(3, &[2], &[watched(true)]), [2]);
    assert_eq!(read(4, &[], &[]), [0; 0]);
}

#[test]
fn a_consumer_skips_watched_partitions_until_a_refresh_or_a_larger_minimum() {
    let mut fixture = Fixture::new(10);
    let watching = |id, epoch, partitions: &[(&str, i32, i64)]| SessionRequest {
        is_watching: true,
        ..request(id, epoch, partitions)
    };
    let watched = PartitionOutcome {
        is_watched: true,
        ..outcome(0, 5)
    };
    let both = [("a", 0, 5), ("a", 1, 5)];
    let full = fixture.begin(watching(0, 0, &both)).unwrap();
    let id = fixture.finish(&full, &[watched; 2]).session_id;

    let first = fixture.begin(watching(id, 1, &[])).unwrap();
    assert!(full.watch.is_none() && first.watch.is_some());
    assert_eq!(first.partitions.len(), 2);
    fixture.finish(&first, &[watched; 2]);

    let mut context = fixture.begin(watching(id, 2, &[])).unwrap();
    assert!(context.partitions.is_empty() && context.skips_partitions);
    fixture.sessions.add_all(&mut context, fixture.now);
    assert!(context.partitions.len() == 2 && !context.skips_partitions);
    fixture.finish(&context, &[watched; 2]);

    fixture.wait(1);
    for (epoch, expected) in [(3, 2), (4, 0)] {
        let context = fixture.begin(watching(id, epoch, &[])).unwrap();
        assert_eq!(context.partitions.len(), expected);
        fixture.finish(&context, &[watched; 2][..expected]);
    }

    let context = fixture.begin(request(id, 5, &[])).unwrap();
    assert!(context.partitions.len() == 2 && context.watch.is_none());
}

#[test]
fn an_incremental_fetch_reads_everything_and_returns_only_changes() {
    let mut fixture = Fixture::new(10);
    let full = fixture
        .begin(request(0, 0, &[("a", 0, 0), ("a", 1, 0)]))
        .unwrap();
    let finished = fixture.finish(&full, &[outcome(100, 4), outcome(0, 0)]);
    assert_eq!(
        (finished.session_id, finished.include),
        (1, vec![true, true])
    );

    let next = fixture.begin(request(1, 1, &[("a", 0, 4)])).unwrap();
    assert_eq!(names(&next), ["a-0@4", "a-1@0"]);
    let finished = fixture.finish(&next, &[outcome(0, 4), outcome(0, 0)]);
    assert_eq!(
        (finished.session_id, finished.include),
        (1, vec![false, false])
    );

    let next = fixture.begin(request(1, 2, &[])).unwrap();
    let finished = fixture.finish(&next, &[outcome(0, 5), outcome(70, 1)]);
    assert_eq!(finished.include, [true, true]);
}

#[test]
fn a_partition_that_got_data_is_served_last_the_next_time() {
    let mut fixture = Fixture::new(10);
    let full = fixture
        .begin(request(0, 0, &[("a", 0, 0), ("b", 0, 0), ("c", 0, 0)]))
        .unwrap();
    fixture.finish(&full, &[outcome(0, 0); 3]);
    let next = fixture.begin(request(1, 1, &[])).unwrap();
    fixture.finish(&next, &[outcome(10, 1), outcome(0, 0), outcome(0, 0)]);
    let next = fixture.begin(request(1, 2, &[])).unwrap();
    assert_eq!(names(&next), ["b-0@0", "c-0@0", "a-0@0"]);
}

#[test]
fn an_error_is_returned_every_time_and_the_recovery_once() {
    let mut fixture = Fixture::new(10);
    let full = fixture.begin(request(0, 0, &[("a", 0, 0)])).unwrap();
    fixture.finish(&full, &[outcome(0, 3)]);
    let failed = PartitionOutcome {
        error: ErrorCode::NotLeaderOrFollower,
        ..outcome(0, -1)
    };
    for (epoch, result, included) in [
        (1, failed, true),
        (2, failed, true),
        (3, outcome(0, 3), true),
        (4, outcome(0, 3), false),
    ] {
        let next = fixture.begin(request(1, epoch, &[])).unwrap();
        assert_eq!(
            fixture.finish(&next, &[result]).include,
            [included],
            "{epoch}"
        );
    }
}

#[test]
fn a_redirect_and_a_new_log_start_offset_are_returned() {
    let mut fixture = Fixture::new(10);
    let full = fixture.begin(request(0, 0, &[("a", 0, 0)])).unwrap();
    fixture.finish(&full, &[outcome(0, 3)]);
    let redirect = PartitionOutcome {
        redirects: true,
        ..outcome(0, 3)
    };
    let trimmed = PartitionOutcome {
        log_start_offset: Offset(2),
        ..outcome(0, 3)
    };
    for (epoch, result, included) in [(1, redirect, true), (2, trimmed, true), (3, trimmed, false)]
    {
        let next = fixture.begin(request(1, epoch, &[])).unwrap();
        assert_eq!(
            fixture.finish(&next, &[result]).include,
            [included],
            "{epoch}"
        );
    }
}

#[test]
fn forgotten_partitions_are_no_longer_read_and_an_empty_session_closes() {
    let mut fixture = Fixture::new(10);
    let full = fixture
        .begin(request(0, 0, &[("a", 0, 0), ("a", 1, 0)]))
        .unwrap();
    fixture.finish(&full, &[outcome(0, 0); 2]);
    let mut forget = request(1, 1, &[("b", 7, 3)]);
    forget.forgotten = vec![key("a", 0), key("nobody", 0)];
    assert_eq!(names(&fixture.begin(forget).unwrap()), ["a-1@0", "b-7@3"]);

    let mut forget = request(1, 2, &[]);
    forget.forgotten = vec![key("a", 1), key("b", 7)];
    let last = fixture.begin(forget).unwrap();
    assert_eq!(fixture.finish(&last, &[]).session_id, 0);
    assert!(fixture.sessions.is_empty());
    assert_eq!(fixture.sessions.partitions(), 0);
}

#[test]
fn a_wrong_epoch_session_id_or_topic_id_mode_is_rejected() {
    let mut fixture = Fixture::new(10);
    let full = fixture.begin(request(0, 0, &[("a", 0, 0)])).unwrap();
    fixture.finish(&full, &[outcome(0, 0)]);
    let refusal = |fixture: &mut Fixture, request| fixture.begin(request).unwrap_err();
    assert_eq!(
        refusal(&mut fixture, request(99, 1, &[])),
        SessionError::UnknownSession
    );
    assert_eq!(
        refusal(&mut fixture, request(1, 2, &[])),
        SessionError::WrongEpoch
    );
    let mut by_id = request(1, 1, &[]);
    by_id.uses_topic_ids = true;
    assert_eq!(refusal(&mut fixture, by_id), SessionError::MixedTopicIds);
    assert!(
        fixture.begin(request(1, 1, &[])).is_ok(),
        "a refusal keeps the session"
    );
    assert_eq!(
        refusal(&mut fixture, request(1, 1, &[])),
        SessionError::WrongEpoch
    );
}

#[test]
fn a_final_epoch_closes_the_session_and_opens_none() {
    let mut fixture = Fixture::new(10);
    let id = fixture.open(3, false);
    let last = fixture.begin(request(id, -1, &[("a", 0, 0)])).unwrap();
    let finished = fixture.finish(&last, &[outcome(5, 5)]);
    assert_eq!((finished.session_id, finished.include), (0, vec![true]));
    assert!(!fixture.is_known(id));
}

#[test]
fn a_fetch_fails_if_its_session_changes_while_it_reads() {
    let mut fixture = Fixture::new(10);
    let id = fixture.open(1, false);
    let parked = fixture.begin(request(id, 1, &[])).unwrap();
    let overtaking = fixture.begin(request(id, 2, &[])).unwrap();
    assert_eq!(
        fixture.finish(&parked, &[outcome(1, 1)]).error,
        ErrorCode::InvalidFetchSessionEpoch
    );
    fixture.begin(request(id, -1, &[])).unwrap();
    let finished = fixture.finish(&overtaking, &[outcome(1, 1)]);
    assert_eq!(finished.error, ErrorCode::FetchSessionIdNotFound);
    assert_eq!(finished.include, [false]);
}

#[test]
fn a_partition_named_twice_is_read_once_with_its_last_offset() {
    let mut fixture = Fixture::new(10);
    let full = fixture
        .begin(request(0, 0, &[("a", 0, 0), ("a", 1, 0), ("a", 0, 2)]))
        .unwrap();
    assert_eq!(names(&full), ["a-0@2", "a-1@0"]);
}

#[test]
fn only_followers_evict_young_consumer_sessions() {
    let mut fixture = Fixture::new(2);
    let small = fixture.open(1, false);
    let big = fixture.open(5, false);
    assert_eq!(fixture.open(9, false), 0, "no room among the young");
    let follower = fixture.open(1, true);
    assert!(follower != 0 && !fixture.is_known(small) && fixture.is_known(big));
    let other = fixture.open(1, true);
    assert!(other != 0 && !fixture.is_known(big));
    assert_eq!(
        fixture.open(9, true),
        0,
        "young followers are safe from each other"
    );
}

#[test]
fn an_old_session_is_evicted_for_a_bigger_one_and_an_idle_one_for_any() {
    let mut fixture = Fixture::new(1);
    let old = fixture.open(3, false);
    fixture.wait(121);
    fixture.begin(request(old, 1, &[])).unwrap();
    assert_eq!(fixture.open(2, false), 0, "smaller");
    let bigger = fixture.open(4, false);
    assert!(bigger != 0 && !fixture.is_known(old));
    fixture.wait(121);
    assert!(fixture.open(1, false) != 0, "the session was idle");
}

#[test]
fn the_number_of_cached_partitions_is_bounded() {
    let mut fixture = Fixture::new(1_000);
    assert_eq!(fixture.open(1_001, false), 0);
    let id = fixture.open(900, false);
    assert_eq!(fixture.open(101, false), 0);
    let mut growing = request(id, 1, &[]);
    growing.partitions = (0..101).map(|p| (key("more", p), params(0))).collect();
    assert_eq!(
        fixture.begin(growing).unwrap_err(),
        SessionError::UnknownSession
    );
    assert_eq!(fixture.sessions.partitions(), 0);
    assert_eq!(Fixture::new(0).open(1, false), 0);
}

#[test]
fn epochs_wrap_to_one() {
    assert_eq!(next_epoch(0), 1);
    assert_eq!(next_epoch(i32::MAX), 1);
}
