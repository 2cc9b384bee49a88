//! The upstream of a follower: the leader of its partitions (Kafka's `ReplicaFetcherThread`).
//!
//! It encodes a replica's requests, applies the replication throttles, and logs failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::actor::{Done, FetcherActor, Pending, Upstream};
use super::error::FollowError;
use super::lags::Lags;
use super::parts::FetcherParts;
use super::requests;
use super::requests::DecodedFetch;
use super::tasks::FollowedLog;
use crate::partition::messages::{FetchingReplica, PartitionKey};
use crate::partition::throttles::Throttle;
use crate::runtime::panic_watch::PanicWatch;
use milena_metadata::BrokerRoute;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck};
use milena_replication::catch_up::{Appended, CatchUp};
use milena_replication::fetcher::{Fetch, Fetcher, PartitionResponse, Position, Step, Task};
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
#[derive(Default)]
pub(super) struct Change {
    pub(super) unfollow: Vec<PartitionKey>,
    pub(super) follow: Vec<Follow>,
    /// Whether the catch-up throttle applies to each partition whose metadata has changed.
    pub(super) catching_up: Vec<(PartitionKey, bool)>,
}

/// The longest delay before the throttle is checked again, because its rate may have been raised.
const THROTTLE_RECHECK: Duration = Duration::from_secs(1);

/// The connection of a follower to one leader.
pub(super) struct ReplicaFetcher {
    parts: FetcherParts,
    leader: BrokerId,
    connector: Connector,
    broker_epoch: Arc<AtomicI64>,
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
}

impl ReplicaFetcher {
    /// Creates a fetcher on the current thread. It connects with its first fetch.
    pub(super) fn actor(
        parts: FetcherParts,
        leader: Leader,
        broker_epoch: Arc<AtomicI64>,
        watch: PanicWatch,
    ) -> FetcherActor<ReplicaFetcher> {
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
        let limits = parts.limits;
        let router = parts.router.clone();
        let clock = parts.clock;
        let upstream = ReplicaFetcher {
            connector: Connector::start_checked(network, (&host, port), check, options, random),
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
        };
        FetcherActor::new(upstream, limits, router, clock, watch)
    }

    fn replica(&self) -> FetchingReplica {
        FetchingReplica {
            id: self.parts.broker,
            broker_epoch: self.broker_epoch.load(Ordering::Relaxed),
        }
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
    fn apply_throttle(&mut self, key: &PartitionKey, fetcher: &mut Fetcher, now: Moment) {
        if self.lags.of(key) == 0 {
            return;
        }
        let free_at = self
            .throttles_of(key)
            .filter_map(|it| it.free_at(now))
            .max();
        if let Some(free_at) = free_at {
            let until = free_at.min(now + THROTTLE_RECHECK);
            fetcher.delay(*key, until);
            self.throttled_until.insert((until, *key));
        }
    }
}

impl Upstream for ReplicaFetcher {
    type Change = Change;
    type Response = DecodedFetch;

    fn apply(&mut self, change: Change, fetcher: &mut Fetcher, now: Moment) -> Vec<Task> {
        for key in &change.unfollow {
            fetcher.unfollow(key);
            self.catch_up.end(key);
            self.topics.remove(key);
            self.logged_errors.remove(key);
            self.lags.set(*key, 0);
        }
        let mut tasks = Vec::new();
        for Follow { key, topic, epoch } in change.follow {
            self.topics.insert(key, topic);
            tasks.push(fetcher.follow(key, epoch, now));
        }
        for (key, is_catching_up) in change.catching_up {
            if is_catching_up {
                self.catch_up.start(key);
            } else {
                self.catch_up.end(&key);
                fetcher.resume(key);
            }
        }
        tasks
    }

    fn handle_timeout(&mut self, fetcher: &mut Fetcher, now: Moment) {
        while let Some(&(until, key)) = self.throttled_until.first()
            && until <= now
        {
            self.throttled_until.pop_first();
            self.apply_throttle(&key, fetcher, now);
        }
        for key in self.catch_up.due(now) {
            fetcher.resume(key);
        }
    }

    fn next_timeout(&self) -> Option<Moment> {
        self.catch_up.next_timeout()
    }

    fn fetch(&mut self, fetch: &Fetch) -> Pending<DecodedFetch> {
        let request = requests::fetch(fetch, &self.parts.limits, &self.catch_up, self.replica());
        let timeout = self.parts.limits.wait_max + self.parts.timeout;
        let response = self.connector.send_encoded(request, timeout);
        Box::pin(async move { requests::decode_fetch(response.await) })
    }

    fn wake(&self) {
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

    fn receive(&mut self, response: Result<DecodedFetch, FollowError>) -> DecodedFetch {
        let last_failure = self.last_failure.take();
        response.unwrap_or_else(|why| {
            let leader = self.leader;
            let line =
                format!("replica fetch from broker {leader} failed and will be retried: {why}");
            if last_failure.as_ref() != Some(&line) {
                self.parts.warnings.warn(format_args!("{line}"));
            }
            self.last_failure = Some(line);
            DecodedFetch::FAILED
        })
    }

    fn admit(
        &mut self,
        task: &Task,
        response: &PartitionResponse,
        records: &mut Bytes,
    ) -> Result<(), FollowError> {
        for throttle in self.throttles_of(&task.key).filter(|_| !records.is_empty()) {
            let is_in_sync = BatchHeader::parse(records)
                .is_ok_and(|first| first.base_offset >= response.high_watermark);
            throttle.count(records.len(), is_in_sync, self.parts.clock.now());
        }
        Ok(())
    }

    fn run(&self, task: Task, log: FollowedLog) -> Pending<Position> {
        let topic = self.topics.get(&task.key).cloned();
        let leader = self.connector.clone();
        let replica = self.replica();
        Box::pin(async move {
            let topic = topic.ok_or(FollowError::Offline)?;
            log.follow_leader(&task, &topic, &leader, replica).await
        })
    }

    fn finish(&mut self, done: Done, fetcher: &mut Fetcher, now: Moment) {
        let Done { task, bytes, .. } = done;
        let position = done
            .position
            .inspect_err(|error| self.log_error(task.key, error));
        if let (Step::Append { high_watermark, .. }, Ok(position)) = (task.step, position)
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
                self.apply_throttle(&task.key, fetcher, now);
            } else if self.catch_up.handle_appended(task.key, appended, now) {
                fetcher.pause(task.key);
            }
        }
    }
}
