//! Estimates what is in the page cache where the system cannot tell, as on overlayfs and macOS.
//!
//! The last bytes that were appended through an open file count as cached, so that consumers at
//! the end of a log are served without a detour. All other reads go to a disk thread.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The number of bytes before the end of the last write that count as cached.
const WINDOW_BYTES: u64 = 4 << 20;

/// The last run of consecutive writes to a file. A race between a write and a query can only make
/// the estimate wrong, so the two fields need no common lock.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    start: AtomicU64,
    end: AtomicU64,
}

impl RecentWrites {
    pub(super) fn record(&self, position: u64, length: usize) {
        if self.end.load(Relaxed) != position {
            self.start.store(position, Relaxed);
        }
        self.end.store(position + length as u64, Relaxed);
    }

    pub(super) fn contain(&self, position: u64) -> bool {
        let end = self.end.load(Relaxed);
        let start = self.start.load(Relaxed);
        (start.max(end.saturating_sub(WINDOW_BYTES))..end).contains(&position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_what_was_written_counts_as_cached() {
        let writes = RecentWrites::default();
        assert!(!writes.contain(0));

        writes.record(100, 50);
        writes.record(150, 50);
        let cached = [99, 100, 199, 200].map(|position| writes.contain(position));
        assert_eq!(cached, [false, true, true, false]);

        writes.record(200, WINDOW_BYTES as usize);
        assert!(!writes.contain(199) && writes.contain(200));
    }
}
