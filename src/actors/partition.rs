//! The actor of one partition replica. It drives the [`Partition`] state machine and has a log
//! actor and one timer.
//!
//! The partition host starts it and forwards requests to it. Writes go to the log actor. Reads are
//! planned from memory, and the caller executes the plan. Invariant: every reply slot is eventually
//! completed or dropped, because delayed requests have a deadline.

pub mod cold_read;
pub mod config_cache;
mod consumer_watches;
pub mod delayed_fetch;
mod delayed_fetches;
pub(crate) mod epoch_skip;
mod follower;
pub mod handover;
pub mod host;
pub mod isr_changes;
mod leader_epochs;
pub mod leader_lease;
pub mod lookup;
mod machine;
mod markers;
pub mod messages;
pub mod mirror;
pub(crate) mod missing_segments;
mod notifications;
mod offline;
pub mod opener;
mod producer_hold;
pub mod published_bounds;
mod reads;
mod replica_gauges;
mod replica_watch;
pub mod session_watch;
pub mod settings;
mod shutdown;
pub mod throttles;
pub mod tiered;
pub mod txn_verification;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use actix::WeakRecipient;
use actix::prelude::*;
use arc_swap::ArcSwap;

use self::consumer_watches::ConsumerWatches;
use self::delayed_fetches::DelayedFetches;
use self::epoch_skip::AwaitedSkip;
use self::follower::PendingReplies;
use self::isr_changes::{AlterIsr, IsrChanges};
use self::messages::{
    Append, AppendInfo, AppendReply, DeleteRecords, DeleteRecordsError, GetView,
    HighWatermarkMoved, ListProducers, Listen, PartitionKey, View, WriteError, WriteMarker,
};
use self::mirror::Mirrored;
use self::missing_segments::GapGuard;
use self::published_bounds::Publisher;
use self::replica_watch::ReplicaWatches;
use self::throttles::Throttles;
use self::tiered::{TierAssignment, Tiered};
use self::txn_verification::{Verification, Verify};
use crate::deletion_hold::{Cause, Permit, Wait};
use crate::log::LogActor;
use crate::log::gauges::PartitionGauges;
use crate::log::messages::{AppendToLog, Appended, ChangeRole, FromLog, PendingDelete};
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::runtime::clock::Clock;
use crate::runtime::deadline_timer::{DeadlineTimer, Timeout};
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::probe::{self, Event, Point};
use crate::tiering::Tiering;
use milena_metadata::Image;
use milena_metadata::mirrors::MirrorPartition;
use milena_replication::{
    Assignment, Effect, FetchRefusal, Partition, PartitionConfig, Role, Ticket, WaitingWrite,
    WriteOutcome,
};
use milena_storage::LogReader;
use milena_wire::model::{LOST_DIRECTORY, LeaderEpoch, Moment, Offset, TopicPartition};

/// A delayed request, with the reply to send if it succeeds.
enum Caller {
    Writer(Slot<AppendReply>, AppendInfo),
    /// The offset is the new log start offset.
    PendingDelete(Slot<Result<Offset, DeleteRecordsError>>, Offset),
}

/// The maximum view requests that may wait for the log to switch to a new leader epoch.
const PENDING_VIEWS_MAX: usize = 1_000;

