//! The actor for one partition of `__transaction_state`. It runs a state machine per transactional
//! id, appends their records, and delays replies until those are committed.
//!
//! The [`host`](super::host) starts it when this broker becomes the leader and stops it when the
//! leader epoch ends. That epoch is the coordinator epoch in markers.
//!
//! Invariants:
//! - A state machine processes no request while one of its records is being appended.
//! - No reply is sent and no marker is written until all records of the id are committed.
//! - Requests fail with COORDINATOR_LOAD_IN_PROGRESS until the log is loaded.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use self::entry::{Next, Step, Then, TransactionEntry};
use super::appends::{Appends, append};
use super::context::TransactionContext;
use super::loader::{Loaded, load};
use super::markers::Job;
use super::messages::{ListTransactions, MarkersWritten, TransactionCall};
use crate::coordinator::log_replay::{LoadError, view};
use crate::coordinator::shards::{Leadership, Resign, ShardArgs, after};
use crate::partition::messages::{AppendReply, HighWatermarkMoved, WriteError};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::unfinished::{Finished, Unfinished};
use milena_coordination::transaction::Transaction;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_wire::model::{Moment, Offset, TRANSACTION_STATE, Timestamp, shown};
use milena_wire::protocol::transaction_state::{Record, TransactionState, encode};
use milena_wire::record::Codec;

mod entry;

/// How long a shard whose partition is offline waits before it looks again.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The same of one whose log is damaged, which it reads up to there each time.
const LOOK_AGAIN_AT_DAMAGE: Duration = Duration::from_secs(60);
/// The backoff before retrying the append that completes a transaction.
const COMPLETE_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The longest transactional id that a record key can encode.
const ID_BYTES_MAX: usize = i16::MAX as usize;
/// The space that an open transaction's record must leave in a batch for the fields that its
/// prepare record adds.
const ENDING_BYTES: usize = 100;

enum State {
    Loading,
    Serving,
    /// Its log cannot be read.
    Unavailable,
    /// Its epoch is over. It ends when the log has answered: the next shard must read what is still on
    /// its way there.
    Resigned,
}

/// An action that waits for records to be committed. Replies have a deadline.
enum Held {
    Reply(Moment, Slot<Reply>, Reply),
    List(
        Moment,
        Slot<Result<Vec<Summary>, TransactionError>>,
        Vec<Summary>,
    ),
    /// Write the markers of this transactional id.
    Markers(Arc<str>),
}

/// The coordinator for the transactional ids of one partition.
pub struct TransactionShardActor {
    led: Leadership,
    before: Option<Finished>,
    context: Rc<TransactionContext>,
    state: State,
    ids: BTreeMap<Arc<str>, TransactionEntry>,
    appends: Appends<Step>,
    committed: Offset,
    /// The offset after the last appended or loaded record.
    appended: Offset,
    /// Delayed actions, by the offset that the high watermark must reach.
    held: BTreeMap<Offset, Vec<Held>>,
    first_load: Option<Unfinished>,
    alive: Unfinished,
    _watch: PanicWatch,
}

impl TransactionShardActor {
    pub(super) fn new(args: ShardArgs, context: Rc<TransactionContext>) -> TransactionShardActor {
        let name = format!("shard of {TRANSACTION_STATE}-{}", args.led.key.1);
        TransactionShardActor {
            led: args.led,
            before: args.before,
            state: State::Loading,
            ids: BTreeMap::new(),
            appends: Appends::new(Codec::None, context.bytes_max()),
            committed: Offset::ZERO,
            appended: Offset::ZERO,
            held: BTreeMap::new(),
            first_load: Some(args.first_load),
            alive: args.alive,
            _watch: PanicWatch::new(name, Arc::clone(&context.settings.on_panic)),
            context,
        }
    }

