//! Connections to other brokers: one long-lived connection per peer and purpose.
//!
//! A [`Connector`] is made for an address and connects when the first request is sent, over whatever
//! [`Network`] it was given. Requests leave in the order in which they were sent, several at a time, in
//! the highest version that both ends know. When the connection breaks it is made again, after a pause
//! that grows with each failure; nothing is sent twice: whoever asked is told whether a request surely
//! had no effect, and decides.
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
//! Below it, [`calls`] decides who is told what, [`wire`] is one open connection, [`versions`] asks what
//! the peer knows, [`backoff`] when to try again, and [`task`] puts them together. Invariant: every call
//! ends by its deadline, and what waits or is in flight has limits ([`ConnectorOptions`]).

mod backoff;
mod calls;
mod peer_check;
mod task;
#[cfg(test)]
mod tests;
mod versions;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use self::calls::Call;
pub use self::peer_check::PeerCheck;
use self::task::{Peer, Task};
use super::network::Network;
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{ProtocolError, decode_body, encode_body, supported_versions};

/// What a request counts for at least among the bytes that may wait, so that their number has a limit,
/// too.
const CALL_BYTES_MIN: usize = 16 * 1024;

/// Random bytes, from wherever the broker takes its own.
pub type Random = Arc<dyn Fn() -> [u8; 16] + Send + Sync>;

/// The limits of a connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// How we call ourselves in every request.
    pub client_id: String,
    /// How long it may take until a peer is connected and has said what it knows,
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout: Duration,
    /// How long a request may take if nothing else is said, `request.timeout.ms`.
    pub request_timeout: Duration,
    /// How long a peer may move nothing while it owes an answer beyond its deadline, or is in the middle
    /// of one, or has a request to take; then the connection is given up.
    pub stall: Duration,
    /// How long a connection is kept that nobody uses, `connections.max.idle.ms`.
    pub idle: Duration,
    /// The pause after the first failure to connect, `reconnect.backoff.ms`.
    pub backoff: Duration,
    /// The longest pause, `reconnect.backoff.max.ms`.
    pub backoff_max: Duration,
    /// Requests sent and not answered, `max.in.flight.requests.per.connection`.
    pub requests_in_flight_max: usize,
    /// Bytes of requests that wait or are in flight; each counts for 16 KiB at least. One that finds no
    /// room fails at once.
    pub request_bytes_max: usize,
    /// The largest answer that is taken.
    pub answer_bytes_max: usize,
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
            answer_bytes_max: 100 * 1024 * 1024,
        }
    }
}

/// What became of a request that has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It had no effect and will have none: it may be sent again.
    #[error("the request was not sent: {0}")]
    NotSent(String),
    /// It may have taken effect, or may yet.
    #[error("the request was sent, and what became of it is unknown: {0}")]
    OutcomeUnknown(String),
    /// The peer knows the request in no version that we know, or not at all. It was not sent.
    #[error("the peer knows request {api_key} in no version that we know (UNSUPPORTED_VERSION)")]
    UnsupportedVersion {
        /// The request's number.
        api_key: i16,
    },
    /// The version that both know has no place for something the request says. It was not sent.
    #[error(transparent)]
    Unencodable(ProtocolError),
}

/// A request whose caller encodes the body, for what is large or is no message of Kafka's.
pub struct EncodedRequest {
    /// The request's number.
    pub api_key: i16,
    /// The lowest and the highest version that the caller can write and whose answer it can read.
    pub versions: (i16, i16),
    /// About how many bytes the body has.
    pub bytes: usize,
    /// Gives the body in a version, in pieces that are written without being copied. Called when the
    /// connection is there, on its thread.
    pub body: Box<dyn FnOnce(i16) -> Result<Vec<Bytes>, ProtocolError> + Send>,
}

/// The answer to an [`EncodedRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedAnswer {
    /// The version in which request and answer were written.
    pub version: i16,
    /// What follows the header.
    pub body: Bytes,
}

/// See the module. Clones share the connection, which ends when the last of them is dropped; they may be
/// used on any thread.
#[derive(Clone)]
pub struct Connector {
    calls: mpsc::UnboundedSender<Call>,
    /// Bytes of requests that may still come.
    room: Arc<Semaphore>,
    request_timeout: Duration,
}

impl Connector {
    /// A connector that lives on this thread, which must be an arbiter or run a `LocalSet`. Nothing is
    /// connected before the first request.
    pub fn start(
        network: Arc<dyn Network>,
        host: &str,
        port: u16,
        options: ConnectorOptions,
        random: Random,
    ) -> Connector {
        Connector::spawn(network, (host, port), None, options, random)
    }

    /// Like [`start`](Connector::start), for connections between nodes: a connection that reaches another node than the
    /// expected one is closed, and the name is resolved again.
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
        let (calls, to_come) = mpsc::unbounded_channel();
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
        tokio::task::spawn_local(Task::new(peer, to_come, random).run());
        connector
    }

    /// Sends a request and waits for its answer, which may have 8 MiB.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn send<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        self.send_within(request, self.request_timeout).await
    }

    /// As [`send`](Connector::send), with a time of its own from now until the answer.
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
        let answer = self.send_encoded(encoded(request), timeout).await?;
        decode_body(answer.body, answer.version)
            .map_err(|error| CallError::OutcomeUnknown(error.to_string()))
    }

    /// Sends a request whose body the caller encodes, and gives the answer as it came. It takes its place
    /// among the others at once, not when the answer is first waited for.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn send_encoded(
        &self,
        request: EncodedRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<EncodedAnswer, CallError>> + Send + use<> {
        self.call(request, timeout, true)
    }

    /// Sends a request to which there is no answer (a produce with acks=0), and gives an empty one when it
    /// has left.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn send_unanswered(
        &self,
        request: EncodedRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<EncodedAnswer, CallError>> + Send + use<> {
        self.call(request, timeout, false)
    }

    fn call(
        &self,
        request: EncodedRequest,
        timeout: Duration,
        is_answered: bool,
    ) -> impl Future<Output = Result<EncodedAnswer, CallError>> + Send + use<> {
        let begun = self.begin(request, timeout, is_answered);
        async {
            let stopped = |_| CallError::OutcomeUnknown("the connector has stopped".to_owned());
            begun?.await.map_err(stopped)?
        }
    }

    fn begin(
        &self,
        request: EncodedRequest,
        timeout: Duration,
        is_answered: bool,
    ) -> Result<oneshot::Receiver<Result<EncodedAnswer, CallError>>, CallError> {
        let not_sent = |reason: &str| CallError::NotSent(reason.to_owned());
        let bytes = u32::try_from(request.bytes.max(CALL_BYTES_MIN))
            .map_err(|_| not_sent("it is too large"))?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes);
        let room = room.map_err(|_| not_sent("too many requests wait for this peer"))?;
        let (told, answer) = oneshot::channel();
        let now = Instant::now();
        let call = Call {
            request,
            is_answered,
            deadline: now.checked_add(timeout).unwrap_or(now),
            told,
            room,
        };
        self.calls
            .send(call)
            .map_err(|_| not_sent("the connector has stopped"))?;
        Ok(answer)
    }
}

fn encoded<R: Request + Send + 'static>(request: R) -> EncodedRequest {
    let api_key = R::API_KEY.value();
    EncodedRequest {
        api_key,
        versions: supported_versions(api_key).unwrap_or_default(),
        bytes: request.retained_size().heap_bytes(),
        body: Box::new(move |version| Ok(vec![encode_body(&request, version)?])),
    }
}
