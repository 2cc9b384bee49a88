//! Routes a request frame to its handler: parses the header, finds the row in the API table, checks
//! the version and applies quotas.
//!
//! Each connection has a [`Dispatcher`], which receives every frame from `net`. Invariant: a
//! malformed or unsupported request has no effect and closes the connection. The exception is an
//! unsupported version of ApiVersions, which gets a response (KIP-511).

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::api_versions;
use super::descriptions;
use super::faults::ConnectionFaults;
use super::fetch_session::MovedSession;
use super::gateway::Gateway;
use super::handler::{Row, refused, respond};
use super::node_report;
use super::node_status;
use super::request_context::RequestContext;
use super::security::impersonation;
use super::table;
use super::throttling;
use crate::connection::Connection;
use milena_net::connector::{NODE_REPORT, NODE_STATUS, SCHEMA_LOG, SCHEMA_REGISTRY};
use milena_net::{LocalBoxFuture, NodeIdentity, Peer, Reply, RequestMemory, Service};
use milena_quorum::node_request;
use milena_telemetry::request_metrics::RequestTimes;
use milena_wire::protocol::ELEMENT_BYTES;
use milena_wire::protocol::produce::ProduceRequest;
use milena_wire::protocol::{
    RequestHead, STRING_BYTES_MAX, api_key, count_elements, parse_request,
};

/// The requests whose response grows only with their own elements, and which clients need in order
/// to keep working. Fetched records stay in their files when memory is scarce.
const PROPORTIONAL_REQUESTS: &[i16] = &[
    api_key::FETCH,
    api_key::SHARE_FETCH,
    api_key::SHARE_ACKNOWLEDGE,
    api_key::LIST_OFFSETS,
    api_key::OFFSET_COMMIT,
    api_key::FIND_COORDINATOR,
    api_key::HEARTBEAT,
    api_key::CONSUMER_GROUP_HEARTBEAT,
    api_key::SHARE_GROUP_HEARTBEAT,
    api_key::STREAMS_GROUP_HEARTBEAT,
    api_key::LEAVE_GROUP,
    api_key::API_VERSIONS,
    api_key::INIT_PRODUCER_ID,
    api_key::ADD_PARTITIONS_TO_TXN,
    api_key::ADD_OFFSETS_TO_TXN,
    api_key::TXN_OFFSET_COMMIT,
    api_key::END_TXN,
];
/// The number of elements up to which the response of such a request counts as small.
const SMALL_RESPONSE_ELEMENTS_MAX: usize = 64;

/// Serves the requests of one connection.
pub struct Dispatcher {
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
    /// Replaces `connection` once a node has switched to the principal of one of its clients.
    impersonated: OnceCell<Rc<Connection>>,
    /// The node that the peer says it is.
    claimed: Cell<Option<NodeIdentity>>,
    /// Present only in test brokers.
    faults: Option<ConnectionFaults>,
}

/// The state of a [`Dispatcher`] on its way to another data thread.
pub struct MovedDispatcher {
    /// The index of that thread.
    pub destination: usize,
    connection: Connection,
    impersonated: Option<Connection>,
    claimed: Cell<Option<NodeIdentity>>,
    faults: Option<ConnectionFaults>,
    session: Option<MovedSession>,
}

impl MovedDispatcher {
    /// Continues with the gateway of the current thread.
    pub fn resume(self, gateway: Rc<Gateway>) -> Dispatcher {
        let data = &gateway.data;
        if let Some(session) = self.session {
            data.sessions.borrow_mut().adopt(session, data.clock.now());
        }
        let impersonated = self.impersonated.map(|it| OnceCell::from(Rc::new(it)));
        Dispatcher {
            gateway,
            connection: Rc::new(self.connection),
            impersonated: impersonated.unwrap_or_default(),
            claimed: self.claimed,
            faults: self.faults,
        }
    }
}

