//! The state machine of the share coordinator (KIP-932, Kafka's `ShareCoordinatorShard`): the stored
//! delivery state of the share-partitions in one partition of `__share_group_state`.
//!
//! `actors::share_state::shard` plans a request, appends the record of the plan, and replays it
//! before it plans the next request of the same share-partition.
//!
//! Requests are retried after an unknown outcome, so an old copy of a request can arrive at any
//! time. Invariants:
//! - Within a state epoch, the start offset never decreases and a finished record never becomes
//!   available again, unless the partition's log was truncated.
//! - A deletion leaves its state epoch behind for a while, so that a recreated group cannot reuse an
//!   epoch. After that, the group's clock ensures it (`group::share::state_work`).

mod batches;
mod lineage;
pub mod messages;
#[cfg(test)]
mod tests;
pub mod truncation;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use self::batches::combine;
pub use self::lineage::STORED_EPOCHS_MAX;
use self::messages::{Request, Response, StateError};
use self::truncation::UpgradeEpochs;
use milena_wire::model::ledger::{Family, Level, largest_sum};
use milena_wire::model::share::{
    EpochStarts, SharePartitionKey, ShareState, StateSummary, StateWrite,
};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};
use milena_wire::protocol::share_group_state::{
    Change, Lineage, Progress, Record, Snapshot, UNKNOWN_COUNT,
};

/// The maximum number of batches of a share-partition. Its snapshot then has 1 MB.
const BATCHES_MAX: usize = 50_000;
/// The maximum number of share-partitions in one partition of `__share_group_state`.
const SHARE_PARTITIONS_MAX: usize = 100_000;
/// How long a deleted state fences the requests of earlier epochs.
const DELETED_RETENTION_MS: i64 = 3_600_000;
/// The same, while deleted states take more than half of their memory.
const SCARCE_RETENTION_MS: i64 = 300_000;
/// The approximate memory of a deleted state, without its group id.
const DELETED_BYTES: usize = 512;
/// The longest group id that a record key can encode.
const GROUP_BYTES_MAX: usize = i16::MAX as usize;

/// The record to append for a request, and the response to send once it is committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    pub change: Option<Change>,
    pub response: Response,
    /// The offsets whose state a truncation discards.
    pub discarded: Option<Range<Offset>>,
}

impl Plan {
    fn new(change: Option<Change>, response: Response) -> Plan {
        Plan {
            change,
            response,
            discarded: None,
        }
    }

    fn done(change: Option<Change>) -> Plan {
        Plan::new(change, Response::Done)
    }
}

/// The state of one share-partition.
#[derive(Debug)]
struct Entry {
    /// The last snapshot, with all later updates merged into it.
    state: Snapshot,
    snapshot_offset: Offset,
    /// The number of updates since the last snapshot.
    updates: u32,
    /// The latest leader epoch whose log is known to have the records of this state. It is not stored.
    checked_epoch: Option<LeaderEpoch>,
    /// The offset at which the log is known to be truncated, until that is stored.
    truncated_at: Option<Offset>,
}

/// The share-partitions of one shard.
#[derive(Debug)]
pub struct ShareStates {
    entries: BTreeMap<SharePartitionKey, Entry>,
    /// The number of entries whose state is deleted.
    deleted: usize,
    /// Their memory, which no group accounts for any more.
    deleted_bytes: usize,
    deleted_bytes_max: usize,
    updates_per_snapshot: u32,
    upgrade_epochs: UpgradeEpochs,
}

impl ShareStates {
    /// Creates an empty shard that writes a snapshot after `updates_per_snapshot` updates.
    pub fn new(updates_per_snapshot: u32) -> ShareStates {
        ShareStates {
            entries: BTreeMap::new(),
            deleted: 0,
            deleted_bytes: 0,
            deleted_bytes_max: usize::MAX,
            updates_per_snapshot,
            upgrade_epochs: UpgradeEpochs::default(),
        }
    }

    /// Rejects new share-partitions while deleted ones take more memory than `bytes`.
    #[must_use]
    pub fn with_deleted_bytes_max(mut self, bytes: usize) -> ShareStates {
        self.deleted_bytes_max = bytes;
        self
    }