/// Serves the requests for one replica and applies the effects of its state machine.
pub struct PartitionActor {
    key: PartitionKey,
    name: TopicPartition,
    dirs: Arc<LogDirs>,
    partition: Partition,
    clock: Clock,
    log: Addr<LogActor>,
    reader: LogReader,
    threads: DiskThreads,
    gauges: Arc<PartitionGauges>,
    callers: BTreeMap<Ticket, Caller>,
    next_ticket: u64,
    delayed_fetches: DelayedFetches,
    consumer_watches: ConsumerWatches,
    /// `Some` once a consumer has reached the end of the log.
    publisher: Option<Box<Publisher>>,
    /// The fetch sessions of followers that are at the log end.
    watches: ReplicaWatches,
    /// Coordinators that follow the high watermark.
    listeners: Vec<Recipient<HighWatermarkMoved>>,
    /// For `__consumer_offsets`: the group coordinator that handles transaction markers.
    marker_coordinator: Option<Recipient<WriteMarker>>,
    verifying: Verification,
    /// When writes resume although the producer state may be incomplete.
    producer_hold_end: Option<Moment>,
    /// The bytes appended since the high watermark last reached the log end.
    bytes_uncommitted: usize,
    effects: Vec<Effect>,
    /// Replies to the replica fetcher that wait for a flush.
    pending_replies: PendingReplies,
    /// On a follower: the log start offset for which a checkpoint was last requested.
    checkpointed_start: Offset,
    /// The fetcher that followed this partition most recently.
    fetcher: Option<WeakRecipient<messages::LogStartMoved>>,
    /// View requests that wait for the log to switch to the current leader epoch.
    pending_views: Vec<GetView>,
    isr_changes: IsrChanges,
    throttles: Arc<Throttles>,
    latest_image: Arc<ArcSwap<Image>>,
    tiering: Arc<Tiering>,
    /// `Some` if the topic is tiered, or may still have objects in the store.
    tiered: Option<Box<Tiered>>,
    /// `Some` in a mirror partition until it is promoted.
    mirror: Option<Box<Mirrored>>,
    /// `Some` while the log may have lost segments.
    gap_guard: Option<GapGuard>,
    awaited_skip: Option<Box<AwaitedSkip>>,
    /// The partition epoch in which a higher leader epoch was last requested.
    skip_requested_in: Option<i32>,
    epoch_floor: LeaderEpoch,
    timer: DeadlineTimer,
    _watch: PanicWatch,
}

/// The inputs for a [`PartitionActor`].
pub struct PartitionParts {
    pub key: PartitionKey,
    pub name: TopicPartition,
    /// Locates the log's current directory.
    pub dirs: Arc<LogDirs>,
    /// The state machine, initialized from the log.
    pub partition: Partition,
    pub clock: Clock,
    pub log: Addr<LogActor>,
    pub reader: LogReader,
    /// The disk threads of the log's directory.
    pub threads: DiskThreads,
    /// Where the high watermark is published.
    pub gauges: Arc<PartitionGauges>,
    pub isr_changes: IsrChanges,
    /// Verifies transactions with their coordinators. `None` disables verification.
    pub verifier: Option<Recipient<Verify>>,
    /// The broker's replication throttles.
    pub throttles: Arc<Throttles>,
    /// The newest image that the partition hosts have received.
    pub latest_image: Arc<ArcSwap<Image>>,
    pub tiering: Arc<Tiering>,
    /// The lowest epoch in which this replica may lead.
    pub epoch_floor: LeaderEpoch,
    pub watch: PanicWatch,
}

impl PartitionActor {
    pub fn new(parts: PartitionParts) -> PartitionActor {
        let actor = PartitionActor {
            checkpointed_start: parts.reader.log_start_offset(),
            key: parts.key,
            name: parts.name,
            dirs: parts.dirs,
            partition: parts.partition,
            clock: parts.clock,
            log: parts.log,
            reader: parts.reader,
            threads: parts.threads,
            gauges: parts.gauges,
            callers: BTreeMap::new(),
            next_ticket: 0,
            delayed_fetches: DelayedFetches::default(),
            consumer_watches: ConsumerWatches::default(),
            publisher: None,
            watches: ReplicaWatches::default(),
            listeners: Vec::new(),
            marker_coordinator: None,
            verifying: Verification::new(parts.verifier),
            producer_hold_end: None,
            bytes_uncommitted: 0,
            effects: Vec::new(),
            pending_replies: PendingReplies::default(),
            fetcher: None,
            pending_views: Vec::new(),
            isr_changes: parts.isr_changes,
            throttles: parts.throttles,
            latest_image: parts.latest_image,
            tiering: parts.tiering,
            epoch_floor: parts.epoch_floor,
            tiered: None,
            mirror: None,
            gap_guard: None,
            awaited_skip: None,
            skip_requested_in: None,
            timer: DeadlineTimer::default(),
            _watch: parts.watch,
        };
        actor.publish_offsets();
        (actor.gauges).set_gaps(actor.partition.missing_segments().status());
        actor
    }

    fn permit(&self, cause: Cause) -> Result<Permit, Wait> {
        self.tiering.hold().permit(cause, self.clock)
    }

    /// Publishes the high watermark and the last stable offset.
    fn publish_offsets(&self) {
        let high_watermark = self.partition.high_watermark();
        let last_stable_offset = self.partition.last_stable_offset();
        self.gauges
            .set_committed(high_watermark, last_stable_offset);
    }

