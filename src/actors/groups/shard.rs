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

use super::appends::{Appends, Next};
use super::context::GroupContext;
use super::group::{GroupActor, GroupParts};
use super::loader::{LoadError, Loaded, OpenTransactions, load};
use super::markers::UncommittedMarkers;
use super::messages::{
    Committed, Configure, Expire, ForwardedRequest, FromGroup, GroupCall, GroupEvent, ListGroups,
    StepError, StopGroup, TopicsChanged,
};
use crate::coordinator::quota::QuotaPermit;
use crate::coordinator::shards::{Leadership, Resign};
use crate::partition::messages::{
    Append, AppendReply, ForwardMarkersTo, GetView, HighWatermarkMoved, Listen, PartitionKey,
    WriteError,
};
use crate::runtime::gather::{Slot, gather};
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::unfinished::{Finished, Unfinished};
use milena_coordination::Ticket;
use milena_coordination::group::Group;
use milena_coordination::messages::{GroupError, Reply, Request, Summary};
use milena_replication::Acks;
use milena_replication::txn_verification::TxnVerification;
use milena_storage::AppendError;
use milena_storage::producer_state::SequenceError;
use milena_wire::model::{CONSUMER_OFFSETS, LeaderEpoch, Offset, shown};
use milena_wire::record::ValidBatch;

/// How long a shard whose partition is offline waits before it looks again.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The same of one whose log is damaged, which it reads up to there each time.
const LOOK_AGAIN_AT_DAMAGE: Duration = Duration::from_secs(60);
/// The longest group id that a record key can encode.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;
/// How long ListGroups waits for a group that is blocked on an append.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

enum State {
    Loading,
    Serving,
    /// Its log cannot be read.
    Unavailable,
    /// Its epoch is over. It ends when the log has answered: the next shard must read what is still on
    /// its way there.
    Resigned,
}

/// What a shard is made of.
pub(super) struct ShardParts {
    /// Its partition, and the epoch in which this broker leads it.
    pub(super) led: Leadership,
    pub(super) context: Rc<GroupContext>,
    /// The end of the shard of an earlier epoch, before which nothing is loaded.
    pub(super) before: Option<Finished>,
    /// Dropped when the first load has ended.
    pub(super) first_load: Unfinished,
    /// Dropped when the shard has ended, and all before it.
    pub(super) alive: Unfinished,
}

/// A group's actor, and the number of requests forwarded to it.
struct HostedGroup {
    actor: Addr<GroupActor>,
    forwarded: u64,
}

/// The coordinator for the groups of one partition.
pub struct GroupShardActor {
    pub(super) key: PartitionKey,
    pub(super) epoch: LeaderEpoch,
    before: Option<Finished>,
    pub(super) context: Rc<GroupContext>,
    state: State,
    groups: HashMap<Arc<str>, HostedGroup>,
    pub(super) appends: Appends,
    /// The groups that may have pending offsets, by producer.
    pub(super) transactions: OpenTransactions,
    /// Transactional offset commits that wait for verification.
    pub(super) gate: TxnVerification<GroupCall>,
    pub(super) markers: UncommittedMarkers,
    pub(super) high_watermark: Offset,
    /// The log end offset at the time of loading.
    loaded_end: Offset,
    /// Reload as soon as the append in flight has finished.
    reload_wanted: bool,
    /// The load generation, incremented by every reload.
    loads: u32,
    /// Dropped when the first load has ended.
    first_load: Option<Unfinished>,
    /// Groups to notify when the high watermark reaches an offset, ordered by offset.
    pub(super) waiting: VecDeque<(Offset, Recipient<Committed>)>,
    alive: Unfinished,
    _watch: PanicWatch,
}

impl GroupShardActor {
    pub(super) fn new(parts: ShardParts) -> GroupShardActor {
        let (context, Leadership { key, epoch }) = (parts.context, parts.led);
        let settings = &context.settings;
        let name = format!("shard of {CONSUMER_OFFSETS}-{}", key.1);
        GroupShardActor {
            key,
            epoch,
            before: parts.before,
            state: State::Loading,
            groups: HashMap::new(),
            appends: Appends::new(settings.codec, bytes_max(&context)),
            transactions: OpenTransactions::new(),
            gate: TxnVerification::default(),
            markers: UncommittedMarkers::default(),
            high_watermark: Offset::ZERO,
            loaded_end: Offset::ZERO,
            reload_wanted: false,
            loads: 0,
            first_load: Some(parts.first_load),
            waiting: VecDeque::new(),
            alive: parts.alive,
            _watch: PanicWatch::new(name, Arc::clone(&settings.on_panic)),
            context,
        }
    }

