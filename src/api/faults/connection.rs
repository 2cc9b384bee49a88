//! Applies the injected faults to the requests of one client connection.

use std::cell::OnceCell;
use std::future::ready;
use std::net::SocketAddr;

use bytes::Bytes;

use super::{NodeFaults, error_responses};
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::ErrorCode;
use milena_wire::protocol::parse_request;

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
                handle_or_fail(&node, frame, handle).await
            })
        } else {
            handle_or_fail(&node, frame, handle)
        };
        Box::pin(async move {
            let reply = reply.await;
            node.delay().await;
            node.reachable(None).await;
            reply
        })
    }
}

fn handle_or_fail(
    node: &NodeFaults,
    frame: Bytes,
    handle: impl FnOnce(Bytes) -> LocalBoxFuture<'static, Reply>,
) -> LocalBoxFuture<'static, Reply> {
    let will_fail = |key| node.faults.0.borrow().next_failure(node.node, key);
    let head = parse_request(frame.clone()).ok();
    let Some(head) = head.filter(|head| will_fail(head.api_key).is_some()) else {
        return handle(frame);
    };
    if let Some(reply) = error_responses::end_fetch_session(&head) {
        return Box::pin(ready(reply));
    }
    let Some(failure) = node.faults.take_failure(node.node, head.api_key) else {
        return handle(frame);
    };
    let reply = match failure.error {
        ErrorCode::NetworkException => error_responses::close(),
        error => error_responses::reply(head, error),
    };
    let applied = failure.is_applied.then(|| handle(frame));
    Box::pin(async move {
        if let Some(applied) = applied {
            applied.await;
        }
        reply
    })
}
