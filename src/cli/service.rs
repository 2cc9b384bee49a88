//! Reports the broker's state to a service manager (sd_notify(3)).
//!
//! Used by `serve`. systemd passes a socket in NOTIFY_SOCKET to units with `Type=notify`; without
//! it, notifications do nothing. A failed notification never stops the broker.

use std::convert::Infallible;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use milena_telemetry::problems::Problems;
use milena_wire::model::shown;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a notification waits while the manager's queue is full, as during a boot. Without
/// `READY=1`, systemd would kill a working broker.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The notification socket of the service manager, if there is one.
pub(super) struct ServiceManager(Option<UnixDatagram>);

impl ServiceManager {
    /// Connects to NOTIFY_SOCKET, if it is set.
    pub(super) fn of_environment() -> ServiceManager {
        let name = std::env::var("NOTIFY_SOCKET").ok();
        ServiceManager(name.and_then(|name| match connect(&name) {
            Ok(socket) => Some(socket),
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
        if let Some(socket) = &self.0
            && let Err(error) = socket.send(state.as_bytes())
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
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.connect_addr(&address)?;
    Ok(socket)
}