impl Dispatcher {
    pub fn new(gateway: Rc<Gateway>, connection: impl Into<Rc<Connection>>) -> Dispatcher {
        Dispatcher {
            gateway,
            connection: connection.into(),
            impersonated: OnceCell::new(),
            claimed: Cell::new(None),
            faults: None,
        }
    }

    /// Subjects the connection to a test's faults.
    pub fn with_faults(mut self, faults: Option<ConnectionFaults>) -> Dispatcher {
        self.faults = faults;
        self
    }

    /// Separates the connection's state from this thread. No request may be in flight.
    pub fn suspend(self) -> MovedDispatcher {
        let data = &self.gateway.data;
        let destination = self.current().affinity.borrow_mut().destination.take();
        let session = data
            .sessions
            .borrow_mut()
            .take(self.current().fetch_session.get());
        MovedDispatcher {
            destination: destination.unwrap_or(data.thread),
            connection: Rc::unwrap_or_clone(self.connection),
            impersonated: self.impersonated.into_inner().map(Rc::unwrap_or_clone),
            claimed: self.claimed,
            faults: self.faults,
            session,
        }
    }

    fn is_isolated(&self) -> bool {
        self.faults
            .as_ref()
            .is_some_and(ConnectionFaults::is_isolated)
    }

    /// The state of the connection, ignoring impersonation.
    pub fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    /// The connection state that requests run under.
    fn current(&self) -> &Rc<Connection> {
        self.impersonated.get().unwrap_or(&self.connection)
    }

    /// The context of a node request, which has no client id and no quotas.
    fn node_context(&self, request: &'static str) -> RequestContext {
        RequestContext {
            connection: Rc::clone(self.current()),
            client_id: None,
            request,
            authorization: self.gateway.authorization.clone(),
            quotas: None,
        }
    }

    fn impersonate(&self, frame: Bytes) -> Reply {
        let head = match parse_request(frame) {
            Ok(head) => head,
            Err(error) => return refused(&error),
        };
        let context = self.node_context("Impersonate");
        let result = impersonation::accept(&context, &head.body).map(|connection| {
            self.impersonated.get_or_init(|| Rc::new(connection));
            Vec::new()
        });
        node_request::respond(head.correlation_id, result)
    }

    fn is_throttled(&self) -> bool {
        let clock = self.gateway.data.clock;
        self.current().throttle.is_throttled(|| clock.now())
    }

    /// Whether a request waits even if the memory for waiting requests is full. A Fetch responds
    /// immediately instead.
    fn must_wait(&self, frame: &[u8]) -> bool {
        let waits = matches!(
            key_of(frame),
            Some(api_key::SHARE_FETCH | api_key::JOIN_GROUP | api_key::SYNC_GROUP)
        );
        waits || self.is_throttled() || self.is_isolated()
    }
}

type OwnHandler = fn(&Rc<Gateway>, &RequestContext, RequestHead) -> LocalBoxFuture<'static, Reply>;

/// Milena's own requests on a broker listener, with their names for the authorizer's log.
const OWN_REQUESTS: [((i16, i16), &str, OwnHandler); 4] = [
    (NODE_REPORT, "NodeReport", node_report::serve),
    (SCHEMA_LOG, "NodeReport", node_report::serve),
    (NODE_STATUS, "NodeStatus", node_status::serve),
    (
        SCHEMA_REGISTRY,
        "SchemaRegistry",
        crate::schema_registry::serve,
    ),
];

