//! The actor of one partition replica: `replication::Partition` with a mailbox, a log and one timer.
//!
//! `partition/host` starts it and hands it questions. It asks its log actor to write, and answers
//! reads itself, from memory, with a plan that the asker carries out. Invariant: every slot it takes
//! is answered or dropped, never forgotten; parked ones have a deadline.

mod closing;
pub mod delayed_fetch;
mod delayed_fetches;
mod following;
pub mod gauges;
pub mod host;
pub mod isr_changes;
pub mod leader_lease;
mod machine;
mod markers;
pub mod messages;
mod offline;
pub mod opening;
mod reading;
pub mod replica_watch;
pub mod rules;
pub mod settings;
pub mod throttles;
pub mod verifying;

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::WeakRecipient;
use actix::prelude::*;
use arc_swap::ArcSwap;

use self::delayed_fetches::{DelayedFetches, End, Ends};
use self::following::Unanswered;
use self::gauges::PartitionGauges;
use self::isr_changes::{AlterIsr, IsrChanges};
use self::messages::{
    Append, AppendAnswer, AppendReply, DeleteRecords, DeleteRecordsError, HighWatermarkMoved,
    ListProducers, Listen, Look, PartitionKey, View, WriteError, WriteMarker,
};
use self::replica_watch::ReplicaWatches;
use self::throttles::Throttles;
use self::verifying::{Verify, Verifying};
use crate::log::LogActor;
use crate::log::messages::{AppendToLog, Appended, ChangeRole, Deleter, FromLog, MoveLogStart};
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::probe::{self, Event, Point};
use milena_metadata::Image;
use milena_replication::{
    Assignment, Effect, FetchRefusal, Partition, PartitionConfig, Role, Ticket, WaitingWrite,
    WriteOutcome,
};
use milena_storage::LogReader;
use milena_wire::model::{LOST_DIRECTORY, Moment, Offset, TopicPartition};

/// Who waits for other replicas or for the disk, and what is answered when all is well.
enum Caller {
    Writer(Slot<AppendReply>, AppendAnswer),
    /// The answer is where the log starts.
    Deleter(Slot<Result<Offset, DeleteRecordsError>>, Offset),
}

/// How many questions may wait until a log is led.
const LOOKS_MAX: usize = 1_000;

/// See the module.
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
    waiting: DelayedFetches,
    /// Followers that have all there is.
    watches: ReplicaWatches,
    /// Coordinators that follow the high watermark.
    listeners: Vec<Recipient<HighWatermarkMoved>>,
    /// The coordinator that sees to markers, of a partition of `__consumer_offsets`.
    markers_to: Option<Recipient<WriteMarker>>,
    verifying: Verifying,
    /// Bytes that were appended since everything was committed last.
    bytes_uncommitted: usize,
    effects: Vec<Effect>,
    /// Answers to whoever fetches from the leader.
    unanswered: Unanswered,
    /// Of a follower: the log start offset for which a checkpoint was asked last.
    checkpointed_start: Offset,
    /// The fetcher that followed this partition most recently.
    fetcher: Option<WeakRecipient<messages::LogStartMoved>>,
    /// Questions that wait until the log is led in this epoch.
    looks: Vec<Look>,
    isr_changes: IsrChanges,
    throttles: Arc<Throttles>,
    told: Arc<ArcSwap<Image>>,
    /// The one real timer of this actor and the moment it fires.
    timer: Option<(Moment, SpawnHandle)>,
    _watch: PanicWatch,
}

/// What a partition actor is made of.
pub struct PartitionParts {
    /// Its identity.
    pub key: PartitionKey,
    /// Its name.
    pub name: TopicPartition,
    /// Know in which directory the log is.
    pub dirs: Arc<LogDirs>,
    /// The machine, loaded.
    pub partition: Partition,
    /// The time.
    pub clock: Clock,
    /// The log's actor.
    pub log: Addr<LogActor>,
    /// The log's reader.
    pub reader: LogReader,
    /// The disk threads of the log's directory.
    pub threads: DiskThreads,
    /// Where to show the high watermark.
    pub gauges: Arc<PartitionGauges>,
    /// Where it asks for other replicas in sync.
    pub isr_changes: IsrChanges,
    /// Asks the coordinators of transactions, if they are to be asked.
    pub verifier: Option<Recipient<Verify>>,
    /// Which followers it gives records slowly.
    pub throttles: Arc<Throttles>,
    /// The metadata that hosts were told last.
    pub told: Arc<ArcSwap<Image>>,
    /// Sees to it that a panic is seen.
    pub watch: PanicWatch,
}

