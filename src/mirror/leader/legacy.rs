//! Supplies what old versions of Fetch lack: topic ids before 13, and diverging epochs before 12.
//!
//! Invariant: the records of a partition are used only after its topic and its last epoch have been
//! confirmed since the last error. A new leader or a recreated topic always causes an error.

use super::fetcher::Session;
use crate::source::SourceView;
use milena_actors::fetcher::{DecodedFetch, FollowError};
use milena_replication::PartitionKey;
use milena_replication::mirror::diverging_epoch;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use milena_wire::protocol::messages::{
    FetchRequest, MetadataRequest, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};

pub(super) const TOPIC_IDS_FROM: i16 = 13;
const DIVERGING_EPOCHS_FROM: i16 = 12;

/// Removes the fields that a version does not have.
pub(super) fn downgrade(request: &mut FetchRequest, version: i16) {
    if version < DIVERGING_EPOCHS_FROM {
        for partition in request.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.last_fetched_epoch = LeaderEpoch::NONE.0;
        }
    }
}

/// Completes a response as a current version would have it.
pub(super) async fn confirm(
    session: &Session,
    fetched: &mut DecodedFetch,
    version: i16,
) -> Result<(), FollowError> {
    // Redpanda may accept the last fetched epoch without comparing it.
    let compares_epochs =
        version >= DIVERGING_EPOCHS_FROM && !session.shared.cluster_id.starts_with("redpanda.");
    if version >= TOPIC_IDS_FROM && compares_epochs {
        return Ok(());
    }
    let is_open = |key: &PartitionKey| {
        let partitions = session.partitions.borrow();
        partitions
            .get(key)
            .is_some_and(|it| !it.is_confirmed && it.position.is_some())
    };
    let mut open: Vec<_> = fetched
        .partitions
        .iter_mut()
        .filter(|(key, response, _)| {
            is_open(key) && [ErrorCode::None, ErrorCode::OffsetOutOfRange].contains(&response.error)
        })
        .collect();
    if open.is_empty() {
        return Ok(());
    }
    let keys: Vec<_> = open.iter().map(|(key, ..)| *key).collect();
    let view = SourceView::of(
        session
            .connector
            .send(metadata_request(session, &keys))
            .await?,
    );
    let same_cluster = view.check_cluster(&session.shared.cluster_id);
    same_cluster.map_err(|error| FollowError::Source(error.to_string()))?;
    let ends = if compares_epochs {
        None
    } else {
        let request = epoch_request(session, &keys);
        Some(session.connector.send(request).await?)
    };
    let mut partitions = session.partitions.borrow_mut();
    for (key, response, _) in &mut open {
        let Some(followed) = partitions.get_mut(key) else {
            continue;
        };
        let Some(position) = followed.position else {
            continue;
        };
        let topic = &*followed.target.topic;
        let end = match ends.as_ref().filter(|_| position.last_epoch.is_some()) {
            _ if view.topic(topic, followed.target.source_id).is_none() => {
                Err(ErrorCode::InconsistentTopicId)
            }
            Some(ends) => end_in(ends, topic, key.1).map(Some),
            None => Ok(None),
        };
        match end.map(|end| diverging_epoch(position, end?)) {
            Err(error) => response.error = error,
            Ok(Some(diverging)) => {
                response.error = ErrorCode::None;
                response.diverging = Some(diverging);
            }
            Ok(None) => followed.is_confirmed = response.error == ErrorCode::None,
        }
    }
    Ok(())
}

fn metadata_request(session: &Session, keys: &[PartitionKey]) -> MetadataRequest {
    let partitions = session.partitions.borrow();
    let topics = keys.chunk_by(|a, b| a.0 == b.0).filter_map(|same| {
        let name = &*partitions.get(same.first()?)?.target.topic;
        Some(message!(MetadataRequestTopic {
            name: Some(name.into())
        }))
    });
    message!(MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
    })
}

fn epoch_request(session: &Session, keys: &[PartitionKey]) -> OffsetForLeaderEpochRequest {
    let followed = session.partitions.borrow();
    let mut keys = keys.to_vec();
    keys.sort_unstable();
    let partition = |key: &PartitionKey| {
        let followed = followed.get(key)?;
        Some(message!(OffsetForLeaderPartition {
            partition: key.1,
            current_leader_epoch: followed.target.source_epoch.0,
            leader_epoch: followed.position?.last_epoch?.0,
        }))
    };
    let topics = keys.chunk_by(|a, b| a.0 == b.0).filter_map(|same| {
        Some(message!(OffsetForLeaderTopic {
            topic: (&*followed.get(same.first()?)?.target.topic).into(),
            partitions: same.iter().filter_map(partition).collect(),
        }))
    });
    message!(OffsetForLeaderEpochRequest {
        replica_id: BrokerId::NONE.0,
        topics: topics.collect(),
    })
}

fn end_in(
    response: &OffsetForLeaderEpochResponse,
    topic: &str,
    index: i32,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let topics = response.topics.iter().filter(|it| &*it.topic == topic);
    let found = topics
        .flat_map(|it| &it.partitions)
        .find(|it| it.partition == index);
    let found = found.ok_or(ErrorCode::UnknownServerError)?;
    match ErrorCode::from_code(found.error_code) {
        Some(ErrorCode::None) => Ok((LeaderEpoch(found.leader_epoch), Offset(found.end_offset))),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
    }
}
