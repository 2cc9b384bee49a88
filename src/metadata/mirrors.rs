//! The mirrors in a metadata image: their definitions, their topics and the state of each partition.
//!
//! These types are part of metadata records, so changing one requires a new version of its record.
//!
//! Invariants: a mirror topic has a topic id of this cluster, so deleting it and mirroring it again
//! never reuses an id. A topic that is not promoted belongs to an existing mirror.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::controller::require_level;
use crate::internal_topics::SCHEMAS;
use crate::{Image, MetadataRecord, Refusal, TopicImage};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::mirror::{LEVEL, PartitionState, Properties, TopicMode};
use milena_wire::model::{Timestamp, TopicId, shown};

/// The prefixes of topics that belong to a cluster itself, and not to its applications.
const INTERNAL_PREFIXES: [&str; 3] = ["__", "_confluent", "_redpanda"];

/// A link to another cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub source_cluster_id: String,
    pub properties: Properties,
    /// The topic patterns, each with whether it includes. The last one that matches decides.
    pub rules: Vec<(String, bool)>,
    /// The topic patterns of the planned promotions in progress.
    pub promotions: Vec<String>,
    /// The groups that consume in this cluster, whose offsets therefore never move back.
    pub moved_groups: BTreeSet<String>,
    pub registry: RegistryHold,
}

/// Whether a mirror keeps the schema registry from issuing ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryHold {
    #[default]
    Free,
    /// Schemas are being copied.
    Held,
    /// The last topic is promoted, and the registry must leave the mode IMPORT.
    Releasing,
}

/// The origin of a mirror topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    pub mirror: String,
    /// Zero if the source has no topic ids.
    pub source_id: TopicId,
    pub mode: TopicMode,
}

/// A partition of a mirror topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartition {
    pub state: PartitionState,
    /// When the copy started with an empty log.
    pub started: Timestamp,
}

/// The mirrors of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MirrorsImage {
    pub by_name: RedBlackTreeMapSync<String, Arc<Mirror>>,
    pub topics: RedBlackTreeMapSync<TopicId, MirrorTopic>,
    /// The producer ids that this cluster has skipped, so that those of its sources are unused here.
    pub skipped_producer_ids: Range<i64>,
}

impl MirrorsImage {
    /// Whether a mirror keeps the schema registry in the mode IMPORT.
    pub fn hold_registry(&self) -> bool {
        let mut mirrors = self.by_name.values();
        mirrors.any(|mirror| mirror.registry == RegistryHold::Held)
    }

    pub(crate) fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Mirror {
                name,
                mirror: Some(mirror),
            } => self
                .by_name
                .insert_mut(name.clone(), Arc::new(Mirror::clone(mirror))),
            MetadataRecord::Mirror { name, .. } => {
                self.by_name.remove_mut(name);
            }
            MetadataRecord::MirrorTopic {
                topic_id,
                topic: Some(topic),
            } => self.topics.insert_mut(*topic_id, topic.clone()),
            MetadataRecord::MirrorTopic { topic_id: id, .. }
            | MetadataRecord::RemoveTopic { id } => {
                self.topics.remove_mut(id);
            }
            MetadataRecord::SkippedProducerIds { start, end } => {
                self.skipped_producer_ids = *start..*end;
            }
            _ => {}
        }
    }

    pub(crate) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let Range { start, end } = self.skipped_producer_ids;
        let skipped = (start < end).then_some(MetadataRecord::SkippedProducerIds { start, end });
        let mirrors = self
            .by_name
            .iter()
            .map(|(name, mirror)| MetadataRecord::Mirror {
                name: name.clone(),
                mirror: Some(Box::new(Mirror::clone(mirror))),
            });
        let topics = self
            .topics
            .iter()
            .map(|(id, topic)| MetadataRecord::MirrorTopic {
                topic_id: *id,
                topic: Some(topic.clone()),
            });
        skipped.into_iter().chain(mirrors).chain(topics)
    }
}

impl Image {
    /// Returns the topics of a mirror.
    pub fn mirror_topics<'a>(
        &'a self,
        mirror: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a MirrorTopic)> {
        let topics = self.mirrors.topics.iter();
        topics
            .filter(move |(_, origin)| origin.mirror == mirror)
            .filter_map(|(id, origin)| Some((self.topic_by_id(id)?, origin)))
    }

    /// Whether a topic belongs to a mirror, and is not promoted.
    pub fn is_mirrored(&self, topic: &TopicId) -> bool {
        let origin = self.mirrors.topics.get(topic);
        origin.is_some_and(|origin| origin.mode != TopicMode::Promoted)
    }
}

/// Decides which of a source's topics are mirrored.
pub struct Selection(Vec<(TopicPattern, bool)>);

impl Selection {
    /// Compiles the [rules](Mirror::rules) of a mirror.
    ///
    /// # Errors
    /// If a pattern is invalid.
    pub fn new(rules: &[(String, bool)]) -> Result<Selection, Refusal> {
        let compile = |(text, includes): &(String, bool)| Ok((pattern(text)?, *includes));
        rules
            .iter()
            .map(compile)
            .collect::<Result<_, _>>()
            .map(Selection)
    }

    pub fn includes(&self, topic: &str) -> bool {
        let is_internal =
            topic == SCHEMAS || INTERNAL_PREFIXES.iter().any(|it| topic.starts_with(it));
        let rule = self.0.iter().rfind(|(pattern, _)| pattern.matches(topic));
        !is_internal && rule.is_some_and(|(_, includes)| *includes)
    }
}

/// Compiles a pattern of topics.
///
/// # Errors
/// If it is not a regular expression.
pub fn pattern(text: &str) -> Result<TopicPattern, Refusal> {
    TopicPattern::new(text).map_err(|error| {
        Refusal::InvalidRequest(format!(
            "{} is not a valid regular expression, such as orders.* or a|b: {error}",
            shown(text)
        ))
    })
}

/// Checks that every node can read the records and messages of mirrors.
///
/// # Errors
/// [`Refusal::UnsupportedVersion`], with the command that raises the level.
pub fn require_mirrors(image: &Image) -> Result<(), Refusal> {
    require_level(image, LEVEL)
}