    /// Changes that limit, and returns the level of the deleted states.
    pub fn limit_deleted_bytes(&mut self, bytes: usize) -> Level {
        self.deleted_bytes_max = bytes;
        Level {
            is_blocking: self.deleted_bytes > bytes,
            ..Level::new(self.deleted_bytes, bytes)
        }
    }

    /// Returns the family of groups whose deleted states take the most memory, and its bytes.
    pub fn largest_deleted(&self) -> Option<(String, usize)> {
        let deleted = self.entries.iter().filter(|(_, it)| it.state.is_deleted);
        let sizes =
            deleted.map(|(key, _)| (Family::of(&key.group), DELETED_BYTES + key.group.len()));
        largest_sum(sizes).map(|(family, bytes)| (family.to_string(), bytes))
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= SHARE_PARTITIONS_MAX || self.deleted_bytes > self.deleted_bytes_max
    }

    /// Returns the number of share-partitions that have a state.
    pub fn count(&self) -> usize {
        self.entries.len() - self.deleted
    }

    /// Plans tombstones for the share-partitions whose topic no longer exists, and for those that
    /// were deleted long ago.
    pub fn plan_tombstones(
        &self,
        topic_exists: impl Fn(&TopicId) -> bool,
        now: Timestamp,
    ) -> Vec<Record> {
        let deleted = self.entries.values().filter(|entry| entry.state.is_deleted);
        debug_assert_eq!(self.deleted, deleted.count());
        let retention_ms = if self.deleted_bytes > self.deleted_bytes_max / 2 {
            SCARCE_RETENTION_MS
        } else {
            DELETED_RETENTION_MS
        };
        let is_expired = |state: &Snapshot| {
            state.is_deleted && now.0.saturating_sub(state.created.0) >= retention_ms
        };
        self.entries
            .iter()
            .filter(|(key, entry)| !topic_exists(&key.topic_id) || is_expired(&entry.state))
            .map(|(key, _)| Record {
                key: key.clone(),
                change: Change::Tombstone,
            })
            .collect()
    }

    /// Whether a record that is not replayed yet decides where a share-partition starts, or to which
    /// log its offsets refer. If a power loss undid it, the group could skip records; any other loss
    /// only causes redeliveries.
    pub fn sets_start(&self, record: &Record) -> bool {
        let stored = self.entries.get(&record.key).map(|entry| &entry.state);
        let started = stored.filter(|stored| stored.progress.start_offset.is_some());
        match &record.change {
            Change::Snapshot(state) => {
                let next = &state.progress;
                next.start_offset.is_some()
                    && started.is_none_or(|stored| {
                        stored.state_epoch != state.state_epoch
                            || stored.progress.lineage != next.lineage
                            || truncation::end_offset(&stored.progress)
                                > truncation::end_offset(next)
                    })
            }
            Change::Update(update) => update.start_offset.is_some() && started.is_none(),
            Change::Tombstone => false,
        }
    }

    /// Applies the record at `offset`.
    pub fn replay(&mut self, Record { key, change }: Record, offset: Offset) {
        let bytes = DELETED_BYTES + key.group.len();
        let replaced = match change {
            Change::Snapshot(mut state) => {
                if state.is_deleted {
                    self.deleted += 1;
                    self.deleted_bytes += bytes;
                }
                let progress = &mut state.progress;
                progress.batches = combine(&[], &progress.batches, progress.start_offset);
                let entry = Entry {
                    state,
                    snapshot_offset: offset,
                    updates: 0,
                    checked_epoch: None,
                    truncated_at: None,
                };
                self.entries.insert(key, entry)
            }
            // If the update's snapshot has been pruned, a newer snapshot or a tombstone follows.
            Change::Update(update) => {
                if let Some(entry) = self.entries.get_mut(&key) {
                    entry.state.progress = merged(&entry.state.progress, &update);
                    entry.updates = entry.updates.saturating_add(1);
                    entry.truncated_at = None;
                }
                None
            }
            Change::Tombstone => self.entries.remove(&key),
        };
        if replaced.is_some_and(|entry| entry.state.is_deleted) {
            self.deleted -= 1;
            self.deleted_bytes -= bytes;
        }
    }

