//! The client side of a connection: one long-lived connection per peer and purpose.
//!
//! A [`Connector`] connects over its [`Network`] when the first request is sent. Requests are
//! pipelined in call order, in the highest version that both sides support. A broken connection is
//! re-established with exponential backoff. Requests are never retried: [`CallError`] distinguishes
//! a request that was not sent from one whose outcome is unknown, and the caller decides.
//!
//! ```no_run
//! # use std::sync::Arc;
//! # use milena_net::SystemNetwork;
//! # use milena_net::connector::{CallError, Connector, ConnectorOptions};
//! # use milena_wire::protocol::messages::MetadataRequest;
//! # async fn ask() -> Result<(), CallError> {
//! let (network, options) = (Arc::new(SystemNetwork), ConnectorOptions::default());
//! let random = Arc::new(|| [7; 16]);
//! let connector = Connector::start(network, "broker-2", 9092, options, random);
//! let answer = connector.send(MetadataRequest::default()).await?;
//! # drop(answer);
//! # Ok(())
//! # }
//! ```
//!
//! `calls` tracks the requests, `connection` does the I/O of one connection, `versions`
//! negotiates API versions, `backoff` delays reconnects, and `task` drives them all.
//! Invariants: every call completes by its deadline, and queued and in-flight requests are bounded
//! by [`ConnectorOptions`].

mod backoff;
mod calls;
mod connection;
mod peer_check;
mod task;
#[cfg(test)]
mod tests;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use self::calls::Call;
pub use self::peer_check::PeerCheck;
use self::task::{Peer, Task};
pub use self::versions::{NODE_REPORT, NODE_STATUS, SCHEMA_LOG, SCHEMA_REGISTRY};
use super::network::Network;
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{ProtocolError, decode_body, encode_request_body, supported_versions};

/// Part of the reason with which all calls of a connection fail when a response exceeds its limit.
pub const OVERSIZED_RESPONSE: &str = "invalid response size";

/// The minimum charge of a request against the limit on queued bytes. It also bounds the number of
/// requests.
const CALL_BYTES_MIN: usize = 16 * 1024;

/// An injected source of random bytes.
pub type Random = Arc<dyn Fn() -> [u8; 16] + Send + Sync>;

/// The timeouts and limits of a connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// The client id in every request header.
    pub client_id: String,
    /// The timeout for connecting, including the ApiVersions exchange:
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout: Duration,
    /// The default timeout of a request: `request.timeout.ms`.
    pub request_timeout: Duration,
    /// The connection is closed if the peer makes no progress for this long while a response is
    /// overdue or partially received, or while a request is partially written.
    pub stall: Duration,
    /// An unused connection is closed after this time: `connections.max.idle.ms`.
    pub idle: Duration,
    /// The delay after the first failed connection attempt: `reconnect.backoff.ms`.
    pub backoff: Duration,
    /// The maximum delay between connection attempts: `reconnect.backoff.max.ms`.
    pub backoff_max: Duration,
    /// The maximum number of requests in flight: `max.in.flight.requests.per.connection`.
    pub requests_in_flight_max: usize,
    /// The maximum total size of queued and in-flight requests. Each counts as at least 16 KiB. A
    /// request that exceeds the limit fails immediately.
    pub request_bytes_max: usize,
    /// The maximum size of a response.
    pub response_bytes_max: usize,
}

impl Default for ConnectorOptions {
    fn default() -> ConnectorOptions {
        ConnectorOptions {
            client_id: "milena".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            stall: Duration::from_secs(5),
            idle: Duration::from_secs(540),
            backoff: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            requests_in_flight_max: 5,
            request_bytes_max: 16 * 1024 * 1024,
            response_bytes_max: 100 * 1024 * 1024,
        }
    }
}

/// Why a request returned no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request did not reach the peer and never will, so it is safe to retry.
    #[error("the request was not sent: {0}")]
    NotSent(String),
    /// The request may have taken effect, or may still do so.
    #[error("the request was sent, but its outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// The two sides have no version of this API in common. The request was not sent.
    #[error("the peer supports no compatible version of API key {api_key} (UNSUPPORTED_VERSION)")]
    UnsupportedVersion {
        /// The API key of the request.
        api_key: i16,
    },
    /// The negotiated version cannot represent a field of the request. The request was not sent.
    #[error(transparent)]
    Unencodable(ProtocolError),
}

/// A request whose body the caller encodes. Used for large bodies and for Milena's own APIs.
pub struct EncodedRequest {
    /// The API key of the request.
    pub api_key: i16,
    /// The lowest and highest version that the caller supports.
    pub versions: (i16, i16),
    /// The approximate size of the body.
    pub bytes: usize,
    /// Encodes the body in the negotiated version, as chunks that are written without copying. It
    /// is called on the connector's thread once the connection is established.
    pub body: Box<dyn FnOnce(i16) -> Result<Vec<Bytes>, ProtocolError> + Send>,
}

