//! Elects the most complete replica when none is known to have every committed record (the unclean
//! recovery of KIP-966).
//!
//! That happens on an operator's request, with `unclean.leader.election.enable`, and when the last
//! ISR member has returned from a power loss or a disk failure. Invariant: an automatic election
//! waits for the report of every replica that can lead, for at most [`REPORT_TIMEOUT`].

use std::collections::BTreeMap;
use std::time::Duration;

use super::candidates::{
    IntactCopies, Key, LogEndReport, LogEnds, has_unreported, most_complete, requested_leader,
};
use super::partition_changes::can_lead;
use super::requests::{Election, Request};
use super::{Controller, Planner};
use crate::effective_config::EffectiveConfig;
use crate::image::{Image, PartitionImage, TopicImage};
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use milena_settings::key;
use milena_wire::model::election::{Candidate, ElectionPlan, ElectionPlans, ReplicaState};
use milena_wire::model::{BrokerId, LeaderEpoch};

/// The interval at which the active controller submits [`Request::AdvanceElections`] to itself.
pub const ELECTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long an election waits for a live broker's report. An earlier release sends none.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of partitions in [`ElectionPlans`].
const PLANS_MAX: usize = 10_000;

/// The active controller's volatile state.
#[derive(Debug, Default)]
pub(super) struct RecoveryState {
    pub(super) log_ends: LogEnds,
    /// The automatic elections that are being delayed.
    waits: BTreeMap<Key, Wait>,
    /// The metadata version in which no election was due.
    idle_at: Option<u64>,
}

/// How long an automatic election has been delayed.
#[derive(Debug, Clone, Copy, Default)]
struct Wait {
    leader_epoch: LeaderEpoch,
    total: Duration,
    /// The time since the reports of the live replicas were last complete.
    for_reports: Duration,
}

impl Controller {
    /// Whether the request ranks replicas whose reports have not arrived yet. The caller then
    /// delays it, for at most [`REPORT_TIMEOUT`].
    pub fn awaits_reports(&self, request: &Request) -> bool {
        let image = self.planned();
        let is_incomplete = |(topic, index, partition): Leaderless<'_>| {
            let log_ends = &self.recovery.log_ends;
            has_unreported(&log_ends.candidates(image, (topic.id, index), partition))
        };
        match request {
            Request::ElectLeaders {
                election: Election::Unclean,
                topics: Some(topics),
            } => topics.iter().any(|(name, indexes)| {
                let topic = image.topic(name);
                let named = |index: &i32| leaderless(topic?, *index);
                indexes.iter().filter_map(named).any(is_incomplete)
            }),
            Request::ElectLeaders {
                election: Election::Unclean,
                topics: None,
            } => all_leaderless(image, None).any(is_incomplete),
            Request::PlanElections { topic } => {
                all_leaderless(image, topic.as_deref()).any(is_incomplete)
            }
            _ => false,
        }
    }
}

impl Planner<'_, '_> {
    /// Stores a broker's report, and holds the elections that waited for it.
    pub(super) fn report_log_ends(&mut self, report: LogEndReport, intact: IntactCopies) {
        let keys: Vec<Key> = report.replicas.iter().map(|it| it.partition).collect();
        let image = self.image().clone();
        self.controller
            .recovery
            .log_ends
            .insert(&image, report, intact);
        for (id, index) in keys {
            let topic = image.topic_by_id(&id);
            if let Some(partition) = topic.and_then(|topic| leaderless(topic, index)) {
                let wait = self.controller.recovery.waits.get(&(id, index)).copied();
                self.elect_automatically(partition, wait);
            }
        }
    }

    /// Advances the delayed elections by [`ELECTION_INTERVAL`].
    pub(super) fn advance_elections(&mut self) {
        let image = self.image().clone();
        if self.controller.recovery.idle_at == Some(image.version) {
            return;
        }
        let earlier = std::mem::take(&mut self.controller.recovery.waits);
        for partition @ (topic, index, _) in all_leaderless(&image, None) {
            let key = (topic.id, index);
            let wait = earlier.get(&key).map(|wait| Wait {
                total: wait.total + ELECTION_INTERVAL,
                for_reports: wait.for_reports + ELECTION_INTERVAL,
                ..*wait
            });
            self.elect_automatically(partition, wait);
        }
        let recovery = &mut self.controller.recovery;
        recovery.idle_at = recovery.waits.is_empty().then_some(image.version);
    }

