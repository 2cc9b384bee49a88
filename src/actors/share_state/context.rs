//! The settings and connections that the share coordinator's shards of one arbiter have in common.

use std::time::Duration;

use crate::coordinator::log_replay::ReplayLimits;
use crate::coordinator::peers::{Call, Peers};
use crate::coordinator::shard_metadata::ShardMetadata;
use crate::groups::memory::GroupMemory;
use crate::partition::host::PartitionRouter;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_coordination::share_state::truncation::UpgradeEpochs;
use milena_telemetry::problems::Problems;
use milena_telemetry::share_state_metrics::ShareStateMetrics;
use milena_wire::model::{BrokerId, Uuid};
use milena_wire::protocol::messages::OffsetForLeaderEpochRequest;
use milena_wire::record::Codec;

/// Shared by the shards of one arbiter. See `ShareStateSettings`.
pub struct ShardContext {
    pub(super) broker: BrokerId,
    pub(super) incarnation: Uuid,
    pub(super) clock: Clock,
    pub(super) leaders: Peers<Call<OffsetForLeaderEpochRequest>>,
    pub(super) partitions: PartitionRouter,
    pub(super) metadata: ShardMetadata,
    pub(super) codec: Codec,
    pub(super) replay_limits: ReplayLimits,
    pub(super) updates_per_snapshot: u32,
    pub(super) group_memory: GroupMemory,
    pub(super) shards: usize,
    pub(super) problems: Problems,
    pub(super) upgrade_epochs: UpgradeEpochs,
    pub(super) write_timeout: Duration,
    pub(super) prune_interval: Duration,
    pub(super) metrics: ShareStateMetrics,
    pub(super) on_panic: OnPanic,
}

impl ShardContext {
    /// Returns the memory for the deleted states of one shard.
    pub(super) fn deleted_bytes_max(&self) -> usize {
        self.group_memory.level().setting / self.shards.max(1)
    }
}
