//! Tracks the memory that all connections hold in unread responses and pending long polls.
//!
//! The request memory budget does not cover it: a small request can have a large response, and a
//! long poll releases its charge. Each connection that exceeds its own allowance reports its bytes
//! here. While the total is above the limit, those connections are closed unless they make
//! progress. Invariant: the total is the sum of the last reports of the open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The total of all connections. Clones share it.
#[derive(Debug, Clone)]
pub struct WaitingBytes {
    held: Arc<AtomicUsize>,
    max: usize,
}

/// One connection's share of the total. Dropping it removes the share.
#[derive(Debug)]
pub(crate) struct Held {
    all: WaitingBytes,
    bytes: usize,
}

impl WaitingBytes {
    /// Creates a total with a soft limit of `max` bytes.
    pub fn new(max: usize) -> WaitingBytes {
        WaitingBytes {
            held: Arc::default(),
            max,
        }
    }

    /// The current total.
    pub fn bytes(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    pub(crate) fn nothing(&self) -> Held {
        Held {
            all: self.clone(),
            bytes: 0,
        }
    }
}

impl Held {
    /// Updates the connection's share. Does not touch the shared counter if it is unchanged.
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        // Add before subtracting, so that the total never understates the memory held.
        self.all.held.fetch_add(bytes, Ordering::Relaxed);
        self.all.held.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the total exceeds the limit and this connection contributes to it.
    pub(crate) fn is_too_much(&self) -> bool {
        self.bytes > 0 && self.all.bytes() > self.all.max
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0);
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
        a.set(60);
        assert!(!a.is_too_much());
        b.set(50);
        assert!(a.is_too_much() && b.is_too_much() && !c.is_too_much());
        b.set(40);
        assert_eq!(all.bytes(), 100);
        assert!(!a.is_too_much());
        drop(a);
        assert_eq!(all.bytes(), 40);
    }
}
