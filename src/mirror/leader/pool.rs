//! The memory that all mirrors of a broker share for fetched records.
//!
//! The responses in flight divide one half. No fetch starts while the other half is full of
//! responses that wait for a disk. Invariant: a fetcher that waits holds nothing.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use tokio::sync::Notify;

const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Pool {
    bytes_max: usize,
    held: AtomicUsize,
    fetchers: AtomicUsize,
    released: Notify,
}

/// The part of one fetcher.
pub(super) struct Share(Arc<Pool>);

/// A response that counts until its last slice is dropped.
struct Held(Bytes, Arc<Pool>);

impl Pool {
    pub(crate) fn new(bytes_max: usize) -> Pool {
        Pool {
            bytes_max,
            held: AtomicUsize::new(0),
            fetchers: AtomicUsize::new(0),
            released: Notify::new(),
        }
    }

    pub(crate) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    pub(super) fn share(self: &Arc<Pool>) -> Share {
        self.fetchers.fetch_add(1, Relaxed);
        Share(Arc::clone(self))
    }
}

impl Share {
    /// Waits until a fetch may start, and returns the bytes that it may request.
    pub(super) async fn acquire(&self) -> usize {
        let pool = &self.0;
        let half = pool.bytes_max / 2;
        loop {
            let released = pin!(pool.released.notified());
            if pool.held() < half {
                return (half / pool.fetchers.load(Relaxed).max(1)).clamp(1, RESPONSE_BYTES_MAX);
            }
            released.await;
        }
    }

    pub(super) fn hold(&self, response: Bytes) -> Bytes {
        self.0.held.fetch_add(response.len(), Relaxed);
        Bytes::from_owner(Held(response, Arc::clone(&self.0)))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetchers.fetch_sub(1, Relaxed);
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.1.held.fetch_sub(self.0.len(), Relaxed);
        self.1.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn fetches_divide_half_and_wait_while_responses_fill_the_rest() {
        let pool = Arc::new(Pool::new(1_000));
        let one = pool.share();
        let other = pool.share();
        assert_eq!(one.acquire().now_or_never(), Some(250));
        let records = other.hold(vec![0; 500].into()).slice(..1);
        drop(other);
        let mut waiting = Box::pin(one.acquire());
        assert_eq!((&mut waiting).now_or_never(), None);
        drop(records);
        assert_eq!(waiting.now_or_never(), Some(500));
    }
}
