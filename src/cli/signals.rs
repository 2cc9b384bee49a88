//! Listens for the signals that stop a long-running command.

use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::host;
use super::session::Failure;

/// The signal sent when a terminal closes, or by a service manager to request a reload.
pub(super) const HANGUP: &str = "SIGHUP";

/// How long further signals count as copies of the first, as when its process group gets one too.
const REPEAT_DELAY: Duration = Duration::from_secs(1);

/// Runs a consumer's last requests. If they are slow, a signal ends them.
pub(super) async fn unless_interrupted<T>(closing: impl Future<Output = T>) -> Result<T, Failure> {
    let interrupted = async {
        tokio::time::sleep(REPEAT_DELAY).await;
        let mut signals = StopSignals::listen().ok()?;
        Some(signals.next().await)
    };
    tokio::select! {
        biased;
        closed = closing => Ok(closed),
        Some((_, status)) = interrupted => Err(Failure::stopped(status)),
    }
}

/// Runs a wait that precedes a command's own signal handling. The first process of a container
/// ignores the signals that it does not handle, so there it listens for them.
pub(super) async fn interruptible<T>(wait: impl Future<Output = T>) -> Result<T, Failure> {
    let signals = (std::process::id() == 1).then(StopSignals::listen);
    let Some(Ok(mut signals)) = signals else {
        return Ok(wait.await);
    };
    tokio::select! {
        biased;
        done = wait => Ok(done),
        (_, status) = signals.next() => Err(Failure::stopped(status)),
    }
}

/// Listeners for SIGTERM, SIGINT and, unless it is ignored as under `nohup`, SIGHUP.
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
}

impl StopSignals {
    /// Installs the handlers. From then on, these signals no longer terminate the process.
    pub(super) fn listen() -> std::io::Result<StopSignals> {
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: if host::ignores_hangup() {
                None
            } else {
                Some(signal(SignalKind::hangup())?)
            },
        })
    }

    /// Waits for a signal, and returns its name and the conventional exit status (128 + its
    /// number).
    pub(super) async fn next(&mut self) -> (&'static str, u8) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", 143),
            _ = self.interrupt.recv() => ("SIGINT", 130),
            _ = hangup => (HANGUP, 129),
        }
    }
}
