//! Implements [`Topics`] for the metadata image.

use std::cell::RefCell;
use std::ops::Bound;
use std::sync::Arc;

use super::watchers::Watchers;
use milena_coordination::topics::{TopicMetadata, Topics};
use milena_metadata::{Image, PartitionImage, TopicImage};
use milena_wire::model::TopicId;
use milena_wire::model::deleted_topics::alias;

/// The topics of the current metadata image.
pub(super) struct ImageTopics<'a> {
    pub(super) image: Arc<Image>,
    pub(super) watchers: &'a RefCell<Watchers>,
}

impl ImageTopics<'_> {
    fn facts(&self, topic: &TopicImage) -> TopicMetadata {
        let any_rack = self
            .image
            .brokers
            .values()
            .any(|broker| broker.rack.is_some());
        let racks = if any_rack {
            topic.partitions.iter().map(|p| self.racks(p)).collect()
        } else {
            Vec::new()
        };
        TopicMetadata {
            id: topic.id,
            name: Arc::clone(&topic.name),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            racks,
        }
    }

    /// Returns the distinct racks of a partition's replicas, sorted.
    fn racks(&self, partition: &PartitionImage) -> Vec<Arc<str>> {
        let mut racks: Vec<Arc<str>> = partition
            .replicas
            .iter()
            .filter_map(|id| self.image.brokers.get(id)?.rack.as_deref())
            .map(Arc::from)
            .collect();
        racks.sort_unstable();
        racks.dedup();
        racks
    }
}

impl Topics for ImageTopics<'_> {
    fn by_name(&self, name: &str) -> Option<TopicMetadata> {
        self.image.topic(name).map(|topic| self.facts(topic))
    }

    fn by_id(&self, id: &TopicId) -> Option<TopicMetadata> {
        self.image.topic_by_id(id).map(|topic| self.facts(topic))
    }

    fn state_name(&self, id: &TopicId) -> Option<Arc<str>> {
        match self.image.topic_by_id(id) {
            Some(topic) => Some(Arc::clone(&topic.name)),
            None => self.image.deleted.get(id).map(|_| alias(*id).into()),
        }
    }

    fn last_deleted_as(&self, name: &str) -> Option<TopicId> {
        self.image.deleted.last_deleted_as(name)
    }

    fn for_each_name(&self, visit: &mut dyn FnMut(&Arc<str>)) {
        self.image.topic_ids.keys().for_each(visit);
    }

    fn for_each_name_with(&self, prefix: &str, visit: &mut dyn FnMut(&Arc<str>)) {
        self.image
            .topic_ids
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .map(|(name, _)| name)
            .take_while(|name| name.starts_with(prefix))
            .for_each(visit);
    }

    fn known_matches(&self, expression: &str) -> Option<Vec<Arc<str>>> {
        self.watchers.borrow().watch.matches(expression)
    }

    fn version(&self) -> i64 {
        i64::try_from(self.image.version).unwrap_or(i64::MAX)
    }
}
