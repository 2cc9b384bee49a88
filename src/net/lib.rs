//! Networking: listeners, connections, framing, TLS and connection limits.
//!
//! The only Kafka requests that this crate understands are those that set up a connection:
//! ApiVersions, SaslHandshake and SaslAuthenticate.
//!
//! A [`Network`] opens listeners and outgoing connections, [`listener`] accepts connections, and
//! [`tls`] encrypts both kinds. [`connection::serve`] runs one future per accepted connection,
//! which reads frames, passes each to a [`Service`] and writes the responses in request order.
//! [`connector`] is the client side. Tests use in-memory pipes in place of sockets.
//!
//! Invariant: memory is bounded for each connection ([`ConnectionLimits`]) and for all of them
//! together ([`Credits`] for requests that are being received or handled, [`WaitingBytes`] for
//! unsent responses and long polls). Another node ([`Peer::Node`]) waits for neither.

mod access_token;
mod bind_addresses;
mod connect_race;
pub mod connection;
pub mod connector;
mod credits;
mod error;
mod frame;
pub mod http;
pub mod http_client;
pub mod kerberos;
mod limits;
pub mod listener;
mod network;
mod node_identity;
mod quota;
mod reserved_port;
mod round_trip;
mod sasl;
mod shutdown;
mod task;
pub mod tls;
mod transport;
mod turn;
mod waiting_bytes;
mod writer;

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;

use milena_telemetry::request_metrics::RequestTimes;
use milena_wire::protocol::Response;

pub use access_token::issuer_tls_settings;
pub use bind_addresses::BindAddresses;
pub use connection::{CloseReason, ConnectionContext, Served, Suspended, serve, serve_in_slot};
pub use credits::{Charge, Credits};
pub use error::NetError;
pub use limits::ConnectionLimits;
pub use network::{Connecting, Network, SystemNetwork};
pub use node_identity::{NodeIdentity, NodeNetwork};
pub use quota::ListenerLimits;
pub use quota::{Admission, ConnectionQuota, ConnectionSlot, QuotaLimits, STANDBY_CONNECTIONS_MAX};
pub use reserved_port::ReservedPort;
pub use round_trip::round_trip;
pub use sasl::{SaslNetwork, TokenSource};
pub use shutdown::Shutdown;
pub use task::spawn;
pub use transport::{Stream, Transport};
pub use turn::in_turns;
pub use waiting_bytes::WaitingBytes;

/// A boxed future that is not `Send`.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The request handler of one connection.
///
/// Frames for which [`may_pipeline`](Service::may_pipeline) is `true` may be in flight together.
/// Any other frame is passed to [`call`](Service::call) only after all earlier requests have
/// completed. Requests therefore take effect in arrival order, as in Kafka, which reads the next
/// request only after sending the response.
pub trait Service: 'static {
    /// Whether the request may start while earlier pipelined requests are in flight.
    fn may_pipeline(&self, frame: &[u8]) -> bool;

    /// Identifies the sender of a request that is about to start. It is not called again once it
    /// has returned [`Peer::Node`].
    fn peer(&self, _frame: &[u8]) -> Peer {
        Peer::Client
    }

    /// Estimates the memory of a request before it is decoded.
    fn memory(&self, _frame: &Bytes) -> RequestMemory {
        RequestMemory::default()
    }

    /// Whether the request is a long poll without side effects, which may be dropped so that it
    /// does not delay shutdown.
    fn may_abandon(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Whether the request in flight may now wait for long. Its memory then counts towards
    /// [`WaitingBytes`] instead of [`Credits`].
    fn is_waiting(&self) -> bool {
        false
    }

    /// Signals that another request is blocked behind those in flight. Called on every poll of the
    /// connection while that is the case.
    fn on_request_blocked(&self) {}

    /// Whether the request is dropped when the client closes its sending side. The default is
    /// `false`, because Kafka clients may half-close and still read their responses.
    fn ends_with_client(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Whether the request waits for the end of a throttle even if the client disconnects, because
    /// the client expects no response and considers it complete.
    fn outlasts_client(&self, _frame: &Bytes) -> bool {
        false
    }

    /// Returns the histogram that records the latency of the request.
    fn times(&self, _frame: &[u8]) -> Option<RequestTimes> {
        None
    }

    /// The client id, for log messages.
    fn client(&self) -> String {
        String::new()
    }

    /// The current maximum frame size. [`ConnectionLimits::frame_bytes_max`] applies as well.
    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Whether the client still has to authenticate, within [`ConnectionLimits::login`].
    fn awaits_login(&self) -> bool {
        false
    }

    /// Whether the request in flight has yet to take effect. Nothing is read meanwhile, because a
    /// connection reset would drop it, and a client that expects no response may be gone already.
    fn pauses_reading(&self) -> bool {
        false
    }

    /// The time for which the client is still throttled. A request that needs memory to be read
    /// stays in the socket meanwhile.
    fn throttle_time(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Whether the connection should continue on another thread. No further request starts then,
    /// and the connection is [suspended](Served::Suspended) once those in flight have completed.
    fn wants_to_move(&self) -> bool {
        false
    }

    /// Handles a frame, given without its size prefix. The future is polled once before the next
    /// frame is examined, so the work before its first `await` happens in request order. The future
    /// is dropped if the connection fails.
    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply>;
}

/// The other end of an accepted connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// A client, which shares the limits with all others.
    Client,
    /// It claims to be a node that this one does not know yet, and is treated as a client.
    UnknownNode,
    /// Another node of the cluster. Clients may be waiting for its requests, so it never waits for
    /// memory or for a connection slot.
    Node,
}

/// The memory that a request uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestMemory {
    /// The bytes that it uses until it completes, in addition to its frame.
    pub working_bytes: usize,
    /// Whether the frame is dropped before the request completes, and never kept beyond that. It is
    /// then charged only for as long as it exists.
    pub drops_frame: bool,
    /// Whether the response takes only a few kilobytes, whatever the state of the broker.
    pub has_small_response: bool,
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Reply {
    /// Sends a response.
    Respond(Response),
    /// Sends a response, and leaves the next request in the socket for this long.
    RespondAndPause(Response, std::time::Duration),
    /// Sends no response, as for Produce with acks=0.
    Silent,
    /// Closes the connection after writing earlier responses, and logs the reason.
    Close(String),
    /// Sends a response, then closes the connection and logs the reason.
    RespondAndClose(Response, String),
}
