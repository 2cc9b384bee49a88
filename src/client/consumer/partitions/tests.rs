use std::collections::BTreeSet;

use super::*;
use milena_wire::message;
use milena_wire::model::{LeaderEpoch, TopicId, Uuid};
use milena_wire::protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use milena_wire::protocol::messages::{MetadataResponse, wire_uuid};
use milena_wire::record::BatchBuilder;

const TOPIC: TopicId = Uuid([7; 16]);

/// Two brokers, of which the first leads both partitions of `letters`.
fn view() -> ClusterView {
    let broker = |id: i32| {
        message!(MetadataResponseBroker {
            node_id: id,
            host: "here".into(),
            port: 9092
        })
    };
    let partition = |index: i32| {
        message!(MetadataResponsePartition {
            partition_index: index,
            leader_id: 1,
            leader_epoch: 3,
        })
    };
    let topic = message!(MetadataResponseTopic {
        name: Some("letters".into()),
        topic_id: wire_uuid(TOPIC),
        partitions: vec![partition(0), partition(1)],
    });
    let mut view = ClusterView::default();
    let response = message!(MetadataResponse {
        brokers: vec![broker(1), broker(2)],
        topics: vec![topic],
    });
    view.update_metadata(response, true);
    view
}

fn letters(partition: i32) -> TopicPartition {
    TopicPartition::new("letters", partition)
}

fn partitions(reset: ResetPolicy) -> Partitions {
    let second = Duration::from_secs(1);
    Partitions::new(reset, second, 60 * second, 1 << 20)
}

/// Returns one assigned partition, positioned at `offset`.
fn reading(reset: ResetPolicy, offset: i64) -> Partitions {
    let mut partitions = partitions(reset);
    let start = Start::At(Position {
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(2),
    });
    partitions.add(&[letters(0)], start);
    partitions
}

fn response(records: &[u8]) -> FetchedPartition {
    FetchedPartition {
        topic_id: TOPIC,
        index: 0,
        error_code: ErrorCode::None,
        high_watermark: Offset(100),
        log_start_offset: Offset(0),
        diverging_epoch: None,
        current_leader: None,
        aborted_transactions: Vec::new(),
        preferred_read_replica: BrokerId::NONE,
        records: Bytes::copy_from_slice(records),
    }
}

fn refused(error_code: ErrorCode) -> FetchedPartition {
    FetchedPartition {
        error_code,
        ..response(&[])
    }
}

/// A batch of one record.
fn batch(offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new()
        .base_offset(Offset(offset))
        .leader_epoch(LeaderEpoch(3));
    builder.append(Timestamp(1), None, Some(b"a"), &[]);
    builder.build().unwrap()
}

/// Returns the broker, the offset and the context of the only partition's next fetch.
fn requested(partitions: &Partitions, now: Instant) -> Option<(i32, i64, RequestedPartition)> {
    let (fetches, _) = partitions.fetches(&view(), now);
    let (broker, fetch) = fetches.into_iter().next()?;
    let (_, from) = fetch.wanted.first_key_value()?;
    let (_, requested) = fetch.requested.first_key_value()?;
    Some((broker.0, from.offset.0, requested.clone()))
}

fn fetched(partitions: &mut Partitions, response: FetchedPartition, now: Instant) -> Outcome {
    let (_, _, requested) = requested(partitions, now).unwrap();
    partitions.handle_fetched(&requested, response, now)
}

#[test]
fn position_comes_from_the_committed_offset_or_the_reset_policy() {
    let mut partitions = partitions(ResetPolicy::Earliest);
    let now = Instant::now();
    partitions.add(&[letters(0), letters(1)], Start::Committed);
    let lookups = partitions.lookups(&view(), Timestamp(0), now);
    let [first, second] = &lookups.committed[..] else {
        panic!("{lookups:?}");
    };
    assert_eq!(
        partitions.lookups(&view(), Timestamp(0), now),
        PositionLookups::default(),
        "the lookups are already in flight"
    );
    let committed = Position::at(Offset(5));
    assert_eq!(partitions.handle_committed(first, Some(committed)), None);
    assert_eq!(partitions.handle_committed(second, None), None);
    let position = partitions.progress_of(&letters(0)).unwrap().taken();
    assert_eq!(position, committed);
    let lookups = partitions.lookups(&view(), Timestamp(0), now);
    let [(ticket, OffsetSpec::Earliest)] = &lookups.searched[..] else {
        panic!("{lookups:?}");
    };
    partitions.handle_found(ticket, Some(Offset(2)));
    let position = partitions.progress_of(&letters(1)).unwrap().taken();
    assert_eq!(position.offset, Offset(2));
}

