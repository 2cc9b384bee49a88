//! A future wrapper that suppresses spurious polls.
//!
//! The future that drives a task set is polled whenever any of its tasks is, thousands of times per
//! simulated minute. Skipping those polls speeds up the simulation.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// Polls the inner future only after its own waker was called.
pub(super) struct WakeFilter<F> {
    future: Pin<Box<F>>,
    flag: Arc<WakeFlag>,
    waker: Waker,
}

struct WakeFlag {
    is_woken: AtomicBool,
    /// The waker of the task that polls the wrapper.
    outer: Mutex<Option<Waker>>,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        let outer = self.outer.lock().unwrap_or_else(PoisonError::into_inner);
        outer.iter().for_each(Waker::wake_by_ref);
    }
}

impl<F: Future> WakeFilter<F> {
    pub(super) fn new(future: F) -> WakeFilter<F> {
        let flag = Arc::new(WakeFlag {
            is_woken: AtomicBool::new(true),
            outer: Mutex::default(),
        });
        WakeFilter {
            future: Box::pin(future),
            waker: Waker::from(Arc::clone(&flag)),
            flag,
        }
    }
}

impl<F: Future> Future for WakeFilter<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        {
            let outer = &mut *self
                .flag
                .outer
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            match outer {
                Some(outer) => outer.clone_from(cx.waker()),
                None => *outer = Some(cx.waker().clone()),
            }
        }
        if !self.flag.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let this = &mut *self;
        this.future
            .as_mut()
            .poll(&mut Context::from_waker(&this.waker))
    }
}
