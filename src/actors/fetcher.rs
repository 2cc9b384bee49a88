//! Assigns the partitions that this broker follows to replica fetchers (Kafka's
//! `ReplicaFetcherManager`).
//!
//! It receives each metadata change after the partition hosts. Each data thread has its own
//! `ReplicaFetcher`s for each leader, with one connection each: one, or its part of
//! `num.replica.fetchers`. A partition always maps to the same one, on the partition's own thread. A
//! fetcher exists only while it has partitions, so a broker that follows nothing opens no
//! connection. A fetcher that panics is restarted.

mod actor;
mod error;
mod gaps;
mod lags;
mod parts;
mod repairer;
mod replacement;
mod replica_fetcher;
mod requests;
mod tasks;
#[cfg(any(test, feature = "test-support"))]
pub mod test_support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use actix::prelude::*;

pub use self::actor::{Done, FetcherActor, Pending, Stop, Update, Upstream};
pub use self::error::FollowError;
pub use self::parts::{CatchUpParts, FetcherCount, FetcherParts, RepairerParts};
pub use self::repairer::Repairer;
use self::replica_fetcher::{Change, Follow, Leader, ReplicaFetcher};
pub use self::requests::{DecodedFetch, bounds, fetch_request};
pub use self::tasks::FollowedLog;
use super::partition::host::HostIndex;
use super::partition::lookup::find;
use super::partition::messages::PartitionKey;
use super::runtime::panic_watch::PanicWatch;
use super::runtime::placement::Placement;
use crate::control_plane::MetadataChanged;
use milena_metadata::{BrokerRoute, Delta, Image};
use milena_wire::model::{BrokerId, LeaderEpoch};

/// A leader, and the index of one of its fetchers.
type FetcherId = (BrokerId, usize);

struct RunningFetcher {
    fetcher: Addr<FetcherActor<ReplicaFetcher>>,
    partitions: BTreeSet<PartitionKey>,
}

/// The actor that starts, updates and stops a broker's replica fetchers.
pub struct ReplicaFetchers {
    parts: FetcherParts,
    /// The `num.replica.fetchers` by which the partitions are distributed now.
    fetchers_per_leader: usize,
    /// This broker's epoch, which its fetch requests carry.
    broker_epoch: Arc<AtomicI64>,
    followed: BTreeMap<PartitionKey, (BrokerId, LeaderEpoch)>,
    /// The route that is in use for each leader.
    leaders: BTreeMap<BrokerId, BrokerRoute>,
    running: BTreeMap<FetcherId, RunningFetcher>,
    /// The newest metadata.
    image: Arc<Image>,
    is_stopped: bool,
    /// Held until the actor starts.
    repairers: Vec<Repairer>,
    repairs: Vec<RepairTask>,
}

/// The task of a running repairer. Dropping this aborts it.
struct RepairTask(actix_rt::task::JoinHandle<()>);

impl Drop for RepairTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ReplicaFetchers {
    /// Creates a manager without fetchers.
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

    /// Adds the repairers of the log directories, which run until fetching stops.
    pub fn repairing(self, repairers: Vec<Repairer>) -> ReplicaFetchers {
        ReplicaFetchers { repairers, ..self }
    }

    /// Returns the leader and epoch to follow for a partition, if this broker is a follower and the
    /// leader's address is known.
    fn leader_of(&self, image: &Image, key: &PartitionKey) -> Option<(BrokerId, LeaderEpoch)> {
        let (_, partition) = find(image, key)?;
        let leader = partition.leader;
        let follows = leader != BrokerId::NONE
            && leader != self.parts.broker
            && partition.replicas.contains(&self.parts.broker);
        let is_known = follows && self.route_to(image, leader).is_some();
        is_known.then_some((leader, partition.leader_epoch))
    }

    /// Whether the catch-up throttle applies to this broker's replica. It does not while the
    /// partition needs the replica to accept writes.
    fn is_catching_up(&self, image: &Image, key: &PartitionKey) -> bool {
        find(image, key).is_some_and(|(topic, partition)| {
            let min_isr = || (self.parts.catch_up.min_isr)(image, &topic.name);
            !partition.isr.contains(&self.parts.broker)
                && partition.isr.len() >= partition.required_isr(min_isr())
        })
    }

    fn route_to(&self, image: &Image, leader: BrokerId) -> Option<BrokerRoute> {
        image.brokers.get(&leader)?.route(&self.parts.listener)
    }

    /// Returns the partitions whose leader may have changed.
    fn changed(&mut self, delta: &Delta, image: &Image) -> BTreeSet<PartitionKey> {
        let of_topics = delta
            .topics_deleted
            .iter()
            .chain(&delta.topics_created)
            .flat_map(|topic| {
                (0..)
                    .zip(&topic.partitions)
                    .map(|(index, _)| (topic.id, index))
            });
        let changed = delta
            .partitions_changed
            .iter()
            .map(|changed| (changed.topic.id, changed.partition));
        let mut keys: BTreeSet<_> = of_topics.chain(changed).collect();
        for broker in &delta.brokers_changed {
            if self.leaders.get(broker) == self.route_to(image, *broker).as_ref() {
                continue;
            }
            // The broker is new, or has restarted or moved, so restart its fetchers.
            self.leaders.remove(broker);
            self.stop_fetchers_of(*broker);
            let led = image.topics.values().flat_map(|topic| {
                (0..)
                    .zip(&topic.partitions)
                    .filter(|(_, partition)| partition.leader == *broker)
                    .map(|(index, _)| (topic.id, index))
            });
            keys.extend(led);
        }
        keys
    }

