//! Collects the brokers' reports while the console is in use.
//!
//! Invariants: an unused console sends no requests. Only the first request after a pause waits for
//! the brokers, and any number of users share one collection.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::State;
use crate::history::{ClusterHistory, Subject};

/// How long the collections continue after a request.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// The time between two samples that give the first rates of a broker which reports none itself.
const RATE_WINDOW: Duration = Duration::from_millis(500);

/// Tracks whether the console is in use.
#[derive(Default)]
pub(crate) struct Sampler {
    used_at: Cell<Option<Instant>>,
    collecting: Mutex<()>,
}

impl Sampler {
    fn is_in_use(&self) -> bool {
        self.used_at
            .get()
            .is_some_and(|at| at.elapsed() < IDLE_AFTER)
    }
}

impl State {
    /// Makes the activity current, and keeps it so for a while.
    pub(crate) async fn note_use(&self) {
        if !self.sampler.is_in_use() {
            let _turn = self.sampler.collecting.lock().await;
            if !self.sampler.is_in_use() {
                self.activity.borrow_mut().forget_counters();
                self.collect().await;
                if self.activity.borrow().computes_rates() {
                    sleep(RATE_WINDOW).await;
                    self.collect().await;
                }
            }
        }
        self.sampler.used_at.set(Some(Instant::now()));
    }

    /// Waits for one interval, and then collects the reports if the console is in use.
    pub(crate) async fn sample_after_interval(&self) {
        let interval = self.activity.borrow().interval();
        sleep(interval).await;
        if self.sampler.is_in_use() {
            let _turn = self.sampler.collecting.lock().await;
            self.collect().await;
        }
    }

    async fn collect(&self) {
        let (reports, staleness) = tokio::join!(self.host.reports(), self.host.staleness());
        let mut activity = self.activity.borrow_mut();
        activity.staleness = staleness;
        activity.record(reports, self.host.now());
    }

    /// Collects the history for a chart, without waiting for brokers that have missed a report.
    pub(crate) async fn history(&self, subject: Subject) -> ClusterHistory {
        let skipped = self.activity.borrow().unresponsive.clone();
        ClusterHistory {
            now: self.host.now(),
            excerpts: self.host.history(subject, &skipped).await,
        }
    }
}

#[cfg(test)]
mod tests;
