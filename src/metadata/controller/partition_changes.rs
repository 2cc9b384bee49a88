//! What becomes of a partition when its replicas, or the brokers that have them, change (Kafka's
//! `PartitionChangeBuilder`).
//!
//! Whoever plans a change says what shall be; a [`Draft`] draws the consequences: a reassignment that is
//! complete ends, who drops out while fewer than `min.insync.replicas` are in sync stays an eligible
//! leader (KIP-966), and another leader is elected if the old one cannot stay. Invariants: the leader is in
//! sync; one replica always is, also when its broker is gone, since it has every committed record.

use super::elections::can_lead;
use super::partitions::directory_on;
use crate::image::{Image, PartitionImage};
use crate::records::MetadataRecord;
use crate::special_replicas::SpecialReplicas;
use milena_wire::model::{BrokerId, DirectoryId, TopicId};

/// What the settings of a topic say about its leaders.
#[derive(Debug, Clone, Copy)]
pub(super) struct ElectionRules {
    /// A replica that lacks records may lead when no other one can.
    pub(super) unclean: bool,
    /// `min.insync.replicas`.
    pub(super) min_isr: usize,
}

/// What a broker that is gone may lack of what it had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Nothing,
    /// The newest records: its machine lost its power.
    Newest,
    /// All of them: its disk is gone.
    All,
}

