//! The actor of one group: `coordination::group` with a mailbox, a log and one timer.
//!
//! Its shard hands it questions and takes the records of its steps. Invariant: the machine is given
//! nothing while the leader's log takes the records of a step, so that it never plans on a state the
//! log might refuse; and a reply leaves only when everything appended before it is committed.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::context::{GroupContext, GroupPlace};
use super::messages::{
    AppendRecords, Committed, Configure, Expire, FromGroup, Handle, NotStored, Retire, Stored,
    TopicsChanged, TransactionEnded, Word,
};
use super::router::partition_of;
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_coordination::group::Group;
use milena_coordination::group::offsets::CommittedOffsets;
use milena_coordination::messages::{GroupError, Reply, Request, TransactionalProducer};
use milena_coordination::transaction::messages::TransactionError;
use milena_coordination::{Step, Ticket};
use milena_wire::model::{CONSUMER_OFFSETS, Explanation, Moment, Offset};

/// Replies that wait for a commit.
struct Held {
    /// They may be given when records are committed up to here.
    until: Offset,
    /// When who waits is told that it did not work.
    deadline: Moment,
    replies: Vec<(Slot<Reply>, Reply)>,
}

/// What a group's actor is made of.
pub(super) struct GroupParts {
    pub(super) id: Arc<str>,
    /// The machine: new, or with its log replayed.
    pub(super) group: Group,
    pub(super) context: Rc<GroupContext>,
    pub(super) shard: Recipient<FromGroup>,
    /// Which load of the shard made it.
    pub(super) load: u32,
    /// Up to where the log was read.
    pub(super) appended: Offset,
    pub(super) committed: Offset,
    pub(super) place: GroupPlace,
}

/// See the module.
pub(super) struct GroupActor {
    id: Arc<str>,
    group: Group,
    context: Rc<GroupContext>,
    shard: Recipient<FromGroup>,
    load: u32,
    /// In order, because they are sent away together when the group ends.
    callers: BTreeMap<Ticket, Slot<Reply>>,
    /// How many questions it was asked; the next one's ticket.
    handled: u64,
    /// The end of what it appended, or loaded.
    appended: Offset,
    committed: Offset,
    /// Oldest first.
    held: VecDeque<Held>,
    /// The one real timer of this actor and the moment it fires.
    timer: Option<(Moment, SpawnHandle)>,
    _place: GroupPlace,
    _watch: PanicWatch,
}

impl GroupActor {
    pub(super) fn new(parts: GroupParts) -> GroupActor {
        let on_panic = Arc::clone(&parts.context.settings.on_panic);
        GroupActor {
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
            timer: None,
            _place: parts.place,
            _watch: PanicWatch::new("group", on_panic),
        }
    }

    pub(super) fn id(&self) -> &Arc<str> {
        &self.id
    }

    pub(super) fn committed_offsets(&self) -> &CommittedOffsets {
        self.group.committed_offsets()
    }

    /// Carries out one step: append, replay, and hold the replies for the commit.
    ///
    /// The mailbox rests while the leader's log takes the records. It does not rest for the commit.
    fn carry_out(&mut self, step: Step, ctx: &mut Context<Self>) {
        let Step {
            records,
            transaction,
            replies,
        } = step;
        if records.is_empty() {
            self.give(replies);
            return self.settle(ctx);
        }
        let (done, stored) = oneshot::channel();
        self.say(Word::Append(AppendRecords {
            records,
            transaction,
            group: ctx.address().recipient(),
            done,
        }));
        let stored = stored.into_actor(self);
        ctx.wait(stored.map(move |outcome, actor, ctx| match outcome {
            Ok(Ok(stored)) => actor.store(&stored, transaction, replies, ctx),
            // Dropping the callers answers them all: this broker no longer coordinates the group.
            Ok(Err(NotStored::NotLeader)) | Err(_) => ctx.stop(),
            Ok(Err(why)) => actor.refuse(why, replies, ctx),
        }));
    }

