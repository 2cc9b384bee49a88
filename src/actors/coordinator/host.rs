//! The actor that starts and stops a coordinator's shards on one arbiter as partition leadership
//! changes, and restarts those that panic.
//!
//! It receives metadata changes after the partition hosts, and before the image is published to
//! `api`.
//!
//! Invariants:
//! - A shard runs on the arbiter of its partition, for one leader epoch. Every new epoch reloads
//!   from the log, even if this broker leads again, because another coordinator may have written in
//!   between.
//! - Leadership assigned to an earlier incarnation of this broker is ignored until this incarnation
//!   has registered.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::router::ShardRouter;
use crate::control_plane::MetadataChanged;
use crate::partition::host::{HostIndex, PartitionRouter};
use crate::partition::messages::PartitionKey;
use crate::runtime::probe::{self, Point};
use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::{Delta, Image};
use milena_wire::CollectTree as _;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, LeaderEpoch, Uuid};

/// How often a host checks for shards that have panicked.
pub(crate) const RESTART_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a metadata change waits for shards to load once their partitions are open.
const LOAD_WAIT_MAX: Duration = Duration::from_millis(200);

/// Stops a shard because its leader epoch has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Resign;

/// A partition that this broker leads, and the leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) key: PartitionKey,
    pub(crate) epoch: LeaderEpoch,
}

/// The arguments for starting a shard.
pub(crate) struct ShardArgs {
    pub(crate) leadership: Leadership,
    /// Completes when the previous epoch's shard has stopped. Loading must wait for it.
    pub(crate) predecessor: Option<Finished>,
    /// Dropped when the first load attempt has finished.
    pub(crate) first_load: Unfinished,
    /// Dropped when this shard and all its predecessors have stopped.
    pub(crate) alive: Unfinished,
}

/// A running shard.
struct RunningShard<S: Actor> {
    led: Leadership,
    actor: Addr<S>,
    /// Completes when the shard has stopped.
    ended: Finished,
}

/// The state that a coordinator's shards on one arbiter share.
pub(crate) trait Coordinator: Sized + 'static {
    type Shard: Actor<Context = Context<Self::Shard>> + Handler<Resign>;

    /// The internal topic whose partitions are the shards.
    const TOPIC: &str;

    /// This broker's id and incarnation id.
    fn broker(&self) -> (BrokerId, Uuid);

    fn partitions(&self) -> &PartitionRouter;

    fn new_shard(self: Rc<Self>, args: ShardArgs) -> Self::Shard;

    /// Receives a new image, before any shard starts or stops for it.
    fn set_image(&self, image: Arc<Image>);

    /// Notifies the running shards of the changes that concern them.
    fn notify_shards(_host: &ShardHost<Self>, _delta: &Delta) {}
}

/// Owns the shards of one coordinator on one arbiter.
#[expect(private_bounds, reason = "other crates name only its aliases")]
pub struct ShardHost<C: Coordinator> {
    host_index: HostIndex,
    coordinator: Rc<C>,
    image: Arc<Image>,
    router: ShardRouter<C::Shard>,
    running: BTreeMap<i32, RunningShard<C::Shard>>,
    /// Completion signals of resigned shards, by partition. The partition's next shard waits for
    /// it.
    ending: BTreeMap<i32, Finished>,
}

#[expect(private_bounds, reason = "other crates name only its aliases")]
impl<C: Coordinator> ShardHost<C> {
    /// Creates a host without shards. Shards are registered in `router` when they start.
    pub(crate) fn of(
        coordinator: C,
        host_index: HostIndex,
        router: ShardRouter<C::Shard>,
    ) -> ShardHost<C> {
        ShardHost {
            host_index,
            coordinator: Rc::new(coordinator),
            image: Arc::default(),
            router,
            running: BTreeMap::new(),
            ending: BTreeMap::new(),
        }
    }

    /// Returns the topic's partitions that this broker leads and that belong to this arbiter.
    fn led(&self) -> BTreeMap<i32, Leadership> {
        let (broker, incarnation) = self.coordinator.broker();
        let me = self.image.brokers.get(&broker);
        if me.is_none_or(|me| me.incarnation != incarnation) {
            return BTreeMap::new();
        }
        let Some(topic) = self.image.topic(C::TOPIC) else {
            return BTreeMap::new();
        };
        (0..)
            .zip(&topic.partitions)
            .filter(|(_, partition)| partition.leader == broker)
            .map(|(index, partition)| {
                let led = Leadership {
                    key: (topic.id, index),
                    epoch: partition.leader_epoch,
                };
                (index, led)
            })
            .filter(|(_, led)| self.host_index.has(&led.key))
            .collect_tree()
    }

    /// Stops the shards whose leader epoch has ended, and starts shards for new epochs.
    fn reconcile(&mut self) -> Started {
        let led = self.led();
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
            let args = ShardArgs {
                leadership: led,
                predecessor: self.ending.remove(&index),
                first_load: first_loads.clone(),
                alive,
            };
            let actor = Rc::clone(&self.coordinator).new_shard(args).start();
            changes.insert(index, Some(actor.clone()));
            self.running
                .insert(index, RunningShard { led, actor, ended });
        }
        if !changes.is_empty() {
            self.router.change(&changes);
        }
        Started { keys, loaded }
    }

    /// Raises a problem that lasts while a shard stops again after each restart.
    fn report_restart(&self) {
        let message = format!("a coordinator of {} has failed and was restarted", C::TOPIC);
        let advice = "search the broker's log for `panicked`, and report the fault";
        let problem = Problem::new(
            Severity::Critical,
            Kind::CoordinatorUnavailable,
            message,
            advice,
        );
        let problems = self.coordinator.partitions().problems();
        problems.raise_for(2 * RESTART_CHECK_INTERVAL, problem.about(C::TOPIC));
    }

    pub(crate) fn coordinator(&self) -> &C {
        &self.coordinator
    }

    /// Sends a message to every shard.
    pub(crate) fn broadcast<M>(&self, message: impl Fn() -> M)
    where
        M: Message<Result = ()> + Send + 'static,
        C::Shard: Handler<M>,
    {
        for shard in self.running.values() {
            shard.actor.do_send(message());
        }
    }
}

impl<C: Coordinator> Actor for ShardHost<C> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(RESTART_CHECK_INTERVAL, |host, _| {
            if host.running.values().any(|shard| !shard.actor.connected()) {
                host.report_restart();
                host.reconcile();
            }
        });
    }
}

impl<C: Coordinator> Handler<MetadataChanged> for ShardHost<C> {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.image = Arc::clone(&changed.image);
        self.coordinator.set_image(changed.image);
        let started = self.reconcile();
        C::notify_shards(self, &changed.delta);
        started.delay_change(self.coordinator.partitions(), changed.unfinished);
    }
}

/// Newly started shards that are still loading.
struct Started {
    keys: Vec<PartitionKey>,
    loaded: Finished,
}

impl Started {
    /// Delays the completion of a metadata change until the shards have loaded, so that clients
    /// find a working coordinator. Large shards are not waited for; they return
    /// COORDINATOR_LOAD_IN_PROGRESS.
    fn delay_change(self, partitions: &PartitionRouter, change: Unfinished) {
        if self.keys.is_empty() {
            return;
        }
        let partitions = partitions.clone();
        milena_net::spawn(async move {
            for key in self.keys {
                partitions.opened(key).await;
            }
            let _ = tokio::time::timeout(LOAD_WAIT_MAX, self.loaded.wait()).await;
            drop(change);
        });
    }
}
