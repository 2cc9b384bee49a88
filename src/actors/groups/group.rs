//! The actor that drives one [`Group`] state machine.
//!
//! Its shard forwards requests to it and appends the records of its steps.
//!
//! Invariants:
//! - The state machine gets no input while an append is in flight, so it never plans on a state
//!   that the log may reject.
//! - A reply is sent, and requested work is started, only after all records appended before it are committed.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::context::GroupContext;
use super::memory::Reservation;
use super::messages::{
    AppendRecords, Appended, Committed, Configure, Expire, ForwardedRequest, FromGroup, GroupEvent,
    StepError, StopGroup, TopicsChanged, TransactionEnded,
};
use super::watchers::Watcher;
use crate::coordinator::quota::QuotaPermit;
use crate::coordinator::router::partition_of;
use crate::deletion_hold::Wait;
use crate::runtime::deadline_timer::{DeadlineTimer, Timeout};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use crate::share_state::ShareStateClient;
use milena_coordination::group::offsets::CommittedOffsets;
use milena_coordination::group::{Group, Requester};
use milena_coordination::messages::{GroupError, Reply, Request, TransactionalProducer};
use milena_coordination::transaction::messages::TransactionError;
use milena_coordination::work::{Outcome, Work};
use milena_coordination::{GroupStep, Step, Ticket};
use milena_metadata::Image;
use milena_telemetry::problems::Alarm;
use milena_wire::CollectTree as _;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{CONSUMER_OFFSETS, Explanation, Moment, Offset, shown};
use milena_wire::protocol::consumer_offsets::share::{ShareRecord, StateTopics};
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record, streams};

/// Replies that wait for a commit.
struct Held {
    /// The offset that the high watermark must reach.
    until: Offset,
    /// When the replies fail with COORDINATOR_NOT_AVAILABLE instead.
    deadline: Moment,
    replies: Vec<(Slot<Reply>, Reply)>,
}

/// The arguments for starting a group actor.
pub(super) struct GroupParts {
    pub(super) id: Arc<str>,
    /// A new state machine, or one replayed from the log.
    pub(super) group: Group,
    pub(super) context: Rc<GroupContext>,
    pub(super) shard: Recipient<FromGroup>,
    /// The shard's load generation when it started this actor.
    pub(super) load: u32,
    /// The log end offset at the time of loading.
    pub(super) appended: Offset,
    pub(super) committed: Offset,
    pub(super) permit: QuotaPermit,
}

/// Runs one group and holds its pending replies.
pub(super) struct GroupActor {
    id: Arc<str>,
    group: Group,
    context: Rc<GroupContext>,
    shard: Recipient<FromGroup>,
    load: u32,
    /// Ordered, so that the slots are dropped in a deterministic order when the actor stops.
    callers: BTreeMap<Ticket, Slot<Reply>>,
    /// The number of requests handled, which is also the next ticket.
    handled: u64,
    /// The offset after the last appended or loaded record.
    appended: Offset,
    committed: Offset,
    /// Oldest first.
    held: VecDeque<Held>,
    /// Work that waits for the high watermark to reach an offset, oldest first.
    held_work: VecDeque<(Offset, Work)>,
    timer: DeadlineTimer,
    memory: Reservation,
    watcher: Watcher,
    /// Raised while only the hold on deletion keeps some offsets.
    held_expiry: Alarm,
    _permit: QuotaPermit,
    _watch: PanicWatch,
}

impl GroupActor {
    pub(super) fn new(parts: GroupParts) -> GroupActor {
        let on_panic = Arc::clone(&parts.context.settings.on_panic);
        GroupActor {
            memory: parts.context.settings.memory.reservation(&parts.id),
            held_expiry: parts.context.settings.metrics.problems.alarm(),
            watcher: Watcher::new(&parts.context.watchers),
            id: parts.id,
            group: parts.group,
            context: parts.context,
            shard: parts.shard,
            load: parts.load,
            callers: BTreeMap::new(),
            handled: 0,
            appended: parts.appended,
            committed: parts.committed,
            held: VecDeque::new(),
            held_work: VecDeque::new(),
            timer: DeadlineTimer::default(),
            _permit: parts.permit,
            _watch: PanicWatch::new("group", on_panic),
        }
    }