    fn explain(&self) -> Result<Explanation, GroupError> {
        let mut explanation = self.group.explain(self.context.now())?;
        if self.committed < self.appended {
            let image = self.context.image();
            let partitions = image.topic(CONSUMER_OFFSETS);
            let count = partitions.map_or(0, |topic| topic.partitions.len());
            let partition = partition_of(&self.id, i32::try_from(count).unwrap_or(i32::MAX));
            let partition = partition.unwrap_or_default();
            explanation.wait_for_replicas_of(&format!("{CONSUMER_OFFSETS}-{partition}"));
        }
        Ok(explanation)
    }

    fn say(&self, word: Word) {
        let load = self.load;
        self.shard.do_send(FromGroup { load, word });
    }

    fn store(
        &mut self,
        stored: &Stored,
        transaction: Option<TransactionalProducer>,
        replies: Vec<(Ticket, Reply)>,
        ctx: &mut Context<Self>,
    ) {
        let count = i64::try_from(stored.records.len()).unwrap_or(i64::MAX);
        for (record, at) in stored.records.iter().zip(-count..) {
            match transaction {
                Some(producer) => self.group.replay_in(producer.id, stored.end + at, record),
                None => self.group.replay(record),
            }
        }
        self.appended = stored.end;
        self.commit(stored.high_watermark);
        self.give(replies);
        self.settle(ctx);
    }

    /// The log did not take a step: nothing of it has happened.
    fn refuse(&mut self, why: NotStored, replies: Vec<(Ticket, Reply)>, ctx: &mut Context<Self>) {
        let error = match why {
            NotStored::TooLarge(bytes) => {
                self.context.warnings.warn(format_args!(
                    "group {}: its records of {bytes} bytes are larger than max.message.bytes of {CONSUMER_OFFSETS} and were not stored; raise it with kafka-configs --alter --topic {CONSUMER_OFFSETS} --add-config max.message.bytes=BYTES",
                    self.id
                ));
                GroupError::TooLarge
            }
            NotStored::NameTooLong => {
                let sentence = "a name in the request is longer than 32767 bytes";
                GroupError::InvalidRequest(sentence.to_owned())
            }
            NotStored::Fenced => GroupError::InvalidProducerEpoch,
            NotStored::TransactionEnded => {
                GroupError::NotInTransaction(TransactionError::InvalidTxnState)
            }
            NotStored::Failed | NotStored::NotLeader => GroupError::CoordinatorNotAvailable,
        };
        let failed = |(ticket, _)| (ticket, Reply::Failed(error.clone()));
        self.give(replies.into_iter().map(failed).collect());
        // Records of this step would meet the same log again, and again.
        let step = self.group.handle_append_failed(self.context.now());
        self.give(step.replies);
        self.settle(ctx);
    }

    /// Gives replies, now or when what was appended before them is committed.
    fn give(&mut self, replies: Vec<(Ticket, Reply)>) {
        let slots = replies.into_iter();
        let slots =
            slots.filter_map(|(ticket, reply)| Some((self.callers.remove(&ticket)?, reply)));
        if self.committed >= self.appended {
            return slots.for_each(|(slot, reply)| slot.answer(reply));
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

    /// Records are committed up to here: who waited for that is answered.
    fn commit(&mut self, high_watermark: Offset) {
        self.committed = self.committed.max(high_watermark);
        for (slot, reply) in self.release(|held| held.until <= high_watermark) {
            slot.answer(reply);
        }
    }

    /// Nobody waits longer than `offsets.commit.timeout.ms`. What was asked for may still happen.
    fn give_up_waiting(&mut self, now: Moment) {
        for (slot, _) in self.release(|held| held.deadline <= now) {
            slot.answer(Reply::Failed(GroupError::CoordinatorNotAvailable));
        }
    }

    /// Takes what was held first, as long as it is to be released.
    fn release(&mut self, is_due: impl Fn(&Held) -> bool) -> Vec<(Slot<Reply>, Reply)> {
        let due = self.held.iter().take_while(|held| is_due(held)).count();
        let due = self.held.drain(..due);
        due.flat_map(|held| held.replies).collect()
    }

    /// After a step: the timer, and word to the shard if nothing is left.
    fn settle(&mut self, ctx: &mut Context<Self>) {
        self.rearm(ctx);
        // Its tombstones may yet be cut off, and the shard would tell at once that there is no such group.
        let is_committed = self.committed >= self.appended;
        if self.callers.is_empty() && self.held.is_empty() && is_committed && self.group.is_gone() {
            self.say(Word::Gone {
                group: Arc::clone(&self.id),
                handled: self.handled,
            });
        }
    }

    /// Sees to it that the timer fires no later than the next deadline.
    ///
    /// A deadline that moved back leaves the timer as it is: it fires, finds nothing due, and is
    /// armed anew. So a heartbeat, which only ever postpones, costs no timer.
    fn rearm(&mut self, ctx: &mut Context<Self>) {
        let held = self.held.front().map(|held| held.deadline);
        let Some(at) = self.group.next_timeout().into_iter().chain(held).min() else {
            return;
        };
        if let Some((armed, timer)) = self.timer {
            if armed <= at {
                return;
            }
            ctx.cancel_future(timer);
        }
        let wait = self.context.clock.until(at);
        let timer = ctx.run_later(wait, GroupActor::on_timer);
        self.timer = Some((at, timer));
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>) {
        self.timer = None;
        let now = self.context.now();
        self.give_up_waiting(now.moment);
        let due = self.group.next_timeout();
        if due.is_none_or(|due| due > now.moment) {
            return self.settle(ctx);
        }
        let step = self.group.handle_timeout(now, &self.context.topics());
        self.carry_out(step, ctx);
    }
}

impl Actor for GroupActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let count = self.context.settings.quota.decisions().clone();
        self.group.count_decisions_in(count);
        let now = self.context.now();
        self.group.find_deleted_topics(now, &self.context.topics());
        let step = self.group.handle_loaded(now);
        self.carry_out(step, ctx);
    }
}

