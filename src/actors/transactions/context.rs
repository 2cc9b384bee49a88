//! The state that all transaction shards of an arbiter share: clock, metadata image, settings and
//! marker writer.

use std::sync::Arc;
use std::time::Duration;

use super::markers::{MarkerParts, Markers};
use crate::coordinator::quota::EntryQuota;
use crate::coordinator::shard_metadata::ShardMetadata;
use crate::deletion_hold::{Cause, DeletionHold, Permit};
use crate::partition::host::PartitionRouter;
use crate::partition::settings::SettingsSource;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_wire::model::{BrokerId, TRANSACTION_STATE, Timestamp, Uuid};

/// The configuration of the transaction coordinator.
#[derive(Clone)]
pub struct TransactionSettings {
    pub broker: BrokerId,
    /// The incarnation id with which this broker registers.
    pub incarnation: Uuid,
    /// Resolves the configuration of a topic.
    pub topics: SettingsSource,
    /// `transaction.state.log.load.buffer.size`: bytes read at once when a shard loads.
    pub load_bytes: usize,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub time_out_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval: Duration,
    /// `transactional.id.expiration.ms`.
    pub expiration: Duration,
    /// `milena.transactional.id.expiration.min.ms`.
    pub expiration_min: Duration,
    /// `request.timeout.ms`: how long a reply waits for its record to be committed.
    pub commit_timeout: Duration,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `milena.transactional.ids.max`, counted over all arbiters.
    pub quota: EntryQuota,
    /// Tells whether ids may expire by the wall clock.
    pub hold: DeletionHold,
    pub on_panic: OnPanic,
}

/// Shared by the shards of one arbiter.
pub struct TransactionContext {
    pub(super) clock: Clock,
    pub(super) partitions: PartitionRouter,
    pub(super) settings: TransactionSettings,
    pub(super) markers: Markers,
    pub(super) metadata: ShardMetadata,
}

impl TransactionContext {
    /// Returns the time by which transactional ids expire, unless that must wait.
    pub(super) fn expiry_time(&self) -> Option<Timestamp> {
        let permit = self.settings.hold.permit(Cause::IdleState, self.clock);
        permit.ok().map(Permit::time)
    }

    pub(super) fn new(settings: TransactionSettings, markers: MarkerParts) -> TransactionContext {
        TransactionContext {
            clock: markers.clock,
            partitions: markers.partitions.clone(),
            metadata: ShardMetadata::new(TRANSACTION_STATE, Arc::clone(&settings.topics)),
            settings,
            markers: Markers::new(markers),
        }
    }

    /// Returns the time to store, with which nothing expires early under the next coordinator.
    pub(super) fn wall(&self) -> Timestamp {
        self.settings.hold.majority_time().stamp(self.clock)
    }
}
