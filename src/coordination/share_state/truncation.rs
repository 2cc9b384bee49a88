//! Moves a share-partition back when its log has lost records that the group had reached.
//!
//! The state is compared with the leader's log before any delivery: by its `lineage` if it has
//! one, and by the end of its log epoch. The coordinator also makes the second check after each
//! leader change, so that the lag of an idle group is correct too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::batches::{before, count_finished};
use super::messages::Request;
use super::{Entry, Plan, ShareStates, lineage, next_snapshot};
use milena_wire::model::share::{EpochStarts, SharePartitionKey};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::protocol::share_group_state::{Lineage, Progress};

/// The leader epoch of each partition of each topic when this node was upgraded or imported.
#[derive(Debug, Clone, Default)]
pub struct UpgradeEpochs(pub Arc<BTreeMap<TopicId, Vec<LeaderEpoch>>>);

impl UpgradeEpochs {
    /// Returns the leader epoch of the log to which a state refers, or `None` if the state must be
    /// compared with the end of the log.
    ///
    /// Kafka and earlier releases do not store that epoch. The epoch of the last leader that read
    /// the state is a lower bound, but alone it would undo a later reset to a higher offset. The
    /// epoch at the upgrade includes such a reset, and precedes every truncation since.
    pub(super) fn log_epoch(
        &self,
        key: &SharePartitionKey,
        stored: &Progress,
        current: LeaderEpoch,
    ) -> Option<LeaderEpoch> {
        stored.log_epoch.or_else(|| {
            let epoch = self.get(key).max(Some(stored.leader_epoch));
            epoch.filter(|epoch| *epoch < current)
        })
    }

    fn get(&self, key: &SharePartitionKey) -> Option<LeaderEpoch> {
        let index = usize::try_from(key.partition).ok()?;
        self.0.get(&key.topic_id)?.get(index).copied()
    }
}

/// A state that has not been compared with the log of the partition's current leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogCheck {
    pub key: SharePartitionKey,
    /// The partition's current leader epoch.
    pub leader_epoch: LeaderEpoch,
    state_epoch: i32,
    log_epoch: Option<LeaderEpoch>,
    state_end: Offset,
}

impl LogCheck {
    /// Returns the leader epoch whose end offset the check needs.
    pub fn epoch(&self) -> LeaderEpoch {
        self.log_epoch.unwrap_or(self.leader_epoch)
    }

    fn of(
        key: &SharePartitionKey,
        entry: &Entry,
        leader_epoch: LeaderEpoch,
        upgrade: &UpgradeEpochs,
    ) -> Option<LogCheck> {
        let stored = &entry.state.progress;
        if stored.log_epoch.max(entry.checked_epoch) >= Some(leader_epoch) {
            return None;
        }
        Some(LogCheck {
            state_end: end_offset(stored)?,
            key: key.clone(),
            leader_epoch,
            state_epoch: entry.state.state_epoch,
            log_epoch: upgrade.log_epoch(key, stored, leader_epoch),
        })
    }
}

impl ShareStates {
    /// Sets the epochs that date the states of Kafka and of earlier releases.
    #[must_use]
    pub fn with_upgrade_epochs(mut self, epochs: UpgradeEpochs) -> ShareStates {
        self.upgrade_epochs = epochs;
        self
    }

    /// Returns the checks that are due. `leader_epoch` is `None` for a partition without a leader.
    pub fn log_checks(
        &self,
        leader_epoch: impl Fn(&SharePartitionKey) -> Option<LeaderEpoch>,
    ) -> Vec<LogCheck> {
        self.entries
            .iter()
            .filter_map(|(key, entry)| {
                LogCheck::of(key, entry, leader_epoch(key)?, &self.upgrade_epochs)
            })
            .collect()
    }

    /// Completes a check, given the end offset of [`LogCheck::epoch`] in the leader's log. Returns
    /// the request that corrects the state, or that stores its missing epoch. Summaries show the
    /// correction even while it cannot be stored.
    pub fn finish_log_check(&mut self, check: &LogCheck, end: Offset) -> Option<Request> {
        let entry = self.entries.get_mut(&check.key)?;
        if LogCheck::of(&check.key, entry, check.leader_epoch, &self.upgrade_epochs).as_ref()
            != Some(check)
        {
            return None;
        }
        if entry.state.progress.log_epoch.is_some() && check.state_end <= end {
            entry.checked_epoch = Some(check.leader_epoch);
            return None;
        }
        entry.truncated_at = Some(end).filter(|end| *end < check.state_end);
        Some(Request::Truncate {
            state_epoch: check.state_epoch,
            leader_epoch: check.leader_epoch,
            end,
        })
    }
}

/// Plans a [`Request::Truncate`]. It fences earlier leaders, whose writes refer to the lost records.
pub(super) fn plan(entry: &Entry, leader_epoch: LeaderEpoch, end: Offset, now: Timestamp) -> Plan {
    let stored = &entry.state.progress;
    if stored.log_epoch >= Some(leader_epoch) {
        return Plan::done(None);
    }
    let progress = Progress {
        leader_epoch,
        log_epoch: Some(leader_epoch),
        ..cut(stored, end)
    };
    let discarded = end_offset(stored).map(|state_end| end..state_end);
    Plan {
        discarded: discarded.filter(|offsets| !offsets.is_empty()),
        ..Plan::done(Some(next_snapshot(entry, progress, now, now)))
    }
}

/// Returns the state without the offsets from `end` on.
pub(super) fn cut(stored: &Progress, end: Offset) -> Progress {
    let batches = before(&stored.batches, end);
    Progress {
        start_offset: stored.start_offset.map(|start| start.min(end)),
        delivery_complete_count: count_finished(&batches),
        batches,
        lineage: stored.lineage.clone(),
        ..*stored
    }
}

/// Returns the offsets of the state whose records a log with `epochs` does not have, if any.
pub(super) fn diverged_offsets(stored: &Progress, epochs: &EpochStarts) -> Option<Range<Offset>> {
    let start = lineage::divergence(stored.lineage.as_ref()?, epochs)?;
    Some(start..end_offset(stored)?).filter(|offsets| !offsets.is_empty())
}

/// Returns the lineage for a start offset in the log that has `epochs` in `log_epoch`. Without
/// them, the stored one remains if it is of the same leader; any other could undo the reset.
pub(super) fn lineage_of_reset(
    stored: Option<&Progress>,
    epochs: &EpochStarts,
    log_epoch: Option<LeaderEpoch>,
) -> Option<Lineage> {
    let read = stored.and_then(|stored| {
        let diverged = diverged_offsets(stored, epochs).map(|offsets| offsets.start);
        let start = stored.start_offset?;
        let finished_until = diverged.map_or(start, |offset| offset.min(start));
        Some((stored.lineage.as_ref()?, finished_until))
    });
    let current = read.filter(|(lineage, _)| Some(lineage.last_epoch) == log_epoch);
    lineage::of_leader(epochs, read).or_else(|| current.map(|(lineage, _)| lineage.clone()))
}

/// Returns the offset after the last record that has a stored state.
pub(super) fn end_offset(stored: &Progress) -> Option<Offset> {
    let last = stored.batches.last();
    last.map(|batch| Offset(batch.last_offset.0.saturating_add(1)))
        .or(stored.start_offset)
}
