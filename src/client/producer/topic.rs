//! The per-topic and per-partition state shared by the sending threads and the producer's actor.
//!
//! The actor fills it in from the cluster metadata. A [`Partition`] is never replaced, so each
//! partition has at most one open batch.

pub(super) mod parked;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;

use self::parked::{Parked, forget_withdrawn};
use super::batch::{Batch, OpenBatch};
use super::lock;
use super::outcome::Failures;
use crate::ClientError;

/// A partition and its open batch.
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) index: i32,
    /// A key that is unique among all partitions of the producer.
    pub(super) slot: usize,
    pub(super) open: Mutex<Option<OpenBatch>>,
    /// The number of closed batches that have not completed.
    pub(super) backlog: AtomicUsize,
    pub(super) has_leader: AtomicBool,
}

impl Partition {
    pub(super) fn new(topic: Arc<str>, index: i32, slot: usize) -> Partition {
        Partition {
            topic,
            index,
            slot,
            open: Mutex::default(),
            backlog: AtomicUsize::new(0),
            has_leader: AtomicBool::new(true),
        }
    }

    /// Closes the open batch if it is still the one with this number.
    pub(super) fn close(&self, number: u64) -> Option<Batch> {
        let mut open = lock(&self.open);
        let batch = open.take_if(|open| open.number == number)?;
        self.backlog.fetch_add(1, Ordering::Relaxed);
        Some(batch.close())
    }
}

/// A topic with its partitions and parked records.
pub(super) struct Topic {
    pub(super) name: Arc<str>,
    /// Empty until the topic's metadata arrives.
    pub(super) partitions: ArcSwap<Vec<Arc<Partition>>>,
    /// The current partition for records without a key.
    pub(super) sticky: Sticky,
    /// The counter of the round-robin partitioner.
    pub(super) turn: AtomicUsize,
    /// The records waiting for metadata or buffer space.
    pub(super) parked: Mutex<VecDeque<Arc<Parked>>>,
    pub(super) has_parked: AtomicBool,
    /// Shared by all topics of the producer.
    failures: Arc<Mutex<Failures>>,
}

impl Topic {
    pub(super) fn new(name: &str, failures: Arc<Mutex<Failures>>) -> Topic {
        Topic {
            name: Arc::from(name),
            partitions: ArcSwap::default(),
            sticky: Sticky::default(),
            turn: AtomicUsize::new(0),
            parked: Mutex::default(),
            has_parked: AtomicBool::new(false),
            failures,
        }
    }

    /// Returns whether a record with a number less than `number` is parked.
    pub(super) fn has_parked_below(&self, number: u64) -> bool {
        let parked = lock(&self.parked);
        parked.front().is_some_and(|first| first.number < number)
    }

    /// Returns the deadline of the oldest parked record.
    pub(super) fn parked_due(&self) -> Option<tokio::time::Instant> {
        lock(&self.parked).front().map(|first| first.due)
    }

    /// Records the failure of a record that was cancelled while waiting for buffer space.
    pub(super) fn withdrew(&self) {
        forget_withdrawn(&mut lock(&self.parked));
        let error = "a record was discarded: buffer.memory was full and its Delivery was dropped";
        let error = ClientError::Unreachable(error.to_owned());
        lock(&self.failures).note(&error, true);
    }
}

/// The sticky partitioner: records without a key fill one batch, then switch to a less loaded
/// partition (KIP-794).
#[derive(Default)]
pub(super) struct Sticky {
    partition: AtomicUsize,
    bytes: AtomicUsize,
}

impl Sticky {
    /// Returns the index of the current partition.
    pub(super) fn current(&self, partitions: usize) -> usize {
        self.partition.load(Ordering::Relaxed) % partitions
    }

    /// Counts bytes appended to the current partition.
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns whether `bytes` more would exceed the current partition's share.
    pub(super) fn is_used_up(&self, bytes: usize, share: usize) -> bool {
        let had = self.bytes.load(Ordering::Relaxed);
        had > 0 && had.saturating_add(bytes) > share
    }

    /// Switches to the less loaded of two randomly chosen partitions.
    pub(super) fn switch_partition(&self, partitions: &[Arc<Partition>], random: u64) {
        let others = partitions.len().saturating_sub(1).max(1);
        let now = self.current(partitions.len());
        // Exclude the current partition unless it is the only one.
        let other = |random: u64| (now + 1 + random as usize % others) % partitions.len();
        let two = [other(random), other(random >> 32)];
        let burden = |slot: &usize| {
            let partition = &partitions[*slot];
            let has_leader = partition.has_leader.load(Ordering::Relaxed);
            (!has_leader, partition.backlog.load(Ordering::Relaxed))
        };
        let next = two.into_iter().min_by_key(burden).unwrap_or(now);
        self.partition.store(next, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sticky_partitioner_switches_to_the_less_loaded_partition() {
        let topic: Arc<str> = Arc::from("t");
        let partition = |index| Arc::new(Partition::new(Arc::clone(&topic), index, 0));
        let partitions: Vec<_> = (0..3).map(partition).collect();
        let sticky = Sticky::default();
        // Makes partitions 1 and 2 the candidates.
        let random = 1 << 32;
        partitions[1].backlog.store(5, Ordering::Relaxed);
        sticky.switch_partition(&partitions, random);
        assert_eq!(sticky.current(3), 2);
        sticky.switch_partition(&partitions, 0);
        assert_eq!(
            sticky.current(3),
            0,
            "the only candidate wins regardless of load"
        );
        partitions[2].has_leader.store(false, Ordering::Relaxed);
        sticky.switch_partition(&partitions, random);
        assert_eq!(sticky.current(3), 1);
        sticky.switch_partition(&partitions[..1], random);
        assert_eq!(sticky.current(1), 0);
    }
}
