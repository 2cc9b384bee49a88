//! The metadata of one partition, and the records that rebuild it.

use std::sync::Arc;

use crate::deleted_topics::RestoredPartition;
use crate::mirrors::MirrorPartition;
use crate::records::MetadataRecord;
use crate::special_replicas::SpecialReplicas;
use milena_wire::model::{BrokerId, DirectoryId, LeaderEpoch, RemoteLog, TopicId};

/// The replica assignment and leadership of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// The brokers that hold a replica, the preferred leader first.
    pub replicas: Arc<[BrokerId]>,
    /// The replicas' log directories, in the same order; zero means "the broker chooses".
    pub directories: Arc<[DirectoryId]>,
    /// The in-sync replicas.
    pub isr: Arc<[BrokerId]>,
    /// The leader, or `BrokerId::NONE`.
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// Incremented by every change of the partition.
    pub partition_epoch: i32,
    /// See [`PartitionImage::special`].
    pub(crate) special: Option<Arc<SpecialReplicas>>,
    /// See [`PartitionImage::remote`].
    pub(crate) remote: Option<Arc<RemoteLog>>,
    /// `Some` in a mirror topic, also after its promotion.
    pub mirror: Option<Arc<MirrorPartition>>,
    /// `Some` until a mirror partition has first caught up with its source: how often its copy has
    /// started again.
    pub first_copy_restarts: Option<u8>,
    /// See [`Image::copy_boundary`](super::Image::copy_boundary). It outlasts the mirror.
    pub first_own_epoch: Option<LeaderEpoch>,
    /// `Some` if the partition's topic has been deleted and restored.
    pub(crate) restored: Option<Arc<RestoredPartition>>,
}

static NO_SPECIAL_REPLICAS: SpecialReplicas = SpecialReplicas {
    adding: Vec::new(),
    removing: Vec::new(),
    eligible: Vec::new(),
    last_known: Vec::new(),
};

impl PartitionImage {
    /// Returns the reassignment state and the eligible leader replicas.
    pub fn special(&self) -> &SpecialReplicas {
        self.special.as_deref().unwrap_or(&NO_SPECIAL_REPLICAS)
    }

    /// Returns the candidates of a clean election: the ISR and the eligible leader replicas.
    pub fn electable(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(&self.special().eligible).copied()
    }

    /// Returns the state of the remote tier, if one was ever committed.
    pub fn remote(&self) -> Option<&RemoteLog> {
        self.remote.as_deref()
    }

    /// Returns the number of replicas after any reassignment in progress.
    pub fn replication_factor(&self) -> usize {
        self.replicas
            .len()
            .saturating_sub(self.special().removing.len())
    }

    /// Returns the replicas after any reassignment in progress.
    pub fn target_replicas(&self) -> impl Iterator<Item = &BrokerId> {
        let removing = &self.special().removing;
        self.replicas.iter().filter(|id| !removing.contains(id))
    }

    /// Returns the ISR size that writes with `acks=all` need: `min_isr`, capped at the number of
    /// replicas. Replicas that a reassignment adds do not count, so that raising the replication
    /// factor does not block writes until they have caught up.
    pub fn required_isr(&self, min_isr: usize) -> usize {
        let original = self
            .replicas
            .len()
            .saturating_sub(self.special().adding.len());
        min_isr.min(original.max(1))
    }

    /// Returns the last ISR member if it may have lost records. It is then also a last known
    /// eligible replica, and leads only after its log has been compared with the others.
    pub fn unverified_isr_member(&self) -> Option<BrokerId> {
        match *self.isr {
            [last] if self.leader == BrokerId::NONE => {
                self.special().last_known.contains(&last).then_some(last)
            }
            _ => None,
        }
    }

    /// Returns the records that create or replace a partition with this state.
    pub(crate) fn to_records(
        &self,
        topic_id: TopicId,
        partition: i32,
    ) -> impl Iterator<Item = MetadataRecord> {
        let whole = MetadataRecord::Partition {
            topic_id,
            partition,
            replicas: self.replicas.to_vec(),
            directories: self.directories.to_vec(),
            isr: self.isr.to_vec(),
            leader: self.leader,
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch,
        };
        let special = self.special();
        let special = special.records_since(&SpecialReplicas::default(), (topic_id, partition));
        let remote = self.remote().map(|log| MetadataRecord::RemoteLog {
            topic_id,
            partition,
            log: *log,
        });
        let mirror = self
            .mirror
            .as_deref()
            .map(|it| MetadataRecord::MirrorPartition {
                topic_id,
                partition,
                mirror: Some(Box::new(it.clone())),
            });
        let first_copy = self
            .first_copy_restarts
            .map(|restarts| MetadataRecord::FirstCopy {
                topic_id,
                partition,
                restarts: Some(restarts),
            });
        let first_own_epoch = self
            .first_own_epoch
            .map(|epoch| MetadataRecord::FirstOwnEpoch {
                topic_id,
                partition,
                epoch: epoch.0,
            });
        let restored = self
            .restored
            .as_deref()
            .map(|restored| MetadataRecord::RestoredPartition {
                topic_id,
                partition,
                restored: restored.clone(),
            });
        std::iter::once(whole).chain(special).chain(
            [remote, mirror, first_copy, first_own_epoch, restored]
                .into_iter()
                .flatten(),
        )
    }

    /// Starts a new leader epoch. A leader ends the wait of a restored partition.
    pub(crate) fn set_leader(&mut self, leader: BrokerId) {
        self.leader = leader;
        self.leader_epoch = LeaderEpoch(self.leader_epoch.0.saturating_add(1));
        if leader != BrokerId::NONE
            && let Some(restored) = &mut self.restored
            && restored.in_sync.is_some()
        {
            Arc::make_mut(restored).in_sync = None;
        }
    }

    pub(crate) fn set_special(&mut self, special: SpecialReplicas) {
        self.special = (special != NO_SPECIAL_REPLICAS).then(|| Arc::new(special));
    }

    /// Replays a `PartitionReassignment` or `EligibleLeaders` record.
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
        self.set_special(special);
    }

    /// Returns the log directory of this broker's replica; zero if it is unassigned or the broker
    /// has no replica.
    pub fn directory_of(&self, broker: BrokerId) -> DirectoryId {
        let at = self.replicas.iter().position(|replica| *replica == broker);
        at.and_then(|at| self.directories.get(at))
            .copied()
            .unwrap_or_default()
    }
}
