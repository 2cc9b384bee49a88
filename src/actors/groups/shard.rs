//! The actor for one partition of `__consumer_offsets`. It loads the partition's groups, forwards
//! requests to them, and appends their records.
//!
//! The [`host`](super::host) starts it when this broker becomes the leader and stops it when the
//! leader epoch ends.
//!
//! Invariants:
//! - Every group with state in the log is in the map.
//! - Requests fail with COORDINATOR_LOAD_IN_PROGRESS until the log is loaded.
//! - Decisions and appends happen only in the leader epoch in which the log was read.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::context::GroupContext;
use super::group::{GroupActor, GroupParts};
use super::loader::{GroupLoader, OpenTransactions};
use super::messages::{
    AppendRecords, Committed, Configure, Expire, ForwardedRequest, FromGroup, GroupCall,
    GroupEvent, ListGroups, StopGroup,
};
use super::uncommitted_markers::UncommittedMarkers;
use crate::coordinator::append_queue::AppendQueue;
use crate::coordinator::host::{Resign, ShardArgs};
use crate::coordinator::log_replay::ReplayLimits;
use crate::coordinator::quota::{ENTRY_BYTES, QuotaPermit};
use crate::coordinator::shard_log::{Loaded, Shard, ShardLog, ShardState};
use crate::deletion_hold::Wait;
use crate::partition::messages::{HighWatermarkMoved, PartitionRequest, WriteMarker};
use crate::runtime::gather::{Slot, gather};
use crate::runtime::panic_watch::PanicWatch;
use milena_coordination::Ticket;
use milena_coordination::group::Group;
use milena_coordination::messages::{GroupError, Reply, Request, Summary};
use milena_replication::txn_verification::TxnVerification;
use milena_wire::model::{CONSUMER_OFFSETS, Offset, shown};

/// The longest group id that a record key can encode.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;
/// How long ListGroups waits for a group that is blocked on an append.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the groups report the offsets that would expire without the hold on deletion.
const HELD_EXPIRY_INTERVAL: Duration = Duration::from_secs(2);

/// A group's actor, and the number of requests forwarded to it.
struct HostedGroup {
    actor: Addr<GroupActor>,
    forwarded: u64,
}

/// The coordinator for the groups of one partition.
pub struct GroupShardActor {
    pub(super) context: Rc<GroupContext>,
    groups: HashMap<Arc<str>, HostedGroup>,
    pub(super) appends: AppendQueue<AppendRecords, WriteMarker>,
    /// The groups that may have pending offsets, by producer.
    pub(super) transactions: OpenTransactions,
    /// Transactional offset commits that wait for verification.
    pub(super) gate: TxnVerification<GroupCall>,
    pub(super) markers: UncommittedMarkers,
    /// The log end offset at the time of loading.
    loaded_end: Offset,
    /// Reload as soon as the append in flight has finished.
    reload_wanted: bool,
    /// The load generation, incremented by every reload.
    loads: u32,
    /// Groups to notify when the high watermark reaches an offset, ordered by offset.
    pub(super) waiting: VecDeque<(Offset, Recipient<Committed>)>,
    pub(super) log: ShardLog,
    _watch: PanicWatch,
}

impl GroupShardActor {
    pub(super) fn new(args: ShardArgs, context: Rc<GroupContext>) -> GroupShardActor {
        let log = ShardLog::new(
            CONSUMER_OFFSETS,
            module_path!(),
            args,
            context.partitions.clone(),
        );
        let settings = &context.settings;
        let name = format!("shard of {}", log.name());
        GroupShardActor {
            groups: HashMap::new(),
            appends: AppendQueue::new(settings.codec, bytes_max(&context)),
            transactions: OpenTransactions::new(),
            gate: TxnVerification::default(),
            markers: UncommittedMarkers::default(),
            loaded_end: Offset::ZERO,
            reload_wanted: false,
            loads: 0,
            waiting: VecDeque::new(),
            log,
            _watch: PanicWatch::new(name, Arc::clone(&settings.on_panic)),
            context,
        }
    }