    fn load(&mut self, ctx: &mut Context<Self>) {
        let view = view(
            self.context.partitions.clone(),
            self.led,
            ctx.address().recipient(),
        );
        let settings = self.context.settings.clone();
        let before = after(self.before.take(), &self.alive);
        let work = async move {
            before.await;
            let view = view.await?;
            let high_watermark = view.high_watermark;
            let loaded = load(view, &settings).await?;
            Ok::<_, LoadError>((loaded, high_watermark))
        };
        ctx.spawn(
            work.into_actor(self)
                .map(|outcome, shard, ctx| match outcome {
                    _ if matches!(shard.state, State::Resigned) => {}
                    Ok((loaded, high_watermark)) => shard.serve(loaded, high_watermark, ctx),
                    Err(error) => shard.look_again(&error, ctx),
                }),
        );
    }

    fn serve(&mut self, loaded: Loaded, high_watermark: Offset, ctx: &mut Context<Self>) {
        if !loaded.transactions.is_empty() {
            log::info!(
                "{TRANSACTION_STATE}-{}: loaded {} transactional ids",
                self.led.key.1,
                loaded.transactions.len(),
            );
        }
        self.committed = self.committed.max(high_watermark);
        self.appended = loaded.end;
        self.state = State::Serving;
        self.first_load = None;
        let wall = self.context.clock.wall();
        let quota = self.context.settings.quota.clone();
        let decisions = quota.decisions().clone();
        for (id, mut transaction) in loaded.transactions {
            transaction.handle_loaded(wall);
            let is_completing = transaction.pending_markers().is_some();
            let permit = quota.acquire_loaded();
            let entry = TransactionEntry::new(transaction, loaded.end, permit, &decisions);
            self.ids.insert(Arc::clone(&id), entry);
            // The previous coordinator may not have written all markers.
            if is_completing {
                self.hold(loaded.end, Held::Markers(id), ctx);
            }
        }
        self.release(ctx);
    }

