//! Wakes a fetch request that is waiting for `fetch.min.bytes`.
//!
//! All partitions of the fetch share one counter, across arbiters. Each subtracts the bytes that it
//! has and those that become readable. When the counter reaches zero, or a partition changes, the
//! fetch handler reads again. Invariant: a partition counts no more than the response may contain
//! from it, so one busy partition cannot wake a fetch that still needs bytes from the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tokio::sync::Notify;

/// The waiting end, held by the fetch handler. Dropping it lets the partitions discard their
/// wakers.
#[derive(Debug)]
pub struct DelayedFetch(Arc<Inner>);

/// The notifying end, held by one partition.
#[derive(Debug)]
pub struct FetchWaker {
    fetch: Arc<Inner>,
    /// The remaining bytes that the response may contain from this partition.
    room: usize,
}

#[derive(Debug)]
struct Inner {
    bytes_missing: AtomicI64,
    woken: Notify,
}

/// More bytes than any fetch waits for, so counting them always wakes it.
const EVERYTHING: i64 = i64::MAX / 2;

impl DelayedFetch {
    /// Creates a waiter for `bytes` in total over all partitions.
    pub fn new(bytes: usize) -> DelayedFetch {
        DelayedFetch(Arc::new(Inner {
            bytes_missing: AtomicI64::new(count(bytes)),
            woken: Notify::new(),
        }))
    }

    /// Creates the waker for one partition.
    pub fn waker(&self) -> FetchWaker {
        FetchWaker {
            fetch: Arc::clone(&self.0),
            room: usize::MAX,
        }
    }

    /// Waits until enough bytes are available, or a partition has changed.
    pub async fn woken(&self) {
        self.0.woken.notified().await;
    }
}

impl Drop for DelayedFetch {
    fn drop(&mut self) {
        self.0.bytes_missing.store(0, Ordering::Release);
    }
}

impl FetchWaker {
    /// Counts the `available` bytes of the first read, and sets the partition's limit to
    /// `bytes_max`.
    pub fn begin(&mut self, available: usize, bytes_max: usize) {
        // The first batch is returned whole, however small the limit is.
        let room_min = usize::from(available == 0);
        self.room = bytes_max.saturating_sub(available).max(room_min);
        self.subtract(count(available));
    }

    /// Counts bytes that became readable.
    pub fn add_bytes(&mut self, bytes: usize) {
        let counted = bytes.min(self.room);
        self.room -= counted;
        self.subtract(count(counted));
    }

    /// Wakes the fetch unconditionally, for example after a leader change or a topic deletion.
    pub fn wake(&self) {
        self.subtract(EVERYTHING);
    }

    /// Whether the fetch is no longer waiting, so that the waker can be discarded.
    pub fn is_over(&self) -> bool {
        self.fetch.bytes_missing.load(Ordering::Acquire) <= 0
    }

    fn subtract(&self, bytes: i64) {
        let before = self.fetch.bytes_missing.fetch_sub(bytes, Ordering::AcqRel);
        if before > 0 && before <= bytes {
            self.fetch.woken.notify_one();
        }
    }
}

fn count(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(EVERYTHING).min(EVERYTHING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_wakes_once_the_bytes_of_all_partitions_together_suffice() {
        let waiter = DelayedFetch::new(100);
        let mut one = waiter.waker();
        let mut other = waiter.waker();
        one.begin(20, 1 << 20);
        other.begin(0, 1 << 20);
        one.add_bytes(40);
        assert!(!one.is_over());
        other.add_bytes(40);
        waiter.woken().await;
        assert!(one.is_over());
    }

    #[tokio::test]
    async fn a_partition_counts_at_most_its_byte_limit() {
        let waiter = DelayedFetch::new(100);
        let mut full = waiter.waker();
        let mut empty = waiter.waker();
        full.begin(50, 60);
        empty.begin(0, 60);
        for _ in 0..1000 {
            full.add_bytes(1000);
        }
        assert!(!full.is_over());
        empty.add_bytes(40);
        waiter.woken().await;
    }

    #[tokio::test]
    async fn a_batch_wakes_a_fetch_with_a_zero_byte_limit() {
        let waiter = DelayedFetch::new(1);
        let mut waker = waiter.waker();
        waker.begin(0, 0);
        waker.add_bytes(70);
        waiter.woken().await;
    }

    #[tokio::test]
    async fn an_explicit_wake_ignores_the_byte_count() {
        let waiter = DelayedFetch::new(1 << 30);
        waiter.waker().wake();
        waiter.woken().await;
    }

    #[test]
    fn dropping_a_fetch_completes_its_wakers() {
        let waiter = DelayedFetch::new(10);
        let waker = waiter.waker();
        drop(waiter);
        assert!(waker.is_over());
    }
}
