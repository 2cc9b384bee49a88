//! The host of the share coordinator's shards of one arbiter, and its settings.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::ShareStateRouter;
use super::context::ShardContext;
use super::shard::{PartitionsChanged, ShareStateShard, TopicsDeleted};
use crate::coordinator::host::{Coordinator, ShardArgs, ShardHost};
use crate::coordinator::log_replay::ReplayLimits;
use crate::coordinator::peers::{PeerSettings, Peers};
use crate::coordinator::shard_metadata::ShardMetadata;
use crate::groups::memory::GroupMemory;
use crate::partition::host::{HostIndex, PartitionRouter};
use crate::partition::settings::SettingsSource;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_coordination::share_state::truncation::UpgradeEpochs;
use milena_metadata::{Delta, Image};
use milena_telemetry::problems::Problems;
use milena_telemetry::share_state_metrics::ShareStateMetrics;
use milena_wire::model::{BrokerId, SHARE_GROUP_STATE, Uuid};
use milena_wire::record::Codec;

/// The configuration of the share coordinator.
#[derive(Clone)]
pub struct ShareStateSettings {
    pub broker: BrokerId,
    /// The incarnation id with which this broker registers.
    pub incarnation: Uuid,
    /// Reaches the leaders of the partitions that share groups read.
    pub peers: PeerSettings,
    /// Resolves the configuration of a topic.
    pub topics: SettingsSource,
    /// `share.coordinator.state.topic.compression.codec`.
    pub codec: Codec,
    /// `share.coordinator.load.buffer.size`.
    pub load_bytes: usize,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// Its limit also applies to the deleted states of all shards together.
    pub group_memory: GroupMemory,
    /// `share.coordinator.state.topic.num.partitions`.
    pub shards: usize,
    pub problems: Problems,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `milena.share.state.prune.interval.ms`.
    pub prune_interval: Duration,
    pub upgrade_epochs: UpgradeEpochs,
    pub metrics: ShareStateMetrics,
    pub on_panic: OnPanic,
}

/// The host of the share coordinator.
pub type ShareStateHost = ShardHost<ShardContext>;

impl ShareStateHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        host_index: HostIndex,
        clock: Clock,
        partitions: PartitionRouter,
        settings: ShareStateSettings,
        router: ShareStateRouter,
    ) -> ShareStateHost {
        let client_id = format!("share-coordinator-{}", settings.broker);
        let context = ShardContext {
            broker: settings.broker,
            incarnation: settings.incarnation,
            clock,
            leaders: Peers::new(settings.peers, client_id),
            partitions,
            metadata: ShardMetadata::new(SHARE_GROUP_STATE, settings.topics),
            codec: settings.codec,
            replay_limits: ReplayLimits {
                chunk_bytes: settings.load_bytes,
                decompressed_bytes_max: settings.decompressed_bytes_max,
            },
            updates_per_snapshot: settings.updates_per_snapshot,
            group_memory: settings.group_memory,
            shards: settings.shards,
            problems: settings.problems,
            write_timeout: settings.write_timeout,
            prune_interval: settings.prune_interval,
            upgrade_epochs: settings.upgrade_epochs,
            metrics: settings.metrics,
            on_panic: settings.on_panic,
        };
        ShardHost::of(context, host_index, router)
    }
}

impl Coordinator for ShardContext {
    type Shard = ShareStateShard;

    const TOPIC: &str = SHARE_GROUP_STATE;

    fn broker(&self) -> (BrokerId, Uuid) {
        (self.broker, self.incarnation)
    }

    fn partitions(&self) -> &PartitionRouter {
        &self.partitions
    }

    fn new_shard(self: Rc<Self>, args: ShardArgs) -> ShareStateShard {
        ShareStateShard::new(args, self)
    }

    fn set_image(&self, image: Arc<Image>) {
        self.leaders.retain_alive(&image);
        self.metadata.set_image(image);
    }

    fn notify_shards(host: &ShareStateHost, delta: &Delta) {
        if !delta.topics_deleted.is_empty() || !delta.topics_released.is_empty() {
            host.broadcast(|| TopicsDeleted);
        }
        if !delta.partitions_changed.is_empty() {
            host.broadcast(|| PartitionsChanged);
        }
    }
}