impl Handler<Handle> for GroupActor {
    type Result = ();

    fn handle(&mut self, Handle { request, slot }: Handle, ctx: &mut Context<Self>) {
        if request == Request::Explain {
            // Also while nothing can be committed, for that may be what is asked about.
            slot.answer(Reply::Explain(self.explain()));
            return self.settle(ctx);
        }
        let ticket = Ticket(self.handled);
        self.handled += 1;
        let topics = self.context.topics();
        let now = self.context.now();
        let mut step = self.group.handle(now, request, ticket, &topics);
        // The usual case, a heartbeat answered at once, never enters the map.
        if step.records.is_empty()
            && step.replies.len() == 1
            && self.committed >= self.appended
            && let Some((_, reply)) = step.replies.pop_if(|(answered, _)| *answered == ticket)
        {
            slot.answer(reply);
            return self.settle(ctx);
        }
        self.callers.insert(ticket, slot);
        self.carry_out(step, ctx);
    }
}

impl Handler<Committed> for GroupActor {
    type Result = ();

    fn handle(&mut self, Committed(high_watermark): Committed, ctx: &mut Context<Self>) {
        self.commit(high_watermark);
        self.settle(ctx);
    }
}

impl Handler<TransactionEnded> for GroupActor {
    type Result = ();

    /// The shard tells of a later commit of the marker, as of that of records.
    fn handle(&mut self, ended: TransactionEnded, ctx: &mut Context<Self>) {
        self.group
            .end_transaction(ended.producer, ended.at, ended.committed);
        self.appended = self.appended.max(ended.at + 1);
        self.commit(ended.high_watermark);
        self.settle(ctx);
    }
}

impl Handler<TopicsChanged> for GroupActor {
    type Result = ();

    fn handle(&mut self, TopicsChanged(deleted): TopicsChanged, ctx: &mut Context<Self>) {
        let (now, topics) = (self.context.now(), self.context.topics());
        let step = self.group.handle_topics_changed(now, &topics, &deleted);
        self.carry_out(step, ctx);
    }
}

impl Handler<Expire> for GroupActor {
    type Result = ();

    fn handle(&mut self, _: Expire, ctx: &mut Context<Self>) {
        let step = self.group.handle_expiry(self.context.now());
        self.carry_out(step, ctx);
    }
}

impl Handler<Configure> for GroupActor {
    type Result = ();

    fn handle(&mut self, Configure(config): Configure, ctx: &mut Context<Self>) {
        self.group.set_config(config);
        self.settle(ctx);
    }
}

impl Handler<Retire> for GroupActor {
    type Result = ();

    fn handle(&mut self, _: Retire, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
