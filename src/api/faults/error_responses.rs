//! Builds the response to a request that fails with an injected error, as Kafka's
//! `getErrorResponse` does: the error is set on every item that the request names.

use crate::handler::{decode, respond};
use milena_net::Reply;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::{self as m, Request as _};
use milena_wire::protocol::{RequestHead, api_key};

/// Declares the requests that have an error response. `simple` ones have a single error code.
macro_rules! error_responses {
    (simple { $($simple:ident => $response:ident,)* } $($request:ident => $build:ident,)*) => {
        const REQUESTS: &[(i16, &str)] = &[
            $((m::$request::API_KEY.value(), stringify!($request)),)*
            $((m::$simple::API_KEY.value(), stringify!($simple)),)*
        ];

        /// Returns the reply that reports `error`.
        pub(super) fn reply(head: RequestHead, error: ErrorCode) -> Reply {
            let RequestHead { api_key: key, api_version: version, correlation_id, .. } = head;
            let code = error.code();
            $(if key == m::$simple::API_KEY.value() {
                let response = message!(m::$response { error_code: code });
                return respond(correlation_id, version, &response);
            })*
            $(if key == m::$request::API_KEY.value() {
                let response = decode::<m::$request>(head).map(|request| $build(request, version, code));
                return match response {
                    Ok(Some(response)) => respond(correlation_id, version, &response),
                    Ok(None) => close(),
                    Err(malformed) => malformed,
                };
            })*
            close()
        }
    };
}

error_responses! {
    simple {
        HeartbeatRequest => HeartbeatResponse,
        LeaveGroupRequest => LeaveGroupResponse,
        SyncGroupRequest => SyncGroupResponse,
        InitProducerIdRequest => InitProducerIdResponse,
        AddOffsetsToTxnRequest => AddOffsetsToTxnResponse,
        EndTxnRequest => EndTxnResponse,
        ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse,
        ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse,
        ShareFetchRequest => ShareFetchResponse,
        ShareAcknowledgeRequest => ShareAcknowledgeResponse,
        StreamsGroupHeartbeatRequest => StreamsGroupHeartbeatResponse,
    }
    ProduceRequest => produce,
    FetchRequest => fetch,
    ListOffsetsRequest => list_offsets,
    OffsetCommitRequest => offset_commit,
    OffsetFetchRequest => offset_fetch,
    FindCoordinatorRequest => find_coordinator,
    JoinGroupRequest => join_group,
    CreateTopicsRequest => create_topics,
    AddPartitionsToTxnRequest => add_partitions_to_txn,
    TxnOffsetCommitRequest => txn_offset_commit,
}

/// Returns whether [`reply`] has a response for this request.
pub(super) fn exists(key: i16) -> bool {
    REQUESTS.iter().any(|(known, _)| *known == key)
}

pub(super) fn request_names() -> Vec<&'static str> {
    let names = REQUESTS.iter().map(|(_, name)| *name);
    names.map(|name| name.trim_end_matches("Request")).collect()
}

pub(super) fn close() -> Reply {
    Reply::Close("the failure was injected by a test".to_owned())
}

/// Ends the session of an incremental fetch, which may name no partition that could carry an error.
/// The client then sends a full fetch.
pub(super) fn end_fetch_session(head: &RequestHead) -> Option<Reply> {
    if head.api_key != api_key::FETCH {
        return None;
    }
    let request = decode::<m::FetchRequest>(head.clone()).ok()?;
    let response = message!(m::FetchResponse {
        error_code: ErrorCode::FetchSessionIdNotFound.code()
    });
    (request.session_epoch > 0).then(|| respond(head.correlation_id, head.api_version, &response))
}

fn each<T, U>(items: Vec<T>, convert: impl Fn(T) -> U) -> Vec<U> {
    items.into_iter().map(convert).collect()
}

/// With `acks=0` there is no response, and Kafka reports an error by closing the connection.
fn produce(request: m::ProduceRequest, _: i16, code: i16) -> Option<m::ProduceResponse> {
    use m::produce_response::{PartitionProduceResponse, TopicProduceResponse};
    let topics = each(request.topic_data, |topic| {
        let partitions = each(topic.partition_data, |partition| {
            message!(PartitionProduceResponse {
                index: partition.index,
                error_code: code,
                base_offset: -1,
            })
        });
        message!(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses: partitions,
        })
    });
    (request.acks != 0).then_some(message!(m::ProduceResponse { responses: topics }))
}

fn fetch(request: m::FetchRequest, _: i16, code: i16) -> Option<m::FetchResponse> {
    use m::fetch_response::{FetchableTopicResponse, PartitionData};
    let topics = each(request.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            message!(PartitionData {
                partition_index: partition.partition,
                error_code: code,
                high_watermark: -1,
                records: Some(bytes::Bytes::new()),
            })
        });
        message!(FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: partitions,
        })
    });
    Some(message!(m::FetchResponse { responses: topics }))
}

fn list_offsets(
    request: m::ListOffsetsRequest,
    _: i16,
    code: i16,
) -> Option<m::ListOffsetsResponse> {
    use m::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    let topics = each(request.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            message!(ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: code,
            })
        });
        message!(ListOffsetsTopicResponse {
            name: topic.name,
            partitions: partitions,
        })
    });
    Some(message!(m::ListOffsetsResponse { topics: topics }))
}

