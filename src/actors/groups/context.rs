//! What all shards and groups of an arbiter share: the time, the cluster's metadata, settings, and
//! the limit on how many groups a broker holds.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;

use super::topics::ImageTopics;
pub(super) use crate::coordinator::places::Place as GroupPlace;
pub use crate::coordinator::places::Places as GroupQuota;
use crate::partition::host::PartitionRouter;
use crate::partition::settings::SettingsSource;
use crate::partition::verifying::Verify;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_coordination::Now;
use milena_coordination::config::GroupConfig;
use milena_metadata::Image;
use milena_telemetry::metrics::Metrics;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, Uuid};
use milena_wire::record::Codec;

/// In which so many warnings about groups are written, and no more.
const WARNINGS_INTERVAL: Duration = Duration::from_secs(60);

/// Answers the configuration of a group under an image. `broker.rs` makes one.
pub type GroupSettingsSource = Arc<dyn Fn(&Image, &str) -> Arc<GroupConfig> + Send + Sync>;

/// How the coordinator writes and reads `__consumer_offsets`, and what it may take.
#[derive(Clone)]
pub struct CoordinatorSettings {
    /// This broker.
    pub broker: BrokerId,
    /// This run of it, as it registers.
    pub incarnation: Uuid,
    /// The configuration of a group.
    pub groups: GroupSettingsSource,
    /// The settings of a topic.
    pub topics: SettingsSource,
    /// `offsets.topic.compression.codec`.
    pub codec: Codec,
    /// `offsets.commit.timeout.ms`: how long what is stored may wait for its commit.
    pub commit_timeout: Duration,
    /// `offsets.load.buffer.size`: bytes read at once when a shard loads.
    pub load_bytes: usize,
    /// `offsets.retention.check.interval.ms`.
    pub expiry_interval: Duration,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `milena.groups.max`, counted over all arbiters.
    pub quota: GroupQuota,
    /// Asks the coordinators of transactions, if they are to be asked.
    pub verifier: Option<Recipient<Verify>>,
    /// What to do when an actor panics.
    pub on_panic: OnPanic,
    /// Where records that cannot be read are counted.
    pub metrics: Metrics,
}

/// See the module. Lives on one arbiter.
pub(super) struct GroupContext {
    pub(super) clock: Clock,
    pub(super) partitions: PartitionRouter,
    pub(super) settings: CoordinatorSettings,
    /// Of what members can bring about as often as they like.
    pub(super) warnings: RateLimitedWarnings,
    image: RefCell<Arc<Image>>,
}

impl GroupContext {
    pub(super) fn new(
        clock: Clock,
        partitions: PartitionRouter,
        settings: CoordinatorSettings,
    ) -> GroupContext {
        GroupContext {
            clock,
            partitions,
            settings,
            warnings: RateLimitedWarnings::new("milena::actors::groups", WARNINGS_INTERVAL),
            image: RefCell::default(),
        }
    }

    /// The metadata changed.
    pub(super) fn set_image(&self, image: Arc<Image>) {
        self.image.replace(image);
    }

    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    pub(super) fn topics(&self) -> ImageTopics {
        ImageTopics(self.image())
    }

    pub(super) fn now(&self) -> Now {
        Now {
            moment: self.clock.now(),
            wall: self.clock.wall(),
        }
    }

    /// The configuration of a group as it is now.
    pub(super) fn group_config(&self, group: &str) -> Arc<GroupConfig> {
        (self.settings.groups)(&self.image.borrow(), group)
    }
}