    pub(super) fn id(&self) -> &Arc<str> {
        &self.id
    }

    pub(super) fn committed_offsets(&self) -> &CommittedOffsets {
        self.group.committed_offsets()
    }

    pub(super) fn member_count(&self) -> usize {
        self.group.member_count()
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.context.image()
    }

    /// Returns the number of partitions of each existing topic that the members subscribe to.
    pub(super) fn consumed_topics(&self) -> BTreeMap<Arc<str>, usize> {
        let image = self.context.image();
        let topics = self.group.consumed_topics().into_iter();
        topics
            .filter_map(|name| {
                let partitions = image.topic(&name)?.partitions.len();
                Some((name, partitions))
            })
            .collect_tree()
    }

    /// Returns the partitions of a share group, and the client that reads their state.
    pub(super) fn share_partitions(&self) -> Option<(StateTopics, &ShareStateClient)> {
        Some((
            self.group.share_partitions()?,
            &self.context.settings.share_state,
        ))
    }

    /// Like [`Self::share_partitions`], with the partitions that wait for their state.
    pub(super) fn used_share_partitions(&self) -> Option<(StateTopics, &ShareStateClient)> {
        Some((
            self.group.used_share_partitions(&self.context.topics())?,
            &self.context.settings.share_state,
        ))
    }

    /// Executes a step: appends and replays its records, and holds its replies until they are
    /// committed.
    ///
    /// The mailbox is suspended during the append, but not while waiting for the commit.
    ///
    /// A step that was planned before the records of the previous one are replayed would overwrite
    /// them. actix polls one spawned future after a handler has suspended the mailbox, so a spawned
    /// future must send a message or check [`AsyncContext::waiting`] before it plans a step.
    fn apply_step(&mut self, step: GroupStep, ctx: &mut Context<Self>) {
        debug_assert!(!ctx.waiting(), "two steps of a group overlap");
        let Step {
            records,
            transaction,
            replies,
            work,
        } = step;
        if records.is_empty() {
            self.hold_work(work);
            self.send_replies(replies);
            return self.after_step(ctx);
        }
        let (done, stored) = oneshot::channel();
        self.notify_shard(GroupEvent::Append(AppendRecords {
            records,
            transaction,
            group: ctx.address().recipient(),
            done,
        }));
        self.watcher.begin_append();
        let stored = stored.into_actor(self);
        ctx.wait(stored.map(move |outcome, actor, ctx| match outcome {
            Ok(Ok(stored)) => {
                actor.replay_appended(&stored, transaction);
                actor.send_replies(replies);
                actor.hold_work(work);
                actor.after_step(ctx);
            }
            // This broker is no longer the coordinator. Stopping drops all reply slots.
            Ok(Err(StepError::NotLeader)) | Err(_) => ctx.stop(),
            Ok(Err(why)) => actor.handle_append_failure(why, replies, ctx),
        }));
    }

    /// Reserves memory for the group to grow by `bytes`, and logs it if there is none.
    fn may_grow(&mut self, bytes: usize, requester: Requester) -> bool {
        if bytes == 0 {
            return true;
        }
        let size = self.group.memory_bytes() + bytes;
        let memory = &mut self.memory;
        let may_grow = match requester {
            Requester::Member => memory.try_cover(size) || memory.try_cover_members(size),
            Requester::NewMember => memory.try_cover_new_member(size),
            Requester::Other => memory.try_cover(size),
        };
        if !may_grow {
            self.context.settings.memory.count_refusal();
            self.context.warnings.warn(format_args!(
                "group {} may not grow to {size} bytes, because the groups on this broker hold {}; delete unused groups, or raise milena.group.state.bytes.max",
                shown(&self.id),
                self.context.settings.memory.held()
            ));
        }
        may_grow
    }

    fn explain(&self) -> Result<Explanation, GroupError> {
        let mut explanation = self.group.explain(self.context.now())?;
        if self.committed < self.appended {
            let count = self
                .context
                .image()
                .topic(CONSUMER_OFFSETS)
                .map_or(0, |topic| topic.partitions.len());
            let partition = partition_of(&self.id, i32::try_from(count).unwrap_or(i32::MAX))
                .unwrap_or_default();
            explanation.wait_for_replicas_of(&format!("{CONSUMER_OFFSETS}-{partition}"));
        }
        Ok(explanation)
    }

