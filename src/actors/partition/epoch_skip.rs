//! Raises a leader epoch that may have been used before.
//!
//! A log can have later epochs than its metadata: an operator has moved the directory into a
//! new topic, or a quorum recovery has lost elections. Epochs cannot decrease along a log, so all
//! leaders would write the same one, and replicas could diverge unnoticed. Such a replica therefore
//! asks the controller to skip the epochs of its log, and does not lead in the meantime.
//!
//! A node that is started with the hold may have returned from a backup. Its leaders skip the epochs
//! that were issued since, so that clients notice the truncation.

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
            self.request_skip(epoch_beyond(used), partition.partition_epoch, ctx);
        }
    }
}

/// A leadership that waits for the controller.
pub(super) struct AwaitedSkip {
    assignment: Assignment,
    config: PartitionConfig,
}

/// Returns the epoch to which the partition must skip, if any.
pub(super) fn needed_epoch(
    log: &LogReader,
    floor: LeaderEpoch,
    assignment: &Assignment,
) -> Option<LeaderEpoch> {
    let is_ahead = |epoch: &LeaderEpoch| *epoch > assignment.leader_epoch;
    let beyond_log = log.latest_epoch().filter(is_ahead).map(epoch_beyond);
    beyond_log.max(Some(floor).filter(is_ahead))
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
        let leads = assignment.leader == self.partition.broker();
        let floor = if leads {
            self.epoch_floor
        } else {
            LeaderEpoch::NONE
        };
        let Some(needed) = needed_epoch(&self.reader, floor, &assignment).filter(|_| may_ask)
        else {
            return assignment;
        };
        self.request_skip(needed, assignment.partition_epoch, ctx);
        if !leads {
            return assignment;
        }
        let waiting = without_leader(assignment.clone());
        self.awaited_skip = Some(Box::new(AwaitedSkip { assignment, config }));
        waiting
    }

    fn request_skip(
        &mut self,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        ctx: &mut Context<Self>,
    ) {
        log::info!(
            "{}: requesting the leader epoch {leader_epoch}, because lower ones may have been used",
            self.name
        );
        self.skip_requested_in = Some(partition_epoch);
        let change = IsrChange {
            leader_epoch,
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
                "{}: the controller did not skip the leader epochs that may have been used, so replicas can diverge; if the controllers run an earlier release, upgrade them, and then restart this broker",
                self.name
            );
            self.assign(awaited.assignment, awaited.config, ctx);
        }
    }
}