    fn look_again(&mut self, error: &LoadError, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Loading) {
            // That its partition is offline was said where that was found.
            let level = match error {
                LoadError::Absent => log::Level::Debug,
                _ => log::Level::Error,
            };
            log::log!(
                level,
                "{TRANSACTION_STATE}-{}: its transactions cannot be loaded: {error}",
                self.led.key.1
            );
        }
        self.state = State::Unavailable;
        self.first_load = None;
        let wait = match error {
            LoadError::Damaged { .. } => LOOK_AGAIN_AT_DAMAGE,
            LoadError::Absent | LoadError::Read(_) | LoadError::Threads(_) => LOOK_AGAIN,
        };
        ctx.run_later(wait, TransactionShardActor::load);
    }

    /// Queues a request for its transactional id. InitProducerId creates the id if necessary.
    fn enqueue(&mut self, call: TransactionCall, ctx: &mut Context<Self>) {
        let id = Arc::clone(&call.id);
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            let error = TransactionError::InvalidTransactionalId;
            return call.slot.reply(Reply::Failed(error));
        }
        if !self.ids.contains_key(&id) {
            let begins = matches!(call.request, Request::InitProducerId(_)) && call.fresh.is_some();
            if !begins {
                let reply = entry::reply_for_unknown_id(&call);
                return call.slot.reply(reply);
            }
            let Some(permit) = self.context.settings.quota.try_acquire() else {
                let error = TransactionError::TooManyIds;
                return call.slot.reply(Reply::Failed(error));
            };
            let decisions = self.context.settings.quota.decisions();
            let entry =
                TransactionEntry::new(Transaction::default(), Offset::ZERO, permit, decisions);
            self.ids.insert(Arc::clone(&id), entry);
        }
        if let Request::Explain { named } = call.request {
            // Reply without waiting for a commit, because a stuck commit may be the thing to
            // explain.
            return call.slot.reply(self.explain(&id, named));
        }
        let until = call.until;
        if let Some(entry) = self.ids.get_mut(&id) {
            entry.waiting.push_back(call);
        }
        self.process_queue(&id, ctx);
        self.schedule_wait_timeout(&id, until, ctx);
    }

    fn explain(&self, id: &str, named: bool) -> Reply {
        let Some(entry) = self.ids.get(id) else {
            return Reply::Failed(TransactionError::TransactionalIdNotFound);
        };
        let wall = self.context.clock.wall();
        let missing = self.context.markers.missing(id);
        match entry.transaction.explain(id, wall, &missing, named) {
            Ok(mut explanation) => {
                if self.committed < entry.appended {
                    let partition = format!("{TRANSACTION_STATE}-{}", self.led.key.1);
                    explanation.wait_for_replicas_of(&partition);
                }
                let partitions = entry.transaction.value().map(|known| &known.partitions);
                Reply::Explain {
                    explanation: Box::new(explanation),
                    topics: partitions
                        .into_iter()
                        .flat_map(|all| all.keys().cloned())
                        .collect(),
                }
            }
            Err(error) => Reply::Failed(error),
        }
    }

    /// Processes the queued requests of a transactional id as far as possible.
    fn process_queue(&mut self, id: &Arc<str>, ctx: &mut Context<Self>) {
        let wall = self.context.clock.wall();
        let Some(entry) = self.ids.get_mut(id) else {
            return;
        };
        let Next { replies, step } = entry.process_queue(id, wall);
        let until = entry.appended;
        let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
        for (slot, reply) in replies {
            self.hold(until, Held::Reply(deadline, slot, reply), ctx);
        }
        if let Some(step) = step {
            self.store(step, ctx);
        } else if self.ids.get(id).is_some_and(TransactionEntry::is_over) {
            self.ids.remove(id);
        }
    }

    /// Schedules the timeout of requests that wait for a transaction to complete.
    fn schedule_wait_timeout(&mut self, id: &Arc<str>, until: Moment, ctx: &mut Context<Self>) {
        if self
            .ids
            .get(id)
            .is_none_or(|entry| entry.waiting.is_empty())
        {
            return;
        }
        let id = Arc::clone(id);
        let wait = self.context.clock.until(until);
        ctx.run_later(wait, move |shard, _| {
            let now = shard.context.clock.now();
            if let Some(entry) = shard.ids.get_mut(&id) {
                entry.expire_queued(now);
            }
        });
    }

    /// Validates a record and queues it for appending.
    fn store(&mut self, step: Step, ctx: &mut Context<Self>) {
        let encoded = match encode(&step.record) {
            Ok(encoded) => [encoded],
            Err(error) => {
                log::error!(
                    "transactional id {}: cannot encode its state: {error}",
                    shown(&*step.record.id)
                );
                return self.reject(step, TransactionError::TooLarge, ctx);
            }
        };
        // Fail fast, instead of appending a record that may be committed much later.
        if !self.context.has_enough_replicas(self.led.key.1) {
            return self.reject(step, TransactionError::CoordinatorNotAvailable, ctx);
        }
        let is_open = |state| state == TransactionState::Ongoing;
        let value = step.record.value.as_ref();
        let alone = self.appends.bytes_of(&encoded);
        // Records that end a transaction or delete an id are appended regardless of their size.
        if value.is_some_and(|value| is_open(value.state))
            && alone + ENDING_BYTES > self.appends.bytes_max
        {
            return self.reject(step, TransactionError::TooLarge, ctx);
        }
        let wall = self.context.clock.wall();
        self.appends.push(step, &encoded, wall);
        self.append_next(ctx);
    }

    fn append_next(&mut self, ctx: &mut Context<Self>) {
        let (batch, broken) = self.appends.next();
        for step in broken {
            self.reject(step, TransactionError::CoordinatorNotAvailable, ctx);
        }
        let Some(batch) = batch else {
            return;
        };
        let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
        let appended = append(&self.context.partitions, self.led, batch, deadline);
        ctx.spawn(appended.into_actor(self).map(|reply, shard, ctx| {
            if matches!(shard.state, State::Resigned) {
                return ctx.stop();
            }
            shard.settle(reply, ctx);
            shard.append_next(ctx);
        }));
    }

    fn settle(&mut self, reply: Option<AppendReply>, ctx: &mut Context<Self>) {
        match reply {
            Some(Ok(stored)) => {
                for (step, end) in self.appends.stored(stored.base_offset) {
                    self.replay(step, end, ctx);
                }
                return;
            }
            // Dropped, as everybody who asks: another broker coordinates the ids, or soon will.
            Some(Err(
                WriteError::Refused(_) | WriteError::Ended(_) | WriteError::NotInTransaction(_),
            )) => {
                log::debug!("{TRANSACTION_STATE}-{} is not led here", self.led.key.1);
            }
            Some(Err(WriteError::Log(error))) => log::warn!(
                "{TRANSACTION_STATE}-{}: what was decided cannot be stored: {error}",
                self.led.key.1
            ),
            None => {}
        }
        for step in self.appends.failed() {
            self.reject(step, TransactionError::CoordinatorNotAvailable, ctx);
        }
    }

    /// Applies an appended record and runs its follow-up action.
    fn replay(&mut self, step: Step, end: Offset, ctx: &mut Context<Self>) {
        let Step { record, then } = step;
        let Record { id, value } = record;
        self.appended = end;
        let Some(entry) = self.ids.get_mut(&id) else {
            return;
        };
        entry.replay(value, end);
        if entry.transaction.pending_markers().is_some() {
            self.hold(end, Held::Markers(Arc::clone(&id)), ctx);
        }
        match then {
            Then::Nothing => self.process_queue(&id, ctx),
            Then::Reply(slot, reply) => {
                let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
                self.hold(end, Held::Reply(deadline, slot, reply), ctx);
                self.process_queue(&id, ctx);
            }
            Then::Retry(call) => {
                let until = call.until;
                if let Some(entry) = self.ids.get_mut(&id) {
                    entry.waiting.push_front(call);
                }
                self.process_queue(&id, ctx);
                self.schedule_wait_timeout(&id, until, ctx);
            }
        }
    }

    /// Handles a record that was not appended. The state is unchanged.
    fn reject(&mut self, step: Step, error: TransactionError, ctx: &mut Context<Self>) {
        let Step { record, then } = step;
        let id = record.id;
        let state = record.value.map(|value| value.state);
        let completes = matches!(
            state,
            Some(TransactionState::CompleteCommit | TransactionState::CompleteAbort)
        );
        if let Some(entry) = self.ids.get_mut(&id) {
            entry.is_storing = false;
        }
        match then {
            Then::Reply(slot, _) => slot.reply(Reply::Failed(error)),
            Then::Retry(call) => call.slot.reply(Reply::Failed(error)),
            // No client retries the completion of a transaction, so retry it here.
            Then::Nothing if completes => {
                let id = Arc::clone(&id);
                ctx.run_later(COMPLETE_RETRY_BACKOFF, move |shard, ctx| {
                    shard.complete(&id, ctx)
                });
            }
            // A timeout or an expiration, which the next sweep finds again.
            Then::Nothing => {}
        }
        self.process_queue(&id, ctx);
    }

    /// Runs an action once the high watermark reaches `until`, immediately if it already has.
    fn hold(&mut self, until: Offset, held: Held, ctx: &mut Context<Self>) {
        if until <= self.committed && matches!(self.state, State::Serving) {
            return self.act(held, ctx);
        }
        self.held.entry(until).or_default().push(held);
    }

    fn release(&mut self, ctx: &mut Context<Self>) {
        while let Some(first) = self.held.first_entry()
            && *first.key() <= self.committed
        {
            for held in first.remove() {
                self.act(held, ctx);
            }
        }
    }

    fn act(&mut self, held: Held, ctx: &mut Context<Self>) {
        match held {
            Held::Reply(_, slot, reply) => slot.reply(reply),
            Held::List(_, slot, list) => slot.reply(Ok(list)),
            Held::Markers(id) => self.write_markers(&id, ctx),
        }
    }

    /// Starts writing the markers of a transaction that is in a prepare state.
    fn write_markers(&mut self, id: &Arc<str>, ctx: &mut Context<Self>) {
        let Some(ending) = self
            .ids
            .get(id)
            .and_then(|entry| entry.transaction.pending_markers())
        else {
            return;
        };
        if ending.partitions.is_empty() {
            return self.complete(id, ctx);
        }
        let job = Job::new(id, &ending, self.led.epoch, ctx.address().recipient());
        self.context.markers.write(job);
    }

    /// Completes a transaction whose markers are all written.
    fn complete(&mut self, id: &Arc<str>, ctx: &mut Context<Self>) {
        let wall = self.context.clock.wall();
        if let Some(step) = self
            .ids
            .get_mut(id)
            .and_then(|entry| entry.complete(id, wall))
        {
            self.store(step, ctx);
        }
    }

    /// Calls `step` for every transactional id in order, and appends the resulting records.
    fn sweep(
        &mut self,
        ctx: &mut Context<Self>,
        step: impl Fn(&mut TransactionEntry, &Arc<str>, Timestamp) -> Option<Step>,
    ) {
        if !matches!(self.state, State::Serving) {
            return;
        }
        let wall = self.context.clock.wall();
        let steps: Vec<Step> = self
            .ids
            .iter_mut()
            .filter_map(|(id, entry)| step(entry, id, wall))
            .collect();
        for step in steps {
            self.store(step, ctx);
        }
    }

    /// Fails the replies whose commit has timed out. Their records may still be committed later.
    fn expire_held_replies(&mut self) {
        let now = self.context.clock.now();
        let is_over = |held: &mut Held| match held {
            Held::Reply(due, ..) | Held::List(due, ..) => *due <= now,
            Held::Markers(_) => false,
        };
        let error = TransactionError::CoordinatorNotAvailable;
        for held in self.held.values_mut() {
            for over in held.extract_if(.., is_over) {
                match over {
                    Held::Reply(_, slot, _) => slot.reply(Reply::Failed(error)),
                    Held::List(_, slot, _) => slot.reply(Err(error)),
                    Held::Markers(_) => {}
                }
            }
        }
        self.held.retain(|_, held| !held.is_empty());
    }

    /// Returns the error for new requests while the shard is loading or unavailable.
    fn unavailable_error(&self) -> Option<TransactionError> {
        match self.state {
            State::Serving | State::Resigned => None,
            State::Loading => Some(TransactionError::LoadInProgress),
            State::Unavailable => Some(TransactionError::CoordinatorNotAvailable),
        }
    }
}

