//! Raises a leader epoch that is below the last epoch of a replica's log.
//!
//! That happens when a log is older than its metadata: an operator has moved the directory into a
//! new topic, or a quorum recovery has lost elections. Epochs cannot decrease along a log, so all
//! leaders would write the same one, and replicas could diverge unnoticed. Such a replica therefore
//! asks the controller to skip the epochs of its log, and does not lead in the meantime.

use actix::prelude::*;

use super::PartitionActor;
use super::isr_changes::AlterIsr;
use super::lookup::find;
use super::messages::PartitionRequest;
use super::tiered::without_leader;
use milena_metadata::recovery::epoch_beyond;
use milena_replication::{Assignment, IsrChange, Leadership, PartitionConfig, Role};
use milena_storage::LogReader;
use milena_wire::model::{BrokerId, LeaderEpoch};

/// Reports a leader epoch that is stored outside the log, so that it is skipped too. The controller
/// ignores the request if this broker's metadata is merely outdated.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SkipEpoch(pub(crate) LeaderEpoch);

impl PartitionRequest for SkipEpoch {
    fn refuse(self) {}
}

impl Handler<SkipEpoch> for PartitionActor {
    type Result = ();

    fn handle(&mut self, SkipEpoch(used): SkipEpoch, ctx: &mut Context<Self>) {
        let image = self.latest_image.load_full();
        if let Some((_, partition)) = find(&image, &self.key)
            && partition.leader_epoch < used
            && self.skip_requested_in != Some(partition.partition_epoch)
        {
            self.request_skip(used, partition.partition_epoch, ctx);
        }
    }
}

/// A leadership that waits for the controller.
pub(super) struct AwaitedSkip {
    assignment: Assignment,
    config: PartitionConfig,
}

/// Returns the last epoch of the log, if it is above the leader epoch.
pub(super) fn epoch_ahead(log: &LogReader, assignment: &Assignment) -> Option<LeaderEpoch> {
    log.latest_epoch()
        .filter(|last| *last > assignment.leader_epoch)
}

impl PartitionActor {
    /// Requests a higher leader epoch if the log needs one. Returns the assignment for the state
    /// machine, in which this replica then does not lead.
    pub(super) fn skip_log_epochs(
        &mut self,
        assignment: Assignment,
        config: PartitionConfig,
        ctx: &mut Context<Self>,
    ) -> Assignment {
        self.awaited_skip = None;
        let epoch = assignment.leader_epoch;
        let role = Role::Leader;
        let may_ask = assignment.leader != BrokerId::NONE
            && self.partition.leadership() != Leadership { role, epoch };
        let Some(last) = epoch_ahead(&self.reader, &assignment).filter(|_| may_ask) else {
            return assignment;
        };
        self.request_skip(last, assignment.partition_epoch, ctx);
        if assignment.leader != self.partition.broker() {
            return assignment;
        }
        let waiting = without_leader(assignment.clone());
        self.awaited_skip = Some(Box::new(AwaitedSkip { assignment, config }));
        waiting
    }

    fn request_skip(&mut self, used: LeaderEpoch, partition_epoch: i32, ctx: &mut Context<Self>) {
        log::info!(
            "{}: requesting a higher leader epoch, because stored data has epoch {used}",
            self.name
        );
        self.skip_requested_in = Some(partition_epoch);
        let change = IsrChange {
            leader_epoch: epoch_beyond(used),
            partition_epoch,
            isr: Vec::new(),
        };
        let change = AlterIsr::new(self.key, change, ctx.address().recipient());
        // The channel closes only when the broker stops.
        let _ = self.isr_changes.send(change);
    }

    /// Leads without the skip, so that a controller of an earlier release causes no outage.
    pub(super) fn handle_skip_refused(&mut self, partition_epoch: i32, ctx: &mut Context<Self>) {
        if let Some(awaited) = self
            .awaited_skip
            .take_if(|it| it.assignment.partition_epoch == partition_epoch)
        {
            log::warn!(
                "{}: the controller did not raise the leader epoch above that of the log, so replicas can diverge; if the controllers run an earlier release, upgrade them, and then restart this broker",
                self.name
            );
            self.assign(awaited.assignment, awaited.config, ctx);
        }
    }
}
