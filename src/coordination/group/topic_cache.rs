//! A per-group cache of topic metadata.
//!
//! It is cleared when the version of [`Topics`] changes. It saves the many heartbeats of one
//! rebalance from repeating the same lookups.

use std::collections::HashMap;
use std::sync::Arc;

use crate::topics::{TopicMetadata, Topics};
use milena_wire::model::TopicId;

/// The cached metadata of a topic.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CachedTopic {
    pub(super) id: TopicId,
    pub(super) name: Arc<str>,
    pub(super) partitions: i32,
    /// A hash of the id, name, partition count and racks.
    hash: u64,
}

/// Caches lookups by name and by id, including misses.
#[derive(Debug, Default)]
pub(super) struct TopicCache {
    version: Option<i64>,
    by_name: HashMap<Arc<str>, Option<Arc<CachedTopic>>>,
    by_id: HashMap<TopicId, Option<Arc<CachedTopic>>>,
}

impl TopicCache {
    /// Clears the cache if the metadata has changed.
    pub(super) fn refresh(&mut self, topics: &dyn Topics) {
        let version = Some(topics.version());
        if self.version != version {
            *self = TopicCache {
                version,
                ..TopicCache::default()
            };
        }
    }

    pub(super) fn by_name(
        &mut self,
        topics: &dyn Topics,
        name: &Arc<str>,
    ) -> Option<Arc<CachedTopic>> {
        if let Some(known) = self.by_name.get(name) {
            return known.clone();
        }
        let known = topics.by_name(name).map(|facts| self.learn(&facts));
        self.by_name.insert(Arc::clone(name), known.clone());
        known
    }

    pub(super) fn by_id(&mut self, topics: &dyn Topics, id: &TopicId) -> Option<Arc<CachedTopic>> {
        if let Some(known) = self.by_id.get(id) {
            return known.clone();
        }
        let known = topics.by_id(id).map(|facts| self.learn(&facts));
        self.by_id.insert(*id, known.clone());
        known
    }

    /// Hashes the named topics that exist; 0 if none does. The hash is persisted, so it must be
    /// stable across Milena versions.
    pub(super) fn hash<'a>(
        &mut self,
        topics: &dyn Topics,
        names: impl Iterator<Item = &'a Arc<str>>,
    ) -> i64 {
        let mut hash = Fnv::new();
        let mut any = false;
        for name in names {
            if let Some(known) = self.by_name(topics, name) {
                hash.write(&known.hash.to_le_bytes());
                any = true;
            }
        }
        if any { hash.0.cast_signed() } else { 0 }
    }

    fn learn(&mut self, facts: &TopicMetadata) -> Arc<CachedTopic> {
        let known = Arc::new(CachedTopic {
            id: facts.id,
            name: Arc::clone(&facts.name),
            partitions: facts.partitions,
            hash: hash_of(facts),
        });
        self.by_id.insert(facts.id, Some(Arc::clone(&known)));
        self.by_name
            .insert(Arc::clone(&facts.name), Some(Arc::clone(&known)));
        known
    }
}

fn hash_of(facts: &TopicMetadata) -> u64 {
    let mut hash = Fnv::new();
    hash.write(&facts.id.0);
    hash.write(facts.name.as_bytes());
    hash.write(&facts.partitions.to_le_bytes());
    for racks in &facts.racks {
        hash.write(&[0]);
        for rack in racks {
            hash.write(rack.as_bytes());
            hash.write(&[1]);
        }
    }
    hash.0
}

/// 64-bit FNV-1a, chosen because it is short and its output never changes.
struct Fnv(u64);

impl Fnv {
    fn new() -> Fnv {
        Fnv(0xcbf2_9ce4_8422_2325)
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}
