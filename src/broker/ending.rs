//! What ends a broker that cannot go on, and how it ended, told to everybody who waits for it.
//!
//! The end is told by whoever ran the broker to it, and heard by the broker's handle. Invariant: everybody hears
//! of a stop that was not clean, however many ask and however late.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

use super::{Environment, Fatal, StopError};
use milena_actors::log::device::Device;
use milena_actors::runtime::panic_watch::OnPanic;
use milena_storage::StorageError;

/// How long a disk may take to forget what it was trusted with.
const DISTRUST_TIMEOUT: Duration = Duration::from_secs(1);

type Outcome = Arc<Mutex<Result<(), StopError>>>;

/// Where the end is told. Dropped without a word, it says that the `System` ended first.
pub(super) struct TellEnd(watch::Sender<Option<Outcome>>);

/// Where the end is heard of.
#[derive(Debug)]
pub(super) struct End(watch::Receiver<Option<Outcome>>);

/// Both ends of the news of a broker.
pub(super) fn news() -> (TellEnd, End) {
    let (tell, told) = watch::channel(None);
    (TellEnd(tell), End(told))
}

impl TellEnd {
    /// The broker has ended in this way, and everything it had is given back.
    pub(super) fn tell(self, outcome: Result<(), StopError>) {
        match &outcome {
            Err(error) if self.0.is_closed() => log::warn!("{error}"),
            _ => drop(self.0.send_replace(Some(Arc::new(Mutex::new(outcome))))),
        }
    }
}

impl End {
    /// Waits for the end.
    pub(super) async fn wait(&self) -> Result<(), StopError> {
        let mut told = self.0.clone();
        let outcome = told.wait_for(Option::is_some).await;
        let outcome = outcome.ok().and_then(|outcome| outcome.clone());
        let outcome = outcome.ok_or(StopError::SystemEnded)?;
        let mut outcome = outcome.lock().unwrap_or_else(PoisonError::into_inner);
        let for_the_next = outcome.as_ref().copied().map_err(again);
        std::mem::replace(&mut *outcome, for_the_next)
    }
}

/// What is true for whoever asks later: errors of the system cannot be copied.
fn again(error: &StopError) -> StopError {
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

/// Ends the broker for this reason, unless it ends already: what fails next often follows from what
/// failed first.
pub(super) fn end(tell: &watch::Sender<Option<Fatal>>, reason: String) {
    tell.send_if_modified(|told| {
        let is_first = told.is_none();
        if is_first {
            *told = Some(Fatal(reason));
        }
        is_first
    });
}

/// Where it is told that the broker cannot go on, and where its owner hears of it: after the next start was
/// kept from trusting these directories, since a disk that failed may have dropped what was written.
pub(super) fn fatal_news(
    devices: Vec<Weak<Device>>,
) -> (watch::Sender<Option<Fatal>>, watch::Receiver<Option<Fatal>>) {
    let (tell, mut told) = watch::channel(None);
    let (tell_owner, owner) = watch::channel(None);
    actix_rt::spawn(async move {
        let Ok(fatal) = told
            .wait_for(Option::is_some)
            .await
            .map(|told| told.clone())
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
                "a log directory does not answer: remove milena-boot-id there before the next start"
            );
        }
        tell_owner.send_replace(fatal);
    });
    (tell, owner)
}

/// A panic of an actor without which the broker is not right ends the broker.
pub(super) fn fatal_on_panic(
    environment: &Environment,
    tell: watch::Sender<Option<Fatal>>,
) -> OnPanic {
    let metrics = environment.metrics.clone();
    Arc::new(move |name| {
        metrics.actor_panicked("core");
        end(&tell, format!("its {name} actor panicked"));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn everybody_hears_of_a_stop_that_was_not_clean() {
        let (tell, end) = news();
        let full = StorageError::OutOfSpace { path: "/d".into() };
        tell.tell(Err(full.into()));
        let later = "/d is offline since an earlier write failed";
        for expected in ["no space left for /d", later, later] {
            assert_eq!(end.wait().await.unwrap_err().to_string(), expected);
        }
    }

    #[tokio::test]
    async fn who_never_tells_has_ended_with_its_system() {
        let (tell, end) = news();
        drop(tell);
        assert!(matches!(end.wait().await, Err(StopError::SystemEnded)));
    }
}
