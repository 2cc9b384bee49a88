//! The actor for one partition of `__share_group_state`. It plans requests with its state machine,
//! appends their records, and prunes the log.
//!
//! Invariants:
//! - A share-partition has at most one record on its way to the log. Its other requests wait.
//! - No response is sent until all records appended before it are committed.
//! - Records are pruned only after the snapshots that replace them are committed. Each replica
//!   flushes its log before it deletes them (`MoveLogStart`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::context::ShardContext;
use super::epoch_ends::{LeaderLog, Query, find_ends, find_epochs};
use super::exists;
use crate::coordinator::append_queue::{AppendQueue, NextAppend};
use crate::coordinator::host::{Resign, ShardArgs};
use crate::coordinator::log_replay::{LogRecord, Replay, ReplayLimits};
use crate::coordinator::shard_log::{Loaded, Shard, ShardLog, ShardState};
use crate::partition::lookup::find;
use crate::partition::messages::{DeleteRecords, HighWatermarkMoved};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_coordination::share_state::ShareStates;
use milena_coordination::share_state::messages::{Request, Response, StateError};
use milena_coordination::share_state::truncation::LogCheck;
use milena_telemetry::limits::{Limit, LimitAlarm};
use milena_wire::CollectTree as _;
use milena_wire::model::share::SharePartitionKey;
use milena_wire::model::{BrokerId, Moment, Offset, SHARE_GROUP_STATE, shown};
use milena_wire::protocol::share_group_state::{Record, decode, encode};

/// How often a shard with pending requests checks their deadlines.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two rounds of truncation checks.
const LOG_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The outcome of a [`StateCall`].
pub type StateResult = Result<Response, StateError>;

/// A request for one share-partition. It is answered within `share.coordinator.write.timeout.ms`. A
/// dropped reply slot means [`StateError::NotCoordinator`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct StateCall {
    pub key: SharePartitionKey,
    pub request: Request,
    pub slot: Slot<StateResult>,
}

/// The latest image lacks topics that the previous one had.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct TopicsDeleted;

/// Some partitions may have a new leader epoch in the latest image.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct PartitionsChanged;

impl Replay for ShareStates {
    /// An undecodable record fails the load, because it may contain acknowledgements.
    fn record(&mut self, record: LogRecord<'_>) -> Result<(), String> {
        match decode(record.key, record.value).map_err(|error| error.to_string())? {
            Some(decoded) => self.replay(decoded, record.offset),
            None => log::warn!(
                "{SHARE_GROUP_STATE}: skipped a record of unknown type at offset {}",
                record.offset
            ),
        }
        Ok(())
    }
}

/// A result that is not sent yet.
struct PendingReply {
    deadline: Moment,
    slot: Slot<StateResult>,
    result: StateResult,
}

/// The requests of a share-partition whose record is being appended.
#[derive(Default)]
struct Appending {
    /// The reply for that record. Snapshots and tombstones of the shard's own have none.
    reply: Option<PendingReply>,
    /// The offsets whose state that record discards.
    discarded: Option<Range<Offset>>,
    /// Later requests with their deadlines, oldest first.
    waiting: VecDeque<(Moment, StateCall)>,
}

/// The state of the log at the previous pruning round.
#[derive(Clone, Copy, Default)]
struct PruneMark {
    first_needed: Offset,
    log_end: Offset,
}

/// The coordinator for the share-partitions of one partition.
pub struct ShareStateShard {
    context: Rc<ShardContext>,
    states: ShareStates,
    appends: AppendQueue<Record>,
    appending: BTreeMap<SharePartitionKey, Appending>,
    /// The offset after the last appended or loaded record.
    log_end: Offset,
    /// Replies with the offset that the high watermark must reach, in ascending order.
    uncommitted: VecDeque<(Offset, PendingReply)>,
    /// Resets that wait for the next lookup of their logs' epochs, with their deadlines.
    resets: Vec<(Moment, LeaderLog, StateCall)>,
    looks_up_epochs: bool,
    checks_deadlines: bool,
    /// Whether a round of truncation checks is running, or will follow.
    checks_logs: bool,
    mark: PruneMark,
    /// The log start offset that this shard requested last.
    pruned: Offset,
    /// This shard's part of the gauge of share-partitions.
    reported: i64,
    log: ShardLog,
    _watch: PanicWatch,
}

