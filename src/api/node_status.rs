//! Serves the requests behind `milena cluster health`, the commands for stray directories and for
//! deleted topics, and the dry run of an unclean election.
//!
//! The request is a version of the node request, so a broker that does not know it returns
//! UNSUPPORTED_VERSION and keeps the connection. Invariant: the status of the cluster needs the same
//! permissions as DescribeLogDirs and AlterReplicaLogDirs, which also name the partitions of all topics.

use std::rc::Rc;

use serde_json::json;

use crate::admin::deleted_topics;
use crate::audit::PendingChange;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::REQUEST_TIMEOUT;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use crate::security::access::{explain_access, is_about_sender};
use milena_metadata::controller::{self, RetentionChange};
use milena_net::{LocalBoxFuture, Reply};
use milena_quorum::node_request::{Refused, respond};
use milena_wire::model::ErrorCode;
use milena_wire::model::health::{StatusRequest, WaitingRecords};
use milena_wire::protocol::RequestHead;

/// The maximum size of a request, which contains a path or the names of topics.
const REQUEST_BYTES_MAX: usize = 32 << 10;

pub(crate) fn serve(
    gateway: &Rc<Gateway>,
    context: &RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let id = head.correlation_id;
    let mut pending = None;
    let response = admit(context, &head.body).and_then(|request| {
        pending = PendingChange::begin(gateway, context, &request);
        let change = |change| deleted_topics::submit(Rc::clone(gateway), change);
        match request {
            StatusRequest::PlanElections(topic) => {
                return Ok(plan_elections(Rc::clone(gateway), topic));
            }
            StatusRequest::ExplainAccess(question) => {
                let answer = json!(explain_access(context, question)?).to_string();
                return Ok(Box::pin(std::future::ready(Ok(answer.into_bytes()))));
            }
            StatusRequest::WaitingRecords(group) => {
                let answer = json!(waiting_records(gateway, context, &group)?).to_string();
                return Ok(Box::pin(std::future::ready(Ok(answer.into_bytes()))));
            }
            StatusRequest::UndeleteTopic(undeletion) => {
                return Ok(change(RetentionChange::Undelete(undeletion)));
            }
            StatusRequest::PurgeTopic(id) => return Ok(change(RetentionChange::Purge(id))),
            StatusRequest::Staleness
            | StatusRequest::Health
            | StatusRequest::Versions
            | StatusRequest::ListStrays
            | StatusRequest::ListDeletedTopics(_)
            | StatusRequest::RemoveStray(_)
            | StatusRequest::StartScrub(_)
            | StatusRequest::ScrubStatus => {}
        }
        let source = gateway.reports.as_ref();
        let unsupported = || refused(ErrorCode::UnsupportedVersion, "the broker has no status");
        Ok(source.ok_or_else(unsupported)?.status(request))
    });
    Box::pin(async move {
        let result = async { response?.await }.await;
        if let Some(pending) = pending {
            pending.finish(result.as_ref().err());
        }
        respond(id, result)
    })
}

/// Needs the same permissions as DescribeShareGroupOffsets, and omits the same topics.
fn waiting_records(
    gateway: &Gateway,
    context: &RequestContext,
    group: &str,
) -> Result<WaitingRecords, Refused> {
    if !authorize(context, Operation::Describe, Resource::Group(group)) {
        return Err(refused(
            ErrorCode::GroupAuthorizationFailed,
            "the request needs Describe on the group",
        ));
    }
    let all = gateway.shares.metrics.waiting.of_group(group).into_iter();
    let visible = all.filter(|(name, _)| {
        authorize_quietly(context, Operation::Describe, Resource::Topic(&name.topic))
    });
    Ok(visible
        .map(|(name, waiting)| (name.topic.to_string(), name.partition, waiting))
        .collect())
}

fn plan_elections(
    gateway: Rc<Gateway>,
    topic: Option<String>,
) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>> {
    Box::pin(async move {
        let request = controller::Request::PlanElections { topic };
        let internal = |reason: &str| refused(ErrorCode::UnknownServerError, reason);
        match gateway.controller.send(request, REQUEST_TIMEOUT).await {
            Ok(controller::Reply::PlanElections(plans)) => {
                serde_json::to_vec(&plans).map_err(|error| internal(&error.to_string()))
            }
            Ok(_) => Err(internal("unexpected reply from the controller")),
            Err(unavailable) => Err(refused(
                ApiError::from(unavailable).code,
                "no active controller has responded, or it runs an older release",
            )),
        }
    })
}