fn offset_commit(
    request: m::OffsetCommitRequest,
    _: i16,
    code: i16,
) -> Option<m::OffsetCommitResponse> {
    use m::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
    let topics = each(request.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            message!(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code,
            })
        });
        message!(OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions,
        })
    });
    Some(message!(m::OffsetCommitResponse { topics: topics }))
}

/// Version 1 has no error code for the group, and version 8 has one for each of several groups.
fn offset_fetch(
    request: m::OffsetFetchRequest,
    version: i16,
    code: i16,
) -> Option<m::OffsetFetchResponse> {
    use m::offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
    };
    let topics = each(request.topics.unwrap_or_default(), |topic| {
        let partitions = each(topic.partition_indexes, |index| {
            message!(OffsetFetchResponsePartition {
                partition_index: index,
                committed_offset: -1,
                error_code: code,
            })
        });
        message!(OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions,
        })
    });
    let groups = each(request.groups, |group| {
        message!(OffsetFetchResponseGroup {
            group_id: group.group_id,
            error_code: code,
        })
    });
    Some(match version {
        ..=1 => message!(m::OffsetFetchResponse { topics: topics }),
        2..=7 => message!(m::OffsetFetchResponse { error_code: code }),
        _ => message!(m::OffsetFetchResponse { groups: groups }),
    })
}

/// Version 4 looks up several coordinators.
fn find_coordinator(
    request: m::FindCoordinatorRequest,
    version: i16,
    code: i16,
) -> Option<m::FindCoordinatorResponse> {
    let coordinators = each(request.coordinator_keys, |key| {
        message!(m::find_coordinator_response::Coordinator {
            key: key,
            node_id: -1,
            port: -1,
            error_code: code,
        })
    });
    Some(match version {
        ..=3 => message!(m::FindCoordinatorResponse {
            error_code: code,
            node_id: -1,
            port: -1,
        }),
        _ => message!(m::FindCoordinatorResponse {
            coordinators: coordinators
        }),
    })
}

/// The protocol name is not nullable before version 7.
fn join_group(request: m::JoinGroupRequest, _: i16, code: i16) -> Option<m::JoinGroupResponse> {
    Some(message!(m::JoinGroupResponse {
        error_code: code,
        protocol_name: Some(m::StrBytes::default()),
        member_id: request.member_id,
    }))
}

fn create_topics(
    request: m::CreateTopicsRequest,
    _: i16,
    code: i16,
) -> Option<m::CreateTopicsResponse> {
    let topics = each(request.topics, |topic| {
        message!(m::create_topics_response::CreatableTopicResult {
            name: topic.name,
            error_code: code,
        })
    });
    Some(message!(m::CreateTopicsResponse { topics: topics }))
}

/// Clients send versions up to 3, and brokers the later ones.
fn add_partitions_to_txn(
    request: m::AddPartitionsToTxnRequest,
    version: i16,
    code: i16,
) -> Option<m::AddPartitionsToTxnResponse> {
    use m::add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
    };
    let topics = each(request.v3_and_below_topics, |topic| {
        let partitions = each(topic.partitions, |index| {
            message!(AddPartitionsToTxnPartitionResult {
                partition_index: index,
                partition_error_code: code,
            })
        });
        message!(AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: partitions,
        })
    });
    Some(match version {
        ..=3 => message!(m::AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: topics
        }),
        _ => message!(m::AddPartitionsToTxnResponse { error_code: code }),
    })
}

fn txn_offset_commit(
    request: m::TxnOffsetCommitRequest,
    _: i16,
    code: i16,
) -> Option<m::TxnOffsetCommitResponse> {
    use m::txn_offset_commit_response::{
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
    };
    let topics = each(request.topics, |topic| {
        let partitions = each(topic.partitions, |partition| {
            message!(TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code,
            })
        });
        message!(TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions,
        })
    });
    Some(message!(m::TxnOffsetCommitResponse { topics: topics }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::protocol::{encode_body, supported_versions};

    #[test]
    fn every_version_of_every_listed_request_gets_a_response() {
        fn check<R: m::Request>(request: &R) {
            let key = R::API_KEY.value();
            assert!(exists(key));
            let (min, max) = supported_versions(key).unwrap();
            for version in min..=max {
                let head = RequestHead {
                    api_key: key,
                    api_version: version,
                    correlation_id: 1,
                    client_id: None,
                    known: true,
                    body: encode_body(request, version).unwrap(),
                };
                let reply = reply(head, ErrorCode::RequestTimedOut);
                assert!(
                    matches!(reply, Reply::Respond(_)),
                    "{key} {version}: {reply:?}"
                );
            }
        }
        macro_rules! check_defaults {
            ($($request:ident)*) => { $(check(&m::$request::default());)* };
        }
        check(&message!(m::ProduceRequest { acks: 1 }));
        check_defaults! {
            FetchRequest ListOffsetsRequest OffsetCommitRequest OffsetFetchRequest
            FindCoordinatorRequest JoinGroupRequest CreateTopicsRequest AddPartitionsToTxnRequest
            TxnOffsetCommitRequest HeartbeatRequest LeaveGroupRequest SyncGroupRequest
            InitProducerIdRequest AddOffsetsToTxnRequest EndTxnRequest ConsumerGroupHeartbeatRequest
            ShareGroupHeartbeatRequest ShareFetchRequest ShareAcknowledgeRequest
            StreamsGroupHeartbeatRequest
        }
    }
}
