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

use self::entry::{Next, Step, Then, TransactionEntry, quota_bytes};
use self::retention::CompactIds;
use super::context::TransactionContext;
use super::loader::TransactionLoader;
use super::markers::Job;
use super::messages::{ListTransactions, MarkersWritten, TransactionCall};
use crate::coordinator::append_queue::{AppendQueue, NextAppend};
use crate::coordinator::host::{Resign, ShardArgs};
use crate::coordinator::log_replay::ReplayLimits;
use crate::coordinator::shard_log::{AppendFailure, Loaded, Shard, ShardLog, ShardState};
use crate::partition::messages::HighWatermarkMoved;
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_coordination::transaction::messages::{Reply, Request, Summary, TransactionError};
use milena_wire::model::{Moment, Offset, TRANSACTION_STATE, shown};
use milena_wire::protocol::transaction_state::{Record, TransactionState, encode};
use milena_wire::record::Codec;

mod entry;
mod retention;

/// The backoff before retrying the append that completes a transaction.
const COMPLETE_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The longest transactional id that a record key can encode.
const ID_BYTES_MAX: usize = i16::MAX as usize;
/// The space that an open transaction's record must leave in a batch for the fields that its
/// prepare record adds.
const ENDING_BYTES: usize = 100;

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
    context: Rc<TransactionContext>,
    ids: BTreeMap<Arc<str>, TransactionEntry>,
    compact: CompactIds,
    appends: AppendQueue<Step>,
    /// The offset after the last appended or loaded record.
    appended: Offset,
    /// Delayed actions, by the offset that the high watermark must reach.
    held: BTreeMap<Offset, Vec<Held>>,
    log: ShardLog,
    _watch: PanicWatch,
}

impl TransactionShardActor {
    pub(super) fn new(args: ShardArgs, context: Rc<TransactionContext>) -> TransactionShardActor {
        let log = ShardLog::new(
            TRANSACTION_STATE,
            module_path!(),
            args,
            context.partitions.clone(),
        );
        let name = format!("shard of {}", log.name());
        TransactionShardActor {
            ids: BTreeMap::new(),
            compact: CompactIds::default(),
            appends: AppendQueue::new(Codec::None, context.metadata.bytes_max()),
            appended: Offset::ZERO,
            held: BTreeMap::new(),
            log,
            _watch: PanicWatch::new(name, Arc::clone(&context.settings.on_panic)),
            context,
        }
    }

