//! The state machine for a consumer's assigned partitions: their positions, what to fetch next, and
//! how to handle fetch responses.
//!
//! The actor passes in assignments, seeks, responses and the time. Responses to requests sent
//! before a partition's latest seek or reset are ignored. An offset reset never skips buffered
//! records, and the amount of prefetched data is bounded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::fetch_session::{FetchFrom, PartitionKey};
use super::progress::{Position, Progress};
use super::settings::ResetPolicy;
use crate::ClientError;
use crate::cluster::{ClusterView, OffsetSpec};
use crate::error::corrupt_records;
use milena_wire::model::{BrokerId, ErrorCode, Offset, Timestamp, TopicPartition};
use milena_wire::protocol::CurrentLeader;
use milena_wire::protocol::fetch::{AbortedTransaction, EpochEndOffset, FetchedPartition};
use milena_wire::record::batches;

/// The maximum number of buffered chunks per partition, including the one being consumed.
const PREFETCH_CHUNKS_MAX: usize = 3;

/// How a partition's position is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// From the group's committed offset.
    Committed,
    /// From `auto.offset.reset`.
    Reset,
    /// From a ListOffsets lookup.
    Search(OffsetSpec),
    /// From an explicit position.
    At(Position),
}

#[derive(Debug)]
enum State {
    /// The position is not known yet.
    Unpositioned { start: Start, is_in_flight: bool },
    /// The partition has a position and is being fetched.
    Fetching {
        /// The position of the next fetch.
        next: Position,
        progress: Arc<Progress>,
        /// The number of buffered chunks.
        buffered: usize,
        buffered_bytes: usize,
    },
    /// An error was reported, and the application must seek to continue.
    Stopped,
}

#[derive(Debug)]
struct Assigned {
    /// Changes with every seek or reset, which invalidates the requests in flight.
    number: u64,
    state: State,
    is_paused: bool,
    not_before: Option<Instant>,
    /// The preferred read replica and the time at which it expires (KIP-392).
    replica: Option<(BrokerId, Instant)>,
}

/// Identifies the partition and the version of its state that a request was sent for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) partition: TopicPartition,
    number: u64,
}

/// The lookups needed to initialize positions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PositionLookups {
    /// The partitions that need their committed offset (OffsetFetch).
    pub(super) committed: Vec<Ticket>,
    /// The partitions that need a ListOffsets lookup.
    pub(super) searched: Vec<(Ticket, OffsetSpec)>,
}

/// The partitions to fetch from one broker.
#[derive(Debug, Default)]
pub(super) struct Fetch {
    pub(super) wanted: BTreeMap<PartitionKey, FetchFrom>,
    pub(super) requested: BTreeMap<PartitionKey, RequestedPartition>,
    /// Whether a partition was skipped because its buffer is full. The fetch must then not wait at
    /// the broker, or it would delay that partition.
    pub(super) is_backpressured: bool,
}

/// The context needed to handle one partition of a fetch response.
#[derive(Debug, Clone)]
pub(super) struct RequestedPartition {
    ticket: Ticket,
    offset: Offset,
    is_follower: bool,
}

/// The action that follows from one partition of a fetch response.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// Pass these records to the application.
    Records(FetchedRecords),
    /// The leader has changed. The response may name the new one.
    Moved(TopicPartition, Option<CurrentLeader>),
    /// Report this error to the application.
    Fail(ClientError),
}

/// Complete batches fetched from one partition.
#[derive(Debug)]
pub(super) struct FetchedRecords {
    pub(super) progress: Arc<Progress>,
    pub(super) bytes: Bytes,
    pub(super) offsets: std::ops::Range<Offset>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// The fetch state of all assigned partitions.
#[derive(Debug)]
pub(super) struct Partitions {
    all: BTreeMap<TopicPartition, Assigned>,
    reset: ResetPolicy,
    /// The backoff for a partition after an error.
    backoff: Duration,
    /// How long a preferred read replica is used before the leader is consulted again.
    replica_age_max: Duration,
    /// Fetching stops while this many bytes are buffered.
    buffered_bytes_max: usize,
    count: u64,
}

impl Partitions {
    pub(super) fn new(
        reset: ResetPolicy,
        backoff: Duration,
        replica_age_max: Duration,
        buffered_bytes_max: usize,
    ) -> Partitions {
        Partitions {
            all: BTreeMap::new(),
            reset,
            backoff,
            replica_age_max,
            buffered_bytes_max,
            count: 0,
        }
    }

