//! What all shards of an arbiter share: the time, the cluster's metadata, settings, and who writes
//! markers.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use super::markers::{MarkerParts, Markers};
use crate::coordinator::places::Places;
use crate::partition::host::PartitionRouter;
use crate::partition::settings::SettingsSource;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::OnPanic;
use milena_metadata::Image;
use milena_wire::model::{BrokerId, TRANSACTION_STATE, Uuid};

/// How the coordinator writes and reads `__transaction_state`, and what it may take.
#[derive(Clone)]
pub struct TransactionSettings {
    /// This broker.
    pub broker: BrokerId,
    /// This run of it, as it registers.
    pub incarnation: Uuid,
    /// The settings of a topic.
    pub topics: SettingsSource,
    /// `transaction.state.log.load.buffer.size`: bytes read at once when a shard loads.
    pub load_bytes: usize,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub time_out_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval: Duration,
    /// `transactional.id.expiration.ms`.
    pub expiration: Duration,
    /// `request.timeout.ms`: how long who asked waits for a commit.
    pub commit_timeout: Duration,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: usize,
    /// `milena.transactional.ids.max`, counted over all arbiters.
    pub places: Places,
    /// What to do when an actor panics.
    pub on_panic: OnPanic,
}

/// See the module. Lives on one arbiter.
pub(super) struct TransactionContext {
    pub(super) clock: Clock,
    pub(super) partitions: PartitionRouter,
    pub(super) settings: TransactionSettings,
    pub(super) markers: Markers,
    image: RefCell<Arc<Image>>,
    /// `max.message.bytes` and `min.insync.replicas` of the topic, once somebody asks.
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

    /// The metadata changed.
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

    /// Whether what is stored now can be committed: enough replicas of the partition are in sync.
    pub(super) fn has_enough_replicas(&self, partition: i32) -> bool {
        let image = self.image.borrow();
        let topic = image.topic(TRANSACTION_STATE);
        let known = topic.and_then(|topic| topic.partition(partition));
        let required = self.limits().1;
        known.is_some_and(|known| known.isr.len() >= required.min(known.replicas.len()))
    }
}