/// Decodes and authorizes a request.
fn admit(context: &RequestContext, body: &[u8]) -> Result<StatusRequest, Refused> {
    let request = Some(body)
        .filter(|body| body.len() <= REQUEST_BYTES_MAX)
        .and_then(|body| serde_json::from_slice(body).ok())
        .ok_or_else(|| refused(ErrorCode::InvalidRequest, "the request is invalid"))?;
    let (operation, reason) = match request {
        // It qualifies the metadata, which every client may read.
        StatusRequest::Staleness => return Ok(request),
        // It is authorized for its group.
        StatusRequest::WaitingRecords(_) => return Ok(request),
        StatusRequest::ExplainAccess(ref question) if is_about_sender(question) => {
            return Ok(request);
        }
        StatusRequest::Health
        | StatusRequest::ExplainAccess(_)
        | StatusRequest::Versions
        | StatusRequest::ListStrays
        | StatusRequest::ScrubStatus
        | StatusRequest::ListDeletedTopics(_)
        | StatusRequest::PlanElections(_) => (
            Operation::Describe,
            "the request needs Describe on the cluster",
        ),
        StatusRequest::RemoveStray(_)
        | StatusRequest::StartScrub(_)
        | StatusRequest::UndeleteTopic(_)
        | StatusRequest::PurgeTopic(_) => {
            (Operation::Alter, "the request needs Alter on the cluster")
        }
    };
    if !authorize(context, operation, Resource::Cluster) {
        return Err(refused(ErrorCode::ClusterAuthorizationFailed, reason));
    }
    Ok(request)
}

fn refused(code: ErrorCode, reason: &str) -> Refused {
    let reason = reason.to_owned();
    Refused { code, reason }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::dispatch::Dispatcher;
    use crate::tests::fixture::Fixture;
    use milena_metadata::controller::Request;
    use milena_net::Service;
    use milena_net::connector::NODE_STATUS;
    use milena_quorum::node_request::read_node_response;
    use milena_security::acl::CLUSTER_NAME;
    use milena_security::{Acl, AclPattern, Permission, Principal, ResourceType};
    use milena_wire::protocol::encode_request_head;

    #[actix::test]
    async fn reading_needs_describe_and_removing_needs_alter() {
        let fixture = Fixture::new();
        let acls = vec![Acl {
            resource: ResourceType::Cluster,
            pattern: AclPattern::Literal(CLUSTER_NAME.to_owned()),
            principal: Principal::user("ada").to_string(),
            host: "*".to_owned(),
            operation: Operation::Describe,
            permission: Permission::Allow,
        }];
        fixture.controller.plan(Request::CreateAcls { acls });
        let denied = ErrorCode::ClusterAuthorizationFailed;
        // The fixture has no source, which an admitted request reveals.
        let admitted = ErrorCode::UnsupportedVersion;
        let remove = r#"{"RemoveStray":"/a"}"#;
        for (user, request, code) in [
            ("eve", r#""Staleness""#, admitted),
            ("eve", r#""Health""#, denied),
            ("eve", r#""Versions""#, denied),
            ("eve", r#""ListStrays""#, denied),
            ("eve", r#"{"PlanElections":null}"#, denied),
            ("ada", r#""Health""#, admitted),
            (
                "ada",
                r#"{"WaitingRecords":"g"}"#,
                ErrorCode::GroupAuthorizationFailed,
            ),
            ("ada", remove, denied),
            ("root", remove, admitted),
            ("root", "{", ErrorCode::InvalidRequest),
        ] {
            let fixture = fixture.with_acls(user);
            let dispatcher = Dispatcher::new(Rc::clone(&fixture.gateway), fixture.connection);
            let (key, version) = NODE_STATUS;
            let head = encode_request_head(key, version, 7, "", request.len()).unwrap();
            let frame = [&head[4..], request.as_bytes()].concat();
            let Reply::Respond(response) = dispatcher.call(frame.into()).await else {
                panic!("the connection was closed");
            };
            let body = Bytes::from(response.read_to_bytes().unwrap()).slice(8..);
            let refused = read_node_response(body).unwrap_err();
            assert_eq!(refused.code, code, "{user}: {request}");
        }
    }
}
