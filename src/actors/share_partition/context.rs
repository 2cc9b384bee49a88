//! The dependencies that the share-partitions of an arbiter have in common, and the settings of
//! their groups.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::WeakRecipient;

use crate::control_plane::ControllerRequest;
use crate::coordinator::peers::{Call, PeerSettings, Peers};
use crate::partition::host::PartitionRouter;
use crate::partition::messages::PartitionKey;
use crate::runtime::clock::Clock;
use crate::runtime::majority_time::MajorityTime;
use crate::runtime::panic_watch::OnPanic;
use crate::share_state::ShareStateClient;
use milena_coordination::share_partition::{Backoff, DeliveryConfig};
use milena_metadata::controller::share_level;
use milena_metadata::share_settings::{DEAD_LETTERS_LEVEL, is_scheduled};
use milena_metadata::{ConfigTables, EffectiveConfig, Image, TopicSettings};
use milena_settings::key;
use milena_telemetry::problems::Problems;
use milena_telemetry::share_metrics::ShareMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::share::SharePartitionKey;
use milena_wire::model::{BrokerId, LeaderEpoch, Moment, ShareOffsetReset, TopicPartition, shown};
use milena_wire::protocol::messages::ProduceRequest;
use milena_wire::record::ProduceRules;

/// The delay before a failed operation is attempted again.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// The default of `milena.share.retry.backoff.max.ms`.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Returns the validation rules for a batch that is appended now to a topic with these settings.
pub type ProduceRulesSource = Arc<dyn Fn(&TopicSettings) -> ProduceRules + Send + Sync>;

/// The inputs for a [`ShareHost`](super::ShareHost).
#[derive(Clone)]
pub struct ShareParts {
    pub broker: BrokerId,
    pub clock: Clock,
    /// Decides when scheduled records are due.
    pub time: MajorityTime,
    pub tables: ConfigTables,
    pub partitions: PartitionRouter,
    pub state: ShareStateClient,
    /// Creates dead-letter topics. It is set once the quorum has started.
    pub controller: Arc<OnceLock<WeakRecipient<ControllerRequest>>>,
    /// Reaches the leaders of dead-letter topics.
    pub peers: PeerSettings,
    pub produce_rules: ProduceRulesSource,
    pub metrics: ShareMetrics,
    pub problems: Problems,
    pub on_panic: OnPanic,
}

/// The state that the share-partitions of one host share.
pub(super) struct ShareContext {
    pub(super) parts: ShareParts,
    pub(super) peers: Peers<Call<ProduceRequest>>,
    pub(super) warnings: RateLimitedWarnings,
    /// When the broker last became the leader of a partition. A backoff that it loads began before
    /// then, or has ended.
    pub(super) elected_at: Cell<Moment>,
    image: RefCell<Arc<Image>>,
}

impl ShareContext {
    pub(super) fn new(parts: ShareParts) -> ShareContext {
        let client_id = format!("dead-letters-{}", parts.broker);
        ShareContext {
            peers: Peers::new(parts.peers.clone(), client_id),
            warnings: RateLimitedWarnings::new("milena::share", Duration::from_secs(10)),
            elected_at: Cell::new(parts.clock.now()),
            image: RefCell::default(),
            parts,
        }
    }

    /// The newest image that the host has received.
    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    pub(super) fn set_image(&self, image: Arc<Image>) {
        self.peers.retain_alive(&image);
        *self.image.borrow_mut() = image;
    }

    /// Resolves the settings of a share-partition.
    pub(super) fn settings(&self, identity: &Identity) -> GroupSettings {
        let image = self.image();
        let config = self.group_config(&image, &identity.key.group);
        let millis = |key| config.get(key).map(Duration::from_millis);
        let first = millis(key!("milena.share.retry.backoff.ms")).unwrap_or_default();
        let max =
            millis(key!("milena.share.retry.backoff.max.ms")).unwrap_or(first.max(BACKOFF_MAX));
        let dead_letter_topic: String = config.read(key!("errors.deadletterqueue.topic.name"));
        GroupSettings {
            delivery: DeliveryConfig {
                lock_duration: config.millis(key!("share.record.lock.duration.ms")),
                delivery_count_limit: config.read(key!("share.delivery.count.limit")),
                record_locks_max: config.read(key!("share.partition.max.record.locks")),
                allows_renewal: config.read(key!("share.renew.acknowledge.enable")),
                has_dead_letter_topic: !dead_letter_topic.is_empty()
                    && share_level(&image) >= DEAD_LETTERS_LEVEL,
                backoff: Backoff { first, max },
                is_scheduled: is_scheduled(&image, &identity.name.topic),
            },
            offset_reset: config.read(key!("share.auto.offset.reset")),
            committed_only: config.read::<String>(key!("share.isolation.level"))
                == "read_committed",
        }
    }

    pub(super) fn group_config<'a>(&'a self, image: &'a Image, group: &str) -> EffectiveConfig<'a> {
        EffectiveConfig::of_group(image, &self.parts.tables, self.parts.broker, group)
    }
}

/// The settings of a share group that apply at the leader of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupSettings {
    pub(super) delivery: DeliveryConfig,
    /// `share.auto.offset.reset`.
    pub(super) offset_reset: ShareOffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub(super) committed_only: bool,
}

/// A share-partition, while this broker leads it without interruption.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) key: SharePartitionKey,
    pub(super) name: TopicPartition,
    pub(super) leader_epoch: Cell<LeaderEpoch>,
}

impl Identity {
    pub(super) fn partition(&self) -> PartitionKey {
        (self.key.topic_id, self.key.partition)
    }
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in share group {}", self.name, shown(&self.key.group))
    }
}
