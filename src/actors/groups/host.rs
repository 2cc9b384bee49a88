//! The host actor that manages the group shards of one arbiter.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;

use super::context::{CoordinatorSettings, GroupContext};
use super::messages::TopicsChanged;
use super::router::GroupRouter;
use super::shard::{ConfigsChanged, GroupShardActor};
use crate::coordinator::shards::{RESTART_CHECK_INTERVAL, Shards, Started};
use crate::partition::host::{PartitionRouter, Share};
use crate::quorum::metadata::MetadataChanged;
use crate::runtime::clock::Clock;
use milena_metadata::{Delta, Image, ResourceKind};
use milena_wire::model::CONSUMER_OFFSETS;

/// Applies metadata changes to the group shards of one arbiter, and restarts shards that panic.
pub struct GroupHost {
    context: Rc<GroupContext>,
    shards: Shards<GroupShardActor>,
}

impl GroupHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        share: Share,
        clock: Clock,
        partitions: PartitionRouter,
        settings: CoordinatorSettings,
        router: GroupRouter,
    ) -> GroupHost {
        let broker = (settings.broker, settings.incarnation);
        GroupHost {
            context: Rc::new(GroupContext::new(clock, partitions, settings)),
            shards: Shards::new(share, CONSUMER_OFFSETS, broker, router),
        }
    }

    fn reconcile(&mut self, image: &Image) -> Started {
        self.shards.reconcile(image, |args| {
            GroupShardActor::new(args, Rc::clone(&self.context)).start()
        })
    }
}

/// Returns the notification for groups if topics were created, expanded or deleted.
fn topics_changed(delta: &Delta) -> Option<TopicsChanged> {
    let grew = delta.partitions_changed.iter().any(|p| p.before.is_none());
    let changed = grew || !delta.topics_created.is_empty() || !delta.topics_deleted.is_empty();
    let deleted = delta.topics_deleted.iter();
    changed.then(|| TopicsChanged(deleted.map(|topic| Arc::clone(&topic.name)).collect()))
}

/// Returns the groups whose own configuration changed, or `None` if no change affects the shards.
fn configs_changed(delta: &Delta) -> Option<Arc<[Arc<str>]>> {
    let concerns = |kind: ResourceKind, name: &str| match kind {
        ResourceKind::Group | ResourceKind::Broker => true,
        ResourceKind::Topic => name == CONSUMER_OFFSETS,
        ResourceKind::ClientMetrics => false,
    };
    let mut changed = delta
        .configs_changed
        .iter()
        .filter(|r| concerns(r.kind, &r.name))
        .peekable();
    changed.peek()?;
    let groups = changed.filter(|resource| resource.kind == ResourceKind::Group);
    Some(groups.map(|group| Arc::from(group.name.as_str())).collect())
}

impl Actor for GroupHost {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(RESTART_CHECK_INTERVAL, |host, _| {
            if host.shards.has_stopped_shard() {
                host.reconcile(&host.context.image());
            }
        });
    }
}

impl Handler<MetadataChanged> for GroupHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.context.set_image(Arc::clone(&changed.image));
        let started = self.reconcile(&changed.image);
        if let Some(changed) = topics_changed(&changed.delta) {
            self.shards.broadcast(|| changed.clone());
        }
        if let Some(groups) = configs_changed(&changed.delta) {
            let broker = changed
                .delta
                .configs_changed
                .iter()
                .any(|resource| resource.kind == ResourceKind::Broker);
            self.shards.broadcast(|| ConfigsChanged {
                groups: Arc::clone(&groups),
                broker,
            });
        }
        started.delay_change(&self.context.partitions, changed.unfinished);
    }
}
