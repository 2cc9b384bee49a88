//! Initializes and deletes the delivery state of a share group at the share coordinator.

use std::sync::Arc;

use super::context::GroupContext;
use milena_coordination::group::share::messages::{ShareStateOutcome, ShareStateWork};
use milena_wire::model::share::{SharePartitionKey, ShareStateError};
use milena_wire::model::{ErrorCode, TopicId, shown};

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
