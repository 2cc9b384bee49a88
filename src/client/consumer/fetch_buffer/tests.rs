use super::*;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::record::{BatchBuilder, EndTransactionMarker};

const PRODUCER: ProducerId = ProducerId(7);

/// Starts a batch with this base offset and leader epoch.
fn builder(base_offset: i64, epoch: i32) -> BatchBuilder {
    let builder = BatchBuilder::new().base_offset(Offset(base_offset));
    builder.leader_epoch(LeaderEpoch(epoch))
}

fn batch(base_offset: i64, epoch: i32, values: &[&str]) -> Vec<u8> {
    built(builder(base_offset, epoch), values)
}

fn built(mut builder: BatchBuilder, values: &[&str]) -> Vec<u8> {
    for value in values {
        builder.append(Timestamp(1), None, Some(value.as_bytes()), &[]);
    }
    builder.build().unwrap().to_vec()
}

fn progress(at: i64) -> Arc<Progress> {
    let partition = TopicPartition::new("letters", 0);
    Progress::new(partition, Position::at(Offset(at)), false)
}

fn chunk(progress: &Arc<Progress>, bytes: Vec<u8>, offsets: std::ops::Range<i64>) -> Event {
    let offsets = Offset(offsets.start)..Offset(offsets.end);
    Event::Fetched(Box::new(Chunk {
        progress: Arc::clone(progress),
        records: ConsumerRecords::new(progress.partition(), bytes.into(), offsets, 1 << 20),
        held: None,
    }))
}

fn fetch_buffer() -> FetchBuffer {
    FetchBuffer::new(mpsc::unbounded_channel().1)
}

fn take(fetch_buffer: &mut FetchBuffer, records_max: usize) -> Vec<i64> {
    let mut records = Vec::new();
    fetch_buffer.begin();
    let limits = PollLimits {
        records: records_max,
        bytes: usize::MAX,
    };
    fetch_buffer.take(limits, &mut records);
    records.iter().map(|record| record.offset.0).collect()
}

#[test]
fn records_are_returned_in_order_across_chunks() {
    let mut fetch_buffer = fetch_buffer();
    let letters = progress(1);
    let first = [batch(0, 4, &["a", "b"]), batch(2, 5, &["c"])].concat();
    fetch_buffer.handle(chunk(&letters, first, 1..3));
    fetch_buffer.handle(chunk(&letters, batch(3, 5, &["d", "e"]), 3..5));
    assert_eq!(take(&mut fetch_buffer, 1), [1]);
    let position = |offset, epoch| Position {
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(epoch),
    };
    assert_eq!(letters.taken(), position(2, 4));
    assert_eq!(
        letters.done(),
        Position::at(Offset(1)),
        "still being processed"
    );
    assert_eq!(take(&mut fetch_buffer, 2), [2, 3]);
    assert_eq!(letters.done(), position(2, 4));
    assert_eq!(take(&mut fetch_buffer, 9), [4]);
    assert_eq!(take(&mut fetch_buffer, 9), [0; 0]);
    assert_eq!(letters.done(), position(5, 5));
}

#[test]
fn invalidated_chunks_are_discarded_and_paused_chunks_are_kept() {
    let mut fetch_buffer = fetch_buffer();
    let gone = progress(0);
    let paused = progress(0);
    let other = progress(0);
    for progress in [&gone, &paused, &other] {
        fetch_buffer.handle(chunk(progress, batch(0, 1, &["a", "b"]), 0..2));
    }
    gone.end();
    paused.pause(true);
    assert_eq!(take(&mut fetch_buffer, 9), [0, 1]);
    assert_eq!(other.taken().offset, Offset(2));
    assert_eq!(take(&mut fetch_buffer, 9), [0; 0]);
    paused.pause(false);
    assert_eq!(take(&mut fetch_buffer, 9), [0, 1]);
    assert_eq!(gone.taken().offset, Offset(0));
}

