//! Re-exports the generated structs of Kafka's requests and responses.
//!
//! Only `protocol` names the codec crates, so they can be replaced in one place. The structs are
//! non-exhaustive: start from the default and set fields, or use [`message!`](crate::message). A
//! message's nested types are in a module of the same name
//! (`create_topics_request::CreatableTopic`).

pub use kafka_wire::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, AddRaftVoterRequest, AddRaftVoterResponse,
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest,
    AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterPartitionRequest,
    AlterPartitionResponse, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ApiVersionsRequest,
    ApiVersionsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest,
    CreateDelegationTokenResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DeleteGroupsRequest, DeleteGroupsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteShareGroupStateRequest,
    DeleteShareGroupStateResponse, DeleteTopicsRequest, DeleteTopicsResponse, DescribeAclsRequest,
    DescribeAclsResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeConfigsResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeProducersRequest, DescribeProducersResponse, DescribeQuorumRequest,
    DescribeQuorumResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ElectLeadersRequest, ElectLeadersResponse, EndTxnRequest,
    EndTxnResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, FetchRequest,
    FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, HeartbeatRequest,
    HeartbeatResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    InitProducerIdRequest, InitProducerIdResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListConfigResourcesRequest, ListConfigResourcesResponse, ListGroupsRequest,
    ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, ListTransactionsRequest, ListTransactionsResponse,
    MetadataRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse,
    PushTelemetryRequest, PushTelemetryResponse, ReadShareGroupStateRequest,
    ReadShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
pub use kafka_wire::{
    KafkaMessage as Message, KafkaRequest as Request, KafkaResponse as Answer, RequestResponsePair,
};
pub use kafka_wire::{
    add_offsets_to_txn_request, add_offsets_to_txn_response, add_partitions_to_txn_request,
    add_partitions_to_txn_response, add_raft_voter_request, add_raft_voter_response,
    allocate_producer_ids_request, allocate_producer_ids_response, alter_client_quotas_request,
    alter_client_quotas_response, alter_configs_request, alter_configs_response,
    alter_partition_reassignments_request, alter_partition_reassignments_response,
    alter_partition_request, alter_partition_response, alter_replica_log_dirs_request,
    alter_replica_log_dirs_response, alter_share_group_offsets_request,
    alter_share_group_offsets_response, alter_user_scram_credentials_request,
    alter_user_scram_credentials_response, api_versions_request, api_versions_response,
    broker_heartbeat_request, broker_heartbeat_response, broker_registration_request,
    broker_registration_response, consumer_group_describe_request,
    consumer_group_describe_response, consumer_group_heartbeat_request,
    consumer_group_heartbeat_response, create_acls_request, create_acls_response,
    create_delegation_token_request, create_delegation_token_response, create_partitions_request,
    create_partitions_response, create_topics_request, create_topics_response, delete_acls_request,
    delete_acls_response, delete_groups_request, delete_groups_response, delete_records_request,
    delete_records_response, delete_share_group_offsets_request,
    delete_share_group_offsets_response, delete_share_group_state_request,
    delete_share_group_state_response, delete_topics_request, delete_topics_response,
    describe_acls_request, describe_acls_response, describe_client_quotas_request,
    describe_client_quotas_response, describe_cluster_request, describe_cluster_response,
    describe_configs_request, describe_configs_response, describe_delegation_token_request,
    describe_delegation_token_response, describe_groups_request, describe_groups_response,
    describe_log_dirs_request, describe_log_dirs_response, describe_producers_request,
    describe_producers_response, describe_quorum_request, describe_quorum_response,
    describe_share_group_offsets_request, describe_share_group_offsets_response,
    describe_topic_partitions_request, describe_topic_partitions_response,
    describe_transactions_request, describe_transactions_response,
    describe_user_scram_credentials_request, describe_user_scram_credentials_response,
    elect_leaders_request, elect_leaders_response, end_txn_request, end_txn_response,
    expire_delegation_token_request, expire_delegation_token_response, fetch_request,
    fetch_response, find_coordinator_request, find_coordinator_response,
    get_telemetry_subscriptions_request, get_telemetry_subscriptions_response, heartbeat_request,
    heartbeat_response, incremental_alter_configs_request, incremental_alter_configs_response,
    init_producer_id_request, init_producer_id_response, initialize_share_group_state_request,
    initialize_share_group_state_response, join_group_request, join_group_response,
    leave_group_request, leave_group_response, list_config_resources_request,
    list_config_resources_response, list_groups_request, list_groups_response,
    list_offsets_request, list_offsets_response, list_partition_reassignments_request,
    list_partition_reassignments_response, list_transactions_request, list_transactions_response,
    metadata_request, metadata_response, offset_commit_request, offset_commit_response,
    offset_delete_request, offset_delete_response, offset_fetch_request, offset_fetch_response,
    offset_for_leader_epoch_request, offset_for_leader_epoch_response, produce_request,
    produce_response, push_telemetry_request, push_telemetry_response,
    read_share_group_state_request, read_share_group_state_response,
    read_share_group_state_summary_request, read_share_group_state_summary_response,
    remove_raft_voter_request, remove_raft_voter_response, renew_delegation_token_request,
    renew_delegation_token_response, sasl_authenticate_request, sasl_authenticate_response,
    sasl_handshake_request, sasl_handshake_response, share_acknowledge_request,
    share_acknowledge_response, share_fetch_request, share_fetch_response,
    share_group_describe_request, share_group_describe_response, share_group_heartbeat_request,
    share_group_heartbeat_response, streams_group_describe_request,
    streams_group_describe_response, streams_group_heartbeat_request,
    streams_group_heartbeat_response, streams_group_topology_description_update_request,
    streams_group_topology_description_update_response, sync_group_request, sync_group_response,
    txn_offset_commit_request, txn_offset_commit_response, unregister_broker_request,
    unregister_broker_response, update_features_request, update_features_response,
    write_share_group_state_request, write_share_group_state_response, write_txn_markers_request,
    write_txn_markers_response,
};
pub use kafka_wire_core::{StrBytes, Uuid};

pub use super::unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};

pub use super::streams_describe::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use crate::model;

/// Converts an id to the codec's UUID type.
pub fn wire_uuid(id: model::Uuid) -> Uuid {
    Uuid::from_bytes(id.0)
}

/// Converts the codec's UUID type to [`model::Uuid`].
pub fn model_uuid(id: Uuid) -> model::Uuid {
    model::Uuid(id.to_bytes())
}

/// Builds a message from its default: `message!(DeleteTopicsResponse { responses: topics })`.
///
/// The structs of the codec crate may gain fields, so they cannot be written as literals.
#[macro_export]
macro_rules! message {
    ($name:ty { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(unused_mut)]
        let mut message = <$name>::default();
        $(message.$field = $value;)*
        message
    }};
}
