//! The permissions that each request requires, and the error without them. The errors were recorded
//! from Kafka 4.4.0 for a user with no ACLs.

use std::fmt::Debug;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::authorization::Authorization;
use crate::request_context::Operation::{self, *};
use crate::request_context::Resource::{self, Cluster, Group, Topic, TransactionalId};
use crate::table::API_TABLE;
use crate::tests::fixture::Fixture;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::Request as ControllerRequest;
use milena_security::{Acl, AclFilter, AclPattern, Action, Authorizer, Permission};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::{self, *};

const T: Resource<'_> = Topic("t");
const G: Resource<'_> = Group("g");
const X: Resource<'_> = TransactionalId("x");

/// A request and the permissions that it requires.
struct Case {
    request: &'static str,
    needs: &'static [(Operation, Resource<'static>)],
    refused: ErrorCode,
    /// Sends the request and returns the error codes in the response.
    send: fn(&Fixture) -> Vec<i16>,
}

/// Returns every nonzero error code in a response, at any depth.
fn errors(response: &impl Debug) -> Vec<i16> {
    let text = format!("{response:?}");
    text.split("error_code: ")
        .skip(1)
        .filter_map(|rest| {
            let end = rest.find(|letter: char| letter != '-' && !letter.is_ascii_digit());
            rest[..end.unwrap_or(rest.len())].parse::<i16>().ok()
        })
        .filter(|code| *code != 0)
        .collect()
}

macro_rules! cases {
    ($($request:ident $version:literal { $($field:ident: $value:expr),* $(,)? } => $response:ident
        needs $needs:expr, else $refused:ident;)*) => {
        &[$(Case {
            request: stringify!($request),
            needs: $needs,
            refused: ErrorCode::$refused,
            send: |fixture| {
                let request = message!($request { $($field: $value),* });
                let response: $response = fixture.request($version, request);
                errors(&response)
            },
        }),*]
    };
}

/// Requests that need no permission or have their own rules.
const OPEN: &[&str] = &[
    "ApiVersionsRequest",
    // As in Kafka, any authenticated client may report its metrics.
    "GetTelemetrySubscriptionsRequest",
    "PushTelemetryRequest",
    // Authentication precedes authorization.
    "SaslHandshakeRequest",
    "SaslAuthenticateRequest",
    // The results are filtered by permission.
    "ListGroupsRequest",
    "ListTransactionsRequest",
    "DescribeClusterRequest",
    // These require an authenticated principal.
    "CreateDelegationTokenRequest",
    "RenewDelegationTokenRequest",
    "ExpireDelegationTokenRequest",
    "DescribeDelegationTokenRequest",
];