    fn start_group(
        &mut self,
        id: Arc<str>,
        group: Group,
        permit: QuotaPermit,
        ctx: &Context<Self>,
    ) {
        let actor = GroupActor::new(GroupParts {
            id: Arc::clone(&id),
            group,
            context: Rc::clone(&self.context),
            shard: ctx.address().recipient(),
            load: self.loads,
            appended: self.loaded_end,
            committed: self.log.high_watermark(),
            permit,
        });
        let actor = actor.start();
        if self.log.high_watermark() < self.loaded_end {
            self.waiting
                .push_front((self.loaded_end, actor.clone().recipient()));
        }
        let forwarded = 0;
        self.groups.insert(id, HostedGroup { actor, forwarded });
    }

    /// Forwards a request to its group, creating the group if the request type allows that.
    pub(super) fn forward(&mut self, call: GroupCall, ctx: &mut Context<Self>) {
        let GroupCall {
            group: id,
            request,
            slot,
        } = call;
        let hosted = self.groups.get(&id);
        if hosted.is_some_and(|hosted| !hosted.actor.connected()) {
            return self.reload(&id, ctx);
        }
        if hosted.is_none() {
            if id.len() > GROUP_ID_BYTES_MAX {
                return slot.reply(Reply::Failed(GroupError::InvalidGroupId));
            }
            if !may_create(&request) {
                return slot.reply(self.reply_for_missing_group(id, request));
            }
            let quota = &self.context.settings.quota;
            let Some(permit) = quota.try_acquire(&id, ENTRY_BYTES) else {
                quota.bytes.count_refusal();
                return slot.reply(Reply::Failed(GroupError::TooManyGroups));
            };
            let group = Group::new(Arc::clone(&id), self.context.group_config(&id));
            self.start_group(Arc::clone(&id), group, permit, ctx);
        }
        if let Some(hosted) = self.groups.get_mut(&id) {
            hosted.forwarded += 1;
            hosted.actor.do_send(ForwardedRequest { request, slot });
        }
    }

    /// Reloads all groups from the log after a group actor panicked. Pending requests are dropped,
    /// and their clients retry.
    fn reload(&mut self, id: &str, ctx: &mut Context<Self>) {
        log::error!(
            "{}: reloading all groups because the actor of group {} stopped unexpectedly",
            self.log.name(),
            shown(id)
        );
        self.log.unload();
        self.loads = self.loads.wrapping_add(1);
        self.broadcast(&StopGroup);
        self.groups.clear();
        self.waiting.clear();
        self.appends.clear(|marker| marker.refuse());
        self.reload_wanted = self.appends.is_in_flight();
        if !self.reload_wanted {
            self.load(ctx);
        }
    }

    /// Returns the reply for a group that does not exist.
    fn reply_for_missing_group(&self, id: Arc<str>, request: Request) -> Reply {
        let config = self.context.group_config(&id);
        let mut group = Group::new(id, config);
        let now = self.context.now();
        let topics = self.context.topics();
        let mut step = group.handle(now, request, Ticket(0), &topics);
        match step.replies.pop() {
            Some((_, reply)) if step.records.is_empty() => reply,
            // Only requests that create a group can get here.
            _ => Reply::Failed(GroupError::CoordinatorNotAvailable),
        }
    }

    /// Continues after the append in flight has finished, successfully or not.
    pub(super) fn after_append(&mut self, ctx: &mut Context<Self>) {
        if self.log.is_resigned() {
            return ctx.stop();
        }
        if std::mem::take(&mut self.reload_wanted) {
            self.load(ctx);
        }
        self.append_next(ctx);
    }

    pub(super) fn group(&self, id: &str) -> Option<&Addr<GroupActor>> {
        self.groups.get(id).map(|hosted| &hosted.actor)
    }

    /// Returns the actors of all groups, ordered by group id.
    pub(super) fn group_actors(&self) -> Vec<Addr<GroupActor>> {
        in_order(self.groups.iter())
            .map(|(_, hosted)| hosted.actor.clone())
            .collect()
    }

    /// Removes a group that has no state left, unless another request was forwarded to it
    /// meanwhile.
    fn forget(&mut self, id: &Arc<str>, handled: u64) {
        let idle = |hosted: &HostedGroup| hosted.forwarded == handled;
        if self.groups.get(id).is_some_and(idle)
            && let Some(hosted) = self.groups.remove(id)
        {
            hosted.actor.do_send(StopGroup);
        }
    }