    /// Whether the metadata does not record the log directory of this replica yet.
    fn is_directory_unassigned(&self) -> bool {
        let image = self.latest_image.load();
        let partition = lookup::find(&image, &self.key);
        partition.is_some_and(|(_, it)| it.directory_of(self.partition.broker()).is_zero())
    }

    /// Leaves the ISR because the disk is full, unless that of another member is full too. They
    /// would pass the leadership back and forth, and fill the metadata log.
    fn leave_isr(&mut self, ctx: &mut Context<Self>) {
        let image = self.latest_image.load_full();
        let is_futile = lookup::find(&image, &self.key).is_some_and(|(_, partition)| {
            let mut directories = partition.isr.iter().map(|id| partition.directory_of(*id));
            directories.any(|it| self.dirs.is_full_elsewhere(it))
        });
        if !is_futile {
            self.partition.handle_no_space(&mut self.effects);
            self.apply_effects(ctx);
        }
    }

    /// Lets another ISR member take over; the next start finds this replica again. Without one, it
    /// stays the leader.
    fn hand_over_broken(&self) {
        if self.partition.has_others_in_sync() {
            self.dirs.report(vec![(self.key, LOST_DIRECTORY)]);
        }
    }

    /// Applies the state machine's pending effects, wakes fetches and re-arms the timer.
    fn apply_effects(&mut self, ctx: &mut Context<Self>) {
        self.publish_bounds();
        let mut effects = std::mem::take(&mut self.effects);
        let mut refused = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::Committed(high_watermark) => {
                    self.publish_offsets();
                    probe::report(Event::Committed((self.key.0, &self.name), high_watermark));
                    probe::reach_if(Point::CommittedInUnassignedDirectory, || {
                        self.is_directory_unassigned()
                    });
                    for listener in &self.listeners {
                        listener.do_send(HighWatermarkMoved(high_watermark));
                    }
                }
                Effect::Respond(ticket, outcome) => self.complete(ticket, outcome),
                Effect::MoveLogStart(before) if self.partition.check_leader(None).is_ok() => {
                    self.follow_source_start(before, ctx);
                }
                Effect::MoveLogStart(before) => self.follow_log_start(before),
                Effect::AlterIsr(change) => {
                    probe::reach(Point::IsrChangeRequested);
                    let epoch = change.partition_epoch;
                    let leader = ctx.address().recipient();
                    let change = AlterIsr::new(self.key, *change, leader);
                    refused = self.isr_changes.send(change).is_err().then_some(epoch);
                }
            }
        }
        self.effects = effects;
        if let Some(partition_epoch) = refused {
            // The task that contacts the controller has stopped. Treat that as a rejection.
            let now = self.clock.now();
            self.partition
                .handle_isr_refused(partition_epoch, now, &mut self.effects);
        }
        self.send_stored_replies();
        self.wake_fetches();
        self.timer
            .fire_by(self.partition.next_timeout(), self.clock, ctx);
    }

    /// The last stable offset as reported to readers. It is never below the log start offset,
    /// because retention does not wait for open transactions.
    fn last_stable_offset(&self) -> Offset {
        let log_start = self.reader.log_start_offset();
        let high_watermark = self.partition.high_watermark();
        self.partition
            .last_stable_offset()
            .max(log_start)
            .min(high_watermark)
    }

    fn complete(&mut self, ticket: Ticket, outcome: WriteOutcome) {
        match (self.callers.remove(&ticket), outcome) {
            (Some(Caller::Writer(slot, info)), WriteOutcome::Done) => slot.reply(Ok(info)),
            (Some(Caller::Writer(slot, _)), other) => slot.reply(Err(WriteError::Ended(other))),
            (Some(Caller::PendingDelete(slot, start)), WriteOutcome::Done) => {
                if let Some(dir) = self.dirs.directory_of(&self.name) {
                    milena_net::spawn(reply_after_log_start_checkpoint(
                        dir,
                        self.name.clone(),
                        start,
                        slot,
                    ));
                }
            }
            (Some(Caller::PendingDelete(slot, _)), WriteOutcome::LeaderChanged) => {
                slot.reply(Err(FetchRefusal::NotLeader.into()));
            }
            (Some(Caller::PendingDelete(slot, _)), _) => {
                slot.reply(Err(DeleteRecordsError::TimedOut))
            }
            (None, _) => {}
        }
    }

    fn next_ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }
}

