//! Serves a broker's monitoring report to the other brokers, for the web console and for Burrow's
//! routes.
//!
//! The request is a version of the node request, so a broker that does not know it returns
//! UNSUPPORTED_VERSION. Both bodies are opaque here. Invariant: the report is not filtered by ACLs,
//! so the request needs ClusterAction on the cluster.

use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_net::connector::NODE_REPORT;
use milena_net::{LocalBoxFuture, Reply};
use milena_quorum::node_request::respond;
pub use milena_quorum::node_request::{Refused, read_node_response};
use milena_wire::model::ErrorCode;
use milena_wire::protocol::RequestHead;

/// Whether this frame, without its size, is a report request.
pub(crate) fn is_request(frame: &[u8]) -> bool {
    let (key, version) = NODE_REPORT;
    let rest = frame.strip_prefix(&key.to_be_bytes());
    rest.is_some_and(|rest| rest.starts_with(&version.to_be_bytes()))
}

pub(crate) fn serve(
    gateway: &Gateway,
    context: &RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let id = head.correlation_id;
    let reject = |code, reason: &str| -> LocalBoxFuture<'static, Reply> {
        let reason = reason.to_owned();
        Box::pin(std::future::ready(respond(
            id,
            Err(Refused { code, reason }),
        )))
    };
    if !authorize(context, Operation::ClusterAction, Resource::Cluster) {
        let reason = "the request needs ClusterAction on the cluster";
        return reject(ErrorCode::ClusterAuthorizationFailed, reason);
    }
    let Some(source) = &gateway.reports else {
        return reject(ErrorCode::UnsupportedVersion, "the broker has no reports");
    };
    let report = source.report(head.body);
    Box::pin(async move { respond(id, report.await) })
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::dispatch::Dispatcher;
    use crate::tests::fixture::Fixture;
    use milena_net::Service;
    use milena_quorum::node_request::NODE_REQUEST;
    use milena_wire::protocol::encode_request_head;

    #[actix::test]
    async fn only_a_principal_with_cluster_action_reaches_the_report_source() {
        for (user, code) in [
            ("alice", ErrorCode::ClusterAuthorizationFailed),
            // The fixture has no source.
            ("root", ErrorCode::UnsupportedVersion),
        ] {
            let fixture = Fixture::new().with_acls(user);
            let dispatcher = Dispatcher::new(Rc::clone(&fixture.gateway), fixture.connection);
            let frame = encode_request_head(NODE_REQUEST, NODE_REPORT.1, 7, "", 0).unwrap();
            let Reply::Respond(response) = dispatcher.call(frame.slice(4..)).await else {
                panic!("the connection was closed");
            };
            let body = bytes::Bytes::from(response.read_to_bytes().unwrap()).slice(8..);
            assert_eq!(read_node_response(body).unwrap_err().code, code);
        }
    }
}
