//! What is served on the controller listener: what Kafka's tools ask a controller, and one request of
//! our own in which the nodes of a cluster talk to each other.
//!
//! A connection there has a [`ControllerDispatcher`]. Our request has a number far above Kafka's, is
//! listed here alone, and is answered with an error code in front: on every other listener it is
//! UNSUPPORTED_VERSION. Invariant: nothing here needs the broker to be up, because without the quorum it
//! never would be.

use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::authorization::Authorization;
use super::gateway::AskQuorum;
use super::request_context::{
    Connection, Operation, Principal, RequestContext, Resource, authorize,
};
use super::{api_versions, describe_cluster, describe_quorum, dispatch, raft_voters, table};
use milena_actors::runtime::clock::Clock;
use milena_net::{LocalBoxFuture, Reply, Service};
use milena_wire::message;
use milena_wire::model::{ClusterId, ErrorCode};
use milena_wire::protocol::messages::api_versions_response::ApiVersion;
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest,
    DescribeQuorumRequest, RemoveRaftVoterRequest,
};
use milena_wire::protocol::{RequestHead, Response, Segment, api_key, parse_request};

/// The number of our own request.
pub const NODE_REQUEST: i16 = 20_000;
/// The lowest and the highest version of it.
pub const NODE_REQUEST_VERSIONS: (i16, i16) = (0, 0);

/// Kafka's requests that are served.
const SERVED: [i16; 5] = [
    api_key::API_VERSIONS,
    api_key::DESCRIBE_QUORUM,
    api_key::DESCRIBE_CLUSTER,
    api_key::ADD_RAFT_VOTER,
    api_key::REMOVE_RAFT_VOTER,
];

/// Those that `api::sasl` answers before anybody is served.
const LOGIN: [i16; 2] = [api_key::SASL_HANDSHAKE, api_key::SASL_AUTHENTICATE];

/// Why another node is not answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// Kafka's code for it.
    pub code: ErrorCode,
    /// A sentence for whoever runs the other node.
    pub reason: String,
}

/// This node as the others know it.
pub trait AnswerNodes: AskQuorum {
    /// Its cluster, once it belongs to one.
    fn cluster_id(&self) -> Option<ClusterId>;

    /// Answers another node.
    fn answer(&self, question: Bytes) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>>;
}

/// Serves one connection to the controller listener.
pub struct ControllerDispatcher {
    /// This node.
    pub node: Rc<dyn AnswerNodes>,
    /// What time it is.
    pub clock: Clock,
    /// Who asks.
    pub connection: Rc<Connection>,
    /// Who says what may be done, if anybody does. Until this node has the cluster's metadata, only super
    /// users may do anything.
    pub authorization: Option<Arc<Authorization>>,
}

impl ControllerDispatcher {
    fn context(&self, request: &'static str) -> RequestContext {
        RequestContext {
            connection: Rc::clone(&self.connection),
            client_id: None,
            request,
            authorization: self.authorization.clone(),
            quotas: None,
        }
    }
}

/// What another node hears that is not known as one.
fn stranger(context: &RequestContext) -> Refused {
    let principal = context.connection.principal();
    Refused {
        code: ErrorCode::ClusterAuthorizationFailed,
        reason: match *principal == Principal::anonymous() {
            true => "it has not said who it is, and may not do what nodes of this cluster do; have nodes log in to each other, which docs/security.md shows".to_owned(),
            false => format!(
                "{principal} may not do what nodes of this cluster do; name it in super.users of every node"
            ),
        },
    }
}

fn is_of_nodes(frame: &[u8]) -> bool {
    frame.starts_with(&NODE_REQUEST.to_be_bytes())
}

impl Service for ControllerDispatcher {
    /// A sign of life does not wait until the entries before it are on the disk.
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        is_of_nodes(frame)
    }

    /// Nodes ask again.
    fn may_abandon(&self, frame: &[u8]) -> bool {
        is_of_nodes(frame)
    }

    /// So that the controller knows at once when a broker is gone that has a heartbeat there.
    fn ends_with_client(&self, frame: &[u8]) -> bool {
        is_of_nodes(frame)
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let (node, clock) = (Rc::clone(&self.node), self.clock);
        let head = match parse_request(frame) {
            Ok(head) => head,
            Err(error) => return Box::pin(std::future::ready(Reply::Close(error.to_string()))),
        };
        if head.api_key == NODE_REQUEST && head.api_version == NODE_REQUEST_VERSIONS.0 {
            let context = self.context("Node");
            if !authorize(&context, Operation::ClusterAction, Resource::Cluster) {
                let refused = respond(head.correlation_id, Err(stranger(&context)));
                return Box::pin(std::future::ready(refused));
            }
            let answer = node.answer(head.body);
            return Box::pin(async move { respond(head.correlation_id, answer.await) });
        }
        let context = self.context(table::find(head.api_key).map_or("", |row| row.name));
        Box::pin(async move {
            let answered = answer_client(node.as_ref(), clock, head, &context).await;
            answered.unwrap_or_else(|refused| refused)
        })
    }
}