impl ShareStateShard {
    pub(super) fn new(args: ShardArgs, context: Rc<ShardContext>) -> ShareStateShard {
        let partitions = context.partitions.clone();
        let log = ShardLog::new(SHARE_GROUP_STATE, module_path!(), args, partitions);
        let name = format!("shard of {}", log.name());
        ShareStateShard {
            states: ShareStates::new(context.updates_per_snapshot),
            appends: AppendQueue::new(context.codec, context.metadata.bytes_max()),
            appending: BTreeMap::new(),
            log_end: Offset::ZERO,
            uncommitted: VecDeque::new(),
            resets: Vec::new(),
            looks_up_epochs: false,
            checks_deadlines: false,
            checks_logs: false,
            mark: PruneMark::default(),
            pruned: Offset::ZERO,
            reported: 0,
            log,
            _watch: PanicWatch::new(name, Arc::clone(&context.on_panic)),
            context,
        }
    }

    fn report_size(&mut self) {
        let size = i64::try_from(self.states.count()).unwrap_or(i64::MAX);
        if size != self.reported {
            self.context.metrics.partitions.inc_by(size - self.reported);
            self.reported = size;
        }
    }

    /// Plans a request, or queues it behind the record of its share-partition.
    fn process(&mut self, deadline: Moment, call: StateCall) {
        if let Some(appending) = self.appending.get_mut(&call.key) {
            return appending.waiting.push_back((deadline, call));
        }
        let StateCall {
            key,
            mut request,
            slot,
        } = call;
        let image = self.context.metadata.image();
        // The group coordinator of an earlier release sends no epoch.
        if let Request::Initialize {
            log_epoch: log_epoch @ None,
            ..
        } = &mut request
        {
            *log_epoch =
                find(&image, &(key.topic_id, key.partition)).map(|(_, it)| it.leader_epoch);
        }
        let exists = exists(&image, &key);
        let now = self.context.clock.wall();
        let (change, discarded, result) = match self.states.plan(&key, request, exists, now) {
            Ok(plan) => (plan.change, plan.discarded, Ok(plan.response)),
            Err(error) => (None, None, Err(error)),
        };
        let reply = PendingReply {
            deadline,
            slot,
            result,
        };
        match change {
            Some(change) => self.store(Record { key, change }, Some(reply), discarded),
            None => self.reply_once_committed(reply),
        }
    }

    /// Processes a new request. One that skips records first finds out which log they are in.
    fn accept(&mut self, call: StateCall, ctx: &mut Context<Self>) {
        let deadline = self.context.clock.now() + self.context.write_timeout;
        if let Request::Initialize {
            start_offset: Some(Offset(1..)),
            log_epoch: Some(epoch),
            ..
        } = call.request
        {
            let log = ((call.key.topic_id, call.key.partition), epoch);
            self.resets.push((deadline, log, call));
            return self.look_up_epochs(ctx);
        }
        self.process(deadline, call);
    }

    fn look_up_epochs(&mut self, ctx: &mut Context<Self>) {
        if self.looks_up_epochs || self.resets.is_empty() {
            return;
        }
        self.looks_up_epochs = true;
        let resets = std::mem::take(&mut self.resets);
        let logs = resets.iter().map(|(_, log, _)| *log).collect_tree();
        let context = Rc::clone(&self.context);
        let found = async move { find_epochs(&context, logs).await };
        ctx.spawn(found.into_actor(self).map(|found, shard, ctx| {
            shard.looks_up_epochs = false;
            if !shard.log.is_serving() {
                return shard.resets.clear();
            }
            for (deadline, log, mut call) in resets {
                if let Request::Initialize { epochs, .. } = &mut call.request {
                    *epochs = found.get(&log).cloned().unwrap_or_default();
                }
                shard.process(deadline, call);
            }
            shard.append_next(ctx);
            shard.check_deadlines(ctx);
            shard.look_up_epochs(ctx);
        }));
    }

