//! Tracks the memory that all connections hold in unread responses and pending long polls.
//!
//! The request memory budget does not cover it: a small request can have a large response, and a
//! request that waits releases its charge. Requests whose wait is optional use at most half
//! of the limit. While the total is above the limit, the connections that hold much of it are
//! closed unless they make progress. When responses or long polls take twice the limit, requests
//! that could add to them wait.
//!
//! Invariant: the total is the sum of the last reports of the open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::credits::FREE_BYTES;

/// The total of all connections. Clones share it.
#[derive(Debug, Clone)]
pub struct WaitingBytes {
    totals: Arc<Totals>,
    max: usize,
}

#[derive(Debug, Default)]
struct Totals {
    responses: AtomicUsize,
    polls: AtomicUsize,
}

/// One connection's share of the total. Dropping it removes the share.
#[derive(Debug)]
pub(crate) struct Held {
    all: WaitingBytes,
    responses: usize,
    polls: usize,
}

impl WaitingBytes {
    /// Creates a total with a soft limit of `max` bytes.
    pub fn new(max: usize) -> WaitingBytes {
        WaitingBytes {
            totals: Arc::default(),
            max,
        }
    }

    /// The current total.
    pub fn bytes(&self) -> usize {
        self.response_bytes() + self.poll_bytes()
    }

    fn poll_bytes(&self) -> usize {
        self.totals.polls.load(Ordering::Relaxed)
    }

    fn response_bytes(&self) -> usize {
        self.totals.responses.load(Ordering::Relaxed)
    }

    /// Whether unread responses take half of the limit, so that new ones should stay small.
    pub fn is_scarce(&self) -> bool {
        self.response_bytes() > self.max / 2
    }

    /// Whether unread responses exceed the limit.
    pub fn is_full(&self) -> bool {
        self.response_bytes() > self.max
    }

    /// Whether a request of `bytes` whose wait is optional may wait.
    pub fn allows_waiting(&self, bytes: usize) -> bool {
        bytes <= FREE_BYTES || self.poll_bytes().saturating_add(bytes) <= self.max / 2
    }

    pub(crate) fn nothing(&self) -> Held {
        Held {
            all: self.clone(),
            responses: 0,
            polls: 0,
        }
    }
}

impl Held {
    /// Updates the connection's share. Does not touch the shared counters if it is unchanged, or
    /// for a poll of up to [`FREE_BYTES`].
    pub(crate) fn set(&mut self, responses: usize, polls: usize) {
        let polls = if polls > FREE_BYTES { polls } else { 0 };
        replace_share(&self.all.totals.responses, &mut self.responses, responses);
        replace_share(&self.all.totals.polls, &mut self.polls, polls);
    }

    /// The bytes for which the connection is closed if the total exceeds the limit. A poll of less
    /// than `poll_bytes_min` is left to end by itself.
    pub(crate) fn reclaimable_bytes(&self, poll_bytes_min: usize) -> usize {
        let is_large = self.polls >= poll_bytes_min;
        self.responses + if is_large { self.polls } else { 0 }
    }

    /// Whether the total exceeds the limit.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.all.bytes() > self.all.max
    }

    /// Whether a response of unknown size may be built.
    pub(crate) fn has_room_for_response(&self) -> bool {
        self.all.response_bytes() / 2 <= self.all.max
    }

    /// Whether a long poll of `bytes` may start.
    pub(crate) fn has_room_for_poll(&self, bytes: usize) -> bool {
        bytes <= FREE_BYTES || self.all.poll_bytes() / 2 <= self.all.max
    }
}

fn replace_share(total: &AtomicUsize, share: &mut usize, bytes: usize) {
    if bytes != *share {
        // Add before subtracting, so that the total never understates the memory held.
        total.fetch_add(bytes, Ordering::Relaxed);
        total.fetch_sub(std::mem::replace(share, bytes), Ordering::Relaxed);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_covers_the_open_connections_except_tiny_polls() {
        let all = WaitingBytes::new(100_000);
        let [mut a, mut b, mut c] = [(); 3].map(|()| all.nothing());
        a.set(60_000, 0);
        b.set(0, 50_000);
        assert!(c.is_exceeded());
        assert_eq!(
            [50_000, 50_001].map(|min| b.reclaimable_bytes(min)),
            [50_000, 0]
        );
        b.set(0, 40_000);
        c.set(0, FREE_BYTES);
        assert!(!c.is_exceeded());
        drop(a);
        assert_eq!(all.bytes(), 40_000);
    }

    #[test]
    fn optional_waits_stop_first_and_polls_hold_back_no_responses() {
        let all = WaitingBytes::new(100_000);
        let mut held = all.nothing();
        held.set(0, 40_000);
        assert!(all.allows_waiting(10_000) && !all.allows_waiting(10_001));
        assert!(held.has_room_for_poll(10_001));
        held.set(0, 300_000);
        assert!(all.allows_waiting(FREE_BYTES) && held.has_room_for_poll(FREE_BYTES));
        assert!(held.has_room_for_response() && !held.has_room_for_poll(10_000));
        held.set(300_000, 0);
        assert!(!held.has_room_for_response() && held.has_room_for_poll(10_000));
    }
}
