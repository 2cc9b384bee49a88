//! Asks the leaders of partitions where a leader epoch ends in their logs, for the share
//! coordinator's truncation checks and offset resets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::context::ShardContext;
use crate::partition::lookup::find;
use crate::partition::messages::PartitionKey;
use milena_coordination::share_state::STORED_EPOCHS_MAX;
use milena_coordination::share_state::truncation::LogCheck;
use milena_metadata::Image;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::share::EpochStarts;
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

/// How long resets wait for the epochs of their logs.
const EPOCHS_TIMEOUT: Duration = Duration::from_secs(2);
/// The epoch that ends where a log starts. -1 would mean that the epoch is undefined.
const BEFORE_FIRST_EPOCH: LeaderEpoch = LeaderEpoch(-2);

/// The largest epoch at or below the requested one, and its end offset.
type EpochEnd = (LeaderEpoch, Offset);
/// The log of a partition's leader in one epoch.
pub(super) type LeaderLog = (PartitionKey, LeaderEpoch);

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

    /// Creates the query whose result is the start of `epoch`.
    fn before((partition, leader_epoch): LeaderLog, epoch: LeaderEpoch) -> Query {
        Query {
            partition,
            leader_epoch,
            epoch: match epoch.0 {
                0 => BEFORE_FIRST_EPOCH,
                epoch => LeaderEpoch(epoch - 1),
            },
        }
    }
}

/// Returns the newest epochs of the logs whose leaders respond in time.
pub(super) async fn find_epochs(
    context: &ShardContext,
    logs: BTreeSet<LeaderLog>,
) -> BTreeMap<LeaderLog, EpochStarts> {
    let leaders = by_leader(&context.metadata.image(), logs, |log| log.0);
    find_epochs_with(leaders, async |queries| find_ends(context, queries).await).await
}

/// Queries the leaders independently, so that a slow one costs no other its result.
async fn find_epochs_with(
    leaders: BTreeMap<BrokerId, Vec<LeaderLog>>,
    find_ends: impl AsyncFn(BTreeSet<Query>) -> BTreeMap<Query, EpochEnd>,
) -> BTreeMap<LeaderLog, EpochStarts> {
    let searches = leaders.values().map(|logs| search(logs, &find_ends));
    join_all(searches)
        .await
        .into_iter()
        .flatten()
        .collect_tree()
}

/// Each round of queries finds where the oldest known epoch starts, and which one precedes it.
async fn search(
    logs: &[LeaderLog],
    find_ends: &impl AsyncFn(BTreeSet<Query>) -> BTreeMap<Query, EpochEnd>,
) -> BTreeMap<LeaderLog, EpochStarts> {
    let only_current = |log: LeaderLog| vec![(log.1, Offset::ZERO)];
    let (in_first_epoch, others): (Vec<LeaderLog>, _) =
        logs.iter().partition(|log| log.1 == LeaderEpoch(0));
    let mut found =
        BTreeMap::from_iter(in_first_epoch.iter().map(|log| (*log, only_current(*log))));
    let mut queries = BTreeSet::from_iter(others.iter().map(|log| Query::before(*log, log.1)));
    let rounds = async {
        for _ in 0..STORED_EPOCHS_MAX {
            for (query, (previous, end)) in find_ends(std::mem::take(&mut queries)).await {
                let log = (query.partition, query.leader_epoch);
                let epochs = found.entry(log).or_insert_with(|| only_current(log));
                // Every epoch before the start of the log seems to end there.
                if epochs.get(1).is_some_and(|(_, start)| *start <= end) {
                    epochs.remove(0);
                    continue;
                }
                epochs[0].1 = end;
                if end > Offset::ZERO && (LeaderEpoch(0)..=query.epoch).contains(&previous) {
                    epochs.insert(0, (previous, Offset::ZERO));
                    queries.insert(Query::before(log, previous));
                }
            }
        }
    };
    // The newest epochs are of use without the others.
    let _ = timeout(EPOCHS_TIMEOUT, rounds).await;
    found
}

/// Returns the end offsets, without those for which the leader has not responded in its epoch.
pub(super) async fn find_ends(
    context: &ShardContext,
    queries: BTreeSet<Query>,
) -> BTreeMap<Query, EpochEnd> {
    let image = &context.metadata.image();
    let leaders = by_leader(image, queries, |query| query.partition);
    let ends = leaders.into_iter().map(|(leader, queries)| async move {
        if leader == context.broker {
            read_locally(context, queries).await
        } else {
            request(context, image, leader, &queries).await
        }
    });
    join_all(ends).await.into_iter().flatten().collect_tree()
}

fn by_leader<T>(
    image: &Image,
    items: BTreeSet<T>,
    partition_of: impl Fn(&T) -> PartitionKey,
) -> BTreeMap<BrokerId, Vec<T>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<T>> = BTreeMap::new();
    for item in items {
        if let Some((_, partition)) = find(image, &partition_of(&item)) {
            by_leader.entry(partition.leader).or_default().push(item);
        }
    }
    by_leader
}

async fn read_locally(context: &ShardContext, queries: Vec<Query>) -> Vec<(Query, EpochEnd)> {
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
        ends.extend(found.map(|end| (query, end)));
    }
    ends
}

async fn request(
    context: &ShardContext,
    image: &Image,
    leader: BrokerId,
    queries: &[Query],
) -> Vec<(Query, EpochEnd)> {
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
                .map(|(query, result)| {
                    (
                        *query,
                        (LeaderEpoch(result.leader_epoch), Offset(result.end_offset)),
                    )
                }),
        );
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::Uuid;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_does_not_respond_costs_no_other_its_epochs() {
        let log = |index| ((Uuid([1; 16]), index), LeaderEpoch(1));
        let leaders = BTreeMap::from([0, 1].map(|index| (BrokerId(index), vec![log(index)])));
        let found = find_epochs_with(leaders, async |queries| {
            if queries.iter().any(|query| query.partition.1 == 0) {
                std::future::pending::<()>().await;
            }
            let end = |epoch| Offset(if epoch == BEFORE_FIRST_EPOCH { 2 } else { 5 });
            let result = |query: Query| (query, (query.epoch, end(query.epoch)));
            queries.into_iter().map(result).collect()
        });
        let epochs = vec![(LeaderEpoch(0), Offset(2)), (LeaderEpoch(1), Offset(5))];
        assert_eq!(found.await, BTreeMap::from([(log(1), epochs)]));
    }
}
