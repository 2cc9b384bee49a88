//! A topic and its partitions, as the threads that send see them.
//!
//! Shared by callers and the producer's actor, which fills in what the cluster says. Invariant: a
//! partition is never replaced, so that its open batch is in one place.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;

use super::batch::{Batch, OpenBatch};
use super::delivery::Failures;
use super::lock;
use super::parked::{Parked, forget_withdrawn};
use crate::ClientError;

/// A partition with the batch that takes records now.
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) index: i32,
    /// Its number among all partitions of the producer.
    pub(super) place: usize,
    pub(super) open: Mutex<Option<OpenBatch>>,
    /// Batches that are closed and not done.
    pub(super) backlog: AtomicUsize,
    /// Whether somebody leads it.
    pub(super) has_leader: AtomicBool,
}

impl Partition {
    pub(super) fn new(topic: Arc<str>, index: i32, place: usize) -> Partition {
        Partition {
            topic,
            index,
            place,
            open: Mutex::default(),
            backlog: AtomicUsize::new(0),
            has_leader: AtomicBool::new(true),
        }
    }

    /// Closes the open batch, if it is this one still.
    pub(super) fn close(&self, number: u64) -> Option<Batch> {
        let mut open = lock(&self.open);
        let batch = open.take_if(|open| open.number == number)?;
        self.backlog.fetch_add(1, Ordering::Relaxed);
        Some(batch.close())
    }
}

/// See the module.
pub(super) struct Topic {
    pub(super) name: Arc<str>,
    /// None while they are not known.
    pub(super) partitions: ArcSwap<Vec<Arc<Partition>>>,
    /// Where records without a key go now.
    pub(super) sticky: Sticky,
    /// Whose turn it is, with a round robin.
    pub(super) turn: AtomicUsize,
    /// Records that wait for a place.
    pub(super) parked: Mutex<VecDeque<Arc<Parked>>>,
    pub(super) has_parked: AtomicBool,
    /// Those of all topics.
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

    /// Whether a record waits whose number is below this.
    pub(super) fn has_parked_below(&self, number: u64) -> bool {
        let parked = lock(&self.parked);
        parked.front().is_some_and(|first| first.number < number)
    }

    /// When the first record that waits is given up, if any waits.
    pub(super) fn parked_due(&self) -> Option<tokio::time::Instant> {
        lock(&self.parked).front().map(|first| first.due)
    }

    /// A sender has given up a record that found no room.
    pub(super) fn withdrew(&self) {
        forget_withdrawn(&mut lock(&self.parked));
        let error = "a record found no room in buffer.memory, and nobody waited for it";
        let error = ClientError::Unreachable(error.to_owned());
        lock(&self.failures).note(&error, true);
    }
}

/// Records without a key fill a batch, then go on to a partition that has less to do (KIP-794).
#[derive(Default)]
pub(super) struct Sticky {
    partition: AtomicUsize,
    bytes: AtomicUsize,
}

impl Sticky {
    /// The partition of now, among so many.
    pub(super) fn current(&self, partitions: usize) -> usize {
        self.partition.load(Ordering::Relaxed) % partitions
    }

    /// Counts what went there.
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether the partition has had its share before a record of so many bytes.
    pub(super) fn is_used_up(&self, bytes: usize, share: usize) -> bool {
        let had = self.bytes.load(Ordering::Relaxed);
        had > 0 && had.saturating_add(bytes) > share
    }

    /// Goes on to one of two that a random number names: the one with less to do.
    pub(super) fn go_on(&self, partitions: &[Arc<Partition>], random: u64) {
        let others = partitions.len().saturating_sub(1).max(1);
        let now = self.current(partitions.len());
        // Never the one of now, if there is another.
        let other = |random: u64| (now + 1 + random as usize % others) % partitions.len();
        let two = [other(random), other(random >> 32)];
        let burden = |place: &usize| {
            let partition = &partitions[*place];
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
    fn records_without_a_key_go_on_to_the_partition_with_less_to_do() {
        let topic: Arc<str> = Arc::from("t");
        let partition = |index| Arc::new(Partition::new(Arc::clone(&topic), index, 0));
        let partitions: Vec<_> = (0..3).map(partition).collect();
        let sticky = Sticky::default();
        // Both the second and the third.
        let random = 1 << 32;
        partitions[1].backlog.store(5, Ordering::Relaxed);
        sticky.go_on(&partitions, random);
        assert_eq!(sticky.current(3), 2);
        sticky.go_on(&partitions, 0);
        assert_eq!(sticky.current(3), 0, "whatever it has to do");
        partitions[2].has_leader.store(false, Ordering::Relaxed);
        sticky.go_on(&partitions, random);
        assert_eq!(sticky.current(3), 1);
        sticky.go_on(&partitions[..1], random);
        assert_eq!(sticky.current(1), 0);
    }
}
