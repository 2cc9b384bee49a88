//! Tracks which partitions of a share group have delivery state, and decides where new ones start.
//!
//! `state_work` and `admin` apply these functions to the group's [`StatePartitionsValue`].

use std::collections::BTreeSet;
use std::sync::Arc;

use super::messages::StartOffset;
use crate::topics::Topics;
use milena_wire::model::deleted_topics::parse_alias;
use milena_wire::model::{Offset, TopicId};
use milena_wire::protocol::consumer_offsets::share::{StatePartitionsValue, StateTopics};

/// Removes the topics that are finally deleted, whose state the share coordinator deletes itself. A
/// retained topic stays under its alias, to which no member subscribes.
pub(super) fn forget_deleted_topics(value: &mut StatePartitionsValue, topics: &dyn Topics) {
    for known in [&mut value.initializing, &mut value.initialized] {
        known.retain(|id, topic| {
            topics
                .state_name(id)
                .map(|name| topic.name = name)
                .is_some()
        });
    }
    value.deleting.retain(|id, _| topics.by_id(id).is_some());
}

/// Returns the topics that have delivery state, without the retained ones.
pub(super) fn live_topics(value: &StatePartitionsValue) -> StateTopics {
    let mut live = value.initialized.clone();
    live.retain(|_, topic| parse_alias(&topic.name).is_none());
    live
}

/// Returns the partitions of the subscribed topics that are not initialized.
///
/// A partition that was added to a topic which the group already used starts at offset 0, because all
/// its records are new to the group. `share.auto.offset.reset` applies to the others.
pub(super) fn missing_partitions(
    value: &StatePartitionsValue,
    subscribed: &BTreeSet<Arc<str>>,
    topics: &dyn Topics,
) -> Vec<StartOffset> {
    let mut missing = Vec::new();
    for topic in subscribed.iter().filter_map(|name| topics.by_name(name)) {
        let first_added = initial_partitions(value, &topic.id).unwrap_or(topic.partitions);
        let initialized = value.initialized.get(&topic.id);
        missing.extend(
            (0..topic.partitions)
                .filter(|index| initialized.is_none_or(|it| !it.partitions.contains(index)))
                .map(|partition| StartOffset {
                    topic: topic.id,
                    partition,
                    offset: (partition >= first_added).then_some(Offset::ZERO),
                }),
        );
    }
    missing
}

/// Returns the partitions that have delivery state, and those for which members wait.
pub(super) fn used_partitions(
    value: &StatePartitionsValue,
    subscribed: &BTreeSet<Arc<str>>,
    topics: &dyn Topics,
) -> StateTopics {
    let mut used = live_topics(value);
    for topic in subscribed.iter().filter_map(|name| topics.by_name(name)) {
        let entry = used.entry(topic.id).or_default();
        entry.name = topic.name;
        entry.partitions.extend(0..topic.partitions);
    }
    used
}

/// Returns a topic's partition count when the group first used it, or `None` if it is new to the
/// group. Earlier releases did not store the count, so it follows from the partitions that they list.
fn initial_partitions(value: &StatePartitionsValue, id: &TopicId) -> Option<i32> {
    let entries = || {
        [&value.initializing, &value.initialized]
            .into_iter()
            .filter_map(|topics| topics.get(id))
    };
    entries()
        .find_map(|topic| topic.initial_partitions)
        .or_else(|| {
            let last = entries()
                .filter_map(|topic| topic.partitions.last())
                .max()?;
            Some(last.saturating_add(1))
        })
}

/// Notes that the partitions, which are grouped by topic, may have state from now on.
pub(super) fn mark_initializing(
    value: &mut StatePartitionsValue,
    partitions: &[StartOffset],
    topics: &dyn Topics,
) {
    for chunk in partitions.chunk_by(|one, next| one.topic == next.topic) {
        if let Some(metadata) = topics.by_id(&chunk[0].topic) {
            let initial = initial_partitions(value, &metadata.id).unwrap_or(metadata.partitions);
            let topic = value.initializing.entry(metadata.id).or_default();
            topic.name = metadata.name;
            topic.initial_partitions = Some(initial);
            topic
                .partitions
                .extend(chunk.iter().map(|one| one.partition));
        }
    }
}

pub(super) fn mark_initialized(value: &mut StatePartitionsValue, done: &[(TopicId, i32)]) {
    for (id, partition) in done {
        // The topic is missing if it was deleted meanwhile.
        if let Some(initializing) = value.initializing.get_mut(id) {
            initializing.partitions.remove(partition);
            let initialized = value.initialized.entry(*id).or_default();
            initialized.name = Arc::clone(&initializing.name);
            initialized.initial_partitions = initializing.initial_partitions;
            initialized.partitions.insert(*partition);
        }
    }
    value
        .initializing
        .retain(|_, topic| !topic.partitions.is_empty());
}

/// Marks the state of the selected topics for deletion.
pub(super) fn mark_deleting(
    value: &mut StatePartitionsValue,
    is_selected: impl Fn(&TopicId) -> bool,
) {
    for topics in [&mut value.initializing, &mut value.initialized] {
        topics.retain(|id, topic| {
            if is_selected(id) {
                value.deleting.insert(*id, std::mem::take(&mut topic.name));
            }
            !is_selected(id)
        });
    }
}
