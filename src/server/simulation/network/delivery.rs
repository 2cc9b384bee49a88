//! Wakes a blocked reader when its packet arrives.
//!
//! The whole network shares one timer. Otherwise a reader would be woken twice per packet, the
//! first time only to set its own timer. Invariant: every in-flight packet that a reader is blocked
//! on has an entry in [`Deliveries`].

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::NetworkInner;
use super::ids::FlowId;

/// The arrival times of the in-flight packets that readers are blocked on.
#[derive(Default)]
pub(super) struct Deliveries {
    due: BTreeSet<(Instant, FlowId)>,
    /// Notified when a new entry is due before all others.
    rescheduled: Arc<Notify>,
}

impl Deliveries {
    /// Schedules a wake-up of the reader of `flow` at `at`.
    pub(super) fn schedule(&mut self, at: Instant, flow: FlowId) {
        let is_earliest = self.due.first().is_none_or(|(first, _)| at < *first);
        self.due.insert((at, flow));
        if is_earliest {
            self.rescheduled.notify_one();
        }
    }

    /// Removes and returns the entries that are due at `now`.
    pub(super) fn take_arrived(&mut self, now: Instant) -> BTreeSet<(Instant, FlowId)> {
        let later = self.due.split_off(&(now, FlowId::MAX));
        std::mem::replace(&mut self.due, later)
    }

    fn next(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn reschedule_signal(&self) -> Arc<Notify> {
        Arc::clone(&self.rescheduled)
    }
}

/// The delivery task. Runs until the network is dropped.
pub(super) async fn deliver(network: Weak<NetworkInner>, rescheduled: Arc<Notify>) {
    loop {
        let next = {
            let Some(network) = network.upgrade() else {
                return;
            };
            let mut state = network.state();
            state.deliver(Instant::now());
            state.deliveries.next()
        };
        let sooner = rescheduled.notified();
        match next {
            None => sooner.await,
            Some(next) => tokio::select! {
                biased;
                () = sooner => {}
                () = sleep_until(next) => {}
            },
        }
    }
}
