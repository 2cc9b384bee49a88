//! Applies the injected faults to the requests of one client connection.

use std::cell::OnceCell;
use std::future::ready;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;

use super::single_topic::{self, Topic};
use super::{NodeFaults, error_responses};
use crate::connection::Connection;
use milena_metadata::Image;
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::ErrorCode;
use milena_wire::protocol::produce::ProduceRequest;
use milena_wire::protocol::{RequestHead, api_key, parse_request};

/// The faults of one accepted connection.
#[derive(Debug)]
pub struct ConnectionFaults {
    node: NodeFaults,
    /// The source and the destination address.
    addresses: (SocketAddr, SocketAddr),
    /// Determined at the first request, by when a node has registered its connection.
    is_client: OnceCell<bool>,
}

impl ConnectionFaults {
    /// Creates the faults of a connection from `peer` to the `local` address of `node`.
    pub fn new(node: NodeFaults, peer: SocketAddr, local: SocketAddr) -> ConnectionFaults {
        ConnectionFaults {
            node,
            addresses: (peer, local),
            is_client: OnceCell::new(),
        }
    }

    fn is_client(&self) -> bool {
        *self.is_client.get_or_init(|| {
            let state = self.node.faults.0.borrow();
            !state.node_connections.contains(&self.addresses)
        })
    }

    /// Returns whether a new request would wait for the end of an isolation.
    pub(crate) fn is_isolated(&self) -> bool {
        self.is_client() && self.node.faults.is_isolated(self.node.node)
    }

    /// Passes a request to `handle`, unless a fault prevents that. Without an isolation, `handle`
    /// is called before this returns, so that pipelined requests keep their order.
    pub(crate) fn serve(
        &self,
        frame: Bytes,
        image: Arc<Image>,
        connection: Rc<Connection>,
        handle: impl FnOnce(Bytes) -> LocalBoxFuture<'static, Reply> + 'static,
    ) -> LocalBoxFuture<'static, Reply> {
        if !self.is_client() {
            return handle(frame);
        }
        let node = self.node.clone();
        let reply = if self.is_isolated() {
            let node = node.clone();
            Box::pin(async move {
                node.reachable(None).await;
                handle_or_fail(&node, &image, &connection, frame, Vec::new(), handle).await
            })
        } else {
            handle_or_fail(&node, &image, &connection, frame, Vec::new(), handle)
        };
        Box::pin(async move {
            let reply = reply.await;
            node.delay().await;
            node.reachable(None).await;
            reply
        })
    }
}

/// As after a real error, later batches must not overtake those of a failed Produce request.
fn note_rejected_batches(connection: &Connection, head: &RequestHead, error: ErrorCode) {
    if head.api_key == api_key::PRODUCE
        && let Ok(request) = ProduceRequest::decode(head.body.clone(), head.api_version)
    {
        let mut pipeline = connection.pipeline.borrow_mut();
        pipeline.reject(head.correlation_id, &request, error);
    }
}

/// `failed_topics` have already failed in this request, which may have further failures.
fn handle_or_fail(
    node: &NodeFaults,
    image: &Image,
    connection: &Connection,
    frame: Bytes,
    mut failed_topics: Vec<String>,
    handle: impl FnOnce(Bytes) -> LocalBoxFuture<'static, Reply>,
) -> LocalBoxFuture<'static, Reply> {
    let will_fail = |key| {
        node.faults
            .0
            .borrow()
            .failures_of(node.node, key)
            .next()
            .is_some()
    };
    let head = parse_request(frame.clone()).ok();
    let Some(head) = head.filter(|head| will_fail(head.api_key)) else {
        return handle(frame);
    };
    if let Some(reply) = error_responses::end_fetch_session(&head) {
        return Box::pin(ready(reply));
    }
    let mut divided = None;
    let names = |name: &str| {
        if failed_topics.iter().any(|failed| failed == name) {
            return false;
        }
        let id = image.topic(name).map(|topic| topic.id);
        let topic = Topic {
            name: name.to_owned(),
            id,
        };
        divided = single_topic::divide(&head, &topic).map(|parts| (topic, parts));
        divided.is_some()
    };
    let Some(failure) = node.faults.take_failure(node.node, head.api_key, names) else {
        return handle(frame);
    };
    // Closing the connection fails all topics of the request.
    let divided = divided.filter(|_| failure.error != ErrorCode::NetworkException);
    let failing = divided.as_ref().map_or(&head, |(_, parts)| &parts.own);
    if !failure.is_applied {
        note_rejected_batches(connection, failing, failure.error);
    }
    let failed = match failure.error {
        ErrorCode::NetworkException => error_responses::close(),
        error => error_responses::reply(failing.clone(), error),
    };
    let others = divided.and_then(|(topic, parts)| Some((topic, parts.others?)));
    let (topic, others) = others.unzip();
    let served = failure
        .is_applied
        .then_some(frame)
        .or(others)
        .map(|rest| match &topic {
            Some(topic) => {
                failed_topics.push(topic.name.clone());
                handle_or_fail(node, image, connection, rest, failed_topics, handle)
            }
            None => handle(rest),
        });
    Box::pin(async move {
        let Some(served) = served else {
            return failed;
        };
        match (served.await, topic) {
            (served, Some(topic)) => single_topic::merge(&head, &topic, served, failed),
            (_, None) => failed,
        }
    })
}