    fn report_truncation(&self, key: &SharePartitionKey, Range { start, end }: Range<Offset>) {
        self.context.metrics.truncations.inc();
        let image = self.context.metadata.image();
        let topic = image.topic_by_id(&key.topic_id);
        log::warn!(
            "{}-{} in share group {}: the group had reached offset {end}, but the log was truncated \
             to offset {start}; delivery continues from there",
            topic.map_or("", |topic| &topic.name),
            key.partition,
            shown(&key.group)
        );
    }

    /// Compares the states with the logs of new leaders, in rounds until none is left.
    fn check_logs(&mut self, ctx: &mut Context<Self>) {
        if self.checks_logs || !self.log.is_serving() {
            return;
        }
        self.checks_logs = true;
        let image = self.context.metadata.image();
        let checks = self.states.log_checks(|key| {
            let (_, partition) = find(&image, &(key.topic_id, key.partition))?;
            (partition.leader != BrokerId::NONE).then_some(partition.leader_epoch)
        });
        let queries = checks.iter().map(Query::of).collect_tree();
        let context = Rc::clone(&self.context);
        let ends = async move { find_ends(&context, queries).await };
        ctx.spawn(ends.into_actor(self).map(move |ends, shard, ctx| {
            for check in &checks {
                if let Some((_, end)) = ends.get(&Query::of(check)) {
                    shard.finish_log_check(check, *end);
                }
            }
            shard.append_next(ctx);
            ctx.run_later(LOG_CHECK_PAUSE, move |shard, ctx| {
                shard.checks_logs = false;
                if !checks.is_empty() || shard.context.metadata.image().version != image.version {
                    shard.check_logs(ctx);
                }
            });
        }));
    }

    fn finish_log_check(&mut self, check: &LogCheck, end: Offset) {
        if self.log.is_serving()
            && !self.appending.contains_key(&check.key)
            && let Some(request) = self.states.finish_log_check(check, end)
        {
            let call = StateCall {
                key: check.key.clone(),
                request,
                // After a failure, the next round repeats the check.
                slot: Slot::calling(drop),
            };
            self.process(self.context.clock.now() + self.context.write_timeout, call);
        }
    }

    /// Queues a record for appending. A record without a reply is dropped if its share-partition is
    /// busy or the ISR is too small; the next pruning round plans it again.
    fn store(
        &mut self,
        record: Record,
        reply: Option<PendingReply>,
        discarded: Option<Range<Offset>>,
    ) {
        // Fail fast, instead of appending a record that may be committed much later.
        let can_append = !self.appending.contains_key(&record.key)
            && self
                .context
                .metadata
                .has_enough_replicas(self.log.partition());
        let encoded = encode(&record).ok().filter(|_| can_append);
        let Some(encoded) = encoded else {
            return fail(reply);
        };
        let appending = Appending {
            reply,
            discarded,
            waiting: VecDeque::new(),
        };
        self.appending.insert(record.key.clone(), appending);
        let now = self.context.clock.wall();
        self.appends.push(record, &[encoded], None, now);
    }

    fn append_next(&mut self, ctx: &mut Context<Self>) {
        let sets_start = |record: &Record| self.states.sets_start(record);
        let batch = match self.appends.pop_flushing(sets_start) {
            None => return,
            Some(NextAppend::Batch(batch)) => batch,
            Some(NextAppend::Invalid(records)) => {
                self.append_failed(records);
                return self.append_next(ctx);
            }
        };
        let deadline = self.context.clock.now() + self.context.write_timeout;
        let append = self.log.append(batch, deadline);
        ctx.spawn(append.into_actor(self).map(|result, shard, ctx| {
            if shard.log.is_resigned() {
                return ctx.stop();
            }
            if let Ok(base_offset) = result {
                shard.replay_appended(base_offset);
            } else {
                let records = shard.appends.failed();
                shard.append_failed(records);
            }
            shard.append_next(ctx);
        }));
    }

