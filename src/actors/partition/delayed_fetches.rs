//! The fetches that wait in one partition, and what wakes each of them.
//!
//! Owned by the partition's actor, which tells it of every append, commit and change. Invariant: a
//! fetch is woken whenever asking again may give it enough; whether it does, who asked decides.

use super::delayed_fetch::FetchWaker;
use milena_replication::Reader;
use milena_wire::model::Offset;

/// Where something ends, and the segment in which what comes next will be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub(super) offset: Offset,
    /// The offset in its name.
    pub(super) segment: Offset,
}

/// Up to where a partition may be read at one moment.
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

    /// Whether a transaction keeps this reader behind what is committed.
    fn hold_back(&self, reader: Reader) -> bool {
        matches!(reader, Reader::CommittedConsumer) && self.stable.offset < self.committed.offset
    }
}

#[derive(Debug)]
struct WaitingFetch {
    reader: Reader,
    waker: FetchWaker,
    /// Up to where it has been told of everything.
    seen: Ends,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct DelayedFetches(Vec<WaitingFetch>);

impl DelayedFetches {
    /// Whether nobody waits.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A fetch that found too little when the partition ended there, or later.
    pub(super) fn push(&mut self, reader: Reader, waker: FetchWaker, seen: Ends) {
        if self.0.len() == self.0.capacity() {
            // Only before the list would grow: thousands may wait here, and come again twice a
            // second.
            self.forget_over();
        }
        self.0.push(WaitingFetch {
            reader,
            waker,
            seen,
        });
    }

    /// Some end moved, by at most so many bytes.
    pub(super) fn advance(&mut self, bytes: usize, now: Ends) {
        for WaitingFetch {
            reader,
            waker,
            seen,
        } in &mut self.0
        {
            let (before, after) = (seen.of(*reader), now.of(*reader));
            let was_held_back = seen.hold_back(*reader);
            *seen = now;
            if before == after {
                continue;
            }
            // Nothing is added any more to what was found in the segment before; and how many bytes
            // the end of a transaction sets free is not known here.
            if before.segment != after.segment || was_held_back || now.hold_back(*reader) {
                waker.wake();
            } else {
                waker.add_bytes(bytes);
            }
        }
        self.forget_over();
    }

    /// Something happened that everybody must see: a new leader, a deleted topic.
    pub(super) fn wake_all(&mut self) {
        self.0.drain(..).for_each(|fetch| fetch.waker.wake());
    }

    fn forget_over(&mut self) {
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

    /// A partition with one reader who waits for `bytes`.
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
    fn who_waits_for_more_is_woken_when_what_is_readable_reaches_the_next_segment() {
        let (mut fetches, _waiter) = waiting(Reader::Consumer, 1 << 20, ends(98, 98, 98));
        fetches.advance(10, ends(101, 98, 98));
        fetches.advance(10, ends(101, 99, 99));
        assert!(!fetches.is_empty());
        fetches.advance(10, ends(101, 100, 100));
        assert!(fetches.is_empty());
    }

    #[test]
    fn a_reader_of_committed_data_is_left_alone_until_the_transaction_ends() {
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
    fn those_who_went_away_are_forgotten_though_nothing_happens() {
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