#[test]
fn reset_policy_none_reports_one_error_and_allows_a_seek() {
    let mut partitions = partitions(ResetPolicy::Fail);
    let now = Instant::now();
    partitions.add(&[letters(0)], Start::Committed);
    let lookups = partitions.lookups(&view(), Timestamp(0), now);
    let error = partitions.handle_committed(&lookups.committed[0], None);
    assert!(error.unwrap().to_string().contains("letters-0"));
    let lookups = partitions.lookups(&view(), Timestamp(0), now);
    assert_eq!(lookups, PositionLookups::default());
    assert!(partitions.start(&letters(0), Start::At(Position::at(Offset(1)))));
    assert_eq!(requested(&partitions, now).unwrap().1, 1);
}

#[test]
fn reset_by_duration_looks_up_a_timestamp_and_falls_back_to_latest() {
    let now = Instant::now();
    let hour = Duration::from_secs(3_600);
    let mut partitions = partitions(ResetPolicy::ByDuration(hour));
    partitions.add(&[letters(0)], Start::Reset);
    let wall_clock = Timestamp(10_000_000);
    let lookups = partitions.lookups(&view(), wall_clock, now);
    let (ticket, spec) = &lookups.searched[0];
    assert_eq!(*spec, OffsetSpec::At(Timestamp(6_400_000)));
    partitions.handle_found(ticket, None);
    let lookups = partitions.lookups(&view(), wall_clock, now);
    assert_eq!(lookups.searched[0].1, OffsetSpec::Latest);
}

#[test]
fn prefetching_stops_at_the_limit_and_resumes_when_a_chunk_is_drained() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    let mut pieces = Vec::new();
    for offset in 0..PREFETCH_CHUNKS_MAX as i64 {
        match fetched(&mut partitions, response(&batch(offset)), now) {
            Outcome::Records(records) => pieces.push(records),
            other => panic!("{other:?}"),
        }
    }
    let (fetches, _) = partitions.fetches(&view(), now);
    assert!(fetches[&BrokerId(1)].is_backpressured && fetches[&BrokerId(1)].wanted.is_empty());
    partitions.handle_drained(&pieces[0].progress, pieces[0].bytes.len(), false);
    assert_eq!(
        requested(&partitions, now).unwrap().1,
        PREFETCH_CHUNKS_MAX as i64
    );
}

#[test]
fn response_to_a_fetch_sent_before_a_seek_is_ignored() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    let before = partitions.progress_of(&letters(0)).cloned().unwrap();
    let (_, _, requested) = requested(&partitions, now).unwrap();
    partitions.start(&letters(0), Start::At(Position::at(Offset(0))));
    let outcome = partitions.handle_fetched(&requested, response(&batch(0)), now);
    assert!(matches!(outcome, Outcome::Nothing), "{outcome:?}");
    assert!(before.is_invalidated());
}

#[test]
fn offset_reset_waits_until_buffered_records_are_consumed() {
    let mut partitions = reading(ResetPolicy::Earliest, 0);
    let now = Instant::now();
    let Outcome::Records(records) = fetched(&mut partitions, response(&batch(0)), now) else {
        panic!("there are records");
    };
    fetched(&mut partitions, refused(ErrorCode::OffsetOutOfRange), now);
    assert!(
        requested(&partitions, now).is_none(),
        "the partition is backing off"
    );
    assert!(partitions.progress_of(&letters(0)).is_some());
    partitions.handle_drained(&records.progress, records.bytes.len(), false);
    let later = now + Duration::from_secs(2);
    fetched(&mut partitions, refused(ErrorCode::OffsetOutOfRange), later);
    let lookups = partitions.lookups(&view(), Timestamp(0), later);
    assert_eq!(lookups.searched[0].1, OffsetSpec::Earliest);
}