impl Service for Dispatcher {
    /// Only Produce and WriteShareGroupState are pipelined: their records are appended immediately,
    /// although the response comes later. Nothing is pipelined while the connection is throttled.
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        let appends = matches!(
            key_of(frame),
            Some(api_key::PRODUCE | api_key::WRITE_SHARE_GROUP_STATE)
        );
        appends && !self.pauses_reading() && !self.is_throttled() && !self.is_isolated()
    }

    fn pauses_reading(&self) -> bool {
        self.current().is_validating.get()
    }

    fn throttle_time(&self) -> Duration {
        let end = self.current().throttle.throttled_until.get();
        self.gateway.data.clock.until(end)
    }

    fn wants_to_move(&self) -> bool {
        self.current().affinity.borrow().destination.is_some()
    }

    /// A claim is checked again with each request, because the metadata may not have the node's
    /// registration yet.
    fn peer(&self, frame: &[u8]) -> Peer {
        let Some(claimed) = NodeIdentity::claimed_by(frame).or(self.claimed.get()) else {
            return Peer::Client;
        };
        self.claimed.set(Some(claimed));
        let image = self.gateway.image.load();
        let registered = image.brokers.get(&claimed.id);
        if registered.is_none_or(|broker| broker.incarnation != claimed.incarnation) {
            return Peer::UnknownNode;
        }
        self.connection.note_node();
        Peer::Node
    }

    /// A request that is going to be rejected needs no memory.
    fn memory(&self, frame: &Bytes) -> RequestMemory {
        let elements_max = self.gateway.data.limits.request_elements_max;
        let head = parse_request(frame.clone());
        let elements = head.and_then(|it| count_elements(it.api_key, it.api_version, &it.body));
        let elements = elements.ok().filter(|count| *count <= elements_max);
        let elements = elements.unwrap_or(0);
        let is_proportional = key_of(frame).is_some_and(|key| PROPORTIONAL_REQUESTS.contains(&key));
        RequestMemory {
            working_bytes: elements * ELEMENT_BYTES,
            has_small_response: is_proportional && elements <= SMALL_RESPONSE_ELEMENTS_MAX,
            drops_frame: key_of(frame) == Some(api_key::PRODUCE),
        }
    }

    /// Fetches, JoinGroup and SyncGroup may wait for minutes, and a disconnected client retries them.
    /// The group keeps the member until its session times out, as after any lost connection. A
    /// request on a throttled connection has not started yet.
    fn may_abandon(&self, frame: &[u8]) -> bool {
        key_of(frame) == Some(api_key::FETCH) || self.must_wait(frame)
    }

    fn is_waiting(&self) -> bool {
        self.current().is_waiting.get()
    }

    /// A waiting ShareFetch would keep the share session open, and acquire records for a client
    /// that is gone.
    fn ends_with_client(&self, frame: &[u8]) -> bool {
        key_of(frame) == Some(api_key::SHARE_FETCH)
    }

    /// Only a Produce request with `acks=0` does.
    fn outlasts_client(&self, frame: &Bytes) -> bool {
        key_of(frame) == Some(api_key::PRODUCE)
            && self.is_throttled()
            && parse_request(frame.clone())
                .and_then(|head| ProduceRequest::decode_acks(&head.body, head.api_version))
                .is_ok_and(|acks| acks == 0)
    }

    fn on_request_blocked(&self) {
        self.current().on_request_blocked();
    }

    /// Requests on a throttled connection are not timed, because the delay would distort the
    /// latency.
    fn times(&self, frame: &[u8]) -> Option<RequestTimes> {
        if self.is_throttled() {
            return None;
        }
        let follows = self.current().follows();
        self.gateway.request_times.of(key_of(frame)?, follows)
    }

    fn client(&self) -> String {
        self.current().client_id()
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        self.current().is_waiting.set(self.must_wait(&frame));
        if impersonation::is_request(&frame) {
            return Box::pin(std::future::ready(self.impersonate(frame)));
        }
        if let Some((_, name, serve)) = OWN_REQUESTS
            .iter()
            .find(|(it, ..)| node_request::is_frame_of(*it, &frame))
        {
            return match parse_request(frame) {
                Ok(head) => serve(&self.gateway, &self.node_context(name), head),
                Err(error) => Box::pin(std::future::ready(refused(&error))),
            };
        }
        let gateway = Rc::clone(&self.gateway);
        let connection = Rc::clone(self.current());
        match &self.faults {
            Some(faults) => {
                let image = self.gateway.image.load_full();
                faults.serve(frame, image, Rc::clone(&connection), |frame| {
                    dispatch(gateway, connection, frame)
                })
            }
            None => dispatch(gateway, connection, frame),
        }
    }
}

