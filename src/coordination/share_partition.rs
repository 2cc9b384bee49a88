//! The state machine of a share-partition: one partition as one share group sees it (KIP-932).
//!
//! It runs at the partition's leader, driven by `actors::share_partition`. It decides which records
//! a member acquires, applies acknowledgements, expires locks and plans the writes to the share
//! coordinator. [`sessions`] holds the share sessions of a broker.
//!
//! A change takes effect in memory immediately and is never rolled back. At most one write is in
//! flight, and the changes of a failed write are part of the next one.
//!
//! Invariants:
//! - A record has at most one holder, and a finished record never changes again.
//! - An acknowledgement is confirmed only when all changes up to it are stored.
//! - No record is delivered during its backoff, or in a batch that is not due.
//! - No record is delivered before the start offset is stored, or while writes fail.

mod acknowledge;
mod acquire;
mod delays;
pub mod scheduler;
pub mod sessions;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

pub use self::acknowledge::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use self::acquire::{AcquireMode, AcquireRequest, LogBatch};
pub use self::delays::{Backoff, wake_time};
use self::delays::{Wait, earlier};
use self::window::{Durability, State, Status, Window, count};
use milena_wire::model::share::{DeliveryState, ShareState, StateBatch, StateWrite};
use milena_wire::model::{LeaderEpoch, Moment, Offset};
use milena_wire::protocol::share_group_state::UNKNOWN_COUNT;

