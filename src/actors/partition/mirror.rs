//! The part of the partition actor that serves a mirror partition until it is promoted.
//!
//! The leader appends the source's batches like a follower, and its own followers replicate them as
//! usual. The batches keep the source's leader epochs, so a local epoch has no batches.
//!
//! Invariants: no client's batch is stored. The leader epoch is never below that of a batch. At most
//! two fetches' batches wait for the followers.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::epoch_skip::SkipEpoch;
use super::messages::{Append, AppendReply, PartitionRequest, WriteError};
use super::{PartitionActor, lookup};
use crate::deletion_hold::{Cause, Permit, Wait};
use crate::log::LogActor;
use crate::log::messages::{
    AppendMarker, AppendToLog, ChangeRole, FollowPromotion, FollowerReply, LeadMirror, NotFollowed,
    PendingDelete, ReadPosition, Replicate, Truncate,
};
use crate::runtime::gather::{Slot, reply_to};
use milena_metadata::mirrors::MirrorPartition;
use milena_metadata::topic_policy::is_protected;
use milena_replication::{Acks, AppendRefusal, Leadership, Role, Truncation};
use milena_storage::LogReader;
use milena_wire::model::mirror::{PartitionState, Realignment, TopicMode};
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, Offset};
use milena_wire::record::{ValidBatch, batches};

/// The delay before a realignment that has failed is tried again.
const REALIGN_BACKOFF: Duration = Duration::from_secs(1);
/// How long the leader waits for its followers to adopt the source's log start offset.
const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of a mirror partition that is not promoted.
pub(super) struct Mirrored {
    pub(super) metadata: Arc<MirrorPartition>,
    /// On the leader: the offset that must be committed before the next fetch from the source.
    pub(super) awaited_commit: Offset,
    /// On the leader: the latest permit to adopt the log start offset of the source.
    start_permit: Option<Permit>,
}

/// Appends a control batch after the copied records, and replies once it is committed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AppendSeal {
    pub batch: ValidBatch,
    pub epoch: LeaderEpoch,
    pub deadline: Moment,
    pub slot: Slot<AppendReply>,
}

/// Returns the followers that have not fetched from the log end in a leader epoch. The slot is
/// dropped unless the replica leads in that epoch.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListFollowersBehind {
    pub epoch: LeaderEpoch,
    pub slot: Slot<Vec<BrokerId>>,
}

/// Returns whether enough replicas have flushed the whole log of a partition that is being sealed.
/// The slot is dropped unless the replica leads in that epoch.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CheckSeal {
    pub epoch: LeaderEpoch,
    pub slot: Slot<bool>,
}

impl PartitionRequest for CheckSeal {
    fn refuse(self) {}
}

impl Handler<CheckSeal> for PartitionActor {
    type Result = ();

    fn handle(&mut self, check: CheckSeal, _: &mut Context<Self>) {
        // A follower fetches in the epoch of a seal only from offsets that it has flushed.
        if self.is_sealing() && self.partition.leader_epoch() == check.epoch {
            check.slot.reply(self.partition.is_stored_by_isr());
        }
    }
}

impl PartitionRequest for AppendSeal {
    fn refuse(self) {
        self.slot.reply(Err(AppendRefusal::NotLeader.into()));
    }
}

impl PartitionRequest for ListFollowersBehind {
    fn refuse(self) {}
}

impl Handler<AppendSeal> for PartitionActor {
    type Result = ();

    fn handle(&mut self, seal: AppendSeal, _: &mut Context<Self>) {
        if !self.is_sealing() {
            return seal.refuse();
        }
        let epoch = match self.partition.handle_append(Acks::All, Some(seal.epoch)) {
            Ok(epoch) => epoch,
            Err(refusal) => return seal.slot.reply(Err(refusal.into())),
        };
        let append = Append {
            batch: seal.batch,
            transaction: None,
            acks: Acks::All,
            current_epoch: Some(epoch),
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline: seal.deadline,
            slot: seal.slot,
        };
        self.log.do_send(AppendMarker {
            marker: AppendToLog {
                append,
                epoch,
                first_sequence_max: None,
            },
            is_raised: false,
        });
    }
}

