//! Limits the surveys in which leaders compare the object store with the metadata.
//!
//! A replica that was opened at startup may come from a backup, so it surveys the store before it
//! first accepts writes. Invariant: a store that does not respond delays leaders by at most
//! [`TIMEOUT`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer the startup waits, because a replica leads only after its survey has timed out.
const STARTUP_MARGIN: Duration = Duration::from_secs(1);
/// How long leaders start without a survey, after one has timed out.
const SKIP_TIME: Duration = Duration::from_secs(60);
const CONCURRENCY: usize = 32;

/// The surveys of one broker.
pub struct Surveys {
    has_started: AtomicBool,
    /// Each leadership that is being prepared holds a receiver.
    preparing: watch::Sender<()>,
    before_leading: Semaphore,
    /// Separate permits, because these surveys have no deadline of their own.
    while_leading: Semaphore,
    timed_out_at: watch::Sender<Option<Instant>>,
}

impl Default for Surveys {
    fn default() -> Surveys {
        Surveys {
            has_started: AtomicBool::new(false),
            preparing: watch::Sender::default(),
            before_leading: Semaphore::new(CONCURRENCY),
            while_leading: Semaphore::new(CONCURRENCY),
            timed_out_at: watch::Sender::default(),
        }
    }
}

impl Surveys {
    /// Notes that the replicas found at startup are open, and waits briefly until they lead.
    pub async fn finish_startup(&self) {
        self.has_started.store(true, Ordering::Relaxed);
        // The broker also starts without its store.
        let _ = timeout(TIMEOUT + STARTUP_MARGIN, self.preparing.closed()).await;
    }

    pub(crate) fn is_starting(&self) -> bool {
        !self.has_started.load(Ordering::Relaxed)
    }

    /// Returns a value that delays [`Surveys::finish_startup`] while it exists.
    pub(crate) fn delay_startup(&self) -> watch::Receiver<()> {
        self.preparing.subscribe()
    }

    /// Runs a survey for which clients wait. Returns `None` if the store does not respond.
    pub(super) async fn before_leading<T>(&self, survey: impl Future<Output = T>) -> Option<T> {
        let _permit = self.before_leading.acquire().await;
        let timed_out_at = *self.timed_out_at.borrow();
        if timed_out_at.is_some_and(|at| at.elapsed() < SKIP_TIME) {
            return None;
        }
        let result = timeout(TIMEOUT, survey).await.ok();
        if result.is_none() {
            self.timed_out_at.send_replace(Some(Instant::now()));
        }
        result
    }

    pub(super) async fn while_leading<T>(&self, survey: impl Future<Output = T>) -> T {
        let _permit = self.while_leading.acquire().await;
        survey.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn startup_waits_for_a_leader_whose_survey_has_timed_out() {
        let surveys = Surveys::default();
        let preparing = surveys.delay_startup();
        let prepare = async {
            assert_eq!(surveys.before_leading(pending::<()>()).await, None);
            // The replica reads the position of its log before it leads.
            tokio::time::sleep(Duration::from_millis(10)).await;
            drop(preparing);
        };
        let start = async {
            surveys.finish_startup().await;
            assert!(surveys.preparing.is_closed());
        };
        tokio::join!(prepare, start);
    }
}
