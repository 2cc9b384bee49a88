//! Asking the controller for other replicas in sync (Kafka's `AlterPartitionManager`).
//!
//! Leaders send what they want; one request is under way at a time, with all that came meanwhile, and
//! it is made again until it is answered. What the controller changes comes back with the metadata;
//! a leader is told only of a change that is surely not in force. Source: KIP-497.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::mpsc;

use super::PartitionActor;
use super::messages::PartitionKey;
use crate::quorum::controller::AskController;
use crate::runtime::probe::{self, Point};
use milena_metadata::controller::{IsrChange, Reply, Request};
use milena_metadata::{Image, Refusal};
use milena_wire::model::BrokerId;

/// After so long a request that was not answered is made again.
const RETRY: Duration = Duration::from_millis(50);
/// How many partitions one request tells of.
const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// A leader wants other replicas in sync.
pub struct AlterIsr {
    change: IsrChange,
    leader: Recipient<IsrRefused>,
}

/// Where leaders send what they want.
pub type IsrChanges = mpsc::UnboundedSender<AlterIsr>;

/// The change asked for at this partition epoch is not in force, and will not be.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct IsrRefused {
    partition_epoch: i32,
}

impl AlterIsr {
    /// What a partition's machine wants.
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
        let (epoch, now) = (refused.partition_epoch, self.clock.now());
        self.partition
            .handle_isr_refused(epoch, now, &mut self.effects);
        self.carry_out(ctx);
    }
}

/// Asks for the changes of a broker's leaders for as long as there are any leaders. `told` is the
/// metadata, which knows the broker's epoch.
pub async fn ask_controller(
    broker: BrokerId,
    told: Arc<ArcSwap<Image>>,
    controller: WeakRecipient<AskController>,
    mut wanted: mpsc::UnboundedReceiver<AlterIsr>,
) {
    let mut asked = Vec::new();
    loop {
        if asked.is_empty() {
            let Some(first) = wanted.recv().await else {
                return;
            };
            asked.push(first);
        }
        while asked.len() < PARTITIONS_PER_REQUEST_MAX
            && let Ok(more) = wanted.try_recv()
        {
            asked.push(more);
        }
        let registered = told.load().brokers.get(&broker).cloned();
        let request = Request::AlterPartition {
            broker,
            broker_epoch: registered.map_or(-1, |registered| registered.broker_epoch),
            partitions: asked.iter().map(|asked| asked.change.clone()).collect(),
        };
        probe::stall(Point::IsrChangeRequested).await;
        let Some(controller) = controller.upgrade() else {
            return;
        };
        let reply = controller.send(AskController(request)).await;
        if let Ok(Ok(Reply::AlterPartition(Ok(answers)))) = reply {
            let mut answers = answers.into_iter();
            asked.retain(|asked| is_undecided(asked, answers.next().and_then(Result::err)));
        }
        if !asked.is_empty() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Whether the controller is to be asked once more. With every other refusal it knows something newer,
/// which the metadata brings.
fn is_undecided(asked: &AlterIsr, refusal: Option<Refusal>) -> bool {
    match refusal {
        // It has not heard yet of what the leader knows.
        Some(Refusal::NotController(_)) => return true,
        Some(Refusal::IneligibleReplica(_) | Refusal::InvalidRequest(_)) => {
            let partition_epoch = asked.change.partition_epoch;
            asked.leader.do_send(IsrRefused { partition_epoch });
        }
        _ => {}
    }
    false
}
