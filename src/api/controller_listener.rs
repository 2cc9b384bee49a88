//! The request dispatcher of the controller listener. It serves the requests that Kafka's tools
//! send to a controller, and Milena's own node-to-node request.
//!
//! Each connection has a [`ControllerDispatcher`]. The node request is advertised only here, and
//! fails with UNSUPPORTED_VERSION on all other listeners. Admin requests (KIP-919) go to the
//! broker's handlers, which forward changes to the active controller. Invariant: only those
//! requests wait for the node to finish starting, because it cannot start without the quorum.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use super::admin::{describe_cluster, describe_quorum, raft_voters};
use super::audit::PendingRequest;
use super::authorization::Authorization;
use super::gateway::Gateway;
use super::request_context::{
    Operation, Principal, RequestContext, Resource, authorize, authorize_quietly,
};
use super::{api_versions, dispatch, handler, table};
use crate::connection::Connection;
use milena_actors::runtime::clock::Clock;
use milena_metadata::Image;
use milena_net::{LocalBoxFuture, Peer, Reply, Service};
pub use milena_quorum::node_request::{
    NODE_REQUEST, NODE_REQUEST_VERSIONS, Refused, read_node_response,
};
use milena_quorum::node_request::{NodeRequestHandler, respond};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::api_versions_response::ApiVersion;
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest,
    DescribeQuorumRequest, RemoveRaftVoterRequest,
};
use milena_wire::protocol::{RequestHead, api_key, parse_request};

/// The Kafka requests that this listener serves as soon as it is open.
const SERVED: [i16; 5] = [
    api_key::API_VERSIONS,
    api_key::DESCRIBE_QUORUM,
    api_key::DESCRIBE_CLUSTER,
    api_key::ADD_RAFT_VOTER,
    api_key::REMOVE_RAFT_VOTER,
];

/// The other admin requests of Kafka's controllers, which need the node's [`Gateway`].
const ADMIN: &[i16] = &[
    api_key::CREATE_TOPICS,
    api_key::DELETE_TOPICS,
    api_key::DESCRIBE_ACLS,
    api_key::CREATE_ACLS,
    api_key::DELETE_ACLS,
    api_key::DESCRIBE_CONFIGS,
    api_key::ALTER_CONFIGS,
    api_key::CREATE_PARTITIONS,
    api_key::CREATE_DELEGATION_TOKEN,
    api_key::RENEW_DELEGATION_TOKEN,
    api_key::EXPIRE_DELEGATION_TOKEN,
    api_key::DESCRIBE_DELEGATION_TOKEN,
    api_key::ELECT_LEADERS,
    api_key::INCREMENTAL_ALTER_CONFIGS,
    api_key::ALTER_PARTITION_REASSIGNMENTS,
    api_key::LIST_PARTITION_REASSIGNMENTS,
    api_key::ALTER_CLIENT_QUOTAS,
    api_key::DESCRIBE_USER_SCRAM_CREDENTIALS,
    api_key::ALTER_USER_SCRAM_CREDENTIALS,
    api_key::UPDATE_FEATURES,
    api_key::UNREGISTER_BROKER,
    api_key::UNREGISTER_CONTROLLER,
];

/// How long an admin request waits for the node to finish starting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The requests that `sasl` handles before they reach this dispatcher.
const LOGIN: [i16; 2] = [api_key::SASL_HANDSHAKE, api_key::SASL_AUTHENTICATE];

/// Provides the dependencies of the admin handlers on a node that has started.
pub trait GatewaySource: Send + Sync {
    /// Returns the published metadata image.
    fn image(&self) -> Arc<Image>;

    /// Creates a gateway for one request on the current thread.
    fn gateway(&self) -> Rc<Gateway>;
}

/// The maximum number of array elements in one of the requests in [`SERVED`], which have few.
const SERVED_ELEMENTS_MAX: usize = 1_000;

/// Serves one connection to the controller listener.
pub struct ControllerDispatcher {
    pub node: Rc<dyn NodeRequestHandler>,
    pub clock: Clock,
    pub connection: Rc<Connection>,
    /// The authorizer, if configured. Until the node has the cluster's metadata, only super users
    /// are authorized.
    pub authorization: Option<Arc<Authorization>>,
    /// The dependencies of the admin handlers; `None` while the node starts or stops.
    pub gateway: watch::Receiver<Option<Arc<dyn GatewaySource>>>,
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

/// The rejection for a peer that lacks ClusterAction on the cluster.
fn unauthorized_node(context: &RequestContext) -> Refused {
    let principal = context.connection.principal();
    Refused {
        code: ErrorCode::ClusterAuthorizationFailed,
        reason: if *principal == Principal::anonymous() {
            "the node did not authenticate and lacks ClusterAction on the cluster; configure authentication between nodes as described in docs/operations/security.md".to_owned()
        } else {
            format!(
                "{principal} lacks ClusterAction on the cluster; add it to super.users on every node"
            )
        },
    }
}

fn is_node_request(frame: &[u8]) -> bool {
    frame.starts_with(&NODE_REQUEST.to_be_bytes())
}

impl Service for ControllerDispatcher {
    /// Node requests are pipelined, so that a Raft heartbeat does not wait for earlier entries to
    /// be flushed.
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        is_node_request(frame)
    }

    /// Whoever may send node requests is part of the cluster.
    fn peer(&self, frame: &[u8]) -> Peer {
        let is_allowed = || {
            authorize_quietly(
                &self.context("Node"),
                Operation::ClusterAction,
                Resource::Cluster,
            )
        };
        if is_node_request(frame) && is_allowed() {
            Peer::Node
        } else {
            Peer::Client
        }
    }

