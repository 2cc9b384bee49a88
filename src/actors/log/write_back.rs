//! Counts the written but unflushed bytes of all logs in a directory.
//!
//! Each log flushes itself when it has enough dirty bytes, but many logs together can still exceed
//! what the kernel allows, and the kernel then stalls the writing thread. The directory therefore
//! flushes its whole file system (a sweep) when it has half of its limit. The count is an estimate:
//! it ignores what the kernel writes back by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The unflushed bytes of one directory.
#[derive(Debug, Default)]
pub(super) struct UnflushedBytes {
    /// The bytes for which no flush has started.
    dirty: AtomicU64,
    /// The bytes that are being flushed.
    in_flight: AtomicU64,
    /// The number of flushes of the whole file system that have started.
    sweeps: AtomicU64,
    is_sweeping: AtomicBool,
}

/// The part of a directory's dirty bytes that one log has written.
#[derive(Debug, Default)]
pub(crate) struct DirtyShare {
    /// The directory's number of sweeps at that time. A later sweep covers the bytes.
    sweeps: u64,
    bytes: u64,
}

/// A guard for bytes that are being flushed.
pub(super) struct InFlightBytes {
    all: Arc<UnflushedBytes>,
    bytes: u64,
    is_sweep: bool,
}

impl UnflushedBytes {
    pub(super) fn total(&self) -> u64 {
        self.dirty.load(Relaxed) + self.in_flight()
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.in_flight.load(Relaxed)
    }

    /// Counts bytes that a log has written, and returns the dirty bytes of all logs.
    pub(super) fn add(&self, share: &mut DirtyShare, bytes: u64) -> u64 {
        self.forget_swept(share);
        share.bytes += bytes;
        self.dirty.fetch_add(bytes, Relaxed) + bytes
    }

    fn forget_swept(&self, share: &mut DirtyShare) {
        let sweeps = self.sweeps.load(Relaxed);
        if share.sweeps != sweeps {
            *share = DirtyShare { sweeps, bytes: 0 };
        }
    }

    /// Counts a log's bytes as being flushed until the guard is dropped.
    pub(super) fn begin_flush(self: &Arc<Self>, share: &mut DirtyShare) -> InFlightBytes {
        self.forget_swept(share);
        let bytes = std::mem::take(&mut share.bytes);
        // A sweep on another thread may have taken the bytes just now.
        let subtract = |dirty: u64| dirty.saturating_sub(bytes);
        self.dirty.update(Relaxed, Relaxed, subtract);
        self.guard(bytes, false)
    }

    /// Counts all dirty bytes as being flushed. Returns `None` while another sweep is running.
    pub(super) fn begin_sweep(self: &Arc<Self>) -> Option<InFlightBytes> {
        if self.is_sweeping.swap(true, Relaxed) {
            return None;
        }
        self.sweeps.fetch_add(1, Relaxed);
        Some(self.guard(self.dirty.swap(0, Relaxed), true))
    }

    fn guard(self: &Arc<Self>, bytes: u64, is_sweep: bool) -> InFlightBytes {
        self.in_flight.fetch_add(bytes, Relaxed);
        InFlightBytes {
            all: Arc::clone(self),
            bytes,
            is_sweep,
        }
    }
}

impl Drop for InFlightBytes {
    fn drop(&mut self) {
        self.all.in_flight.fetch_sub(self.bytes, Relaxed);
        if self.is_sweep {
            self.all.is_sweeping.store(false, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_once_whether_their_log_or_a_sweep_flushes_them() {
        let all = Arc::new(UnflushedBytes::default());
        let [mut idle, mut busy] = [(); 2].map(|()| DirtyShare::default());
        all.add(&mut idle, 100);
        assert_eq!(all.add(&mut busy, 20), 120);
        let sweep = all.begin_sweep().unwrap();
        assert!(all.begin_sweep().is_none());
        all.add(&mut busy, 3);
        let flush = all.begin_flush(&mut busy);
        assert_eq!((all.total(), all.in_flight()), (123, 123));
        drop((sweep, flush));
        all.add(&mut busy, 5);
        drop(all.begin_flush(&mut idle));
        assert_eq!(all.total(), 5);
    }
}
