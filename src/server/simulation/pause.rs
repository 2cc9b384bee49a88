//! Suspends all tasks of a simulated node, as SIGSTOP or a CPU quota suspends a process.
//!
//! Invariant: wake-ups during a pause are not lost. Expired timers and received bytes are handled
//! after it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The switch that pauses a node. Clones control the same node.
#[derive(Clone, Default)]
pub(super) struct Pause(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_paused: bool,
    /// Set if the node was woken during the pause.
    waker: Option<Waker>,
    /// The node runs only in the first tenth of each such period.
    throttle_period: Option<Duration>,
}

impl Pause {
    pub(super) fn pause(&self) {
        self.state().is_paused = true;
    }

    pub(super) fn resume(&self) {
        self.state().is_paused = false;
        let waker = self.state().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    #[cfg(test)]
    pub(super) fn throttle(&self, period: Option<Duration>) {
        self.state().throttle_period = period;
    }

    /// Runs `tasks`, but does not poll them during a pause.
    pub(super) async fn run<F: Future>(self, tasks: F) -> F::Output {
        let mut tasks = pin!(tasks);
        let mut period_start = Instant::now();
        let mut next_period = pin!(sleep_until(period_start));
        poll_fn(|context| {
            let mut state = self.state();
            if state.is_paused {
                state.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            if let Some(period) = state.throttle_period {
                if (period / 10..period).contains(&period_start.elapsed()) {
                    next_period.as_mut().reset(period_start + period);
                    ready!(next_period.as_mut().poll(context));
                }
                if period_start.elapsed() >= period {
                    period_start = Instant::now();
                }
            }
            drop(state);
            tasks.as_mut().poll(context)
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