    /// Plans a request. `exists` is whether the cluster has the key's partition.
    ///
    /// # Errors
    /// If the request is invalid or fenced.
    pub fn plan(
        &self,
        key: &SharePartitionKey,
        request: Request,
        exists: bool,
        now: Timestamp,
    ) -> Result<Plan, StateError> {
        if key.partition < 0 {
            return Err(StateError::NegativePartition);
        }
        if key.group.is_empty() || key.group.len() > GROUP_BYTES_MAX {
            return Err(StateError::InvalidGroupId);
        }
        if request.has_negative_epoch() {
            return Err(StateError::NegativeEpoch);
        }
        let entry = self.entries.get(key);
        let live = entry.filter(|entry| !entry.state.is_deleted);
        let plan = match request {
            Request::Initialize {
                state_epoch,
                start_offset,
                log_epoch,
                epochs,
            } => {
                let mut state = empty_state(entry, state_epoch, start_offset, now);
                state.progress.log_epoch = log_epoch;
                let stored = entry.map(|entry| &entry.state.progress);
                state.progress.lineage = truncation::lineage_of_reset(stored, &epochs, log_epoch);
                Plan::done(self.initialize(entry, state)?)
            }
            Request::Read(epoch, epochs) => {
                let entry = live.ok_or(StateError::ReadUninitialized)?;
                self.read(key, entry, epoch, &epochs, now)?
            }
            Request::Write(write) => {
                let entry = live.ok_or(StateError::WriteUninitialized)?;
                Plan::done(Some(self.write(entry, write, now)?))
            }
            Request::Truncate {
                state_epoch,
                leader_epoch,
                end,
            } => {
                let entry = live.ok_or(StateError::WriteUninitialized)?;
                check_epochs(&entry.state, state_epoch, leader_epoch)?;
                truncation::plan(entry, leader_epoch, end, now)
            }
            Request::Delete { state_epoch: None } => Plan::done(entry.map(|_| Change::Tombstone)),
            Request::Delete {
                state_epoch: Some(epoch),
            } => Plan::done(self.delete(entry, epoch, now)?),
            Request::ReadSummary => Plan::new(None, Response::Summary(summary(entry))),
        };
        exists.then_some(plan).ok_or(StateError::UnknownPartition)
    }

    fn initialize(
        &self,
        entry: Option<&Entry>,
        state: Snapshot,
    ) -> Result<Option<Change>, StateError> {
        match entry.map(|entry| &entry.state) {
            None if self.is_full() => Err(StateError::TooManyPartitions),
            Some(stored) if state.state_epoch < stored.state_epoch => {
                Err(StateError::FencedStateEpoch)
            }
            Some(stored) if state.state_epoch == stored.state_epoch && stored.is_deleted => {
                Err(StateError::FencedStateEpoch)
            }
            // A retry. Kafka would discard the progress since the first attempt.
            Some(stored)
                if state.state_epoch == stored.state_epoch
                    && state.progress.start_offset <= stored.progress.start_offset =>
            {
                Ok(None)
            }
            _ => Ok(Some(Change::Snapshot(state))),
        }
    }

    /// Plans a deletion. It is stored even without a state, to fence a delayed initialization.
    fn delete(
        &self,
        entry: Option<&Entry>,
        state_epoch: i32,
        now: Timestamp,
    ) -> Result<Option<Change>, StateError> {
        match entry.map(|entry| &entry.state) {
            None if self.is_full() => Ok(None),
            Some(stored) if stored.is_deleted && stored.state_epoch >= state_epoch => Ok(None),
            Some(stored) if stored.state_epoch >= state_epoch => Err(StateError::FencedStateEpoch),
            _ => Ok(Some(Change::Snapshot(Snapshot {
                is_deleted: true,
                ..empty_state(entry, state_epoch, None, now)
            }))),
        }
    }