    fn notify_shard(&self, event: GroupEvent) {
        let load = self.load;
        self.shard.do_send(FromGroup { load, event });
    }

    fn replay_appended(&mut self, stored: &Appended, transaction: Option<TransactionalProducer>) {
        let count = i64::try_from(stored.records.len()).unwrap_or(i64::MAX);
        for (record, at) in stored.records.iter().zip(-count..) {
            self.count_rebalance(record);
            match transaction {
                Some(producer) => self.group.replay_in(producer.id, stored.end + at, record),
                None => self.group.replay(record),
            }
        }
        self.watcher
            .follow(&stored.records, &self.group, &self.context.topics());
        self.watcher.end_append();
        self.appended = stored.end;
        self.commit(stored.high_watermark);
    }

    /// Holds work until all records appended so far are committed.
    fn hold_work(&mut self, work: Vec<Work>) {
        let until = self.appended;
        self.held_work
            .extend(work.into_iter().map(|work| (until, work)));
    }

    /// Starts the work whose records are committed. Its outcome is the input of a later step.
    fn start_work(&mut self, ctx: &mut Context<Self>) {
        let committed = self.committed;
        let due = self
            .held_work
            .iter()
            .take_while(|(until, _)| *until <= committed)
            .count();
        let due: Vec<_> = self.held_work.drain(..due).collect();
        for (_, work) in due {
            let outcome =
                super::work::perform(Rc::clone(&self.context), Arc::clone(&self.id), work);
            let outcome = outcome.into_actor(self);
            ctx.spawn(outcome.map(|outcome, _, ctx| ctx.address().do_send(WorkDone(outcome))));
        }
    }

    /// Counts a record that stores the result of a rebalance.
    fn count_rebalance(&self, record: &GroupRecord) {
        let outcomes = &self.context.settings.metrics.outcomes;
        let counter = match record {
            GroupRecord::Base(Record::ClassicGroup { value: Some(_), .. }) => {
                &outcomes.classic_rebalances
            }
            GroupRecord::Base(Record::TargetEpoch { value: Some(_), .. }) => {
                &outcomes.consumer_rebalances
            }
            GroupRecord::Share(ShareRecord::TargetEpoch { value: Some(_), .. }) => {
                &outcomes.share_rebalances
            }
            GroupRecord::Streams(record)
                if matches!(record.entry, streams::Entry::TargetEpoch(Some(_))) =>
            {
                &outcomes.streams_rebalances
            }
            _ => return,
        };
        counter.inc();
    }

    /// Handles a failed append: fails the step's replies and rolls back its soft state.
    fn handle_append_failure(
        &mut self,
        why: StepError,
        replies: Vec<(Ticket, Reply)>,
        ctx: &mut Context<Self>,
    ) {
        self.watcher.end_append();
        let error = match why {
            StepError::TooLarge(bytes) => {
                self.context.warnings.warn(format_args!(
                    "group {}: its records of {bytes} bytes are larger than max.message.bytes of {CONSUMER_OFFSETS} and were not stored; raise it with kafka-configs --alter --topic {CONSUMER_OFFSETS} --add-config max.message.bytes=BYTES",
                    self.id
                ));
                GroupError::TooLarge
            }
            StepError::NameTooLong => {
                let sentence = "a name in the request is longer than 32767 bytes";
                GroupError::InvalidRequest(sentence.to_owned())
            }
            StepError::OutOfMemory => GroupError::OutOfMemory,
            StepError::Fenced => GroupError::InvalidProducerEpoch,
            StepError::TransactionEnded => {
                GroupError::NotInTransaction(TransactionError::InvalidTxnState)
            }
            StepError::Failed | StepError::NotLeader => GroupError::CoordinatorNotAvailable,
        };
        let failed = |(ticket, _)| (ticket, Reply::Failed(error.clone()));
        self.send_replies(replies.into_iter().map(failed).collect());
        // Records of the rollback step are dropped, because their append would fail in a loop.
        let step = self.group.handle_append_failed(self.context.now());
        self.send_replies(step.replies);
        self.after_step(ctx);
    }