    fn broadcast<M>(&self, message: &M)
    where
        M: Message<Result = ()> + Clone + Send + 'static,
        GroupActor: Handler<M>,
    {
        for (_, hosted) in in_order(self.groups.iter()) {
            hosted.actor.do_send(message.clone());
        }
    }

    /// Runs the next check for expired offsets after its interval, or when the hold changes.
    fn schedule_expiry(&self, ctx: &mut Context<Self>) {
        let hold_changed = self.context.settings.hold.change();
        let mut interval = self.context.settings.expiry_interval;
        if self.context.expiry_permit() == Err(Wait::Hold) {
            interval = interval.min(HELD_EXPIRY_INTERVAL);
        }
        let wait = async move { tokio::time::timeout(interval, hold_changed).await };
        ctx.spawn(wait.into_actor(self).map(|_, shard, ctx| {
            shard.broadcast(&Expire);
            shard.schedule_expiry(ctx);
        }));
    }

    fn list(&mut self, slot: Slot<Result<Vec<Summary>, GroupError>>, ctx: &mut Context<Self>) {
        let (slots, replies) = gather(self.groups.len());
        for ((_, hosted), slot) in in_order(self.groups.iter_mut()).zip(slots) {
            hosted.forwarded += 1;
            hosted.actor.do_send(ForwardedRequest {
                request: Request::Summarize,
                slot,
            });
        }
        let work = async move {
            let replies = tokio::time::timeout(LIST_TIMEOUT, replies.all()).await;
            let Ok(replies) = replies else {
                // Fail, because the client could not recognize an incomplete list.
                return slot.reply(Err(GroupError::CoordinatorNotAvailable));
            };
            let summaries = replies
                .into_iter()
                .flatten()
                .filter_map(|reply| match reply {
                    Reply::Summarize(summary) => summary,
                    _ => None,
                });
            slot.reply(Ok(summaries.collect()));
        };
        ctx.spawn(work.into_actor(self));
    }
}

/// Sorts groups by id, so that messages are sent in a deterministic order.
fn in_order<K: Ord, V>(groups: impl Iterator<Item = (K, V)>) -> impl Iterator<Item = (K, V)> {
    let mut groups: Vec<_> = groups.collect();
    groups.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    groups.into_iter()
}

/// Whether the request creates its group if that does not exist.
fn may_create(request: &Request) -> bool {
    match request {
        Request::Share(request) => request.may_create(),
        Request::Join(_)
        | Request::ConsumerHeartbeat(_)
        | Request::StreamsHeartbeat(_)
        | Request::CommitOffsets(_) => true,
        Request::Sync(_)
        | Request::Heartbeat(_)
        | Request::Leave(_)
        | Request::FetchOffsets(_)
        | Request::DeleteOffsets(_)
        | Request::DescribeClassic
        | Request::DescribeConsumer
        | Request::DescribeStreams
        | Request::Summarize
        | Request::Explain
        | Request::Delete => false,
    }
}

/// `max.message.bytes` of the offsets topic.
fn bytes_max(context: &GroupContext) -> usize {
    let settings = (context.settings.topics)(&context.image(), CONSUMER_OFFSETS);
    usize::try_from(settings.max_message_bytes).unwrap_or(0)
}

impl Shard for GroupShardActor {
    type Loader = GroupLoader;

    fn log(&mut self) -> &mut ShardLog {
        &mut self.log
    }

    fn loader(&self) -> (GroupLoader, ReplayLimits) {
        let settings = &self.context.settings;
        let limits = ReplayLimits {
            chunk_bytes: settings.load_bytes,
            decompressed_bytes_max: settings.decompressed_bytes_max,
        };
        (
            GroupLoader::new(settings.clone(), self.context.image()),
            limits,
        )
    }

    fn markers(ctx: &Context<Self>) -> Option<Recipient<WriteMarker>> {
        Some(ctx.address().recipient())
    }

