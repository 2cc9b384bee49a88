//! Creates and changes mirrors, and moves their topics through their modes.
//!
//! Operators send the actions. The broker that coordinates a mirror adds topics and completes
//! promotions, and each leader reports on its [`partitions`].
//!
//! Invariant: a topic that a promotion or failover has covered is never mirrored again, unless a
//! later start selects it.

mod partitions;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::partitions::PartitionReport;
use super::partitions::too_many_partitions;
use super::requests::{NewPartitions, NewTopic};
use super::{PARTITIONS_PER_REQUEST_MAX, Planner};
use crate::mirrors::{
    Mirror, MirrorTopic, RegistryHold, Selection, TransactionOutcome, pattern, require_mirrors,
    require_seamless, split_exclusion,
};
use crate::schema_ids::{self, ELECTION_GAP};
use crate::topic_policy::NameRule;
use crate::{MetadataRecord, Refusal, TopicImage};
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{Action, Properties, REGISTRY_URL, TopicMode};
use milena_wire::model::{
    BrokerId, LeaderEpoch, Offset, Timestamp, TopicId, shown, validate_topic_name,
};

const MIRRORS_MAX: usize = 32;
/// The limit on the rules of a mirror, and on its promotions.
const PATTERNS_MAX: usize = 200;
/// Beyond this number, only its coordinator knows that a group has moved.
const MOVED_GROUPS_MAX: usize = 10_000;
/// The producer ids that the first mirror skips at least. No Kafka cluster has issued as many.
const PRODUCER_ID_GAP: i64 = 10_000_000_000;
/// The range of the random part, which separates the ids of two clusters that both have mirrors.
const PRODUCER_ID_SPREAD: u64 = 1_000_000_000_000;

/// A change of one mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorChange {
    Create {
        source_cluster_id: String,
        properties: Properties,
    },
    Configure(Properties),
    /// Forgets the mirror, and that its promoted topics were mirrored.
    Delete,
    /// Applies an operator's action to the topics that match a pattern.
    Apply {
        topics: String,
        action: Action,
    },
    /// Creates topics, or adds the partitions that they lack.
    FollowTopics(Vec<NewMirrorTopic>),
    /// Stops copying for a planned promotion. Each partition has reached the given end of the source.
    Seal {
        topics: String,
        ends: Vec<(TopicId, i32, Offset)>,
    },
    /// Adds to the [moved groups](Mirror::moved_groups).
    MoveGroups(Vec<String>),
    /// The schema registry has left the mode IMPORT.
    FreeRegistry,
    Report {
        leader: BrokerId,
        partitions: Vec<PartitionReport>,
    },
    /// Ends the first copy of these partitions.
    EndFirstCopy(Vec<(TopicId, i32)>),
    /// Adds to the outcomes of transactions, before the seal of their topics.
    KeepOutcomes(Vec<TransactionOutcome>),
}

/// A topic of the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMirrorTopic {
    pub topic: NewTopic,
    pub source_id: TopicId,
    /// The highest leader epoch of its partitions in the source.
    pub source_epoch: LeaderEpoch,
}

fn invalid<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::InvalidRequest(message))
}

impl Mirror {
    fn release_registry(&mut self) {
        if self.registry == RegistryHold::Held {
            self.registry = RegistryHold::Releasing;
        }
    }

    /// The opposite rule stays, because it shows what a promotion has ended.
    fn add_rule(&mut self, pattern: &str, includes: bool) {
        let rule = (pattern.to_owned(), includes);
        self.rules.retain(|other| *other != rule);
        self.rules.push(rule);
    }

    /// Whether the rules and the promotions can take this pattern too.
    fn has_room_for(&self, pattern: &str) -> bool {
        let known: BTreeSet<&str> = self.rules.iter().map(|(text, _)| &**text).collect_tree();
        known.len().max(self.promotions.len()) < PATTERNS_MAX
            || known.contains(pattern)
            || pattern == ".*"
    }
}

