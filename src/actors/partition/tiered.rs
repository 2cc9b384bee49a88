//! The tiered-storage side of the partition actor: it holds the committed state of the remote tier,
//! and starts and cancels the tasks of [`crate::tiering`].
//!
//! Invariants: the actor has a committed state before the log deletes a segment that it covers, so
//! the two together have no gap. A replica does not act as the leader until its log continues the
//! tier.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;

use super::messages::{DeleteRecordsError, PartitionRequest};
use super::{PartitionActor, Reassign};
use crate::deletion_hold::Permit;
use crate::log::messages::{MoveLogStart, PendingDelete};
use crate::log::tiering::{LocalRetention, SetLocalRetention, replica_log};
use crate::runtime::gather::Slot;
use crate::tiering::replica::Replica;
use crate::tiering::{Leader, TieringError};
use milena_replication::fetcher::Position;
use milena_replication::tiering::{TierSettings, has_moved_to_tier};
use milena_replication::{Assignment, FetchRefusal, Leadership, PartitionConfig, Role};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, RemoteLog, RemoteLogChange};

/// The tiering metadata of a partition that is tiered, or may still have objects in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierAssignment {
    /// `None` if tiering is disabled for the topic.
    pub settings: Option<TierSettings>,
    /// `file.delete.delay.ms`.
    pub delete_delay: Duration,
    pub remote: RemoteLog,
    /// Whether the topic is not tiered, but a lost metadata change may have enabled that.
    pub may_be_lost: bool,
}

/// Restarts a follower's log at the end of the tier, after OFFSET_MOVED_TO_TIERED_STORAGE.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ResumeFromTier {
    /// The leader epoch in which the partition is followed.
    pub epoch: LeaderEpoch,
    /// Receives the new position, or an error message.
    pub(crate) slot: Slot<Result<Position, ResumeError>>,
}

/// The reason why a follower's log was not restarted at the end of the tier.
#[derive(Debug, thiserror::Error)]
pub enum ResumeError {
    #[error("the records are in remote storage, but this broker's metadata does not show that yet")]
    NotInMetadata,
    #[error(transparent)]
    Failed(#[from] TieringError),
}

impl PartitionRequest for ResumeFromTier {
    fn refuse(self) {}
}

/// The tiering state of a partition actor.
pub(super) struct Tiered {
    pub(super) replica: Rc<Replica>,
    assignment: TierAssignment,
    /// The running tasks, with the inputs for which they were started.
    tasks: Option<(TaskInputs, SpawnHandle)>,
    /// The leadership that waits until the log continues the tier.
    deferred: Option<DeferredLeadership>,
    /// The leader epoch for which the log was prepared.
    prepared_for: Option<LeaderEpoch>,
    was_outside_isr: bool,
}

/// The values whose change restarts the tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TaskInputs {
    /// The leader epoch, if this broker leads.
    leads_in: Option<LeaderEpoch>,
    settings: Option<TierSettings>,
    delete_delay: Duration,
    generation: u32,
}

struct DeferredLeadership {
    assignment: Assignment,
    config: PartitionConfig,
    preparation: SpawnHandle,
    _delays_startup: watch::Receiver<()>,
}

/// Returns the assignment under which a replica waits to become the leader. It rejects clients and
/// followers, and may truncate its log.
pub(super) fn without_leader(assignment: Assignment) -> Assignment {
    Assignment {
        leader: BrokerId::NONE,
        ..assignment
    }
}

impl PartitionActor {
    /// Returns the committed state of the remote tier, or `None` if the topic is not tiered.
    pub(super) fn remote(&self) -> Option<RemoteLog> {
        let assignment = &self.tiered.as_ref()?.assignment;
        assignment.settings.map(|_| assignment.remote)
    }

    /// Returns the start offset of the whole log, given that of the local log.
    pub(super) fn log_start_for(&self, local_start: Offset) -> Offset {
        self.remote()
            .map_or(local_start, |remote| remote.log_start_offset(local_start))
    }

    /// Whether a follower's fetch must fail with OFFSET_MOVED_TO_TIERED_STORAGE.
    pub(super) fn has_moved_to_tier(
        &self,
        offset: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) -> bool {
        self.remote().is_some_and(|remote| {
            let start = self.reader.log_start_offset();
            let local = (start, self.reader.epoch_for(start));
            has_moved_to_tier(&remote, local, (offset, last_epoch))
        })
    }