    fn replay_appended(&mut self, base_offset: Offset) {
        for (record, end) in self.appends.appended(base_offset) {
            let appending = self.appending.remove(&record.key).unwrap_or_default();
            if let Some(discarded) = appending.discarded {
                self.report_truncation(&record.key, discarded);
            }
            self.states.replay(record, end + -1);
            self.log_end = end;
            self.context.metrics.writes.inc();
            if let Some(reply) = appending.reply {
                self.reply_once_committed(reply);
            }
            for (deadline, call) in appending.waiting {
                self.process(deadline, call);
            }
        }
        self.report_size();
    }

    fn append_failed(&mut self, records: Vec<Record>) {
        for record in records {
            let appending = self.appending.remove(&record.key).unwrap_or_default();
            fail(appending.reply);
            for (deadline, call) in appending.waiting {
                self.process(deadline, call);
            }
        }
    }

    fn reply_once_committed(&mut self, reply: PendingReply) {
        if self.log_end <= self.log.high_watermark() {
            return reply.slot.reply(reply.result);
        }
        self.uncommitted.push_back((self.log_end, reply));
    }

    /// Fails overdue requests periodically for as long as any request is pending. Their records may
    /// still be committed later.
    fn check_deadlines(&mut self, ctx: &mut Context<Self>) {
        if self.checks_deadlines || (self.appending.is_empty() && self.uncommitted.is_empty()) {
            return;
        }
        self.checks_deadlines = true;
        ctx.run_later(DEADLINE_CHECK_INTERVAL, |shard, ctx| {
            let now = shard.context.clock.now();
            for appending in shard.appending.values_mut() {
                fail(appending.reply.take_if(|reply| reply.deadline <= now));
                let overdue = appending.waiting.partition_point(|(due, _)| *due <= now);
                for (_, call) in appending.waiting.drain(..overdue) {
                    call.slot.reply(Err(StateError::NotAvailable));
                }
            }
            for (offset, reply) in std::mem::take(&mut shard.uncommitted) {
                if reply.deadline <= now {
                    fail(Some(reply));
                } else {
                    shard.uncommitted.push_back((offset, reply));
                }
            }
            shard.checks_deadlines = false;
            shard.check_deadlines(ctx);
        });
    }

    /// Removes the entries of finally deleted topics, and those of deletions that are old enough. State is
    /// created only for topics in the coordinator's image, and no later coordinator has an older image.
    fn delete_orphans(&mut self) {
        let image = self.context.metadata.image();
        let now = self.context.clock.wall();
        for record in self.states.plan_tombstones(|id| image.keeps_topic(id), now) {
            self.store(record, None, None);
        }
    }

    /// Deletes the records that were obsolete at the previous round, and snapshots the
    /// share-partitions that have had no snapshot since then.
    fn prune(&mut self) {
        let previous = self.mark;
        if previous.first_needed > self.pruned && previous.log_end <= self.log.high_watermark() {
            self.delete_records(previous.first_needed);
        }
        self.mark = PruneMark {
            first_needed: self.states.first_needed_offset().unwrap_or(self.log_end),
            log_end: self.log_end,
        };
        let now = self.context.clock.wall();
        for record in self
            .states
            .plan_idle_snapshots(previous.log_end, self.log_end, now)
        {
            self.store(record, None, None);
        }
    }

    /// Applies the current limit of deleted states, and reports their use of it.
    fn apply_limit(&mut self, alarm: &mut LimitAlarm) {
        let mut level = self
            .states
            .limit_deleted_bytes(self.context.deleted_bytes_max());
        level.setting = self.context.group_memory.level().setting;
        alarm.report(level, &|| self.states.largest_deleted());
    }

    /// Advances the log start offset. A failure only leaves records for the next advance.
    fn delete_records(&mut self, before: Offset) {
        self.pruned = before;
        let name = self.log.name();
        let prunes = self.context.metrics.prunes.clone();
        let delete = DeleteRecords {
            before: Some(before),
            deadline: self.context.clock.now() + self.context.write_timeout,
            slot: Slot::calling(move |result| match result {
                Some(Ok(_)) => {
                    prunes.inc();
                }
                Some(Err(error)) => log::debug!("{name}: cannot prune before {before}: {error}"),
                None => {}
            }),
        };
        let key = self.log.leadership().key;
        self.context.partitions.send(vec![(key, delete)]);
    }