    fn load(&mut self, ctx: &mut Context<Self>) {
        let (mut slots, views) = gather(1);
        let looks = slots.pop().map(|slot| {
            let look = GetView {
                current_epoch: Some(self.epoch),
                any_replica: false,
                slot,
            };
            (self.key, look)
        });
        let listener = ctx.address().recipient();
        let listen = vec![(self.key, Listen { listener })];
        let markers = vec![(self.key, ForwardMarkersTo(ctx.address().recipient()))];
        let (partitions, key) = (self.context.partitions.clone(), self.key);
        let (settings, image) = (self.context.settings.clone(), self.context.image());
        let before = self.before.take().map(|before| {
            let alive = self.alive.clone();
            // Goes on when this shard has ended: the next one waits for both.
            actix_rt::spawn(async move {
                before.wait().await;
                drop(alive);
            })
        });
        let work = async move {
            if let Some(before) = before {
                // It cannot panic, and nobody stops it.
                let _ = before.await;
            }
            partitions.opened(key).await;
            partitions.send(listen);
            partitions.send(markers);
            partitions.send(looks.into_iter().collect());
            match views.all().await.pop().flatten() {
                Some(Ok(view)) => {
                    let high_watermark = view.high_watermark;
                    let loaded = load(view, settings, image).await?;
                    Ok((loaded, high_watermark))
                }
                Some(Err(_)) | None => Err(LoadError::Absent),
            }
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
        if loaded.records > 0 {
            log::info!(
                "{CONSUMER_OFFSETS}-{}: loaded {} groups from {} records",
                self.key.1,
                loaded.groups.len(),
                loaded.records
            );
        }
        self.high_watermark = self.high_watermark.max(high_watermark);
        self.loaded_end = loaded.end;
        self.state = State::Serving;
        self.first_load = None;
        self.transactions = loaded.transactions;
        for (id, group) in in_order(loaded.groups.into_iter()) {
            let permit = self.context.settings.quota.acquire_loaded();
            self.start_group(id, group, permit, ctx);
        }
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
                "{CONSUMER_OFFSETS}-{}: its groups cannot be loaded: {error}",
                self.key.1
            );
        }
        self.state = State::Unavailable;
        self.first_load = None;
        let wait = match error {
            LoadError::Damaged { .. } => LOOK_AGAIN_AT_DAMAGE,
            LoadError::Absent | LoadError::Read(_) | LoadError::Threads(_) => LOOK_AGAIN,
        };
        ctx.run_later(wait, GroupShardActor::load);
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
            committed: self.high_watermark,
            permit,
        });
        let actor = actor.start();
        if self.high_watermark < self.loaded_end {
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
            let Some(permit) = self.context.settings.quota.try_acquire() else {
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
            "{CONSUMER_OFFSETS}-{}: reloading all groups because the actor of group {} stopped unexpectedly",
            self.key.1,
            shown(id)
        );
        self.state = State::Loading;
        self.loads = self.loads.wrapping_add(1);
        self.broadcast(&StopGroup);
        self.groups.clear();
        self.waiting.clear();
        self.appends.forget_waiting();
        self.reload_wanted = self.appends.is_under_way();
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

    pub(super) fn append_next(&mut self, ctx: &mut Context<Self>) {
        match self.appends.next() {
            Some(Next::Batch(batch)) => self.append(&batch, ctx),
            Some(Next::Marker(marker)) => self.append_marker(marker, ctx),
            None => {}
        }
    }

    fn append(&mut self, batch: &ValidBatch, ctx: &mut Context<Self>) {
        let (slots, appended) = gather(1);
        let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
        let epoch = self.epoch;
        let append = slots.into_iter().map(|slot| {
            let append = Append {
                batch: batch.clone(),
                transaction: None,
                acks: Acks::Appended,
                current_epoch: Some(epoch),
                deadline,
                slot,
            };
            (self.key, append)
        });
        self.context.partitions.send(append.collect());
        let appended = appended.all().into_actor(self);
        ctx.spawn(appended.map(|mut replies, shard, ctx| {
            shard.settle(replies.pop().flatten());
            shard.after_append(ctx);
        }));
    }

    /// Continues after the append in flight has finished, successfully or not.
    pub(super) fn after_append(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Resigned) {
            return ctx.stop();
        }
        if std::mem::take(&mut self.reload_wanted) {
            self.load(ctx);
        }
        self.append_next(ctx);
    }

    fn settle(&mut self, reply: Option<AppendReply>) {
        match reply {
            Some(Ok(stored)) => {
                let waiting = self.appends.stored(stored.base_offset, self.high_watermark);
                self.waiting.extend(waiting);
            }
            Some(Err(
                WriteError::Refused(_) | WriteError::Ended(_) | WriteError::NotInTransaction(_),
            )) => {
                self.appends.failed(StepError::NotLeader);
            }
            Some(Err(WriteError::Log(AppendError::Sequence(SequenceError::StaleEpoch {
                ..
            })))) => self.appends.failed(StepError::Fenced),
            Some(Err(error @ WriteError::Log(_))) => {
                log::warn!(
                    "{CONSUMER_OFFSETS}-{}: what groups decided cannot be stored: {error}",
                    self.key.1
                );
                self.appends.failed(StepError::Failed);
            }
            None => self.appends.failed(StepError::Failed),
        }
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

    pub(super) fn is_serving(&self) -> bool {
        matches!(self.state, State::Serving)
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
        Request::Join(_) | Request::ConsumerHeartbeat(_) | Request::CommitOffsets(_) => true,
        Request::Sync(_)
        | Request::Heartbeat(_)
        | Request::Leave(_)
        | Request::FetchOffsets(_)
        | Request::DeleteOffsets(_)
        | Request::DescribeClassic
        | Request::DescribeConsumer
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

impl Actor for GroupShardActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
        ctx.run_interval(self.context.settings.expiry_interval, |shard, _| {
            shard.broadcast(&Expire);
        });
    }
}

