//! Reports the broker's state to a service manager (sd_notify(3)).
//!
//! Used by `serve`. systemd passes a socket in NOTIFY_SOCKET to units with `Type=notify`; without
//! it, notifications do nothing. A failed notification never stops the broker.

use std::convert::Infallible;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use milena_telemetry::problems::Problems;
use milena_wire::model::shown;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of notifications that can wait for the manager.
const PENDING_MAX: usize = 64;
/// How long an exiting broker waits for the manager to take the last ones.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The link to the service manager, if there is one.
pub(super) struct ServiceManager(Option<Notifier>);

/// A thread that sends the notifications. It waits while the manager's queue is full, as during a
/// boot, because systemd kills a broker whose `READY=1` was dropped.
struct Notifier {
    pending: SyncSender<String>,
    /// Disconnects when the thread has ended.
    ended: Receiver<Infallible>,
}

impl Notifier {
    fn start(socket: UnixDatagram) -> std::io::Result<Notifier> {
        let (pending, states) = sync_channel::<String>(PENDING_MAX);
        let (running, ended) = sync_channel(0);
        let send = move || {
            for state in states {
                if let Err(error) = socket.send(state.as_bytes()) {
                    log::warn!("cannot send {state} to the service manager: {error}");
                }
            }
            drop(running);
        };
        let thread = std::thread::Builder::new().name("milena-notify".to_owned());
        thread.spawn(send).map(|_| Notifier { pending, ended })
    }
}

impl Drop for ServiceManager {
    fn drop(&mut self) {
        if let Some(Notifier { pending, ended }) = self.0.take() {
            drop(pending);
            let _ = ended.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

impl ServiceManager {
    /// Connects to NOTIFY_SOCKET, if it is set.
    pub(super) fn of_environment() -> ServiceManager {
        let name = std::env::var("NOTIFY_SOCKET").ok();
        ServiceManager(name.and_then(|name| match connect(&name).and_then(Notifier::start) {
            Ok(notifier) => Some(notifier),
            Err(error) => {
                log::warn!("cannot connect to the service manager's socket {name}; notifications are disabled: {error}");
                None
            }
        }))
    }

    /// Returns whether a service manager is present, in which case SIGHUP requests a reload.
    pub(super) fn is_present(&self) -> bool {
        self.0.is_some()
    }

    /// Reports that the broker is serving clients, with a line for `systemctl status`.
    pub(super) fn ready(&self, status: &str) {
        self.notify(&format!("READY=1\nSTATUS={}", shown(status)));
    }

    /// Reports which nodes a starting one waits for. That counts as ready, because an operator or a
    /// script starts the next node only after `systemctl start` has returned.
    pub(super) async fn report_awaited_nodes(&self, problems: &Problems) -> Infallible {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Some(description) = problems.take_awaited_nodes() {
                self.ready(&description);
            }
        }
    }

    /// Reports that a reload has started. [`ready`](ServiceManager::ready) reports its end.
    pub(super) fn reloading(&self) {
        let now = clock_gettime(ClockId::Monotonic);
        let microseconds = now.tv_sec * 1_000_000 + now.tv_nsec / 1000;
        self.notify(&format!("RELOADING=1\nMONOTONIC_USEC={microseconds}"));
    }

    /// Reports that the broker is shutting down.
    pub(super) fn stopping(&self) {
        self.notify("STOPPING=1");
    }

    fn notify(&self, state: &str) {
        if let Some(notifier) = &self.0
            && let Err(error) = notifier.pending.try_send(state.to_owned())
        {
            log::warn!("cannot send {state} to the service manager: {error}");
        }
    }
}

/// Connects to a socket path, or to an abstract socket if the name starts with `@`.
fn connect(name: &str) -> std::io::Result<UnixDatagram> {
    let address = match name.strip_prefix('@') {
        Some(name) => milena_platform::socket::abstract_address(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    Ok(socket)
}