    /// Returns the assigned partitions.
    pub(super) fn names(&self) -> impl Iterator<Item = &TopicPartition> {
        self.all.keys()
    }

    pub(super) fn has(&self, partition: &TopicPartition) -> bool {
        self.all.contains_key(partition)
    }

    /// Adds partitions that begin at `start`. Partitions that are already assigned keep their
    /// position.
    pub(super) fn add(&mut self, partitions: &[TopicPartition], start: Start) {
        for partition in partitions {
            if !self.all.contains_key(partition) {
                let assigned = Assigned {
                    number: 0,
                    state: State::Stopped,
                    is_paused: false,
                    not_before: None,
                    replica: None,
                };
                self.all.insert(partition.clone(), assigned);
                self.start(partition, start);
            }
        }
    }

    /// Removes partitions and invalidates their buffered records.
    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            if let Some(assigned) = self.all.remove(partition) {
                assigned.end();
            }
        }
    }

    /// Restarts a partition at `start`. Returns `false` if it is not assigned.
    pub(super) fn start(&mut self, partition: &TopicPartition, start: Start) -> bool {
        let Some(assigned) = self.all.get_mut(partition) else {
            return false;
        };
        assigned.end();
        self.count += 1;
        assigned.number = self.count;
        assigned.not_before = None;
        assigned.state = match start {
            Start::At(next) => State::Fetching {
                next,
                progress: Progress::new(partition.clone(), next, assigned.is_paused),
                buffered: 0,
                buffered_bytes: 0,
            },
            start => State::Unpositioned {
                start,
                is_in_flight: false,
            },
        };
        true
    }

    /// Refetches from `to`, which is at or before the consumed position, and keeps the commit
    /// state.
    fn rewind(&mut self, partition: &TopicPartition, to: Position) {
        let before = self.progress_of(partition).cloned();
        self.start(partition, Start::At(to));
        if let Some(before) = before
            && let Some(assigned) = self.all.get_mut(partition)
            && let State::Fetching { progress, .. } = &mut assigned.state
        {
            *progress = before.again(to, assigned.is_paused);
        }
    }

    /// Pauses or resumes a partition. Returns `false` if it is not assigned.
    pub(super) fn pause(&mut self, partition: &TopicPartition, is_paused: bool) -> bool {
        let Some(assigned) = self.all.get_mut(partition) else {
            return false;
        };
        assigned.is_paused = is_paused;
        if let State::Fetching { progress, .. } = &assigned.state {
            progress.pause(is_paused);
        }
        true
    }

    /// Returns the progress of every partition that has a position.
    pub(super) fn progress(&self) -> impl Iterator<Item = &Arc<Progress>> {
        self.all
            .values()
            .filter_map(|assigned| match &assigned.state {
                State::Fetching { progress, .. } => Some(progress),
                _ => None,
            })
    }

    /// Returns a partition's progress, or `None` if it has no position.
    pub(super) fn progress_of(&self, partition: &TopicPartition) -> Option<&Arc<Progress>> {
        match &self.all.get(partition)?.state {
            State::Fetching { progress, .. } => Some(progress),
            _ => None,
        }
    }

    /// Returns the lookups to start now. ListOffsets lookups wait until the leader is known.
    /// `wall_clock` is the wall-clock time.
    pub(super) fn lookups(
        &mut self,
        view: &ClusterView,
        wall_clock: Timestamp,
        now: Instant,
    ) -> PositionLookups {
        let mut lookups = PositionLookups::default();
        for (partition, assigned) in &mut self.all {
            let number = assigned.number;
            let is_backing_off = assigned.is_backing_off(now);
            let State::Unpositioned {
                start,
                is_in_flight,
            } = &mut assigned.state
            else {
                continue;
            };
            if *is_in_flight || is_backing_off {
                continue;
            }
            let spec = match (*start, self.reset) {
                (Start::Search(spec), _) => Some(spec),
                (Start::Reset, ResetPolicy::Earliest) => Some(OffsetSpec::Earliest),
                (Start::Reset, ResetPolicy::ByDuration(before)) => {
                    let before = i64::try_from(before.as_millis()).unwrap_or(i64::MAX);
                    Some(OffsetSpec::At(Timestamp(
                        wall_clock.0.saturating_sub(before),
                    )))
                }
                (Start::Reset, _) => Some(OffsetSpec::Latest),
                _ => None,
            };
            let ticket = Ticket {
                partition: partition.clone(),
                number,
            };
            match spec {
                None => lookups.committed.push(ticket),
                Some(spec) if view.leader(&partition.topic, partition.partition).is_some() => {
                    lookups.searched.push((ticket, spec));
                }
                Some(_) => continue,
            }
            *is_in_flight = true;
        }
        lookups
    }

    fn current_assignment(&mut self, ticket: &Ticket) -> Option<&mut Assigned> {
        let assigned = self.all.get_mut(&ticket.partition);
        assigned.filter(|assigned| assigned.number == ticket.number)
    }

    /// Applies a committed offset, or the reset policy if there is none. Returns an error if the
    /// policy is `none`.
    pub(super) fn handle_committed(
        &mut self,
        ticket: &Ticket,
        committed: Option<Position>,
    ) -> Option<ClientError> {
        self.current_assignment(ticket)?;
        match committed {
            Some(position) => {
                self.start(&ticket.partition, Start::At(position));
                None
            }
            // This is routine, and is often followed by a seek, so it is not logged.
            None if self.reset != ResetPolicy::Fail => {
                self.start(&ticket.partition, Start::Reset);
                None
            }
            None => self.reset_position(&ticket.partition, "no committed offset"),
        }
    }

    /// Applies a ListOffsets result. `None` means that no record is at or after the timestamp, so
    /// the partition starts at its end.
    pub(super) fn handle_found(&mut self, ticket: &Ticket, offset: Option<Offset>) {
        if self.current_assignment(ticket).is_some() {
            let start = match offset {
                Some(offset) => Start::At(Position::at(offset)),
                None => Start::Search(OffsetSpec::Latest),
            };
            self.start(&ticket.partition, start);
        }
    }

    /// Schedules a failed lookup for retry after the backoff.
    pub(super) fn handle_lookup_failure(&mut self, ticket: &Ticket, now: Instant) {
        let not_before = now.checked_add(self.backoff);
        if let Some(assigned) = self.current_assignment(ticket) {
            assigned.not_before = not_before;
            if let State::Unpositioned { is_in_flight, .. } = &mut assigned.state {
                *is_in_flight = false;
            }
        }
    }

    /// Resets a partition according to `auto.offset.reset`. With `none`, stops it and returns an
    /// error.
    fn reset_position(&mut self, partition: &TopicPartition, why: &str) -> Option<ClientError> {
        if self.reset != ResetPolicy::Fail {
            log::info!("{partition}: {why}; resetting the position according to auto.offset.reset");
            self.start(partition, Start::Reset);
            return None;
        }
        self.stop(partition);
        Some(ClientError::Refused {
            code: ErrorCode::OffsetOutOfRange,
            message: Some(format!(
                "{partition}: {why}, and auto.offset.reset=none; seek to continue"
            )),
        })
    }

    fn stop(&mut self, partition: &TopicPartition) {
        if let Some(assigned) = self.all.get_mut(partition) {
            assigned.end();
            assigned.state = State::Stopped;
        }
    }

    /// Returns the fetches to send, by broker, and whether a metadata refresh is needed to locate a
    /// leader or a preferred replica.
    pub(super) fn fetches(
        &self,
        view: &ClusterView,
        now: Instant,
    ) -> (BTreeMap<BrokerId, Fetch>, bool) {
        let mut fetches: BTreeMap<BrokerId, Fetch> = BTreeMap::new();
        let is_full = self.buffered_bytes() >= self.buffered_bytes_max;
        let mut lacks_leader = false;
        for (partition, assigned) in &self.all {
            if matches!(assigned.state, State::Stopped) {
                continue;
            }
            let topic = view.topics.get(&*partition.topic);
            let leader = view.leader(&partition.topic, partition.partition);
            let (Some(topic), Some((leader, leader_epoch))) = (topic, leader) else {
                lacks_leader = true;
                continue;
            };
            let State::Fetching { next, buffered, .. } = &assigned.state else {
                continue;
            };
            if assigned.is_paused || assigned.is_backing_off(now) {
                continue;
            }
            let replica = assigned.replica.filter(|(_, until)| *until > now);
            let replica = replica.map(|(replica, _)| replica);
            let is_known = |replica: &BrokerId| view.brokers.contains_key(replica);
            // Fetch from the leader until the preferred replica's address is known.
            lacks_leader |= replica.is_some_and(|replica| !is_known(&replica));
            let replica = replica.filter(is_known);
            let fetch = fetches.entry(replica.unwrap_or(leader)).or_default();
            if *buffered >= PREFETCH_CHUNKS_MAX || is_full {
                fetch.is_backpressured = true;
                continue;
            }
            let key = (topic.id, partition.partition);
            let from = FetchFrom {
                offset: next.offset,
                last_epoch: next.leader_epoch,
                leader_epoch,
            };
            let ticket = Ticket {
                partition: partition.clone(),
                number: assigned.number,
            };
            fetch.wanted.insert(key, from);
            let requested = RequestedPartition {
                ticket,
                offset: next.offset,
                is_follower: replica.is_some_and(|replica| replica != leader),
            };
            fetch.requested.insert(key, requested);
        }
        (fetches, lacks_leader)
    }

    /// Returns the number of buffered bytes. Paused partitions are excluded, because their data can
    /// stay buffered indefinitely and must not block the others.
    fn buffered_bytes(&self) -> usize {
        self.all
            .values()
            .filter(|assigned| !assigned.is_paused)
            .map(|assigned| match assigned.state {
                State::Fetching { buffered_bytes, .. } => buffered_bytes,
                _ => 0,
            })
            .sum()
    }

    /// Accounts for a consumed chunk, and refetches it if it was corrupt.
    pub(super) fn handle_drained(&mut self, of: &Arc<Progress>, bytes: usize, is_damaged: bool) {
        let partition = of.partition();
        let assigned = self.all.get_mut(partition);
        if let Some(State::Fetching {
            progress,
            buffered,
            buffered_bytes,
            ..
        }) = assigned.map(|assigned| &mut assigned.state)
            && Arc::ptr_eq(progress, of)
        {
            *buffered = buffered.saturating_sub(1);
            *buffered_bytes = buffered_bytes.saturating_sub(bytes);
            if is_damaged {
                self.rewind(partition, of.taken());
            }
        }
    }

    /// Handles one partition of a fetch response.
    pub(super) fn handle_fetched(
        &mut self,
        requested: &RequestedPartition,
        response: FetchedPartition,
        now: Instant,
    ) -> Outcome {
        let replica_until = now.checked_add(self.replica_age_max);
        let not_before = now.checked_add(self.backoff);
        let Some(assigned) = self.current_assignment(&requested.ticket) else {
            return Outcome::Nothing;
        };
        let State::Fetching { next, .. } = &assigned.state else {
            return Outcome::Nothing;
        };
        if next.offset != requested.offset {
            return Outcome::Nothing;
        }
        if response.error_code != ErrorCode::None {
            return self.handle_error(requested, &response, now);
        }
        if response.diverging_epoch.is_some() && requested.is_follower {
            // The follower may merely lag, so let the leader decide.
            assigned.replica = None;
            return Outcome::Nothing;
        }
        if let Some(diverging) = response.diverging_epoch {
            return self.handle_diverging(&requested.ticket.partition, diverging);
        }
        if response.preferred_read_replica != BrokerId::NONE {
            let replica = response.preferred_read_replica;
            // The leader repeats the redirect while the replica's address is unknown; back off.
            if matches!(assigned.replica, Some((named, until)) if named == replica && until > now) {
                assigned.not_before = not_before;
            }
            assigned.replica = replica_until.map(|until| (replica, until));
            return Outcome::Nothing;
        }
        match self.take_records(&requested.ticket.partition, response) {
            Some(records) => Outcome::Records(records),
            None => Outcome::Nothing,
        }
    }

    fn take_records(
        &mut self,
        partition: &TopicPartition,
        response: FetchedPartition,
    ) -> Option<FetchedRecords> {
        let assigned = self.all.get_mut(partition)?;
        let State::Fetching {
            next,
            progress,
            buffered,
            buffered_bytes,
        } = &mut assigned.state
        else {
            return None;
        };
        let mut walk = batches(&response.records);
        let mut last = None;
        let is_damaged = loop {
            match walk.next() {
                Some(Ok((header, _))) => last = Some(header),
                Some(Err(_)) => break true,
                None => break false,
            }
        };
        // Pass on an invalid header with the rest of the data, so that the poll reports the error.
        let length = if is_damaged {
            response.records.len()
        } else {
            walk.whole_bytes()
        };
        if length == 0 {
            return None;
        }
        let begin = next.offset;
        if let Some(header) = last {
            *next = Position {
                offset: header.next_offset().max(begin),
                leader_epoch: header.partition_leader_epoch,
            };
        }
        *buffered += 1;
        *buffered_bytes += length;
        Some(FetchedRecords {
            progress: Arc::clone(progress),
            bytes: response.records.slice(..length),
            offsets: begin..next.offset,
            aborted: response.aborted_transactions,
        })
    }

    /// Handles log truncation (KIP-320) by rewinding to the divergence point. With
    /// `auto.offset.reset=none`, the loss of consumed records is an error.
    fn handle_diverging(&mut self, partition: &TopicPartition, end: EpochEndOffset) -> Outcome {
        let Some(taken) = self.progress_of(partition).map(|found| found.taken()) else {
            return Outcome::Nothing;
        };
        let back = Position {
            offset: taken.offset.min(end.end_offset),
            leader_epoch: taken.leader_epoch.min(end.epoch),
        };
        // Only prefetched records were truncated, so the application is not affected.
        if taken.offset <= end.end_offset {
            self.rewind(partition, back);
            return Outcome::Nothing;
        }
        let why = format!(
            "log truncation detected: the consumer is at offset {}, but the log diverges at offset {}",
            taken.offset, end.end_offset
        );
        if self.reset == ResetPolicy::Fail {
            self.stop(partition);
            return Outcome::Fail(ClientError::Refused {
                code: ErrorCode::OffsetOutOfRange,
                message: Some(format!("{partition}: {why}; seek to continue")),
            });
        }
        log::warn!("{partition}: {why}; resuming from the divergence point");
        self.rewind(partition, back);
        Outcome::Nothing
    }

    fn handle_error(
        &mut self,
        requested: &RequestedPartition,
        response: &FetchedPartition,
        now: Instant,
    ) -> Outcome {
        let partition = &requested.ticket.partition;
        let not_before = now.checked_add(self.backoff);
        let Some(assigned) = self.all.get_mut(partition) else {
            return Outcome::Nothing;
        };
        let is_follower = requested.is_follower && assigned.replica.take().is_some();
        match response.error_code {
            // The leader may have data that the follower lacks.
            _ if is_follower => Outcome::Nothing,
            ErrorCode::OffsetOutOfRange => {
                if let State::Fetching { buffered: 1.., .. } = assigned.state {
                    assigned.not_before = not_before;
                    return Outcome::Nothing;
                }
                let why = format!("offset {} is out of range", requested.offset);
                let error = self.reset_position(partition, &why);
                error.map_or(Outcome::Nothing, Outcome::Fail)
            }
            // As in Kafka's consumer, this is not retried silently, since the damage may be permanent.
            ErrorCode::CorruptMessage => {
                assigned.not_before = not_before;
                if let State::Fetching { buffered: 1.., .. } = assigned.state {
                    return Outcome::Nothing;
                }
                let cause = "the broker reports that they are corrupt";
                Outcome::Fail(corrupt_records(partition, requested.offset, &cause))
            }
            code if code.is_retriable() => {
                assigned.not_before = not_before;
                Outcome::Moved(partition.clone(), response.current_leader)
            }
            code => {
                assigned.not_before = not_before;
                let message = Some(format!("{partition}: {}", code.message()));
                Outcome::Fail(ClientError::Refused { code, message })
            }
        }
    }

    /// Ends a partition's backoff because its new leader is known.
    pub(super) fn release(&mut self, partition: &TopicPartition) {
        if let Some(assigned) = self.all.get_mut(partition) {
            assigned.not_before = None;
        }
    }

    /// Returns the earliest time at which a partition's backoff ends.
    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        self.all
            .values()
            .filter_map(|assigned| assigned.not_before)
            .filter(|not_before| *not_before > now)
            .min()
    }
}

impl Assigned {
    fn is_backing_off(&self, now: Instant) -> bool {
        self.not_before.is_some_and(|not_before| not_before > now)
    }

    /// Invalidates the partition's buffered records.
    fn end(&self) {
        if let State::Fetching { progress, .. } = &self.state {
            progress.end();
        }
    }
}

#[cfg(test)]
mod tests;
