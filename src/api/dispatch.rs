//! From a frame to its outcome: head, row of the table, handler, answer.
//!
//! A connection has a [`Dispatcher`], which `net` hands every frame. Invariant: a frame that is not
//! understood changes nothing and closes the connection, with the one exception that an unknown
//! version of ApiVersions is answered (KIP-511).

use std::cell::OnceCell;
use std::rc::Rc;

use bytes::Bytes;

use super::api_versions;
use super::controller_listener;
use super::gateway::Gateway;
use super::impersonation;
use super::request_context::{Connection, RequestContext};
use super::table;
use super::throttling;
use milena_net::{LocalBoxFuture, Reply, Service};
use milena_telemetry::request_metrics::RequestTimes;
use milena_wire::protocol::messages::{Answer, Message};
use milena_wire::protocol::{
    ProtocolError, RequestHead, api_key, decode_body, encode_response, parse_request,
};

/// Serves the requests of one connection.
pub struct Dispatcher {
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
    /// Replaces `connection` once a node has switched to the principal of one of its clients.
    impersonated: OnceCell<Rc<Connection>>,
}

impl Dispatcher {
    /// A dispatcher for one connection.
    pub fn new(gateway: Rc<Gateway>, connection: impl Into<Rc<Connection>>) -> Dispatcher {
        Dispatcher {
            gateway,
            connection: connection.into(),
            impersonated: OnceCell::new(),
        }
    }

    /// What it knows of its connection.
    pub fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    /// The connection state that requests run under.
    fn current(&self) -> &Rc<Connection> {
        self.impersonated.get().unwrap_or(&self.connection)
    }

    fn impersonate(&self, frame: Bytes) -> Reply {
        let head = match parse_request(frame) {
            Ok(head) => head,
            Err(error) => return refused(&error),
        };
        let context = RequestContext {
            connection: Rc::clone(self.current()),
            client_id: None,
            request: "Impersonate",
            authorization: self.gateway.authorization.clone(),
            quotas: None,
        };
        let result = impersonation::accept(&context, &head.body).map(|connection| {
            self.impersonated.get_or_init(|| Rc::new(connection));
            Vec::new()
        });
        controller_listener::respond(head.correlation_id, result)
    }

    fn is_silent(&self) -> bool {
        let clock = self.gateway.data.clock;
        self.current().throttle.is_silent(|| clock.now())
    }
}

impl Service for Dispatcher {
    /// Produce alone may be taken while those before it are still being served: it is answered late
    /// and takes effect early. Not so while the connection is silent for a quota.
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        key_of(frame) == Some(api_key::PRODUCE) && !self.is_silent()
    }

    /// A fetch, a join and a sync may wait for minutes; who is cut off asks another broker, or this
    /// one again. The group keeps the member until its session ends, as after any lost connection.
    /// What came while the connection is silent for a quota was not begun.
    fn may_abandon(&self, frame: &[u8]) -> bool {
        let waits = matches!(
            key_of(frame),
            Some(api_key::FETCH | api_key::JOIN_GROUP | api_key::SYNC_GROUP)
        );
        waits || self.is_silent()
    }

    fn note_another(&self) {
        self.current().note_another();
    }

    /// The time in which a connection is silent for a quota is no request's.
    fn times(&self, frame: &[u8]) -> Option<RequestTimes> {
        if self.is_silent() {
            return None;
        }
        let follows = self.current().follows();
        self.gateway.request_times.of(key_of(frame)?, follows)
    }

    fn client(&self) -> String {
        self.current().client_id()
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        if impersonation::is_request(&frame) {
            return Box::pin(std::future::ready(self.impersonate(frame)));
        }
        let gateway = Rc::clone(&self.gateway);
        let connection = Rc::clone(self.current());
        dispatch(gateway, connection, frame)
    }
}

fn key_of(frame: &[u8]) -> Option<i16> {
    frame.first_chunk().map(|key| i16::from_be_bytes(*key))
}

/// Serves one frame, without its size in front.
///
/// A Produce has its batches on their way when this returns, before the future is polled: that is
/// what lets several of one connection be under way and still take effect in their order.
pub fn dispatch(
    gateway: Rc<Gateway>,
    connection: Rc<Connection>,
    frame: Bytes,
) -> LocalBoxFuture<'static, Reply> {
    match find_row(frame, gateway.facts.has_two_phase_commit) {
        Ok((row, head)) => {
            let client_id = head.client_id.as_deref().unwrap_or_default();
            connection.note_client(client_id);
            let (image, clock) = (gateway.image.load(), gateway.data.clock);
            let quotas = match row.key {
                // Coordinators send them, and whoever reads waits for them.
                api_key::WRITE_TXN_MARKERS => None,
                _ => gateway.quotas.of(&image, &connection, client_id, clock),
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
                None => (row.serve)(gateway, context, head),
            }
        }
        Err(outcome) => Box::pin(std::future::ready(outcome)),
    }
}

fn find_row(
    frame: Bytes,
    has_two_phase_commit: bool,
) -> Result<(&'static table::Row, RequestHead), Reply> {
    let head = parse_request(frame).map_err(|error| refused(&error))?;
    if head.api_key == controller_listener::NODE_REQUEST {
        return Err(controller_listener::unsupported(head.correlation_id));
    }
    let Some(row) = table::find(head.api_key) else {
        let why = format!("request {} is not served", head.api_key);
        return Err(Reply::Close(why));
    };
    judge_version(row, row.max_with(has_two_phase_commit), &head)?;
    Ok((row, head))
}

/// Refuses a version that is not served.
pub(super) fn judge_version(row: &table::Row, max: i16, head: &RequestHead) -> Result<(), Reply> {
    let version = head.api_version;
    if (row.min..=max).contains(&version) {
        return Ok(());
    }
    if head.api_key == api_key::API_VERSIONS {
        let answer = api_versions::unsupported_version();
        return Err(respond(head.correlation_id, 0, &answer));
    }
    Err(Reply::Close(format!(
        "version {version} of {} is not served, only {} to {}",
        row.name, row.min, max
    )))
}

/// The body of a request, or the outcome of one that cannot be read.
pub fn decode<R: Message>(head: RequestHead) -> Result<R, Reply> {
    decode_body(head.body, head.api_version).map_err(|error| refused(&error))
}

/// The outcome of an answer. One that its version cannot express is a fault of ours, and the
/// client must not wait for it.
pub fn respond<A: Answer>(correlation_id: i32, version: i16, answer: &A) -> Reply {
    match encode_response(correlation_id, version, answer) {
        Ok(response) => Reply::Respond(response),
        Err(error) => refused(&error),
    }
}

fn refused(error: &ProtocolError) -> Reply {
    Reply::Close(error.to_string())
}
