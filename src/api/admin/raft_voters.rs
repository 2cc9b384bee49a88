//! AddRaftVoter and RemoveRaftVoter: change the voters of the metadata quorum (KIP-853).
//!
//! Also served on the controller listener. The directory id is ignored: a voter is identified by
//! its `node.id`, and the loss of its log is detected separately.

use crate::errors::ApiError;
use crate::gateway::{Gateway, QuorumClient};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_quorum::raft::{ChangeMember, MemberError};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    StrBytes,
};

/// Handles AddRaftVoter on a broker listener.
pub(crate) async fn add(
    gateway: &Gateway,
    request: AddRaftVoterRequest,
    _version: i16,
    context: &RequestContext,
) -> AddRaftVoterResponse {
    let cluster = may_alter(context).then_some(gateway.config.cluster_id.as_str());
    add_voter(gateway.quorum.as_ref(), cluster, request).await
}

/// Handles RemoveRaftVoter on a broker listener.
pub(crate) async fn remove(
    gateway: &Gateway,
    request: RemoveRaftVoterRequest,
    _version: i16,
    context: &RequestContext,
) -> RemoveRaftVoterResponse {
    let cluster = may_alter(context).then_some(gateway.config.cluster_id.as_str());
    remove_voter(gateway.quorum.as_ref(), cluster, request).await
}

fn may_alter(context: &RequestContext) -> bool {
    authorize(context, Operation::Alter, Resource::Cluster)
}

/// Adds a voter. `cluster` is this node's cluster id, or `None` if the client is not authorized.
pub(crate) async fn add_voter(
    quorum: &dyn QuorumClient,
    cluster: Option<&str>,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let listener = request.listeners.first();
    let address = |host: &str, port| {
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    };
    let change = ChangeMember::AddVoter {
        node: BrokerId(request.voter_id),
        address: listener.map_or_else(String::new, |at| address(&at.host, at.port)),
    };
    match submit(quorum, cluster, request.cluster_id, change).await {
        Ok(()) => message!(AddRaftVoterResponse {
            error_message: None
        }),
        Err(refusal) => message!(AddRaftVoterResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message,
        }),
    }
}

/// Removes a voter. `cluster` is this node's cluster id, or `None` if the client is not authorized.
pub(crate) async fn remove_voter(
    quorum: &dyn QuorumClient,
    cluster: Option<&str>,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let node = BrokerId(request.voter_id);
    let change = ChangeMember::RemoveVoter { node };
    match submit(quorum, cluster, request.cluster_id, change).await {
        Ok(()) => message!(RemoveRaftVoterResponse {
            error_message: None
        }),
        Err(refusal) => message!(RemoveRaftVoterResponse {
            error_code: refusal.code.code(),
            error_message: refusal.message,
        }),
    }
}

async fn submit(
    quorum: &dyn QuorumClient,
    cluster: Option<&str>,
    requested: Option<StrBytes>,
    change: ChangeMember,
) -> Result<(), ApiError> {
    let Some(cluster) = cluster else {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    };
    if let Some(requested) =
        requested.filter(|requested| !requested.is_empty() && **requested != *cluster)
    {
        let message = format!(
            "The cluster id is {cluster}, but the request has {}.",
            &*requested
        );
        return Err(ApiError::new(ErrorCode::InconsistentClusterId, message));
    }
    let changed = quorum.change(change).await;
    changed.map_err(|error| member_error(&error))
}

/// Maps a failed membership change to Kafka's error.
pub(super) fn member_error(error: &MemberError) -> ApiError {
    let code = match error {
        MemberError::NotRegistered(_) => ErrorCode::ControllerIdNotRegistered,
        MemberError::VotesAlready(_) => ErrorCode::DuplicateVoter,
        MemberError::NoVoter(_) => ErrorCode::VoterNotFound,
        MemberError::Alone => ErrorCode::UnsupportedVersion,
        MemberError::NotLeader { .. }
        | MemberError::Behind(_)
        | MemberError::Busy
        | MemberError::Undecided => ErrorCode::RequestTimedOut,
        MemberError::NotDone(_) => ErrorCode::InvalidRequest,
    };
    ApiError::new(code, error.to_string())
}