const CASES: &[Case] = cases! {
    ProduceRequest 9 { acks: 1, topic_data: vec![message!(produce_request::TopicProduceData {
        name: "t".into(), partition_data: vec![Default::default()] })] } => ProduceResponse
        needs &[(Write, T)], else TopicAuthorizationFailed;
    ProduceRequest 9 { acks: 1, transactional_id: Some("x".into()),
        topic_data: vec![message!(produce_request::TopicProduceData {
            name: "t".into(), partition_data: vec![Default::default()] })] } => ProduceResponse
        needs &[(Write, X), (Write, T)], else TransactionalIdAuthorizationFailed;
    FetchRequest 12 { replica_id: -1, topics: vec![message!(fetch_request::FetchTopic {
        topic: "t".into(), partitions: vec![Default::default()] })] } => FetchResponse
        needs &[(Read, T)], else TopicAuthorizationFailed;
    FetchRequest 12 { replica_id: 7, topics: vec![message!(fetch_request::FetchTopic {
        topic: "t".into(), partitions: vec![Default::default()] })] } => FetchResponse
        needs &[(ClusterAction, Cluster)], else TopicAuthorizationFailed;
    ListOffsetsRequest 7 { topics: vec![message!(list_offsets_request::ListOffsetsTopic {
        name: "t".into(), partitions: vec![Default::default()] })] } => ListOffsetsResponse
        needs &[(Describe, T)], else TopicAuthorizationFailed;
    MetadataRequest 12 { topics: Some(vec![message!(metadata_request::MetadataRequestTopic {
        name: Some("t".into()) })]) } => MetadataResponse
        needs &[(Describe, T)], else TopicAuthorizationFailed;
    MetadataRequest 12 { allow_auto_topic_creation: true,
        topics: Some(vec![message!(metadata_request::MetadataRequestTopic {
            name: Some("new".into()) })]) } => MetadataResponse
        needs &[(Describe, Topic("new")), (Create, Topic("new"))], else TopicAuthorizationFailed;
    OffsetCommitRequest 8 { group_id: "g".into(),
        topics: vec![message!(offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(), partitions: vec![Default::default()] })] } => OffsetCommitResponse
        needs &[(Read, G), (Read, T)], else GroupAuthorizationFailed;
    InitializeShareGroupStateRequest 0 { group_id: "g".into(),
        topics: vec![message!(initialize_share_group_state_request::InitializeStateData {
            partitions: vec![Default::default()] })] } => InitializeShareGroupStateResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    ReadShareGroupStateRequest 0 { group_id: "g".into(),
        topics: vec![message!(read_share_group_state_request::ReadStateData {
            partitions: vec![Default::default()] })] } => ReadShareGroupStateResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    WriteShareGroupStateRequest 1 { group_id: "g".into(),
        topics: vec![message!(write_share_group_state_request::WriteStateData {
            partitions: vec![Default::default()] })] } => WriteShareGroupStateResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    DeleteShareGroupStateRequest 0 { group_id: "g".into(),
        topics: vec![message!(delete_share_group_state_request::DeleteStateData {
            partitions: vec![Default::default()] })] } => DeleteShareGroupStateResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    ReadShareGroupStateSummaryRequest 1 { group_id: "g".into(),
        topics: vec![message!(read_share_group_state_summary_request::ReadStateSummaryData {
            partitions: vec![Default::default()] })] } => ReadShareGroupStateSummaryResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    FindCoordinatorRequest 6 { key_type: 2,
        coordinator_keys: vec!["g:AAAAAAAAAAAAAAAAAAABBA:0".into()] } => FindCoordinatorResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    OffsetFetchRequest 7 { group_id: "g".into() } => OffsetFetchResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    FindCoordinatorRequest 4 { coordinator_keys: vec!["g".into()] } => FindCoordinatorResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    FindCoordinatorRequest 4 { key_type: 1, coordinator_keys: vec!["x".into()] } => FindCoordinatorResponse
        needs &[(Describe, X)], else TransactionalIdAuthorizationFailed;
    JoinGroupRequest 5 { group_id: "g".into() } => JoinGroupResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    HeartbeatRequest 4 { group_id: "g".into() } => HeartbeatResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    LeaveGroupRequest 4 { group_id: "g".into() } => LeaveGroupResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    SyncGroupRequest 4 { group_id: "g".into() } => SyncGroupResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    DescribeGroupsRequest 5 { groups: vec!["g".into()] } => DescribeGroupsResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    CreateTopicsRequest 7 { timeout_ms: 1000, topics: vec![message!(create_topics_request::CreatableTopic {
        name: "new".into(), num_partitions: 1, replication_factor: 1 })] } => CreateTopicsResponse
        needs &[(Create, Topic("new")), (DescribeConfigs, Topic("new"))], else TopicAuthorizationFailed;
    DeleteTopicsRequest 6 { timeout_ms: 1000, topics: vec![message!(delete_topics_request::DeleteTopicState {
        name: Some("t".into()) })] } => DeleteTopicsResponse
        needs &[(Delete, T)], else TopicAuthorizationFailed;
    DeleteRecordsRequest 2 { topics: vec![message!(delete_records_request::DeleteRecordsTopic {
        name: "t".into(), partitions: vec![Default::default()] })] } => DeleteRecordsResponse
        needs &[(Delete, T)], else TopicAuthorizationFailed;
    InitProducerIdRequest 4 { transactional_id: None, producer_id: -1, producer_epoch: -1 } => InitProducerIdResponse
        needs &[(IdempotentWrite, Cluster)], else ClusterAuthorizationFailed;
    InitProducerIdRequest 4 { transactional_id: None, producer_id: -1, producer_epoch: -1 } => InitProducerIdResponse
        needs &[(Write, T)], else ClusterAuthorizationFailed;
    InitProducerIdRequest 4 { transactional_id: Some("x".into()), transaction_timeout_ms: 1000,
        producer_id: -1, producer_epoch: -1 } => InitProducerIdResponse
        needs &[(Write, X)], else TransactionalIdAuthorizationFailed;
    OffsetForLeaderEpochRequest 4 { topics: vec![message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: "t".into(), partitions: vec![Default::default()] })] } => OffsetForLeaderEpochResponse
        needs &[(Describe, T)], else TopicAuthorizationFailed;
    OffsetForLeaderEpochRequest 4 { topics: vec![message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: "t".into(), partitions: vec![Default::default()] })] } => OffsetForLeaderEpochResponse
        needs &[(ClusterAction, Cluster)], else TopicAuthorizationFailed;
    AddPartitionsToTxnRequest 3 { v3_and_below_transactional_id: "x".into(),
        v3_and_below_topics: vec![message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: "t".into(), partitions: vec![0] })] } => AddPartitionsToTxnResponse
        needs &[(Write, X), (Write, T)], else TransactionalIdAuthorizationFailed;
    AddPartitionsToTxnRequest 4 {
        transactions: vec![message!(add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
            transactional_id: "x".into() })] } => AddPartitionsToTxnResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    AddOffsetsToTxnRequest 3 { transactional_id: "x".into(), group_id: "g".into() } => AddOffsetsToTxnResponse
        needs &[(Write, X), (Read, G)], else TransactionalIdAuthorizationFailed;
    EndTxnRequest 3 { transactional_id: "x".into() } => EndTxnResponse
        needs &[(Write, X)], else TransactionalIdAuthorizationFailed;
    WriteTxnMarkersRequest 1 { markers: vec![message!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: "t".into(), partition_indexes: vec![0] })] })] } => WriteTxnMarkersResponse
        needs &[(ClusterAction, Cluster)], else ClusterAuthorizationFailed;
    WriteTxnMarkersRequest 1 { markers: vec![message!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: "t".into(), partition_indexes: vec![0] })] })] } => WriteTxnMarkersResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    TxnOffsetCommitRequest 3 { transactional_id: "x".into(), group_id: "g".into(),
        topics: vec![message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: "t".into(), partitions: vec![Default::default()] })] } => TxnOffsetCommitResponse
        needs &[(Write, X), (Read, G), (Read, T)], else TransactionalIdAuthorizationFailed;
    DescribeAclsRequest 3 { pattern_type_filter: 1 } => DescribeAclsResponse
        needs &[(Describe, Cluster)], else ClusterAuthorizationFailed;
    CreateAclsRequest 3 { creations: vec![message!(create_acls_request::AclCreation {
        resource_pattern_type: 3 })] } => CreateAclsResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DeleteAclsRequest 3 { filters: vec![message!(delete_acls_request::DeleteAclsFilter {
        pattern_type_filter: 1 })] } => DeleteAclsResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DescribeConfigsRequest 4 { resources: vec![message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 2, resource_name: "t".into() })] } => DescribeConfigsResponse
        needs &[(DescribeConfigs, T)], else TopicAuthorizationFailed;
    DescribeConfigsRequest 4 { resources: vec![message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 32, resource_name: "g".into() })] } => DescribeConfigsResponse
        needs &[(DescribeConfigs, G)], else GroupAuthorizationFailed;
    DescribeConfigsRequest 4 { resources: vec![message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 4, resource_name: "1".into() })] } => DescribeConfigsResponse
        needs &[(DescribeConfigs, Cluster)], else ClusterAuthorizationFailed;
    AlterConfigsRequest 2 { resources: vec![message!(alter_configs_request::AlterConfigsResource {
        resource_type: 2, resource_name: "t".into() })] } => AlterConfigsResponse
        needs &[(AlterConfigs, T)], else TopicAuthorizationFailed;
    IncrementalAlterConfigsRequest 1 {
        resources: vec![message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 32, resource_name: "g".into() })] } => IncrementalAlterConfigsResponse
        needs &[(AlterConfigs, G)], else GroupAuthorizationFailed;
    IncrementalAlterConfigsRequest 1 {
        resources: vec![message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 8, resource_name: "1".into() })] } => IncrementalAlterConfigsResponse
        needs &[(AlterConfigs, Cluster)], else ClusterAuthorizationFailed;
    AlterReplicaLogDirsRequest 2 { dirs: vec![message!(alter_replica_log_dirs_request::AlterReplicaLogDir {
        path: "/data".into(),
        topics: vec![message!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
            name: "t".into(), partitions: vec![0] })] })] } => AlterReplicaLogDirsResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DescribeLogDirsRequest 4 { topics: None } => DescribeLogDirsResponse
        needs &[(Describe, Cluster)], else ClusterAuthorizationFailed;
    CreatePartitionsRequest 3 { timeout_ms: 1000,
        topics: vec![message!(create_partitions_request::CreatePartitionsTopic {
            name: "t".into(), count: 2, assignments: None })] } => CreatePartitionsResponse
        needs &[(Alter, T)], else TopicAuthorizationFailed;
    DeleteGroupsRequest 2 { groups_names: vec!["g".into()] } => DeleteGroupsResponse
        needs &[(Delete, G)], else GroupAuthorizationFailed;
    ElectLeadersRequest 2 { topic_partitions: None } => ElectLeadersResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    AlterPartitionReassignmentsRequest 0 {} => AlterPartitionReassignmentsResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    ListPartitionReassignmentsRequest 0 { topics: None } => ListPartitionReassignmentsResponse
        needs &[(Describe, Cluster)], else ClusterAuthorizationFailed;
    OffsetDeleteRequest 0 { group_id: "g".into(),
        topics: vec![message!(offset_delete_request::OffsetDeleteRequestTopic {
            name: "t".into(), partitions: vec![Default::default()] })] } => OffsetDeleteResponse
        needs &[(Delete, G)], else GroupAuthorizationFailed;
    DescribeQuorumRequest 1 {} => DescribeQuorumResponse
        needs &[(Describe, Cluster)], else ClusterAuthorizationFailed;
    UpdateFeaturesRequest 1 {} => UpdateFeaturesResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DescribeProducersRequest 0 { topics: vec![message!(describe_producers_request::TopicRequest {
        name: "t".into(), partition_indexes: vec![0] })] } => DescribeProducersResponse
        needs &[(Read, T)], else TopicAuthorizationFailed;
    UnregisterBrokerRequest 0 { broker_id: 9 } => UnregisterBrokerResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    UnregisterControllerRequest 0 { controller_id: 9 } => UnregisterControllerResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DescribeTransactionsRequest 0 { transactional_ids: vec!["x".into()] } => DescribeTransactionsResponse
        needs &[(Describe, X)], else TransactionalIdAuthorizationFailed;
    ConsumerGroupHeartbeatRequest 0 { group_id: "g".into(), subscribed_topic_names: Some(vec!["t".into()]) }
        => ConsumerGroupHeartbeatResponse
        needs &[(Read, G), (Describe, T)], else GroupAuthorizationFailed;
    ConsumerGroupDescribeRequest 0 { group_ids: vec!["g".into()] } => ConsumerGroupDescribeResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    StreamsGroupHeartbeatRequest 1 { group_id: "g".into(),
        topology: Some(message!(streams_group_heartbeat_request::Topology {
            subtopologies: vec![message!(streams_group_heartbeat_request::Subtopology {
                source_topics: vec!["t".into()] })] })) } => StreamsGroupHeartbeatResponse
        needs &[(Read, G), (Describe, T)], else GroupAuthorizationFailed;
    StreamsGroupDescribeRequest 1 { group_ids: vec!["g".into()] } => StreamsGroupDescribeResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    StreamsGroupTopologyDescriptionUpdateRequest 0 { group_id: "g".into() }
        => StreamsGroupTopologyDescriptionUpdateResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    ListConfigResourcesRequest 1 {} => ListConfigResourcesResponse
        needs &[(DescribeConfigs, Cluster)], else ClusterAuthorizationFailed;
    DescribeTopicPartitionsRequest 0 { topics: vec![message!(describe_topic_partitions_request::TopicRequest {
        name: "t".into() })], response_partition_limit: 10 } => DescribeTopicPartitionsResponse
        needs &[(Describe, T)], else TopicAuthorizationFailed;
    ShareGroupHeartbeatRequest 1 { group_id: "g".into(), member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]) } => ShareGroupHeartbeatResponse
        needs &[(Read, G), (Describe, T)], else GroupAuthorizationFailed;
    ShareGroupDescribeRequest 1 { group_ids: vec!["g".into()] } => ShareGroupDescribeResponse
        needs &[(Describe, G)], else GroupAuthorizationFailed;
    DescribeShareGroupOffsetsRequest 1 { groups: vec![message!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
            group_id: "g".into(), topics: Some(vec![message!(
                describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
                    topic_name: "t".into(), partitions: vec![0] })]) })] }
        => DescribeShareGroupOffsetsResponse
        needs &[(Describe, G), (Describe, T)], else GroupAuthorizationFailed;
    AlterShareGroupOffsetsRequest 0 { group_id: "g".into(), topics: vec![message!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
            topic_name: "t".into(), partitions: vec![Default::default()] })] }
        => AlterShareGroupOffsetsResponse
        needs &[(Read, G), (Read, T)], else GroupAuthorizationFailed;
    DeleteShareGroupOffsetsRequest 0 { group_id: "g".into(), topics: vec![message!(
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
            topic_name: "t".into() })] } => DeleteShareGroupOffsetsResponse
        needs &[(Delete, G), (Read, T)], else GroupAuthorizationFailed;
    DescribeUserScramCredentialsRequest 0 {} => DescribeUserScramCredentialsResponse
        needs &[(Describe, Cluster)], else ClusterAuthorizationFailed;
    AlterUserScramCredentialsRequest 0 { deletions: vec![message!(
        alter_user_scram_credentials_request::ScramCredentialDeletion {
            name: "u".into(), mechanism: 1 })] } => AlterUserScramCredentialsResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    DescribeClientQuotasRequest 1 {} => DescribeClientQuotasResponse
        needs &[(DescribeConfigs, Cluster)], else ClusterAuthorizationFailed;
    AlterClientQuotasRequest 1 { entries: vec![message!(alter_client_quotas_request::EntryData {
        entity: vec![message!(alter_client_quotas_request::EntityData {
            entity_type: "user".into(), entity_name: Some("u".into()) })],
        ops: vec![message!(alter_client_quotas_request::OpData {
            key: "producer_byte_rate".into(), value: 1.0 })] })] } => AlterClientQuotasResponse
        needs &[(AlterConfigs, Cluster)], else ClusterAuthorizationFailed;
    ShareFetchRequest 2 { group_id: Some("g".into()), member_id: Some("m".into()) } => ShareFetchResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    ShareAcknowledgeRequest 2 { group_id: Some("g".into()), member_id: Some("m".into()) } => ShareAcknowledgeResponse
        needs &[(Read, G)], else GroupAuthorizationFailed;
    AddRaftVoterRequest 0 {} => AddRaftVoterResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
    RemoveRaftVoterRequest 0 {} => RemoveRaftVoterResponse
        needs &[(Alter, Cluster)], else ClusterAuthorizationFailed;
};

