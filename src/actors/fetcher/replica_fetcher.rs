//! One conversation with one leader: fetches, hands the answers to the partitions, fetches on.
//!
//! What is asked when and what an answer means decides `replication::fetcher`. Invariant: one request
//! is under way at a time, because a broker serves the fetches of a connection one after the other; and
//! each ends with a message to the fetcher, also when whoever was at it has panicked. Source: Kafka's
//! `ReplicaFetcherThread`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;

use super::copying::{FollowedLog, taken};
use super::lags::Lags;
use super::requests::Answers;
use super::{Address, FetcherParts, requests};
use crate::log::following::Replicate;
use crate::partition::messages::{FetchingReplica, LogStartMoved, PartitionKey};
use crate::runtime::gather::Slot;
use crate::runtime::panic_watch::PanicWatch;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck};
use milena_replication::fetcher::{Fetch, FetchEnd, Fetcher, Position, Step, Task};
use milena_wire::model::{BrokerId, LeaderEpoch, Moment};
use milena_wire::record::BatchHeader;

/// Whom a fetcher copies from.
pub(super) struct Leader {
    pub(super) id: BrokerId,
    /// Which of its fetchers this is.
    pub(super) index: usize,
    pub(super) address: Address,
}

/// A partition to follow.
pub(super) struct Follow {
    pub(super) key: PartitionKey,
    pub(super) topic: Arc<str>,
    pub(super) epoch: LeaderEpoch,
}

/// Other partitions are to be followed; those that are to be left come first.
#[derive(Default, Message)]
#[rtype(result = "()")]
pub(super) struct Change {
    pub(super) unfollow: Vec<PartitionKey>,
    pub(super) follow: Vec<Follow>,
}

/// Nothing is left to follow here.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Stop;

/// What a leader said of the partitions of a fetch, or why it said nothing.
#[derive(Message)]
#[rtype(result = "()")]
struct Fetched(Result<Answers, String>);

/// What became of a task: where the log stands now, or a sentence.
#[derive(Message)]
#[rtype(result = "()")]
struct Done {
    task: Task,
    position: Result<Position, String>,
}

/// What is said of whoever ended without a word.
const GONE: &str = "whoever was at it is gone";
/// How long a partition is held back before its throttle is asked again, which may have been raised.
const HELD_MAX: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct ReplicaFetcher {
    parts: FetcherParts,
    leader: BrokerId,
    connector: Connector,
    broker_epoch: Arc<AtomicI64>,
    fetcher: Fetcher,
    /// The names of the topics that are followed, for what Kafka asks by name.
    topics: BTreeMap<PartitionKey, Arc<str>>,
    lags: Lags,
    /// The last logged error of each partition that has not been appended to since.
    logged_errors: BTreeMap<PartitionKey, String>,
    /// Until when throttled partitions are held back.
    held: BTreeSet<(Moment, PartitionKey)>,
    /// The one real timer of this actor and the moment it fires.
    timer: Option<(Moment, SpawnHandle)>,
    _watch: PanicWatch,
}

impl ReplicaFetcher {
    /// A fetcher on this thread; it connects with its first fetch.
    pub(super) fn new(
        parts: FetcherParts,
        leader: Leader,
        broker_epoch: Arc<AtomicI64>,
        watch: PanicWatch,
    ) -> ReplicaFetcher {
        let options = ConnectorOptions {
            client_id: format!("broker-{}-fetcher-{}", parts.broker, leader.index),
            request_timeout: parts.timeout,
            // The first batch comes whole, and the leader's limits decided how large that may be.
            answer_bytes_max: i32::MAX as usize,
            ..ConnectorOptions::default()
        };
        let (network, random) = (Arc::clone(&parts.network), Arc::clone(&parts.random));
        let (host, port) = leader.address;
        let check = PeerCheck::broker(&parts.cluster_id, leader.id);
        ReplicaFetcher {
            connector: Connector::start_checked(network, (&host, port), check, options, random),
            fetcher: Fetcher::new(parts.limits),
            leader: leader.id,
            lags: Lags::new(parts.lag_records.clone()),
            parts,
            broker_epoch,
            topics: BTreeMap::new(),
            logged_errors: BTreeMap::new(),
            held: BTreeSet::new(),
            timer: None,
            _watch: watch,
        }
    }

    fn replica(&self) -> FetchingReplica {
        FetchingReplica {
            id: self.parts.broker,
            broker_epoch: self.broker_epoch.load(Ordering::Relaxed),
        }
    }

    /// Begins whatever can be begun now.
    fn go_on(&mut self, ctx: &mut Context<Self>) {
        let now = self.parts.clock.now();
        for task in self.fetcher.due(now) {
            self.begin(task, ctx);
        }
        while let Some(&(until, key)) = self.held.first()
            && until <= now
        {
            self.held.pop_first();
            self.obey_throttle(&key, now);
        }
        if let Some(fetch) = self.fetcher.next_fetch(now) {
            self.fetch(&fetch, ctx);
        } else if self.fetcher.hurries(now) {
            let (connector, timeout) = (self.connector.clone(), self.parts.timeout);
            actix_rt::spawn(async move {
                // Its answer says nothing; one that does not come delays a fetch at the most.
                let _ = connector.send_encoded(requests::hurry(), timeout).await;
            });
        }
        self.rearm(ctx);
    }

