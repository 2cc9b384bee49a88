//! The requests that are not recorded as changes. Their denials are recorded all the same.

use super::{Audited, Recorder};
use milena_wire::protocol::messages;

macro_rules! not_changes {
    ($($request:ident)*) => {
        $(impl Audited for messages::$request {
            const CHANGES: bool = false;

            fn describe(&self, _: &Self::Response, _: &mut Recorder<'_>) {}
        })*
    };
}

// These have their own events: writes, reads, logins and automatically created topics.
not_changes! {
    ProduceRequest FetchRequest ShareFetchRequest SaslHandshakeRequest SaslAuthenticateRequest
    MetadataRequest StreamsGroupHeartbeatRequest
}

// Queries.
not_changes! {
    ListOffsetsRequest OffsetFetchRequest FindCoordinatorRequest DescribeGroupsRequest
    ListGroupsRequest ApiVersionsRequest OffsetForLeaderEpochRequest DescribeAclsRequest
    DescribeConfigsRequest DescribeLogDirsRequest DescribeDelegationTokenRequest
    ListPartitionReassignmentsRequest DescribeClientQuotasRequest
    DescribeUserScramCredentialsRequest DescribeQuorumRequest DescribeClusterRequest
    DescribeProducersRequest DescribeTransactionsRequest ListTransactionsRequest
    ConsumerGroupDescribeRequest GetTelemetrySubscriptionsRequest ListConfigResourcesRequest
    DescribeTopicPartitionsRequest ShareGroupDescribeRequest StreamsGroupDescribeRequest
    DescribeShareGroupOffsetsRequest
}

// The ordinary work of producers and consumers.
not_changes! {
    JoinGroupRequest HeartbeatRequest SyncGroupRequest InitProducerIdRequest
    AddPartitionsToTxnRequest AddOffsetsToTxnRequest EndTxnRequest TxnOffsetCommitRequest
    ConsumerGroupHeartbeatRequest PushTelemetryRequest ShareGroupHeartbeatRequest
    ShareAcknowledgeRequest StreamsGroupTopologyDescriptionUpdateRequest
}

// Requests between brokers.
not_changes! {
    InitializeShareGroupStateRequest ReadShareGroupStateRequest WriteShareGroupStateRequest
    DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest
}
