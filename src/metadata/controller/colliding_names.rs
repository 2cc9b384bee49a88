//! An index of topic names that contain `.` or `_`. Names that differ only in these characters
//! collide in metric names.
//!
//! It is kept beside the planned image, so that creating a topic does not scan all topics.
//! Invariant: it holds exactly the image's names that contain one of the two characters.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::{collision_key, has_collision_characters};

/// Topic names by collision key, in which `.` and `_` are the same character.
#[derive(Debug, Default)]
pub(super) struct CollidingNames {
    by_key: HashMap<String, BTreeSet<Arc<str>>>,
}

impl CollidingNames {
    pub(super) fn of(image: &Image) -> CollidingNames {
        let mut names = CollidingNames::default();
        image.topic_ids.keys().for_each(|name| names.add(name));
        names
    }

    /// Returns an existing name that collides with `name`.
    pub(super) fn find(&self, name: &str) -> Option<&Arc<str>> {
        if !has_collision_characters(name) {
            return None;
        }
        self.by_key.get(&collision_key(name))?.first()
    }

    /// Updates the index for a record that is about to be replayed into `image`.
    pub(super) fn note(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { name, .. } => self.add(&name.as_str().into()),
            MetadataRecord::RemoveTopic { id } => {
                if let Some(topic) = image.topic_by_id(id) {
                    self.remove(&topic.name);
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, name: &Arc<str>) {
        if has_collision_characters(name) {
            self.by_key
                .entry(collision_key(name))
                .or_default()
                .insert(Arc::clone(name));
        }
    }

    fn remove(&mut self, name: &str) {
        let key = collision_key(name);
        if let Some(names) = self.by_key.get_mut(&key) {
            names.remove(name);
            if names.is_empty() {
                self.by_key.remove(&key);
            }
        }
    }
}
