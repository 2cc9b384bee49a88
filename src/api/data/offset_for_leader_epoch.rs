//! OffsetForLeaderEpoch: returns the end offset of a leader epoch in the leader's log (KIP-101,
//! KIP-320).

use futures_util::future::join_all;
use tokio::time::Instant;

use super::partition_queries::{find_named, partition_views, target};
use super::tiered_lookups::ColdRange;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize_quietly};
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use milena_wire::protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: OffsetForLeaderEpochRequest,
    _version: i16,
    context: &RequestContext,
) -> OffsetForLeaderEpochResponse {
    let image = gateway.image.load_full();
    let mut queries = Vec::new();
    // Followers send this request and, since KIP-320, so do consumers.
    let is_broker = authorize_quietly(context, Operation::ClusterAction, Resource::Cluster);
    for topic in &request.topics {
        let found = if is_broker {
            image
                .topic(&topic.topic)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        } else {
            find_named(&image, context, Operation::Describe, &topic.topic)
        };
        for partition in &topic.partitions {
            let epoch = LeaderEpoch(partition.current_leader_epoch);
            queries.push((target(found, partition.partition), epoch));
        }
    }
    let views = partition_views(gateway, &queries, false).await;
    let started = Instant::now();
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let lookups = queries.iter().zip(views).zip(partitions);
    let lookups = lookups.map(|(((target, _), view), partition)| async move {
        let epoch = LeaderEpoch(partition.leader_epoch);
        let key = (*target)?;
        let view = view?;
        let manifest = async {
            match ColdRange::of(gateway, key, &view, started) {
                Some(cold) => Box::pin(cold.manifest()).await.map(Some),
                None => Ok(None),
            }
        };
        view.end_of_epoch(epoch, manifest).await
    });
    let mut ends = join_all(lookups).await.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(ends.by_ref())
            .map(|(partition, end)| {
                let error = end.as_ref().err().copied().unwrap_or(ErrorCode::None);
                let unknown = (LeaderEpoch::NONE, Offset::NONE);
                let (epoch, end) = end.ok().flatten().unwrap_or(unknown);
                message!(EpochEndOffset {
                    error_code: error.code(),
                    partition: partition.partition,
                    leader_epoch: epoch.0,
                    end_offset: end.0,
                })
            });
        message!(OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions: partitions.collect(),
        })
    });
    message!(OffsetForLeaderEpochResponse {
        topics: topics.collect()
    })
}
