//! Tests of the layouts against the generated decoder.

use bytes::{BufMut, BytesMut};

use super::*;
use crate::protocol::messages::{self, Request};
use crate::protocol::tests::sample::Sample;
use crate::protocol::writer::put_count;
use crate::protocol::{STRING_BYTES_MAX, api_key, decode_body, encode_body, supported_versions};

/// Writes random requests of a layout, and counts their elements.
struct Generator {
    sample: Sample,
    body: BytesMut,
    flexible: bool,
    elements: usize,
}

impl Generator {
    fn structure(&mut self, mut layout: &[u8]) {
        while let Some(field) = take_field(&mut layout) {
            self.field(field);
        }
        if self.flexible {
            self.body.put_u8(0);
        }
    }

    fn field(&mut self, field: Field<'_>) {
        let count = self.sample.below(4);
        match field {
            // Ones are valid in every type, booleans included.
            Field::Fixed(bytes) => self.body.put_bytes(1, bytes),
            Field::String if !self.flexible => {
                self.body.put_i16(count as i16);
                self.body.put_bytes(b'x', count);
            }
            Field::String | Field::Bytes | Field::Values(b"1") => {
                put_count(&mut self.body, self.flexible, count).unwrap();
                self.body.put_bytes(b'x', count);
            }
            Field::Values(mut layout) => {
                let value = take_field(&mut layout).unwrap();
                self.array(count, value);
            }
            Field::Structures(layout) => self.array(count, Field::Structure(layout)),
            Field::Structure(layout) => self.structure(layout),
            Field::NullableStructure(_) if count == 0 => self.body.put_i8(-1),
            Field::NullableStructure(layout) => {
                self.body.put_i8(1);
                self.structure(layout);
            }
        }
    }

    fn array(&mut self, count: usize, element: Field<'_>) {
        put_count(&mut self.body, self.flexible, count).unwrap();
        self.elements += count;
        (0..count).for_each(|_| self.field(element));
    }
}

/// Checks that what the layouts of a request describe is what its codec reads and writes.
fn check<R: Request>() -> i16 {
    let key = R::API_KEY.value();
    let (lowest, highest) = supported_versions(key).unwrap();
    for (version, seed) in (lowest..=highest).flat_map(|it| (0..20).map(move |seed| (it, seed))) {
        let mut generator = Generator {
            sample: Sample::new(seed),
            body: BytesMut::new(),
            flexible: flexibility(key, version).unwrap(),
            elements: 0,
        };
        let name = format!("{} version {version}", R::NAME);
        generator.structure(layout(key, version).expect(&name).as_bytes());
        let body = generator.body.freeze();
        let decoded: R = decode_body(body.clone(), version).expect(&name);
        assert_eq!(encode_body(&decoded, version).unwrap(), body, "{name}");
        let counted = count_elements(key, version, &body);
        assert_eq!(counted, Ok(generator.elements), "{name}");
    }
    key
}

macro_rules! check_all {
    ($($request:ident)*) => { vec![$(check::<messages::$request>()),*] };
}

#[test]
fn every_layout_matches_the_codec() {
    let checked = check_all! {
        ProduceRequest FetchRequest ListOffsetsRequest MetadataRequest OffsetCommitRequest
        OffsetFetchRequest FindCoordinatorRequest JoinGroupRequest HeartbeatRequest
        LeaveGroupRequest SyncGroupRequest DescribeGroupsRequest ListGroupsRequest
        SaslHandshakeRequest ApiVersionsRequest CreateTopicsRequest DeleteTopicsRequest
        DeleteRecordsRequest InitProducerIdRequest OffsetForLeaderEpochRequest
        AddPartitionsToTxnRequest AddOffsetsToTxnRequest EndTxnRequest WriteTxnMarkersRequest
        TxnOffsetCommitRequest DescribeAclsRequest CreateAclsRequest DeleteAclsRequest
        DescribeConfigsRequest AlterConfigsRequest AlterReplicaLogDirsRequest
        DescribeLogDirsRequest SaslAuthenticateRequest CreatePartitionsRequest
        CreateDelegationTokenRequest RenewDelegationTokenRequest ExpireDelegationTokenRequest
        DescribeDelegationTokenRequest DeleteGroupsRequest ElectLeadersRequest
        IncrementalAlterConfigsRequest AlterPartitionReassignmentsRequest
        ListPartitionReassignmentsRequest OffsetDeleteRequest DescribeClientQuotasRequest
        AlterClientQuotasRequest DescribeUserScramCredentialsRequest
        AlterUserScramCredentialsRequest DescribeQuorumRequest UpdateFeaturesRequest
        DescribeClusterRequest DescribeProducersRequest UnregisterBrokerRequest
        DescribeTransactionsRequest ListTransactionsRequest ConsumerGroupHeartbeatRequest
        ConsumerGroupDescribeRequest GetTelemetrySubscriptionsRequest PushTelemetryRequest
        ListConfigResourcesRequest DescribeTopicPartitionsRequest ShareGroupHeartbeatRequest
        ShareGroupDescribeRequest ShareFetchRequest ShareAcknowledgeRequest AddRaftVoterRequest
        RemoveRaftVoterRequest InitializeShareGroupStateRequest ReadShareGroupStateRequest
        WriteShareGroupStateRequest DeleteShareGroupStateRequest ReadShareGroupStateSummaryRequest
        StreamsGroupHeartbeatRequest StreamsGroupDescribeRequest DescribeShareGroupOffsetsRequest
        AlterShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest
        StreamsGroupTopologyDescriptionUpdateRequest UnregisterControllerRequest
    };
    let mut keys: Vec<i16> = LAYOUTS.iter().map(|(key, ..)| *key).collect();
    keys.dedup();
    assert_eq!(checked, keys);
    assert!(LAYOUTS.is_sorted());
}

#[test]
fn null_arrays_count_nothing_and_tagged_fields_count_one_each() {
    let body = Bytes::from_static(&[0, 1, 0, 2, 7, 0, 9, 1, 5]);
    assert_eq!(count_elements(api_key::METADATA, 12, &body), Ok(2));
}

#[test]
fn a_string_longer_than_kafka_allows_is_neither_sent_nor_accepted() {
    for (length, is_valid) in [(STRING_BYTES_MAX, true), (STRING_BYTES_MAX + 1, false)] {
        let mut body = BytesMut::new();
        put_count(&mut body, true, 1).unwrap();
        put_count(&mut body, true, length).unwrap();
        body.put_bytes(b'g', length);
        body.put_u8(0);
        let body = body.freeze();
        let counted = count_elements(api_key::DELETE_GROUPS, 2, &body);
        assert_eq!(counted.is_ok(), is_valid);
        let request: messages::DeleteGroupsRequest = decode_body(body, 2).unwrap();
        let sent = crate::protocol::encode_request_body(&request, 2);
        assert_eq!(sent.is_ok(), is_valid);
    }
}