    /// Nodes retry their requests.
    fn may_abandon(&self, frame: &[u8]) -> bool {
        is_node_request(frame)
    }

    /// Lets the controller notice immediately that a broker with a pending heartbeat has
    /// disconnected.
    fn ends_with_client(&self, frame: &[u8]) -> bool {
        is_node_request(frame)
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let node = Rc::clone(&self.node);
        let clock = self.clock;
        let head = match parse_request(frame.clone()) {
            Ok(head) => head,
            Err(error) => return Box::pin(std::future::ready(Reply::Close(error.to_string()))),
        };
        if head.api_key == NODE_REQUEST && head.api_version == NODE_REQUEST_VERSIONS.0 {
            let context = self.context("Node");
            if !authorize(&context, Operation::ClusterAction, Resource::Cluster) {
                let refused = respond(head.correlation_id, Err(unauthorized_node(&context)));
                return Box::pin(std::future::ready(refused));
            }
            let response = node.handle(head.body);
            return Box::pin(async move { respond(head.correlation_id, response.await) });
        }
        if ADMIN.contains(&head.api_key) {
            let connection = Rc::clone(&self.connection);
            return Box::pin(serve_admin(self.gateway.clone(), connection, frame));
        }
        let image = self.gateway.borrow().as_ref().map(|it| it.image());
        let context = self.context(table::find(head.api_key).map_or("", |row| row.name));
        Box::pin(async move {
            let result = serve_client(node.as_ref(), clock, image.as_deref(), head, &context).await;
            result.unwrap_or_else(|refused| refused)
        })
    }
}

/// Passes one of the requests in [`ADMIN`] to the broker's handler.
async fn serve_admin(
    mut gateway: watch::Receiver<Option<Arc<dyn GatewaySource>>>,
    connection: Rc<Connection>,
    frame: Bytes,
) -> Reply {
    let started = async { gateway.wait_for(Option::is_some).await.ok()?.clone() };
    match tokio::time::timeout(STARTUP_TIMEOUT, started).await {
        Ok(Some(source)) => dispatch::dispatch(source.gateway(), connection, frame).await,
        _ => Reply::Close("this node is starting or stopping, and serves no admin requests".into()),
    }
}

/// Handles one of the Kafka requests in [`SERVED`]. `image` is `None` until the node has started.
async fn serve_client(
    node: &dyn NodeRequestHandler,
    clock: Clock,
    image: Option<&Image>,
    head: RequestHead,
    context: &RequestContext,
) -> Result<Reply, Reply> {
    let row = table::find(head.api_key)
        .filter(|row| SERVED.contains(&row.key))
        .ok_or_else(|| {
            let key = head.api_key;
            Reply::Close(format!(
                "API key {key} is not supported on a controller listener"
            ))
        })?;
    dispatch::check_version(row, row.max, &head)?;
    dispatch::check_size(row, &head, SERVED_ELEMENTS_MAX)?;
    let id = head.correlation_id;
    let version = head.api_version;
    let may = |operation| authorize(context, operation, Resource::Cluster);
    let may_alter = || may(Operation::Alter).then(|| node.cluster_id().unwrap_or_default());
    Ok(match head.api_key {
        api_key::DESCRIBE_QUORUM if !may(Operation::Describe) => {
            handler::respond(id, version, &describe_quorum::refused())
        }
        api_key::DESCRIBE_CLUSTER if !may(Operation::Alter) => {
            handler::respond(id, version, &describe_cluster::refused())
        }
        api_key::DESCRIBE_QUORUM => {
            let request: DescribeQuorumRequest = handler::decode(head)?;
            let status = node.status().await;
            let response = describe_quorum::describe(&status, clock.wall(), request, version);
            handler::respond(id, version, &response)
        }
        api_key::DESCRIBE_CLUSTER => {
            let request: DescribeClusterRequest = handler::decode(head)?;
            let status = node.status().await;
            let cluster = node.cluster_id().unwrap_or_default();
            let response = describe_cluster::controllers(&request, &cluster, &status);
            handler::respond(id, version, &response)
        }
        api_key::ADD_RAFT_VOTER => {
            let request: AddRaftVoterRequest = handler::decode(head)?;
            let cluster = may_alter();
            let pending = PendingRequest::begin(&request, None, context);
            let response = raft_voters::add_voter(node, cluster.as_deref(), request).await;
            pending.finish(&response);
            handler::respond(id, version, &response)
        }
        api_key::REMOVE_RAFT_VOTER => {
            let request: RemoveRaftVoterRequest = handler::decode(head)?;
            let cluster = may_alter();
            let pending = PendingRequest::begin(&request, None, context);
            let response = raft_voters::remove_voter(node, cluster.as_deref(), request).await;
            pending.finish(&response);
            handler::respond(id, version, &response)
        }
        _ => {
            handler::decode::<ApiVersionsRequest>(head)?;
            handler::respond(id, version, &versions(image, version))
        }
    })
}

fn versions(image: Option<&Image>, version: i16) -> ApiVersionsResponse {
    let served = [&SERVED[..], &LOGIN, ADMIN].concat();
    let rows = table::API_TABLE
        .iter()
        .filter(|row| served.contains(&row.key));
    let ours = message!(ApiVersion {
        api_key: NODE_REQUEST,
        min_version: NODE_REQUEST_VERSIONS.0,
        max_version: NODE_REQUEST_VERSIONS.1,
    });
    let mut response = message!(ApiVersionsResponse {
        api_keys: rows.map(api_versions::advertised).chain([ours]).collect(),
    });
    api_versions::add_features(image.unwrap_or(&Image::default()), version, &mut response);
    if image.is_none() {
        // Tells clients that the finalized levels are unknown.
        response.finalized_features_epoch = -1;
    }
    response
}