/// The undecoded response to an [`EncodedRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedResponse {
    /// The negotiated version of the request and the response.
    pub version: i16,
    /// The response without its header.
    pub body: Bytes,
}

/// A handle for sending requests to one peer. Clones may be used on any thread and share the
/// connection, which closes when the last clone is dropped.
#[derive(Clone)]
pub struct Connector {
    calls: mpsc::UnboundedSender<Call>,
    /// The remaining capacity for queued and in-flight requests, in bytes.
    room: Arc<Semaphore>,
    request_timeout: Duration,
}

impl Connector {
    /// Spawns a connector on the current thread, which must be an arbiter or run a `LocalSet`. It
    /// connects when the first request is sent.
    pub fn start(
        network: Arc<dyn Network>,
        host: &str,
        port: u16,
        options: ConnectorOptions,
        random: Random,
    ) -> Connector {
        Connector::spawn(network, (host, port), None, options, random)
    }

    /// Like [`start`](Connector::start), for connections between nodes: a connection that reaches
    /// another node than the expected one is closed, and the name is resolved again.
    pub fn start_checked(
        network: Arc<dyn Network>,
        address: (&str, u16),
        check: PeerCheck,
        options: ConnectorOptions,
        random: Random,
    ) -> Connector {
        Connector::spawn(network, address, Some(check), options, random)
    }

    fn spawn(
        network: Arc<dyn Network>,
        (host, port): (&str, u16),
        check: Option<PeerCheck>,
        options: ConnectorOptions,
        random: Random,
    ) -> Connector {
        let (calls, incoming) = mpsc::unbounded_channel();
        let room = options.request_bytes_max.min(Semaphore::MAX_PERMITS);
        let connector = Connector {
            calls,
            room: Arc::new(Semaphore::new(room)),
            request_timeout: options.request_timeout,
        };
        let peer = Peer {
            network,
            host: host.to_owned(),
            port,
            check,
            options,
        };
        tokio::task::spawn_local(Task::new(peer, incoming, random).run());
        connector
    }

    /// Sends a request and returns its decoded response, which is limited to 8 MiB.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn send<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        self.send_within(request, self.request_timeout).await
    }

    /// Like [`send`](Connector::send), with an explicit timeout that starts now.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn send_within<R>(
        &self,
        request: R,
        timeout: Duration,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let response = self.send_encoded(encoded(request), timeout).await?;
        decode_body(response.body, response.version)
            .map_err(|error| CallError::OutcomeUnknown(error.to_string()))
    }

    /// Sends a request whose body the caller encodes, and returns the undecoded response. The
    /// request is queued by this call, before the future is first polled.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn send_encoded(
        &self,
        request: EncodedRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<EncodedResponse, CallError>> + Send + use<> {
        self.call(request, timeout, true)
    }

    /// Sends a request that has no response (Produce with acks=0). The future completes with an
    /// empty body once the request is written.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn send_one_way(
        &self,
        request: EncodedRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<EncodedResponse, CallError>> + Send + use<> {
        self.call(request, timeout, false)
    }

    fn call(
        &self,
        request: EncodedRequest,
        timeout: Duration,
        expects_response: bool,
    ) -> impl Future<Output = Result<EncodedResponse, CallError>> + Send + use<> {
        let begun = self.begin(request, timeout, expects_response);
        async {
            let stopped = |_| CallError::OutcomeUnknown("the connector has stopped".to_owned());
            begun?.await.map_err(stopped)?
        }
    }

    fn begin(
        &self,
        request: EncodedRequest,
        timeout: Duration,
        expects_response: bool,
    ) -> Result<oneshot::Receiver<Result<EncodedResponse, CallError>>, CallError> {
        let not_sent = |reason: &str| CallError::NotSent(reason.to_owned());
        let bytes = u32::try_from(request.bytes.max(CALL_BYTES_MIN))
            .map_err(|_| not_sent("it is too large"))?;
        let room = Arc::clone(&self.room)
            .try_acquire_many_owned(bytes)
            .map_err(|_| not_sent("the send queue for this peer is full"))?;
        let (completion, response) = oneshot::channel();
        let now = Instant::now();
        let call = Call {
            request,
            expects_response,
            deadline: now.checked_add(timeout).unwrap_or(now),
            completion,
            room,
        };
        self.calls
            .send(call)
            .map_err(|_| not_sent("the connector has stopped"))?;
        Ok(response)
    }
}

fn encoded<R: Request + Send + 'static>(request: R) -> EncodedRequest {
    let api_key = R::API_KEY.value();
    EncodedRequest {
        api_key,
        versions: supported_versions(api_key).unwrap_or_default(),
        bytes: request.retained_size().heap_bytes(),
        body: Box::new(move |version| Ok(vec![encode_request_body(&request, version)?])),
    }
}
