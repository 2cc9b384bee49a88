//! Serves other brokers this broker's monitoring report, for the web console and for Burrow's routes,
//! and the log of the schema registry.
//!
//! Each request is a version of the node request, so a broker that does not know it returns
//! UNSUPPORTED_VERSION. Invariant: neither is filtered by ACLs, so both need ClusterAction on the
//! cluster.

use std::rc::Rc;

use bytes::Bytes;

use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::schema_log::{REQUEST_BYTES_MAX, SchemaLog};
use milena_net::connector::SCHEMA_LOG;
use milena_net::{LocalBoxFuture, Reply};
use milena_quorum::node_request::respond;
pub use milena_quorum::node_request::{Refused, read_node_response};
use milena_wire::codec;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::RequestHead;

async fn call_schema_log(log: SchemaLog, body: Bytes) -> Result<Vec<u8>, Refused> {
    let invalid = || Refused {
        code: ErrorCode::InvalidRequest,
        reason: "the request is invalid".to_owned(),
    };
    let body = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX);
    let request = body
        .and_then(|body| serde_json::from_slice(&body).ok())
        .ok_or_else(invalid)?;
    codec::encode(&log.call(request).await).map_err(|_| invalid())
}

pub(crate) fn serve(
    gateway: &Rc<Gateway>,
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
    if head.api_version == SCHEMA_LOG.1 {
        let response = call_schema_log(gateway.schema_log.clone(), head.body);
        return Box::pin(async move { respond(id, response.await) });
    }
    let Some(source) = &gateway.reports else {
        return reject(ErrorCode::UnsupportedVersion, "the broker has no reports");
    };
    let report = source.report(head.body);
    Box::pin(async move { respond(id, report.await) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::Dispatcher;
    use crate::tests::fixture::Fixture;
    use milena_net::Service;
    use milena_net::connector::NODE_REPORT;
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
