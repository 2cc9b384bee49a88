//! Fuzzes record batches. Whatever validation accepts must be readable, and must keep its records
//! through recompression and compaction.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use milena_wire::model::Timestamp;
use milena_wire::record::{
    BatchHeader, Codec, HEADER_SIZE, ProduceRules, RecordFault, RecordView, Scratch, TimestampType,
    TopicCompression, ValidBatch, batches, filter_batch, plain_records, records, validate_produce,
    verify_crc,
};

/// The limit for the records of a batch and for a codec's window, well below the fuzzer's memory.
const DECOMPRESSED_BYTES_MAX: usize = 4 << 20;
const NOW: Timestamp = Timestamp(1_800_000_000_000);

fuzz_target!(|input: ([u8; 3], &[u8], &[u8])| {
    let ([producer, topic, position], noise, bytes) = input;
    for (_, batch) in batches(bytes).map_while(Result::ok) {
        let _ = read(batch);
    }
    // Mutations rarely form compressed data, so a first validation compresses the input.
    let Some(produced) = store(bytes, producer) else {
        return;
    };
    let mut damaged = produced.bytes.to_vec();
    let compressed = damaged.iter_mut().skip(HEADER_SIZE + usize::from(position));
    for (byte, noise) in compressed.zip(noise) {
        *byte ^= noise;
    }
    if let Some(stored) = store(&damaged, topic) {
        check_compaction(&stored);
    }
});

#[derive(Debug, PartialEq)]
struct Record {
    offset_delta: i32,
    timestamp: Timestamp,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Record {
    fn new(header: &BatchHeader, view: &RecordView<'_>) -> Record {
        Record {
            offset_delta: view.offset_delta,
            timestamp: header.record_timestamp(view.timestamp_delta),
            key: view.key.map(Vec::from),
            value: view.value.map(Vec::from),
            headers: view
                .headers()
                .map(|it| (it.key.into(), it.value.map(Vec::from)))
                .collect(),
        }
    }
}

fn scratch() -> Scratch {
    Scratch::with_window_limit(DECOMPRESSED_BYTES_MAX)
}

/// Reads the records as a stream.
fn read(batch: &[u8]) -> Result<Vec<Record>, RecordFault> {
    let header = BatchHeader::parse(batch).expect("a complete header");
    let mut scratch = scratch();
    let mut reader = records(&header, batch, DECOMPRESSED_BYTES_MAX, &mut scratch)?;
    let mut found = Vec::new();
    while let Some(view) = reader.next()? {
        found.push(Record::new(&header, &view));
    }
    Ok(found)
}

/// Reads the records after decompressing all of them.
fn read_at_once(batch: &ValidBatch) -> Result<Vec<Record>, RecordFault> {
    let ValidBatch { header, bytes, .. } = batch;
    let mut plain = Vec::new();
    let limit = DECOMPRESSED_BYTES_MAX;
    let mut reader = plain_records(header, bytes, limit, &mut scratch(), &mut plain)?;
    let mut found = Vec::new();
    while let Some((view, _)) = reader.next()? {
        found.push(Record::new(header, &view));
    }
    Ok(found)
}

/// Selects a topic's settings by the bits of `choice`.
fn rules(choice: u8) -> ProduceRules {
    ProduceRules {
        max_message_bytes: 1 << 20,
        compression: match Codec::ALL.get(usize::from(choice & 7)) {
            None => TopicCompression::Producer,
            Some(Codec::None) => TopicCompression::Uncompressed,
            Some(&codec) => TopicCompression::Codec { codec, level: 1 },
        },
        timestamp_type: if choice & 8 == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        },
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: 3_600_000,
        key_required: choice & 16 != 0,
        zstd_allowed: true,
        decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
        now: NOW,
    }
}

/// Corrects the base offset, length and checksum; otherwise almost no input would reach the records.
fn seal(bytes: &[u8]) -> Bytes {
    let mut sealed = bytes.to_vec();
    if let Some(covered) = bytes.get(21..) {
        let length = bytes.len() as u32 - 12;
        let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, covered) as u32;
        sealed[..8].fill(0);
        sealed[8..12].copy_from_slice(&length.to_be_bytes());
        sealed[17..21].copy_from_slice(&sum.to_be_bytes());
    }
    sealed.into()
}

/// Validates a batch for a topic, and compares the stored batch with the produced one.
fn store(bytes: &[u8], choice: u8) -> Option<ValidBatch> {
    let rules = rules(choice);
    let produced = seal(bytes);
    let stored = validate_produce(produced.clone(), &rules, &mut scratch()).ok()?;
    let mut expected = read(&produced).expect("an accepted batch is readable");
    if rules.timestamp_type == TimestampType::LogAppendTime {
        expected.iter_mut().for_each(|it| it.timestamp = NOW);
    }
    assert!(verify_crc(&stored.bytes));
    assert_eq!(BatchHeader::parse(&stored.bytes), Ok(stored.header));
    assert_eq!(read(&stored.bytes).as_ref(), Ok(&expected));
    assert_eq!(read_at_once(&stored).as_ref(), Ok(&expected));
    assert_eq!(stored.header.max_timestamp, max_timestamp(&expected));
    Some(stored)
}

/// Removes every other record and sets a delete horizon, as the cleaner does.
fn check_compaction(stored: &ValidBatch) {
    let ValidBatch { header, bytes, .. } = stored;
    let mut scratch = scratch();
    let reader = records(header, bytes, DECOMPRESSED_BYTES_MAX, &mut scratch).expect("readable");
    let horizon = Some(Timestamp(NOW.0 + 86_400_000));
    let mut cleaned = Vec::new();
    let is_kept = |view: &RecordView<'_>| view.offset_delta % 2 == 0;
    let header = filter_batch(header, reader, is_kept, horizon, &mut cleaned).expect("rewritable");
    let expected: Vec<Record> = read(bytes).into_iter().flatten().step_by(2).collect();
    assert!(verify_crc(&cleaned));
    assert_eq!(header.max_timestamp, max_timestamp(&expected));
    assert_eq!(read(&cleaned), Ok(expected));
}

fn max_timestamp(records: &[Record]) -> Timestamp {
    let timestamps = records.iter().map(|it| it.timestamp);
    timestamps.fold(Timestamp::NONE, Timestamp::max)
}
