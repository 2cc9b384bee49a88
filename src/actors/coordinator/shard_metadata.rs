//! The metadata image that the shards of one arbiter see, and the limits of their internal topic.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use crate::partition::settings::SettingsSource;
use milena_metadata::Image;

#[derive(Clone, Copy)]
struct Limits {
    bytes_max: usize,
    min_isr: usize,
}

/// The latest image that was delivered to a coordinator's host.
pub(crate) struct ShardMetadata {
    topic: &'static str,
    settings: SettingsSource,
    image: RefCell<Arc<Image>>,
    /// Resolved on first use for each image.
    limits: Cell<Option<Limits>>,
}

impl ShardMetadata {
    pub(crate) fn new(topic: &'static str, settings: SettingsSource) -> ShardMetadata {
        ShardMetadata {
            topic,
            settings,
            image: RefCell::default(),
            limits: Cell::default(),
        }
    }

    pub(crate) fn set_image(&self, image: Arc<Image>) {
        self.limits.set(None);
        self.image.replace(image);
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn limits(&self) -> Limits {
        self.limits.get().unwrap_or_else(|| {
            let settings = (self.settings)(&self.image.borrow(), self.topic);
            let limit = |value| usize::try_from(value).unwrap_or(0);
            let limits = Limits {
                bytes_max: limit(settings.max_message_bytes),
                min_isr: limit(settings.min_insync_replicas),
            };
            self.limits.set(Some(limits));
            limits
        })
    }

    /// `max.message.bytes` of the topic.
    pub(crate) fn bytes_max(&self) -> usize {
        self.limits().bytes_max
    }

    /// Whether the partition's ISR is large enough for an append to be committed.
    pub(crate) fn has_enough_replicas(&self, partition: i32) -> bool {
        let required = self.limits().min_isr;
        self.image
            .borrow()
            .topic(self.topic)
            .and_then(|topic| topic.partition(partition))
            .is_some_and(|known| known.isr.len() >= known.required_isr(required))
    }
}