/// A broker with one topic, and a connection whose user has no permissions.
fn unprivileged() -> Fixture {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    fixture.controller.request_count.set(0);
    fixture.with_acls("nobody")
}

fn grant(fixture: &Fixture, needs: &[(Operation, Resource<'_>)]) {
    let acl = |(operation, resource): &(Operation, Resource<'_>)| {
        let (resource, name) = resource.named();
        Acl {
            resource,
            pattern: AclPattern::Literal(name.to_owned()),
            principal: "User:nobody".to_owned(),
            host: "127.0.0.1".to_owned(),
            operation: *operation,
            permission: Permission::Allow,
        }
    };
    let acls = needs.iter().map(acl).collect();
    fixture
        .controller
        .plan(ControllerRequest::CreateAcls { acls });
}

fn revoke(fixture: &Fixture) {
    let filters = vec![AclFilter::ANY];
    fixture
        .controller
        .plan(ControllerRequest::DeleteAcls { filters });
}

fn is_refusal(code: &i16) -> bool {
    (29..=31).contains(code) || *code == 53
}

#[test]
fn every_served_request_is_covered() {
    for row in API_TABLE {
        let is_covered = CASES.iter().any(|case| case.request == row.name);
        assert_ne!(is_covered, OPEN.contains(&row.name), "{}", row.name);
    }
}

/// Asserts that every request is denied and has no effect.
fn assert_refused(fixture: &Fixture) {
    let version = fixture.gateway.image.load().version;
    for case in CASES {
        let codes = (case.send)(fixture);
        let is_refused = !codes.is_empty() && codes.iter().all(|code| *code == case.refused.code());
        assert!(is_refused, "{} returned {codes:?}", case.request);
    }
    assert_eq!(fixture.gateway.image.load().version, version);
    assert_eq!(fixture.controller.request_count.get(), 0);
    assert!(fixture.groups.requests.borrow().is_empty());
}

#[test]
fn a_dead_letter_topic_requires_write_on_it() {
    let fixture = unprivileged();
    let set = |topic: &str| {
        let config = message!(incremental_alter_configs_request::AlterableConfig {
            name: "errors.deadletterqueue.topic.name".into(),
            value: Some(topic.into()),
        });
        let resource = message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 32,
            resource_name: "g".into(),
            configs: vec![config],
        });
        let request = message!(IncrementalAlterConfigsRequest {
            resources: vec![resource]
        });
        let response: IncrementalAlterConfigsResponse = fixture.request(1, request);
        errors(&response)
    };
    grant(&fixture, &[(AlterConfigs, G), (Write, Topic("dlq.own"))]);
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(set("dlq.other"), [denied]);
    assert_eq!(fixture.controller.request_count.get(), 0);
    assert!(set("dlq.own").is_empty());
    assert!(set("").is_empty());
}

