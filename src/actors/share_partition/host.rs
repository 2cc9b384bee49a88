//! The actor that owns the share-partitions of one arbiter, and the router in front of all hosts.
//!
//! A share-partition runs on the arbiter of its partition. Invariant: a host has an actor only for
//! a partition that this broker leads in the host's image, and no other broker has led it since the
//! actor started.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;

use super::actor::{NextEpoch, Reconfigure, Retire, SharePartitionActor};
use super::context::{GroupSettings, Identity, ShareContext, ShareParts};
use super::messages::{ActorStopped, ShareFailure, ShareRequest};
use crate::control_plane::MetadataChanged;
use crate::partition::host::HostIndex;
use crate::partition::lookup::find;
use crate::partition::messages::PartitionKey;
use milena_metadata::controller::share_level;
use milena_metadata::{Delta, PartitionDelta};
use milena_wire::model::share::SharePartitionKey;
use milena_wire::model::{BrokerId, LeaderEpoch, TopicPartition};

/// Starts and stops the share-partitions of one arbiter, and forwards requests to them.
pub struct ShareHost {
    context: Rc<ShareContext>,
    partitions: BTreeMap<SharePartitionKey, Hosted>,
}

struct Hosted {
    actor: Addr<SharePartitionActor>,
    leader_epoch: LeaderEpoch,
    settings: GroupSettings,
}

impl ShareHost {
    pub fn new(parts: ShareParts) -> ShareHost {
        ShareHost {
            context: Rc::new(ShareContext::new(parts)),
            partitions: BTreeMap::new(),
        }
    }

    fn route(&mut self, key: SharePartitionKey, request: ShareRequest, ctx: &Context<Self>) {
        if let Some(hosted) = self.partitions.get(&key)
            && hosted.actor.connected()
        {
            return hosted.actor.do_send(request);
        }
        let Some(identity) = led_partition(&self.context, &key) else {
            return request.fail(ShareFailure::NotLeader);
        };
        match request {
            // A new actor loads the current state, so it has nothing to verify.
            ShareRequest::Attach => drop(self.start_actor(identity, ctx)),
            ShareRequest::Probe(_) | ShareRequest::Fetch(_) => {
                self.start_actor(identity, ctx).do_send(request);
            }
            ShareRequest::Acknowledge(_) | ShareRequest::Release(_) => {
                request.fail(ShareFailure::NotLoaded);
            }
        }
    }

    fn start_actor(
        &mut self,
        identity: Identity,
        ctx: &Context<Self>,
    ) -> Addr<SharePartitionActor> {
        let key = identity.key.clone();
        let leader_epoch = identity.leader_epoch.get();
        let settings = self.context.settings(&identity);
        let context = Rc::clone(&self.context);
        let host = ctx.address().downgrade().recipient();
        let actor = SharePartitionActor::new(identity, settings, context, host).start();
        let hosted = Hosted {
            actor: actor.clone(),
            leader_epoch,
            settings,
        };
        self.partitions.insert(key, hosted);
        actor
    }
}

/// Returns the identity of a share-partition if this broker may serve it.
fn led_partition(context: &ShareContext, key: &SharePartitionKey) -> Option<Identity> {
    let image = context.image();
    let (topic, partition) = find(&image, &(key.topic_id, key.partition))?;
    (partition.leader == context.parts.broker && share_level(&image) > 0).then(|| Identity {
        key: key.clone(),
        name: TopicPartition::new(Arc::clone(&topic.name), key.partition),
        leader_epoch: Cell::new(partition.leader_epoch),
    })
}

/// Whether the broker may have taken over a partition from another one.
fn is_elected(delta: &Delta, broker: BrokerId) -> bool {
    let has_new_epoch = |change: &PartitionDelta| {
        let before = change.before.as_ref().map(|before| before.leader_epoch);
        change
            .after()
            .is_some_and(|after| after.leader == broker && Some(after.leader_epoch) != before)
    };
    // A snapshot can contain topics that have had other leaders.
    let mut created = delta
        .topics_created
        .iter()
        .flat_map(|topic| &topic.partitions);
    created.any(|partition| partition.leader == broker && partition.leader_epoch.0 > 0)
        || delta.partitions_changed.iter().any(has_new_epoch)
}

