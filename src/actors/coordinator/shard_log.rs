//! The life cycle of a shard and its access to the partition: loading, appending and tracking the
//! high watermark.
//!
//! Every shard actor owns a [`ShardLog`]. Invariant: all reads and appends carry the shard's leader
//! epoch, so the partition rejects them once that epoch has ended.

use std::fmt::{self, Display};
use std::time::Duration;

use actix::prelude::*;

use super::host::{Leadership, ShardArgs};
use super::log_replay::{LoadError, Replay, ReplayLimits, replay_log};
use crate::partition::host::PartitionRouter;
use crate::partition::messages::{
    Append, ForwardMarkersTo, HighWatermarkMoved, Listen, WriteError, WriteMarker,
};
use crate::runtime::disk_threads::JobFailure;
use crate::runtime::gather::gather;
use crate::runtime::unfinished::{Finished, Unfinished};
use milena_replication::Acks;
use milena_storage::AppendError;
use milena_storage::producer_state::SequenceError;
use milena_telemetry::problems::Alarm;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{Moment, Offset};
use milena_wire::record::ValidBatch;

/// The backoff before loading again if the partition is offline or cannot be read.
const LOAD_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The backoff for a corrupt log. It is longer because every attempt reads up to the corruption.
const CORRUPT_LOAD_RETRY_BACKOFF: Duration = Duration::from_secs(5);
/// A shard that has not served for this long is a problem.
const LOAD_TIME_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShardState {
    Loading,
    Serving,
    /// The last load failed and will be retried.
    Unavailable,
    /// The leader epoch has ended. The shard stops only once its append in flight has finished,
    /// because its successor must load those records.
    Resigned,
}

/// The result of a successful load.
pub(crate) struct Loaded<R> {
    pub(crate) state: R,
    /// The offset up to which the log was read.
    pub(crate) end: Offset,
    high_watermark: Offset,
}

/// The reason why a batch was not appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendFailure {
    /// This broker no longer leads the partition in the shard's epoch.
    NotLeader,
    /// The batch is transactional, and its producer was fenced.
    ProducerFenced,
    /// The partition is offline or the write failed.
    Storage,
}

/// A partition of an internal topic. Displays as `topic-index`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShardName {
    topic: &'static str,
    partition: i32,
}

impl Display for ShardName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A shard actor, which loads its state from its log before it serves requests.
pub(crate) trait Shard:
    Actor<Context = Context<Self>> + Handler<HighWatermarkMoved>
{
    type Loader: Replay;

    fn log(&mut self) -> &mut ShardLog;

    /// Returns the empty state that a load starts from, and the limits of the load.
    fn loader(&self) -> (Self::Loader, ReplayLimits);

    /// Returns the recipient of the partition's transaction markers, if the shard appends them.
    fn markers(_ctx: &Context<Self>) -> Option<Recipient<WriteMarker>> {
        None
    }

    /// Takes over the loaded state. The log is already in [`ShardState::Serving`].
    fn serve(&mut self, loaded: Loaded<Self::Loader>, ctx: &mut Context<Self>);

    /// Loads the log, and retries until that succeeds or the shard resigns.
    fn load(&mut self, ctx: &mut Context<Self>) {
        let (loader, limits) = self.loader();
        let listener = ctx.address().recipient();
        let load = self
            .log()
            .load(loader, limits, listener, Self::markers(ctx));
        ctx.spawn(
            load.into_actor(self)
                .map(|result, shard, ctx| match result {
                    _ if shard.log().is_resigned() => {}
                    Ok(loaded) => {
                        shard.log().start_serving(&loaded);
                        shard.serve(loaded, ctx);
                    }
                    Err(error) => {
                        ctx.run_later(shard.log().load_failed(&error), Self::load);
                    }
                }),
        );
    }
}

/// A shard's handle to its partition, for one leader epoch.
pub(crate) struct ShardLog {
    name: ShardName,
    /// The coordinator's log target, so that its configured log level applies here too.
    log_target: &'static str,
    leadership: Leadership,
    partitions: PartitionRouter,
    state: ShardState,
    /// Raised from the start of a load until one succeeds.
    alarm: Alarm,
    high_watermark: Offset,
    /// See [`ShardArgs`].
    predecessor: Option<Finished>,
    first_load: Option<Unfinished>,
    alive: Unfinished,
}

impl ShardLog {
    pub(crate) fn new(
        topic: &'static str,
        log_target: &'static str,
        args: ShardArgs,
        partitions: PartitionRouter,
    ) -> ShardLog {
        ShardLog {
            name: ShardName {
                topic,
                partition: args.leadership.key.1,
            },
            log_target,
            leadership: args.leadership,
            alarm: partitions.problems().alarm(),
            partitions,
            state: ShardState::Loading,
            high_watermark: Offset::ZERO,
            predecessor: args.predecessor,
            first_load: Some(args.first_load),
            alive: args.alive,
        }
    }

    pub(crate) fn name(&self) -> ShardName {
        self.name
    }

    pub(crate) fn partition(&self) -> i32 {
        self.name.partition
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership
    }

    pub(crate) fn state(&self) -> ShardState {
        self.state
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.state == ShardState::Serving
    }

    pub(crate) fn is_resigned(&self) -> bool {
        self.state == ShardState::Resigned
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(crate) fn advance_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = self.high_watermark.max(high_watermark);
    }

