//! Decides how many bytes a TLS connection's socket collects before it wakes the broker.
//!
//! librdkafka passes each record of a batch to TLS and the socket separately. With the default
//! threshold of one byte, the broker would wake up for each.
//!
//! Invariants: the threshold never exceeds the bytes that the client must still send, and it falls
//! back to one byte when a timer expires. The kernel delays the acknowledgement of small segments
//! that are not read, so without the timer a client with a full congestion window would stall.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::record_progress::RecordProgress;

/// Fewer missing bytes than this are not worth a system call.
const THRESHOLD_BYTES_MIN: usize = 2048;
const THRESHOLD_BYTES_MAX: usize = 64 * 1024;
/// The lifetime of a raised threshold. The runtime rounds it up to its next millisecond.
const DELAY: Duration = Duration::from_micros(1);

/// The receive threshold of one socket.
#[derive(Debug, Default)]
pub(super) struct ReceiveThreshold {
    record: RecordProgress,
    /// Whether bytes were read since the last update.
    has_read: bool,
    /// The threshold, if it is raised, and the timer that ends it.
    raised: Option<(usize, Pin<Box<Sleep>>)>,
}

impl ReceiveThreshold {
    /// Accounts for bytes that were passed to rustls.
    pub(super) fn count(&mut self, bytes: &[u8]) {
        self.has_read = true;
        self.record.advance(bytes);
    }

    /// The bytes of an incomplete record that rustls holds.
    pub(super) fn partial_record_bytes(&self) -> usize {
        self.record.received()
    }

    /// Returns the threshold to set, if it changes while `plaintext_bytes` more are awaited.
    pub(super) fn update(&mut self, cx: &mut Context<'_>, plaintext_bytes: usize) -> Option<usize> {
        let before = self.bytes();
        // No record is shorter than its plaintext, so at least this much must still arrive.
        let missing = plaintext_bytes.saturating_sub(self.record.received());
        if missing < THRESHOLD_BYTES_MIN {
            self.raised = None;
        } else if self.has_read {
            self.raised = Some((missing.min(THRESHOLD_BYTES_MAX), Box::pin(sleep(DELAY))));
        }
        self.has_read = false;
        self.raised
            .take_if(|(_, timer)| timer.as_mut().poll(cx).is_ready());
        Some(self.bytes()).filter(|bytes| *bytes != before)
    }

    fn bytes(&self) -> usize {
        self.raised.as_ref().map_or(1, |(bytes, _)| *bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn update(threshold: &mut ReceiveThreshold, plaintext_bytes: usize) -> Option<usize> {
        threshold.update(&mut Context::from_waker(Waker::noop()), plaintext_bytes)
    }

    #[tokio::test(start_paused = true)]
    async fn the_threshold_covers_only_bytes_that_must_still_arrive() {
        let mut threshold = ReceiveThreshold::default();
        // The header and 95 bytes of a record of 16 KiB.
        threshold.count(&[23, 3, 3, 64, 0]);
        threshold.count(&[0; 95]);
        assert_eq!(update(&mut threshold, 10_000), Some(9900));
        assert_eq!(update(&mut threshold, 10_000), None);
        threshold.count(&[0; 9000]);
        assert_eq!(update(&mut threshold, 10_000), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_threshold_is_raised_again_only_after_a_read() {
        let mut threshold = ReceiveThreshold::default();
        let empty_record = [23, 3, 3, 0, 0];
        threshold.count(&empty_record);
        assert_eq!(update(&mut threshold, 1 << 20), Some(THRESHOLD_BYTES_MAX));
        sleep(Duration::from_millis(5)).await;
        assert_eq!(update(&mut threshold, 1 << 20), Some(1));
        assert_eq!(update(&mut threshold, 1 << 20), None);
        threshold.count(&empty_record);
        assert_eq!(update(&mut threshold, 1 << 20), Some(THRESHOLD_BYTES_MAX));
    }
}