impl Actor for ShareHost {
    type Context = Context<Self>;

    fn stopped(&mut self, _: &mut Context<Self>) {
        // Their timers would keep the actors alive.
        for hosted in self.partitions.values() {
            hosted.actor.do_send(Retire);
        }
    }
}

impl Handler<MetadataChanged> for ShareHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        let context = &self.context;
        let has_new_settings = !changed.delta.configs_changed.is_empty()
            || share_level(&changed.image) != share_level(&context.image());
        context.set_image(Arc::clone(&changed.image));
        if is_elected(&changed.delta, context.parts.broker) {
            context.elected_at.set(context.parts.clock.now());
        }
        self.partitions.retain(|key, hosted| {
            let identity = led_partition(context, key);
            match identity
                .as_ref()
                .map(|identity| identity.leader_epoch.get())
            {
                Some(epoch) if epoch == hosted.leader_epoch => {}
                // After a larger step, another broker may have led the partition in between.
                Some(epoch) if epoch.0.checked_sub(1) == Some(hosted.leader_epoch.0) => {
                    hosted.leader_epoch = epoch;
                    hosted.actor.do_send(NextEpoch(epoch));
                }
                _ => {
                    hosted.actor.do_send(Retire);
                    return false;
                }
            }
            let settings = identity
                .filter(|_| has_new_settings)
                .map(|identity| context.settings(&identity));
            if let Some(settings) = settings.filter(|settings| *settings != hosted.settings) {
                hosted.settings = settings;
                hosted.actor.do_send(Reconfigure(settings));
            }
            true
        });
    }
}

/// Requests of one group for the partitions of one host.
#[derive(Message)]
#[rtype(result = "()")]
struct ToSharePartitions {
    group: Arc<str>,
    requests: Vec<(PartitionKey, ShareRequest)>,
}

impl Handler<ToSharePartitions> for ShareHost {
    type Result = ();

    fn handle(&mut self, message: ToSharePartitions, ctx: &mut Context<Self>) {
        for ((topic_id, partition), request) in message.requests {
            let key = SharePartitionKey {
                group: Arc::clone(&message.group),
                topic_id,
                partition,
            };
            self.route(key, request, ctx);
        }
    }
}

impl Handler<ActorStopped> for ShareHost {
    type Result = ();

    fn handle(&mut self, ActorStopped { key, pending }: ActorStopped, ctx: &mut Context<Self>) {
        let hosted = self.partitions.get(&key);
        if hosted.is_some_and(|hosted| !hosted.actor.connected()) {
            self.partitions.remove(&key);
        }
        for request in pending {
            self.route(key.clone(), request, ctx);
        }
    }
}

/// Splits requests by host and sends each host its part. Without hosts, it drops all requests.
#[derive(Clone, Default)]
pub struct ShareRouter {
    hosts: Arc<[Addr<ShareHost>]>,
}

impl ShareRouter {
    /// Creates a router over `hosts`, which are in the order of the partition hosts.
    pub fn new(hosts: Vec<Addr<ShareHost>>) -> ShareRouter {
        ShareRouter {
            hosts: hosts.into(),
        }
    }

    /// Sends requests of a group with one message per host. Order is preserved per partition.
    pub fn send(
        &self,
        group: &Arc<str>,
        requests: impl IntoIterator<Item = (PartitionKey, ShareRequest)>,
    ) {
        let mut parts: Vec<Vec<_>> = self.hosts.iter().map(|_| Vec::new()).collect();
        for (key, request) in requests {
            if let Some(part) = parts.get_mut(HostIndex::owner(&key, self.hosts.len())) {
                part.push((key, request));
            }
        }
        for (host, requests) in self.hosts.iter().zip(parts) {
            if !requests.is_empty() {
                let group = Arc::clone(group);
                host.do_send(ToSharePartitions { group, requests });
            }
        }
    }
}
