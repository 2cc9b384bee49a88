//! Records the requests of a connection in the audit log.
//!
//! The broker that receives a request records it, because only it knows both the client and the
//! outcome. Invariant: the dispatch table compiles only if every request is [`Audited`].

mod changes;
mod classes;
mod own_requests;
mod security_changes;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde_json::{Map, Value, json};

pub(crate) use own_requests::PendingChange;

use crate::connection::Connection;
use crate::errors::refusal_code;
use crate::gateway::{Gateway, StaticConfig};
use crate::request_context::{Operation, Principal, RequestContext};
use milena_metadata::{Image, Refusal};
use milena_security::ResourceType;
use milena_telemetry::audit::{Event, EventType, Outcome, PendingEvent};
use milena_wire::model::{ErrorCode, truncate_utf8};
use milena_wire::protocol::messages::{RequestResponsePair, StrBytes, Uuid, model_uuid};

/// The maximum number of partitions or keys in one line. Further ones get further lines.
const ELEMENTS_MAX: usize = 100;
/// The number of topics after which a connection's reads and writes are recorded again.
const ACCESSED_MAX: usize = 1_000;
/// The length of the longest valid topic name.
const TOPIC_BYTES_MAX: usize = 249;
const CLUSTER: &str = "Cluster";

/// How a request appears in the audit log.
pub(crate) trait Audited: Clone + RequestResponsePair<Response: Default> {
    /// Whether the request can be a change.
    const CHANGES: bool = true;

    /// Whether this one is, for a request that ordinary clients send too.
    fn is_change(&self, _connection: &Connection) -> bool {
        true
    }

    /// Adds an event for each resource. It must omit all secrets.
    fn describe(&self, response: &Self::Response, to: &mut Recorder<'_>);
}

/// The error code and the message for one resource, or `None` if the response lacks it.
type Answer<'a> = Option<(i16, Option<&'a str>)>;

fn answer(code: i16, message: &Option<StrBytes>) -> (i16, Option<&str>) {
    (code, message.as_deref())
}

/// Collects the events of one request.
pub(crate) struct Recorder<'a> {
    context: &'a RequestContext,
    /// The metadata from before the request, unless the node has not started.
    before: Option<(Arc<Image>, &'a StaticConfig)>,
    event: Event,
    has_response: bool,
}

impl Recorder<'_> {
    fn add(&mut self, resource: impl ToString, details: Value, answer: Answer<'_>) {
        let answer = answer.filter(|_| self.has_response);
        let (code, message) = answer.unwrap_or((ErrorCode::UnknownServerError.code(), None));
        let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        self.event.conclude(code, message);
        if answer.is_none() {
            "there is no response for it".clone_into(&mut self.event.error);
        }
        self.event.resource = resource.to_string();
        self.event.details = details;
        self.context.connection.audit.record(&self.event);
    }

    /// Adds `details` with the `elements` as the object `field`. Neighbours with the same answer
    /// share a line.
    fn add_elements<'a>(
        &mut self,
        resource: &str,
        details: &Value,
        field: &str,
        elements: impl Iterator<Item = (String, Value, Answer<'a>)>,
    ) {
        let mut elements = elements.peekable();
        while let Some((key, value, answer)) = elements.next() {
            let mut object = Map::from_iter([(key, value)]);
            while object.len() < ELEMENTS_MAX
                && let Some((key, value, _)) = elements.next_if(|it| it.2 == answer)
            {
                object.insert(key, value);
            }
            let mut details = details.clone();
            details[field] = object.into();
            self.add(resource, details, answer);
            // The next line is not a repetition of this one.
            self.event.series.iter_mut().for_each(|it| it.push('+'));
        }
    }

    /// Returns the name of a topic that a message identifies by its name or its id.
    fn topic_name(&self, name: &str, id: Uuid) -> String {
        if !name.is_empty() {
            return name.to_owned();
        }
        let id = model_uuid(id);
        let known = self.before.as_ref().and_then(|it| it.0.topic_by_id(&id));
        known.map_or_else(|| id.to_string(), |it| it.name.to_string())
    }
}

/// A request that is recorded with its response, or with an unknown outcome if it is cancelled.
pub(crate) struct PendingRequest<'a, R: Audited>(Option<Box<(R, Recorder<'a>)>>);

impl<'a, R: Audited> PendingRequest<'a, R> {
    pub(crate) fn begin(
        request: &R,
        gateway: Option<&'a Gateway>,
        context: &'a RequestContext,
    ) -> Self {
        let connection = &context.connection;
        if !(R::CHANGES
            && request.is_change(connection)
            && connection.audit.wants(EventType::Change))
        {
            return PendingRequest(None);
        }
        let recorder = Recorder {
            context,
            before: gateway.map(|it| (it.image.load_full(), &*it.config)),
            event: of_request(EventType::Change, context),
            has_response: false,
        };
        PendingRequest(Some(Box::new((request.clone(), recorder))))
    }

