//! Why connections end, and which of it is told.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use milena_telemetry::warnings::RateLimitedWarnings;

/// Why a connection ended.
#[derive(Debug)]
pub enum CloseReason {
    /// The client closed it.
    Client,
    /// Nothing was said for `connections.max.idle.ms`.
    Idle,
    /// The broker stops.
    Shutdown,
    /// The service asked for it, or the frames make no sense.
    Refused(String),
    /// A request was begun and came too slowly.
    FrameStalled {
        /// How many of its bytes came.
        arrived: usize,
        /// How many it announced.
        size: usize,
    },
    /// The client did not say who it is.
    NoLogin,
    /// The client does not take its answers.
    WriteStalled,
    /// There was no memory for its request for too long.
    NoRoom,
    /// The client paused while others waited for the memory it occupied, so many bytes.
    MemoryNeeded(usize),
    /// The operating system says so, or a file could not be read.
    Failed(io::Error),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Client => f.write_str("the client closed it"),
            CloseReason::Idle => f.write_str("it was idle for connections.max.idle.ms"),
            CloseReason::Shutdown => f.write_str("the broker stops"),
            CloseReason::Refused(reason) => f.write_str(reason),
            CloseReason::FrameStalled { arrived, size } => write!(
                f,
                "a request of {size} bytes came too slowly, {arrived} of them within the time that milena.frame.stall.ms gives"
            ),
            CloseReason::NoLogin => f.write_str(
                "the client did not authenticate within milena.authentication.timeout.ms",
            ),
            CloseReason::WriteStalled => {
                f.write_str("the client does not take its answers (milena.write.stall.ms)")
            }
            CloseReason::NoRoom => f.write_str(
                "its request found no memory within milena.frame.stall.ms; raise queued.max.request.bytes",
            ),
            CloseReason::MemoryNeeded(bytes) => write!(
                f,
                "the client paused while others waited for the {bytes} bytes of memory it occupied; raise queued.max.request.bytes if clients are that slow"
            ),
            CloseReason::Failed(error) => error.fmt(f),
        }
    }
}

impl CloseReason {
    /// A word for it, as metrics show it.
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

    /// Writes it to the log: as a warning if it speaks of a bad client.
    pub(super) fn tell(&self, peer: Option<SocketAddr>, warnings: &RateLimitedWarnings) {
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
            CloseReason::Failed(error) => !is_common(error),
            CloseReason::Client | CloseReason::Idle | CloseReason::Shutdown => false,
        }
    }
}

/// Errors by which clients usually end a connection.
fn is_common(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionAborted
    )
}