    fn serve(&mut self, loaded: Loaded<GroupLoader>, ctx: &mut Context<Self>) {
        let GroupLoader {
            mut groups,
            transactions,
            records,
            ..
        } = loaded.state;
        groups.retain(|_, group| !group.is_gone());
        if records > 0 {
            log::info!(
                "{}: loaded {} groups from {records} records",
                self.log.name(),
                groups.len()
            );
        }
        self.loaded_end = loaded.end;
        self.transactions = transactions;
        for (id, group) in in_order(groups.into_iter()) {
            let permit = self.context.settings.quota.acquire_loaded(&id, ENTRY_BYTES);
            self.start_group(id, group, permit, ctx);
        }
        // The review of a hold must not wait for the first interval.
        if self.context.expiry_permit() == Err(Wait::Hold) {
            self.broadcast(&Expire);
        }
    }
}

impl Actor for GroupShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
        self.schedule_expiry(ctx);
    }
}

impl Handler<GroupCall> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, call: GroupCall, ctx: &mut Context<Self>) {
        let refusal = match self.log.state() {
            ShardState::Serving => return self.verify(call, ctx),
            // Drop the reply slot: this broker may no longer be the coordinator.
            ShardState::Resigned => return,
            ShardState::Loading => GroupError::LoadInProgress,
            ShardState::Unavailable => GroupError::CoordinatorNotAvailable,
        };
        call.slot.reply(Reply::Failed(refusal));
    }
}

impl Handler<ListGroups> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ListGroups { slot }: ListGroups, ctx: &mut Context<Self>) {
        match self.log.state() {
            ShardState::Serving => self.list(slot, ctx),
            ShardState::Resigned => {}
            ShardState::Loading => slot.reply(Err(GroupError::LoadInProgress)),
            ShardState::Unavailable => slot.reply(Err(GroupError::CoordinatorNotAvailable)),
        }
    }
}

impl Handler<FromGroup> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, message: FromGroup, ctx: &mut Context<Self>) {
        if message.load != self.loads || self.log.is_resigned() {
            return;
        }
        match message.event {
            GroupEvent::Append(step) => self.queue_step(step, ctx),
            GroupEvent::Gone { group, handled } => self.forget(&group, handled),
        }
    }
}

impl Handler<HighWatermarkMoved> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, _: &mut Context<Self>) {
        self.log.advance_high_watermark(moved.0);
        let committed = self.log.high_watermark();
        let due = self
            .waiting
            .iter()
            .take_while(|(end, _)| *end <= committed)
            .count();
        for (_, group) in self.waiting.drain(..due) {
            group.do_send(Committed(committed));
        }
        self.markers.commit(committed);
    }
}

/// The configuration of these groups changed, and possibly that of the offsets topic.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ConfigsChanged {
    pub(super) groups: Arc<[Arc<str>]>,
    /// A broker configuration changed, which may be a default of every group.
    pub(super) broker: bool,
}

impl Handler<ConfigsChanged> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ConfigsChanged { groups, broker }: ConfigsChanged, _: &mut Context<Self>) {
        let bytes_max = bytes_max(&self.context);
        let all = std::mem::replace(&mut self.appends.bytes_max, bytes_max) != bytes_max;
        let configure = |(id, hosted): (&Arc<str>, &HostedGroup)| {
            hosted
                .actor
                .do_send(Configure(self.context.group_config(id)));
        };
        if all || broker {
            in_order(self.groups.iter()).for_each(configure);
        } else {
            groups
                .iter()
                .filter_map(|id| self.groups.get_key_value(id))
                .for_each(configure);
        }
    }
}

impl Handler<Resign> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.log.resign();
        self.broadcast(&StopGroup);
        self.groups.clear();
        self.waiting.clear();
        self.markers.fail_all();
        // Drop the reply slots: this broker may no longer be the coordinator.
        self.gate.clear();
        self.appends.clear(|marker| marker.refuse());
        if !self.appends.is_in_flight() {
            ctx.stop();
        }
    }
}

/// Stops a group's actor behind the shard's back, as a panic would.
#[cfg(test)]
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct LoseGroup(pub(super) &'static str);

#[cfg(test)]
impl Handler<LoseGroup> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, LoseGroup(id): LoseGroup, _: &mut Context<Self>) {
        if let Some(hosted) = self.groups.get(id) {
            hosted.actor.do_send(StopGroup);
        }
    }
}