    pub(crate) fn finish(mut self, response: &R::Response) {
        if let Some((request, mut recorder)) = self.0.take().map(|it| *it) {
            recorder.has_response = true;
            request.describe(response, &mut recorder);
        }
    }
}

impl<R: Audited> Drop for PendingRequest<'_, R> {
    fn drop(&mut self) {
        if let Some((request, recorder)) = self.0.as_deref_mut().filter(|_| R::CHANGES) {
            request.describe(&Default::default(), recorder);
        }
    }
}

fn of_connection(kind: EventType, connection: &Connection) -> Event {
    let node = connection.impersonator();
    Event {
        kind,
        principal: connection.principal().to_string(),
        address: connection.client_host.to_string(),
        listener: connection.listener.to_string(),
        client_id: connection.client_id(),
        via: node.map(|it| it.principal.to_string()).unwrap_or_default(),
        ..Event::default()
    }
}

fn of_request(kind: EventType, context: &RequestContext) -> Event {
    Event {
        request: context.request.trim_end_matches("Request").to_owned(),
        ..of_connection(kind, &context.connection)
    }
}

/// Begins a change of the cluster by one of Milena's own requests.
pub(crate) fn begin(context: &RequestContext, details: Value) -> PendingEvent {
    context.connection.audit.begin(Event {
        resource: CLUSTER.to_owned(),
        details,
        ..of_request(EventType::Change, context)
    })
}

/// Records the creation of a topic by a Metadata request. `result` is `None` after a timeout.
pub(crate) fn automatic_creation(
    context: &RequestContext,
    topic: &str,
    result: Option<Option<&Refusal>>,
) {
    let mut event = Event {
        resource: format!("Topic:{topic}"),
        details: json!({ "createdAutomatically": true }),
        // Clients retry it continually.
        series: (result != Some(None)).then(String::new),
        ..of_request(EventType::Change, context)
    };
    match result {
        None => event.conclude(ErrorCode::RequestTimedOut, None),
        Some(None) => event.conclude(ErrorCode::None, None),
        Some(Some(Refusal::TopicAlreadyExists(_))) => return,
        Some(Some(refusal)) => event.conclude(refusal_code(refusal), Some(&refusal.to_string())),
    }
    context.connection.audit.record(&event);
}

pub(crate) fn login(
    connection: &Connection,
    mechanism: &str,
    principal: Option<&Principal>,
    error: Option<&str>,
) {
    connection.audit.record(&Event {
        principal: principal.map(ToString::to_string).unwrap_or_default(),
        request: "Login".to_owned(),
        outcome: error.map_or(Outcome::Success, |_| Outcome::Failure),
        error: error.unwrap_or_default().to_owned(),
        details: json!({ "mechanism": mechanism }),
        ..of_connection(EventType::Login, connection)
    });
}

pub(crate) fn denial(
    context: &RequestContext,
    operation: Operation,
    (resource, name): (ResourceType, &str),
) {
    let log = &context.connection.audit;
    if log.wants(EventType::Denial) {
        log.record(&Event {
            operation: format!("{operation:?}"),
            resource: resource_name(resource, name),
            outcome: Outcome::Denied,
            ..of_request(EventType::Denial, context)
        });
    }
}

fn resource_name(resource: ResourceType, name: &str) -> String {
    match resource {
        ResourceType::Cluster => CLUSTER.to_owned(),
        _ => format!("{resource:?}:{name}"),
    }
}

/// Records the first authorized read or write of a topic on a connection.
pub(crate) fn access(context: &RequestContext, operation: Operation, topic: &str) {
    let connection = &context.connection;
    let (kind, requests) = match operation {
        Operation::Read => (EventType::Read, &["FetchRequest", "ShareFetchRequest"][..]),
        Operation::Write => (EventType::Write, &["ProduceRequest"][..]),
        _ => return,
    };
    if !connection.audit.wants(kind) || !requests.contains(&context.request) {
        return;
    }
    let mut known = connection.audited.borrow_mut();
    if known.len() >= ACCESSED_MAX {
        known.clear();
    }
    if known.insert((kind, truncate_utf8(topic, TOPIC_BYTES_MAX).into())) {
        connection.audit.record(&Event {
            resource: format!("Topic:{topic}"),
            outcome: Outcome::Success,
            ..of_request(kind, context)
        });
    }
}