/// Answers one of Kafka's requests.
async fn answer_client(
    node: &dyn AnswerNodes,
    clock: Clock,
    head: RequestHead,
    context: &RequestContext,
) -> Result<Reply, Reply> {
    let row = table::find(head.api_key).filter(|row| SERVED.contains(&row.key));
    let row = row.ok_or_else(|| {
        let key = head.api_key;
        Reply::Close(format!("request {key} is not served by a controller"))
    })?;
    dispatch::judge_version(row, row.max, &head)?;
    let (id, version) = (head.correlation_id, head.api_version);
    let may = |operation| authorize(context, operation, Resource::Cluster);
    let may_alter = || may(Operation::Alter).then(|| node.cluster_id().unwrap_or_default());
    Ok(match head.api_key {
        api_key::DESCRIBE_QUORUM if !may(Operation::Describe) => {
            dispatch::respond(id, version, &describe_quorum::refused())
        }
        api_key::DESCRIBE_CLUSTER if !may(Operation::Alter) => {
            dispatch::respond(id, version, &describe_cluster::refused())
        }
        api_key::DESCRIBE_QUORUM => {
            let request: DescribeQuorumRequest = dispatch::decode(head)?;
            let status = node.status().await;
            let answer = describe_quorum::describe(&status, clock.wall(), request, version);
            dispatch::respond(id, version, &answer)
        }
        api_key::DESCRIBE_CLUSTER => {
            let request: DescribeClusterRequest = dispatch::decode(head)?;
            let status = node.status().await;
            let cluster = node.cluster_id().unwrap_or_default();
            let answer = describe_cluster::controllers(&request, &cluster, &status);
            dispatch::respond(id, version, &answer)
        }
        api_key::ADD_RAFT_VOTER => {
            let request: AddRaftVoterRequest = dispatch::decode(head)?;
            let cluster = may_alter();
            let answer = raft_voters::add_voter(node, cluster.as_deref(), request).await;
            dispatch::respond(id, version, &answer)
        }
        api_key::REMOVE_RAFT_VOTER => {
            let request: RemoveRaftVoterRequest = dispatch::decode(head)?;
            let cluster = may_alter();
            let answer = raft_voters::remove_voter(node, cluster.as_deref(), request).await;
            dispatch::respond(id, version, &answer)
        }
        _ => {
            dispatch::decode::<ApiVersionsRequest>(head)?;
            dispatch::respond(id, version, &versions())
        }
    })
}

fn versions() -> ApiVersionsResponse {
    let served = SERVED.iter().chain(&LOGIN);
    let rows = served.filter_map(|key| table::find(*key));
    let ours = message!(ApiVersion {
        api_key: NODE_REQUEST,
        min_version: NODE_REQUEST_VERSIONS.0,
        max_version: NODE_REQUEST_VERSIONS.1,
    });
    message!(ApiVersionsResponse {
        api_keys: rows.map(api_versions::advertised).chain([ours]).collect(),
    })
}

/// An answer to [`NODE_REQUEST`]: an error code, and what belongs to it.
pub(super) fn respond(correlation_id: i32, answer: Result<Vec<u8>, Refused>) -> Reply {
    let (code, body) = match answer {
        Ok(body) => (ErrorCode::None, body),
        Err(refused) => (refused.code, refused.reason.into_bytes()),
    };
    let Ok(size) = i32::try_from(body.len().saturating_add(6)) else {
        return Reply::Close("an answer to another node is too long".to_owned());
    };
    let mut head = BytesMut::with_capacity(10);
    head.put_i32(size);
    head.put_i32(correlation_id);
    head.put_i16(code.code());
    let body = vec![Segment::Bytes(body.into())];
    Reply::Respond(Response::from_parts(head.freeze(), body))
}

/// The answer to [`NODE_REQUEST`] on a listener that is not the controllers'.
pub(super) fn unsupported(correlation_id: i32) -> Reply {
    let refused = Refused {
        code: ErrorCode::UnsupportedVersion,
        reason: "only a controller listener serves this request".to_owned(),
    };
    respond(correlation_id, Err(refused))
}

/// What another node answered to [`NODE_REQUEST`].
///
/// # Errors
/// When it refuses.
pub fn read_answer(mut body: Bytes) -> Result<Bytes, Refused> {
    if body.len() < 2 {
        return Err(Refused {
            code: ErrorCode::UnknownServerError,
            reason: "the answer is cut off".to_owned(),
        });
    }
    match ErrorCode::from_code(body.get_i16()) {
        Some(ErrorCode::None) => Ok(body),
        code => Err(Refused {
            code: code.unwrap_or(ErrorCode::UnknownServerError),
            reason: String::from_utf8_lossy(&body).into_owned(),
        }),
    }
}
