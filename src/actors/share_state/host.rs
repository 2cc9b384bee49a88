//! The host actor that manages the share coordinator's shards of one arbiter.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::ShareStateRouter;
use super::shard::{PartitionsChanged, ShardContext, ShareStateShard, TopicsDeleted};
use crate::coordinator::log_replay::ReplayLimits;
use crate::coordinator::peers::{PeerSettings, Peers};
use crate::coordinator::shard_metadata::ShardMetadata;
use crate::coordinator::shards::{RESTART_CHECK_INTERVAL, Shards, Started};
use crate::partition::host::{PartitionRouter, Share};
use crate::partition::settings::SettingsSource;
use crate::quorum::metadata::MetadataChanged;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_metadata::Image;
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
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `milena.share.state.prune.interval.ms`.
    pub prune_interval: Duration,
    pub metrics: ShareStateMetrics,
    pub on_panic: OnPanic,
}

/// Applies metadata changes to the shards of one arbiter, and restarts shards that panic.
pub struct ShareStateHost {
    context: Rc<ShardContext>,
    shards: Shards<ShareStateShard>,
}

impl ShareStateHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        share: Share,
        clock: Clock,
        partitions: PartitionRouter,
        settings: ShareStateSettings,
        router: ShareStateRouter,
    ) -> ShareStateHost {
        let broker = (settings.broker, settings.incarnation);
        let client_id = format!("share-coordinator-{}", settings.broker);
        let context = ShardContext {
            broker: settings.broker,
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
            write_timeout: settings.write_timeout,
            prune_interval: settings.prune_interval,
            metrics: settings.metrics,
            on_panic: settings.on_panic,
        };
        ShareStateHost {
            context: Rc::new(context),
            shards: Shards::new(share, SHARE_GROUP_STATE, broker, router),
        }
    }

    fn reconcile(&mut self, image: &Image) -> Started {
        self.shards.reconcile(image, |args| {
            ShareStateShard::new(args, Rc::clone(&self.context)).start()
        })
    }
}

impl Actor for ShareStateHost {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(RESTART_CHECK_INTERVAL, |host, _| {
            if host.shards.has_stopped_shard() {
                host.reconcile(&host.context.metadata.image());
            }
        });
    }
}

impl Handler<MetadataChanged> for ShareStateHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.context.metadata.set_image(Arc::clone(&changed.image));
        let started = self.reconcile(&changed.image);
        if !changed.delta.topics_deleted.is_empty() {
            self.shards.broadcast(|| TopicsDeleted);
        }
        if !changed.delta.partitions_changed.is_empty() {
            self.shards.broadcast(|| PartitionsChanged);
        }
        self.context.leaders.retain_registered(&changed.image);
        started.delay_change(&self.context.partitions, changed.unfinished);
    }
}
