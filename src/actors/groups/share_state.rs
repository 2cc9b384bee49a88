//! Initializes, reads and deletes the delivery state of a share group at the share coordinator.

use std::sync::Arc;

use super::context::GroupContext;
use crate::share_state::{Reply, ShareStateClient};
use milena_coordination::group::share::messages::{ShareStateOutcome, ShareStateWork};
use milena_wire::model::share::{SharePartitionKey, ShareStateError, StateSummary};
use milena_wire::model::{ErrorCode, TopicId, TopicPartition, shown};
use milena_wire::protocol::consumer_offsets::share::StateTopics;

/// The maximum number of concurrent requests of one group. The work ends after the first round with
/// a failure, so an unavailable coordinator costs only one request deadline.
const ROUND_PARTITIONS_MAX: usize = 2_000;

pub(super) async fn perform(
    context: &GroupContext,
    group: &Arc<str>,
    work: ShareStateWork,
) -> ShareStateOutcome {
    let client = &context.settings.share_state;
    let key = |(topic_id, partition)| SharePartitionKey {
        group: Arc::clone(group),
        topic_id,
        partition,
    };
    let mut outcome = ShareStateOutcome::default();
    let (verb, fenced) = match work {
        ShareStateWork::Initialize {
            state_epoch,
            partitions,
        } => {
            let requests = partitions.iter().map(|one| {
                let partition = (one.topic, one.partition);
                (
                    partition,
                    client.initialize(key(partition), state_epoch, one.offset),
                )
            });
            ("initialize", send_all(requests, &mut outcome).await)
        }
        ShareStateWork::Delete(partitions) => {
            let requests = partitions
                .iter()
                .map(|one| (*one, client.delete(key(*one))));
            ("delete", send_all(requests, &mut outcome).await)
        }
    };
    if let Some(partition) = fenced {
        let summary = client.read_summary(key(partition)).await;
        outcome.fenced_by = summary.ok().map(|summary| summary.state_epoch);
    }
    if let Some(error) = outcome.error {
        context.warnings.warn(format_args!(
            "share group {}: the share coordinator failed to {verb} delivery state: {error}; retrying",
            shown(group)
        ));
    }
    outcome
}

/// Sends the requests, which `requests` creates lazily, and adds their results to `outcome`.
/// Returns a partition whose state epoch was fenced, if there is one.
async fn send_all(
    mut requests: impl Iterator<
        Item = (
            (TopicId, i32),
            impl Future<Output = Result<(), ShareStateError>>,
        ),
    >,
    outcome: &mut ShareStateOutcome,
) -> Option<(TopicId, i32)> {
    let mut fenced = None;
    while outcome.error.is_none() {
        let round: Vec<_> = requests.by_ref().take(ROUND_PARTITIONS_MAX).collect();
        if round.is_empty() {
            break;
        }
        for (partition, reply) in round {
            match reply.await.map_err(ShareStateError::code) {
                Ok(()) => outcome.done.push(partition),
                Err(code) => {
                    outcome.error = Some(code);
                    if code == ErrorCode::FencedStateEpoch {
                        fenced = Some(partition);
                    }
                }
            }
        }
    }
    fenced
}

/// Requests the state of a group's partitions, in the order of topic names and partitions. Each
/// request is sent when the iterator reaches it.
pub(super) fn read_summaries<'a>(
    group: &'a Arc<str>,
    topics: &'a StateTopics,
    client: &'a ShareStateClient,
) -> impl Iterator<Item = (TopicPartition, Reply<StateSummary>)> {
    let mut topics: Vec<_> = topics.iter().collect();
    topics.sort_unstable_by_key(|(_, topic)| &topic.name);
    topics.into_iter().flat_map(move |(id, topic)| {
        topic.partitions.iter().map(move |partition| {
            let key = SharePartitionKey {
                group: Arc::clone(group),
                topic_id: *id,
                partition: *partition,
            };
            let name = TopicPartition::new(Arc::clone(&topic.name), *partition);
            (name, client.read_summary(key))
        })
    })
}