    /// Plans the read of a leader whose log has `epochs`. It first discards the state of the records
    /// that this log does not have.
    fn read(
        &self,
        key: &SharePartitionKey,
        entry: &Entry,
        epoch: LeaderEpoch,
        epochs: &EpochStarts,
        now: Timestamp,
    ) -> Result<Plan, StateError> {
        let stored = &entry.state.progress;
        check_leader_epoch(stored, epoch)?;
        let discarded = truncation::diverged_offsets(stored, epochs);
        let read = stored.lineage.as_ref();
        if discarded.is_some() && read.is_some_and(|read| lineage::needs_tier(read, epochs)) {
            return Err(StateError::TieredEpochsNeeded);
        }
        let kept = match &discarded {
            Some(offsets) => truncation::cut(stored, offsets.start),
            None => stored.clone(),
        };
        let next = Progress {
            leader_epoch: epoch,
            // The change replaces the leader epoch from which this is derived, so it stores the result.
            log_epoch: self.upgrade_epochs.log_epoch(key, stored, epoch),
            lineage: lineage::of_leader(epochs, read.zip(kept.start_offset)),
            ..kept
        };
        let response = Response::State(ShareState {
            state_epoch: entry.state.state_epoch,
            start_offset: next.start_offset,
            batches: next.batches.clone(),
            log_epoch: next.log_epoch,
        });
        let last_epoch = |progress: &Progress| progress.lineage.as_ref().map(|it| it.last_epoch);
        let is_new_leader = epoch > stored.leader_epoch;
        let is_other_log = match last_epoch(&next) {
            None => is_new_leader && stored.lineage.is_some(),
            epoch => epoch > last_epoch(stored),
        };
        let change = if discarded.is_some() || is_other_log {
            Some(next_snapshot(entry, next, now, now))
        } else {
            let update = Progress {
                batches: Vec::new(),
                lineage: None,
                ..next
            };
            is_new_leader.then(|| self.update_or_snapshot(entry, update, now))
        };
        Ok(Plan {
            discarded,
            ..Plan::new(change, response)
        })
    }

    fn write(
        &self,
        entry: &Entry,
        write: StateWrite,
        now: Timestamp,
    ) -> Result<Change, StateError> {
        let stored = &entry.state.progress;
        check_epochs(&entry.state, write.state_epoch, write.leader_epoch)?;
        let is_valid = write.batches.iter().all(|batch| {
            (Offset::ZERO..=batch.last_offset).contains(&batch.first_offset)
                && batch.delivery_count >= 0
        });
        if !is_valid {
            return Err(StateError::InvalidBatch);
        }
        // The count is relative to the start offset of its write, and grows until that moves.
        let stored_count = stored.delivery_complete_count;
        let delivery_complete_count = match write.start_offset.cmp(&stored.start_offset) {
            Ordering::Less => stored_count,
            Ordering::Equal => stored_count.max(write.delivery_complete_count),
            Ordering::Greater => write.delivery_complete_count,
        };
        let start_offset = write.start_offset.max(stored.start_offset);
        let update = Progress {
            start_offset,
            delivery_complete_count,
            batches: combine(&[], &write.batches, start_offset),
            log_epoch: stored.log_epoch.max(Some(write.leader_epoch)),
            lineage: None,
            ..*stored
        };
        // A new batch can split a stored one in two.
        if stored.batches.len() + 2 * update.batches.len() > BATCHES_MAX
            && merged(stored, &update).batches.len() > BATCHES_MAX
        {
            return Err(StateError::TooManyBatches);
        }
        Ok(self.update_or_snapshot(entry, update, now))
    }

    fn update_or_snapshot(&self, entry: &Entry, update: Progress, now: Timestamp) -> Change {
        if entry.updates < self.updates_per_snapshot {
            return Change::Update(update);
        }
        let progress = merged(&entry.state.progress, &update);
        next_snapshot(entry, progress, now, now)
    }

    /// Returns the offset of the oldest record that a load needs, or `None` if there is no state.
    pub fn first_needed_offset(&self) -> Option<Offset> {
        self.entries
            .values()
            .map(|entry| entry.snapshot_offset)
            .min()
    }

