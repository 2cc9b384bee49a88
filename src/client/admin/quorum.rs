//! The metadata quorum: who votes, who follows, how far each is.

use super::Admin;
use super::asking::Call;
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

/// The name of the metadata log.
const METADATA: &str = "__cluster_metadata";

/// The state of the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumInfo {
    /// The active controller.
    pub leader_id: BrokerId,
    /// Since which epoch.
    pub leader_epoch: i32,
    /// The end of what is committed.
    pub high_watermark: i64,
    /// Who votes.
    pub voters: Vec<QuorumReplica>,
    /// Who follows without a vote.
    pub observers: Vec<QuorumReplica>,
}

/// Somebody who has the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// `node.id`.
    pub id: BrokerId,
    /// The directory the log is in; zero where that does not count.
    pub directory_id: DirectoryId,
    /// The end of its log.
    pub log_end_offset: i64,
    /// When it fetched last, in milliseconds since 1970; `None` where the leader does not say.
    pub last_fetch_timestamp: Option<i64>,
    /// When it had everything last, in milliseconds since 1970; `None` where the leader does not say.
    pub last_caught_up_timestamp: Option<i64>,
    /// Where it listens for others of the quorum, as far as the leader says.
    pub endpoints: Vec<VoterEndpoint>,
}

/// Where a voter listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The name of the listener.
    pub listener: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Admin {
    /// The state of the metadata quorum.
    ///
    /// # Errors
    /// When no broker answers, or there is no quorum.
    pub async fn describe_metadata_quorum(&self) -> Result<QuorumInfo, ClientError> {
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
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let mut partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
            let found = partitions.next().unwrap_or_default();
            ClientError::of_answer(found.error_code, found.error_message.as_deref())?;
            let nodes = answer.nodes;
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
        .await
    }

    /// Gives a controller that follows a vote (KIP-853).
    ///
    /// # Errors
    /// When no broker is reached, or the quorum refuses.
    pub async fn add_raft_voter(
        &self,
        voter: BrokerId,
        directory_id: DirectoryId,
        endpoints: Vec<VoterEndpoint>,
    ) -> Result<(), ClientError> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                let listener = |one: VoterEndpoint| {
                    message!(Listener {
                        name: one.listener.into(),
                        host: one.host.into(),
                        port: one.port,
                    })
                };
                message!(AddRaftVoterRequest {
                    timeout_ms: timeout_ms,
                    voter_id: voter.0,
                    voter_directory_id: wire_uuid(directory_id),
                    listeners: endpoints.into_iter().map(listener).collect(),
                })
            };
            let error = |answer: &AddRaftVoterResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            ClientError::of_change(answer.error_code, answer.error_message.as_deref())
        })
        .await
    }

    /// Takes a controller's vote (KIP-853).
    ///
    /// # Errors
    /// When no broker is reached, or the quorum refuses.
    pub async fn remove_raft_voter(
        &self,
        voter: BrokerId,
        directory_id: DirectoryId,
    ) -> Result<(), ClientError> {
        self.call(async move |call: Call| {
            let build = move |_| {
                message!(RemoveRaftVoterRequest {
                    voter_id: voter.0,
                    voter_directory_id: wire_uuid(directory_id),
                })
            };
            let error = |answer: &RemoveRaftVoterResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            ClientError::of_change(answer.error_code, answer.error_message.as_deref())
        })
        .await
    }
}

fn replica(found: ReplicaState, listeners: &[describe_quorum_response::Listener]) -> QuorumReplica {
    let endpoints = listeners.iter().map(|one| VoterEndpoint {
        listener: one.name.to_string(),
        host: one.host.to_string(),
        port: one.port,
    });
    let told = |timestamp: i64| (timestamp >= 0).then_some(timestamp);
    QuorumReplica {
        id: BrokerId(found.replica_id),
        directory_id: model_uuid(found.replica_directory_id),
        log_end_offset: found.log_end_offset,
        last_fetch_timestamp: told(found.last_fetch_timestamp),
        last_caught_up_timestamp: told(found.last_caught_up_timestamp),
        endpoints: endpoints.collect(),
    }
}
