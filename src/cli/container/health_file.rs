//! Tells the image's health check whether its container runs a broker, and where to probe it.
//!
//! The check cannot read the configuration itself, because start scripts export variables and name
//! files that it does not see. `config/container/health-check` reads this file:
//!
//! | Content | Meaning |
//! |---|---|
//! | No file | The container runs no broker |
//! | `starting` | The broker has not been ready yet |
//! | `ready HOST PORT` | The address of `/health/ready` |
//! | `ready` | The broker has no HTTP endpoint |

use std::net::SocketAddr;

/// Records that this process is a broker that starts.
pub(crate) fn write_starting() {
    write("starting\n");
}

/// Records that the broker serves clients, with the address of its HTTP endpoint.
pub(crate) fn write_ready(http: Option<SocketAddr>) {
    let address = http.map(|address| format!(" {} {}", address.ip(), address.port()));
    write(&format!("ready{}\n", address.unwrap_or_default()));
}

fn write(state: &str) {
    if let Some(path) = std::env::var_os("MILENA_HEALTH_FILE")
        && let Err(error) = std::fs::write(&path, state)
    {
        let path = path.display();
        log::warn!("cannot write {path} for the container's health check: {error}");
    }
}
