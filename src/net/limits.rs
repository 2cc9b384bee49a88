//! The per-connection limits and their defaults.

use std::time::Duration;

use super::turn::TURN;

/// The limits that apply to each connection of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum frame size: `socket.request.max.bytes`. A larger frame closes the connection.
    pub frame_bytes_max: usize,
    /// The maximum number of requests in flight. Further requests stay in the socket.
    pub requests_in_flight_max: usize,
    /// The maximum total size of the requests in flight. One request may exceed it.
    pub bytes_in_flight_max: usize,
    /// No request starts while this many response bytes are unsent. File ranges take no memory and
    /// do not count.
    pub pending_write_bytes_max: usize,
    /// The idle timeout: `connections.max.idle.ms`.
    pub idle: Duration,
    /// The timeout for receiving the rest of a partial request: `milena.frame.stall.ms`. Received
    /// bytes extend it according to `frame_bytes_per_second_min`.
    pub frame_stall: Duration,
    /// The lowest sustained rate at which a request arrives without timing out.
    pub frame_bytes_per_second_min: u64,
    /// The time in which a client must read another 16 KiB of its responses, or all of them:
    /// `milena.write.stall.ms`.
    pub write_stall: Duration,
    /// The value of `write_stall` during shutdown.
    pub stopping_write_stall: Duration,
    /// The time in which a client must transfer an eighth of the memory it holds, in a partial
    /// request or in unread responses, while other connections wait for that memory.
    pub needed_stall: Duration,
    /// The authentication timeout: `milena.authentication.timeout.ms`.
    pub login: Duration,
    /// How long requests in flight may run after the client has half-closed or shutdown has begun.
    pub shutdown_grace: Duration,
    /// How long a connection runs before it yields to the others on its thread. A single request
    /// may take longer.
    pub turn: Duration,
    /// The latency at which a request is logged as slow: `milena.slow.request.ms`.
    pub slow_request: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> ConnectionLimits {
        ConnectionLimits {
            frame_bytes_max: 100 * 1024 * 1024,
            requests_in_flight_max: 64,
            bytes_in_flight_max: 32 * 1024 * 1024,
            pending_write_bytes_max: 256 * 1024,
            idle: Duration::from_secs(600),
            frame_stall: Duration::from_secs(30),
            frame_bytes_per_second_min: 1024,
            write_stall: Duration::from_secs(120),
            stopping_write_stall: Duration::from_millis(200),
            needed_stall: Duration::from_secs(2),
            login: Duration::from_secs(30),
            shutdown_grace: Duration::from_secs(10),
            turn: TURN,
            slow_request: Duration::MAX,
        }
    }
}