/// A partition as it shall be; at first as it is.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    image: &'a Image,
    before: &'a PartitionImage,
    pub(super) rules: ElectionRules,
    pub(super) replicas: Vec<BrokerId>,
    pub(super) isr: Vec<BrokerId>,
    pub(super) special: SpecialReplicas,
    /// The first replica shall lead, if it can.
    pub(super) prefers_first: bool,
    /// A broker that leads nothing from now on.
    lost: Option<(BrokerId, Loss)>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        image: &'a Image,
        before: &'a PartitionImage,
        rules: ElectionRules,
    ) -> Draft<'a> {
        Draft {
            image,
            before,
            rules,
            replicas: before.replicas.to_vec(),
            isr: before.isr.to_vec(),
            special: before.special().clone(),
            prefers_first: false,
            lost: None,
        }
    }

    /// A broker is gone.
    pub(super) fn lose(&mut self, broker: BrokerId, loss: Loss) {
        self.isr.retain(|id| *id != broker);
        self.lost = Some((broker, loss));
    }

    /// The records that make the partition what follows from this draft; none when it stays as it is.
    pub(super) fn records(mut self, (topic_id, partition): (TopicId, i32)) -> Vec<MetadataRecord> {
        self.complete_reassignment();
        self.choose_eligible();
        let leader = self.elect();
        // Whoever was elected is in sync now, and nobody else may be left to wait for.
        if self.complete_reassignment() {
            self.choose_eligible();
        }
        self.keep_one_in_sync();
        self.assert_invariants(leader);
        let before = self.before;
        // Who was a replica must not fetch as one any more, so the leader epoch rises also when the
        // leader stays.
        let removes = before.replicas.iter().any(|id| !self.replicas.contains(id));
        let leader = (leader != before.leader || removes).then_some(leader);
        let directories = || self.replicas.iter().map(|id| self.directory_of(*id));
        let moves = *self.replicas != *before.replicas;
        let replicas = moves.then(|| (self.replicas.clone(), directories().collect()));
        let isr = (*self.isr != *before.isr).then_some(self.isr);
        let special = self.special;
        let special = special.records_since(before.special(), (topic_id, partition));
        let special: Vec<MetadataRecord> = special.collect();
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
        let Draft { replicas, isr, .. } = self;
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

    /// Ends the reassignment once all that it adds are in sync, and no fewer than `min.insync.replicas`.
    /// When it leaves fewer replicas than there were, all of them must be, or it would take away the
    /// last good ones. Says whether it did.
    fn complete_reassignment(&mut self) -> bool {
        if !self.special.is_reassigning() {
            return false;
        }
        let SpecialReplicas {
            adding, removing, ..
        } = &self.special;
        let stays = |id: &BrokerId| !removing.contains(id);
        let staying = |ids: &[BrokerId]| ids.iter().copied().filter(stays).collect::<Vec<_>>();
        let (replicas, isr) = (staying(&self.replicas), staying(&self.isr));
        let expected = match adding.len() < removing.len() {
            true => replicas.clone(),
            false => staying(adding),
        };
        // While nobody leads, an eligible leader that is to go may be the first to come back.
        let is_led = isr.iter().any(|id| self.can_lead(*id));
        let is_safe = is_led && isr.len() >= self.enough_in_sync(&replicas);
        let is_complete = is_safe && expected.iter().all(|id| isr.contains(id));
        if is_complete {
            (self.replicas, self.isr) = (replicas, isr);
            self.special.adding.clear();
            self.special.removing.clear();
        }
        is_complete
    }

    /// While too few are in sync the leader commits nothing, so who drops out then keeps all that is
    /// committed (`replication::Partition::committed_end`).
    fn choose_eligible(&mut self) {
        let enough = self.enough_in_sync(&self.replicas);
        let special = &mut self.special;
        if self.isr.len() >= enough {
            special.eligible.clear();
            special.last_known.clear();
            return;
        }
        let others = self.replicas.iter().filter(|id| !self.isr.contains(id));
        let lost = |id: &BrokerId| {
            let lost = self.lost.filter(|(lost, _)| lost == id);
            lost.map_or(Loss::Nothing, |(_, loss)| loss)
        };
        let was = |id: &BrokerId| special.eligible.contains(id) || self.before.isr.contains(id);
        let eligible = others
            .clone()
            .filter(|id| was(id) && lost(id) == Loss::Nothing);
        let eligible: Vec<BrokerId> = eligible.copied().collect();
        let was_known = |id: &BrokerId| was(id) || special.last_known.contains(id);
        let last_known = others.filter(|id| was_known(id) && !eligible.contains(id));
        let last_known = last_known.filter(|id| lost(id) != Loss::All);
        special.last_known = last_known.copied().collect();
        special.eligible = eligible;
    }

    /// Kafka's `effectiveMinIsr`, as the leader counts it.
    fn enough_in_sync(&self, replicas: &[BrokerId]) -> usize {
        self.rules.min_isr.min(replicas.len())
    }

    pub(super) fn can_lead(&self, broker: BrokerId) -> bool {
        let is_lost = self.lost.is_some_and(|(lost, _)| lost == broker);
        !is_lost && can_lead(self.image, self.before, broker)
    }

    /// The leader: one in sync, else an eligible one, else any if the topic allows that; none if nobody
    /// is there.
    fn elect(&mut self) -> BrokerId {
        let can_lead = |id: &BrokerId| self.can_lead(*id);
        let replicas = || self.replicas.iter().copied();
        let first = replicas().take(1).filter(|_| self.prefers_first);
        let mut in_order = first.chain([self.before.leader]).chain(replicas());
        if let Some(leader) = in_order.find(|id| self.isr.contains(id) && can_lead(id)) {
            return leader;
        }
        let special = &self.special;
        let eligible = replicas().find(|id| special.eligible.contains(id) && can_lead(id));
        if let Some(leader) = eligible {
            // Those in sync before, all of them away, have as much.
            let was = |id: &BrokerId| special.eligible.contains(id) || self.isr.contains(id);
            let eligible = replicas().filter(|id| *id != leader && was(id)).collect();
            self.special.eligible = eligible;
            self.isr = vec![leader];
            return leader;
        }
        let known = special.last_known.iter().copied();
        let any = known.chain(replicas()).find(can_lead);
        match any.filter(|_| self.rules.unclean) {
            Some(leader) => {
                self.special.eligible.clear();
                self.special.last_known.clear();
                self.isr = vec![leader];
                leader
            }
            None => BrokerId::NONE,
        }
    }

    /// Leaves the last one in sync, or an eligible one, in its place.
    fn keep_one_in_sync(&mut self) {
        if !self.isr.is_empty() {
            return;
        }
        let was_in_sync = |id: &&BrokerId| self.before.isr.contains(id);
        let eligible = &self.special.eligible;
        let last = eligible.iter().find(was_in_sync).or(eligible.first());
        let last = last.or_else(|| self.replicas.iter().find(was_in_sync));
        self.isr = last
            .or(self.replicas.first())
            .copied()
            .into_iter()
            .collect();
        let isr = &self.isr;
        self.special.eligible.retain(|id| !isr.contains(id));
    }

    /// The log directory of a replica: a new one goes to the broker's only one, else the broker chooses.
    fn directory_of(&self, broker: BrokerId) -> DirectoryId {
        match self.before.replicas.contains(&broker) {
            true => self.before.directory_of(broker),
            false => directory_on(self.image, broker),
        }
    }
}
