//! The actor that fetches from one leader over one connection and passes the responses to the
//! partitions (Kafka's `ReplicaFetcherThread`).
//!
//! The [`Fetcher`] state machine decides what to request and what a response means. Invariants: one
//! fetch is in flight at a time, because a broker serves the fetches of a connection in sequence;
//! every request and task ends with a message to this actor, even if it panicked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;

use super::error::FollowError;
use super::lags::Lags;
use super::parts::FetcherParts;
use super::requests;
use super::requests::DecodedFetch;
use super::tasks::{FollowedLog, task_result};
use crate::log::messages::Replicate;
use crate::partition::messages::{FetchingReplica, LogStartMoved, PartitionKey};
use crate::partition::throttles::Throttle;
use crate::runtime::deadline_timer::{DeadlineTimer, Timeout};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_metadata::BrokerRoute;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck};
use milena_replication::catch_up::{Appended, CatchUp};
use milena_replication::fetcher::{Fetch, FetchOutcome, Fetcher, Position, Step, Task};
use milena_wire::model::{BrokerId, LeaderEpoch, Moment};
use milena_wire::record::BatchHeader;

/// The leader of a fetcher.
pub(super) struct Leader {
    pub(super) id: BrokerId,
    /// The index of this fetcher among those for the leader.
    pub(super) index: usize,
    pub(super) route: BrokerRoute,
}

/// A partition to follow.
pub(super) struct Follow {
    pub(super) key: PartitionKey,
    pub(super) topic: Arc<str>,
    pub(super) epoch: LeaderEpoch,
}

/// Changes the followed partitions. `unfollow` is applied first.
#[derive(Default, Message)]
#[rtype(result = "()")]
pub(super) struct Change {
    pub(super) unfollow: Vec<PartitionKey>,
    pub(super) follow: Vec<Follow>,
    /// Whether the catch-up throttle applies to each partition whose metadata has changed.
    pub(super) catching_up: Vec<(PartitionKey, bool)>,
}

/// Stops the fetcher.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Stop;

/// The response to a fetch, or an error message.
#[derive(Message)]
#[rtype(result = "()")]
struct Fetched(Result<DecodedFetch, FollowError>);

/// The result of a task: the log's new position.
#[derive(Message)]
#[rtype(result = "()")]
struct Done {
    task: Task,
    /// The size of the records that the task has appended.
    bytes: usize,
    position: Result<Position, FollowError>,
}

/// The longest delay before the throttle is checked again, because its rate may have been raised.
const THROTTLE_RECHECK: Duration = Duration::from_secs(1);

/// Drives one [`Fetcher`] state machine.
pub(super) struct ReplicaFetcher {
    parts: FetcherParts,
    leader: BrokerId,
    connector: Connector,
    broker_epoch: Arc<AtomicI64>,
    fetcher: Fetcher,
    catch_up: CatchUp,
    /// The topic name of each followed partition, for ListOffsets, throttles and log lines.
    topics: BTreeMap<PartitionKey, Arc<str>>,
    lags: Lags,
    /// The last logged error of each partition that has not been appended to since.
    logged_errors: BTreeMap<PartitionKey, String>,
    /// The reason why the last fetch failed as a whole. Only a new reason is logged.
    last_failure: Option<String>,
    /// The throttled partitions, with the time of their next check.
    throttled_until: BTreeSet<(Moment, PartitionKey)>,
    timer: DeadlineTimer,
    _watch: PanicWatch,
}

impl ReplicaFetcher {
    /// Creates a fetcher on the current thread. It connects with its first fetch.
    pub(super) fn new(
        parts: FetcherParts,
        leader: Leader,
        broker_epoch: Arc<AtomicI64>,
        watch: PanicWatch,
    ) -> ReplicaFetcher {
        let options = ConnectorOptions {
            client_id: format!("broker-{}-fetcher-{}", parts.broker, leader.index),
            request_timeout: parts.timeout,
            // The first batch is returned whole, and only the leader's limits bound its size.
            response_bytes_max: i32::MAX as usize,
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&parts.network);
        let random = Arc::clone(&parts.random);
        let BrokerRoute { host, port, .. } = leader.route;
        let check = PeerCheck::broker(&parts.cluster_id, leader.id);
        ReplicaFetcher {
            connector: Connector::start_checked(network, (&host, port), check, options, random),
            fetcher: Fetcher::new(parts.limits),
            catch_up: CatchUp::new(
                Arc::clone(&parts.catch_up.shared),
                parts.limits.partition_bytes_max,
            ),
            leader: leader.id,
            lags: Lags::new(parts.lag_records.clone()),
            parts,
            broker_epoch,
            topics: BTreeMap::new(),
            logged_errors: BTreeMap::new(),
            last_failure: None,
            throttled_until: BTreeSet::new(),
            timer: DeadlineTimer::default(),
            _watch: watch,
        }
    }

