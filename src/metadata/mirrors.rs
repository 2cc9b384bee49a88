//! The mirrors in a metadata image: their definitions, their topics and the state of each partition.
//!
//! These types are part of metadata records, so changing one requires a new version of its record.
//!
//! Invariants: a mirror topic has a topic id of this cluster, so deleting it and mirroring it again
//! never reuses an id. A topic that is not promoted belongs to an existing mirror.

mod outcomes;
mod selection;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

pub use self::outcomes::{RepeatedCommit, TransactionOutcome};
pub(crate) use self::selection::split_exclusion;
pub use self::selection::{Choice, Selection, pattern};
use crate::controller::{records_level, require_level};
use crate::{Image, MetadataRecord, PartitionImage, Refusal, TopicImage};
use milena_wire::model::mirror::{
    CopyBoundary, LEVEL, PartitionState, Properties, SEAMLESS_LEVEL, TopicMode,
};
use milena_wire::model::{LeaderEpoch, Timestamp, TopicId};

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
    /// The transactional ids of planned promotions, newest first. They outlast their mirrors, but
    /// not a failover or a new copy.
    pub outcomes: Arc<[TransactionOutcome]>,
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
            MetadataRecord::TransactionOutcomes { outcomes } => {
                self.outcomes = outcomes.as_slice().into();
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
        let outcomes = (!self.outcomes.is_empty()).then(|| MetadataRecord::TransactionOutcomes {
            outcomes: self.outcomes.to_vec(),
        });
        skipped
            .into_iter()
            .chain(outcomes)
            .chain(mirrors)
            .chain(topics)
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

    /// Returns the epoch at which the log of a mirrored or renamed topic forgets its producers.
    pub fn copy_boundary(&self, id: &TopicId, partition: &PartitionImage) -> Option<CopyBoundary> {
        let mirrored = self.mirror_boundary(partition);
        let is_renamed = self.deleted.renamed().contains(id);
        let Some(copy_epoch) = partition.restored_from().filter(|_| is_renamed) else {
            return mirrored;
        };
        Some(CopyBoundary {
            first_own_epoch: LeaderEpoch(copy_epoch.0.saturating_add(1)),
            kept_producers: 0..0,
            is_mirrored: mirrored.is_some(),
        })
    }

    /// Returns where the copied batches of a partition end. Before its promotion, all are copied.
    /// A promotion below [`SEAMLESS_LEVEL`] has marked their end in the log instead.
    fn mirror_boundary(&self, partition: &PartitionImage) -> Option<CopyBoundary> {
        let first_own_epoch = match partition.mirror.as_ref().map(|mirror| &mirror.state) {
            Some(PartitionState::Promoted(_)) | None => partition.first_own_epoch?,
            Some(_) => LeaderEpoch(i32::MAX),
        };
        Some(CopyBoundary {
            first_own_epoch,
            kept_producers: self.mirrors.skipped_producer_ids.clone(),
            is_mirrored: true,
        })
    }

    /// Whether a topic belongs to a mirror, and is not promoted.
    pub fn is_mirrored(&self, topic: &TopicId) -> bool {
        let origin = self.mirrors.topics.get(topic);
        origin.is_some_and(|origin| origin.mode != TopicMode::Promoted)
    }
}

impl PartitionImage {
    /// Replays a `MirrorPartition`, `FirstCopy` or `FirstOwnEpoch` record.
    pub(crate) fn replay_mirror(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::MirrorPartition { mirror, .. } => {
                self.mirror = mirror.clone().map(Arc::from);
            }
            MetadataRecord::FirstCopy { restarts, .. } => self.first_copy_restarts = *restarts,
            MetadataRecord::FirstOwnEpoch { epoch, .. } => {
                self.first_own_epoch = Some(LeaderEpoch(*epoch));
            }
            _ => {}
        }
    }
}

/// Whether the cluster is at [`SEAMLESS_LEVEL`].
pub fn is_seamless(image: &Image) -> bool {
    records_level(image) >= SEAMLESS_LEVEL
}

/// Checks that the cluster is at [`SEAMLESS_LEVEL`].
///
/// # Errors
/// [`Refusal::UnsupportedVersion`], with the command that raises the level.
pub fn require_seamless(image: &Image) -> Result<(), Refusal> {
    require_level(image, SEAMLESS_LEVEL)
}

/// Checks that every node can read the records and messages of mirrors.
///
/// # Errors
/// [`Refusal::UnsupportedVersion`], with the command that raises the level.
pub fn require_mirrors(image: &Image) -> Result<(), Refusal> {
    require_level(image, LEVEL)
}