impl Planner<'_, '_> {
    pub(super) fn change_mirror(
        &mut self,
        name: &str,
        change: MirrorChange,
        now: Timestamp,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        require_mirrors(self.image())?;
        let known = self.image().mirrors.by_name.get(name);
        let mut mirror = match (known, &change) {
            (None, MirrorChange::Create { .. }) => Mirror::default(),
            (Some(_), MirrorChange::Create { .. }) => {
                return invalid(format!("The mirror {name} exists already."));
            }
            (Some(mirror), _) => Mirror::clone(mirror),
            (None, _) => {
                let message = format!("There is no mirror {}.", shown(name));
                return Err(Refusal::ResourceNotFound(message));
            }
        };
        let mut results = Vec::new();
        match change {
            MirrorChange::Create {
                source_cluster_id,
                properties,
            } => {
                self.admit_mirror(name)?;
                self.forget_outcomes();
                mirror.source_cluster_id = source_cluster_id;
                mirror.properties = properties;
            }
            MirrorChange::Configure(properties) => {
                mirror.properties = properties;
                if mirror.properties.get(REGISTRY_URL).is_none() {
                    mirror.release_registry();
                } else if self.unpromoted(name).next().is_some() {
                    self.hold_registry(name, &mut mirror)?;
                }
            }
            MirrorChange::Delete => return self.delete_mirror(name, &mirror).map(|()| results),
            MirrorChange::Apply { topics, action } => {
                results = self.apply_action((name, &mut mirror), &topics, action, now)?;
            }
            MirrorChange::FollowTopics(topics) => {
                results = self.follow_topics((name, &mirror), topics, now)?;
            }
            MirrorChange::Seal { topics, ends } => {
                self.seal_drained((name, &mut mirror), &topics, ends)?;
            }
            MirrorChange::MoveGroups(groups) => {
                let room = MOVED_GROUPS_MAX.saturating_sub(mirror.moved_groups.len());
                mirror.moved_groups.extend(groups.into_iter().take(room));
            }
            MirrorChange::FreeRegistry if mirror.registry == RegistryHold::Releasing => {
                mirror.registry = RegistryHold::Free;
            }
            MirrorChange::FreeRegistry => {}
            MirrorChange::Report { leader, partitions } => {
                if self.apply_reports(leader, partitions, now) {
                    self.end_promotions(name, &mut mirror);
                }
            }
            MirrorChange::EndFirstCopy(keys) => self.end_first_copies(keys),
            MirrorChange::KeepOutcomes(outcomes) => self.keep_outcomes(outcomes)?,
        }
        if self.image().mirrors.by_name.get(name).map(Arc::as_ref) != Some(&mirror) {
            self.write(MetadataRecord::Mirror {
                name: name.to_owned(),
                mirror: Some(Box::new(mirror)),
            });
        }
        Ok(results)
    }

    /// Puts new outcomes before the known ones, and drops the oldest beyond the limit.
    fn keep_outcomes(&mut self, mut outcomes: Vec<TransactionOutcome>) -> Result<(), Refusal> {
        require_seamless(self.image())?;
        let known = &self.image().mirrors.outcomes;
        outcomes.extend(known.iter());
        let mut keys = BTreeSet::new();
        outcomes.retain(|outcome| keys.insert(outcome.key()));
        outcomes.truncate(TransactionOutcome::COUNT_MAX);
        if *outcomes != **known {
            self.write(MetadataRecord::TransactionOutcomes { outcomes });
        }
        Ok(())
    }

    /// Called when a source's producers may have continued since their outcomes were kept. One that
    /// has kept its epoch would get a later transaction confirmed, whatever became of that.
    fn forget_outcomes(&mut self) {
        if !self.image().mirrors.outcomes.is_empty() {
            let outcomes = Vec::new();
            self.write(MetadataRecord::TransactionOutcomes { outcomes });
        }
    }

    /// Rejects a change of a topic that only its mirror may make.
    pub(super) fn reject_mirrored(&self, topic: &str) -> Result<(), Refusal> {
        let image = self.image();
        if image
            .topic(topic)
            .is_some_and(|it| image.is_mirrored(&it.id))
        {
            return invalid(format!(
                "{topic} is a mirror topic. Change it in the source, or promote it first."
            ));
        }
        Ok(())
    }

    /// Validates a new mirror, and makes room for the producer ids of its source.
    fn admit_mirror(&mut self, name: &str) -> Result<(), Refusal> {
        if validate_topic_name(name).is_err() {
            return invalid(
                "A mirror's name has up to 249 letters, digits, dots, hyphens and underscores."
                    .to_owned(),
            );
        }
        if self.image().mirrors.by_name.size() >= MIRRORS_MAX {
            return invalid(format!("A cluster has at most {MIRRORS_MAX} mirrors."));
        }
        if self.image().mirrors.skipped_producer_ids.is_empty() {
            let spread = u128::from_be_bytes((self.random)()) % u128::from(PRODUCER_ID_SPREAD);
            let start = self.image().next_producer_id;
            let end = start.saturating_add(PRODUCER_ID_GAP + spread as i64);
            self.write(MetadataRecord::SkippedProducerIds { start, end });
            self.write(MetadataRecord::ProducerIds { next: end });
        }
        Ok(())
    }