    fn replica(&self) -> FetchingReplica {
        FetchingReplica {
            id: self.parts.broker,
            broker_epoch: self.broker_epoch.load(Ordering::Relaxed),
        }
    }

    /// Starts all tasks and requests that are due, and re-arms the timer.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        let now = self.parts.clock.now();
        for task in self.fetcher.due(now) {
            self.start_task(task, ctx);
        }
        while let Some(&(until, key)) = self.throttled_until.first()
            && until <= now
        {
            self.throttled_until.pop_first();
            self.apply_throttle(&key, now);
        }
        for key in self.catch_up.due(now) {
            self.fetcher.resume(key);
        }
        if let Some(fetch) = self.fetcher.next_fetch(now) {
            self.fetch(&fetch, ctx);
        } else if self.fetcher.should_wake_fetch(now) {
            let connector = self.connector.clone();
            let timeout = self.parts.timeout;
            milena_net::spawn(async move {
                // The response is empty. If the request fails, the pending fetch just waits for its
                // timeout.
                let _ = connector
                    .send_encoded(requests::wake_fetch(), timeout)
                    .await;
            });
        }
        let timeouts = [self.fetcher.next_timeout(), self.catch_up.next_timeout()];
        let deadline = timeouts.into_iter().flatten().min();
        self.timer.fire_by(deadline, self.parts.clock, ctx);
    }

    fn fetch(&self, fetch: &Fetch, ctx: &mut Context<Self>) {
        let request = requests::fetch(fetch, &self.parts.limits, &self.catch_up, self.replica());
        let connector = self.connector.clone();
        let fetcher = ctx.address();
        let timeout = self.parts.limits.wait_max + self.parts.timeout;
        let slot = Slot::calling(move |decoded: Option<_>| {
            fetcher.do_send(Fetched(decoded.unwrap_or(Err(FollowError::Dropped))));
        });
        milena_net::spawn(async move {
            let response = connector.send_encoded(request, timeout).await;
            slot.reply(requests::decode_fetch(response));
        });
    }

    fn start_task(&self, task: Task, ctx: &mut Context<Self>) {
        let Some(topic) = self.topics.get(&task.key) else {
            return;
        };
        let copy = FollowedLog {
            topic: Arc::clone(topic),
            router: self.parts.router.clone(),
            leader: self.connector.clone(),
            replica: self.replica(),
            fetcher: ctx.address().downgrade().recipient(),
        };
        let fetcher = ctx.address();
        let slot = Slot::calling(move |position: Option<_>| {
            let position = position.unwrap_or(Err(FollowError::Dropped));
            fetcher.do_send(Done {
                task,
                bytes: 0,
                position,
            });
        });
        milena_net::spawn(async move { slot.reply(copy.run(&task).await) });
    }

    /// Builds the partition request for an append task, or returns `None` for other tasks. The
    /// reply comes back as [`Done`].
    fn replicate(&self, task: Task, bytes: Bytes, ctx: &mut Context<Self>) -> Option<Replicate> {
        let Step::Append {
            from,
            high_watermark,
            log_start,
        } = task.step
        else {
            return None;
        };
        let fetcher = ctx.address();
        let length = bytes.len();
        Some(Replicate {
            from,
            bytes,
            epoch: task.epoch,
            high_watermark,
            log_start_offset: log_start,
            slot: Slot::calling(move |reply| {
                let position = task_result(reply);
                fetcher.do_send(Done {
                    task,
                    bytes: length,
                    position,
                });
            }),
        })
    }

    /// Logs an error of a partition once, although the partition is retried every second.
    fn log_error(&mut self, key: PartitionKey, error: &FollowError) {
        if error.is_obsolete() {
            return;
        }
        let error = error.to_string();
        if let Some(topic) = self.topics.get(&key)
            && self.logged_errors.get(&key) != Some(&error)
        {
            self.parts.warnings.warn(format_args!(
                "replication of {topic}-{} failed and will be retried: {error}",
                key.1
            ));
            self.logged_errors.insert(key, error);
        }
    }

    fn throttles_of(&self, key: &PartitionKey) -> impl Iterator<Item = &Throttle> {
        let (throttles, _) = &self.parts.throttles;
        let partition = key.1;
        let name = self.topics.get(key).into_iter();
        name.flat_map(move |name| throttles.of_follower(name, partition))
    }

    /// Delays a throttled partition that lags, if one of its throttles is exceeded.
    fn apply_throttle(&mut self, key: &PartitionKey, now: Moment) {
        if self.lags.of(key) == 0 {
            return;
        }
        let free_at = self
            .throttles_of(key)
            .filter_map(|it| it.free_at(now))
            .max();
        if let Some(free_at) = free_at {
            let until = free_at.min(now + THROTTLE_RECHECK);
            self.fetcher.delay(*key, until);
            self.throttled_until.insert((until, *key));
        }
    }
}