impl Handler<ListFollowersBehind> for PartitionActor {
    type Result = ();

    fn handle(&mut self, list: ListFollowersBehind, _: &mut Context<Self>) {
        if self.partition.leader_epoch() == list.epoch
            && let Some(behind) = self.partition.followers_behind()
        {
            list.slot.reply(behind);
        }
    }
}

/// Returns the largest epoch at or below `epoch` and its end offset. In the log of a mirror, an
/// epoch beyond those of the batches ends at the log end, as a local epoch without batches would.
pub(super) fn end_of_epoch(
    log: &LogReader,
    epoch: LeaderEpoch,
    is_copy: bool,
) -> Option<(LeaderEpoch, Offset)> {
    let found = log.end_offset_for_epoch(epoch);
    if found.is_some() || !is_copy {
        return found;
    }
    match log.latest_epoch() {
        Some(latest) => log.end_offset_for_epoch(latest.min(epoch)),
        // All records are deleted, which a follower may not know yet.
        None => Some((epoch, log.log_end_offset())),
    }
}

impl PartitionActor {
    fn mirror_state(&self) -> Option<&PartitionState> {
        self.mirror.as_ref().map(|mirror| &mirror.metadata.state)
    }

    /// Whether the log contains only batches of another cluster.
    pub(super) fn is_copy(&self) -> bool {
        self.mirror_state().is_some_and(PartitionState::is_copy)
    }

    fn is_sealing(&self) -> bool {
        matches!(self.mirror_state(), Some(PartitionState::Sealing { .. }))
    }

    pub(super) fn assign_mirror(&mut self, metadata: Option<Arc<MirrorPartition>>) {
        if self.mirror.as_ref().map(|mirror| &mirror.metadata) == metadata.as_ref() {
            return;
        }
        let before = self.mirror.take();
        self.mirror = metadata.map(|metadata| {
            Box::new(Mirrored {
                metadata,
                awaited_commit: before
                    .as_ref()
                    .map_or(Offset::default(), |old| old.awaited_commit),
                start_permit: before.and_then(|old| old.start_permit),
            })
        });
        let image = self.latest_image.load();
        let partition = lookup::find(&image, &self.key);
        self.log.do_send(FollowPromotion {
            boundary: partition
                .and_then(|(topic, partition)| image.copy_boundary(&topic.id, partition)),
            is_sealing: self.is_sealing(),
        });
    }

    /// Passes a new role or leader epoch on to the log.
    pub(super) fn change_role(&mut self, leadership: Leadership, ctx: &mut Context<Self>) {
        if let Some(mirror) = &mut self.mirror {
            mirror.awaited_commit = Offset::ZERO;
        }
        let epoch = leadership.epoch;
        match self
            .mirror_state()
            .filter(|_| leadership.role == Role::Leader)
        {
            Some(PartitionState::Realigning(realignment)) => {
                let role = Role::Follower;
                self.log.do_send(ChangeRole(Leadership { role, epoch }));
                let realigned = realign(self.log.clone(), epoch, *realignment).into_actor(self);
                ctx.spawn(realigned.map(move |is_realigned, actor, _| {
                    if is_realigned && actor.partition.leadership() == leadership {
                        actor.log.do_send(LeadMirror(epoch));
                    }
                }));
            }
            Some(state) if state.is_copy() => self.log.do_send(LeadMirror(epoch)),
            _ => self.log.do_send(ChangeRole(leadership)),
        }
    }