    /// Replays the whole log into `state`, once the predecessors have stopped and the partition is
    /// open.
    ///
    /// From then on the partition reports its high watermark to `listener`. If `markers` is set, it
    /// also forwards transaction markers there instead of appending them itself.
    fn load<R: Replay>(
        &mut self,
        state: R,
        limits: ReplayLimits,
        listener: Recipient<HighWatermarkMoved>,
        markers: Option<Recipient<WriteMarker>>,
    ) -> impl Future<Output = Result<Loaded<R>, LoadError>> + use<R> {
        if !self.alarm.is_raised() && !self.is_resigned() {
            let advice =
                "wait; if every load is slow, check the disk and that the topic is compacted";
            self.raise(LOAD_TIME_MAX, "is still loading its state", advice);
        }
        let Leadership { key, epoch } = self.leadership;
        let partitions = self.partitions.clone();
        let predecessor = self.predecessor.take().map(|predecessor| {
            let alive = self.alive.clone();
            // The task outlives this shard, because the successor must wait for both.
            milena_net::spawn(async move {
                predecessor.wait().await;
                drop(alive);
            })
        });
        async move {
            if let Some(predecessor) = predecessor {
                // The task cannot panic and is never aborted.
                let _ = predecessor.await;
            }
            partitions.opened(key).await;
            partitions.send(vec![(key, Listen { listener })]);
            if let Some(markers) = markers {
                partitions.send(vec![(key, ForwardMarkersTo(markers))]);
            }
            let view = partitions.leader_view(key, epoch).await;
            let view = view.ok_or(LoadError::Absent)?;
            let high_watermark = view.high_watermark;
            let (state, end) = replay_log(view, limits, state).await?;
            Ok(Loaded {
                state,
                end,
                high_watermark,
            })
        }
    }

    fn raise(&mut self, delay: Duration, state: &str, advice: &str) {
        let name = self.name;
        let message = format!("the coordinator of {name} {state}");
        let problem = Problem::new(
            Severity::Critical,
            Kind::CoordinatorUnavailable,
            message,
            advice,
        );
        self.alarm
            .raise_after(delay, problem.about(name.topic).in_partition(name));
    }

    fn start_serving<R>(&mut self, loaded: &Loaded<R>) {
        self.alarm.clear();
        self.advance_high_watermark(loaded.high_watermark);
        self.state = ShardState::Serving;
        self.first_load = None;
    }

    /// Marks the shard unavailable, and returns the backoff before the next load. Only the first of
    /// consecutive failures is logged.
    fn load_failed(&mut self, error: &LoadError) -> Duration {
        if self.state == ShardState::Loading {
            // An offline partition has already been logged where it went offline.
            let level = match error {
                LoadError::Absent | LoadError::Threads(JobFailure::Stopped) => log::Level::Debug,
                _ => log::Level::Error,
            };
            log::log!(
                target: self.log_target,
                level,
                "{}: cannot load the coordinator state: {error}",
                self.name
            );
        }
        self.state = ShardState::Unavailable;
        self.first_load = None;
        let (delay, backoff) = match error {
            LoadError::Damaged { .. } => (Duration::ZERO, CORRUPT_LOAD_RETRY_BACKOFF),
            LoadError::Absent
            | LoadError::MayBeLost(_)
            | LoadError::Read(_)
            | LoadError::Threads(_) => (LOAD_TIME_MAX, LOAD_RETRY_BACKOFF),
        };
        let advice = "start the other replicas, from which the broker repairs a damaged log; without them, restore the partition's files";
        self.raise(delay, &format!("cannot load its state: {error}"), advice);
        backoff
    }

    /// Stops serving until the shard has loaded again.
    pub(crate) fn unload(&mut self) {
        self.state = ShardState::Loading;
    }

    pub(crate) fn resign(&mut self) {
        self.alarm.clear();
        self.state = ShardState::Resigned;
        self.first_load = None;
    }

    /// Sends a batch to the partition. The future yields its base offset as soon as it is in the
    /// leader's log; it is committed once the high watermark has passed it.
    pub(crate) fn append(
        &self,
        batch: ValidBatch,
        deadline: Moment,
    ) -> impl Future<Output = Result<Offset, AppendFailure>> + use<> {
        let (mut slots, replies) = gather(1);
        if let Some(slot) = slots.pop() {
            let append = Append {
                batch,
                transaction: None,
                acks: Acks::Appended,
                current_epoch: Some(self.leadership.epoch),
                may_add_producer: true,
                follows_unconfirmed: false,
                deadline,
                slot,
            };
            self.partitions.send(vec![(self.leadership.key, append)]);
        }
        let name = self.name;
        let target = self.log_target;
        async move {
            match replies.all().await.pop().flatten() {
                Some(Ok(appended)) => Ok(appended.base_offset),
                Some(Err(
                    WriteError::Refused(_) | WriteError::Ended(_) | WriteError::NotInTransaction(_),
                )) => {
                    log::debug!(target: target, "{name}: this broker is no longer the leader");
                    Err(AppendFailure::NotLeader)
                }
                Some(Err(WriteError::Log(AppendError::Sequence(SequenceError::StaleEpoch {
                    ..
                })))) => Err(AppendFailure::ProducerFenced),
                // The log directory logs a full disk, and callers retry several times a second.
                Some(Err(WriteError::Log(AppendError::Storage(error))))
                    if error.is_out_of_space() =>
                {
                    Err(AppendFailure::Storage)
                }
                Some(Err(WriteError::Log(error))) => {
                    log::warn!(target: target, "{name}: cannot append coordinator records: {error}");
                    Err(AppendFailure::Storage)
                }
                Some(Err(
                    WriteError::ProducerStateFull
                    | WriteError::EarlierBatchMissing
                    | WriteError::ReadOnlyMirror
                    | WriteError::BeingPromoted,
                ))
                | None => Err(AppendFailure::Storage),
            }
        }
    }
}
