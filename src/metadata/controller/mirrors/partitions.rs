//! The state changes of a mirror topic's partitions.
//!
//! Invariants: only the current leader reports. A state in which the leader treats its log
//! differently begins with a new leader epoch, which fences the appends of the previous state.

use serde::{Deserialize, Serialize};

use crate::controller::Planner;
use crate::controller::partitions::SKIPPED_EPOCH_MAX;
use crate::mirrors::{MirrorPartition, is_seamless};
use crate::recovery::epoch_beyond;
use crate::topic_policy::is_protected;
use crate::{MetadataRecord, PartitionImage, Refusal, TopicImage, deletion_hold};
use milena_replication::deletion::{Cause, NodeFacts, decide};
use milena_wire::model::mirror::{Failure, PartitionState, Realignment, TopicMode};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, RemoteLog, Timestamp, TopicId};

type Key = (TopicId, i32);

/// How often a first copy starts again by itself because it may have missed tombstones.
const FIRST_COPY_RESTARTS_MAX: u8 = 3;
/// The realignment that copies a partition again.
const RESTART: Realignment = Realignment::TruncateTo(Offset::ZERO);

/// The state that a leader has found or reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    pub key: Key,
    pub leader_epoch: LeaderEpoch,
    pub state: PartitionState,
}

fn states(topic: &TopicImage) -> impl Iterator<Item = (Key, &PartitionState)> {
    let partitions = (0..).zip(&topic.partitions);
    partitions.filter_map(|(index, it)| Some(((topic.id, index), &it.mirror.as_ref()?.state)))
}

/// Whether a partition of the topic has stopped copying for good.
pub(super) fn is_sealed(topic: &TopicImage) -> bool {
    states(topic).any(|(_, state)| !state.is_copy())
}

/// Whether each partition is sealed already, or copies and has a known end.
pub(super) fn is_drained(topic: &TopicImage, end_of: impl Fn(Key) -> Option<Offset>) -> bool {
    states(topic).all(|(key, state)| {
        !state.is_copy() || *state == PartitionState::Copying && end_of(key).is_some()
    })
}

/// Whether a leader may move a partition from one state to another.
fn may_report(from: &PartitionState, to: &PartitionState) -> bool {
    use PartitionState::{Copying, Failed, Promoted, Realigning, Sealing};
    matches!(
        (from, to),
        (Copying, Failed(_) | Realigning(Realignment::SkipTo(_)))
            | (Realigning(_), Copying)
            | (Sealing { .. }, Promoted(_))
            // The leader lacks records that an earlier one had when the promotion was decided.
            | (Sealing { source_end: Some(_), .. }, Copying)
    )
}

/// Returns how a failed partition can continue, or why it cannot.
fn remedy(failure: Failure, partition: &PartitionImage) -> Result<Realignment, &'static str> {
    let realignment = match failure {
        Failure::RecordsDeleted { source_start, .. } => Realignment::SkipTo(source_start),
        Failure::Diverged { offset, .. } => Realignment::TruncateTo(offset),
        Failure::TombstonesMissed { .. } => RESTART,
        Failure::TopicReplaced => {
            return Err(
                "the source has replaced its topic. If the original has been restored there, use --resume",
            );
        }
    };
    match (realignment, partition.remote()) {
        (Realignment::TruncateTo(offset), Some(remote)) if offset < remote.resume_offset() => {
            Err("the records to remove are in tiered storage")
        }
        _ => Ok(realignment),
    }
}

impl Planner<'_, '_> {
    fn partition_at(&self, (topic, index): Key) -> Option<&PartitionImage> {
        self.image().topic_by_id(&topic)?.partition(index)
    }

    pub(super) fn write_mirror_partition(&mut self, key: Key, mirror: Option<MirrorPartition>) {
        self.write(MetadataRecord::MirrorPartition {
            topic_id: key.0,
            partition: key.1,
            mirror: mirror.map(Box::new),
        });
    }