impl Handler<Timeout> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: Timeout, ctx: &mut Context<Self>) {
        self.timer.fired();
        self.partition
            .handle_timeout(self.clock.now(), &mut self.effects);
        self.apply_effects(ctx);
    }
}

impl Actor for PartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.guard_gaps(ctx);
        self.log.do_send(ChangeRole(self.partition.leadership()));
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        // Delayed fetches read again and find that the partition is gone.
        self.publisher = None;
        self.wake_all();
    }
}

impl Drop for PartitionActor {
    /// Takes the replica offline after a failed assertion.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(dir) = self.dirs.directory_of(&self.name)
        {
            self.gauges
                .set_failed(&dir.device.metrics().partitions_offline);
            self.hand_over_broken();
        }
    }
}

impl Handler<Append> for PartitionActor {
    type Result = ();

    fn handle(&mut self, append: Append, ctx: &mut Context<Self>) {
        if self.mirror.is_some() {
            self.verifying.note_attempt(&append, self.clock.now());
            return append.slot.reply(Err(self.mirror_refusal()));
        }
        match append.transaction.clone() {
            None => self.send_to_log(append),
            Some(transaction) => self.append_in(transaction, append, ctx),
        }
    }
}

impl PartitionActor {
    /// Checks leadership and the ISR size, then sends the batch to the log.
    fn send_to_log(&mut self, append: Append) {
        let accepted = self
            .partition
            .handle_append(append.acks, append.current_epoch);
        if accepted.is_ok()
            && let Some(error) = self.producer_hold(&append)
        {
            self.verifying.note_attempt(&append, self.clock.now());
            return append.slot.reply(Err(error));
        }
        match accepted {
            Ok(epoch) => self.log.do_send(AppendToLog {
                first_sequence_max: self.verifying.first_sequence_max(&append),
                append,
                epoch,
            }),
            Err(refusal) => append.slot.reply(Err(refusal.into())),
        }
    }
}

impl Handler<FromLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, event: FromLog, ctx: &mut Context<Self>) {
        match event {
            FromLog::Transactions(transactions) => {
                self.partition.handle_transactions(transactions);
            }
            FromLog::Appended(appended) => self.appended(appended, ctx),
            FromLog::Led { epoch, end } => {
                self.partition.handle_epoch_started(
                    epoch,
                    end,
                    self.clock.now(),
                    &mut self.effects,
                );
                self.apply_effects(ctx);
                self.retry_pending_views(ctx);
            }
            FromLog::Position { end, slot } => self.reply_when_stored(end, slot, ctx),
            FromLog::Replicated(replicated) => self.replicated(replicated, ctx),
            FromLog::Truncated { end, slot } => self.truncated(end, slot, ctx),
            FromLog::FlushOwed(Range { start, end }) => {
                self.partition
                    .handle_appended(start, end, true, None, &mut self.effects);
                self.apply_effects(ctx);
            }
            FromLog::OnDisk(end) => {
                self.partition.handle_flushed(end, &mut self.effects);
                self.apply_effects(ctx);
            }
            FromLog::StartMoved {
                before,
                start,
                caller: PendingDelete { deadline, slot },
            } => {
                self.update_gaps(|gaps| gaps.handle_deletion(before));
                let ticket = self.next_ticket();
                let start = self.log_start_for(start);
                self.callers
                    .insert(ticket, Caller::PendingDelete(slot, start));
                let image = self.latest_image.load_full();
                let is_gone = |id| image.brokers.get(&id).is_none_or(|broker| broker.fenced);
                self.partition.handle_brokers_gone(is_gone);
                self.partition
                    .handle_records_deleted(before, ticket, deadline, &mut self.effects);
                // Followers must receive the new log start offset without delay.
                self.watches.wake_all(self.key);
                self.apply_effects(ctx);
            }
            FromLog::SegmentsDeleted => {
                self.report_log_start();
                self.checkpoint_retention();
                self.watches.wake_all(self.key);
                self.apply_effects(ctx);
            }
            FromLog::Moved { reader, threads } => {
                if let Some(tiered) = &self.tiered {
                    tiered.replica.set_threads(threads.clone());
                }
                self.reader = reader;
                self.threads = threads;
            }
            FromLog::NoSpace => self.leave_isr(ctx),
            FromLog::Failed => self.fail_pending_requests(),
            FromLog::Broken => self.hand_over_broken(),
        }
    }
}

