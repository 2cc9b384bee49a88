//! The rarely used state of a partition: a reassignment in progress, and eligible leader replicas.
//!
//! A [`PartitionImage`](super::PartitionImage) keeps this behind one optional pointer, because a
//! cluster can have 100,000 partitions and almost none of them need it. Invariant: the pointer is
//! `None` when all lists are empty.

use super::records::MetadataRecord;
use milena_wire::model::{BrokerId, TopicId};

/// The replicas of a partition that have a role in a reassignment or an election.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpecialReplicas {
    /// The replicas that the current reassignment adds (KIP-455).
    pub adding: Vec<BrokerId>,
    /// The replicas that it removes. A replica added by a superseded reassignment is in both lists.
    pub removing: Vec<BrokerId>,
    /// Eligible leader replicas: outside the ISR, but with every committed record (KIP-966).
    pub eligible: Vec<BrokerId>,
    /// The last known eligible replicas, which were eligible until an unclean shutdown. See
    /// also [`PartitionImage::unverified_isr_member`](super::PartitionImage::unverified_isr_member).
    pub last_known: Vec<BrokerId>,
}

impl SpecialReplicas {
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the records that change `before` into `self`; none if they are equal.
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
