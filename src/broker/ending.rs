//! Reports fatal errors and the result of a broker's shutdown to its owner.
//!
//! The task that runs the broker sends the result, and the handle receives it. Invariant: every
//! caller learns of an unclean shutdown, no matter how many there are or how late they call.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

use super::{Environment, Fatal, StopError};
use milena_actors::log::device::Device;
use milena_actors::runtime::panic_watch::OnPanic;
use milena_storage::StorageError;

/// The timeout for removing the boot id from the log directories after a fatal error.
const DISTRUST_TIMEOUT: Duration = Duration::from_secs(1);

type Outcome = Arc<Mutex<Result<(), StopError>>>;

/// Sends the shutdown result. Dropping it unused means that the actix `System` ended first.
pub(super) struct TellEnd(watch::Sender<Option<Outcome>>);

/// Receives the shutdown result.
#[derive(Debug)]
pub(super) struct End(watch::Receiver<Option<Outcome>>);

/// Creates the channel for the shutdown result.
pub(super) fn news() -> (TellEnd, End) {
    let (sender, receiver) = watch::channel(None);
    (TellEnd(sender), End(receiver))
}

impl TellEnd {
    /// Reports the result, after all resources have been released.
    pub(super) fn tell(self, outcome: Result<(), StopError>) {
        match &outcome {
            Err(error) if self.0.is_closed() => log::warn!("{error}"),
            _ => drop(self.0.send_replace(Some(Arc::new(Mutex::new(outcome))))),
        }
    }
}

impl End {
    /// Waits for the shutdown and returns its result.
    pub(super) async fn wait(&self) -> Result<(), StopError> {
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

/// Reports a fatal error. Only the first one is kept, because later ones often follow from it.
pub(super) fn end(sender: &watch::Sender<Option<Fatal>>, reason: String) {
    sender.send_if_modified(|fatal| {
        let is_first = fatal.is_none();
        if is_first {
            *fatal = Some(Fatal(reason));
        }
        is_first
    });
}

/// Creates the channel for fatal errors. An error reaches the receiver only after these directories
/// are marked as untrusted for the next start, because a failed disk may have dropped writes.
pub(super) fn fatal_news(
    devices: Vec<Weak<Device>>,
) -> (watch::Sender<Option<Fatal>>, watch::Receiver<Option<Fatal>>) {
    let (sender, mut receiver) = watch::channel(None);
    let (owner_tx, owner) = watch::channel(None);
    actix_rt::spawn(async move {
        let Ok(fatal) = receiver
            .wait_for(Option::is_some)
            .await
            .map(|fatal| fatal.clone())
        else {
            return;
        };
        let distrusting = async {
            for device in devices.iter().filter_map(Weak::upgrade) {
                device.mark_unclean_durably().await;
            }
        };
        if tokio::time::timeout(DISTRUST_TIMEOUT, distrusting)
            .await
            .is_err()
        {
            log::warn!(
                "a log directory is not responding; delete its milena-boot-id file before the next start"
            );
        }
        owner_tx.send_replace(fatal);
    });
    (sender, owner)
}

/// Returns a panic handler that makes the panic of a core actor fatal for the broker.
pub(super) fn fatal_on_panic(
    environment: &Environment,
    sender: watch::Sender<Option<Fatal>>,
) -> OnPanic {
    let metrics = environment.metrics.clone();
    Arc::new(move |name| {
        metrics.actor_panicked("core");
        end(&sender, format!("its {name} actor panicked"));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_caller_receives_an_unclean_shutdown() {
        let (sender, end) = news();
        let full = StorageError::OutOfSpace { path: "/d".into() };
        sender.tell(Err(full.into()));
        let later = "/d is offline because an earlier write failed";
        for expected in ["no space left for /d", later, later] {
            assert_eq!(end.wait().await.unwrap_err().to_string(), expected);
        }
    }

    #[tokio::test]
    async fn a_dropped_sender_means_that_the_system_ended() {
        let (sender, end) = news();
        drop(sender);
        assert!(matches!(end.wait().await, Err(StopError::SystemEnded)));
    }
}