impl Actor for TransactionShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
        let settings = &self.context.settings;
        ctx.run_interval(settings.time_out_interval, |shard, ctx| {
            shard.expire_held_replies();
            shard.sweep(ctx, TransactionEntry::time_out);
        });
        let expiration = settings.expiration;
        ctx.run_interval(settings.expiry_interval, move |shard, ctx| {
            shard.sweep(ctx, |entry, id, now| entry.expire(id, now, expiration));
        });
    }
}

impl Handler<TransactionCall> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, call: TransactionCall, ctx: &mut Context<Self>) {
        match self.unavailable_error() {
            Some(error) => call.slot.reply(Reply::Failed(error)),
            // Drop the reply slot: this broker may no longer be the coordinator.
            None if matches!(self.state, State::Resigned) => {}
            None => self.enqueue(call, ctx),
        }
    }
}

impl Handler<ListTransactions> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, call: ListTransactions, ctx: &mut Context<Self>) {
        let ListTransactions { filter, slot } = call;
        match self.unavailable_error() {
            Some(error) => slot.reply(Err(error)),
            None if matches!(self.state, State::Resigned) => {}
            None => {
                let wall = self.context.clock.wall();
                let list = self
                    .ids
                    .iter()
                    .filter_map(|(id, entry)| filter.summary(id, &entry.transaction, wall))
                    .collect();
                let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
                self.hold(self.appended, Held::List(deadline, slot, list), ctx);
            }
        }
    }
}

impl Handler<MarkersWritten> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, MarkersWritten(id): MarkersWritten, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Serving) {
            self.complete(&id, ctx);
        }
    }
}

impl Handler<HighWatermarkMoved> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, ctx: &mut Context<Self>) {
        self.committed = self.committed.max(moved.0);
        if matches!(self.state, State::Serving) {
            self.release(ctx);
        }
    }
}

impl Handler<Resign> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.state = State::Resigned;
        self.first_load = None;
        self.ids.clear();
        self.held.clear();
        self.appends.forget_waiting();
        if !self.appends.is_under_way() {
            ctx.stop();
        }
    }
}
