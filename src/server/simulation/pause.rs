//! Suspends all tasks of a simulated node, as SIGSTOP suspends a process.
//!
//! Invariant: wake-ups during a pause are not lost. Expired timers and received bytes are handled
//! after it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// The switch that pauses a node. Clones control the same node.
#[derive(Clone, Default)]
pub(super) struct Pause(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_paused: bool,
    /// Set if the node was woken during the pause.
    waker: Option<Waker>,
}

impl Pause {
    pub(super) fn pause(&self) {
        self.state().is_paused = true;
    }

    pub(super) fn resume(&self) {
        let before = std::mem::take(&mut *self.state());
        before.waker.into_iter().for_each(Waker::wake);
    }

    /// Runs `tasks`, but does not poll them during a pause.
    pub(super) async fn run<F: Future>(self, tasks: F) -> F::Output {
        let mut tasks = pin!(tasks);
        poll_fn(|context| {
            let mut state = self.state();
            if state.is_paused {
                state.waker = Some(context.waker().clone());
                return Poll::Pending;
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
