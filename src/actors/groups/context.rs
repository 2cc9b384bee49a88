//! The state that all group shards and groups of an arbiter share: clock, metadata image, settings
//! and the group limit.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;

use super::memory::GroupMemory;
use super::topics::ImageTopics;
use super::watchers::Watchers;
pub use crate::coordinator::quota::EntryQuota as GroupQuota;
use crate::deletion_hold::{Cause, DeletionHold, Permit, Wait};
use crate::partition::host::PartitionRouter;
use crate::partition::settings::SettingsSource;
use crate::partition::txn_verification::Verify;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use crate::share_state::ShareStateClient;
use milena_coordination::Now;
use milena_coordination::config::GroupConfig;
use milena_metadata::Image;
use milena_telemetry::metrics::Metrics;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, Uuid};
use milena_wire::record::Codec;

/// The rate-limit window for warnings about groups.
const WARNINGS_INTERVAL: Duration = Duration::from_secs(60);
/// Compiled regexes may take this fraction of the memory for groups, in addition to it.
const REGEX_MEMORY_DIVISOR: usize = 4;

/// Resolves the configuration of a group for a metadata image.
pub type GroupSettingsSource = Arc<dyn Fn(&Image, &str) -> Arc<GroupConfig> + Send + Sync>;

/// The configuration of the group coordinator.
#[derive(Clone)]
pub struct CoordinatorSettings {
    pub broker: BrokerId,
    /// The incarnation id with which this broker registers.
    pub incarnation: Uuid,
    pub groups: GroupSettingsSource,
    /// Resolves the configuration of a topic.
    pub topics: SettingsSource,
    /// `offsets.topic.compression.codec`.
    pub codec: Codec,
    /// `offsets.commit.timeout.ms`: how long a reply waits for its records to be committed.
    pub commit_timeout: Duration,
    /// `offsets.load.buffer.size`: bytes read at once when a shard loads.
    pub load_bytes: usize,
    /// `offsets.retention.check.interval.ms`.
    pub expiry_interval: Duration,
    /// No offsets expire while it is held.
    pub hold: DeletionHold,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `milena.groups.max`, counted over all arbiters.
    pub quota: GroupQuota,
    /// `milena.group.state.bytes.max`, counted over all arbiters.
    pub memory: GroupMemory,
    /// Verifies transactional offset commits. `None` disables verification.
    pub verifier: Option<Recipient<Verify>>,
    /// Initializes and deletes the delivery state of share groups.
    pub share_state: ShareStateClient,
    pub on_panic: OnPanic,
    /// Counts the records that could not be decoded.
    pub metrics: Metrics,
}

/// Shared by the shards and groups of one arbiter.
pub struct GroupContext {
    pub(super) clock: Clock,
    pub(super) partitions: PartitionRouter,
    pub(super) settings: CoordinatorSettings,
    /// Rate-limits the warnings that clients can trigger at will.
    pub(super) warnings: RateLimitedWarnings,
    pub(super) image: RefCell<Arc<Image>>,
    pub(super) watchers: Rc<RefCell<Watchers>>,
}

impl GroupContext {
    /// Decides whether offsets may expire now.
    pub(super) fn expiry_permit(&self) -> Result<Permit, Wait> {
        self.settings.hold.permit(Cause::GroupOffsets, self.clock)
    }

    pub(super) fn new(
        clock: Clock,
        partitions: PartitionRouter,
        settings: CoordinatorSettings,
        arbiters: usize,
    ) -> GroupContext {
        let regex_bytes_max = settings.memory.bytes_max() / REGEX_MEMORY_DIVISOR / arbiters;
        GroupContext {
            watchers: Rc::new(RefCell::new(Watchers::new(regex_bytes_max))),
            clock,
            partitions,
            settings,
            warnings: RateLimitedWarnings::new("milena::actors::groups", WARNINGS_INTERVAL),
            image: RefCell::default(),
        }
    }

    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    pub(super) fn topics(&self) -> ImageTopics<'_> {
        ImageTopics {
            image: self.image(),
            watchers: &self.watchers,
        }
    }

    pub(super) fn now(&self) -> Now {
        Now {
            moment: self.clock.now(),
            wall: self.settings.hold.majority_time().stamp(self.clock),
        }
    }

    /// Returns the current configuration of a group.
    pub(super) fn group_config(&self, group: &str) -> Arc<GroupConfig> {
        (self.settings.groups)(&self.image.borrow(), group)
    }
}