    /// Applies the tiering metadata of an image, and returns the assignment for the state machine.
    pub(super) fn assign_tier(
        &mut self,
        tier: Option<Box<TierAssignment>>,
        assignment: Assignment,
        config: PartitionConfig,
        ctx: &mut Context<Self>,
    ) -> Assignment {
        let Some(tier) = tier else {
            self.stop_tiering(ctx);
            return assignment;
        };
        let mut tiered = self.tiered.take().unwrap_or_else(|| self.new_tiered(*tier));
        if tiered.assignment.settings.is_some() != tier.settings.is_some()
            && let Some(deferred) = tiered.deferred.take()
        {
            // A tiered partition is prepared differently.
            ctx.cancel_future(deferred.preparation);
        }
        tiered.assignment = *tier;
        tiered.replica.set_remote(tier.remote);
        let broker = self.partition.broker();
        if !assignment.isr.contains(&broker) {
            tiered.was_outside_isr = true;
        } else if tiered.was_outside_isr && ![broker, BrokerId::NONE].contains(&assignment.leader) {
            // It has caught up with a leader that has surveyed the store.
            tiered.replica.awaited_survey.set(None);
        }
        let assignment = self.defer_leadership(&mut tiered, assignment, config, ctx);
        self.tiered = Some(tiered);
        assignment
    }

    fn new_tiered(&self, assignment: TierAssignment) -> Box<Tiered> {
        let replica = Replica::new(
            (self.key, self.name.clone()),
            Arc::clone(&self.tiering),
            (self.log.clone(), self.reader.clone()),
            self.threads.clone(),
        );
        Box::new(Tiered {
            replica: Rc::new(replica),
            assignment,
            tasks: None,
            deferred: None,
            prepared_for: None,
            was_outside_isr: false,
        })
    }

    fn stop_tiering(&mut self, ctx: &mut Context<Self>) {
        let Some(tiered) = self.tiered.take() else {
            return;
        };
        let tasks = tiered.tasks.map(|(_, tasks)| tasks);
        let preparation = tiered.deferred.map(|deferred| deferred.preparation);
        for handle in tasks.into_iter().chain(preparation) {
            ctx.cancel_future(handle);
        }
        self.log.do_send(SetLocalRetention(None));
    }

    /// Withholds a new leadership from the state machine until the log is known to continue the tier.
    fn defer_leadership(
        &self,
        tiered: &mut Tiered,
        assignment: Assignment,
        config: PartitionConfig,
        ctx: &mut Context<Self>,
    ) -> Assignment {
        let epoch = assignment.leader_epoch;
        let role = Role::Leader;
        let is_tiered = tiered.assignment.settings.is_some();
        let is_new_leader = (is_tiered || tiered.assignment.may_be_lost)
            && assignment.leader == self.partition.broker()
            && self.partition.leadership() != Leadership { role, epoch }
            && tiered.prepared_for != Some(epoch);
        let remote = tiered.assignment.remote;
        let delays_startup = self.tiering.surveys.delay_startup();
        let preparation = match tiered.deferred.take() {
            Some(earlier) if is_new_leader && earlier.assignment.leader_epoch == epoch => {
                earlier.preparation
            }
            earlier => {
                if let Some(earlier) = earlier {
                    ctx.cancel_future(earlier.preparation);
                }
                let replica = Rc::clone(&tiered.replica);
                let is_ready = || {
                    replica.awaited_survey.get().is_none()
                        && replica_log(&self.reader, &remote).continues(&remote)
                };
                if !is_new_leader || is_ready() {
                    return assignment;
                }
                let leadership = (assignment.leader, epoch);
                let prepared = async move {
                    if is_tiered {
                        replica.prepare_to_lead(leadership).await;
                    } else {
                        replica.rule_out_lost_tier().await;
                    }
                };
                ctx.spawn(
                    prepared
                        .into_actor(self)
                        .map(|(), actor, ctx| actor.lead_prepared(ctx)),
                )
            }
        };
        tiered.deferred = Some(DeferredLeadership {
            assignment: assignment.clone(),
            config,
            preparation,
            _delays_startup: delays_startup,
        });
        without_leader(assignment)
    }

    /// Applies the deferred leadership, now that the log continues the tier.
    fn lead_prepared(&mut self, ctx: &mut Context<Self>) {
        let Some(tiered) = &mut self.tiered else {
            return;
        };
        let Some(deferred) = tiered.deferred.take() else {
            return;
        };
        tiered.prepared_for = Some(deferred.assignment.leader_epoch);
        let tier = tiered.assignment;
        let reassign = Reassign {
            assignment: deferred.assignment,
            config: deferred.config,
            tier: Some(Box::new(tier)),
            mirror: self.mirror.as_ref().map(|it| Arc::clone(&it.metadata)),
        };
        self.handle(reassign, ctx);
    }