#[test]
fn revoked_partitions_return_no_records() {
    let mut fetch_buffer = fetch_buffer();
    let letters = progress(0);
    fetch_buffer.handle(chunk(&letters, batch(0, 1, &["a"]), 0..1));
    fetch_buffer.end(&[TopicPartition::new("letters", 1)]);
    assert!(!letters.is_invalidated());
    fetch_buffer.end(&[TopicPartition::new("letters", 0)]);
    assert_eq!(take(&mut fetch_buffer, 9), [0; 0]);
}

#[test]
fn corrupt_batch_is_reported_after_the_preceding_records() {
    let mut fetch_buffer = fetch_buffer();
    let letters = progress(0);
    let mut bytes = [batch(0, 1, &["a"]), batch(1, 1, &["b"])].concat();
    *bytes.last_mut().unwrap() ^= 1;
    fetch_buffer.handle(chunk(&letters, bytes, 0..2));
    fetch_buffer.handle(chunk(&letters, batch(2, 1, &["c"]), 2..3));
    assert_eq!(take(&mut fetch_buffer, 9), [0]);
    let error = fetch_buffer.take_error().unwrap();
    assert_eq!(error.code(), Some(ErrorCode::CorruptMessage));
    assert!(error.to_string().contains("at offset 1:"), "{error}");
    assert_eq!(letters.taken().offset, Offset(1));
    assert_eq!(take(&mut fetch_buffer, 9), [0; 0], "no records are skipped");
}

#[test]
fn aborted_transaction_is_hidden_but_the_producers_next_one_is_not() {
    let transactional = |base_offset, value| {
        let builder = builder(base_offset, 1).transactional();
        built(builder.producer(PRODUCER, ProducerEpoch(0), 0), &[value])
    };
    let marker = EndTransactionMarker {
        committed: false,
        coordinator_epoch: 0,
    };
    let marker = marker.batch(PRODUCER, ProducerEpoch(0), Timestamp(1));
    let mut marker = marker.unwrap().to_vec();
    marker[..8].copy_from_slice(&2i64.to_be_bytes());
    let bytes = [
        transactional(0, "aborted"),
        batch(1, 1, &["not transactional"]),
        marker,
        transactional(3, "committed"),
    ];
    let mut fetch_buffer = fetch_buffer();
    let letters = progress(0);
    let Event::Fetched(mut chunk) = chunk(&letters, bytes.concat(), 0..4) else {
        return;
    };
    chunk.records = chunk.records.without_aborted(vec![(PRODUCER, Offset(0))]);
    fetch_buffer.handle(Event::Fetched(chunk));
    assert_eq!(take(&mut fetch_buffer, 9), [1, 3]);
}

#[test]
fn a_poll_unpacks_only_as_much_of_a_large_batch_as_it_returns() {
    use milena_wire::record::Codec;
    const MIB: usize = 1 << 20;
    let value = "x".repeat(MIB);
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let bytes = built(builder(0, 1).codec(codec), &[value.as_str(); 8]);
        let letters = progress(0);
        let offsets = Offset(0)..Offset(8);
        let mut fetch_buffer = fetch_buffer();
        fetch_buffer.handle(Event::Fetched(Box::new(Chunk {
            records: ConsumerRecords::new(letters.partition(), bytes.into(), offsets, 99 * MIB),
            progress: letters,
            held: None,
        })));
        let limits = PollLimits {
            records: 500,
            bytes: 3 * MIB,
        };
        for expected in [0..3, 3..6, 6..8] {
            let mut records = Vec::new();
            fetch_buffer.take(limits, &mut records);
            assert!(records.iter().map(|it| it.offset.0).eq(expected));
            let first = records.swap_remove(0).value.unwrap();
            assert!(first == value && first.is_unique(), "it has its own buffer");
            // As for a paused partition.
            if let Some(chunk) = fetch_buffer.chunks.front_mut() {
                chunk.records.release_buffers();
            }
        }
    }
}