#[test]
fn a_user_without_permissions_is_denied_everything() {
    assert_refused(&unprivileged());
}

/// An authorizer that denies everything.
struct Nothing;

impl Authorizer for Nothing {
    fn authorize(&self, _: &Action<'_>) -> bool {
        false
    }

    fn authorize_by_resource_type(&self, _: &Action<'_>) -> bool {
        false
    }
}

#[test]
fn the_authorizer_of_a_host_program_replaces_acls() {
    let fixture = unprivileged();
    let guarded = fixture.guarded(Authorization::of_host(Arc::new(Nothing)), "root");
    assert_refused(&guarded);
}

#[test]
fn each_listed_permission_is_necessary_and_together_they_are_sufficient() {
    for case in CASES {
        for missing in 0..case.needs.len() {
            let fixture = unprivileged();
            let others: Vec<_> = case
                .needs
                .iter()
                .enumerate()
                .filter(|(at, _)| *at != missing)
                .map(|(_, need)| *need)
                .collect();
            grant(&fixture, &others);
            let codes = (case.send)(&fixture);
            assert!(
                codes.iter().any(is_refusal),
                "{} without {:?}: {codes:?}",
                case.request,
                case.needs[missing]
            );
            revoke(&fixture);
            grant(&fixture, case.needs);
            let codes = (case.send)(&fixture);
            assert!(!codes.iter().any(is_refusal), "{}: {codes:?}", case.request);
        }
    }
}