impl PartitionActor {
    /// Assembles the actor.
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
            waiting: DelayedFetches::default(),
            watches: ReplicaWatches::default(),
            listeners: Vec::new(),
            markers_to: None,
            verifying: Verifying::new(parts.verifier),
            bytes_uncommitted: 0,
            effects: Vec::new(),
            unanswered: Unanswered::default(),
            fetcher: None,
            looks: Vec::new(),
            isr_changes: parts.isr_changes,
            throttles: parts.throttles,
            told: parts.told,
            timer: None,
            _watch: parts.watch,
        };
        actor.show_committed();
        actor
    }

    /// Shows up to where records are committed.
    fn show_committed(&self) {
        let high_watermark = self.partition.high_watermark();
        let last_stable_offset = self.partition.last_stable_offset();
        self.gauges
            .set_committed(high_watermark, last_stable_offset);
    }

    /// Whether the metadata does not record the log directory of this replica yet.
    fn is_directory_unassigned(&self) -> bool {
        let image = self.told.load();
        let partition = opening::find(&image, &self.key);
        partition.is_some_and(|(_, it)| it.directory_of(self.partition.broker()).is_zero())
    }

    /// Carries out the effects of one step.
    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        let mut effects = std::mem::take(&mut self.effects);
        let mut refused = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::Committed(high_watermark) => {
                    self.show_committed();
                    probe::report(Event::Committed((self.key.0, &self.name), high_watermark));
                    probe::reach_if(Point::CommittedInUnassignedDirectory, || {
                        self.is_directory_unassigned()
                    });
                    for listener in &self.listeners {
                        listener.do_send(HighWatermarkMoved(high_watermark));
                    }
                }
                Effect::Answer(ticket, outcome) => self.answer(ticket, outcome),
                Effect::MoveLogStart(before) => self.follow_log_start(before),
                Effect::AlterIsr(change) => {
                    probe::reach(Point::IsrChangeRequested);
                    let (epoch, leader) = (change.partition_epoch, ctx.address().recipient());
                    let change = AlterIsr::new(self.key, *change, leader);
                    refused = self.isr_changes.send(change).is_err().then_some(epoch);
                }
            }
        }
        self.effects = effects;
        if let Some(partition_epoch) = refused {
            // Nobody asks the controller any more: it is as if it had refused.
            let now = self.clock.now();
            self.partition
                .handle_isr_refused(partition_epoch, now, &mut self.effects);
        }
        self.answer_replicated();
        self.wake_fetches();
        self.rearm(ctx);
    }

    /// Tells fetches that wait of what they may read now.
    fn wake_fetches(&mut self) {
        if !self.waiting.is_empty() {
            let ends = self.ends();
            self.waiting.advance(self.bytes_uncommitted, ends);
        }
        if !self.watches.is_empty() {
            let log_end = self.partition.log_end_offset();
            let ends = (self.partition.high_watermark(), log_end);
            self.watches.advance(self.key, ends);
        }
        // While some are not committed, all of them count again: who is woken too early asks once
        // more.
        if self.partition.log_end_offset() <= self.partition.high_watermark() {
            self.bytes_uncommitted = 0;
        }
    }

    /// Tells everybody who waits that something changed.
    fn wake_all(&mut self) {
        self.waiting.wake_all();
        self.watches.wake_all(self.key);
    }

    /// Up to where no transaction is open, as readers are told: never before the log, whose retention does
    /// not wait for transactions.
    fn last_stable_offset(&self) -> Offset {
        let log_start = self.reader.log_start_offset();
        self.partition.last_stable_offset().max(log_start)
    }

    fn ends(&self) -> Ends {
        let log = self.partition.log_end_offset();
        let committed = self.partition.high_watermark();
        let offsets = [log, committed, self.partition.last_stable_offset()];
        let segments = self.reader.segments_of(offsets);
        let end = |at: usize| End {
            offset: offsets[at],
            segment: segments[at],
        };
        Ends {
            log: end(0),
            committed: end(1),
            stable: end(2),
        }
    }

    fn answer(&mut self, ticket: Ticket, outcome: WriteOutcome) {
        match (self.callers.remove(&ticket), outcome) {
            (Some(Caller::Writer(slot, answer)), WriteOutcome::Done) => slot.answer(Ok(answer)),
            (Some(Caller::Writer(slot, _)), other) => slot.answer(Err(WriteError::Ended(other))),
            (Some(Caller::Deleter(slot, start)), WriteOutcome::Done) => {
                if let Some(dir) = self.dirs.directory_of(&self.name) {
                    actix_rt::spawn(answer_moved(dir, start, slot));
                }
            }
            (Some(Caller::Deleter(slot, _)), WriteOutcome::LeaderChanged) => {
                slot.answer(Err(FetchRefusal::NotLeader.into()));
            }
            (Some(Caller::Deleter(slot, _)), _) => slot.answer(Err(DeleteRecordsError::TimedOut)),
            (None, _) => {}
        }
    }

    fn next_ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    /// Sees to it that the timer fires no later than the machine's next deadline. One that fires
    /// early finds nothing due and is armed anew.
    fn rearm(&mut self, ctx: &mut Context<Self>) {
        let Some(at) = self.partition.next_timeout() else {
            return;
        };
        if let Some((armed, timer)) = self.timer {
            if armed <= at {
                return;
            }
            ctx.cancel_future(timer);
        }
        let timer = ctx.run_later(self.clock.until(at), |actor, ctx| {
            actor.timer = None;
            actor
                .partition
                .handle_timeout(actor.clock.now(), &mut actor.effects);
            actor.carry_out(ctx);
        });
        self.timer = Some((at, timer));
    }
}