    /// Sends replies, or holds them until all records appended so far are committed.
    fn send_replies(&mut self, replies: Vec<(Ticket, Reply)>) {
        let slots = replies
            .into_iter()
            .filter_map(|(ticket, reply)| Some((self.callers.remove(&ticket)?, reply)));
        if self.committed >= self.appended {
            return slots.for_each(|(slot, reply)| slot.reply(reply));
        }
        let replies: Vec<_> = slots.collect();
        match self.held.back_mut() {
            _ if replies.is_empty() => {}
            Some(last) if last.until == self.appended => last.replies.extend(replies),
            _ => self.held.push_back(Held {
                until: self.appended,
                deadline: self.context.clock.now() + self.context.settings.commit_timeout,
                replies,
            }),
        }
    }

    /// Advances the high watermark and sends the replies that waited for it.
    fn commit(&mut self, high_watermark: Offset) {
        self.committed = self.committed.max(high_watermark);
        for (slot, reply) in self.release(|held| held.until <= high_watermark) {
            slot.reply(reply);
        }
    }

    /// Fails the replies that have waited for `offsets.commit.timeout.ms`. Their records may still
    /// be committed later.
    fn expire_held_replies(&mut self, now: Moment) {
        for (slot, _) in self.release(|held| held.deadline <= now) {
            slot.reply(Reply::Failed(GroupError::CoordinatorNotAvailable));
        }
    }

    /// Removes and returns the oldest held replies for as long as `is_due` is true.
    fn release(&mut self, is_due: impl Fn(&Held) -> bool) -> Vec<(Slot<Reply>, Reply)> {
        let due = self.held.iter().take_while(|held| is_due(held)).count();
        self.held
            .drain(..due)
            .flat_map(|held| held.replies)
            .collect()
    }

    /// Runs after every step: starts work, reschedules the timer, and notifies the shard if the
    /// group is gone.
    fn after_step(&mut self, ctx: &mut Context<Self>) {
        // A group that does not exist yet must not count as loaded.
        let exists = !self.group.is_gone();
        let bytes = if exists { self.group.memory_bytes() } else { 0 };
        if self.group.awaits_assignment() {
            self.memory.settle_upwards(bytes);
        } else {
            self.memory.settle(bytes);
        }
        self.start_work(ctx);
        let held = self.held.front().map(|held| held.deadline);
        let deadline = self.group.next_timeout().into_iter().chain(held).min();
        self.timer.fire_by(deadline, self.context.clock, ctx);
        // Uncommitted tombstones may be truncated, so the shard must not report the group as
        // missing yet.
        let is_committed = self.committed >= self.appended;
        if self.callers.is_empty() && self.held.is_empty() && is_committed && self.group.is_gone() {
            self.notify_shard(GroupEvent::Gone {
                group: Arc::clone(&self.id),
                handled: self.handled,
            });
        }
    }
}

impl Handler<Timeout> for GroupActor {
    type Result = ();

    fn handle(&mut self, _: Timeout, ctx: &mut Context<Self>) {
        self.timer.fired();
        if ctx.waiting() {
            // The step in progress sets the timer again when it ends.
            return;
        }
        let now = self.context.now();
        self.expire_held_replies(now.moment);
        let due = self.group.next_timeout();
        if due.is_none_or(|due| due > now.moment) {
            return self.after_step(ctx);
        }
        let step = self.group.handle_timeout(now, &self.context.topics());
        self.apply_step(step, ctx);
    }
}

/// The outcome of work that a step has started.
#[derive(Message)]
#[rtype(result = "()")]
struct WorkDone(Outcome);

impl Handler<WorkDone> for GroupActor {
    type Result = ();

    fn handle(&mut self, WorkDone(outcome): WorkDone, ctx: &mut Context<Self>) {
        let topics = self.context.topics();
        let step = self
            .group
            .handle_outcome(self.context.now(), outcome, &topics);
        self.apply_step(step, ctx);
    }
}

impl Actor for GroupActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let count = self.context.settings.quota.decisions().clone();
        self.group.count_decisions_in(count);
        self.watcher
            .deliver_to(ctx.address().recipient().downgrade());
        self.watcher.refresh(&self.group, &self.context.topics());
        let now = self.context.now();
        self.group.find_deleted_topics(now, &self.context.topics());
        let step = self.group.handle_loaded(now);
        self.apply_step(step, ctx);
    }
}

