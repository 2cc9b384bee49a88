//! The state that all transaction shards of an arbiter share: clock, metadata image, settings and
//! marker writer.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use super::markers::{MarkerParts, Markers};
use crate::coordinator::quota::EntryQuota;
use crate::partition::host::PartitionRouter;
use crate::partition::settings::SettingsSource;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_metadata::Image;
use milena_wire::model::{BrokerId, TRANSACTION_STATE, Uuid};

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
    /// `request.timeout.ms`: how long a reply waits for its record to be committed.
    pub commit_timeout: Duration,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `milena.transactional.ids.max`, counted over all arbiters.
    pub quota: EntryQuota,
    pub on_panic: OnPanic,
}

/// Shared by the shards of one arbiter.
pub(super) struct TransactionContext {
    pub(super) clock: Clock,
    pub(super) partitions: PartitionRouter,
    pub(super) settings: TransactionSettings,
    pub(super) markers: Markers,
    image: RefCell<Arc<Image>>,
    /// Caches the topic's `max.message.bytes` and `min.insync.replicas` for the current image.
    limits: Cell<Option<(usize, usize)>>,
}

impl TransactionContext {
    pub(super) fn new(settings: TransactionSettings, markers: MarkerParts) -> TransactionContext {
        TransactionContext {
            clock: markers.clock,
            partitions: markers.partitions.clone(),
            settings,
            markers: Markers::new(markers),
            image: RefCell::default(),
            limits: Cell::default(),
        }
    }

    pub(super) fn set_image(&self, image: Arc<Image>) {
        self.markers.set_image(&image);
        self.limits.set(None);
        self.image.replace(image);
    }

    fn limits(&self) -> (usize, usize) {
        self.limits.get().unwrap_or_else(|| {
            let settings = (self.settings.topics)(&self.image.borrow(), TRANSACTION_STATE);
            let limit = |value| usize::try_from(value).unwrap_or(0);
            let bytes_max = limit(settings.max_message_bytes);
            let limits = (bytes_max, limit(settings.min_insync_replicas));
            self.limits.set(Some(limits));
            limits
        })
    }

    pub(super) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    /// `max.message.bytes` of the topic.
    pub(super) fn bytes_max(&self) -> usize {
        self.limits().0
    }

    /// Whether the partition's ISR is large enough for an append to be committed.
    pub(super) fn has_enough_replicas(&self, partition: i32) -> bool {
        let required = self.limits().1;
        self.image
            .borrow()
            .topic(TRANSACTION_STATE)
            .and_then(|topic| topic.partition(partition))
            .is_some_and(|known| known.isr.len() >= required.min(known.replicas.len()))
    }
}
