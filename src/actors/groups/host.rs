//! The host of the group shards of one arbiter, and the metadata changes that it passes to them.

use std::rc::Rc;
use std::sync::Arc;

use super::context::{CoordinatorSettings, GroupContext};
use super::router::GroupRouter;
use super::shard::{ConfigsChanged, GroupShardActor};
use crate::coordinator::host::{Coordinator, ShardArgs, ShardHost};
use crate::partition::host::{HostIndex, PartitionRouter};
use crate::runtime::clock::Clock;
use milena_coordination::topic_watch::TopicChange;
use milena_metadata::{Delta, Image, ResourceKind, TopicImage};
use milena_wire::model::deleted_topics::alias;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, Uuid};

/// The host of the group coordinator.
pub type GroupHost = ShardHost<GroupContext>;

impl GroupHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        host_index: HostIndex,
        clock: Clock,
        partitions: PartitionRouter,
        settings: CoordinatorSettings,
        router: GroupRouter,
    ) -> GroupHost {
        ShardHost::of(
            GroupContext::new(clock, partitions, settings, host_index.count),
            host_index,
            router,
        )
    }
}

impl Coordinator for GroupContext {
    type Shard = GroupShardActor;

    const TOPIC: &str = CONSUMER_OFFSETS;

    fn broker(&self) -> (BrokerId, Uuid) {
        (self.settings.broker, self.settings.incarnation)
    }

    fn partitions(&self) -> &PartitionRouter {
        &self.partitions
    }

    fn new_shard(self: Rc<Self>, args: ShardArgs) -> GroupShardActor {
        GroupShardActor::new(args, self)
    }

    fn set_image(&self, image: Arc<Image>) {
        self.image.replace(image);
    }

    fn notify_shards(host: &GroupHost, delta: &Delta) {
        if let Some(changed) = topics_changed(delta) {
            host.coordinator().watchers.borrow_mut().notify(changed);
        }
        if let Some(groups) = configs_changed(delta) {
            let broker = delta
                .configs_changed
                .iter()
                .any(|resource| resource.kind == ResourceKind::Broker);
            host.broadcast(|| ConfigsChanged {
                groups: Arc::clone(&groups),
                broker,
            });
        }
    }
}

/// Returns the topics that were created, expanded or deleted, if there are any. The alias of a
/// topic counts as deleted when the topic is restored or purged.
fn topics_changed(delta: &Delta) -> Option<TopicChange> {
    let name = |topic: &Arc<TopicImage>| Arc::clone(&topic.name);
    let added = delta
        .partitions_changed
        .iter()
        .filter(|it| it.before.is_none());
    let aliases = delta.topics_released.iter().map(|id| alias(*id).into());
    let mut change = TopicChange {
        created: delta.topics_created.iter().map(name).collect(),
        expanded: added.map(|it| name(&it.topic)).collect(),
        deleted: delta
            .topics_deleted
            .iter()
            .map(name)
            .chain(aliases)
            .collect(),
    };
    change.expanded.dedup();
    change.names().next()?;
    Some(change)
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