impl Actor for PartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        self.log.do_send(ChangeRole(self.partition.leadership()));
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        // Fetches that wait ask once more and learn that the partition is gone.
        self.wake_all();
    }
}

impl Handler<Append> for PartitionActor {
    type Result = ();

    fn handle(&mut self, append: Append, ctx: &mut Context<Self>) {
        match append.transaction.clone() {
            None => self.pass_on(append),
            Some(transaction) => self.append_in(transaction, append, ctx),
        }
    }
}

impl PartitionActor {
    /// Judges a batch and hands it to the log.
    fn pass_on(&self, append: Append) {
        let judged = self
            .partition
            .handle_append(append.acks, append.current_epoch);
        match judged {
            Ok(epoch) => self.log.do_send(AppendToLog {
                first_sequence_max: self.verifying.first_sequence_max(&append),
                append,
                epoch,
            }),
            Err(refusal) => append.slot.answer(Err(refusal.into())),
        }
    }
}

impl Handler<FromLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, told: FromLog, ctx: &mut Context<Self>) {
        match told {
            FromLog::Transactions(transactions) => {
                self.partition.handle_transactions(transactions);
            }
            FromLog::Appended(appended) => self.appended(appended, ctx),
            FromLog::Led { epoch, end } => {
                self.partition.handle_led(epoch, end, &mut self.effects);
                self.carry_out(ctx);
                self.look_again(ctx);
            }
            FromLog::Replicated(replicated) => self.replicated(replicated, ctx),
            FromLog::Truncated { end, slot } => self.truncated(end, slot, ctx),
            FromLog::OnDisk(end) => {
                self.partition.handle_flushed(end, &mut self.effects);
                self.carry_out(ctx);
            }
            FromLog::StartMoved {
                before,
                start,
                caller: Deleter { deadline, slot },
            } => {
                let ticket = self.next_ticket();
                self.callers.insert(ticket, Caller::Deleter(slot, start));
                let told = self.told.load_full();
                let is_gone = |id| told.brokers.get(&id).is_none_or(|broker| broker.fenced);
                self.partition.handle_brokers_gone(is_gone);
                self.partition
                    .handle_records_deleted(before, ticket, deadline, &mut self.effects);
                // Followers hear of it at once.
                self.watches.wake_all(self.key);
                self.carry_out(ctx);
            }
            FromLog::SegmentsDeleted => self.report_log_start(),
            FromLog::Moved { reader, threads } => {
                self.reader = reader;
                self.threads = threads;
            }
            FromLog::NoSpace => {
                self.partition.handle_no_space(&mut self.effects);
                self.carry_out(ctx);
            }
            FromLog::Failed => {
                for caller in std::mem::take(&mut self.callers).into_values() {
                    if let Caller::Writer(slot, _) = caller {
                        slot.answer(Err(WriteError::Ended(WriteOutcome::LogFailed)));
                    }
                }
                self.looks.clear();
                self.unanswered.clear();
            }
            // The next start finds the replica again. The only one can still be read.
            FromLog::Broken if self.partition.has_others_in_sync() => {
                self.dirs.report(vec![(self.key, LOST_DIRECTORY)]);
            }
            FromLog::Broken => {}
        }
    }
}