impl Handler<ForwardedRequest> for GroupActor {
    type Result = ();

    fn handle(
        &mut self,
        ForwardedRequest { request, slot }: ForwardedRequest,
        ctx: &mut Context<Self>,
    ) {
        if request == Request::Explain {
            // Reply without waiting for a commit, because a stuck commit may be the thing to
            // explain.
            slot.reply(
                self.group
                    .explain_reply(self.explain(), &self.context.topics()),
            );
            return self.after_step(ctx);
        }
        let ticket = Ticket(self.handled);
        self.handled += 1;
        let requester = self.group.requester(&request);
        if !self.may_grow(self.group.growth_by_request(&request), requester) {
            slot.reply(Reply::Failed(GroupError::OutOfMemory));
            let step = self.group.handle_refused(self.context.now(), &request);
            return self.apply_step(step, ctx);
        }
        let topics = self.context.topics();
        let now = self.context.now();
        let mut step = self.group.handle(now, request, ticket, &topics);
        // Fast path: a request that is answered immediately, such as a heartbeat, skips the map.
        if step.records.is_empty()
            && step.work.is_empty()
            && step.replies.len() == 1
            && self.committed >= self.appended
            && let Some((_, reply)) = step.replies.pop_if(|(answered, _)| *answered == ticket)
        {
            slot.reply(reply);
            return self.after_step(ctx);
        }
        self.callers.insert(ticket, slot);
        if !self.may_grow(self.group.growth_by_step(&step), requester) {
            return self.handle_append_failure(StepError::OutOfMemory, step.replies, ctx);
        }
        self.apply_step(step, ctx);
    }
}

impl Handler<Committed> for GroupActor {
    type Result = ();

    fn handle(&mut self, Committed(high_watermark): Committed, ctx: &mut Context<Self>) {
        self.commit(high_watermark);
        self.after_step(ctx);
    }
}

impl Handler<TransactionEnded> for GroupActor {
    type Result = ();

    /// If the marker is not committed yet, the shard sends [`Committed`] later.
    fn handle(&mut self, ended: TransactionEnded, ctx: &mut Context<Self>) {
        self.group
            .end_transaction(ended.producer, ended.at, ended.committed);
        self.appended = self.appended.max(ended.at + 1);
        self.commit(ended.high_watermark);
        self.after_step(ctx);
    }
}

impl Handler<TopicsChanged> for GroupActor {
    type Result = ();

    fn handle(&mut self, TopicsChanged(change): TopicsChanged, ctx: &mut Context<Self>) {
        if !self.watcher.is_concerned_by(&change) {
            return;
        }
        let now = self.context.now();
        let topics = self.context.topics();
        if !change.deleted.is_empty() {
            // The offsets of an aborted transaction leave their topics among the interests.
            self.watcher.refresh(&self.group, &topics);
        }
        let step = self
            .group
            .handle_topics_changed(now, &topics, &change.deleted);
        self.apply_step(step, ctx);
    }
}

impl Handler<Expire> for GroupActor {
    type Result = ();

    fn handle(&mut self, _: Expire, ctx: &mut Context<Self>) {
        let permit = self.context.expiry_permit();
        let is_due =
            permit == Err(Wait::Hold) && self.group.has_expired_offsets(self.context.now());
        self.held_expiry.set(is_due.then(|| held_expiry(&self.id)));
        if permit.is_ok() {
            let step = self.group.handle_expiry(self.context.now());
            self.apply_step(step, ctx);
        }
    }
}

fn held_expiry(group: &str) -> Problem {
    let message = format!(
        "once the hold is lifted, the offsets of inactive groups expire, such as those of {group}"
    );
    let advice = "to keep them, start the group's consumers, or raise offsets.retention.minutes";
    Problem::new(Severity::Warning, Kind::DecisionNeeded, message, advice).about("offsets")
}

impl Handler<Configure> for GroupActor {
    type Result = ();

    fn handle(&mut self, Configure(config): Configure, ctx: &mut Context<Self>) {
        self.group.set_config(config);
        self.after_step(ctx);
    }
}

impl Handler<StopGroup> for GroupActor {
    type Result = ();

    fn handle(&mut self, _: StopGroup, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