/// The settings of a group that its share-partitions apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryConfig {
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`.
    pub record_locks_max: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letter_topic: bool,
    /// `milena.share.retry.backoff.ms` and its maximum.
    pub backoff: Backoff,
    /// The topic's `milena.share.scheduled`.
    pub is_scheduled: bool,
}

/// The reason why a record goes to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member rejected it.
    Rejected,
    /// It reached the delivery count limit.
    Exhausted,
}

/// Consecutive records that must be written to the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetters {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    pub cause: DeadLetterCause,
}

/// Numbers of records by what happened to them, for the metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordCounts {
    pub accepted: i64,
    pub released: i64,
    pub rejected: i64,
    pub renewed: i64,
    pub expired: i64,
    pub exhausted: i64,
}

/// Identifies a write to the share coordinator. Later writes have higher numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteNumber(u64);

/// How far a share-partition has progressed. Within a state epoch, it never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checkpoint {
    pub start_offset: Offset,
    /// The number of finished records from the start offset on, or -1 if it is unknown.
    pub delivery_complete_count: i32,
}

/// The delivery state of the records of one share-partition, while one broker leads it.
#[derive(Debug, Clone)]
pub struct SharePartition {
    config: DeliveryConfig,
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    window: Window,
    /// No lock expires and no wait ends before this time.
    next_timeout: Option<Moment>,
    /// For each end of a scheduled wait, the time at which the first of its records is due.
    earliest_due: BTreeMap<Moment, Moment>,
    /// Whether something has changed since the latest write was planned.
    has_changes: bool,
    /// The progress in the write that is in flight.
    writing: Option<Checkpoint>,
    /// The latest write that was planned.
    planned: WriteNumber,
    /// The latest write that succeeded.
    stored: WriteNumber,
    checkpoint: Option<Checkpoint>,
    has_failed_write: bool,
    counts: RecordCounts,
}

impl SharePartition {
    /// Restores a share-partition. `initial_start` is used if the state has no start offset.
    pub fn load(
        config: DeliveryConfig,
        leader_epoch: LeaderEpoch,
        state: &ShareState,
        initial_start: Offset,
    ) -> SharePartition {
        let mut window = Window::new(state.start_offset.unwrap_or(initial_start));
        for batch in &state.batches {
            // Records without a stored state were at most acquired, so they are delivered again.
            window.extend_to(batch.first_offset, Status::NEW);
            window.extend_to(batch.last_offset + 1, loaded_status(&config, batch));
        }
        window.compact();
        SharePartition {
            config,
            state_epoch: state.state_epoch,
            leader_epoch,
            has_changes: state.start_offset != Some(window.start()),
            window,
            next_timeout: None,
            earliest_due: BTreeMap::new(),
            writing: None,
            planned: WriteNumber(0),
            stored: WriteNumber(0),
            checkpoint: state.start_offset.map(|start_offset| Checkpoint {
                start_offset,
                delivery_complete_count: UNKNOWN_COUNT,
            }),
            has_failed_write: false,
            counts: RecordCounts::default(),
        }
    }

    /// Starts the backoff of the loaded records, whose releases were all before `released_by`. The
    /// time of a release is not stored, so a new leader lengthens a backoff and never shortens it.
    pub fn resume_backoff(&mut self, released_by: Moment, now: Moment) {
        for (_, status) in self.window.statuses_mut() {
            if status.state == State::Available {
                status.wait = self.config.backoff.wait(status.delivery_count, released_by);
            }
        }
        self.handle_timeout(now);
    }

    /// Applies new settings. Existing locks keep their deadlines, and waits can only get shorter.
    pub fn set_config(&mut self, config: DeliveryConfig, now: Moment) {
        self.config = config;
        self.limit_waits(now);
        self.handle_timeout(now);
    }

    /// Continues in the next epoch of the same leader.
    pub fn set_leader_epoch(&mut self, leader_epoch: LeaderEpoch) {
        self.leader_epoch = leader_epoch;
    }

    pub fn state_epoch(&self) -> i32 {
        self.state_epoch
    }

    /// The start offset. All records before it are finished.
    pub fn start_offset(&self) -> Offset {
        self.window.start()
    }

    /// The end offset. No record from it on has been delivered.
    pub fn end_offset(&self) -> Offset {
        self.window.end()
    }

    /// The latest progress that the share coordinator has confirmed.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.checkpoint
    }

    /// Returns the counts since the previous call.
    pub fn take_counts(&mut self) -> RecordCounts {
        std::mem::take(&mut self.counts)
    }

    /// Whether the share-partition can be dropped: it has no locks, no backoff and nothing left to
    /// write. Scheduled records are found again in the log.
    pub fn is_idle(&self) -> bool {
        let is_busy = |status: &Status| {
            matches!(status.state, State::Acquired { .. } | State::Archiving(_))
                || matches!(status.wait, Some(Wait::Backoff(_)))
        };
        let spans = self.window.spans();
        self.is_stored(self.covering_write()) && !spans.iter().any(|span| is_busy(&span.status))
    }

    /// Archives the available records within `offsets`, which the log no longer has or which must
    /// not be delivered. The range must not start after the end offset. Returns their number.
    pub fn skip(&mut self, offsets: Range<Offset>) -> i64 {
        let archived = self.archive_available(offsets);
        self.window.compact();
        archived
    }

    fn archive_available(&mut self, offsets: Range<Offset>) -> i64 {
        if offsets.is_empty() {
            return 0;
        }
        debug_assert!(offsets.start <= self.window.end());
        self.window.extend_to(offsets.end, Status::NEW);
        let mut archived = 0;
        self.window.update(offsets, |count, status| {
            if status.state == State::Available {
                status.change_to(State::Archived);
                self.has_changes = true;
                archived += count;
            }
        });
        archived
    }

    /// Releases all records of a member whose share session has ended. They get no backoff, because a
    /// consumer that closes also returns records that it has never processed.
    pub fn release_member(&mut self, member: &str) {
        self.release_where(None, |status| status.is_held_by(member));
    }

    /// The time at which [`Self::handle_timeout`] must be called.
    pub fn next_timeout(&self) -> Option<Moment> {
        self.next_timeout
    }

    /// Ends the waits that are over, and releases the records whose lock has expired.
    pub fn handle_timeout(&mut self, now: Moment) {
        let deadline = |status: &Status| match status.state {
            State::Acquired { expires, .. } => Some(expires),
            _ => status.wait.map(Wait::end),
        };
        self.end_waits(now);
        let has_expired = |status: &Status| deadline(status).is_some_and(|at| at <= now);
        self.counts.expired += self.release_where(Some(now), has_expired);
        let spans = self.window.spans();
        self.next_timeout = spans.iter().filter_map(|span| deadline(&span.status)).min();
    }

    /// Releases the selected records, and returns their number.
    fn release_where(
        &mut self,
        failed_at: Option<Moment>,
        is_selected: impl Fn(&Status) -> bool,
    ) -> i64 {
        let mut released = 0;
        for (records, status) in self.window.statuses_mut() {
            if is_selected(status) {
                release(&self.config, status, records, failed_at, &mut self.counts);
                released += records;
            }
        }
        self.has_changes |= released > 0;
        self.window.compact();
        released
    }

    /// Returns the deadline of a lock that is taken or renewed at `now`.
    fn lock_until(&mut self, now: Moment) -> Moment {
        let expires = now + self.config.lock_duration;
        self.next_timeout = earlier(self.next_timeout, Some(expires));
        expires
    }

    /// Plans the next write, unless one is in flight or nothing has changed. The caller reports the
    /// result with [`Self::handle_write_result`].
    pub fn next_write(&mut self) -> Option<StateWrite> {
        if self.writing.is_some() || !self.has_changes {
            return None;
        }
        let mut batches = Vec::new();
        let mut finished = 0;
        for span in self.window.spans() {
            if span.status.is_finished() {
                finished += count(&span.offsets);
            }
            if span.status.durability == Durability::Changed {
                batches.push(StateBatch {
                    first_offset: span.offsets.start,
                    last_offset: span.offsets.end + -1,
                    state: span.status.state.stored(),
                    delivery_count: span.status.delivery_count,
                });
            }
        }
        self.replace_durability(Durability::Changed, Durability::Writing);
        self.has_changes = false;
        let checkpoint = Checkpoint {
            start_offset: self.window.start(),
            delivery_complete_count: i32::try_from(finished).unwrap_or(i32::MAX),
        };
        self.writing = Some(checkpoint);
        self.planned.0 += 1;
        Some(StateWrite {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: Some(checkpoint.start_offset),
            delivery_complete_count: checkpoint.delivery_complete_count,
            batches,
        })
    }

    /// Completes the write in flight. If it is not known to be stored, the next write repeats it.
    pub fn handle_write_result(&mut self, is_stored: bool) {
        let checkpoint = self.writing.take();
        debug_assert!(checkpoint.is_some());
        self.has_failed_write = !is_stored;
        if is_stored {
            self.stored = self.planned;
            self.checkpoint = checkpoint;
            self.replace_durability(Durability::Writing, Durability::Stored);
        } else {
            self.has_changes = true;
            self.replace_durability(Durability::Writing, Durability::Changed);
        }
        self.window.compact();
    }

    fn replace_durability(&mut self, old: Durability, new: Durability) {
        for (_, status) in self.window.statuses_mut() {
            if status.durability == old {
                status.durability = new;
            }
        }
    }

    /// Returns the write after which all changes so far are stored.
    fn covering_write(&self) -> WriteNumber {
        WriteNumber(self.planned.0 + u64::from(self.has_changes))
    }

    /// Whether the changes of this write are stored.
    pub fn is_stored(&self, write: WriteNumber) -> bool {
        write <= self.stored
    }

    /// Returns up to `records_max` records to write to the dead-letter topic. The result is the
    /// same until [`Self::handle_dead_letters_done`] is called for them.
    pub fn next_dead_letters(&self, records_max: i64) -> Vec<DeadLetters> {
        let mut letters = Vec::new();
        let mut room = records_max;
        for span in self.window.spans() {
            if let State::Archiving(cause) = span.status.state
                && span.status.durability == Durability::Stored
                && room > 0
            {
                let records = count(&span.offsets).min(room);
                room -= records;
                letters.push(DeadLetters {
                    offsets: span.offsets.start..span.offsets.start + records,
                    delivery_count: span.status.delivery_count,
                    cause,
                });
            }
        }
        letters
    }

    /// Archives records that need no dead letter any more.
    pub fn handle_dead_letters_done(&mut self, letters: &[DeadLetters]) {
        for letters in letters {
            self.window.update(letters.offsets.clone(), |_, status| {
                debug_assert!(matches!(status.state, State::Archiving(_)));
                status.change_to(State::Archived);
                self.has_changes = true;
            });
        }
        self.window.compact();
    }
}

fn loaded_status(config: &DeliveryConfig, batch: &StateBatch) -> Status {
    let state = match batch.state {
        DeliveryState::Available | DeliveryState::Acquired => State::Available,
        DeliveryState::Acknowledged => State::Acknowledged,
        // The cause is not stored.
        DeliveryState::Archiving if batch.delivery_count >= config.delivery_count_limit => {
            State::Archiving(DeadLetterCause::Exhausted)
        }
        DeliveryState::Archiving => State::Archiving(DeadLetterCause::Rejected),
        DeliveryState::Archived => State::Archived,
    };
    let mut status = Status {
        state,
        delivery_count: batch.delivery_count,
        ..Status::NEW
    };
    if !status.is_finished() {
        status.first_delivery_size = batch.last_offset - batch.first_offset + 1;
    }
    status
}

/// Ends the lock of records. They become available, unless that was their last delivery. Their
/// backoff starts at `failed_at`.
fn release(
    config: &DeliveryConfig,
    status: &mut Status,
    records: i64,
    failed_at: Option<Moment>,
    counts: &mut RecordCounts,
) {
    if status.delivery_count < config.delivery_count_limit {
        status.change_to(State::Available);
        status.wait = failed_at.and_then(|at| config.backoff.wait(status.delivery_count, at));
    } else {
        counts.exhausted += records;
        give_up(config, status, DeadLetterCause::Exhausted);
    }
}

/// Ends the delivery of records that were not accepted.
fn give_up(config: &DeliveryConfig, status: &mut Status, cause: DeadLetterCause) {
    if config.has_dead_letter_topic {
        status.change_to(State::Archiving(cause));
    } else {
        status.change_to(State::Archived);
    }
}
