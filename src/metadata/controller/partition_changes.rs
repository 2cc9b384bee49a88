//! Computes the new state of a partition when its replicas or their brokers change (Kafka's
//! `PartitionChangeBuilder`).
//!
//! The caller sets the requested change on a [`PartitionChangeBuilder`], which derives the
//! consequences. A complete reassignment ends. A replica that leaves an ISR smaller than
//! `min.insync.replicas` remains an eligible leader (KIP-966). A new leader is elected if the old
//! one cannot stay.
//!
//! Invariants: the leader is in the ISR. The ISR is never empty: its last member stays even when
//! its broker is down, because it has every committed record. If it may have lost some, it is
//! marked as unverified, and only [`super::unclean_recovery`] elects a leader.

use crate::image::{Image, PartitionImage};
use crate::records::MetadataRecord;
use crate::special_replicas::SpecialReplicas;
use milena_wire::model::{BrokerId, DirectoryId, TopicId};

/// The topic settings that affect elections.
#[derive(Debug, Clone, Copy)]
pub(super) struct ElectionRules {
    /// `unclean.leader.election.enable`.
    pub(super) unclean: bool,
    /// `min.insync.replicas`.
    pub(super) min_isr: usize,
}

/// The records that a failed broker may have lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Nothing,
    /// The unflushed tail of the log, after an unclean shutdown.
    Newest,
    /// The whole log, after a disk failure.
    All,
}

/// The target state of a partition, initialized to its current state.
#[derive(Debug)]
pub(super) struct PartitionChangeBuilder<'a> {
    image: &'a Image,
    before: &'a PartitionImage,
    pub(super) rules: ElectionRules,
    pub(super) replicas: Vec<BrokerId>,
    pub(super) isr: Vec<BrokerId>,
    pub(super) special: SpecialReplicas,
    /// Whether to elect the preferred replica if it can lead.
    pub(super) prefers_first: bool,
    /// The replica to elect if none is known to have every committed record.
    pub(super) unclean_leader: Option<BrokerId>,
    /// A broker that is being removed from the leadership and the ISR.
    lost: Option<(BrokerId, Loss)>,
}

