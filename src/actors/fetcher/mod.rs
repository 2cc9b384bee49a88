//! Followers' copies: which partitions this broker copies, and from whom.
//!
//! Told of the metadata after the hosts of partitions. Each leader has `num.replica.fetchers`
//! [`ReplicaFetcher`]s at the most, each with a connection of its own; a partition always has the same.
//! Invariant: a fetcher is there only while it has something to copy, so a broker that follows nothing
//! connects to nobody. One that panics is started anew. Source: Kafka's `ReplicaFetcherManager`.

mod copying;
mod lags;
mod repairing;
mod replica_fetcher;
mod requests;
#[cfg(any(test, feature = "test-support"))]
pub mod test_support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use prometheus_client::metrics::gauge::Gauge;

pub use self::repairing::{Repairer, RepairerParts};
use self::replica_fetcher::{Change, Follow, Leader, ReplicaFetcher, Stop};
use super::partition::host::{PartitionRouter, Share};
use super::partition::messages::PartitionKey;
use super::partition::opening::find;
use super::partition::throttles::{Rates, Throttles};
use super::quorum::metadata::MetadataChanged;
use super::runtime::clock::Clock;
use super::runtime::panic_watch::{OnPanic, PanicWatch};
use super::runtime::placement::Placement;
use milena_metadata::{Delta, Image};
use milena_net::Network;
use milena_net::connector::Random;
use milena_replication::fetcher::FetchLimits;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ClusterId, LeaderEpoch};

/// Returns `num.replica.fetchers` under a metadata image.
pub type FetcherCount = Arc<dyn Fn(&Image) -> usize + Send + Sync>;

/// What fetchers are made of.
#[derive(Clone)]
pub struct FetcherParts {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The way to its partitions.
    pub router: PartitionRouter,
    /// The time.
    pub clock: Clock,
    /// Over which leaders are reached.
    pub network: Arc<dyn Network>,
    /// For the pauses between attempts to connect.
    pub random: Random,
    /// What fetches ask for.
    pub limits: FetchLimits,
    /// `num.replica.fetchers`.
    pub fetchers_per_leader: FetcherCount,
    /// `replica.socket.timeout.ms`: how long a leader may take for an answer.
    pub timeout: Duration,
    /// The listener through which brokers reach each other.
    pub listener: Arc<str>,
    /// Where fetchers live.
    pub places: Vec<Placement>,
    /// About leaders that do not answer, and logs that take nothing.
    pub warnings: Arc<RateLimitedWarnings>,
    /// Replication that is slowed down, and the rates.
    pub throttles: (Arc<Throttles>, Rates),
    /// Where it is shown how far followers are behind.
    pub lag_records: Gauge,
    /// Told of panics.
    pub on_panic: OnPanic,
}

/// One of a leader's fetchers.
type FetcherId = (BrokerId, usize);
/// Where a leader listens.
type Address = (String, u16);

struct Running {
    fetcher: Addr<ReplicaFetcher>,
    partitions: BTreeSet<PartitionKey>,
}

/// See the module.
pub struct ReplicaFetchers {
    parts: FetcherParts,
    /// The number of fetchers per leader that the partitions are distributed over now.
    fetchers_per_leader: usize,
    /// The epoch in which this broker is registered, as its fetches name it.
    broker_epoch: Arc<AtomicI64>,
    followed: BTreeMap<PartitionKey, (BrokerId, LeaderEpoch)>,
    /// The leaders that are fetched from.
    leaders: BTreeMap<BrokerId, Address>,
    running: BTreeMap<FetcherId, Running>,
    /// The newest metadata.
    image: Arc<Image>,
    is_stopped: bool,
    /// Those who repair what is damaged here, until they are begun.
    repairers: Vec<Repairer>,
    repairs: Vec<Repairing>,
}

/// A repairer at work; it ends with this.
struct Repairing(actix_rt::task::JoinHandle<()>);

impl Drop for Repairing {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ReplicaFetchers {
    /// Nobody is followed yet.
    pub fn new(parts: FetcherParts) -> ReplicaFetchers {
        ReplicaFetchers {
            fetchers_per_leader: (parts.fetchers_per_leader)(&Image::default()),
            parts,
            broker_epoch: Arc::new(AtomicI64::new(-1)),
            followed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            running: BTreeMap::new(),
            image: Arc::default(),
            is_stopped: false,
            repairers: Vec::new(),
            repairs: Vec::new(),
        }
    }

    /// The same, with somebody for the damages in each log directory.
    pub fn repairing(self, repairers: Vec<Repairer>) -> ReplicaFetchers {
        ReplicaFetchers { repairers, ..self }
    }

