//! Requests to Produce put together, and their answers taken apart.

use std::sync::Arc;

use bytes::Bytes;

use super::delivery::Written;
use super::sender::BatchKey;
use super::verdict::Answer;
use crate::cluster::{ClusterView, Node};
use milena_net::connector::{CallError, EncodedAnswer};
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::protocol::decode_body;
use milena_wire::protocol::messages::produce_response::{
    NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use milena_wire::protocol::messages::{ProduceResponse, model_uuid};
use milena_wire::protocol::produce::OutboundTopic;

/// The batches of a request by topic, and whether each topic has an id.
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

/// What an answer says to each batch. Notes the leaders that it names.
pub(super) fn read(
    keys: Vec<BatchKey>,
    answer: Result<EncodedAnswer, CallError>,
    view: &mut ClusterView,
) -> Vec<(BatchKey, Answer)> {
    let all = |keys: Vec<BatchKey>, answer: Answer| {
        let answers = keys.into_iter().map(|key| (key, answer.clone()));
        answers.collect()
    };
    let answer = match answer {
        Ok(answer) if answer.body.is_empty() => return all(keys, unanswered()),
        Ok(answer) => decode_body::<ProduceResponse>(answer.body, answer.version)
            .map_err(|error| Answer::Unknown(error.to_string())),
        Err(CallError::OutcomeUnknown(why)) => Err(Answer::Unknown(why)),
        Err(CallError::NotSent(why)) => Err(Answer::NotSent(why)),
        Err(error @ (CallError::UnsupportedVersion { .. } | CallError::Unencodable(_))) => {
            Err(Answer::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some(error.to_string()),
                knows_leader: false,
            })
        }
    };
    match answer {
        Ok(answer) => by_batch(keys, answer, view),
        Err(answer) => all(keys, answer),
    }
}

/// With `acks=0` nobody says where a record is.
fn unanswered() -> Answer {
    Answer::Written(Written {
        base_offset: Offset::NONE,
        log_append_time: Timestamp::NONE,
    })
}

fn by_batch(
    keys: Vec<BatchKey>,
    answer: ProduceResponse,
    view: &mut ClusterView,
) -> Vec<(BatchKey, Answer)> {
    let endpoints = answer.node_endpoints;
    let mut said: Vec<Option<Answer>> = vec![None; keys.len()];
    // Brokers answer in the order of the request.
    let mut expected = 0;
    for mut topic in answer.responses {
        for partition in std::mem::take(&mut topic.partition_responses) {
            let is_it = |place: &usize| {
                let key = &keys[*place].partition;
                key.index == partition.index && is_same(&key.topic, &topic, view)
            };
            let mut places = (expected..keys.len()).chain(0..expected);
            if let Some(place) = places.find(is_it) {
                let name = Arc::clone(&keys[place].partition.topic);
                said[place] = Some(of_partition(&name, partition, &endpoints, view));
                expected = place + 1;
            }
        }
    }
    let missing = || Answer::Unknown("the broker said nothing about it".to_owned());
    let said = said.into_iter();
    let said = said.map(|answer| answer.unwrap_or_else(missing));
    keys.into_iter().zip(said).collect()
}

fn is_same(name: &str, topic: &TopicProduceResponse, view: &ClusterView) -> bool {
    match topic.name.is_empty() {
        true => {
            let known = view.topics.get(name);
            known.is_some_and(|known| known.id == model_uuid(topic.topic_id))
        }
        false => *topic.name == *name,
    }
}

fn of_partition(
    topic: &str,
    answer: PartitionProduceResponse,
    endpoints: &[NodeEndpoint],
    view: &mut ClusterView,
) -> Answer {
    let code = ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError);
    if code == ErrorCode::None {
        return Answer::Written(Written {
            base_offset: Offset(answer.base_offset),
            log_append_time: Timestamp(answer.log_append_time_ms),
        });
    }
    let leader = BrokerId(answer.current_leader.leader_id);
    let epoch = LeaderEpoch(answer.current_leader.leader_epoch);
    let endpoint = endpoints.iter().find(|node| node.node_id == leader.0);
    let endpoint = endpoint.and_then(|node| {
        Some(Node {
            host: node.host.to_string(),
            port: u16::try_from(node.port).ok()?,
            rack: node.rack.as_ref().map(ToString::to_string),
        })
    });
    let knows_leader = view.note_leader(topic, answer.index, (leader, epoch), endpoint);
    if !knows_leader && is_about_leaders(code) {
        view.forget_leader(topic, answer.index);
    }
    let mut of_record = answer.record_errors.into_iter();
    let of_record = of_record.find_map(|error| error.batch_index_error_message);
    let message = of_record.or(answer.error_message);
    Answer::Refused {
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