/// Answers that a log starts where it starts now, when that is in the checkpoint: what was said to
/// be deleted must not come back, not even after a crash in the next minute.
async fn answer_moved(
    dir: Arc<LogDir>,
    start: Offset,
    slot: Slot<Result<Offset, DeleteRecordsError>>,
) {
    if let Err(error) = dir.logs.keep_bounds().await {
        // As with Kafka, then: the next round writes it.
        log::warn!("a moved log start is not in its checkpoint yet: {error}");
    }
    slot.answer(Ok(start));
}

impl PartitionActor {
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
            answer,
        } = appended;
        self.bytes_uncommitted = self.bytes_uncommitted.saturating_add(bytes);
        for (replica, fetched) in self.watches.fetched() {
            self.partition.handle_follower_waits(replica, fetched);
        }
        let caller = Some(WaitingWrite {
            ticket,
            acks,
            deadline,
            epoch,
        });
        self.partition
            .handle_appended(start, end, flush_owed, caller, &mut self.effects);
        // The usual case, answered at once, never enters the map.
        match self.effects.last() {
            Some(Effect::Answer(answered, WriteOutcome::Done)) if *answered == ticket => {
                self.effects.pop();
                slot.answer(Ok(answer));
            }
            _ => {
                self.callers.insert(ticket, Caller::Writer(slot, answer));
                probe::reach(Point::AppendedBeforeCommit);
            }
        }
        self.carry_out(ctx);
    }
}

impl PartitionActor {
    /// Answers questions that waited, or has them wait on.
    fn look_again(&mut self, ctx: &mut Context<Self>) {
        for look in std::mem::take(&mut self.looks) {
            self.handle(look, ctx);
        }
    }
}

impl Handler<Look> for PartitionActor {
    type Result = ();

    fn handle(&mut self, look: Look, _: &mut Context<Self>) {
        let allowed = if look.any_replica {
            self.partition.check_epoch(look.current_epoch)
        } else {
            self.partition.check_leader(look.current_epoch)
        };
        // Records of the leader before may still be on their way into the log.
        if !look.any_replica && allowed.is_ok() && !self.partition.is_led() {
            // Beyond that on a disk that stands still, askers are told that nobody is there.
            if self.looks.len() < LOOKS_MAX {
                self.looks.push(look);
            }
            return;
        }
        look.slot.answer(allowed.map(|()| View {
            log: self.reader.clone(),
            high_watermark: self.partition.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
            is_settling: self.partition.is_settling(),
            leader_epoch: self.partition.leader_epoch(),
            threads: self.threads.clone(),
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

    fn handle(&mut self, delete: DeleteRecords, _: &mut Context<Self>) {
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
            Some(refusal) => delete.slot.answer(Err(refusal)),
            None => self.log.do_send(MoveLogStart {
                before,
                caller: Some(Deleter {
                    deadline: delete.deadline,
                    slot: delete.slot,
                }),
            }),
        }
    }
}

impl Handler<ListProducers> for PartitionActor {
    type Result = ();

    /// A follower knows them as well (KIP-664).
    fn handle(&mut self, list: ListProducers, _: &mut Context<Self>) {
        self.log.do_send(list);
    }
}

/// Applies the replica assignment and the topic configuration of one metadata image to the partition.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reassign {
    /// The leader, the replicas and the ISR.
    pub assignment: Assignment,
    /// The topic's settings.
    pub config: PartitionConfig,
}

impl Handler<Reassign> for PartitionActor {
    type Result = ();

    fn handle(&mut self, reassign: Reassign, ctx: &mut Context<Self>) {
        let before = self.partition.leadership();
        let Reassign { assignment, config } = reassign;
        self.partition
            .handle_metadata(assignment, config, self.clock.now(), &mut self.effects);
        let leadership = self.partition.leadership();
        let leads = leadership.role == Role::Leader;
        probe::reach_if(Point::BelowMinIsr, || {
            leads && self.partition.is_below_min_isr()
        });
        if leadership != before {
            probe::reach_if(Point::LeaderElected, || leads);
            probe::reach_if(Point::DeposedWithUncommittedRecords, || {
                let uncommitted = self.partition.high_watermark() < self.partition.log_end_offset();
                before.role == Role::Leader && !leads && uncommitted
            });
            self.log.do_send(ChangeRole(leadership));
            // What rises from now on was not all appended by them: they listen again in their epoch.
            self.listeners.clear();
            self.markers_to = None;
            self.verifying.leave();
        }
        // Fetches that wait must see a new leader at once.
        self.wake_all();
        self.carry_out(ctx);
        self.look_again(ctx);
    }
}

/// The partition is deleted or its directory has failed: the actor ends. Who waits gets no answer,
/// and learns from the newest metadata which of the two it is.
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
