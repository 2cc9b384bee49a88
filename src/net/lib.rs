//! Connections: sockets, frames, limits. Knows sizes and order, and of Kafka's requests only
//! those with which a connection begins: ApiVersions, SaslHandshake and SaslAuthenticate.
//!
//! A [`Network`] opens ports and connections, [`listener`] accepts, and [`tls`] protects either. [`connection::serve`] is one
//! future per connection, which reads frames ([`frame`]), asks a [`Service`] about each and writes the
//! answers in the order of the requests. Called by the broker's start and by tests, which hand in an
//! in-memory pipe instead of a socket.
//! Its invariant: what one connection can hold in memory has a limit with a name
//! ([`ConnectionLimits`]), and what all of them can hold has one too ([`Credits`] for requests that
//! arrive or are answered, [`WaitingBytes`] for what waits).

mod access_token;
pub mod connection;
pub mod connector;
mod credits;
mod error;
mod frame;
pub mod http;
pub mod http_client;
mod limits;
pub mod listener;
mod login;
mod network;
pub mod question;
mod quota;
mod reserved_port;
mod shutdown;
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
pub use connection::{CloseReason, ConnectionContext, serve};
pub use credits::{Charge, Credits};
pub use error::NetError;
pub use limits::ConnectionLimits;
pub use login::LoggingIn;
pub use network::{Connecting, Network, SystemNetwork};
pub use quota::ListenerLimits;
pub use quota::{Admission, ConnectionQuota, ConnectionSlot, QuotaLimits};
pub use reserved_port::ReservedPort;
pub use shutdown::Shutdown;
pub use transport::{Stream, Transport};
pub use turn::in_turns;
pub use waiting_bytes::WaitingBytes;

/// A boxed future that stays on its thread.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Who answers the frames of one connection.
///
/// A frame for which [`may_pipeline`](Service::may_pipeline) says no is given to
/// [`call`](Service::call) only when everything before it has been answered; those for which it
/// says yes may be in flight together. So requests take effect in the order in which they came, as
/// with Kafka, which reads the next one only after the answer.
pub trait Service: 'static {
    /// Whether the frame may be begun while earlier ones of its kind are still in flight.
    fn may_pipeline(&self, frame: &[u8]) -> bool;

    /// Whether a request that waits changes nothing and may be forgotten when the broker stops: a
    /// long poll, which would hold the stop up.
    fn may_abandon(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Another request has come that is not begun before those in flight are answered. Said again whenever
    /// the connection wakes while that is so.
    fn note_another(&self) {}

    /// Whether nobody waits for the answer any more once the client has stopped sending. Clients of
    /// Kafka may do that and still read what they asked for.
    fn ends_with_client(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Where the time until the frame is answered is counted.
    fn times(&self, _frame: &[u8]) -> Option<RequestTimes> {
        None
    }

    /// How the client calls itself, for people.
    fn client(&self) -> String {
        String::new()
    }

    /// The largest frame that is taken at this moment, where that is less than the connection's limit.
    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Whether the client has yet to say who it is, for which it has [`ConnectionLimits::login`].
    fn awaits_login(&self) -> bool {
        false
    }

    /// Begins to answer a frame (without its size). The future is polled once before the next
    /// frame is looked at, so what it does before its first wait is done in order. It is dropped
    /// unfinished if the connection breaks.
    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply>;
}

/// What becomes of a request.
#[derive(Debug)]
pub enum Reply {
    /// An answer.
    Respond(Response),
    /// No answer: a produce with acks=0.
    Silent,
    /// The connection is closed once earlier answers are written; the reason is logged.
    Close(String),
    /// The same after this answer.
    RespondAndClose(Response, String),
}