    /// Returns why a client's write is rejected. Once a promotion has begun, a retry can succeed.
    pub(super) fn mirror_refusal(&self) -> WriteError {
        let image = self.latest_image.load();
        let mode = image.mirrors.topics.get(&self.key.0).map(|it| it.mode);
        if self.partition.check_leader(None).is_err() {
            AppendRefusal::NotLeader.into()
        } else if matches!(mode, Some(TopicMode::Mirroring | TopicMode::Paused)) {
            WriteError::ReadOnlyMirror
        } else {
            WriteError::BeingPromoted
        }
    }

    /// Whether batches may be appended now. The leader first raises its epoch above theirs.
    pub(super) fn admits_copy(&mut self, copy: &Replicate, ctx: &mut Context<Self>) -> bool {
        if self.partition.leader() != self.partition.broker() {
            // Without a leader, the replica may be preparing its log to lead.
            return self.partition.leader() != BrokerId::NONE;
        }
        if !self.partition.is_led() || copy.epoch != self.partition.leader_epoch() {
            return false;
        }
        let last = batches(&copy.bytes).map_while(Result::ok).last();
        let epoch = last.map_or(LeaderEpoch::NONE, |(it, _)| it.partition_leader_epoch);
        if epoch > copy.epoch {
            self.handle(SkipEpoch(epoch), ctx);
            return false;
        }
        let start = self.permitted_start(copy.log_start_offset);
        self.partition.handle_source_start(start, &mut self.effects);
        true
    }

    /// Returns the offset below which the copy is deleted: the source's start, unless the topic is
    /// protected or deletion is on hold.
    fn permitted_start(&mut self, source_start: Offset) -> Offset {
        let is_due = source_start > self.log_start_for(self.reader.log_start_offset());
        let permit = is_due.then(|| {
            let is_protected = is_protected(&self.latest_image.load(), &self.name.topic);
            self.permit(Cause::SourceStart { is_protected })
        });
        self.gauges
            .set_behind_source_start(permit == Some(Err(Wait::Hold)));
        let (Some(Ok(permit)), Some(mirror)) = (permit, &mut self.mirror) else {
            return Offset::ZERO;
        };
        mirror.start_permit = Some(permit);
        source_start
    }

    /// Deletes the records that the source has deleted, as DeleteRecords does.
    pub(super) fn follow_source_start(&self, before: Offset, ctx: &mut Context<Self>) {
        if before > self.log_start_for(self.reader.log_start_offset())
            && let Some(permit) = self.mirror.as_ref().and_then(|mirror| mirror.start_permit)
        {
            let caller = PendingDelete {
                deadline: self.clock.now() + DELETE_TIMEOUT,
                slot: Slot::calling(drop),
            };
            self.delete_records(before, permit, caller, ctx);
        }
    }
}

/// Moves the end of a log that has the role of a follower. Returns `false` if the epoch ends first.
async fn realign(log: Addr<LogActor>, epoch: LeaderEpoch, realignment: Realignment) -> bool {
    loop {
        let realigned = async {
            let position = call(|slot| log.do_send(ReadPosition { epoch, slot })).await?;
            let to = match realignment {
                Realignment::SkipTo(start) if position.log_end < start => {
                    Truncation::RestartAt(start)
                }
                Realignment::TruncateTo(offset) if position.log_end > offset => {
                    Truncation::To(offset)
                }
                _ => return Ok(position),
            };
            call(|slot| log.do_send(Truncate { to, epoch, slot })).await
        };
        match realigned.await {
            Ok(_) => return true,
            Err(NotFollowed::OtherEpoch) => return false,
            Err(error) => log::warn!("cannot realign a mirror partition, and will retry: {error}"),
        }
        tokio::time::sleep(REALIGN_BACKOFF).await;
    }
}

/// Sends a request to the log. One that has failed or stopped no longer follows in any epoch.
async fn call(send: impl FnOnce(Slot<FollowerReply>)) -> FollowerReply {
    reply_to(send).await.unwrap_or(Err(NotFollowed::OtherEpoch))
}
