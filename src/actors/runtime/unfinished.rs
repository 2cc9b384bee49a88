//! Work that somebody else waits for: whoever has a part of it keeps an [`Unfinished`] until it is
//! done.
//!
//! Nothing is ever sent. Invariant: the wait ends, because what an actor held is dropped with it.

use std::sync::Arc;

use tokio::sync::oneshot;

/// A part of some work. Each clone is one more, and the work is finished when all are dropped.
#[derive(Debug, Clone)]
pub struct Unfinished {
    _dropped_last: Arc<oneshot::Sender<()>>,
}

/// The end of some work.
#[derive(Debug)]
pub struct Finished(oneshot::Receiver<()>);

/// Work that is begun, and its end.
pub fn unfinished() -> (Unfinished, Finished) {
    let (alive, ended) = oneshot::channel();
    let work = Unfinished {
        _dropped_last: Arc::new(alive),
    };
    (work, Finished(ended))
}

impl Finished {
    /// Returns when every part of the work was dropped.
    pub async fn wait(self) {
        // It is dropped, never sent on.
        let _ = self.0.await;
    }

    /// Whether it is finished already.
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