fn key_of(frame: &[u8]) -> Option<i16> {
    frame.first_chunk().map(|key| i16::from_be_bytes(*key))
}

/// Handles one frame, given without its size prefix.
///
/// A Produce request has sent its batches to the partitions when this returns, before the future is
/// polled, or else it suspends pipelining until then. Requests therefore take effect in order.
pub fn dispatch(
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
    frame: Bytes,
) -> LocalBoxFuture<'static, Reply> {
    let found = find_row(frame, gateway.config.has_two_phase_commit).and_then(|(row, head)| {
        if !connection.is_node() {
            check_size(row, &head, gateway.data.limits.request_elements_max)?;
        }
        Ok((row, head))
    });
    match found {
        Ok((row, head)) => {
            let client_id = head.client_id.as_deref().unwrap_or_default();
            connection.note_client(client_id);
            let image = gateway.image.load();
            let clock = gateway.data.clock;
            let quotas = match row.key {
                // Never throttled: coordinators send it, and `read_committed` consumers wait for
                // it.
                api_key::WRITE_TXN_MARKERS => None,
                _ if connection.is_node() => None,
                _ => {
                    let user = &connection.principal().name;
                    gateway
                        .quotas
                        .of(&image, &connection.throttle, user, client_id, clock)
                }
            };
            drop(image);
            let context = RequestContext {
                connection,
                client_id: head.client_id.clone(),
                request: row.name,
                authorization: gateway.authorization.clone(),
                quotas,
            };
            match context.quotas {
                Some(_) => throttling::serve(row, gateway, context, head),
                None => descriptions::serve(row, gateway, context, head),
            }
        }
        Err(outcome) => Box::pin(std::future::ready(outcome)),
    }
}

fn find_row(
    frame: Bytes,
    has_two_phase_commit: bool,
) -> Result<(&'static Row, RequestHead), Reply> {
    let head = parse_request(frame).map_err(|error| refused(&error))?;
    if head.api_key == node_request::NODE_REQUEST {
        return Err(node_request::unsupported(head.correlation_id));
    }
    let Some(row) = table::find(head.api_key) else {
        let why = format!("API key {} is not supported", head.api_key);
        return Err(Reply::Close(why));
    };
    check_version(row, row.max_with(has_two_phase_commit), &head)?;
    Ok((row, head))
}

/// Rejects a request with a string that is too long, or with too many array elements in total.
pub(super) fn check_size(row: &Row, head: &RequestHead, elements_max: usize) -> Result<(), Reply> {
    // An element takes at least one byte.
    if head.body.len() <= elements_max.min(STRING_BYTES_MAX) {
        return Ok(());
    }
    match count_elements(head.api_key, head.api_version, &head.body) {
        Ok(count) if count <= elements_max => Ok(()),
        Ok(count) => Err(Reply::Close(format!(
            "{} has {count} array elements, and this broker's memory allows {elements_max}; split the request",
            row.name
        ))),
        Err(error) => Err(Reply::Close(format!("{}: {error}", row.name))),
    }
}

/// Rejects a request version outside `row.min..=max`.
pub(super) fn check_version(row: &Row, max: i16, head: &RequestHead) -> Result<(), Reply> {
    let version = head.api_version;
    if (row.min..=max).contains(&version) {
        return Ok(());
    }
    if head.api_key == api_key::API_VERSIONS {
        let response = api_versions::unsupported_version();
        return Err(respond(head.correlation_id, 0, &response));
    }
    Err(Reply::Close(format!(
        "version {version} of {} is not supported; the supported versions are {} to {}",
        row.name, row.min, max
    )))
}