    fn delete_mirror(&mut self, name: &str, mirror: &Mirror) -> Result<(), Refusal> {
        if let Some(topic) = self.unpromoted(name).next() {
            return invalid(format!(
                "The mirror {name} still has the topic {}. End the copying with --promote or --stop first.",
                topic.name
            ));
        }
        if mirror.registry != RegistryHold::Free {
            return invalid(format!(
                "The mirror {name} keeps the schema registry in the mode IMPORT. Release it with --stop --topics '.*' first."
            ));
        }
        let topics = self.image().mirror_topics(name);
        let topics: Vec<_> = topics.map(|(topic, _)| Arc::clone(topic)).collect();
        for topic in topics {
            for (partition, _) in (0..).zip(&topic.partitions) {
                self.write_mirror_partition((topic.id, partition), None);
            }
            self.write(MetadataRecord::MirrorTopic {
                topic_id: topic.id,
                topic: None,
            });
        }
        self.write(MetadataRecord::Mirror {
            name: name.to_owned(),
            mirror: None,
        });
        Ok(())
    }

    fn unpromoted<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let topics = self.image().mirror_topics(mirror);
        topics
            .filter(|(_, origin)| origin.mode != TopicMode::Promoted)
            .map(|(topic, _)| topic)
    }

    /// Returns the topics of a mirror that match a pattern and are not promoted.
    fn matching(&self, mirror: &str, topics: &str) -> Result<Vec<Arc<TopicImage>>, Refusal> {
        let pattern = pattern(topics)?;
        let matching = self
            .unpromoted(mirror)
            .filter(|it| pattern.matches(&it.name));
        Ok(matching.cloned().collect())
    }

    fn mode_of(&self, topic: &TopicImage) -> Option<TopicMode> {
        self.image().mirrors.topics.get(&topic.id).map(|it| it.mode)
    }

    fn set_mode(&mut self, topic: &TopicImage, mode: TopicMode) {
        let origin = self.image().mirrors.topics.get(&topic.id);
        if let Some(origin) = origin.filter(|origin| origin.mode != mode).cloned() {
            self.write(MetadataRecord::MirrorTopic {
                topic_id: topic.id,
                topic: Some(MirrorTopic { mode, ..origin }),
            });
        }
    }

    /// Keeps the schema registry from issuing ids while the mirror copies schemas.
    fn hold_registry(&self, name: &str, mirror: &mut Mirror) -> Result<(), Refusal> {
        if mirror.properties.get(REGISTRY_URL).is_none() {
            return Ok(());
        }
        let mut others = self.image().mirrors.by_name.iter();
        match others.find(|(other, it)| *other != name && it.registry != RegistryHold::Free) {
            Some((other, _)) => invalid(format!(
                "The mirror {other} already copies schemas, whose ids would collide. Remove {REGISTRY_URL}."
            )),
            None => {
                mirror.registry = RegistryHold::Held;
                Ok(())
            }
        }
    }

    fn apply_action(
        &mut self,
        (name, mirror): (&str, &mut Mirror),
        topics: &str,
        action: Action,
        now: Timestamp,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let matching = self.matching(name, topics)?;
        let adds_pattern = matches!(
            action,
            Action::Start { .. } | Action::Promote | Action::Stop
        );
        if adds_pattern && !mirror.has_room_for(topics) {
            return invalid(format!(
                "A mirror has at most {PATTERNS_MAX} topic patterns. Use .* or an earlier pattern."
            ));
        }
        let mut results = Vec::new();
        match action {
            Action::Start { exclude } => {
                exclude.as_deref().map(pattern).transpose()?;
                self.hold_registry(name, mirror)?;
                mirror.add_rule(topics, true);
                for list in exclude
                    .iter()
                    .flat_map(|list| split_exclusion(self.image(), name, list))
                {
                    mirror.add_rule(&list, false);
                }
                return Ok(results);
            }
            Action::Stop => {
                mirror.add_rule(topics, false);
                if mirror.registry == RegistryHold::Held {
                    // Copied records may refer to schemas that were not copied.
                    let total = schema_ids::skipped(self.image()).saturating_add(ELECTION_GAP);
                    self.write(schema_ids::record(total));
                }
                for topic in &matching {
                    self.forget_outcomes();
                    self.set_mode(topic, TopicMode::Promoting);
                    self.seal(topic, |_| None);
                }
            }
            _ if matching.is_empty() => {
                return Err(Refusal::UnknownTopicOrPartition(format!(
                    "The mirror {name} copies no topic that matches {}.",
                    shown(topics)
                )));
            }
            Action::Promote => {
                mirror.promotions.retain(|other| other != topics);
                mirror.promotions.push(topics.to_owned());
                matching
                    .iter()
                    .for_each(|it| self.set_mode(it, TopicMode::Promoting));
            }
            Action::Pause => matching.iter().for_each(|it| self.pause(it)),
            Action::Resume => matching.iter().for_each(|it| self.resume(it)),
            Action::Recover => results.extend(matching.iter().map(|it| self.recover(it, now))),
        }
        self.end_promotions(name, mirror);
        Ok(results)
    }

    /// Pauses a topic, unless its promotion can no longer be cancelled.
    fn pause(&mut self, topic: &TopicImage) {
        if !partitions::is_sealed(topic) {
            self.set_mode(topic, TopicMode::Paused);
        }
    }

    fn resume(&mut self, topic: &TopicImage) {
        if partitions::is_sealed(topic) {
            return self.set_mode(topic, TopicMode::Promoting);
        }
        self.set_mode(topic, TopicMode::Mirroring);
        self.retry_failed(topic);
    }

    /// Returns the topics that a planned promotion covers.
    fn promoting(&self, name: &str, topics: &str) -> Vec<Arc<TopicImage>> {
        let mut matching = self.matching(name, topics).unwrap_or_default();
        matching.retain(|it| self.mode_of(it) == Some(TopicMode::Promoting));
        matching
    }

    /// Forgets the promotions that have no topics left, and releases the registry after the last.
    fn end_promotions(&self, name: &str, mirror: &mut Mirror) {
        let promotions = &mut mirror.promotions;
        promotions.retain(|topics| !self.promoting(name, topics).is_empty());
        if self.unpromoted(name).next().is_none() {
            mirror.release_registry();
        }
    }

    fn seal_drained(
        &mut self,
        (name, mirror): (&str, &mut Mirror),
        topics: &str,
        mut ends: Vec<(TopicId, i32, Offset)>,
    ) -> Result<(), Refusal> {
        ends.sort_unstable();
        let end_of = |key: (TopicId, i32)| {
            let index = ends.binary_search_by_key(&key, |(topic, index, _)| (*topic, *index));
            Some(ends.get(index.ok()?)?.2)
        };
        let promoting = self.promoting(name, topics);
        let is_covered = promoting
            .iter()
            .all(|it| partitions::is_drained(it, end_of));
        if !is_covered || !mirror.promotions.iter().any(|it| it == topics) {
            return invalid("The promotion has changed in the meantime.".to_owned());
        }
        mirror.add_rule(topics, false);
        promoting.iter().for_each(|topic| self.seal(topic, end_of));
        Ok(())
    }

    fn follow_topics(
        &mut self,
        (name, mirror): (&str, &Mirror),
        topics: Vec<NewMirrorTopic>,
        now: Timestamp,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let counts = topics.iter().map(|it| self.requested_partitions(&it.topic));
        if counts.fold(0, usize::saturating_add) > PARTITIONS_PER_REQUEST_MAX {
            return Err(too_many_partitions());
        }
        let selection = Selection::new(&mirror.rules)?;
        let promotions = mirror.promotions.iter().map(|it| pattern(it));
        let promotions = promotions.collect::<Result<Vec<_>, _>>()?;
        let name_rule = self.topic_policy().name_rule();
        let follow = |new: NewMirrorTopic| {
            let topic = &new.topic.name;
            if self.image().topic(topic).is_some() {
                return self.grow_mirror_topic(name, &new, now);
            }
            if !selection.includes(topic) {
                return invalid(format!("The mirror no longer selects {}.", shown(topic)));
            }
            let mode = if promotions.iter().any(|it| it.matches(topic)) {
                TopicMode::Promoting
            } else {
                TopicMode::Mirroring
            };
            let is_copied_again = selection.was_excluded(topic);
            self.create_mirror_topic((name, mode), new, &name_rule, now)?;
            if is_copied_again {
                self.forget_outcomes();
            }
            Ok(())
        };
        Ok(topics.into_iter().map(follow).collect())
    }

    fn create_mirror_topic(
        &mut self,
        (mirror, mode): (&str, TopicMode),
        new: NewMirrorTopic,
        name_rule: &NameRule,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let created = self.create_topic(new.topic, name_rule, false)?;
        self.write(MetadataRecord::MirrorTopic {
            topic_id: created.id,
            topic: Some(MirrorTopic {
                mirror: mirror.to_owned(),
                source_id: new.source_id,
                mode,
            }),
        });
        self.start_copying(created.id, new.source_epoch, now);
        Ok(())
    }

    fn grow_mirror_topic(
        &mut self,
        mirror: &str,
        new: &NewMirrorTopic,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        let name = &new.topic.name;
        let is_followed = self.image().topic(name).is_some_and(|topic| {
            let origin = self.image().mirrors.topics.get(&topic.id);
            origin.is_some_and(|it| it.mirror == mirror && it.source_id == new.source_id)
                && !partitions::is_sealed(topic)
        });
        if !is_followed {
            let message = format!("This cluster has another topic with the name {name}.");
            return Err(Refusal::TopicAlreadyExists(message));
        }
        let wanted = NewPartitions {
            topic: name.clone(),
            count: new.topic.partitions,
            assignments: None,
        };
        let (id, first, placed) = self.assign_added_partitions(&wanted, false)?;
        self.write_partitions(id, first, placed);
        self.start_copying(id, new.source_epoch, now);
        Ok(())
    }
}