    /// Whom the metadata has this broker follow for a partition, and in which epoch.
    fn leader_of(&self, image: &Image, key: &PartitionKey) -> Option<(BrokerId, LeaderEpoch)> {
        let (_, partition) = find(image, key)?;
        let leader = partition.leader;
        let follows = leader != BrokerId::NONE
            && leader != self.parts.broker
            && partition.replicas.contains(&self.parts.broker);
        let is_known = follows && self.address_of(image, leader).is_some();
        is_known.then_some((leader, partition.leader_epoch))
    }

    fn address_of(&self, image: &Image, leader: BrokerId) -> Option<Address> {
        let endpoints = &image.brokers.get(&leader)?.endpoints;
        let mut endpoints = endpoints.iter();
        let endpoint = endpoints.find(|endpoint| *endpoint.listener == *self.parts.listener)?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// The partitions whose leader may be another one now.
    fn changed(&mut self, delta: &Delta, image: &Image) -> BTreeSet<PartitionKey> {
        let topics = delta.topics_deleted.iter().chain(&delta.topics_created);
        let of_topics = topics.flat_map(|topic| {
            let indexes = (0..).zip(&topic.partitions);
            indexes.map(|(index, _)| (topic.id, index))
        });
        let changed = delta.partitions_changed.iter();
        let changed = changed.map(|changed| (changed.topic.id, changed.partition));
        let mut keys: BTreeSet<_> = of_topics.chain(changed).collect();
        for broker in &delta.brokers_changed {
            let address = self.address_of(image, *broker);
            if self.leaders.get(broker) == address.as_ref() {
                continue;
            }
            // It is elsewhere now, or is known now at all: whoever follows it begins again.
            self.leaders.remove(broker);
            self.forget(*broker);
            let led = image.topics.values().flat_map(|topic| {
                let partitions = (0..).zip(&topic.partitions);
                let led = partitions.filter(|(_, partition)| partition.leader == *broker);
                led.map(|(index, _)| (topic.id, index))
            });
            keys.extend(led);
        }
        keys
    }

    fn forget(&mut self, leader: BrokerId) {
        let ids = (leader, 0)..=(leader, usize::MAX);
        let ids: Vec<FetcherId> = self.running.range(ids).map(|(id, _)| *id).collect();
        for running in ids.iter().filter_map(|id| self.running.remove(id)) {
            running.fetcher.do_send(Stop);
            for key in &running.partitions {
                self.followed.remove(key);
            }
        }
    }

    /// Distributes the followed partitions, and those in `keys`, over a new number of fetchers per leader.
    /// The old fetchers stop first, so that a partition never has two in the same leader epoch.
    fn resize(&mut self, count: usize, mut keys: BTreeSet<PartitionKey>, ctx: &mut Context<Self>) {
        log::info!(
            "num.replica.fetchers changed from {} to {count}",
            self.fetchers_per_leader
        );
        self.fetchers_per_leader = count;
        keys.extend(std::mem::take(&mut self.followed).into_keys());
        let old = std::mem::take(&mut self.running);
        let stopped = async move {
            for running in old.into_values() {
                // An error means that it has stopped already.
                let _ = running.fetcher.send(Stop).await;
            }
        };
        ctx.wait(stopped.into_actor(self).map(|(), fetchers, ctx| {
            let image = Arc::clone(&fetchers.image);
            fetchers.follow(keys, &image, ctx);
        }));
    }

    fn fetcher_of(&self, leader: BrokerId, key: &PartitionKey) -> FetcherId {
        (leader, Share::owner(key, self.fetchers_per_leader))
    }

    fn start(
        &mut self,
        (leader, index): FetcherId,
        image: &Image,
        ctx: &mut Context<Self>,
    ) -> Option<Running> {
        let address = self.address_of(image, leader)?;
        self.leaders.insert(leader, address.clone());
        let watch = self.watch((leader, index), ctx);
        let leader = Leader {
            id: leader,
            index,
            address,
        };
        let (parts, epoch) = (self.parts.clone(), Arc::clone(&self.broker_epoch));
        let turn = usize::try_from(leader.id.0).unwrap_or(0) + index;
        let place = parts.places.get(turn % parts.places.len().max(1));
        let place = place.cloned().unwrap_or(Placement::Here);
        Some(Running {
            fetcher: place.start(move |_| ReplicaFetcher::new(parts, leader, epoch, watch)),
            partitions: BTreeSet::new(),
        })
    }

    /// Has a fetcher that panics started anew.
    fn watch(&self, id: FetcherId, ctx: &mut Context<Self>) -> PanicWatch {
        let (on_panic, fetchers) = (Arc::clone(&self.parts.on_panic), ctx.address().downgrade());
        let (leader, index) = id;
        let name = format!("replica fetcher {index} of broker {leader}");
        let lost = move |name: &str| {
            on_panic(name);
            if let Some(fetchers) = fetchers.upgrade() {
                fetchers.do_send(FetcherLost(id));
            }
        };
        PanicWatch::new(name, Arc::new(lost))
    }

    /// Starts a fetcher that panicked anew, unless another one has taken its place.
    fn restart(&mut self, id: FetcherId, ctx: &mut Context<Self>) {
        let lost = self.running.get(&id);
        if lost.is_none_or(|running| running.fetcher.connected()) {
            return;
        }
        let keys = self.running.remove(&id).map(|running| running.partitions);
        let keys = keys.unwrap_or_default();
        for key in &keys {
            self.followed.remove(key);
        }
        let image = Arc::clone(&self.image);
        self.follow(keys, &image, ctx);
    }

    fn follow(&mut self, keys: BTreeSet<PartitionKey>, image: &Image, ctx: &mut Context<Self>) {
        let mut changes: BTreeMap<FetcherId, Change> = BTreeMap::new();
        for key in keys {
            let leader = self.leader_of(image, &key);
            let before = self.followed.get(&key).copied();
            // Others are in sync now: that concerns the leader alone.
            if leader == before {
                continue;
            }
            if let Some((before, _)) = before {
                self.followed.remove(&key);
                let id = self.fetcher_of(before, &key);
                changes.entry(id).or_default().unfollow.push(key);
            }
            if let (Some((leader, epoch)), Some((topic, _))) = (leader, find(image, &key)) {
                self.followed.insert(key, (leader, epoch));
                let (id, topic) = (self.fetcher_of(leader, &key), Arc::clone(&topic.name));
                let follow = Follow { key, topic, epoch };
                changes.entry(id).or_default().follow.push(follow);
            }
        }
        for (id, change) in changes {
            self.tell(id, change, image, ctx);
        }
    }

    fn tell(&mut self, id: FetcherId, change: Change, image: &Image, ctx: &mut Context<Self>) {
        let running = self.running.remove(&id);
        let Some(mut running) = running.or_else(|| self.start(id, image, ctx)) else {
            return;
        };
        for key in &change.unfollow {
            running.partitions.remove(key);
        }
        let follow = change.follow.iter();
        running.partitions.extend(follow.map(|follow| follow.key));
        if running.partitions.is_empty() {
            return running.fetcher.do_send(Stop);
        }
        running.fetcher.do_send(change);
        self.running.insert(id, running);
    }
}

impl Actor for ReplicaFetchers {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        let repairers = self.repairers.drain(..);
        let begun = repairers.map(|repairer| Repairing(actix_rt::spawn(repairer.run())));
        self.repairs = begun.collect();
    }
}

impl Handler<MetadataChanged> for ReplicaFetchers {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, ctx: &mut Context<Self>) {
        if self.is_stopped {
            return;
        }
        let image = &changed.image;
        if let Some(registered) = image.brokers.get(&self.parts.broker) {
            let epoch = registered.broker_epoch;
            self.broker_epoch.store(epoch, Ordering::Relaxed);
        }
        self.image = Arc::clone(image);
        let (throttles, rates) = &self.parts.throttles;
        throttles.follow(self.parts.broker, image, &changed.delta, rates);
        let keys = self.changed(&changed.delta, image);
        let count = (self.parts.fetchers_per_leader)(image);
        if count == self.fetchers_per_leader {
            self.follow(keys, image, ctx);
        } else {
            self.resize(count, keys, ctx);
        }
    }
}

/// A fetcher has panicked.
#[derive(Message)]
#[rtype(result = "()")]
struct FetcherLost(FetcherId);

impl Handler<FetcherLost> for ReplicaFetchers {
    type Result = ();

    fn handle(&mut self, FetcherLost(id): FetcherLost, ctx: &mut Context<Self>) {
        // What made it panic may be there still.
        ctx.run_later(self.parts.limits.backoff, move |fetchers, ctx| {
            if !fetchers.is_stopped {
                fetchers.restart(id, ctx);
            }
        });
    }
}

/// Copy nothing any more: the broker stops.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopFetching;

impl Handler<StopFetching> for ReplicaFetchers {
    type Result = ();

    fn handle(&mut self, _: StopFetching, _: &mut Context<Self>) {
        self.is_stopped = true;
        self.repairs.clear();
        for running in std::mem::take(&mut self.running).into_values() {
            running.fetcher.do_send(Stop);
        }
    }
}