    fn write_first_copy(&mut self, (topic_id, partition): Key, restarts: Option<u8>) {
        self.write(MetadataRecord::FirstCopy {
            topic_id,
            partition,
            restarts,
        });
    }

    pub(super) fn end_first_copies(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            let partition = self.partition_at(key);
            if partition.is_some_and(|partition| partition.first_copy_restarts.is_some()) {
                self.write_first_copy(key, None);
            }
        }
    }

    /// Enters a state, and starts the leader epoch that it needs.
    fn enter(&mut self, key: Key, state: PartitionState, restarted: Option<Timestamp>) {
        let Some(partition) = self.partition_at(key).cloned() else {
            return;
        };
        let Some(before) = partition.mirror.as_deref() else {
            return;
        };
        let next_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        let begins_own_batches =
            matches!(state, PartitionState::Promoted(_)) && is_seamless(self.image());
        let epoch = match (&before.state, &state) {
            // The abort markers of the seal belong to the source's producers.
            _ if begins_own_batches => Some(next_epoch),
            (_, PartitionState::Sealing { epoch, .. }) => Some(*epoch),
            (_, PartitionState::Realigning(_))
            | (PartitionState::Sealing { .. }, PartitionState::Copying) => Some(next_epoch),
            _ => None,
        };
        if let (PartitionState::Realigning(Realignment::SkipTo(start)), Some(remote)) =
            (&state, partition.remote())
        {
            self.write(MetadataRecord::RemoteLog {
                topic_id: key.0,
                partition: key.1,
                log: RemoteLog {
                    log_start: remote.log_start.max(*start),
                    ..*remote
                },
            });
        }
        let started = restarted.unwrap_or(before.started);
        self.write_mirror_partition(key, Some(MirrorPartition { state, started }));
        if let Some(epoch) = epoch {
            self.skip_to_epoch(key.0, key.1, epoch);
        }
        if begins_own_batches {
            self.end_first_copies([key]);
            self.write(MetadataRecord::FirstOwnEpoch {
                topic_id: key.0,
                partition: key.1,
                epoch: next_epoch.0,
            });
        }
    }

    fn realign(&mut self, key: Key, realignment: Realignment, now: Timestamp) {
        let restarted = (realignment == RESTART).then_some(now);
        self.enter(key, PartitionState::Realigning(realignment), restarted);
    }

    /// Continues a partition that retention or compaction has overtaken during its first copy. That
    /// discards no record that the source still has. Returns `false` if the operator must decide.
    fn continue_first_copy(&mut self, key: Key, failure: Failure, now: Timestamp) -> bool {
        let image = self.image();
        let Some((topic, partition)) = image.topic_by_id(&key.0).zip(self.partition_at(key)) else {
            return false;
        };
        let is_protected = is_protected(image, &topic.name);
        let facts = NodeFacts {
            is_held: deletion_hold::stored(image) == Some(true),
            is_clock_confirmed: false,
            wall: now,
        };
        let restarts = match (failure, partition.first_copy_restarts) {
            _ if decide(Cause::SourceStart { is_protected }, facts).is_err() => return false,
            (Failure::RecordsDeleted { .. }, Some(restarts)) => restarts,
            (Failure::TombstonesMissed { .. }, Some(restarts @ ..FIRST_COPY_RESTARTS_MAX)) => {
                restarts + 1
            }
            _ => return false,
        };
        let Ok(realignment) = remedy(failure, partition) else {
            return false;
        };
        self.write_first_copy(key, Some(restarts));
        self.realign(key, realignment, now);
        true
    }

    /// Makes the new partitions of a topic copy, in a leader epoch above those of their batches.
    pub(super) fn start_copying(&mut self, id: TopicId, source_epoch: LeaderEpoch, now: Timestamp) {
        let Some(topic) = self.image().topic_by_id(&id).cloned() else {
            return;
        };
        let epoch = epoch_beyond(source_epoch).min(SKIPPED_EPOCH_MAX);
        let partitions = (0..).zip(&topic.partitions);
        for (index, partition) in partitions.filter(|(_, it)| it.mirror.is_none()) {
            self.skip_to_epoch(id, index, epoch.max(partition.leader_epoch));
            let copying = MirrorPartition {
                state: PartitionState::Copying,
                started: now,
            };
            self.write_mirror_partition((id, index), Some(copying));
            if is_seamless(self.image()) {
                self.write_first_copy((id, index), Some(0));
            }
        }
    }

    /// Stops copying. The new epoch is also above those that the source has used in the meantime.
    pub(super) fn seal(&mut self, topic: &TopicImage, end_of: impl Fn(Key) -> Option<Offset>) {
        for ((key, state), partition) in states(topic).zip(&topic.partitions) {
            let source_end = end_of(key);
            let epoch = match state {
                // A failover overtakes a planned promotion.
                PartitionState::Sealing { epoch, .. } if source_end.is_none() => {
                    self.waive_source_end(key, *epoch);
                    continue;
                }
                state if !state.is_copy() => continue,
                _ => epoch_beyond(partition.leader_epoch),
            };
            self.enter(key, PartitionState::Sealing { epoch, source_end }, None);
        }
    }

    fn waive_source_end(&mut self, key: Key, epoch: LeaderEpoch) {
        let before = self.partition_at(key).and_then(|it| it.mirror.as_deref());
        if let Some(started) = before.map(|it| it.started) {
            let source_end = None;
            let state = PartitionState::Sealing { epoch, source_end };
            self.write_mirror_partition(key, Some(MirrorPartition { state, started }));
        }
    }

    pub(super) fn retry_failed(&mut self, topic: &TopicImage) {
        for (key, state) in states(topic) {
            if matches!(state, PartitionState::Failed(_)) {
                self.enter(key, PartitionState::Copying, None);
            }
        }
    }

    /// Realigns the failed partitions of a topic, either all or none.
    pub(super) fn recover(&mut self, topic: &TopicImage, now: Timestamp) -> Result<(), Refusal> {
        let refuse = |reason| {
            Refusal::InvalidRequest(format!(
                "{} cannot be recovered, because {reason}. Keep the copy with --stop, or delete the topic here to mirror it again.",
                topic.name
            ))
        };
        let mut planned = Vec::new();
        for ((key, state), partition) in states(topic).zip(&topic.partitions) {
            if let PartitionState::Failed(failure) = state {
                planned.push((key, remedy(*failure, partition).map_err(refuse)?));
            }
        }
        for (key, realignment) in planned {
            self.realign(key, realignment, now);
        }
        Ok(())
    }

    /// Applies the reports that are still current. Returns whether a topic became promoted.
    pub(super) fn apply_reports(
        &mut self,
        leader: BrokerId,
        reports: Vec<PartitionReport>,
        now: Timestamp,
    ) -> bool {
        let mut promoting = Vec::new();
        for report in reports {
            let is_current = self.partition_at(report.key).is_some_and(|it| {
                let from = it.mirror.as_ref();
                (it.leader, it.leader_epoch) == (leader, report.leader_epoch)
                    && from.is_some_and(|from| may_report(&from.state, &report.state))
            });
            if !is_current {
                continue;
            }
            if let PartitionState::Failed(failure) = report.state
                && self.continue_first_copy(report.key, failure, now)
            {
                continue;
            }
            promoting.extend((!report.state.is_copy()).then_some(report.key.0));
            self.enter(report.key, report.state, None);
        }
        promoting.sort_unstable();
        promoting.dedup();
        let is_promoted = |topic: &TopicImage| {
            states(topic).all(|(_, state)| matches!(state, PartitionState::Promoted(_)))
        };
        let topics = promoting
            .iter()
            .filter_map(|id| self.image().topic_by_id(id));
        let promoted: Vec<_> = topics.filter(|it| is_promoted(it)).cloned().collect();
        for topic in &promoted {
            self.set_mode(topic, TopicMode::Promoted);
        }
        !promoted.is_empty()
    }
}
