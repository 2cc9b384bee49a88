//! The shards of one arbiter: started and ended as the metadata says who leads which partition of an
//! internal topic.
//!
//! Kept by a host that is told after the partition hosts and before the routing table that `api` reads.
//! Invariants: a shard lives on the arbiter of its partition, and in one leader epoch: when that ends,
//! also by this broker's own return, another coordinator may have written, and a new shard loads from
//! the log. What the metadata says of an earlier run of this broker counts for nothing: this one leads
//! once it has registered.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::router::ShardRouter;
use crate::partition::host::{PartitionRouter, Share};
use crate::partition::messages::PartitionKey;
use crate::runtime::probe::{self, Point};
use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::Image;
use milena_wire::model::{BrokerId, LeaderEpoch, Uuid};

/// How often a host looks whether all of its shards run.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a change of the metadata waits for shards to load once their partitions are open.
const LOADS_WAITED_FOR: Duration = Duration::from_millis(200);

/// The leader epoch of the shard is over.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Resign;

/// A partition that this broker leads, and since which epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Led {
    pub(crate) key: PartitionKey,
    pub(crate) epoch: LeaderEpoch,
}

/// What a shard begins with.
pub(crate) struct Beginning {
    /// Its partition, and the epoch in which this broker leads it.
    pub(crate) led: Led,
    /// The end of the shard of an earlier epoch, before which nothing is loaded.
    pub(crate) before: Option<Finished>,
    /// Dropped when the first load has ended.
    pub(crate) first_load: Unfinished,
    /// Dropped when the shard has ended, and all before it.
    pub(crate) alive: Unfinished,
}

/// Waits for the end of the shards before, if there was one. It goes on when this shard has ended: the
/// next one waits for all of them.
pub(crate) fn after(
    before: Option<Finished>,
    alive: &Unfinished,
) -> impl Future<Output = ()> + use<> {
    let waiting = before.map(|before| {
        let alive = alive.clone();
        actix_rt::spawn(async move {
            before.wait().await;
            drop(alive);
        })
    });
    async {
        if let Some(waiting) = waiting {
            // It cannot panic, and nobody stops it.
            let _ = waiting.await;
        }
    }
}

/// A shard that runs.
struct Hosted<S: Actor> {
    led: Led,
    actor: Addr<S>,
    /// When it is gone.
    ended: Finished,
}

/// See the module.
pub(crate) struct Shards<S: Actor> {
    share: Share,
    topic: &'static str,
    /// This broker, and this run of it.
    broker: (BrokerId, Uuid),
    router: ShardRouter<S>,
    running: BTreeMap<i32, Hosted<S>>,
    /// The ends of shards that had to go, by partition: the next one of it waits for that.
    ending: BTreeMap<i32, Finished>,
}

impl<S> Shards<S>
where
    S: Actor<Context = Context<S>> + Handler<Resign>,
{
    /// None yet, of this topic; `router` will find them.
    pub(crate) fn new(
        share: Share,
        topic: &'static str,
        broker: (BrokerId, Uuid),
        router: ShardRouter<S>,
    ) -> Shards<S> {
        Shards {
            share,
            topic,
            broker,
            router,
            running: BTreeMap::new(),
            ending: BTreeMap::new(),
        }
    }

    /// The partitions of the topic that are this host's.
    fn led(&self, image: &Image) -> BTreeMap<i32, Led> {
        let (broker, incarnation) = self.broker;
        let me = image.brokers.get(&broker);
        if me.is_none_or(|me| me.incarnation != incarnation) {
            return BTreeMap::new();
        }
        let partitions = image.topic(self.topic).into_iter().flat_map(|topic| {
            let led = (0..).zip(&topic.partitions);
            let led = led.filter(|(_, partition)| partition.leader == broker);
            led.map(|(index, partition)| {
                let (key, epoch) = ((topic.id, index), partition.leader_epoch);
                (index, Led { key, epoch })
            })
        });
        let here = partitions.filter(|(_, led)| self.share.has(&led.key));
        here.collect()
    }

    /// Ends the shards whose leader epoch is over, and starts those of new ones.
    pub(crate) fn settle(
        &mut self,
        image: &Image,
        start: impl Fn(Beginning) -> Addr<S>,
    ) -> Started {
        let led = self.led(image);
        let (first_loads, loaded) = unfinished();
        let mut changes = BTreeMap::new();
        for (index, shard) in std::mem::take(&mut self.running) {
            if led.get(&index) == Some(&shard.led) && shard.actor.connected() {
                self.running.insert(index, shard);
                continue;
            }
            shard.actor.do_send(Resign);
            self.ending.insert(index, shard.ended);
            changes.insert(index, None);
        }
        let mut keys = Vec::new();
        for (index, led) in led {
            if self.running.contains_key(&index) {
                continue;
            }
            keys.push(led.key);
            probe::reach(Point::CoordinatorLoading);
            let (alive, ended) = unfinished();
            let actor = start(Beginning {
                led,
                before: self.ending.remove(&index),
                first_load: first_loads.clone(),
                alive,
            });
            changes.insert(index, Some(actor.clone()));
            self.running.insert(index, Hosted { led, actor, ended });
        }
        if !changes.is_empty() {
            self.router.change(&changes);
        }
        Started { keys, loaded }
    }

    /// Whether a shard has ended that should run: it panicked. It is begun anew when all are settled.
    pub(crate) fn is_one_lost(&self) -> bool {
        self.running.values().any(|shard| !shard.actor.connected())
    }

    /// Tells every shard.
    pub(crate) fn tell<M>(&self, message: impl Fn() -> M)
    where
        M: Message<Result = ()> + Send + 'static,
        S: Handler<M>,
        S::Context: ToEnvelope<S, M>,
    {
        for shard in self.running.values() {
            shard.actor.do_send(message());
        }
    }
}

/// Shards that were started, and load.
pub(crate) struct Started {
    keys: Vec<PartitionKey>,
    loaded: Finished,
}

impl Started {
    /// Holds back the end of a change of metadata until they serve, so that who is told of a
    /// coordinator finds one; but for large ones, which are still loading then and say so.
    pub(crate) fn hold_back(self, partitions: &PartitionRouter, change: Unfinished) {
        if self.keys.is_empty() {
            return;
        }
        let partitions = partitions.clone();
        actix_rt::spawn(async move {
            for key in self.keys {
                partitions.opened(key).await;
            }
            let _ = tokio::time::timeout(LOADS_WAITED_FOR, self.loaded.wait()).await;
            drop(change);
        });
    }
}
