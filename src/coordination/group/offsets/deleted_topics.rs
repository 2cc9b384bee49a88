//! Removes the offsets of deleted topics, or keeps them under an alias while the topic is retained.
//!
//! Offsets are keyed by name, which a new topic can take at once. An offset therefore moves to the
//! alias of its topic id, and from there to the name under which the topic is restored. Invariant: a
//! move writes the new record and the tombstone in one batch, so no failure loses an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::CommittedOffsets;
use super::removal::{BatchSpace, RECORD_OVERHEAD, Removal, key_bytes, tombstone};
use crate::messages::FetchedOffset;
use crate::topics::Topics;
use milena_wire::model::deleted_topics::{alias, parse_alias};
use milena_wire::model::{Offset, TopicId};
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record};

/// An upper bound on the size of an offset's value, without its metadata.
const VALUE_BYTES_MAX: usize = 64;

/// One batch of moves and tombstones.
#[derive(Debug, Default)]
pub struct Relocation {
    pub removal: Removal,
    /// Further names whose offsets must be checked afterwards.
    pub names: BTreeSet<Arc<str>>,
    /// Whether an offset waits until its place is free.
    pub is_blocked: bool,
}

/// The next step of an offset under a name that was deleted.
enum Fate {
    Stay,
    Remove,
    MoveTo(Arc<str>),
    WaitFor(Arc<str>),
}

/// Returns the topic of an offset, if its key or its value names it.
fn owner(name: &str, value: &OffsetValue) -> Option<TopicId> {
    parse_alias(name).or(Some(value.topic_id).filter(|id| !id.is_zero()))
}

impl CommittedOffsets {
    /// Returns the topics with offsets from before a deletion. `id_now` returns the current id of a
    /// topic. A topic that exists is skipped if any offset lacks an id, because that one may be
    /// valid.
    pub fn deleted_topics(&self, id_now: &dyn Fn(&str) -> Option<TopicId>) -> Vec<Arc<str>> {
        let mut ids = BTreeMap::<&Arc<str>, BTreeSet<TopicId>>::new();
        for (topic, offsets) in &self.topics {
            let for_topic = offsets.iter().map(|(_, value)| value.topic_id);
            ids.entry(topic).or_default().extend(for_topic);
        }
        for (topic, _, value) in self.pending.iter() {
            ids.entry(topic).or_default().insert(value.topic_id);
        }
        ids.retain(|topic, ids| {
            id_now(topic)
                .is_none_or(|now| !ids.contains(&TopicId::ZERO) && ids.iter().any(|id| *id != now))
        });
        ids.into_keys().cloned().collect()
    }

    /// Plans the next step for the offsets under the `deleted` names. Offsets that were committed to
    /// a recreated topic stay.
    pub fn plan_topics_gone(
        &self,
        group: &Arc<str>,
        deleted: &BTreeSet<Arc<str>>,
        topics: &dyn Topics,
        space: &mut BatchSpace,
    ) -> Relocation {
        let mut plan = Relocation::default();
        for (name, offsets) in deleted
            .iter()
            .filter_map(|name| self.topics.get_key_value(name))
        {
            let mut last_deleted = None;
            for (partition, value) in offsets.iter() {
                let id = owner(name, &value)
                    .or_else(|| *last_deleted.get_or_insert_with(|| topics.last_deleted_as(name)));
                let target = match self.fate((name, partition), &value, id, topics) {
                    Fate::Stay => continue,
                    Fate::WaitFor(name) => {
                        plan.is_blocked = true;
                        plan.names.insert(name);
                        continue;
                    }
                    Fate::Remove => None,
                    Fate::MoveTo(target) => Some(target),
                };
                let moved_bytes = target.as_ref().map_or(0, |target| {
                    RECORD_OVERHEAD
                        + key_bytes(group, target)
                        + VALUE_BYTES_MAX
                        + value.metadata.len()
                });
                if !space.take_record(key_bytes(group, name) + moved_bytes) {
                    plan.removal.has_more = true;
                    return plan;
                }
                let records = &mut plan.removal.records;
                records.push(tombstone(group, name, partition));
                if let Some(topic) = target {
                    plan.names
                        .extend(parse_alias(&topic).map(|_| Arc::clone(&topic)));
                    let (group, value) = (Arc::clone(group), Some(value));
                    records.push(Record::Offset {
                        group,
                        topic,
                        partition,
                        value,
                    });
                }
            }
        }
        let mut for_topic = |name: &str| {
            let is_gone = deleted.contains(name);
            let id = is_gone.then(|| Some(topics.by_name(name)?.id)).flatten();
            move |_: i32, value: &OffsetValue| is_gone && Some(value.topic_id) != id
        };
        self.add_pending(group, space, &mut plan.removal, &mut for_topic);
        plan
    }