#[test]
fn only_an_authorized_follower_fetch_keeps_a_leader_without_a_lease_serving() {
    let lease = LeaderLease::new(BrokerId(1), Clock::system(), Duration::from_secs(3_600));
    lease.renew(Duration::ZERO);
    let mut fixture = Fixture::new();
    let gateway = Rc::get_mut(&mut fixture.gateway).unwrap();
    let data = Rc::get_mut(&mut gateway.data).unwrap();
    data.router = data.router.clone().with_lease(lease);
    fixture.create("t", 1, &[]);
    fixture.register(2, &[("PLAINTEXT", 9092)]);
    let image = fixture.gateway.image.load_full();
    let mut partition = image.topic("t").unwrap().partitions[0].clone();
    partition.isr = [BrokerId(1), BrokerId(2)].into();

    for (user, is_suspended) in [("nobody", true), ("root", false)] {
        let request = message!(FetchRequest { replica_id: 2 });
        let _: FetchResponse = fixture.with_acls(user).request(12, request);
        let lease = fixture.gateway.data.router.lease();
        assert_eq!(lease.suspends(&partition), is_suspended, "{user}");
    }
}

#[test]
fn topic_existence_is_hidden_without_describe_permission() {
    let fixture = unprivileged();
    let send = |name: &str| {
        let topics = vec![message!(metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })];
        let request = message!(MetadataRequest {
            topics: Some(topics)
        });
        let mut response: MetadataResponse = fixture.request(12, request);
        let mut topic = response.topics.remove(0);
        topic.name = None;
        topic
    };
    assert_eq!(send("t"), send("nosuch"));
    let all: MetadataResponse = fixture.request(12, message!(MetadataRequest { topics: None }));
    assert!(all.topics.is_empty());

    let id = fixture.gateway.image.load().topic("t").unwrap().id;
    let topics = vec![message!(metadata_request::MetadataRequestTopic {
        name: None,
        topic_id: messages::wire_uuid(id),
    })];
    let request = message!(MetadataRequest {
        topics: Some(topics)
    });
    let by_id: MetadataResponse = fixture.request(12, request);
    assert_eq!(
        (by_id.topics[0].error_code, &by_id.topics[0].name),
        (29, &None)
    );
}