    /// Plans new snapshots of the share-partitions whose last one is before `idle_before`, so that
    /// they do not hold back pruning. Plans none while at least half of the records up to `log_end`
    /// are current snapshots; an idle shard therefore stops writing.
    pub fn plan_idle_snapshots(
        &self,
        idle_before: Offset,
        log_end: Offset,
        now: Timestamp,
    ) -> Vec<Record> {
        let needed = log_end - self.first_needed_offset().unwrap_or(log_end);
        if usize::try_from(needed).unwrap_or(0) <= 2 * self.entries.len() {
            return Vec::new();
        }
        self.entries
            .iter()
            .filter(|(_, entry)| entry.snapshot_offset < idle_before)
            .map(|(key, entry)| {
                let progress = entry.state.progress.clone();
                Record {
                    key: key.clone(),
                    change: next_snapshot(entry, progress, entry.state.created, now),
                }
            })
            .collect()
    }
}

/// Returns a state without any progress, to replace that of `entry`.
fn empty_state(
    entry: Option<&Entry>,
    state_epoch: i32,
    start_offset: Option<Offset>,
    now: Timestamp,
) -> Snapshot {
    let old = entry.map(|entry| &entry.state.progress);
    Snapshot {
        state_epoch,
        created: now,
        written: now,
        is_deleted: false,
        progress: Progress {
            snapshot_epoch: old.map_or(0, |old| old.snapshot_epoch.wrapping_add(1)),
            // Leaders that were fenced stay fenced.
            leader_epoch: old.map_or(LeaderEpoch(0), |old| old.leader_epoch),
            start_offset,
            delivery_complete_count: start_offset.map_or(UNKNOWN_COUNT, |_| 0),
            batches: Vec::new(),
            log_epoch: None,
            lineage: None,
        },
    }
}

/// Checks the epochs of a request that changes the state.
fn check_epochs(
    stored: &Snapshot,
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
) -> Result<(), StateError> {
    check_leader_epoch(&stored.progress, leader_epoch)?;
    // Kafka accepts a higher epoch, but that belongs to a state that the coordinator has lost.
    if state_epoch != stored.state_epoch {
        return Err(StateError::FencedStateEpoch);
    }
    Ok(())
}

fn check_leader_epoch(stored: &Progress, epoch: LeaderEpoch) -> Result<(), StateError> {
    if epoch < stored.leader_epoch {
        return Err(StateError::FencedLeaderEpoch);
    }
    Ok(())
}

/// Returns the stored state with an update applied.
fn merged(stored: &Progress, update: &Progress) -> Progress {
    let start_offset = update.start_offset.or(stored.start_offset);
    // Another leader would have replaced the lineage, unless an earlier release wrote the update.
    let continued = stored.lineage.clone().zip(update.log_epoch);
    let lineage = continued.map(|(lineage, epoch)| Lineage {
        last_epoch: lineage.last_epoch.max(epoch),
        ..lineage
    });
    Progress {
        snapshot_epoch: stored.snapshot_epoch,
        leader_epoch: stored.leader_epoch.max(update.leader_epoch),
        start_offset,
        delivery_complete_count: update.delivery_complete_count,
        batches: combine(&stored.batches, &update.batches, start_offset),
        log_epoch: update.log_epoch,
        lineage,
    }
}

fn next_snapshot(entry: &Entry, progress: Progress, created: Timestamp, now: Timestamp) -> Change {
    Change::Snapshot(Snapshot {
        state_epoch: entry.state.state_epoch,
        created,
        written: now,
        is_deleted: entry.state.is_deleted,
        progress: Progress {
            snapshot_epoch: progress.snapshot_epoch.wrapping_add(1),
            ..progress
        },
    })
}

fn summary(entry: Option<&Entry>) -> StateSummary {
    match entry {
        Some(Entry {
            state,
            truncated_at,
            ..
        }) => {
            let truncated = truncated_at.map(|end| truncation::cut(&state.progress, end));
            let progress = truncated.as_ref().unwrap_or(&state.progress);
            StateSummary {
                is_missing: state.is_deleted,
                state_epoch: state.state_epoch,
                leader_epoch: progress.leader_epoch,
                start_offset: progress.start_offset,
                delivery_complete_count: progress.delivery_complete_count,
            }
        }
        None => StateSummary {
            is_missing: true,
            state_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            start_offset: None,
            delivery_complete_count: UNKNOWN_COUNT,
        },
    }
}