#[test]
fn log_truncation_rewinds_the_position_or_reports_an_error() {
    let now = Instant::now();
    let diverging = |end_offset| FetchedPartition {
        diverging_epoch: Some(EpochEndOffset {
            epoch: LeaderEpoch(1),
            end_offset: Offset(end_offset),
        }),
        ..response(&[])
    };
    let mut partitions = reading(ResetPolicy::Latest, 9);
    fetched(&mut partitions, diverging(5), now);
    let position = partitions.progress_of(&letters(0)).unwrap().taken();
    assert_eq!(position.offset, Offset(5));
    assert_eq!(position.leader_epoch, LeaderEpoch(1));
    let mut partitions = reading(ResetPolicy::Fail, 9);
    let outcome = fetched(&mut partitions, diverging(5), now);
    assert!(matches!(outcome, Outcome::Fail(_)), "{outcome:?}");
}

#[test]
fn refetch_does_not_mark_returned_records_as_processed() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    let Outcome::Records(records) = fetched(&mut partitions, response(&batch(0)), now) else {
        panic!("there are records");
    };
    let before = records.progress;
    before.take(Position::at(Offset(1)));
    partitions.handle_drained(&before, records.bytes.len(), true);
    assert_eq!(requested(&partitions, now).unwrap().1, 1);
    let again = partitions.progress_of(&letters(0)).cloned().unwrap();
    assert!(before.is_invalidated() && !again.is_invalidated());
    assert_eq!(again.done().offset, Offset(0));
    before.finish();
    assert_eq!(again.done().offset, Offset(1));
}

#[test]
fn unknown_preferred_replica_triggers_a_metadata_refresh_and_a_backoff() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    let nearer = || FetchedPartition {
        preferred_read_replica: BrokerId(7),
        ..response(&[])
    };
    assert!(!partitions.fetches(&view(), now).1);
    fetched(&mut partitions, nearer(), now);
    assert!(partitions.fetches(&view(), now).1);
    assert_eq!(requested(&partitions, now).unwrap().0, 1);
    fetched(&mut partitions, nearer(), now);
    assert!(requested(&partitions, now).is_none());
    let later = now + Duration::from_secs(2);
    assert_eq!(requested(&partitions, later).unwrap().0, 1);
}

#[test]
fn preferred_replica_is_used_until_it_returns_an_error() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    let nearer = FetchedPartition {
        preferred_read_replica: BrokerId(2),
        ..response(&[])
    };
    fetched(&mut partitions, nearer, now);
    assert_eq!(requested(&partitions, now).unwrap().0, 2);
    fetched(&mut partitions, refused(ErrorCode::OffsetOutOfRange), now);
    assert_eq!(requested(&partitions, now).unwrap().0, 1);
}

#[test]
fn lagging_preferred_replica_does_not_rewind_the_position() {
    let mut partitions = reading(ResetPolicy::Latest, 9);
    let now = Instant::now();
    let nearer = FetchedPartition {
        preferred_read_replica: BrokerId(2),
        ..response(&[])
    };
    fetched(&mut partitions, nearer, now);
    let behind = FetchedPartition {
        diverging_epoch: Some(EpochEndOffset {
            epoch: LeaderEpoch(1),
            end_offset: Offset(5),
        }),
        ..response(&[])
    };
    fetched(&mut partitions, behind, now);
    let requested = requested(&partitions, now).unwrap();
    assert_eq!((requested.0, requested.1), (1, 9));
}

#[test]
fn paused_partition_is_not_fetched_and_does_not_count_towards_the_buffer_limit() {
    let mut partitions = reading(ResetPolicy::Latest, 0);
    let now = Instant::now();
    partitions.add(&[letters(1)], Start::At(Position::at(Offset(0))));
    partitions.buffered_bytes_max = 1;
    let (fetches, _) = partitions.fetches(&view(), now);
    let requested = &fetches[&BrokerId(1)].requested[&(TOPIC, 0)];
    partitions.handle_fetched(requested, response(&batch(0)), now);
    let wanted = |partitions: &Partitions| -> BTreeSet<i32> {
        let (fetches, _) = partitions.fetches(&view(), now);
        fetches
            .into_values()
            .flat_map(|fetch| fetch.wanted.into_keys().map(|(_, index)| index))
            .collect()
    };
    assert_eq!(wanted(&partitions), BTreeSet::new());
    partitions.pause(&letters(0), true);
    assert_eq!(wanted(&partitions), BTreeSet::from([1]));
}
