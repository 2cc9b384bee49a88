//! Runs the library's blocking calls, each on a thread of its own.
//!
//! A call cannot be cancelled, so it keeps its slot after its caller has given up. Invariant: the
//! threads and the waiting callers of a [`Slots`] are limited.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use milena_security::sasl::kerberos::KerberosError::{self, Unavailable};

/// How long a login waits. It is below the 5 seconds for which a command tries to connect. A later
/// ticket still serves the next attempt.
const DEADLINE: Duration = Duration::from_secs(4);
const CALLERS_MAX: usize = 1024;

type Outcome<T> = Result<T, KerberosError>;

/// Runs a call without a limit or a deadline.
pub(super) async fn on_thread<T: Send + 'static>(
    call: impl FnOnce() -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("kerberos".to_owned())
        .spawn(move || drop(sender.send(call())))
        .map_err(|error| Unavailable(format!("a thread cannot be started: {error}")))?;
    receiver
        .await
        .unwrap_or_else(|_| Err(Unavailable("the Kerberos thread has failed".to_owned())))
}

/// A limit on concurrent calls.
pub(super) struct Slots {
    threads: Arc<Semaphore>,
    callers: Semaphore,
    /// What a late call is waiting for.
    awaited: &'static str,
}

impl Slots {
    pub(super) fn new(threads: usize, awaited: &'static str) -> Slots {
        Slots {
            threads: Arc::new(Semaphore::new(threads)),
            callers: Semaphore::new(CALLERS_MAX),
            awaited,
        }
    }

    /// Runs a call when a slot is free, and waits for it until the deadline.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let awaited = self.awaited;
        let Ok(_caller) = self.callers.try_acquire() else {
            return Err(Unavailable(format!(
                "{CALLERS_MAX} logins are already waiting for {awaited}"
            )));
        };
        let running = async {
            let slot = Arc::clone(&self.threads).acquire_owned().await;
            on_thread(move || {
                let _slot = slot;
                call()
            })
            .await
        };
        let late = |_| Unavailable(format!("{awaited} has not responded within {DEADLINE:?}"));
        tokio::time::timeout(DEADLINE, running)
            .await
            .map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stuck_call_keeps_its_slot_and_callers_are_limited() {
        let slots = Slots::new(1, "the KDC");
        let (release, released) = mpsc::channel::<()>();
        let stuck = slots.run(move || Ok(released.recv().is_ok())).await;
        assert_eq!(
            stuck,
            Err(Unavailable(
                "the KDC has not responded within 4s".to_owned()
            ))
        );

        let callers = (0..=CALLERS_MAX).map(|_| slots.run(|| Ok(())));
        let errors = Vec::from_iter(join_all(callers).await.into_iter().map(Result::unwrap_err));
        let refused = errors
            .iter()
            .filter(|error| error.to_string().contains("already waiting"));
        assert_eq!(refused.count(), 1);

        tokio::time::resume();
        drop(release);
        assert_eq!(slots.run(|| Ok(7)).await, Ok(7));
    }
}
