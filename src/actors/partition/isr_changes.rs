//! Sends ISR change requests to the controller (Kafka's `AlterPartitionManager`, KIP-497).
//!
//! One request is in flight at a time. It batches the pending changes and is retried until the
//! controller responds. An accepted change reaches the partition through the metadata; the
//! partition is notified directly only of a change that has definitely not taken effect.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::mpsc;

use super::PartitionActor;
use super::lookup::find;
use super::messages::PartitionKey;
use crate::control_plane::ControllerRequest;
use crate::runtime::probe::{self, Point};
use milena_metadata::controller::{IsrChange, Reply, Request};
use milena_metadata::{Image, Refusal};
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::BrokerId;

/// The delay before a failed request is retried.
const RETRY: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// A partition's ISR change, with the address for its rejection.
pub struct AlterIsr {
    change: IsrChange,
    leader: Recipient<IsrRefused>,
}

/// The channel on which partitions submit ISR changes.
pub type IsrChanges = mpsc::UnboundedSender<AlterIsr>;

/// The change requested at this partition epoch was rejected and will never take effect.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct IsrRefused {
    partition_epoch: i32,
    /// Whether the request was for a higher leader epoch. An ISR change may be in flight beside it.
    is_epoch_skip: bool,
}

impl AlterIsr {
    /// Converts the change that a partition's state machine has proposed.
    pub(super) fn new(
        (topic_id, partition): PartitionKey,
        change: milena_replication::IsrChange,
        leader: Recipient<IsrRefused>,
    ) -> AlterIsr {
        let change = IsrChange {
            topic_id,
            partition,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: change.isr,
        };
        AlterIsr { change, leader }
    }
}

impl Handler<IsrRefused> for PartitionActor {
    type Result = ();

    fn handle(&mut self, refused: IsrRefused, ctx: &mut Context<Self>) {
        let epoch = refused.partition_epoch;
        if refused.is_epoch_skip {
            return self.handle_skip_refused(epoch, ctx);
        }
        let now = self.clock.now();
        self.partition
            .handle_isr_refused(epoch, now, &mut self.effects);
        self.apply_effects(ctx);
    }
}

/// Sends a broker's ISR changes to the controller until the channel closes. The broker epoch is
/// read from the metadata image.
pub async fn send_isr_changes(
    broker: BrokerId,
    image: Arc<ArcSwap<Image>>,
    controller: WeakRecipient<ControllerRequest>,
    mut submitted: mpsc::UnboundedReceiver<AlterIsr>,
) {
    let warnings = RateLimitedWarnings::new("milena::replication", WARNING_INTERVAL);
    let mut pending = Vec::new();
    loop {
        let retried = pending.len();
        if pending.is_empty() {
            let Some(first) = submitted.recv().await else {
                return;
            };
            pending.push(first);
        }
        while pending.len() < PARTITIONS_PER_REQUEST_MAX
            && let Ok(more) = submitted.try_recv()
        {
            pending.push(more);
        }
        for new in pending.iter().skip(retried) {
            log_removals(broker, &new.change, &image.load(), &warnings);
        }
        let registered = image.load().brokers.get(&broker).cloned();
        let request = Request::AlterPartition {
            broker,
            broker_epoch: registered.map_or(-1, |registered| registered.broker_epoch),
            partitions: pending
                .iter()
                .map(|pending| pending.change.clone())
                .collect(),
        };
        probe::stall(Point::IsrChangeRequested).await;
        let Some(controller) = controller.upgrade() else {
            return;
        };
        let reply = controller.send(ControllerRequest(request)).await;
        if let Ok(Ok(Reply::AlterPartition(Ok(results)))) = reply {
            let mut results = results.into_iter();
            pending.retain(|pending| must_retry(pending, results.next().and_then(Result::err)));
        }
        if !pending.is_empty() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Logs each follower that a requested change would remove from the ISR.
fn log_removals(
    broker: BrokerId,
    change: &IsrChange,
    image: &Image,
    warnings: &RateLimitedWarnings,
) {
    let Some((topic, partition)) = find(image, &(change.topic_id, change.partition)) else {
        return;
    };
    let stays = |id: &BrokerId| change.isr.iter().any(|(member, _)| member == id);
    // An epoch skip and a request to leave the ISR do not list this broker.
    if !stays(&broker) || change.partition_epoch != partition.partition_epoch {
        return;
    }
    for follower in partition.isr.iter().filter(|id| !stays(id)) {
        warnings.warn(format_args!(
            "requesting the removal of broker {follower} from the ISR of {}-{}: it has not caught up within replica.lag.time.max.ms",
            topic.name, change.partition
        ));
    }
}

/// Whether a change must be retried. Notifies the partition of a definite rejection. Any other
/// error means that the controller has newer state, which arrives with the metadata.
fn must_retry(pending: &AlterIsr, refusal: Option<Refusal>) -> bool {
    let is_epoch_skip = pending.change.isr.is_empty();
    match refusal {
        // The controller is behind the leader's metadata. An earlier release also rejects an epoch
        // skip with this error.
        Some(Refusal::NotController(_)) if !is_epoch_skip => return true,
        Some(
            Refusal::NotController(_) | Refusal::IneligibleReplica(_) | Refusal::InvalidRequest(_),
        ) => {
            let partition_epoch = pending.change.partition_epoch;
            pending.leader.do_send(IsrRefused {
                partition_epoch,
                is_epoch_skip,
            });
        }
        _ => {}
    }
    false
}
