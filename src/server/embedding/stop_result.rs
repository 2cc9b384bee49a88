//! Passes the result of a broker's shutdown from the task that runs it to its handle.
//!
//! Invariant: every caller learns of an unclean shutdown, no matter how many there are or how late
//! they call.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use super::errors::StopError;
use milena_storage::StorageError;

type Outcome = Arc<Mutex<Result<(), StopError>>>;

/// Sends the shutdown result. Dropping it unused means that the actix `System` ended first.
pub(crate) struct StopResultSender(watch::Sender<Option<Outcome>>);

/// Receives the shutdown result.
#[derive(Debug)]
pub(crate) struct StopResultReceiver(watch::Receiver<Option<Outcome>>);

/// Creates the channel for the shutdown result.
pub(crate) fn stop_result_channel() -> (StopResultSender, StopResultReceiver) {
    let (sender, receiver) = watch::channel(None);
    (StopResultSender(sender), StopResultReceiver(receiver))
}

impl StopResultSender {
    /// Reports the result, after all resources have been released.
    pub(crate) fn send(self, outcome: Result<(), StopError>) {
        match &outcome {
            Err(error) if self.0.is_closed() => log::warn!("{error}"),
            _ => drop(self.0.send_replace(Some(Arc::new(Mutex::new(outcome))))),
        }
    }
}

impl StopResultReceiver {
    /// Waits for the shutdown and returns its result.
    pub(crate) async fn wait(&self) -> Result<(), StopError> {
        let outcome = self
            .0
            .clone()
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|outcome| outcome.clone())
            .ok_or(StopError::SystemEnded)?;
        let mut outcome = outcome.lock().unwrap_or_else(PoisonError::into_inner);
        let copy = outcome.as_ref().copied().map_err(duplicate);
        std::mem::replace(&mut *outcome, copy)
    }
}

/// Returns an equivalent error for later callers, because I/O errors cannot be cloned.
fn duplicate(error: &StopError) -> StopError {
    let StopError::NotFlushed(error) = error else {
        return StopError::SystemEnded;
    };
    let (StorageError::OutOfSpace { path }
    | StorageError::TooManyFiles { path }
    | StorageError::NotFound { path }
    | StorageError::Failed { path, .. }
    | StorageError::Poisoned { path }
    | StorageError::UnknownVersion { path, .. }
    | StorageError::Corrupt { path, .. }) = error;
    StopError::NotFlushed(StorageError::Poisoned { path: path.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_caller_receives_an_unclean_shutdown() {
        let (sender, end) = stop_result_channel();
        let full = StorageError::OutOfSpace { path: "/d".into() };
        sender.send(Err(full.into()));
        let later = "/d is offline because an earlier write failed";
        for expected in ["no space left for /d", later, later] {
            assert_eq!(end.wait().await.unwrap_err().to_string(), expected);
        }
    }

    #[tokio::test]
    async fn a_dropped_sender_means_that_the_system_ended() {
        let (sender, end) = stop_result_channel();
        drop(sender);
        assert!(matches!(end.wait().await, Err(StopError::SystemEnded)));
    }
}