impl Handler<GroupCall> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, call: GroupCall, ctx: &mut Context<Self>) {
        let refusal = match self.state {
            State::Serving => return self.verify(call, ctx),
            // Drop the reply slot: this broker may no longer be the coordinator.
            State::Resigned => return,
            State::Loading => GroupError::LoadInProgress,
            State::Unavailable => GroupError::CoordinatorNotAvailable,
        };
        call.slot.reply(Reply::Failed(refusal));
    }
}

impl Handler<ListGroups> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, ListGroups { slot }: ListGroups, ctx: &mut Context<Self>) {
        match self.state {
            State::Serving => self.list(slot, ctx),
            State::Resigned => {}
            State::Loading => slot.reply(Err(GroupError::LoadInProgress)),
            State::Unavailable => slot.reply(Err(GroupError::CoordinatorNotAvailable)),
        }
    }
}

impl Handler<FromGroup> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, message: FromGroup, ctx: &mut Context<Self>) {
        if message.load != self.loads || matches!(self.state, State::Resigned) {
            return;
        }
        match message.event {
            GroupEvent::Append(step) => {
                if let Some(step) = self.admit(step) {
                    self.track_transaction(&step);
                    self.appends.push(step, self.context.clock.wall());
                    self.append_next(ctx);
                }
            }
            GroupEvent::Gone { group, handled } => self.forget(&group, handled),
        }
    }
}

impl Handler<HighWatermarkMoved> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, _: &mut Context<Self>) {
        self.high_watermark = self.high_watermark.max(moved.0);
        let committed = self.high_watermark;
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

impl Handler<TopicsChanged> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, changed: TopicsChanged, _: &mut Context<Self>) {
        self.broadcast(&changed);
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
        for (id, hosted) in in_order(self.groups.iter()) {
            if all || broker || groups.contains(id) {
                let config = self.context.group_config(id);
                hosted.actor.do_send(Configure(config));
            }
        }
    }
}

impl Handler<Resign> for GroupShardActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.state = State::Resigned;
        self.first_load = None;
        self.broadcast(&StopGroup);
        self.groups.clear();
        self.waiting.clear();
        self.markers.leave();
        // Drop the reply slots: this broker may no longer be the coordinator.
        self.gate.clear();
        self.appends.forget_waiting();
        if !self.appends.is_under_way() {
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