    fn fetch(&self, fetch: &Fetch, ctx: &mut Context<Self>) {
        let request = requests::fetch(fetch, &self.parts.limits, self.replica());
        let (connector, fetcher) = (self.connector.clone(), ctx.address());
        let timeout = self.parts.limits.wait_max + self.parts.timeout;
        let slot = Slot::calling(move |answers: Option<_>| {
            fetcher.do_send(Fetched(answers.unwrap_or_else(|| Err(GONE.to_owned()))));
        });
        actix_rt::spawn(async move {
            let answer = connector.send_encoded(request, timeout).await;
            slot.answer(requests::answers(answer));
        });
    }

    fn begin(&self, task: Task, ctx: &mut Context<Self>) {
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
            let position = position.unwrap_or_else(|| Err(GONE.to_owned()));
            fetcher.do_send(Done { task, position });
        });
        actix_rt::spawn(async move { slot.answer(copy.carry_out(&task).await) });
    }

    /// What the partition is asked that takes these records; it answers to this fetcher.
    fn replicate(&self, task: Task, bytes: Bytes, ctx: &mut Context<Self>) -> Option<Replicate> {
        let Step::Append {
            high_watermark,
            log_start,
        } = task.step
        else {
            return None;
        };
        let fetcher = ctx.address();
        Some(Replicate {
            bytes,
            epoch: task.epoch,
            high_watermark,
            log_start_offset: log_start,
            slot: Slot::calling(move |reply| {
                let position = taken(reply);
                fetcher.do_send(Done { task, position });
            }),
        })
    }

    /// Logs an error of a partition once, although the partition is retried every second.
    fn log_error(&mut self, key: PartitionKey, error: String) {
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

    fn is_throttled(&self, (topic, partition): &PartitionKey) -> bool {
        let name = self.topics.get(&(*topic, *partition));
        let (throttles, _) = &self.parts.throttles;
        name.is_some_and(|name| throttles.follower.applies_to(name, *partition))
    }

    /// A throttled partition that lacks committed records goes on when it may.
    fn obey_throttle(&mut self, key: &PartitionKey, now: Moment) {
        let (throttles, _) = &self.parts.throttles;
        if self.lags.of(key) > 0
            && self.is_throttled(key)
            && let Some(free_at) = throttles.follower.free_at(now)
        {
            let until = free_at.min(now + HELD_MAX);
            self.fetcher.hold_back(*key, until);
            self.held.insert((until, *key));
        }
    }

    /// Sees to it that the timer fires no later than the machine wants to go on. One that fires early
    /// finds nothing due and is armed anew.
    fn rearm(&mut self, ctx: &mut Context<Self>) {
        let Some(at) = self.fetcher.next_timeout() else {
            return;
        };
        if let Some((armed, timer)) = self.timer {
            if armed <= at {
                return;
            }
            ctx.cancel_future(timer);
        }
        let timer = ctx.run_later(self.parts.clock.until(at), |actor, ctx| {
            actor.timer = None;
            actor.go_on(ctx);
        });
        self.timer = Some((at, timer));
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
            self.topics.remove(key);
            self.logged_errors.remove(key);
            self.lags.set(*key, 0);
        }
        let now = self.parts.clock.now();
        for Follow { key, topic, epoch } in change.follow {
            self.topics.insert(key, topic);
            let look = self.fetcher.follow(key, epoch, now);
            self.begin(look, ctx);
        }
        self.go_on(ctx);
    }
}

impl Handler<Fetched> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, Fetched(answers): Fetched, ctx: &mut Context<Self>) {
        let now = self.parts.clock.now();
        let answers = answers.unwrap_or_else(|why| {
            let leader = self.leader;
            let warnings = &self.parts.warnings;
            warnings.warn(format_args!("broker {leader} answers no fetch: {why}"));
            Answers {
                end: FetchEnd::Failed,
                partitions: Vec::new(),
            }
        });
        let mut replicates = Vec::new();
        for (key, answer, records) in answers.partitions {
            let Some(task) = self.fetcher.handle_answer(key, &answer, now) else {
                continue;
            };
            if !records.is_empty() && self.is_throttled(&key) {
                let (throttles, _) = &self.parts.throttles;
                let is_in_sync = BatchHeader::parse(&records)
                    .is_ok_and(|first| first.base_offset >= answer.high_watermark);
                throttles.follower.count(records.len(), is_in_sync, now);
            }
            match self.replicate(task, records, ctx) {
                Some(replicate) => replicates.push((key, replicate)),
                None => self.begin(task, ctx),
            }
        }
        if !replicates.is_empty() {
            self.parts.router.send(replicates);
        }
        self.fetcher.handle_fetched(answers.end, now);
        self.go_on(ctx);
    }
}

impl Handler<Done> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, Done { task, position }: Done, ctx: &mut Context<Self>) {
        let now = self.parts.clock.now();
        let position = position
            .map_err(|error| self.log_error(task.key, error))
            .ok();
        self.fetcher.handle_done(&task, position, now);
        if let (Step::Append { high_watermark, .. }, Some(position)) = (task.step, position)
            && self.topics.contains_key(&task.key)
        {
            self.logged_errors.remove(&task.key);
            self.lags
                .set(task.key, high_watermark.0 - position.log_end.0);
            self.obey_throttle(&task.key, now);
        }
        self.go_on(ctx);
    }
}

impl Handler<LogStartMoved> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, LogStartMoved(key): LogStartMoved, ctx: &mut Context<Self>) {
        self.fetcher.handle_log_start_moved(key);
        self.go_on(ctx);
    }
}

impl Handler<Stop> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
