//! A wait group: each participant holds an [`Unfinished`] guard, and the waiter resumes when the
//! last one is dropped.
//!
//! The wait always ends, because an actor that stops or panics drops its guards.

use std::sync::Arc;

use tokio::sync::oneshot;

/// A guard for one part of the work. Each clone adds a part.
#[derive(Debug, Clone)]
pub struct Unfinished {
    _dropped_last: Arc<oneshot::Sender<()>>,
}

/// The waiting end of a wait group.
#[derive(Debug)]
pub struct Finished(oneshot::Receiver<()>);

/// Creates a wait group with one guard.
pub fn unfinished() -> (Unfinished, Finished) {
    let (alive, ended) = oneshot::channel();
    let work = Unfinished {
        _dropped_last: Arc::new(alive),
    };
    (work, Finished(ended))
}

impl Finished {
    /// Returns when all guards have been dropped.
    pub async fn wait(self) {
        // The sender is only ever dropped.
        let _ = self.0.await;
    }

    /// Whether all guards have been dropped.
    #[cfg(test)]
    pub(crate) fn is_over(&mut self) -> bool {
        self.0.try_recv() != Err(oneshot::error::TryRecvError::Empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_is_finished_when_the_last_part_of_it_is_dropped() {
        let (work, mut finished) = unfinished();
        let part = work.clone();
        drop(work);
        assert!(!finished.is_over());
        drop(part);
        finished.wait().await;
    }
}