    /// Elects a leader if the settings allow it and the wait is over, or else records the wait.
    fn elect_automatically(
        &mut self,
        (topic, index, partition): Leaderless<'_>,
        wait: Option<Wait>,
    ) {
        let key = (topic.id, index);
        let candidates = self.candidates(key, partition);
        let leader_epoch = partition.leader_epoch;
        let mut wait = wait
            .filter(|wait| wait.leader_epoch == leader_epoch)
            .unwrap_or(Wait {
                leader_epoch,
                ..Wait::default()
            });
        if let Some(in_sync) = partition.restoring_replicas() {
            let (copies, is_unreported) = self.intact_copies(key, in_sync, &candidates);
            if !copies.is_empty() && is_unreported && wait.total < REPORT_TIMEOUT {
                return self.delay_election(key, wait);
            }
            self.controller.recovery.waits.remove(&key);
            return self.elect_restored(key, partition, &copies);
        }
        let Some(best) = most_complete(&candidates) else {
            return;
        };
        let has_returned = |id| can_lead(self.image(), partition, id);
        let needs_all_replicas = if self.election_rules(topic).unclean {
            best.state.log_end().is_some_and(|end| end.is_new())
        } else if partition.unverified_isr_member().is_some_and(has_returned) {
            true
        } else {
            return;
        };
        let is_unreported = has_unreported(&candidates);
        if !is_unreported {
            wait.for_reports = Duration::ZERO;
        }
        let awaits_report = is_unreported && wait.for_reports < REPORT_TIMEOUT;
        let awaits_replica = needs_all_replicas
            && candidates.iter().any(|it| it.state.may_return())
            && wait.total < self.replica_timeout();
        if awaits_report || awaits_replica {
            self.delay_election(key, wait);
        } else {
            self.elect_unclean(key, best.broker);
        }
    }

    fn delay_election(&mut self, key: Key, wait: Wait) {
        self.controller.recovery.waits.insert(key, wait);
        self.controller.recovery.idle_at = None;
    }

    fn replica_timeout(&self) -> Duration {
        let config = self.config();
        EffectiveConfig::of_broker(self.image(), &config.tables, config.node)
            .millis(key!("milena.unclean.recovery.wait.ms"))
    }

    /// Holds the unclean election that an operator has requested.
    pub(super) fn elect_on_request(&mut self, key: Key) -> Result<(), Refusal> {
        let topic = self.image().topic_by_id(&key.0);
        let (.., partition) = topic
            .and_then(|topic| leaderless(topic, key.1))
            .ok_or(Refusal::ElectionNotNeeded)?;
        let candidates = self.candidates(key, partition);
        let leader = requested_leader(&candidates).ok_or(Refusal::EligibleLeadersNotAvailable)?;
        if leader.state == ReplicaState::Lost {
            self.recreate_replica(key, leader.broker)?;
        }
        self.elect_unclean(key, leader.broker);
        Ok(())
    }

    /// Assigns a lost replica to a directory that its broker has. The broker starts an empty log
    /// there.
    fn recreate_replica(&mut self, (topic, index): Key, id: BrokerId) -> Result<(), Refusal> {
        let broker = self.registered(id)?;
        let directories = broker.directories.iter();
        let directory = directories.min_by_key(|it| broker.cordoned.contains(it));
        self.write(MetadataRecord::AssignDirectory {
            broker: id,
            directory: *directory.ok_or(Refusal::EligibleLeadersNotAvailable)?,
            partitions: vec![(topic, vec![index])],
        });
        Ok(())
    }

    /// Makes `leader` the only ISR member, because the previous ones may have records that it lacks.
    fn elect_unclean(&mut self, key: Key, leader: BrokerId) {
        self.controller.recovery.waits.remove(&key);
        self.change_partition(key, |builder| builder.unclean_leader = Some(leader));
    }

    /// Returns the outcomes that requested unclean elections would have.
    pub(super) fn plan_elections(&self, topic: Option<&str>) -> ElectionPlans {
        let plan = |(topic, index, partition): Leaderless<'_>| {
            let mut candidates = self.candidates((topic.id, index), partition);
            let leader = requested_leader(&candidates).map(|leader| leader.broker);
            // An online replica with an intact copy would lead a restored partition already.
            if partition.restoring_replicas().is_some() {
                for candidate in &mut candidates {
                    candidate.was_in_sync &= candidate.state.log_end().is_none();
                }
            }
            ElectionPlan {
                topic: topic.name.to_string(),
                partition: index,
                leader,
                candidates,
            }
        };
        let mut partitions = all_leaderless(self.image(), topic);
        ElectionPlans {
            partitions: partitions.by_ref().take(PLANS_MAX).map(plan).collect(),
            omitted: partitions.count() as u64,
        }
    }

    fn candidates(&self, key: Key, partition: &PartitionImage) -> Vec<Candidate> {
        let log_ends = &self.controller.recovery.log_ends;
        log_ends.candidates(self.image(), key, partition)
    }
}

/// A partition without a leader, with its topic and its index.
type Leaderless<'a> = (&'a TopicImage, i32, &'a PartitionImage);

fn leaderless(topic: &TopicImage, index: i32) -> Option<Leaderless<'_>> {
    let partition = topic.partition(index)?;
    (partition.leader == BrokerId::NONE).then_some((topic, index, partition))
}

/// Returns the leaderless partitions of the topic with this name, or of all topics, in name order.
fn all_leaderless<'a>(
    image: &'a Image,
    name: Option<&'a str>,
) -> impl Iterator<Item = Leaderless<'a>> {
    image
        .topic_ids
        .iter()
        .filter(move |(topic, _)| name.is_none_or(|name| name == &***topic))
        .filter_map(|(_, id)| image.topic_by_id(id))
        .flat_map(|topic| {
            let indexes = (0..).take(topic.partitions.len());
            indexes.filter_map(move |index| leaderless(topic, index))
        })
}
