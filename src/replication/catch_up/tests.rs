//! Runs the catch-up throttle against a model of a leader, in simulated time.

use super::*;
use milena_wire::model::TopicId;

const MIB: i64 = 1 << 20;
const RECORD_BYTES: i64 = 1024;
const RATE: u64 = 64 << 20;

/// A follower that copies 1 GiB, spread over some partitions.
struct Model {
    rate: u64,
    partitions: i32,
    /// The records that each partition receives per millisecond.
    produced_per_ms: i64,
    /// The duration of a fetch and its append.
    round_trip_ms: u64,
}

const BUSY: Model = Model {
    rate: RATE,
    partitions: 1,
    produced_per_ms: 1,
    round_trip_ms: 1,
};

fn key(index: i32) -> PartitionKey {
    (TopicId::ZERO, index)
}

fn catch_up(rate: u64) -> CatchUp {
    let shared = Arc::new(CatchUpRate::default());
    shared.set(rate);
    CatchUp::new(shared, 1 << 20)
}

impl Model {
    /// Returns the milliseconds until all partitions have caught up, and the median fetch size.
    fn run(&self) -> (u64, i64) {
        let mut catch_up = catch_up(self.rate);
        let backlog = 1024 * MIB / RECORD_BYTES / i64::from(self.partitions);
        let mut log_ends: BTreeMap<PartitionKey, i64> =
            (0..self.partitions).map(|index| (key(index), 0)).collect();
        // The time at which the fetch in flight of each partition ends.
        let mut fetches = BTreeMap::new();
        for key in log_ends.keys() {
            catch_up.start(*key);
            fetches.insert(*key, self.round_trip_ms);
        }
        let mut sizes = Vec::new();
        for now in 0..600_000_u64 {
            let high_watermark = backlog + self.produced_per_ms * now.cast_signed();
            let ended: Vec<_> = fetches.iter().filter(|(_, at)| **at == now).collect();
            for key in ended.into_iter().map(|(key, _)| *key).collect::<Vec<_>>() {
                let records = i64::from(catch_up.fetch_bytes(&key)) / RECORD_BYTES;
                let records = records.min(high_watermark - log_ends[&key]);
                let log_end = log_ends[&key] + records;
                log_ends.insert(key, log_end);
                sizes.push(records * RECORD_BYTES);
                let appended = Appended {
                    bytes: usize::try_from(records * RECORD_BYTES).unwrap(),
                    log_end: Offset(log_end),
                    high_watermark: Offset(high_watermark),
                };
                let pauses = catch_up.handle_appended(key, appended, Moment(now));
                if log_end == high_watermark {
                    assert!(!pauses, "a partition that has caught up was paused");
                    log_ends.remove(&key);
                } else if !pauses {
                    fetches.insert(key, now + self.round_trip_ms);
                }
            }
            for key in catch_up.due(Moment(now)) {
                fetches.insert(key, now + self.round_trip_ms);
            }
            if log_ends.is_empty() {
                sizes.sort_unstable();
                return (now, sizes[sizes.len() / 2]);
            }
        }
        panic!("the follower has not caught up");
    }
}

#[test]
fn the_backlog_shrinks_at_the_rate_in_small_fetches() {
    for partitions in [1, 16] {
        let (ms, fetch_bytes) = Model { partitions, ..BUSY }.run();
        assert!((15_000..=16_200).contains(&ms), "{partitions}: {ms} ms");
        assert_eq!(fetch_bytes, i64::from(FETCH_BYTES_MIN));
    }
}

#[test]
fn a_produce_rate_above_the_throttle_does_not_prolong_the_catch_up() {
    // The link carries 1,024 records per millisecond and partition, and the rate is 64.
    for partitions in [1, 16] {
        for produced_per_ms in [64, 200, 500, 900] {
            let model = Model {
                partitions,
                produced_per_ms,
                ..BUSY
            };
            let (ms, _) = model.run();
            assert!(
                ms <= 16_200,
                "{partitions} partitions at {produced_per_ms}: {ms} ms"
            );
        }
    }
}

#[test]
fn an_idle_cluster_is_not_throttled() {
    let idle = Model {
        produced_per_ms: 0,
        ..BUSY
    };
    assert_eq!(idle.run(), (1024, MIB));
}

#[test]
fn a_link_that_is_slower_than_the_rate_is_not_throttled() {
    let distant = Model {
        round_trip_ms: 50,
        ..BUSY
    };
    assert_eq!(distant.run(), Model { rate: 0, ..distant }.run());
}

#[test]
fn records_of_an_in_sync_partition_turn_the_throttle_on_without_delaying_it() {
    let mut catch_up = catch_up(RATE);
    let appended = |log_end, high_watermark| Appended {
        bytes: 1 << 20,
        log_end: Offset(log_end),
        high_watermark: Offset(high_watermark),
    };
    catch_up.start(key(0));
    assert!(!catch_up.handle_appended(key(0), appended(1, 100), Moment(0)));
    assert!(!catch_up.handle_appended(key(1), appended(8, 7), Moment(0)));
    assert!(catch_up.handle_appended(key(0), appended(2, 100), Moment(0)));
    assert_eq!(catch_up.due(Moment(0)), []);
    assert!(!catch_up.handle_appended(key(1), appended(9, 8), Moment(1)));
    assert_eq!(catch_up.fetch_bytes(&key(1)), 1 << 20);
    assert_eq!(catch_up.next_timeout(), Some(Moment(15)));
    assert_eq!(catch_up.due(Moment(15)), [key(0)]);
}