    fn fate(
        &self,
        (name, partition): (&Arc<str>, i32),
        value: &OffsetValue,
        id: Option<TopicId>,
        topics: &dyn Topics,
    ) -> Fate {
        let Some((id, home)) = id.and_then(|id| Some((id, topics.state_name(&id)?))) else {
            return Fate::Remove;
        };
        if home == *name {
            return Fate::Stay;
        }
        // Going through the alias lets two topics swap their names.
        if parse_alias(name).is_none() {
            let alias = alias(id);
            // An offset without an id may be that of a later topic, whose deletion was final.
            let is_doubtful = value.topic_id.is_zero() && self.get(&alias, partition).is_some();
            return if is_doubtful {
                Fate::Remove
            } else {
                Fate::MoveTo(alias.into())
            };
        }
        match self.get(&home, partition) {
            Some(newer) if newer.topic_id == id || newer.topic_id.is_zero() => Fate::Remove,
            // The record would override the commit of an open transaction.
            None if !self.is_pending(&home, partition) => Fate::MoveTo(home),
            _ => Fate::WaitFor(home),
        }
    }

    /// Returns the records that save the offsets which `commits` would overwrite, although they
    /// belong to another topic and have yet to move.
    pub(in crate::group) fn plan_displaced(
        &self,
        commits: &[Record],
        topics: &dyn Topics,
    ) -> Vec<Record> {
        let displaced = commits.iter().filter_map(|commit| {
            let Record::Offset {
                group,
                topic,
                partition,
                ..
            } = commit
            else {
                return None;
            };
            let value = self.get(topic, *partition)?;
            let id = owner(topic, &value)?;
            (topics.state_name(&id)? != *topic).then(|| Record::Offset {
                group: Arc::clone(group),
                topic: alias(id).into(),
                partition: *partition,
                value: Some(value),
            })
        });
        displaced.collect()
    }

    /// Completes the `fetched` offsets of restored topics with those that are still under one of the
    /// `deleted` names, so that no consumer starts without its offset.
    pub(in crate::group) fn add_unmoved(
        &self,
        fetched: &mut [FetchedOffset],
        deleted: &BTreeSet<Arc<str>>,
        topics: &dyn Topics,
    ) {
        let mut unmoved = BTreeMap::new();
        for (name, offsets) in deleted
            .iter()
            .filter_map(|name| self.topics.get_key_value(name))
        {
            for (partition, value) in offsets.iter() {
                if let Some(home) = owner(name, &value).and_then(|id| topics.state_name(&id)) {
                    unmoved.insert((home, partition), value);
                }
            }
        }
        for answer in fetched
            .iter_mut()
            .filter(|answer| answer.offset == Offset::NONE && !answer.unstable)
        {
            if let Some(value) = unmoved.remove(&(Arc::clone(&answer.topic), answer.partition)) {
                answer.offset = value.offset;
                answer.leader_epoch = value.leader_epoch;
                answer.metadata = value.metadata;
            }
        }
    }
}
