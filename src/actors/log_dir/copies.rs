//! The copies that a broker keeps of its replicas of deleted topics.
//!
//! `closing` makes them, the loader takes them back when their topic is restored, `keeper` removes
//! them, and `listing` describes them. Invariants: a replica has at most one copy, and whoever
//! removes it from the registry owns its directory. A restored replica is not opened while its copy
//! may still be in the making.

pub(crate) mod closing;
pub mod keeper;
mod listing;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::log::device::lock;
use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_replication::PartitionKey;
use milena_wire::model::{DirectoryId, TopicId};

/// The registry of the copies in all log directories.
#[derive(Default)]
pub struct RetainedCopies {
    registry: Mutex<Registry>,
    /// Notified when a copy may have become obsolete.
    changed: Notify,
}

#[derive(Default)]
struct Registry {
    directories: BTreeMap<PartitionKey, DirectoryId>,
    /// The topics whose copies are being made. `None` stands for topics that are not known yet.
    making: BTreeMap<Option<TopicId>, Making>,
}

#[derive(Default)]
struct Making {
    guards: usize,
    awaited: Vec<Unfinished>,
}

/// Shows that copies of a topic are being made, until it is dropped.
pub(crate) struct MakingGuard {
    copies: Arc<RetainedCopies>,
    topic: Option<TopicId>,
}

impl Drop for MakingGuard {
    fn drop(&mut self) {
        let making = &mut lock(&self.copies.registry).making;
        if let Some(topic) = making.get_mut(&self.topic) {
            topic.guards -= 1;
            if topic.guards == 0 {
                making.remove(&self.topic);
                self.copies.changed.notify_one();
            }
        }
    }
}

impl RetainedCopies {
    /// Registers the copies that were found at startup.
    pub fn extend(&self, copies: Vec<(PartitionKey, DirectoryId)>) {
        lock(&self.registry).directories.extend(copies);
    }

    pub(crate) fn insert(&self, key: PartitionKey, directory: DirectoryId) {
        lock(&self.registry).directories.insert(key, directory);
    }

    pub(crate) fn directory_of(&self, key: PartitionKey) -> Option<DirectoryId> {
        lock(&self.registry).directories.get(&key).copied()
    }

    /// Unregisters a copy, and returns whether it was still there.
    pub(crate) fn take(&self, key: PartitionKey) -> bool {
        lock(&self.registry).directories.remove(&key).is_some()
    }

    /// Like [`Self::take`], unless a newer deletion of the topic is in progress.
    fn take_settled(&self, key: PartitionKey) -> bool {
        let mut registry = lock(&self.registry);
        !registry.making.contains_key(&Some(key.0)) && registry.directories.remove(&key).is_some()
    }

    /// Returns the copies of the topics for which none is being made.
    fn settled(&self) -> Vec<(PartitionKey, DirectoryId)> {
        let Registry {
            directories,
            making,
        } = &*lock(&self.registry);
        let all = directories
            .iter()
            .map(|(key, directory)| (*key, *directory));
        all.filter(|((id, _), _)| !making.contains_key(&Some(*id)))
            .collect()
    }

    pub(crate) fn begin_making(self: &Arc<Self>, topic: Option<TopicId>) -> MakingGuard {
        lock(&self.registry).making.entry(topic).or_default().guards += 1;
        MakingGuard {
            copies: Arc::clone(self),
            topic,
        }
    }

    /// Returns the end of work that may add a copy of this topic, if there is any.
    pub(crate) fn making(&self, topic: TopicId) -> Option<Finished> {
        let making = &mut lock(&self.registry).making;
        let key = Some(topic).filter(|id| making.contains_key(&Some(*id)));
        let work = making.get_mut(&key)?;
        let (awaited, finished) = unfinished();
        work.awaited.push(awaited);
        Some(finished)
    }
}
