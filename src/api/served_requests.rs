//! The list of served requests, with their versions and handlers.
//!
//! To add a request, write a handler, add a row here, and classify it in `audit`.
//! `table` builds the dispatch table from the
//! list, and tests that must cover every request use it too. This file imports nothing, so that the
//! fuzz target can include it without building a broker.

/// Passes the list to the named macro. A row has the request type in `protocol::messages`, the
/// versions and the handler.
///
/// The versions are those of a stock Kafka 4.4 broker. Rows are in order of the requests' keys.
#[macro_export]
macro_rules! served_requests {
    ($take:ident) => {
        $take! {
            ProduceRequest                      3..=13 data::produce::handle;
            FetchRequest                        4..=18 data::fetch::handle;
            ListOffsetsRequest                  1..=11 data::list_offsets::handle;
            MetadataRequest                     0..=13 data::metadata::handle;
            OffsetCommitRequest                 2..=10 groups::offset_commit::handle;
            OffsetFetchRequest                  1..=10 groups::offset_fetch::handle;
            FindCoordinatorRequest              0..=6  groups::find_coordinator::handle;
            JoinGroupRequest                    0..=9  groups::join_group::handle;
            HeartbeatRequest                    0..=4  groups::heartbeat::handle;
            LeaveGroupRequest                   0..=5  groups::leave_group::handle;
            SyncGroupRequest                    0..=5  groups::sync_group::handle;
            DescribeGroupsRequest               0..=6  groups::describe_groups::handle;
            ListGroupsRequest                   0..=5  groups::list_groups::handle;
            SaslHandshakeRequest                0..=1  security::unexpected_sasl::handshake;
            ApiVersionsRequest                  0..=5  api_versions::handle;
            CreateTopicsRequest                 2..=7  admin::create_topics::handle;
            DeleteTopicsRequest                 1..=6  admin::delete_topics::handle;
            DeleteRecordsRequest                0..=2  data::delete_records::handle;
            InitProducerIdRequest               0..=5  transactions::init_producer_id::handle;
            OffsetForLeaderEpochRequest         2..=4  data::offset_for_leader_epoch::handle;
            AddPartitionsToTxnRequest           0..=5  transactions::add_partitions_to_txn::handle;
            AddOffsetsToTxnRequest              0..=4  transactions::add_offsets_to_txn::handle;
            EndTxnRequest                       0..=5  transactions::end_txn::handle;
            WriteTxnMarkersRequest              1..=2  transactions::write_txn_markers::handle;
            TxnOffsetCommitRequest              0..=6  transactions::txn_offset_commit::handle;
            DescribeAclsRequest                 1..=3  security::acls::describe;
            CreateAclsRequest                   1..=3  security::acls::create;
            DeleteAclsRequest                   1..=3  security::acls::delete;
            DescribeConfigsRequest              1..=4  admin::describe_configs::handle;
            AlterConfigsRequest                 0..=2  admin::alter_configs::handle;
            AlterReplicaLogDirsRequest          1..=2  admin::alter_replica_log_dirs::handle;
            DescribeLogDirsRequest              1..=5  admin::describe_log_dirs::handle;
            SaslAuthenticateRequest             0..=2  security::unexpected_sasl::authenticate;
            CreatePartitionsRequest             0..=3  admin::create_partitions::handle;
            CreateDelegationTokenRequest        1..=3  security::delegation_tokens::create;
            RenewDelegationTokenRequest         1..=2  security::delegation_tokens::renew;
            ExpireDelegationTokenRequest        1..=2  security::delegation_tokens::expire;
            DescribeDelegationTokenRequest      1..=3  security::delegation_tokens::describe;
            DeleteGroupsRequest                 0..=3  groups::delete_groups::handle;
            ElectLeadersRequest                 0..=2  admin::elect_leaders::handle;
            IncrementalAlterConfigsRequest      0..=1  admin::alter_configs::handle_incremental;
            AlterPartitionReassignmentsRequest  0..=1  admin::alter_partition_reassignments::handle;
            ListPartitionReassignmentsRequest   0..=0  admin::list_partition_reassignments::handle;
            OffsetDeleteRequest                 0..=0  groups::offset_delete::handle;
            DescribeClientQuotasRequest         0..=1  security::client_quotas::describe;
            AlterClientQuotasRequest            0..=1  security::client_quotas::alter;
            DescribeUserScramCredentialsRequest 0..=0  security::scram_credentials::describe;
            AlterUserScramCredentialsRequest    0..=0  security::scram_credentials::alter;
            DescribeQuorumRequest               0..=2  admin::describe_quorum::handle;
            UpdateFeaturesRequest               0..=2  admin::update_features::handle;
            DescribeClusterRequest              0..=2  admin::describe_cluster::handle;
            DescribeProducersRequest            0..=0  data::describe_producers::handle;
            UnregisterBrokerRequest             0..=0  admin::unregister_broker::handle;
            DescribeTransactionsRequest         0..=0  transactions::describe_transactions::handle;
            ListTransactionsRequest             0..=2  transactions::list_transactions::handle;
            ConsumerGroupHeartbeatRequest       0..=1  groups::consumer_group_heartbeat::handle;
            ConsumerGroupDescribeRequest        0..=1  groups::consumer_group_describe::handle;
            GetTelemetrySubscriptionsRequest    0..=0  client_metrics::handlers::get_subscriptions;
            PushTelemetryRequest                0..=0  client_metrics::handlers::push;
            ListConfigResourcesRequest          0..=1  admin::list_config_resources::handle;
            DescribeTopicPartitionsRequest      0..=0  admin::describe_topic_partitions::handle;
            ShareGroupHeartbeatRequest          1..=1  groups::share::heartbeat::handle;
            ShareGroupDescribeRequest           1..=1  groups::share::describe::handle;
            ShareFetchRequest                   1..=2  data::share::fetch::handle;
            ShareAcknowledgeRequest             1..=2  data::share::acknowledge::handle;
            AddRaftVoterRequest                 0..=1  admin::raft_voters::add;
            RemoveRaftVoterRequest              0..=0  admin::raft_voters::remove;
            InitializeShareGroupStateRequest    0..=0  groups::share_state::initialize;
            ReadShareGroupStateRequest          0..=0  groups::share_state::read;
            WriteShareGroupStateRequest         0..=1  groups::share_state::write;
            DeleteShareGroupStateRequest        0..=0  groups::share_state::delete;
            ReadShareGroupStateSummaryRequest   0..=1  groups::share_state::read_summary;
            StreamsGroupHeartbeatRequest        0..=1  groups::streams::heartbeat::handle;
            StreamsGroupDescribeRequest         0..=1  groups::streams::describe::handle;
            DescribeShareGroupOffsetsRequest    0..=1  groups::share::describe_offsets::handle;
            AlterShareGroupOffsetsRequest       0..=0  groups::share::alter_offsets::handle;
            DeleteShareGroupOffsetsRequest      0..=0  groups::share::delete_offsets::handle;
            StreamsGroupTopologyDescriptionUpdateRequest 0..=0 groups::streams::update_topology_description;
            UnregisterControllerRequest         0..=0  admin::unregister_controller::handle;
        }
    };
}
