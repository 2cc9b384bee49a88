//! Initializes, reads and deletes the delivery state of a share group at the share coordinator.

use std::sync::Arc;

use super::context::GroupContext;
use crate::partition::lookup::find;
use crate::share_state::{Reply, ShareStateClient};
use milena_coordination::group::share::messages::{ShareStateOutcome, ShareStateWork};
use milena_wire::model::share::{SharePartitionKey, ShareStateError, StateSummary};
use milena_wire::model::{ErrorCode, TopicId, TopicPartition, shown};
use milena_wire::protocol::consumer_offsets::share::StateTopics;

/// The maximum number of concurrent requests of one group. The work ends after the first round with
/// a failure, so an unavailable coordinator costs only one request deadline.
const ROUND_PARTITIONS_MAX: usize = 2_000;

type Partition = (TopicId, i32);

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
    let (verb, failures) = match work {
        ShareStateWork::Initialize {
            state_epoch,
            partitions,
        } => {
            let image = context.image();
            let requests = partitions.iter().map(|one| {
                let partition = (one.topic, one.partition);
                let log_epoch = find(&image, &partition).map(|(_, it)| it.leader_epoch);
                let reply = client.initialize(key(partition), state_epoch, one.offset, log_epoch);
                (partition, reply)
            });
            (
                "initialize",
                send_all(requests, |one, ()| outcome.done.push(one)).await,
            )
        }
        ShareStateWork::Delete {
            state_epoch,
            partitions,
        } => {
            let requests = partitions
                .iter()
                .map(|one| (*one, client.delete(key(*one), state_epoch)));
            (
                "delete",
                send_all(requests, |one, ()| outcome.done.push(one)).await,
            )
        }
        ShareStateWork::Verify(partitions) => {
            let requests = partitions
                .iter()
                .map(|one| (*one, client.read_summary(key(*one))));
            let add_lost =
                |one, summary: StateSummary| outcome.lost.extend(summary.is_missing.then_some(one));
            ("read", send_all(requests, add_lost).await)
        }
    };
    let fenced = failures
        .iter()
        .filter(|(_, code)| *code == ErrorCode::FencedStateEpoch);
    let summaries = fenced.map(|(one, _)| (*one, client.read_summary(key(*one))));
    let mut fenced_by = None;
    send_all(summaries, |_, it| {
        fenced_by = fenced_by.max(Some(it.state_epoch))
    })
    .await;
    outcome.fenced_by = fenced_by;
    outcome.error = failures.last().map(|(_, code)| *code);
    report(context, group, verb, &outcome);
    outcome
}

fn report(context: &GroupContext, group: &str, verb: &str, outcome: &ShareStateOutcome) {
    let group = shown(group);
    if !outcome.lost.is_empty() {
        log::warn!(
            "share group {group}: the delivery state of {} partitions is lost, so their records are \
             delivered again; to skip them, use `milena share-groups --reset-offsets`",
            outcome.lost.len()
        );
    }
    if let (Some(error), None) = (outcome.error, outcome.fenced_by) {
        let cause = if error == ErrorCode::InvalidRequest {
            " (it may be full: recently deleted partitions count against milena.group.state.bytes.max)"
        } else {
            ""
        };
        context.warnings.warn(format_args!(
            "share group {group}: the share coordinator failed to {verb} delivery state: {error}{cause}; retrying"
        ));
    }
}

/// Sends the requests, which `requests` creates lazily, and passes each success to `on_success`.
/// Returns the failures.
async fn send_all<T>(
    mut requests: impl Iterator<Item = (Partition, Reply<T>)>,
    mut on_success: impl FnMut(Partition, T),
) -> Vec<(Partition, ErrorCode)> {
    let mut failures = Vec::new();
    while failures.is_empty() {
        let round: Vec<_> = requests.by_ref().take(ROUND_PARTITIONS_MAX).collect();
        if round.is_empty() {
            break;
        }
        for (partition, reply) in round {
            match reply.await.map_err(ShareStateError::code) {
                Ok(result) => on_success(partition, result),
                Err(code) => failures.push((partition, code)),
            }
        }
    }
    failures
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
