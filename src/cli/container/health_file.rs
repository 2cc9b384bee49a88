//! Tells the image's health check whether its container runs a broker, and where to probe it.
//!
//! The check cannot read the configuration itself, because start scripts export variables and name
//! files that it does not see. `config/container/health-check` reads this file:
//!
//! | Content | Meaning |
//! |---|---|
//! | No file | The container has run no broker |
//! | `PID starting` | The broker has not been ready yet |
//! | `PID ready HOST PORT` | The address of `/health/ready` |
//! | `PID ready` | The broker has no HTTP endpoint |
//!
//! Invariant: the file of a running broker is not replaced, for example by a mistyped command.

use std::net::SocketAddr;
use std::path::Path;

/// Records that this process is a broker that starts.
pub(crate) fn write_starting() {
    write("starting");
}

/// Records that the broker serves clients, with the address of its HTTP endpoint.
pub(crate) fn write_ready(http: Option<SocketAddr>) {
    let address = http.map(|address| format!(" {} {}", address.ip(), address.port()));
    write(&format!("ready{}", address.unwrap_or_default()));
}

fn write(state: &str) {
    let Some(path) = std::env::var_os("MILENA_HEALTH_FILE") else {
        return;
    };
    let own = std::process::id().to_string();
    let before = std::fs::read_to_string(&path).unwrap_or_default();
    let is_running = |pid: &str| pid != own && Path::new("/proc").join(pid).exists();
    if !before.split_whitespace().next().is_some_and(is_running)
        && let Err(error) = std::fs::write(&path, format!("{own} {state}\n"))
    {
        let path = path.display();
        log::warn!("cannot write {path} for the container's health check: {error}");
    }
}
