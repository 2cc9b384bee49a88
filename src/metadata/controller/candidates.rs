//! Ranks the replicas of a partition that has no leader, from the log ends that brokers report.
//!
//! The reports are not stored in the metadata log, so brokers repeat them. Invariant: a report
//! counts only for the registration that sent it, and for the leader epoch in which it was taken.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::image::{Image, PartitionImage};
use milena_wire::model::election::{Candidate, LogEnd, ReplicaState};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, TopicId};

/// A topic id and a partition index.
pub(super) type Key = (TopicId, i32);

/// A broker's report on its replicas of partitions without a leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEndReport {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    /// Sorted by partition. A replica whose log may still be opened is left out.
    pub replicas: Vec<ReportedReplica>,
}

/// One replica in a [`LogEndReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedReplica {
    pub partition: (TopicId, i32),
    /// The leader epoch of the partition in the broker's metadata.
    pub leader_epoch: LeaderEpoch,
    /// `None` if the broker runs without the replica's log directory.
    pub log_end: Option<LogEnd>,
}

/// The replicas in a [`LogEndReport`] that were restored from an intact copy, with their log start
/// offsets. Sorted by partition.
pub type IntactCopies = Vec<((TopicId, i32), Offset)>;

/// The latest report of each broker.
#[derive(Debug, Default)]
pub(super) struct LogEnds(BTreeMap<BrokerId, (LogEndReport, IntactCopies)>);

impl LogEnds {
    pub(super) fn insert(&mut self, image: &Image, report: LogEndReport, intact: IntactCopies) {
        self.0.insert(report.broker, (report, intact));
        self.0.retain(|id, _| image.brokers.contains_key(id));
    }

    /// Returns the start offset of a replica that its latest report lists as an intact copy.
    pub(super) fn intact_start(&self, broker: BrokerId, key: Key) -> Option<Offset> {
        let (_, intact) = self.0.get(&broker)?;
        let place = intact.binary_search_by_key(&key, |(key, _)| *key);
        Some(intact.get(place.ok()?)?.1)
    }

    /// Returns the replicas of a partition, in assignment order.
    pub(super) fn candidates(
        &self,
        image: &Image,
        key: Key,
        partition: &PartitionImage,
    ) -> Vec<Candidate> {
        let special = partition.special();
        let in_sync = [&*partition.isr, &special.eligible, &special.last_known];
        let candidate = |broker: &BrokerId| Candidate {
            broker: *broker,
            was_in_sync: in_sync.iter().any(|ids| ids.contains(broker)),
            state: self.state(image, key, partition, *broker),
        };
        partition.replicas.iter().map(candidate).collect()
    }

    fn state(
        &self,
        image: &Image,
        key: Key,
        partition: &PartitionImage,
        id: BrokerId,
    ) -> ReplicaState {
        let Some(broker) = image.brokers.get(&id) else {
            return ReplicaState::Unregistered;
        };
        if broker.fenced {
            return ReplicaState::Fenced;
        }
        let reported = self
            .find(id, broker.broker_epoch, key)
            .filter(|replica| replica.leader_epoch == partition.leader_epoch)
            .map(|replica| replica.log_end);
        match (image.is_in_offline_directory(partition, id), reported) {
            (false, Some(Some(end))) => ReplicaState::Online(end),
            (true, Some(None)) => ReplicaState::Lost,
            (false, _) => ReplicaState::Unreported,
            (true, _) => ReplicaState::Offline,
        }
    }

    fn find(&self, broker: BrokerId, broker_epoch: i64, key: Key) -> Option<&ReportedReplica> {
        let report = self.0.get(&broker).map(|(report, _)| report);
        let replicas = &report
            .filter(|it| it.broker_epoch == broker_epoch)?
            .replicas;
        let place = replicas.binary_search_by_key(&key, |it| it.partition);
        replicas.get(place.ok()?)
    }
}

/// Returns the replica that can lead and has the most complete log. Among equals, one that was in
/// sync is preferred, and then the first.
///
/// A broker of an earlier release never reports. It would truncate without saving its records,
/// so its replica wins unless the best reported one was in sync and has records.
pub(super) fn most_complete(candidates: &[Candidate]) -> Option<&Candidate> {
    let preferred = || {
        let in_sync = candidates.iter().filter(|it| it.was_in_sync);
        in_sync.chain(candidates.iter().filter(|it| !it.was_in_sync))
    };
    let reported = preferred()
        .filter_map(|candidate| Some((candidate, candidate.state.log_end()?)))
        .reduce(|best, next| {
            if next.1.is_ahead_of(best.1) {
                next
            } else {
                best
            }
        });
    let unreported = preferred().find(|it| it.state == ReplicaState::Unreported);
    match (reported, unreported) {
        (Some((best, end)), Some(other)) if end.is_new() || !best.was_in_sync => Some(other),
        (Some((best, _)), _) => Some(best),
        (None, other) => other,
    }
}

/// Returns the replica that an operator's election makes the leader. If every log is lost, that is
/// one of the lost replicas, which then starts empty.
pub(super) fn requested_leader(candidates: &[Candidate]) -> Option<&Candidate> {
    most_complete(candidates).or_else(|| {
        let may_return = candidates.iter().any(|it| it.state.may_return());
        let lost = candidates.iter().find(|it| it.state == ReplicaState::Lost);
        lost.filter(|_| !may_return)
    })
}

pub(super) fn has_unreported(candidates: &[Candidate]) -> bool {
    candidates
        .iter()
        .any(|it| it.state == ReplicaState::Unreported)
}