impl<'a> PartitionChangeBuilder<'a> {
    pub(super) fn new(
        image: &'a Image,
        before: &'a PartitionImage,
        rules: ElectionRules,
    ) -> PartitionChangeBuilder<'a> {
        let unverified = before.unverified_isr_member();
        let in_sync = before.isr.iter().filter(|id| Some(**id) != unverified);
        PartitionChangeBuilder {
            image,
            before,
            rules,
            replicas: before.replicas.to_vec(),
            isr: in_sync.copied().collect(),
            special: before.special().clone(),
            prefers_first: false,
            unclean_leader: None,
            lost: None,
        }
    }

    /// Removes a failed broker from the ISR and excludes it from the election.
    pub(super) fn lose(&mut self, broker: BrokerId, loss: Loss) {
        self.isr.retain(|id| *id != broker);
        self.lost = Some((broker, loss));
    }

    /// Returns the records that apply this change, or none if the partition is unchanged.
    pub(super) fn records(mut self, (topic_id, partition): (TopicId, i32)) -> Vec<MetadataRecord> {
        self.drop_fenced_members();
        self.complete_reassignment();
        self.update_eligible();
        let leader = self.elect();
        // The election may have added the last missing replica to the ISR.
        if self.complete_reassignment() {
            self.update_eligible();
        }
        self.keep_isr_non_empty();
        self.assert_invariants(leader);
        let before = self.before;
        // A removed replica must no longer fetch as a follower, so the leader epoch is bumped even
        // if the leader stays.
        let removes = before.replicas.iter().any(|id| !self.replicas.contains(id));
        let leader = (leader != before.leader || removes).then_some(leader);
        let directories = || self.replicas.iter().map(|id| self.directory_of(*id));
        let moves = *self.replicas != *before.replicas;
        let replicas = moves.then(|| (self.replicas.clone(), directories().collect()));
        let isr = (*self.isr != *before.isr).then_some(self.isr);
        let special: Vec<MetadataRecord> = self
            .special
            .records_since(before.special(), (topic_id, partition))
            .collect();
        if leader.is_none() && replicas.is_none() && isr.is_none() && special.is_empty() {
            return special;
        }
        let change = MetadataRecord::PartitionChange {
            topic_id,
            partition,
            isr,
            leader,
            replicas,
        };
        std::iter::once(change).chain(special).collect()
    }

    fn assert_invariants(&self, leader: BrokerId) {
        let PartitionChangeBuilder { replicas, isr, .. } = self;
        let eligible = &self.special.eligible;
        assert!(
            leader == BrokerId::NONE || isr.contains(&leader),
            "leader {leader} is outside the ISR {isr:?}"
        );
        debug_assert!(
            !isr.is_empty() && isr.iter().all(|id| replicas.contains(id)),
            "the ISR {isr:?} is a non-empty subset of the replicas {replicas:?}"
        );
        debug_assert!(
            eligible
                .iter()
                .all(|id| replicas.contains(id) && !isr.contains(id)),
            "the eligible leaders {eligible:?} are replicas outside the ISR {isr:?}"
        );
    }

    /// Removes the fenced ISR members once another member can lead. Only a quorum recovery leaves
    /// several, and their disks may be lost: the leader must not rely on them when it stops.
    fn drop_fenced_members(&mut self) {
        if self.isr.iter().any(|id| self.can_lead(*id)) {
            let image = self.image;
            self.isr.retain(|id| is_alive(image, *id));
        }
    }

    /// Completes the reassignment once all adding replicas are in the ISR and the remaining ISR
    /// meets `min.insync.replicas`. If the replication factor shrinks, all remaining replicas must
    /// be in the ISR, so that the last good ones are not removed. Returns whether it completed.
    fn complete_reassignment(&mut self) -> bool {
        if !self.special.is_reassigning() {
            return false;
        }
        let SpecialReplicas {
            adding, removing, ..
        } = &self.special;
        let stays = |id: &BrokerId| !removing.contains(id);
        let staying = |ids: &[BrokerId]| ids.iter().copied().filter(stays).collect::<Vec<_>>();
        let replicas = staying(&self.replicas);
        let isr = staying(&self.isr);
        let expected = if adding.len() < removing.len() {
            replicas.clone()
        } else {
            staying(adding)
        };
        // Without a live leader, a removing replica that is eligible may be the first to return.
        let has_live_leader = isr.iter().any(|id| self.can_lead(*id));
        let is_safe = has_live_leader && isr.len() >= self.rules.min_isr.min(replicas.len());
        let is_complete = is_safe && expected.iter().all(|id| isr.contains(id));
        if is_complete {
            (self.replicas, self.isr) = (replicas, isr);
            self.special.adding.clear();
            self.special.removing.clear();
        }
        is_complete
    }

    /// Updates the eligible leader replicas. The leader commits nothing while the ISR is below the
    /// minimum, so a replica that leaves the ISR then has every committed record
    /// (`replication::Partition::committed_end`).
    fn update_eligible(&mut self) {
        let min_isr = self.required_isr();
        let special = &mut self.special;
        if self.isr.len() >= min_isr {
            special.eligible.clear();
            special.last_known.clear();
            return;
        }
        let others = self.replicas.iter().filter(|id| !self.isr.contains(id));
        let lost = |id: &BrokerId| {
            self.lost
                .filter(|(lost, _)| lost == id)
                .map_or(Loss::Nothing, |(_, loss)| loss)
        };
        let unverified = self.before.unverified_isr_member();
        let was_in_sync = |id: &BrokerId| self.before.isr.contains(id) && Some(*id) != unverified;
        let had_all_records = |id: &BrokerId| special.eligible.contains(id) || was_in_sync(id);
        let eligible: Vec<BrokerId> = others
            .clone()
            .filter(|id| had_all_records(id) && lost(id) == Loss::Nothing)
            .copied()
            .collect();
        let was_known = |id: &BrokerId| had_all_records(id) || special.last_known.contains(id);
        special.last_known = others
            .filter(|id| was_known(id) && !eligible.contains(id) && lost(id) != Loss::All)
            .copied()
            .collect();
        special.eligible = eligible;
    }

    /// Returns the ISR size that the leader will require ([`PartitionImage::required_isr`]). With a
    /// higher one, a new replica that leaves the ISR would become eligible and block all writes.
    fn required_isr(&self) -> usize {
        let original = self
            .replicas
            .len()
            .saturating_sub(self.special.adding.len());
        self.rules.min_isr.min(original.max(1))
    }

    pub(super) fn can_lead(&self, broker: BrokerId) -> bool {
        let is_lost = self.lost.is_some_and(|(lost, _)| lost == broker);
        !is_lost && can_lead(self.image, self.before, broker)
    }

    /// Elects a leader: from the ISR, else from the eligible replicas, else the unclean leader.
    /// Returns `BrokerId::NONE` if there is no candidate.
    fn elect(&mut self) -> BrokerId {
        let can_lead = |id: &BrokerId| self.can_lead(*id);
        let replicas = || self.replicas.iter().copied();
        let first = replicas().take(1).filter(|_| self.prefers_first);
        let in_order = first.chain([self.before.leader]).chain(replicas());
        let in_sync = in_order.filter(|id| self.isr.contains(id) && can_lead(id));
        if let Some(leader) = first_outside_maintenance(self.image, in_sync) {
            return leader;
        }
        let special = &self.special;
        let eligible = replicas().find(|id| special.eligible.contains(id) && can_lead(id));
        if let Some(leader) = eligible {
            // The previous ISR members are all down, but they too have every committed record.
            let had_all_records =
                |id: &BrokerId| special.eligible.contains(id) || self.isr.contains(id);
            let eligible = replicas()
                .filter(|id| *id != leader && had_all_records(id))
                .collect();
            self.special.eligible = eligible;
            self.isr = vec![leader];
            return leader;
        }
        match self.unclean_leader.filter(can_lead) {
            Some(leader) => {
                self.special.eligible.clear();
                self.special.last_known.clear();
                self.isr = vec![leader];
                leader
            }
            None => BrokerId::NONE,
        }
    }

    /// Refills an empty ISR with an eligible replica, preferably its last member. Without one, the
    /// last member returns as unverified.
    fn keep_isr_non_empty(&mut self) {
        if !self.isr.is_empty() {
            return;
        }
        let was_in_sync = |id: &&BrokerId| self.before.isr.contains(id);
        let special = &mut self.special;
        let eligible = special.eligible.iter().find(was_in_sync);
        if let Some(last) = eligible.or(special.eligible.first()).copied() {
            special.eligible.retain(|id| *id != last);
            self.isr.push(last);
            return;
        }
        let last = self.replicas.iter().find(was_in_sync);
        if let Some(last) = last.or(self.replicas.first()).copied() {
            special.last_known.retain(|id| *id != last);
            special.last_known.push(last);
            self.isr.push(last);
        }
    }

    /// Whether the ISR had a member outside `brokers` before this change.
    pub(super) fn had_isr_member_outside(&self, brokers: &[BrokerId]) -> bool {
        self.before.isr.iter().any(|id| !brokers.contains(id))
    }

    /// Returns the log directory of a replica; for a new replica, that of [`directory_on`].
    fn directory_of(&self, broker: BrokerId) -> DirectoryId {
        if self.before.replicas.contains(&broker) {
            self.before.directory_of(broker)
        } else {
            directory_on(self.image, broker)
        }
    }
}

/// Returns the first candidate that is not in maintenance, or else the first one.
pub(super) fn first_outside_maintenance(
    image: &Image,
    candidates: impl Iterator<Item = BrokerId>,
) -> Option<BrokerId> {
    candidates.min_by_key(|id| image.operations.is_in_maintenance(*id))
}

/// Whether a broker is alive and its replica is in an online directory.
pub(super) fn can_lead(image: &Image, partition: &PartitionImage, broker: BrokerId) -> bool {
    is_alive(image, broker) && !image.is_in_offline_directory(partition, broker)
}

/// Whether a broker is registered and not fenced.
pub(super) fn is_alive(image: &Image, broker: BrokerId) -> bool {
    image
        .brokers
        .get(&broker)
        .is_some_and(|broker| !broker.fenced)
}

/// Returns the directory for a new replica: the broker's only directory, or zero to let the broker
/// choose.
pub(super) fn directory_on(image: &Image, broker: BrokerId) -> DirectoryId {
    match image
        .brokers
        .get(&broker)
        .map(|broker| &*broker.directories)
    {
        Some([only]) => *only,
        _ => DirectoryId::ZERO,
    }
}
