//! Tracks the memory that all connections hold in unread responses and pending long polls.
//!
//! The request memory budget does not cover it: a small request can have a large response, and a
//! long poll releases its charge. While the total is above the limit, the connections that hold it
//! are closed unless they make progress. At twice the limit, requests that could add to it wait.
//! Invariant: the total is the sum of the last reports of the open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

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
        self.response_bytes() + self.totals.polls.load(Ordering::Relaxed)
    }

    fn response_bytes(&self) -> usize {
        self.totals.responses.load(Ordering::Relaxed)
    }

    /// Whether unread responses take half of the limit, so that new ones should stay small.
    pub fn is_scarce(&self) -> bool {
        self.response_bytes() > self.max / 2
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
    /// Updates the connection's share. Does not touch the shared counters if it is unchanged.
    pub(crate) fn set(&mut self, responses: usize, polls: usize) {
        replace_share(&self.all.totals.responses, &mut self.responses, responses);
        replace_share(&self.all.totals.polls, &mut self.polls, polls);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.responses + self.polls
    }

    /// Whether the total exceeds the limit and this connection contributes to it.
    pub(crate) fn is_too_much(&self) -> bool {
        self.bytes() > 0 && self.all.bytes() > self.all.max
    }

    /// Whether a request may start. Long polls hold back only other large long polls, because
    /// they can last for minutes.
    pub(crate) fn has_room(&self, is_large_poll: bool) -> bool {
        let held = if is_large_poll {
            self.all.bytes()
        } else {
            self.all.response_bytes()
        };
        held / 2 <= self.all.max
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
    fn only_contributing_connections_are_over_the_limit() {
        let all = WaitingBytes::new(100);
        let mut a = all.nothing();
        let mut b = all.nothing();
        let c = all.nothing();
        a.set(60, 0);
        assert!(!a.is_too_much());
        b.set(0, 50);
        assert!(a.is_too_much() && b.is_too_much() && !c.is_too_much());
        b.set(0, 40);
        assert_eq!(all.bytes(), 100);
        assert!(!a.is_too_much());
        drop(a);
        assert_eq!(all.bytes(), 40);
    }

    #[test]
    fn long_polls_hold_back_only_large_long_polls() {
        let all = WaitingBytes::new(100);
        let mut held = all.nothing();
        held.set(0, 300);
        assert!(held.has_room(false) && !held.has_room(true));
        held.set(300, 0);
        assert!(!held.has_room(false) && !held.has_room(true));
    }
}
