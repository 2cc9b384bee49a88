use std::path::PathBuf;
use std::sync::Arc;

use super::*;
use milena_storage::disk::MemoryDisk;
use milena_storage::{Log, LogConfig, RecoveryInput};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchBuilder, ValidBatch};

/// The cases that the client suite also runs against Milena and Kafka.
const CASES: &str = include_str!("../../../../../tests/clients/suites/fetch_waits.txt");
const NOW: Timestamp = Timestamp(1_000_000);

/// A batch of exactly `size` bytes with one record.
fn batch(size: usize) -> ValidBatch {
    let built = (0..size).rev().find_map(|length| {
        let mut builder = BatchBuilder::new();
        builder.append(NOW, None, Some(&vec![0; length]), &[]);
        builder.build().ok().filter(|batch| batch.len() == size)
    });
    ValidBatch::from_builder(built.unwrap(), &mut Default::default()).unwrap()
}

/// A log with these segments: `10x1000/5x1000`.
fn log(segments: &str) -> Log {
    let disk = Arc::new(MemoryDisk::new());
    let directory = PathBuf::from("/t-0");
    let unknown = RecoveryInput::unknown();
    let (mut log, _) =
        Log::open(disk, directory, Arc::<LogConfig>::default(), &unknown, NOW).unwrap();
    for (at, segment) in segments.split('/').enumerate() {
        if at > 0 {
            log.roll(NOW).unwrap();
        }
        let (count, size) = segment.split_once('x').unwrap();
        let batch = batch(size.parse().unwrap());
        for _ in 0..count.parse().unwrap() {
            log.append_as_leader(&batch, LeaderEpoch(0), NOW).unwrap();
        }
    }
    log
}

/// Returns the read result and the limit of a partition given as `LIMIT@OFFSET:SEGMENTS`.
fn find(partition: &str, bytes_max: usize) -> (PartitionRead, usize) {
    let Some((limit, place)) = partition.split_once('@') else {
        let unknown = PartitionRead {
            is_known: false,
            ..PartitionRead::failed(ErrorCode::UnknownTopicOrPartition)
        };
        return (unknown, 0);
    };
    let limit = bytes_max.min(limit.parse().unwrap());
    let (from, segments) = place.split_once(':').unwrap();
    let from = Offset(from.parse().unwrap());
    let log = log(segments);
    (offered(&log, from, limit), limit)
}

/// Returns the result of reading a log from an offset.
fn offered(log: &Log, from: Offset, limit: usize) -> PartitionRead {
    let plan = log.reader().plan(from, limit, Offset(i64::MAX), true);
    plan.map_or(PartitionRead::failed(ErrorCode::OffsetOutOfRange), |plan| {
        PartitionRead {
            available: plan.available(),
            is_complete: plan.is_complete(),
            plan: Some(plan).filter(|plan| !plan.is_empty()),
            ..PartitionRead::failed(ErrorCode::None)
        }
    })
}

fn decide(line: &str) -> &'static str {
    let mut words = line.split(' ');
    let mut number = || words.next().unwrap().parse().unwrap();
    let bytes_min = number();
    let bytes_max = number();
    let partitions = words.take_while(|word| *word == "-" || word.contains('@'));
    let (found, limits): (Vec<_>, Vec<_>) = partitions.map(|each| find(each, bytes_max)).unzip();
    let awaited = bytes_awaited(bytes_min, bytes_max, limits.into_iter());
    if is_due(&found, awaited) {
        "at-once"
    } else {
        "waits"
    }
}

#[test]
fn a_fetch_completes_when_it_does_in_kafka_or_when_no_more_can_arrive() {
    let wrong: Vec<_> = CASES
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .filter(|case| {
            let is_class = |word: &&str| ["at-once", "waits"].contains(word);
            case.split(' ').rfind(is_class) != Some(decide(case))
        })
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn only_the_first_batch_of_a_response_may_exceed_the_limit() {
    let log = log("10x1000");
    let carried = |offsets: &[i64], bytes_max| {
        let offered = |from: &i64| offered(&log, Offset(*from), 2000);
        let mut found: Vec<_> = offsets.iter().map(offered).collect();
        apply_response_limit(&mut found, bytes_max);
        found
            .iter()
            .map(|found| found.plan.is_some())
            .collect::<Vec<_>>()
    };
    assert_eq!(carried(&[0, 0], 0), [true, false]);
    assert_eq!(carried(&[0, 0], 2999), [true, false], "no whole batch fits");
    assert_eq!(carried(&[0, 0, 0], 3000), [true, true, false]);
    assert_eq!(
        carried(&[10, 0, 0], 10),
        [false, true, false],
        "the first has nothing"
    );
}