    /// Whether another broker may have become the coordinator without this one knowing.
    fn is_suspended(&self) -> bool {
        let lease = self.context.partitions.lease();
        lease.is_expired()
            && lease.suspends_key(&self.context.metadata.image(), &self.log.leadership().key)
    }
}

fn fail(reply: Option<PendingReply>) {
    if let Some(reply) = reply {
        reply.slot.reply(Err(StateError::NotAvailable));
    }
}

impl Drop for ShareStateShard {
    fn drop(&mut self) {
        self.context.metrics.partitions.dec_by(self.reported);
    }
}

impl Shard for ShareStateShard {
    type Loader = ShareStates;

    fn log(&mut self) -> &mut ShardLog {
        &mut self.log
    }

    fn loader(&self) -> (ShareStates, ReplayLimits) {
        let states = ShareStates::new(self.context.updates_per_snapshot)
            .with_deleted_bytes_max(self.context.deleted_bytes_max())
            .with_upgrade_epochs(self.context.upgrade_epochs.clone());
        (states, self.context.replay_limits)
    }

    fn serve(&mut self, loaded: Loaded<ShareStates>, ctx: &mut Context<Self>) {
        self.states = loaded.state;
        self.log_end = loaded.end;
        self.report_size();
        if self.reported > 0 {
            let name = self.log.name();
            log::info!("{name}: loaded {} share-partitions", self.reported);
        }
        self.delete_orphans();
        self.append_next(ctx);
        self.check_logs(ctx);
        let limit = Limit::new(
            "milena.group.state.bytes.max",
            "bytes for one shard's deleted share-partitions",
            "reuse share groups and wait five minutes",
        );
        let mut alarm = limit.alarm(&self.context.problems);
        ctx.run_interval(self.context.prune_interval, move |shard, ctx| {
            if shard.log.is_serving() {
                shard.apply_limit(&mut alarm);
                shard.prune();
                shard.delete_orphans();
                shard.append_next(ctx);
            }
        });
    }
}

impl Actor for ShareStateShard {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
    }
}

impl Handler<StateCall> for ShareStateShard {
    type Result = ();

    fn handle(&mut self, call: StateCall, ctx: &mut Context<Self>) {
        let error = match self.log.state() {
            ShardState::Serving if !self.is_suspended() => {
                self.accept(call, ctx);
                self.append_next(ctx);
                return self.check_deadlines(ctx);
            }
            ShardState::Serving | ShardState::Resigned => StateError::NotCoordinator,
            ShardState::Loading => StateError::LoadInProgress,
            ShardState::Unavailable => StateError::NotAvailable,
        };
        call.slot.reply(Err(error));
    }
}

impl Handler<HighWatermarkMoved> for ShareStateShard {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, _: &mut Context<Self>) {
        self.log.advance_high_watermark(moved.0);
        let committed = self
            .uncommitted
            .partition_point(|(offset, _)| *offset <= moved.0);
        for (_, reply) in self.uncommitted.drain(..committed) {
            reply.slot.reply(reply.result);
        }
    }
}

impl Handler<TopicsDeleted> for ShareStateShard {
    type Result = ();

    fn handle(&mut self, _: TopicsDeleted, ctx: &mut Context<Self>) {
        if self.log.is_serving() {
            self.delete_orphans();
            self.append_next(ctx);
        }
    }
}

impl Handler<PartitionsChanged> for ShareStateShard {
    type Result = ();

    fn handle(&mut self, _: PartitionsChanged, ctx: &mut Context<Self>) {
        self.check_logs(ctx);
    }
}

impl Handler<Resign> for ShareStateShard {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.log.resign();
        self.appending.clear();
        self.uncommitted.clear();
        self.appends.clear(drop);
        if !self.appends.is_in_flight() {
            ctx.stop();
        }
    }
}
