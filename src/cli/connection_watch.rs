//! Warns when a command cannot connect to an address, and keeps trying.
//!
//! Clients retry such a connection silently for minutes. The usual cause is a listener whose
//! advertised addresses are valid only in another network. Invariant: an address is reported once
//! until a connection to it succeeds.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, SystemNetwork};

/// How long an address must be unreachable. A broker that restarts is usually back sooner.
const PATIENCE: Duration = Duration::from_secs(3);

/// The system's network. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct ConnectionWatch(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// A short wait for the first broker ends with its own message instead.
    is_enabled: bool,
    outages: BTreeMap<String, Outage>,
}

/// The connection attempts since the last successful one.
struct Outage {
    report_at: Instant,
    is_reported: bool,
}

impl ConnectionWatch {
    /// Starts to report, and forgets the bootstrap addresses that have failed.
    pub(super) fn enable(&self) {
        *self.state() = State {
            is_enabled: true,
            ..State::default()
        };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an attempt, and returns the time from which its failure is reported.
    fn begin(&self, address: &str) -> Instant {
        let outage = Outage {
            report_at: Instant::now() + PATIENCE,
            is_reported: false,
        };
        let mut state = self.state();
        let entry = state.outages.entry(address.to_owned());
        entry.or_insert(outage).report_at
    }

    fn report(&self, address: &str, cause: &str) {
        let mut state = self.state();
        if state.is_enabled
            && let Some(outage) = state.outages.get_mut(address)
            && Instant::now() >= outage.report_at
            && !std::mem::replace(&mut outage.is_reported, true)
        {
            crate::warn(&format!(
                "cannot connect to {address}: {cause}; retrying. If a running broker advertises this address, use a listener whose advertised.listeners are reachable from here"
            ));
        }
    }
}

impl Network for ConnectionWatch {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        SystemNetwork.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        SystemNetwork.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let watch = self.clone();
        let address = format!("{host}:{port}");
        let mut connecting = SystemNetwork.connect(host, port);
        Box::pin(async move {
            // An attempt gets time to fail, because its error is the better explanation.
            let deadline = watch.begin(&address).max(Instant::now() + PATIENCE / 3);
            let result = match timeout_at(deadline, &mut connecting).await {
                Ok(result) => result,
                Err(_) => {
                    watch.report(&address, "no response");
                    connecting.await
                }
            };
            match &result {
                Ok(_) => drop(watch.state().outages.remove(&address)),
                Err(error) => watch.report(&address, &error.to_string()),
            }
            result
        })
    }
}