    fn stop_fetchers_of(&mut self, leader: BrokerId) {
        let ids = (leader, 0)..=(leader, usize::MAX);
        let ids: Vec<FetcherId> = self.running.range(ids).map(|(id, _)| *id).collect();
        for running in ids.iter().filter_map(|id| self.running.remove(id)) {
            running.fetcher.do_send(Stop);
            for key in &running.partitions {
                self.followed.remove(key);
            }
        }
    }

    /// Distributes the followed partitions, and those in `keys`, over a new number of fetchers per
    /// leader. The old fetchers stop first, so that a partition never has two in the same leader
    /// epoch.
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
        let threads = self.threads();
        let run = (key.0, key.1 / i32::try_from(threads).unwrap_or(i32::MAX));
        let within_thread = HostIndex::owner(&run, self.fetchers_per_leader.div_ceil(threads));
        (
            leader,
            HostIndex::owner(key, threads) + threads * within_thread,
        )
    }

    fn threads(&self) -> usize {
        self.parts.places.len().max(1)
    }

    /// Returns the size limit of one fetcher's responses. The fetchers of a leader share the memory
    /// of `num.replica.fetchers` responses, but each has room for a whole partition.
    fn response_bytes_max(&self) -> i32 {
        let limits = &self.parts.limits;
        let sharing = self.threads().div_ceil(self.fetchers_per_leader.max(1));
        let part = limits.bytes_max / i32::try_from(sharing).unwrap_or(i32::MAX);
        part.max(limits.partition_bytes_max).min(limits.bytes_max)
    }

    fn start(
        &mut self,
        (leader, index): FetcherId,
        image: &Image,
        ctx: &mut Context<Self>,
    ) -> Option<RunningFetcher> {
        let route = self.route_to(image, leader)?;
        self.leaders.insert(leader, route.clone());
        let watch = self.watch((leader, index), ctx);
        let leader = Leader {
            id: leader,
            index,
            route,
        };
        let mut parts = self.parts.clone();
        parts.limits.bytes_max = self.response_bytes_max();
        let epoch = Arc::clone(&self.broker_epoch);
        let place = parts
            .places
            .get(index % self.threads())
            .cloned()
            .unwrap_or(Placement::Here);
        Some(RunningFetcher {
            fetcher: place.start(move |_| ReplicaFetcher::actor(parts, leader, epoch, watch)),
            partitions: BTreeSet::new(),
        })
    }

    /// Returns the watch that restarts a fetcher after a panic.
    fn watch(&self, id: FetcherId, ctx: &mut Context<Self>) -> PanicWatch {
        let on_panic = Arc::clone(&self.parts.on_panic);
        let fetchers = ctx.address().downgrade();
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

    /// Restarts a fetcher that panicked, unless another one has replaced it.
    fn restart(&mut self, id: FetcherId, ctx: &mut Context<Self>) {
        let lost = self.running.get(&id);
        if lost.is_none_or(|running| running.fetcher.connected()) {
            return;
        }
        let keys = self
            .running
            .remove(&id)
            .map(|running| running.partitions)
            .unwrap_or_default();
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
            if let Some((leader, _)) = leader {
                let change = changes.entry(self.fetcher_of(leader, &key)).or_default();
                change
                    .catching_up
                    .push((key, self.is_catching_up(image, &key)));
            }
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
                let id = self.fetcher_of(leader, &key);
                let topic = Arc::clone(&topic.name);
                let follow = Follow { key, topic, epoch };
                changes.entry(id).or_default().follow.push(follow);
            }
        }
        for (id, change) in changes {
            self.send_change(id, change, image, ctx);
        }
    }

    fn send_change(
        &mut self,
        id: FetcherId,
        change: Change,
        image: &Image,
        ctx: &mut Context<Self>,
    ) {
        let running = self.running.remove(&id);
        let Some(mut running) = running.or_else(|| self.start(id, image, ctx)) else {
            return;
        };
        for key in &change.unfollow {
            running.partitions.remove(key);
        }
        running
            .partitions
            .extend(change.follow.iter().map(|follow| follow.key));
        if running.partitions.is_empty() {
            return running.fetcher.do_send(Stop);
        }
        running.fetcher.do_send(Update(change));
        self.running.insert(id, running);
    }
}

impl Actor for ReplicaFetchers {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        let begun = self
            .repairers
            .drain(..)
            .map(|repairer| RepairTask(milena_net::spawn(repairer.run())));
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
        let catch_up = &self.parts.catch_up;
        catch_up.shared.set((catch_up.rate)(image));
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
        // Back off, because the cause of the panic may persist.
        ctx.run_later(self.parts.limits.backoff, move |fetchers, ctx| {
            if !fetchers.is_stopped {
                fetchers.restart(id, ctx);
            }
        });
    }
}

/// Stops all fetchers and repairers during shutdown.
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