    /// Queues a request for its transactional id. InitProducerId creates the id if necessary.
    fn enqueue(&mut self, call: TransactionCall, ctx: &mut Context<Self>) {
        let id = Arc::clone(&call.id);
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            let error = TransactionError::InvalidTransactionalId;
            return call.slot.reply(Reply::Failed(error));
        }
        self.restore(&id);
        if !self.ids.contains_key(&id) {
            let (Request::InitProducerId(request), Some(_)) = (&call.request, call.fresh) else {
                let reply = entry::reply_for_unknown_id(&call);
                return call.slot.reply(reply);
            };
            if let Err(error) = self.admit(&id, request, ctx) {
                return call.slot.reply(Reply::Failed(error));
            }
        }
        if let Request::Explain { named } = call.request {
            // Reply without waiting for a commit, because a stuck commit may be the thing to
            // explain.
            call.slot.reply(self.explain(&id, named));
            return self.compact(&id, self.context.wall());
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
        let wall = self.context.wall();
        let missing = self.context.markers.missing(id);
        match entry.transaction.explain(id, wall, &missing, named) {
            Ok(mut explanation) => {
                if self.log.high_watermark() < entry.appended {
                    let partition = self.log.name().to_string();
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
        let wall = self.context.wall();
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
        } else {
            self.compact(id, wall);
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
        if !self
            .context
            .metadata
            .has_enough_replicas(self.log.partition())
        {
            return self.reject(step, TransactionError::CoordinatorNotAvailable, ctx);
        }
        let is_open = |state| state == TransactionState::Ongoing;
        let value = step.record.value.as_ref();
        let alone = self.appends.batch_bytes(&encoded);
        // Records that end a transaction or delete an id are appended regardless of their size.
        if value.is_some_and(|value| is_open(value.state))
            && alone + ENDING_BYTES > self.appends.bytes_max
        {
            return self.reject(step, TransactionError::TooLarge, ctx);
        }
        let bytes = value.map_or(0, |_| quota_bytes(&step.record.id, value));
        let quota = &self.context.settings.quota;
        let entry = self.ids.get(&step.record.id);
        if entry.is_some_and(|entry| !quota.allows_resize(&entry.permit, bytes)) {
            quota.bytes.count_refusal();
            // The producer retries, and other transactions end meanwhile.
            return self.reject(step, TransactionError::ConcurrentTransactions, ctx);
        }
        let wall = self.context.wall();
        self.appends.push(step, &encoded, None, wall);
        self.append_next(ctx);
    }

    fn append_next(&mut self, ctx: &mut Context<Self>) {
        let batch = match self.appends.pop() {
            None => return,
            Some(NextAppend::Batch(batch)) => batch,
            Some(NextAppend::Invalid(steps)) => {
                self.reject_all(steps, ctx);
                return self.append_next(ctx);
            }
        };
        let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
        let append = self.log.append(batch, deadline);
        ctx.spawn(append.into_actor(self).map(|result, shard, ctx| {
            if shard.log.is_resigned() {
                return ctx.stop();
            }
            shard.handle_append_result(result, ctx);
            shard.append_next(ctx);
        }));
    }

    fn handle_append_result(
        &mut self,
        result: Result<Offset, AppendFailure>,
        ctx: &mut Context<Self>,
    ) {
        if let Ok(base_offset) = result {
            for (step, end) in self.appends.appended(base_offset) {
                self.replay(step, end, ctx);
            }
        } else {
            let steps = self.appends.failed();
            self.reject_all(steps, ctx);
        }
    }

    fn reject_all(&mut self, steps: Vec<Step>, ctx: &mut Context<Self>) {
        for step in steps {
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
        entry.replay(&id, value, end);
        entry.start_timer(&self.context);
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
        if until <= self.log.high_watermark() && self.log.is_serving() {
            return self.act(held, ctx);
        }
        self.held.entry(until).or_default().push(held);
    }

    fn release(&mut self, ctx: &mut Context<Self>) {
        while let Some(first) = self.held.first_entry()
            && *first.key() <= self.log.high_watermark()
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
        let job = Job::new(
            id,
            &ending,
            self.log.leadership().epoch,
            ctx.address().recipient(),
        );
        self.context.markers.write(job);
    }

    /// Completes a transaction whose markers are all written.
    fn complete(&mut self, id: &Arc<str>, ctx: &mut Context<Self>) {
        let wall = self.context.wall();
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
        step: impl Fn(&mut TransactionEntry, &Arc<str>) -> Option<Step>,
    ) {
        if !self.log.is_serving() {
            return;
        }
        let steps: Vec<Step> = self
            .ids
            .iter_mut()
            .filter_map(|(id, entry)| step(entry, id))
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
        match self.log.state() {
            ShardState::Serving | ShardState::Resigned => None,
            ShardState::Loading => Some(TransactionError::LoadInProgress),
            ShardState::Unavailable => Some(TransactionError::CoordinatorNotAvailable),
        }
    }
}

impl Shard for TransactionShardActor {
    type Loader = TransactionLoader;

    fn log(&mut self) -> &mut ShardLog {
        &mut self.log
    }

    fn loader(&self) -> (TransactionLoader, ReplayLimits) {
        let settings = &self.context.settings;
        let limits = ReplayLimits {
            chunk_bytes: settings.load_bytes,
            decompressed_bytes_max: settings.decompressed_bytes_max,
        };
        (TransactionLoader::default(), limits)
    }

    fn serve(&mut self, loaded: Loaded<TransactionLoader>, ctx: &mut Context<Self>) {
        let transactions = loaded.state.transactions;
        if !transactions.is_empty() {
            log::info!(
                "{}: loaded {} transactional ids",
                self.log.name(),
                transactions.len()
            );
        }
        self.appended = loaded.end;
        let wall = self.context.wall();
        let quota = self.context.settings.quota.clone();
        let decisions = quota.decisions().clone();
        for (id, mut transaction) in transactions {
            transaction.handle_loaded(wall);
            let is_completing = transaction.pending_markers().is_some();
            let permit = quota.acquire_loaded(&id, quota_bytes(&id, transaction.value()));
            let mut entry = TransactionEntry::new(transaction, loaded.end, permit, &decisions);
            entry.start_timer(&self.context);
            self.ids.insert(Arc::clone(&id), entry);
            // The previous coordinator may not have written all markers.
            if is_completing {
                self.hold(loaded.end, Held::Markers(id), ctx);
            } else {
                self.compact_loaded(&id, wall);
            }
        }
        self.release(ctx);
    }
}

impl Actor for TransactionShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
        let settings = &self.context.settings;
        ctx.run_interval(settings.time_out_interval, |shard, ctx| {
            shard.expire_held_replies();
            let context = Rc::clone(&shard.context);
            shard.sweep(ctx, |entry, id| entry.time_out(id, &context));
            shard.make_room(ctx);
        });
        let expiration = settings.expiration;
        ctx.run_interval(settings.expiry_interval, move |shard, ctx| {
            if let Some(now) = shard.context.expiry_time() {
                shard.sweep(ctx, |entry, id| entry.expire(id, now, expiration));
            }
            shard.expire_compact(ctx);
        });
    }
}

impl Handler<TransactionCall> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, call: TransactionCall, ctx: &mut Context<Self>) {
        match self.unavailable_error() {
            Some(error) => call.slot.reply(Reply::Failed(error)),
            // Drop the reply slot: this broker may no longer be the coordinator.
            None if self.log.is_resigned() => {}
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
            None if self.log.is_resigned() => {}
            None => {
                let wall = self.context.wall();
                let compact = self.compact.transactions();
                let list = self
                    .ids
                    .iter()
                    .filter_map(|(id, entry)| filter.summary(id, &entry.transaction, wall))
                    .chain(compact.filter_map(|(id, it)| filter.summary(id, &it, wall)))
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
        if self.log.is_serving() {
            self.complete(&id, ctx);
        }
    }
}

impl Handler<HighWatermarkMoved> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, ctx: &mut Context<Self>) {
        self.log.advance_high_watermark(moved.0);
        if self.log.is_serving() {
            self.release(ctx);
        }
    }
}

impl Handler<Resign> for TransactionShardActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.log.resign();
        self.ids.clear();
        self.compact = CompactIds::default();
        self.held.clear();
        self.appends.clear(drop);
        if !self.appends.is_in_flight() {
            ctx.stop();
        }
    }
}
