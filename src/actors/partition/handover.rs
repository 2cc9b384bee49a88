//! Lets followers copy the records that were acknowledged with `acks=1`, before a stopping broker
//! hands over its leaderships.
//!
//! From the first check on, each partition treats `acks=1` as `acks=all`, so no further records are
//! at risk. Invariant: the wait ends at a deadline, or when the broker has lost the controller.

use std::time::Duration;

use actix::prelude::*;
use tokio::time::{Instant, sleep};

use super::PartitionActor;
use super::host::PartitionRouter;
use super::lookup::find;
use milena_wire::model::TopicPartition;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A partition in which a possible next leader lacks acknowledged records.
pub(super) struct AtRisk {
    name: TopicPartition,
    /// Whether such a replica is running, so that it can still copy them.
    can_catch_up: bool,
}

/// Prepares the recipient's partitions for a clean shutdown.
#[derive(Message)]
#[rtype(result = "Vec<AtRisk>")]
pub(super) struct PrepareHandover;

impl Handler<PrepareHandover> for PartitionActor {
    type Result = Vec<AtRisk>;

    fn handle(&mut self, _: PrepareHandover, _: &mut Context<Self>) -> Self::Result {
        self.partition.handle_stopping();
        let image = self.latest_image.load();
        let can_catch_up = find(&image, &self.key).and_then(|(_, partition)| {
            partition
                .electable()
                .filter(|id| self.partition.lacks_acknowledged(*id))
                .map(|id| image.brokers.get(&id).is_some_and(|it| !it.fenced))
                .max()
        });
        Vec::from_iter(can_catch_up.map(|can_catch_up| AtRisk {
            name: self.name.clone(),
            can_catch_up,
        }))
    }
}

/// Sends [`PrepareHandover`] to all `actors` at once, and joins their results.
pub(super) async fn prepare_all<A>(actors: Vec<Addr<A>>) -> Vec<AtRisk>
where
    A: Actor<Context = Context<A>> + Handler<PrepareHandover>,
{
    let replies = actors.iter().map(|actor| actor.send(PrepareHandover));
    let mut at_risk = Vec::new();
    for reply in Vec::from_iter(replies) {
        // An actor that has stopped serves no followers.
        at_risk.extend(reply.await.unwrap_or_default());
    }
    at_risk
}

/// Waits, for at most `limit`, until other brokers can lead without losing an acknowledged record.
pub async fn wait_for_followers(router: &PartitionRouter, limit: Duration) {
    let mut at_risk = Vec::new();
    let replicated = async {
        at_risk = prepare_all(router.hosts().to_vec()).await;
        if at_risk.iter().any(|it| it.can_catch_up) {
            log::info!(
                "waiting up to {} ms for followers to copy records that were written with acks=1",
                limit.as_millis()
            );
        }
        while at_risk.iter().any(|it| it.can_catch_up) {
            sleep(POLL_INTERVAL).await;
            at_risk = prepare_all(router.hosts().to_vec()).await;
        }
    };
    let deadline = Instant::now() + limit;
    let cause = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if router.lease().is_expired() {
                return "no controller responds";
            } else if Instant::now() >= deadline {
                return "milena.shutdown.timeout.ms has passed";
            }
        }
    };
    let cause = tokio::select! {
        biased;
        () = replicated => "those followers are down (keep them down until this broker is ready again)",
        cause = cause => cause,
    };
    if let Some(first) = at_risk.first() {
        log::warn!(
            "stopping although followers lack records that were written with acks=1, because {cause}; a new leader will not serve them (partitions affected: {}, including {})",
            at_risk.len(),
            first.name
        );
    }
}
