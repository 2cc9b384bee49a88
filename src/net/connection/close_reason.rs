//! The reasons for closing a connection, with their log messages and metric labels.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use milena_telemetry::warnings::RateLimitedWarnings;

/// Why a connection ended.
#[derive(Debug)]
pub enum CloseReason {
    /// The client closed it.
    Client,
    /// There was no traffic for `connections.max.idle.ms`.
    Idle,
    /// The broker is shutting down.
    Shutdown,
    /// The service closed the connection, or a frame had an invalid size.
    Refused(String),
    /// A partially received request arrived too slowly.
    FrameStalled {
        /// The bytes received so far.
        arrived: usize,
        /// The size in the frame's prefix.
        size: usize,
    },
    /// The client did not authenticate in time.
    NoLogin,
    /// The client stopped reading responses.
    WriteStalled,
    /// A request waited too long for space in the request memory budget.
    NoRoom,
    /// The client stalled while holding this many bytes that other connections were waiting for.
    MemoryNeeded(usize),
    /// An I/O error on the socket, or on a file that was being sent.
    Failed(io::Error),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Client => f.write_str("the client closed it"),
            CloseReason::Idle => f.write_str("it was idle for connections.max.idle.ms"),
            CloseReason::Shutdown => f.write_str("the broker is shutting down"),
            CloseReason::Refused(reason) => f.write_str(reason),
            CloseReason::FrameStalled { arrived, size } => write!(
                f,
                "a request of {size} bytes arrived too slowly: only {arrived} bytes were received within milena.frame.stall.ms"
            ),
            CloseReason::NoLogin => f.write_str(
                "the client did not authenticate within milena.authentication.timeout.ms",
            ),
            CloseReason::WriteStalled => {
                f.write_str("the client stopped reading responses for milena.write.stall.ms")
            }
            CloseReason::NoRoom => f.write_str(
                "no memory became available for its request within milena.frame.stall.ms; raise queued.max.request.bytes",
            ),
            CloseReason::MemoryNeeded(bytes) => write!(
                f,
                "the client stalled while holding {bytes} bytes of memory that other connections were waiting for; raise queued.max.request.bytes if clients are expected to be this slow"
            ),
            CloseReason::Failed(error) => error.fmt(f),
        }
    }
}

impl CloseReason {
    /// The label of this reason in the metric of closed connections.
    pub(super) fn label(&self) -> &'static str {
        match self {
            CloseReason::Client => "client",
            CloseReason::Idle => "idle",
            CloseReason::Shutdown => "shutdown",
            CloseReason::Refused(_) => "refused",
            CloseReason::FrameStalled { .. } => "slow request",
            CloseReason::NoLogin => "no authentication",
            CloseReason::WriteStalled => "answers not taken",
            CloseReason::NoRoom => "no memory",
            CloseReason::MemoryNeeded(_) => "memory needed",
            CloseReason::Failed(_) => "failed",
        }
    }

    /// Logs the close: as a rate-limited warning if the client misbehaved, otherwise at debug
    /// level.
    pub(super) fn log(&self, peer: Option<SocketAddr>, warnings: &RateLimitedWarnings) {
        match (self.is_warning(), peer) {
            (true, Some(peer)) => {
                warnings.warn(format_args!("closed the connection of {peer}: {self}"));
            }
            (true, None) => warnings.warn(format_args!("closed an in-memory connection: {self}")),
            (false, Some(peer)) => log::debug!("closed the connection of {peer}: {self}"),
            (false, None) => log::debug!("closed an in-memory connection: {self}"),
        }
    }

    fn is_warning(&self) -> bool {
        match self {
            CloseReason::Refused(_)
            | CloseReason::FrameStalled { .. }
            | CloseReason::NoLogin
            | CloseReason::WriteStalled
            | CloseReason::NoRoom
            | CloseReason::MemoryNeeded(_) => true,
            CloseReason::Failed(error) => !is_disconnect(error),
            CloseReason::Client | CloseReason::Idle | CloseReason::Shutdown => false,
        }
    }
}

/// Whether the error is an ordinary client disconnect.
fn is_disconnect(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionAborted
    )
}
