//! The delayed fetches of one partition, and the conditions that wake them.
//!
//! The partition actor reports every append, commit and metadata change. Invariant: a fetch is
//! woken whenever a new read may satisfy it. The fetch handler checks whether it does.

use super::delayed_fetch::FetchWaker;
use milena_replication::Reader;
use milena_wire::model::Offset;

/// A read bound, and the segment that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub(super) offset: Offset,
    /// The base offset of the segment.
    pub(super) segment: Offset,
}

/// The log end offset, high watermark and last stable offset at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) log: End,
    pub(super) committed: End,
    pub(super) stable: End,
}

impl Ends {
    fn of(&self, reader: Reader) -> End {
        match reader {
            Reader::Replica => self.log,
            Reader::Consumer => self.committed,
            Reader::CommittedConsumer => self.stable,
        }
    }

    /// Whether an open transaction keeps this reader below the high watermark.
    fn blocks(&self, reader: Reader) -> bool {
        matches!(reader, Reader::CommittedConsumer) && self.stable.offset < self.committed.offset
    }
}

#[derive(Debug)]
struct WaitingFetch {
    reader: Reader,
    waker: FetchWaker,
    /// The bounds up to which the waker has been updated.
    seen: Ends,
}

/// The fetches that wait for more records in one partition.
#[derive(Debug, Default)]
pub(super) struct DelayedFetches(Vec<WaitingFetch>);

impl DelayedFetches {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a fetch that found too little. `seen` are the bounds from just before its read.
    pub(super) fn push(&mut self, reader: Reader, waker: FetchWaker, seen: Ends) {
        if self.0.len() == self.0.capacity() {
            // Prune only when the vector would grow: thousands of fetches may wait here, each
            // renewed twice a second.
            self.prune_completed();
        }
        self.0.push(WaitingFetch {
            reader,
            waker,
            seen,
        });
    }

    /// Updates the wakers after a bound has advanced by at most `bytes`.
    pub(super) fn advance(&mut self, bytes: usize, now: Ends) {
        for WaitingFetch {
            reader,
            waker,
            seen,
        } in &mut self.0
        {
            let before = seen.of(*reader);
            let after = now.of(*reader);
            let was_held_back = seen.blocks(*reader);
            *seen = now;
            if before == after {
                continue;
            }
            // A read covers one segment, so it cannot grow once the bound is in the next. And the
            // number of bytes that the end of a transaction releases is not known here.
            if before.segment != after.segment || was_held_back || now.blocks(*reader) {
                waker.wake();
            } else {
                // Records that were in the log when it was opened are not counted in `bytes`.
                waker.add_bytes(bytes.max(1));
            }
        }
        self.prune_completed();
    }

    /// Wakes all fetches, for example after a leader change or a topic deletion.
    pub(super) fn wake_all(&mut self) {
        self.0.drain(..).for_each(|fetch| fetch.waker.wake());
    }

    fn prune_completed(&mut self) {
        self.0.retain(|fetch| !fetch.waker.is_over());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::delayed_fetch::DelayedFetch;

    const SEGMENT: i64 = 100;

    fn ends(log: i64, committed: i64, stable: i64) -> Ends {
        let end = |offset| End {
            offset: Offset(offset),
            segment: Offset(offset / SEGMENT * SEGMENT),
        };
        Ends {
            log: end(log),
            committed: end(committed),
            stable: end(stable),
        }
    }

    /// Returns the delayed fetches of a partition in which one reader waits for `bytes`.
    fn waiting(reader: Reader, bytes: usize, seen: Ends) -> (DelayedFetches, DelayedFetch) {
        let mut fetches = DelayedFetches::default();
        let waiter = DelayedFetch::new(bytes);
        fetches.push(reader, waiter.waker(), seen);
        (fetches, waiter)
    }

    #[test]
    fn consumers_wait_for_the_commit_and_replicas_for_the_append() {
        let readers = [Reader::Consumer, Reader::CommittedConsumer, Reader::Replica];
        let woken = readers.map(|reader| {
            let (mut fetches, _waiter) = waiting(reader, 100, ends(5, 5, 5));
            fetches.advance(100, ends(6, 5, 5));
            let by_append = fetches.is_empty();
            fetches.advance(100, ends(6, 6, 6));
            (by_append, fetches.is_empty())
        });
        assert_eq!(woken, [(false, true), (false, true), (true, true)]);
    }

    #[test]
    fn a_fetch_is_woken_by_the_commit_of_records_from_before_a_restart() {
        let (mut fetches, _waiter) = waiting(Reader::Consumer, 1, ends(9, 5, 5));
        fetches.advance(0, ends(9, 5, 5));
        assert!(!fetches.is_empty());
        fetches.advance(0, ends(9, 9, 9));
        assert!(fetches.is_empty());
    }

    #[test]
    fn a_fetch_is_woken_when_its_bound_reaches_the_next_segment() {
        let (mut fetches, _waiter) = waiting(Reader::Consumer, 1 << 20, ends(98, 98, 98));
        fetches.advance(10, ends(101, 98, 98));
        fetches.advance(10, ends(101, 99, 99));
        assert!(!fetches.is_empty());
        fetches.advance(10, ends(101, 100, 100));
        assert!(fetches.is_empty());
    }

    #[test]
    fn a_read_committed_fetch_sleeps_until_the_transaction_ends() {
        let reader = Reader::CommittedConsumer;
        let (mut fetches, _waiter) = waiting(reader, 1 << 20, ends(5, 5, 5));
        for end in 6..20 {
            fetches.advance(1 << 20, ends(end, end, 5));
        }
        assert!(!fetches.is_empty());
        fetches.advance(78, ends(20, 20, 20));
        assert!(fetches.is_empty());
    }

    #[test]
    fn dropped_fetches_are_pruned_on_an_idle_partition() {
        let mut fetches = DelayedFetches::default();
        let stays = DelayedFetch::new(1);
        fetches.push(Reader::Consumer, stays.waker(), ends(5, 5, 5));
        for _ in 0..1000 {
            let goes = DelayedFetch::new(1);
            fetches.push(Reader::Consumer, goes.waker(), ends(5, 5, 5));
        }
        assert!(fetches.0.len() < 10);
        assert!(!stays.waker().is_over());
    }
}