#[test]
fn authorized_operations_are_those_that_acls_allow() {
    let fixture = unprivileged();
    let cluster = || {
        let request = message!(DescribeClusterRequest {
            include_cluster_authorized_operations: true
        });
        let response: DescribeClusterResponse = fixture.request(1, request);
        response.cluster_authorized_operations
    };
    grant(&fixture, &[(Create, Cluster)]);
    assert_eq!(cluster(), 0);
    grant(&fixture, &[(Alter, Cluster), (Read, T)]);
    let bits =
        |operations: &[Operation]| operations.iter().map(|one| 1 << *one as i32).sum::<i32>();
    assert_eq!(cluster(), bits(&[Create, Alter, Describe]));
    let request = message!(MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
    });
    let response: MetadataResponse = fixture.request(12, request);
    let operations = response.topics[0].topic_authorized_operations;
    assert_eq!(operations, bits(&[Read, Describe]));
}

#[test]
fn deleting_a_missing_topic_with_describe_permission_returns_unknown_topic() {
    let fixture = unprivileged();
    let delete = |name: &str| {
        let request = message!(DeleteTopicsRequest {
            topic_names: vec![name.into()]
        });
        let response: DeleteTopicsResponse = fixture.request(5, request);
        response.responses[0].error_code
    };
    assert_eq!((delete("t"), delete("missing")), (29, 29));
    grant(&fixture, &[(Describe, T), (Describe, Topic("missing"))]);
    assert_eq!((delete("t"), delete("missing")), (29, 3));
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn deleting_by_id_returns_the_name_only_with_describe_permission() {
    let fixture = unprivileged();
    let id = fixture.gateway.image.load().topic("t").unwrap().id;
    let delete = || {
        let topic = message!(delete_topics_request::DeleteTopicState {
            name: None,
            topic_id: messages::wire_uuid(id),
        });
        let request = message!(DeleteTopicsRequest {
            topics: vec![topic]
        });
        let mut response: DeleteTopicsResponse = fixture.request(6, request);
        let result = response.responses.remove(0);
        (result.error_code, result.name)
    };
    assert_eq!(delete(), (29, None));
    grant(&fixture, &[(Describe, T)]);
    assert_eq!(delete(), (29, Some("t".into())));
}
