//! Cooperative time slicing between the connections of a thread.
//!
//! A connection starts requests and writes responses within a [`Turn`]. A handler that builds a
//! long list yields between turns with [`in_turns`]. A turn is limited in time, because a request
//! may cost a microsecond or a second. It is also limited in request bytes, because partitions on
//! the same thread process those bytes afterwards.
//!
//! Invariant: after its turn, a connection ignores all wake-ups until the runtime has polled for
//! I/O. Otherwise a client that always has another request, and the partitions that respond to it,
//! would keep waking each other and starve the other sockets.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use tokio::time::Instant;

/// Long enough for about forty small requests, which are then appended together.
pub(super) const TURN: Duration = Duration::from_micros(500);

/// The maximum request bytes per turn, about the size of one efficient log write.
const TURN_BYTES: usize = 256 * 1024;

/// The time slice of one connection.
#[derive(Debug)]
pub(super) struct Turn {
    length: Duration,
    /// When the connection last resumed running.
    resumed: Instant,
    /// The time used in this turn before `resumed`.
    worked: Duration,
    /// The size of the requests started in this turn.
    bytes: usize,
    rest: Option<Arc<Rest>>,
}

impl Turn {
    pub(super) fn new(length: Duration, now: Instant) -> Turn {
        Turn {
            length,
            resumed: now,
            worked: Duration::ZERO,
            bytes: 0,
            rest: None,
        }
    }

    /// Ready when the connection may run: in its current turn, or in a new one after yielding.
    pub(super) fn poll_resume(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        match &self.rest {
            Some(rest) if !rest.is_over() => return Poll::Pending,
            Some(_) => *self = Turn::new(self.length, now),
            None if self.is_used_up(self.worked) => {
                self.give_way(cx);
                return Poll::Pending;
            }
            None => self.resumed = now,
        }
        Poll::Ready(())
    }

    /// Suspends the turn while the connection waits for its request handlers.
    pub(super) fn pause(&mut self) {
        self.worked += self.resumed.elapsed();
    }

    /// Resets the turn when the connection waits for its client, whose next request needs an I/O
    /// poll.
    pub(super) fn end(&mut self) {
        self.worked = Duration::ZERO;
        self.bytes = 0;
    }

    /// Counts a started request of `bytes`.
    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_used_up(self.worked + self.resumed.elapsed())
    }

    fn is_used_up(&self, worked: Duration) -> bool {
        worked >= self.length || self.bytes >= TURN_BYTES
    }

    /// Yields until the runtime has polled for I/O. A plain self-wake would let only the tasks that
    /// are already runnable go first.
    pub(super) fn give_way(&mut self, cx: &mut Context<'_>) {
        if self.rest.is_some() {
            return;
        }
        let rest = Arc::new(Rest {
            is_over: AtomicBool::new(false),
            connection: cx.waker().clone(),
        });
        let waker = Waker::from(Arc::clone(&rest));
        // The first poll passes the waker to the scheduler and always returns `Pending`.
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
        self.rest = Some(rest);
    }
}

/// A yield that only the scheduler can end. Other wake-ups of the connection do not end it.
#[derive(Debug)]
struct Rest {
    is_over: AtomicBool,
    connection: Waker,
}

impl Rest {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }
}

impl Wake for Rest {
    fn wake(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Release);
        self.connection.wake_by_ref();
    }
}

/// Collects an iterator of any length, yielding to other tasks after each time slice.
pub async fn in_turns<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    collect(items, TURN).await
}

async fn collect<T>(items: impl Iterator<Item = T>, length: Duration) -> Vec<T> {
    let mut begun = Instant::now();
    let mut collected = Vec::with_capacity(items.size_hint().0);
    for item in items {
        collected.push(item);
        if begun.elapsed() >= length {
            tokio::task::yield_now().await;
            begun = Instant::now();
        }
    }
    collected
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;

    use super::*;

    /// Wakes itself repeatedly, as responses from the same thread wake a connection.
    async fn rest(mut turn: Turn) {
        let mut polls = 0;
        poll_fn(|cx| {
            polls += 1;
            let resumed = turn.poll_resume(cx, Instant::now());
            if polls < 10 {
                assert!(resumed.is_pending());
                cx.waker().wake_by_ref();
            }
            resumed
        })
        .await;
        assert!(!turn.is_over());
    }

    #[tokio::test]
    async fn an_exhausted_turn_yields_despite_other_wake_ups() {
        let mut turn = Turn::new(Duration::MAX, Instant::now());
        turn.count(TURN_BYTES - 1);
        assert!(!turn.is_over());
        turn.count(1);
        assert!(turn.is_over());
        let thread = tokio::task::LocalSet::new();
        let resting = thread.spawn_local(rest(turn));
        thread.await;
        resting.await.expect("it yielded");
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_long_list_is_collected() {
        let others = Cell::new(0);
        let other = async {
            loop {
                others.set(others.get() + 1);
                tokio::task::yield_now().await;
            }
        };
        let seen = (0..10).map(|_| others.get());
        let seen = tokio::select! {
            biased;
            seen = collect(seen, Duration::ZERO) => seen,
            () = other => unreachable!("it never ends"),
        };
        assert_eq!(seen, (0..10).collect::<Vec<_>>());
    }
}
