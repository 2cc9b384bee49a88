//! Builds the topic list of a Produce request, and splits its response into one result per batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::outcome::Written;
use super::sender::BatchKey;
use super::verdict::AttemptResult;
use crate::cluster::{ClusterView, Node};
use milena_net::connector::{CallError, EncodedResponse};
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::protocol::decode_body;
use milena_wire::protocol::messages::produce_response::{
    NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use milena_wire::protocol::messages::{ProduceResponse, model_uuid};
use milena_wire::protocol::produce::OutboundTopic;

/// Groups batches by topic. Also returns whether every topic has a known id.
pub(super) fn by_topic(
    batches: &[(BatchKey, Bytes)],
    view: &ClusterView,
) -> (Vec<OutboundTopic>, bool) {
    let mut topics: Vec<OutboundTopic> = Vec::new();
    for (key, batch) in batches {
        let name = &key.partition.topic;
        let partition = (key.partition.index, batch.clone());
        match topics.iter_mut().find(|topic| topic.name == *name) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(OutboundTopic {
                id: view
                    .topics
                    .get(&**name)
                    .map_or(TopicId::ZERO, |known| known.id),
                name: Arc::clone(name),
                partitions: vec![partition],
            }),
        }
    }
    let have_ids = topics.iter().all(|topic| !topic.id.is_zero());
    (topics, have_ids)
}

/// Returns the result of each batch, and applies the response's leader hints to `view`. `throttled`
/// gets the throttle time, if the response has one.
pub(super) fn read(
    keys: Vec<BatchKey>,
    response: Result<EncodedResponse, CallError>,
    view: &mut ClusterView,
    throttled: impl FnOnce(Duration),
) -> Vec<(BatchKey, AttemptResult)> {
    let all = |keys: Vec<BatchKey>, response: AttemptResult| {
        keys.into_iter()
            .map(|key| (key, response.clone()))
            .collect()
    };
    let response = match response {
        Ok(response) if response.body.is_empty() => return all(keys, without_acks()),
        Ok(response) => decode_body::<ProduceResponse>(response.body, response.version)
            .map_err(|error| AttemptResult::Unknown(error.to_string())),
        Err(CallError::OutcomeUnknown(why)) => Err(AttemptResult::Unknown(why)),
        Err(CallError::NotSent(why)) => Err(AttemptResult::NotSent(why)),
        Err(error @ (CallError::UnsupportedVersion { .. } | CallError::Unencodable(_))) => {
            Err(AttemptResult::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some(error.to_string()),
                knows_leader: false,
            })
        }
    };
    match response {
        Ok(response) => {
            if let Ok(time @ 1..) = u64::try_from(response.throttle_time_ms) {
                throttled(Duration::from_millis(time));
            }
            by_batch(keys, response, view)
        }
        Err(response) => all(keys, response),
    }
}

/// The result for `acks=0`, where there is no response and so no offset.
fn without_acks() -> AttemptResult {
    AttemptResult::Written(Written {
        base_offset: Offset::NONE,
        log_append_time: Timestamp::NONE,
    })
}

fn by_batch(
    keys: Vec<BatchKey>,
    response: ProduceResponse,
    view: &mut ClusterView,
) -> Vec<(BatchKey, AttemptResult)> {
    let endpoints = response.node_endpoints;
    let mut results: Vec<Option<AttemptResult>> = vec![None; keys.len()];
    // Brokers respond in request order, so start each search after the previous match.
    let mut expected = 0;
    for mut topic in response.responses {
        for partition in std::mem::take(&mut topic.partition_responses) {
            let is_match = |position: &usize| {
                let key = &keys[*position].partition;
                key.index == partition.index && is_same(&key.topic, &topic, view)
            };
            let mut positions = (expected..keys.len()).chain(0..expected);
            if let Some(position) = positions.find(is_match) {
                let name = Arc::clone(&keys[position].partition.topic);
                results[position] = Some(of_partition(&name, partition, &endpoints, view));
                expected = position + 1;
            }
        }
    }
    let missing = || AttemptResult::Unknown("the Produce response omits the partition".to_owned());
    keys.into_iter()
        .zip(results)
        .map(|(key, response)| (key, response.unwrap_or_else(missing)))
        .collect()
}

fn is_same(name: &str, topic: &TopicProduceResponse, view: &ClusterView) -> bool {
    if topic.name.is_empty() {
        let known = view.topics.get(name);
        known.is_some_and(|known| known.id == model_uuid(topic.topic_id))
    } else {
        *topic.name == *name
    }
}

fn of_partition(
    topic: &str,
    response: PartitionProduceResponse,
    endpoints: &[NodeEndpoint],
    view: &mut ClusterView,
) -> AttemptResult {
    let code = ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
    if code == ErrorCode::None {
        return AttemptResult::Written(Written {
            base_offset: Offset(response.base_offset),
            log_append_time: Timestamp(response.log_append_time_ms),
        });
    }
    let leader = BrokerId(response.current_leader.leader_id);
    let epoch = LeaderEpoch(response.current_leader.leader_epoch);
    let endpoint = endpoints.iter().find(|node| node.node_id == leader.0);
    let endpoint = endpoint.and_then(|node| {
        Some(Node {
            host: node.host.to_string(),
            port: u16::try_from(node.port).ok()?,
            rack: node.rack.as_ref().map(ToString::to_string),
        })
    });
    let knows_leader = view.apply_leader_hint(topic, response.index, (leader, epoch), endpoint);
    if !knows_leader && is_about_leaders(code) {
        view.forget_leader(topic, response.index);
    }
    let of_record = response
        .record_errors
        .into_iter()
        .find_map(|error| error.batch_index_error_message);
    let message = of_record.or(response.error_message);
    AttemptResult::Refused {
        code,
        message: message.map(|message| message.to_string()),
        knows_leader,
    }
}

fn is_about_leaders(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        NotLeaderOrFollower
            | LeaderNotAvailable
            | UnknownTopicOrPartition
            | UnknownTopicId
            | FencedLeaderEpoch
            | ReplicaNotAvailable
            | KafkaStorageError
    )
}
