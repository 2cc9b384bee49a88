//! The state machine of the share coordinator (KIP-932, Kafka's `ShareCoordinatorShard`): the stored
//! delivery state of the share-partitions in one partition of `__share_group_state`.
//!
//! `actors::share_state::shard` plans a request, appends the record of the plan, and replays it
//! before it plans the next request of the same share-partition.
//!
//! Requests are retried after an unknown outcome, so an old copy of a request can arrive at any
//! time. Invariant: within a state epoch, the start offset never decreases and a finished record
//! never becomes available again.

mod batches;
pub mod messages;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use self::batches::combine;
use self::messages::{Request, Response, StateError};
use milena_wire::model::share::{SharePartitionKey, ShareState, StateSummary, StateWrite};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::protocol::share_group_state::{Change, Progress, Record, Snapshot, UNKNOWN_COUNT};

/// The maximum number of batches of a share-partition. Its snapshot then has 1 MB.
const BATCHES_MAX: usize = 50_000;
/// The maximum number of share-partitions in one partition of `__share_group_state`.
const SHARE_PARTITIONS_MAX: usize = 100_000;
/// The longest group id that a record key can encode.
const GROUP_BYTES_MAX: usize = i16::MAX as usize;

/// The record to append for a request, and the response to send once it is committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    pub change: Option<Change>,
    pub response: Response,
}

impl Plan {
    fn done(change: Option<Change>) -> Plan {
        Plan {
            change,
            response: Response::Done,
        }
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
}

/// The share-partitions of one shard.
#[derive(Debug)]
pub struct ShareStates {
    entries: BTreeMap<SharePartitionKey, Entry>,
    updates_per_snapshot: u32,
}

impl ShareStates {
    /// Creates an empty shard that writes a snapshot after `updates_per_snapshot` updates.
    pub fn new(updates_per_snapshot: u32) -> ShareStates {
        ShareStates {
            entries: BTreeMap::new(),
            updates_per_snapshot,
        }
    }

    /// Returns the share-partitions that have a state.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &SharePartitionKey> {
        self.entries.keys()
    }

    /// Applies the record at `offset`.
    pub fn replay(&mut self, Record { key, change }: Record, offset: Offset) {
        match change {
            Change::Snapshot(mut state) => {
                let progress = &mut state.progress;
                progress.batches = combine(&[], &progress.batches, progress.start_offset);
                let entry = Entry {
                    state,
                    snapshot_offset: offset,
                    updates: 0,
                };
                self.entries.insert(key, entry);
            }
            // If the update's snapshot has been pruned, a newer snapshot or a tombstone follows.
            Change::Update(update) => {
                if let Some(entry) = self.entries.get_mut(&key) {
                    entry.state.progress = merged(&entry.state.progress, &update);
                    entry.updates = entry.updates.saturating_add(1);
                }
            }
            Change::Tombstone => {
                self.entries.remove(&key);
            }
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
        let plan = match request {
            Request::Initialize {
                state_epoch,
                start_offset,
            } => Plan::done(self.initialize(entry, state_epoch, start_offset, now)?),
            Request::Read(epoch) => {
                self.read(entry.ok_or(StateError::ReadUninitialized)?, epoch, now)?
            }
            Request::Write(write) => {
                let entry = entry.ok_or(StateError::WriteUninitialized)?;
                Plan::done(Some(self.write(entry, write, now)?))
            }
            Request::Delete => Plan::done(entry.map(|_| Change::Tombstone)),
            Request::ReadSummary => Plan {
                change: None,
                response: Response::Summary(summary(entry)),
            },
        };
        exists.then_some(plan).ok_or(StateError::UnknownPartition)
    }

    fn initialize(
        &self,
        entry: Option<&Entry>,
        state_epoch: i32,
        start_offset: Option<Offset>,
        now: Timestamp,
    ) -> Result<Option<Change>, StateError> {
        let stored = entry.map(|entry| &entry.state);
        match stored {
            None if self.entries.len() >= SHARE_PARTITIONS_MAX => {
                return Err(StateError::TooManyPartitions);
            }
            Some(stored) if state_epoch < stored.state_epoch => {
                return Err(StateError::FencedStateEpoch);
            }
            // A retry. Kafka would discard the progress since the first attempt.
            Some(stored)
                if state_epoch == stored.state_epoch
                    && start_offset <= stored.progress.start_offset =>
            {
                return Ok(None);
            }
            _ => {}
        }
        let progress = Progress {
            snapshot_epoch: stored.map_or(0, |old| old.progress.snapshot_epoch.wrapping_add(1)),
            // Leaders that were fenced stay fenced.
            leader_epoch: stored.map_or(LeaderEpoch(0), |old| old.progress.leader_epoch),
            start_offset,
            delivery_complete_count: start_offset.map_or(UNKNOWN_COUNT, |_| 0),
            batches: Vec::new(),
        };
        Ok(Some(Change::Snapshot(Snapshot {
            state_epoch,
            created: now,
            written: now,
            progress,
        })))
    }

    fn read(&self, entry: &Entry, epoch: LeaderEpoch, now: Timestamp) -> Result<Plan, StateError> {
        let stored = &entry.state.progress;
        check_leader_epoch(stored, epoch)?;
        let change = (epoch > stored.leader_epoch).then(|| {
            let update = Progress {
                leader_epoch: epoch,
                batches: Vec::new(),
                ..*stored
            };
            self.update_or_snapshot(entry, update, now)
        });
        let response = Response::State(ShareState {
            state_epoch: entry.state.state_epoch,
            start_offset: stored.start_offset,
            batches: stored.batches.clone(),
        });
        Ok(Plan { change, response })
    }

    fn write(
        &self,
        entry: &Entry,
        write: StateWrite,
        now: Timestamp,
    ) -> Result<Change, StateError> {
        let stored = &entry.state.progress;
        check_leader_epoch(stored, write.leader_epoch)?;
        // Kafka accepts a higher epoch, but that can only be from a deleted group of the same id.
        if write.state_epoch != entry.state.state_epoch {
            return Err(StateError::FencedStateEpoch);
        }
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

fn check_leader_epoch(stored: &Progress, epoch: LeaderEpoch) -> Result<(), StateError> {
    if epoch < stored.leader_epoch {
        return Err(StateError::FencedLeaderEpoch);
    }
    Ok(())
}

/// Returns the stored state with an update applied.
fn merged(stored: &Progress, update: &Progress) -> Progress {
    let start_offset = update.start_offset.or(stored.start_offset);
    Progress {
        snapshot_epoch: stored.snapshot_epoch,
        leader_epoch: stored.leader_epoch.max(update.leader_epoch),
        start_offset,
        delivery_complete_count: update.delivery_complete_count,
        batches: combine(&stored.batches, &update.batches, start_offset),
    }
}

fn next_snapshot(entry: &Entry, progress: Progress, created: Timestamp, now: Timestamp) -> Change {
    Change::Snapshot(Snapshot {
        state_epoch: entry.state.state_epoch,
        created,
        written: now,
        progress: Progress {
            snapshot_epoch: progress.snapshot_epoch.wrapping_add(1),
            ..progress
        },
    })
}

fn summary(entry: Option<&Entry>) -> StateSummary {
    match entry {
        Some(Entry { state, .. }) => StateSummary {
            state_epoch: state.state_epoch,
            leader_epoch: state.progress.leader_epoch,
            start_offset: state.progress.start_offset,
            delivery_complete_count: state.progress.delivery_complete_count,
        },
        None => StateSummary {
            state_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            start_offset: None,
            delivery_complete_count: UNKNOWN_COUNT,
        },
    }
}