/// Replies to DeleteRecords once the log start offset is checkpointed, so that the deleted records
/// do not reappear after a crash.
async fn reply_after_log_start_checkpoint(
    dir: Arc<LogDir>,
    name: TopicPartition,
    start: Offset,
    slot: Slot<Result<Offset, DeleteRecordsError>>,
) {
    if let Err(error) = dir.logs.checkpoint_log_start(&name).await {
        log::warn!("could not checkpoint the new log start offset: {error}");
        // A later checkpoint writes it, unless the directory has failed. The caller then retries.
        if !error.is_passing() {
            return;
        }
    }
    slot.reply(Ok(start));
}

impl PartitionActor {
    /// Credits the followers that have waited at the log end, which is about to advance.
    fn note_waiting_followers(&mut self) {
        for (replica, fetched) in self.watches.fetched() {
            self.partition.handle_follower_waits(replica, fetched);
        }
    }

    fn appended(&mut self, appended: Appended, ctx: &mut Context<Self>) {
        let ticket = self.next_ticket();
        let Appended {
            start,
            end,
            flush_owed,
            acks,
            deadline,
            epoch,
            bytes,
            slot,
            mut info,
        } = appended;
        info.log_start_offset = self.log_start_for(info.log_start_offset);
        self.bytes_uncommitted = self.bytes_uncommitted.saturating_add(bytes);
        self.note_waiting_followers();
        let caller = Some(WaitingWrite {
            ticket,
            acks,
            deadline,
            epoch,
        });
        self.partition
            .handle_appended(start, end, flush_owed, caller, &mut self.effects);
        // Fast path: a write that completes immediately never enters the map.
        match self.effects.last() {
            Some(Effect::Respond(completed, WriteOutcome::Done)) if *completed == ticket => {
                self.effects.pop();
                self.publish_bounds();
                slot.reply(Ok(info));
            }
            _ => {
                self.callers.insert(ticket, Caller::Writer(slot, info));
                probe::reach(Point::AppendedBeforeCommit);
            }
        }
        self.apply_effects(ctx);
    }
}

impl PartitionActor {
    fn fail_pending_requests(&mut self) {
        for caller in std::mem::take(&mut self.callers).into_values() {
            if let Caller::Writer(slot, _) = caller {
                slot.reply(Err(WriteError::Ended(WriteOutcome::LogFailed)));
            }
        }
        self.pending_views.clear();
        self.pending_replies.clear();
    }

    /// Retries the view requests that were waiting for the log.
    fn retry_pending_views(&mut self, ctx: &mut Context<Self>) {
        for request in std::mem::take(&mut self.pending_views) {
            self.handle(request, ctx);
        }
    }
}

impl Handler<GetView> for PartitionActor {
    type Result = ();

    fn handle(&mut self, request: GetView, _: &mut Context<Self>) {
        let allowed = if request.any_replica {
            self.partition.check_epoch(request.current_epoch)
        } else {
            self.partition.check_leader(request.current_epoch)
        };
        // Batches from the previous leader may still be queued for the log.
        if !request.any_replica && allowed.is_ok() && !self.partition.is_led() {
            // Over the limit the disk is probably stalled. Drop the request.
            if self.pending_views.len() < PENDING_VIEWS_MAX {
                self.pending_views.push(request);
            }
            return;
        }
        let local_start_offset = self.reader.log_start_offset();
        request.slot.reply(allowed.map(|()| View {
            log: self.reader.clone(),
            remote: self.remote(),
            log_start_offset: self.earliest_for(local_start_offset),
            local_start_offset,
            high_watermark: self.partition.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
            has_stale_high_watermark: self.partition.has_stale_high_watermark(),
            leader_epoch: self.partition.leader_epoch(),
            threads: self.threads.clone(),
            gap_guard: self.gap_guard.clone(),
            is_copy: self.is_copy(),
        }));
    }
}

impl Handler<Listen> for PartitionActor {
    type Result = ();

