//! The errors with which the controller rejects a request, one variant per Kafka error code.
//!
//! `api/errors` maps each variant to its `ErrorCode`; the text is the error message for the client.
//! Nodes serialize this enum, so new variants go last. Invariant: a rejected item has planned no
//! records.

use serde::{Deserialize, Serialize};

/// A rejection with its error message. An empty message stands for Kafka's null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// INVALID_TOPIC_EXCEPTION: the name is invalid or collides with another.
    #[error("{0}")]
    InvalidTopic(String),
    /// TOPIC_ALREADY_EXISTS.
    #[error("{0}")]
    TopicAlreadyExists(String),
    /// UNKNOWN_TOPIC_OR_PARTITION.
    #[error("{0}")]
    UnknownTopicOrPartition(String),
    /// UNKNOWN_TOPIC_ID.
    #[error("{0}")]
    UnknownTopicId(String),
    /// INVALID_PARTITIONS: the count is not positive, or not an increase.
    #[error("{0}")]
    InvalidPartitions(String),
    /// INVALID_REPLICATION_FACTOR.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// INVALID_REPLICA_ASSIGNMENT.
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    /// INVALID_CONFIG: an invalid key or value of a topic, group or subscription.
    #[error("{0}")]
    InvalidConfig(String),
    /// INVALID_REQUEST: the request is malformed or contradicts itself.
    #[error("{0}")]
    InvalidRequest(String),
    /// POLICY_VIOLATION: the request exceeds a size limit.
    #[error("{0}")]
    PolicyViolation(String),
    /// INVALID_UPDATE_VERSION: an invalid feature level or a stale partition epoch.
    #[error("{0}")]
    InvalidUpdateVersion(String),
    /// BROKER_ID_NOT_REGISTERED.
    #[error("{0}")]
    BrokerIdNotRegistered(String),
    /// STALE_BROKER_EPOCH: the broker has a newer registration.
    #[error("{0}")]
    StaleBrokerEpoch(String),
    /// FENCED_LEADER_EPOCH: the sender's leader epoch is stale.
    #[error("{0}")]
    FencedLeaderEpoch(String),
    /// NOT_CONTROLLER: the sender has seen a later epoch than this controller.
    #[error("{0}")]
    NotController(String),
    /// INELIGIBLE_REPLICA: a fenced or unregistered broker cannot be in the ISR.
    #[error("{0}")]
    IneligibleReplica(String),
    /// ELECTION_NOT_NEEDED: the election would not change the leader.
    #[error("Leader election not needed for topic partition.")]
    ElectionNotNeeded,
    /// PREFERRED_LEADER_NOT_AVAILABLE: the first replica is offline or not in the ISR.
    #[error("The preferred leader was not available.")]
    PreferredLeaderNotAvailable,
    /// ELIGIBLE_LEADERS_NOT_AVAILABLE: all replicas are offline.
    #[error("Eligible topic partition leaders are not available.")]
    EligibleLeadersNotAvailable,
    /// NO_REASSIGNMENT_IN_PROGRESS.
    #[error("")]
    NoReassignmentInProgress,
    /// UNKNOWN_SERVER_ERROR: a counter is exhausted, for example that of producer ids.
    #[error("{0}")]
    Exhausted(String),
    /// DUPLICATE_BROKER_REGISTRATION: a live broker has this id.
    #[error("{0}")]
    DuplicateBrokerRegistration(String),
    /// UNSUPPORTED_VERSION: the request needs a higher feature level.
    #[error("{0}")]
    UnsupportedVersion(String),
    /// RESOURCE_NOT_FOUND.
    #[error("{0}")]
    ResourceNotFound(String),
    /// DELEGATION_TOKEN_NOT_FOUND.
    #[error("")]
    DelegationTokenNotFound,
}

impl Refusal {
    /// Returns the error message, or `None` where Kafka sends a null message.
    pub fn message(&self) -> Option<String> {
        let text = self.to_string();
        (!text.is_empty()).then_some(text)
    }
}
