//! What few partitions have: a reassignment under way, and eligible leader replicas.
//!
//! A [`PartitionImage`] has one pointer for all of it, because a cluster may have 100,000 partitions and
//! nearly all of them have nothing of this. Invariant: who has nothing of it has no pointer.

use std::sync::Arc;

use super::image::PartitionImage;
use super::records::MetadataRecord;
use milena_wire::model::{BrokerId, TopicId};

/// The replicas of a partition that are more, or less, than replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpecialReplicas {
    /// Those that were none before the reassignment under way (KIP-455).
    pub adding: Vec<BrokerId>,
    /// Those that will be none after it. One that was added and is not wanted any more is in both.
    pub removing: Vec<BrokerId>,
    /// Eligible leader replicas: not in sync, but with every committed record (KIP-966).
    pub eligible: Vec<BrokerId>,
    /// The last known ones: they were eligible, and stopped uncleanly since.
    pub last_known: Vec<BrokerId>,
}

static NONE: SpecialReplicas = SpecialReplicas {
    adding: Vec::new(),
    removing: Vec::new(),
    eligible: Vec::new(),
    last_known: Vec::new(),
};

impl SpecialReplicas {
    /// Whether a reassignment is under way.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The records that make this of what was `before`: none for what is the same.
    pub(super) fn records_since(
        &self,
        before: &SpecialReplicas,
        (topic_id, partition): (TopicId, i32),
    ) -> impl Iterator<Item = MetadataRecord> + use<> {
        let moves = (&self.adding, &self.removing) != (&before.adding, &before.removing);
        let reassignment = moves.then(|| MetadataRecord::PartitionReassignment {
            topic_id,
            partition,
            adding: self.adding.clone(),
            removing: self.removing.clone(),
        });
        let leads = (&self.eligible, &self.last_known) != (&before.eligible, &before.last_known);
        let leaders = leads.then(|| MetadataRecord::EligibleLeaders {
            topic_id,
            partition,
            eligible: self.eligible.clone(),
            last_known: self.last_known.clone(),
        });
        reassignment.into_iter().chain(leaders)
    }
}

impl PartitionImage {
    /// A reassignment under way, and eligible leader replicas.
    pub fn special(&self) -> &SpecialReplicas {
        self.special.as_deref().unwrap_or(&NONE)
    }

    /// How many replicas it has, or will have after the reassignment under way.
    pub fn replication_factor(&self) -> usize {
        self.replicas
            .len()
            .saturating_sub(self.special().removing.len())
    }

    /// Replays one of the records about them.
    pub(super) fn replay_special(&mut self, record: &MetadataRecord) {
        let mut special = self.special().clone();
        match record {
            MetadataRecord::PartitionReassignment {
                adding, removing, ..
            } => {
                special.adding.clone_from(adding);
                special.removing.clone_from(removing);
            }
            MetadataRecord::EligibleLeaders {
                eligible,
                last_known,
                ..
            } => {
                special.eligible.clone_from(eligible);
                special.last_known.clone_from(last_known);
            }
            _ => {}
        }
        self.special = (special != NONE).then(|| Arc::new(special));
    }
}