    fn handle(&mut self, Listen { listener }: Listen, _: &mut Context<Self>) {
        self.listeners.retain(Recipient::connected);
        if !self.listeners.contains(&listener) {
            self.listeners.push(listener);
        }
    }
}

impl Handler<DeleteRecords> for PartitionActor {
    type Result = ();

    fn handle(&mut self, delete: DeleteRecords, ctx: &mut Context<Self>) {
        let high_watermark = self.partition.high_watermark();
        let before = delete.before.unwrap_or(high_watermark);
        let refusal = match self.partition.check_leader(None) {
            Err(refusal) => Some(refusal.into()),
            Ok(()) if before > high_watermark || before < Offset::ZERO => {
                Some(DeleteRecordsError::OutOfRange {
                    asked: before,
                    high_watermark,
                })
            }
            Ok(()) => None,
        };
        match refusal {
            Some(refusal) => delete.slot.reply(Err(refusal)),
            None => {
                let DeleteRecords { deadline, slot, .. } = delete;
                if let Ok(permit) = self.permit(Cause::Request) {
                    self.delete_records(before, permit, PendingDelete { deadline, slot }, ctx);
                }
            }
        }
    }
}

impl Handler<messages::PauseCompaction> for PartitionActor {
    type Result = ();

    fn handle(&mut self, pause: messages::PauseCompaction, _: &mut Context<Self>) {
        self.log.do_send(pause);
    }
}

impl Handler<ListProducers> for PartitionActor {
    type Result = ();

    /// Followers serve this request too (KIP-664).
    fn handle(&mut self, list: ListProducers, _: &mut Context<Self>) {
        self.log.do_send(list);
    }
}

/// Applies the replica assignment and the topic configuration of one metadata image to the
/// partition.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reassign {
    /// The leader, the replicas and the ISR.
    pub assignment: Assignment,
    /// The topic's settings.
    pub config: PartitionConfig,
    /// `None` if the partition has never used tiered storage.
    pub tier: Option<Box<TierAssignment>>,
    /// `None` unless it is a mirror partition that is not promoted.
    pub mirror: Option<Arc<MirrorPartition>>,
}

impl Handler<Reassign> for PartitionActor {
    type Result = ();

    fn handle(&mut self, reassign: Reassign, ctx: &mut Context<Self>) {
        let Reassign {
            assignment,
            config,
            tier,
            mirror,
        } = reassign;
        self.assign_mirror(mirror);
        let assignment = self.assign_tier(tier, assignment, config, ctx);
        let assignment = self.skip_log_epochs(assignment, config, ctx);
        self.assign(assignment, config, ctx);
    }
}

impl PartitionActor {
    fn assign(&mut self, assignment: Assignment, config: PartitionConfig, ctx: &mut Context<Self>) {
        let before = self.partition.leadership();
        self.partition
            .handle_metadata(assignment, config, self.clock.now(), &mut self.effects);
        let leadership = self.partition.leadership();
        let leads = leadership.role == Role::Leader;
        // A leader's log continues the tier, which has only committed records.
        if let Some(remote) = self.remote().filter(|_| leads) {
            self.partition
                .handle_known_committed(remote.resume_offset(), &mut self.effects);
        }
        probe::reach_if(Point::BelowMinIsr, || {
            leads && self.partition.is_below_min_isr()
        });
        if leadership != before {
            probe::reach_if(Point::LeaderElected, || leads);
            probe::reach_if(Point::DeposedWithUncommittedRecords, || {
                let uncommitted = self.partition.high_watermark() < self.partition.log_end_offset();
                before.role == Role::Leader && !leads && uncommitted
            });
            self.change_role(leadership, ctx);
            // Later commits may cover another leader's records, so coordinators must subscribe
            // again in the new epoch.
            self.listeners.clear();
            self.marker_coordinator = None;
            self.verifying.leave();
        }
        self.update_tier_tasks(ctx);
        self.wake_repairer();
        // Delayed fetches must see a leader change immediately.
        self.wake_all();
        self.apply_effects(ctx);
        self.retry_pending_views(ctx);
    }
}

/// Stops the actor because the partition was deleted or its directory failed. Pending requests are
/// dropped; their handlers choose the error code from the current metadata image.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Retire;

impl Handler<Retire> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: Retire, ctx: &mut Context<Self>) {
        self.callers.clear();
        ctx.stop();
    }
}

#[cfg(test)]
mod tests;
