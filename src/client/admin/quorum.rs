//! Admin operations on the metadata quorum: describe it, add and remove voters.

use super::Admin;
use super::call::Call;
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::{BrokerId, DirectoryId};
use milena_wire::protocol::messages::add_raft_voter_request::Listener;
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::describe_quorum_response::ReplicaState;
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, DescribeQuorumRequest, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse, describe_quorum_response, model_uuid, wire_uuid,
};

/// The topic name of the metadata log.
const METADATA: &str = "__cluster_metadata";

/// The state of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumInfo {
    /// The active controller.
    pub leader_id: BrokerId,
    /// The current leader epoch.
    pub leader_epoch: i32,
    /// The offset after the last committed metadata record.
    pub high_watermark: i64,
    /// The replicas that vote.
    pub voters: Vec<QuorumReplica>,
    /// The replicas that follow the log without voting.
    pub observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// The replica's `node.id`.
    pub id: BrokerId,
    /// The id of the metadata log directory, or zero if the quorum does not track it.
    pub directory_id: DirectoryId,
    /// The replica's log end offset.
    pub log_end_offset: i64,
    /// The time of the last fetch in milliseconds since the Unix epoch, or `None` if the leader
    /// does not report it.
    pub last_fetch_timestamp: Option<i64>,
    /// The time at which the replica was last caught up, in milliseconds since the Unix epoch, or
    /// `None` if the leader does not report it.
    pub last_caught_up_timestamp: Option<i64>,
    /// The replica's controller endpoints, if the leader reports them.
    pub endpoints: Vec<VoterEndpoint>,
}

/// A controller listener of a voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The listener name.
    pub listener: String,
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Admin {
    /// Returns the leader, voters and observers of the metadata quorum.
    ///
    /// # Errors
    /// Fails if no broker responds or the quorum is unavailable.
    pub fn describe_metadata_quorum(
        &self,
    ) -> impl Future<Output = Result<QuorumInfo, ClientError>> {
        self.call(async |call: Call| {
            let build = |_| {
                let topic = message!(TopicData {
                    topic_name: METADATA.into(),
                    partitions: vec![PartitionData::default()],
                });
                message!(DescribeQuorumRequest {
                    topics: vec![topic]
                })
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let found = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .next()
                .unwrap_or_default();
            ClientError::check_response(found.error_code, found.error_message.as_deref())?;
            let nodes = response.nodes;
            let replica = |found: ReplicaState| {
                let node = nodes.iter().find(|node| node.node_id == found.replica_id);
                let listeners = node.map(|node| node.listeners.as_slice());
                replica(found, listeners.unwrap_or_default())
            };
            Ok(QuorumInfo {
                leader_id: BrokerId(found.leader_id),
                leader_epoch: found.leader_epoch,
                high_watermark: found.high_watermark,
                voters: found.current_voters.into_iter().map(&replica).collect(),
                observers: found.observers.into_iter().map(&replica).collect(),
            })
        })
    }

    /// Promotes an observer controller to a voter (KIP-853).
    ///
    /// # Errors
    /// Fails if no broker is reachable or the quorum rejects the change.
    pub fn add_raft_voter(
        &self,
        voter: BrokerId,
        directory_id: DirectoryId,
        endpoints: Vec<VoterEndpoint>,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                let listener = |item: VoterEndpoint| {
                    message!(Listener {
                        name: item.listener.into(),
                        host: item.host.into(),
                        port: item.port,
                    })
                };
                message!(AddRaftVoterRequest {
                    timeout_ms: timeout_ms,
                    voter_id: voter.0,
                    voter_directory_id: wire_uuid(directory_id),
                    listeners: endpoints.into_iter().map(listener).collect(),
                })
            };
            let error = |response: &AddRaftVoterResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        })
    }

    /// Removes a controller from the set of voters (KIP-853).
    ///
    /// # Errors
    /// Fails if no broker is reachable or the quorum rejects the change.
    pub fn remove_raft_voter(
        &self,
        voter: BrokerId,
        directory_id: DirectoryId,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(RemoveRaftVoterRequest {
                    voter_id: voter.0,
                    voter_directory_id: wire_uuid(directory_id),
                })
            };
            let error = |response: &RemoveRaftVoterResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        })
    }
}

fn replica(found: ReplicaState, listeners: &[describe_quorum_response::Listener]) -> QuorumReplica {
    let endpoints = listeners.iter().map(|item| VoterEndpoint {
        listener: item.name.to_string(),
        host: item.host.to_string(),
        port: item.port,
    });
    let reported = |timestamp: i64| (timestamp >= 0).then_some(timestamp);
    QuorumReplica {
        id: BrokerId(found.replica_id),
        directory_id: model_uuid(found.replica_directory_id),
        log_end_offset: found.log_end_offset,
        last_fetch_timestamp: reported(found.last_fetch_timestamp),
        last_caught_up_timestamp: reported(found.last_caught_up_timestamp),
        endpoints: endpoints.collect(),
    }
}