impl Handler<Timeout> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, _: Timeout, ctx: &mut Context<Self>) {
        self.timer.fired();
        self.advance(ctx);
    }
}

impl Actor for ReplicaFetcher {
    type Context = Context<Self>;
}

impl Handler<Change> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, change: Change, ctx: &mut Context<Self>) {
        for key in &change.unfollow {
            self.fetcher.unfollow(key);
            self.catch_up.end(key);
            self.topics.remove(key);
            self.logged_errors.remove(key);
            self.lags.set(*key, 0);
        }
        let now = self.parts.clock.now();
        for Follow { key, topic, epoch } in change.follow {
            self.topics.insert(key, topic);
            let task = self.fetcher.follow(key, epoch, now);
            self.start_task(task, ctx);
        }
        for (key, is_catching_up) in change.catching_up {
            if is_catching_up {
                self.catch_up.start(key);
            } else {
                self.catch_up.end(&key);
                self.fetcher.resume(key);
            }
        }
        self.advance(ctx);
    }
}

impl Handler<Fetched> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, Fetched(decoded): Fetched, ctx: &mut Context<Self>) {
        let now = self.parts.clock.now();
        let last_failure = self.last_failure.take();
        let decoded = decoded.unwrap_or_else(|why| {
            let leader = self.leader;
            let line =
                format!("replica fetch from broker {leader} failed and will be retried: {why}");
            if last_failure.as_ref() != Some(&line) {
                self.parts.warnings.warn(format_args!("{line}"));
            }
            self.last_failure = Some(line);
            DecodedFetch {
                end: FetchOutcome::Failed,
                partitions: Vec::new(),
            }
        });
        let mut replicates = Vec::new();
        for (key, response, records) in decoded.partitions {
            let Some(task) = self.fetcher.handle_partition_response(key, &response, now) else {
                continue;
            };
            for throttle in self.throttles_of(&key).filter(|_| !records.is_empty()) {
                let is_in_sync = BatchHeader::parse(&records)
                    .is_ok_and(|first| first.base_offset >= response.high_watermark);
                throttle.count(records.len(), is_in_sync, now);
            }
            match self.replicate(task, records, ctx) {
                Some(replicate) => replicates.push((key, replicate)),
                None => self.start_task(task, ctx),
            }
        }
        if !replicates.is_empty() {
            self.parts.router.send(replicates);
        }
        self.fetcher.handle_fetched(decoded.end, now);
        self.advance(ctx);
    }
}

impl Handler<Done> for ReplicaFetcher {
    type Result = ();

    fn handle(
        &mut self,
        Done {
            task,
            bytes,
            position,
        }: Done,
        ctx: &mut Context<Self>,
    ) {
        let now = self.parts.clock.now();
        let position = position
            .inspect_err(|error| self.log_error(task.key, error))
            .ok();
        self.fetcher.handle_done(&task, position, now);
        if let (Step::Append { high_watermark, .. }, Some(position)) = (task.step, position)
            && self.topics.contains_key(&task.key)
        {
            self.logged_errors.remove(&task.key);
            self.lags
                .set(task.key, high_watermark.0 - position.log_end.0);
            let appended = Appended {
                bytes,
                log_end: position.log_end,
                high_watermark,
            };
            // A throttle that an operator has set replaces the default one.
            if self.throttles_of(&task.key).next().is_some() {
                self.apply_throttle(&task.key, now);
            } else if self.catch_up.handle_appended(task.key, appended, now) {
                self.fetcher.pause(task.key);
            }
        }
        self.advance(ctx);
    }
}

impl Handler<LogStartMoved> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, LogStartMoved(key): LogStartMoved, ctx: &mut Context<Self>) {
        self.fetcher.handle_log_start_moved(key);
        self.advance(ctx);
    }
}

impl Handler<Stop> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