    /// Starts the tasks for the current role and settings, and applies the committed log start
    /// offset to the leader's log. Followers learn that offset from the leader.
    pub(super) fn update_tier_tasks(&mut self, ctx: &mut Context<Self>) {
        let Some(mut tiered) = self.tiered.take() else {
            return;
        };
        let TierAssignment {
            settings,
            delete_delay,
            remote,
            ..
        } = tiered.assignment;
        let Leadership { role, epoch } = self.partition.leadership();
        let inputs = TaskInputs {
            leads_in: (role == Role::Leader).then_some(epoch),
            settings,
            delete_delay,
            generation: remote.generation,
        };
        if tiered.tasks.is_none_or(|(running, _)| running != inputs) {
            if let Some((_, tasks)) = tiered.tasks {
                ctx.cancel_future(tasks);
            }
            tiered.tasks = Some((inputs, self.start_tasks(&tiered.replica, inputs, ctx)));
        }
        if role == Role::Leader && remote.log_start > self.reader.log_start_offset() {
            self.follow_log_start(remote.log_start);
        }
        self.tiered = Some(tiered);
    }

    fn start_tasks(
        &self,
        replica: &Rc<Replica>,
        inputs: TaskInputs,
        ctx: &mut Context<Self>,
    ) -> SpawnHandle {
        replica.clear_status();
        self.gauges.set_tier_retention_due(None);
        let limits = inputs.settings.map(|settings| settings.local_retention);
        // No segment counts as copied until the replica has read the manifest.
        let remote = RemoteLog::default();
        let retention = limits.map(|limits| LocalRetention { limits, remote });
        self.log.do_send(SetLocalRetention(retention));
        let has_work = limits.is_some()
            || self.tiering.tier().is_some() && replica.remote().manifest.is_some();
        let leader = inputs.leads_in.filter(|_| has_work).map(|epoch| {
            Leader::new(
                Rc::clone(replica),
                (self.partition.broker(), epoch),
                inputs.settings,
                inputs.delete_delay,
                Arc::clone(&self.gauges),
            )
        });
        let replica = Rc::clone(replica);
        let retain = async move {
            if let Some(limits) = limits {
                replica.allow_local_deletion(limits).await;
            }
        };
        let lead = async move {
            if let Some(leader) = leader {
                leader.run().await;
            }
        };
        let tasks = async move {
            tokio::join!(biased; retain, lead);
        };
        ctx.spawn(tasks.into_actor(self))
    }

    /// Runs DeleteRecords. In a tiered partition, the new log start offset is committed first.
    pub(super) fn delete_records(
        &self,
        before: Offset,
        permit: Permit,
        caller: PendingDelete,
        ctx: &mut Context<Self>,
    ) {
        // Only committed records are deleted, so no later leader can truncate below the start.
        let high_watermark = self.partition.high_watermark();
        assert!(
            before <= high_watermark,
            "{} would start at {before}, beyond its high watermark {high_watermark}",
            self.name
        );
        let log = self.log.clone();
        let flush_first = self.holds_snapshots();
        let move_start = move |caller| {
            let caller = Some(caller);
            log.do_send(MoveLogStart {
                before,
                permit,
                flush_first,
                caller,
            });
        };
        let (Some(tiered), Some(remote)) = (&self.tiered, self.remote()) else {
            return move_start(caller);
        };
        let replica = Rc::clone(&tiered.replica);
        let leadership = (self.partition.broker(), self.partition.leader_epoch());
        let timeout = self.clock.until(caller.deadline);
        let delete = async move {
            let change = RemoteLogChange::AdvanceStart(before);
            let commit = replica.commit(leadership, remote.generation, change);
            match tokio::time::timeout(timeout, commit).await {
                Ok(Ok(())) => move_start(caller),
                Ok(Err(_)) => caller.slot.reply(Err(FetchRefusal::NotLeader.into())),
                Err(_) => caller.slot.reply(Err(DeleteRecordsError::TimedOut)),
            }
        };
        ctx.spawn(delete.into_actor(self));
    }
}

impl Handler<ResumeFromTier> for PartitionActor {
    type Result = ();

    fn handle(&mut self, ResumeFromTier { epoch, slot }: ResumeFromTier, ctx: &mut Context<Self>) {
        // The restart must not remove a record that the tier lacks.
        let log_end = self.reader.log_end_offset();
        let is_covered = |remote: RemoteLog| remote.resume_offset() >= log_end;
        let (Some(tiered), true) = (&self.tiered, self.remote().is_some_and(is_covered)) else {
            return slot.reply(Err(ResumeError::NotInMetadata));
        };
        let replica = Rc::clone(&tiered.replica);
        let restart = async move {
            let restarted = replica.restart_follower(epoch).await;
            slot.reply(restarted.map_err(ResumeError::Failed));
        };
        ctx.spawn(restart.into_actor(self));
    }
}
