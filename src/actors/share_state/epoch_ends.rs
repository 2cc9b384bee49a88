//! Asks the leaders of partitions where a leader epoch ends in their logs, for the share
//! coordinator's truncation checks.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::context::ShardContext;
use crate::partition::lookup::find;
use crate::partition::messages::PartitionKey;
use milena_coordination::share_state::truncation::LogCheck;
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};
use milena_wire::protocol::messages::OffsetForLeaderEpochRequest;
use milena_wire::protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// The maximum number of partitions in one request.
const QUERIES_MAX: usize = 500;
/// How long a round waits for a local partition. A stalled disk or object store must not stop the
/// checks of the others.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The part of a check that its partition's leader answers. Groups often have it in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Query {
    partition: PartitionKey,
    leader_epoch: LeaderEpoch,
    epoch: LeaderEpoch,
}

impl Query {
    pub(super) fn of(check: &LogCheck) -> Query {
        Query {
            partition: (check.key.topic_id, check.key.partition),
            leader_epoch: check.leader_epoch,
            epoch: check.epoch(),
        }
    }
}

/// Returns the end offsets, without those for which the leader has not responded in its epoch.
pub(super) async fn find_ends(
    context: &Rc<ShardContext>,
    queries: BTreeSet<Query>,
) -> BTreeMap<Query, Offset> {
    let image = context.metadata.image();
    let mut by_leader: BTreeMap<BrokerId, Vec<Query>> = BTreeMap::new();
    for query in queries {
        if let Some((_, partition)) = find(&image, &query.partition) {
            by_leader.entry(partition.leader).or_default().push(query);
        }
    }
    let mut leaders = JoinSet::new();
    for (leader, queries) in by_leader {
        let context = Rc::clone(context);
        let image = Arc::clone(&image);
        leaders.spawn_local(async move {
            if leader == context.broker {
                read_locally(&context, queries).await
            } else {
                request(&context, &image, leader, &queries).await
            }
        });
    }
    leaders.join_all().await.into_iter().flatten().collect()
}

async fn read_locally(context: &ShardContext, queries: Vec<Query>) -> Vec<(Query, Offset)> {
    let mut ends = Vec::new();
    for query in queries {
        let partitions = &context.partitions;
        let lookup = async {
            let view = partitions.leader_view(query.partition, query.leader_epoch);
            let view = view.await?;
            let manifest = partitions.manifest(query.partition, &view);
            view.end_of_epoch(query.epoch, manifest).await.ok()?
        };
        let found = timeout(LOOKUP_TIMEOUT, lookup).await.ok().flatten();
        ends.extend(found.map(|(_, end)| (query, end)));
    }
    ends
}

async fn request(
    context: &ShardContext,
    image: &Image,
    leader: BrokerId,
    queries: &[Query],
) -> Vec<(Query, Offset)> {
    let mut ends = Vec::new();
    for queries in queries.chunks(QUERIES_MAX) {
        let topics = queries.iter().map(|query| {
            let topic = image.topic_by_id(&query.partition.0);
            message!(OffsetForLeaderTopic {
                topic: topic.map_or("", |topic| &topic.name).into(),
                partitions: vec![message!(OffsetForLeaderPartition {
                    partition: query.partition.1,
                    current_leader_epoch: query.leader_epoch.0,
                    leader_epoch: query.epoch.0,
                })],
            })
        });
        let request = message!(OffsetForLeaderEpochRequest {
            replica_id: context.broker.0,
            topics: topics.collect(),
        });
        let Some(response) = context.leaders.call(image, leader, request).await else {
            break;
        };
        // A response has the order of its request.
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        ends.extend(
            queries
                .iter()
                .zip(results)
                .filter(|(_, result)| result.error_code == 0 && result.end_offset >= 0)
                .map(|(query, result)| (*query, Offset(result.end_offset))),
        );
    }
    ends
}
