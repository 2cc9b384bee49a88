//! Which partitions a consumer has, where each is read from, and what an answer means for it.
//!
//! Told by the actor of assignments, seeks, answers and the time. Invariants: a partition is in one state at a
//! time, and an answer to a question from before its last change means nothing; what the program has not
//! taken yet is never passed over; and what was fetched ahead has a limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::progress::{Position, Progress};
use super::session::{FetchFrom, PartitionKey};
use super::settings::ResetPolicy;
use crate::ClientError;
use crate::cluster::{ClusterView, OffsetSpec};
use milena_wire::model::{BrokerId, ErrorCode, Offset, Timestamp, TopicPartition};
use milena_wire::protocol::CurrentLeader;
use milena_wire::protocol::fetch::{AbortedTransaction, EpochEndOffset, FetchedPartition};
use milena_wire::record::batches;

/// So many pieces of a partition are fetched before the program takes them, the one it is at included.
const AHEAD_MAX: usize = 3;

/// Where reading begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Where the group was.
    Committed,
    /// Where `auto.offset.reset` says.
    Reset,
    /// At the beginning, the end, or a time.
    Search(OffsetSpec),
    /// There.
    At(Position),
}

#[derive(Debug)]
enum State {
    /// Where to begin is still to be found.
    Looking { start: Start, is_asked: bool },
    /// Records are fetched.
    Reading {
        /// From where on the next ones.
        next: Position,
        progress: Arc<Progress>,
        /// How many pieces the program has not taken yet, and their bytes.
        waiting: usize,
        waiting_bytes: usize,
    },
    /// The program was told why, and has to seek.
    Stopped,
}

#[derive(Debug)]
struct Assigned {
    /// Changes with every change of the state that makes earlier questions void.
    number: u64,
    state: State,
    is_paused: bool,
    not_before: Option<Instant>,
    /// The replica to read from instead of the leader, and for how long (KIP-392).
    replica: Option<(BrokerId, Instant)>,
}

/// Whom a question is about, and as of when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) partition: TopicPartition,
    number: u64,
}

/// What is to be found out before reading begins.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Questions {
    /// Where the group was.
    pub(super) committed: Vec<Ticket>,
    /// Which offset there is.
    pub(super) searched: Vec<(Ticket, OffsetSpec)>,
}

/// What is to be fetched from one broker.
#[derive(Debug, Default)]
pub(super) struct Fetch {
    pub(super) wanted: BTreeMap<PartitionKey, FetchFrom>,
    pub(super) asked: BTreeMap<PartitionKey, AskedPartition>,
    /// Whether a partition is left out until the program has taken more of it; then no other one may keep
    /// the broker waiting for records.
    pub(super) is_held_up: bool,
}

/// A partition that a fetch is about.
#[derive(Debug, Clone)]
pub(super) struct AskedPartition {
    ticket: Ticket,
    offset: Offset,
    is_follower: bool,
}

/// What an answer means.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Nothing to be done.
    Nothing,
    /// Records for the program.
    Records(FetchedRecords),
    /// Another broker has to be asked; perhaps it is named.
    Moved(TopicPartition, Option<CurrentLeader>),
    /// The program has to know.
    Tell(ClientError),
}

/// Whole batches of one partition.
#[derive(Debug)]
pub(super) struct FetchedRecords {
    pub(super) progress: Arc<Progress>,
    pub(super) bytes: Bytes,
    pub(super) offsets: std::ops::Range<Offset>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Partitions {
    all: BTreeMap<TopicPartition, Assigned>,
    reset: ResetPolicy,
    /// How long a partition is left alone after an error.
    pause: Duration,
    /// How long a replica is read from that the leader named.
    replica_age_max: Duration,
    /// With so many bytes that the program has not taken yet, nothing more is fetched.
    waiting_bytes_max: usize,
    count: u64,
}

impl Partitions {
    /// None yet.
    pub(super) fn new(
        reset: ResetPolicy,
        pause: Duration,
        replica_age_max: Duration,
        waiting_bytes_max: usize,
    ) -> Partitions {
        Partitions {
            all: BTreeMap::new(),
            reset,
            pause,
            replica_age_max,
            waiting_bytes_max,
            count: 0,
        }
    }

    /// All there are.
    pub(super) fn names(&self) -> impl Iterator<Item = &TopicPartition> {
        self.all.keys()
    }

    /// Whether it is one of them.
    pub(super) fn has(&self, partition: &TopicPartition) -> bool {
        self.all.contains_key(partition)
    }

    /// Adds partitions, which begin there; those that are here already go on.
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

    /// Removes partitions.
    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            if let Some(assigned) = self.all.remove(partition) {
                assigned.end();
            }
        }
    }

    /// Reads it from there on; false if it is not here.
    pub(super) fn start(&mut self, partition: &TopicPartition, start: Start) -> bool {
        let Some(assigned) = self.all.get_mut(partition) else {
            return false;
        };
        assigned.end();
        self.count += 1;
        (assigned.number, assigned.not_before) = (self.count, None);
        assigned.state = match start {
            Start::At(next) => State::Reading {
                next,
                progress: Progress::new(partition.clone(), next, assigned.is_paused),
                waiting: 0,
                waiting_bytes: 0,
            },
            start => State::Looking {
                start,
                is_asked: false,
            },
        };
        true
    }

    /// Fetches again from there on, where the program was or before.
    fn go_back(&mut self, partition: &TopicPartition, to: Position) {
        let before = self.progress_of(partition).cloned();
        self.start(partition, Start::At(to));
        if let Some(before) = before
            && let Some(assigned) = self.all.get_mut(partition)
            && let State::Reading { progress, .. } = &mut assigned.state
        {
            *progress = before.again(to, assigned.is_paused);
        }
    }

    /// Gives nothing of it for now, or again; false if it is not here.
    pub(super) fn pause(&mut self, partition: &TopicPartition, is_paused: bool) -> bool {
        let Some(assigned) = self.all.get_mut(partition) else {
            return false;
        };
        assigned.is_paused = is_paused;
        if let State::Reading { progress, .. } = &assigned.state {
            progress.pause(is_paused);
        }
        true
    }

    /// How far the program is with those that are being read.
    pub(super) fn progress(&self) -> impl Iterator<Item = &Arc<Progress>> {
        self.all
            .values()
            .filter_map(|assigned| match &assigned.state {
                State::Reading { progress, .. } => Some(progress),
                _ => None,
            })
    }

    /// How far the program is with one; `None` as long as that is not known.
    pub(super) fn progress_of(&self, partition: &TopicPartition) -> Option<&Arc<Progress>> {
        match &self.all.get(partition)?.state {
            State::Reading { progress, .. } => Some(progress),
            _ => None,
        }
    }

    /// What has to be asked now. A leader is asked only if it is known; `today` is the wall's time.
    pub(super) fn questions(
        &mut self,
        view: &ClusterView,
        today: Timestamp,
        now: Instant,
    ) -> Questions {
        let mut questions = Questions::default();
        for (partition, assigned) in &mut self.all {
            let number = assigned.number;
            let is_held_back = assigned.is_held_back(now);
            let State::Looking { start, is_asked } = &mut assigned.state else {
                continue;
            };
            if *is_asked || is_held_back {
                continue;
            }
            let spec = match (*start, self.reset) {
                (Start::Search(spec), _) => Some(spec),
                (Start::Reset, ResetPolicy::Earliest) => Some(OffsetSpec::Earliest),
                (Start::Reset, ResetPolicy::ByDuration(before)) => {
                    let before = i64::try_from(before.as_millis()).unwrap_or(i64::MAX);
                    Some(OffsetSpec::At(Timestamp(today.0.saturating_sub(before))))
                }
                (Start::Reset, _) => Some(OffsetSpec::Latest),
                _ => None,
            };
            let ticket = Ticket {
                partition: partition.clone(),
                number,
            };
            match spec {
                None => questions.committed.push(ticket),
                Some(spec) if view.leader(&partition.topic, partition.partition).is_some() => {
                    questions.searched.push((ticket, spec));
                }
                Some(_) => continue,
            }
            *is_asked = true;
        }
        questions
    }

    fn asked(&mut self, ticket: &Ticket) -> Option<&mut Assigned> {
        let assigned = self.all.get_mut(&ticket.partition);
        assigned.filter(|assigned| assigned.number == ticket.number)
    }

    /// The group was there, or has never been anywhere.
    pub(super) fn handle_committed(
        &mut self,
        ticket: &Ticket,
        committed: Option<Position>,
    ) -> Option<ClientError> {
        self.asked(ticket)?;
        match committed {
            Some(position) => {
                self.start(&ticket.partition, Start::At(position));
                None
            }
            None => self.begin_again(&ticket.partition, "nothing was committed for it"),
        }
    }

    /// That is the offset; `None` if no record is as late as was asked.
    pub(super) fn handle_found(&mut self, ticket: &Ticket, offset: Option<Offset>) {
        if self.asked(ticket).is_some() {
            let start = match offset {
                Some(offset) => Start::At(Position::at(offset)),
                None => Start::Search(OffsetSpec::Latest),
            };
            self.start(&ticket.partition, start);
        }
    }

    /// Nobody said: asks again after a while.
    pub(super) fn handle_unanswered(&mut self, ticket: &Ticket, now: Instant) {
        let not_before = now.checked_add(self.pause);
        if let Some(assigned) = self.asked(ticket) {
            assigned.not_before = not_before;
            if let State::Looking { is_asked, .. } = &mut assigned.state {
                *is_asked = false;
            }
        }
    }

    /// Goes where `auto.offset.reset` says, or says why it does not.
    fn begin_again(&mut self, partition: &TopicPartition, why: &str) -> Option<ClientError> {
        if self.reset != ResetPolicy::Tell {
            log::info!("{partition} is read as auto.offset.reset says: {why}");
            self.start(partition, Start::Reset);
            return None;
        }
        self.stop(partition);
        Some(ClientError::Refused {
            code: ErrorCode::OffsetOutOfRange,
            message: Some(format!(
                "{partition}: {why}, and auto.offset.reset=none; seek to go on"
            )),
        })
    }

    fn stop(&mut self, partition: &TopicPartition) {
        if let Some(assigned) = self.all.get_mut(partition) {
            assigned.end();
            assigned.state = State::Stopped;
        }
    }

    /// What is to be fetched now, by broker; and whether a leader or another replica has to be looked for.
    pub(super) fn fetches(
        &self,
        view: &ClusterView,
        now: Instant,
    ) -> (BTreeMap<BrokerId, Fetch>, bool) {
        let mut fetches: BTreeMap<BrokerId, Fetch> = BTreeMap::new();
        let is_full = self.waiting_bytes() >= self.waiting_bytes_max;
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
            let State::Reading { next, waiting, .. } = &assigned.state else {
                continue;
            };
            if assigned.is_paused || assigned.is_held_back(now) {
                continue;
            }
            let replica = assigned.replica.filter(|(_, until)| *until > now);
            let replica = replica.map(|(replica, _)| replica);
            let is_known = |replica: &BrokerId| view.brokers.contains_key(replica);
            // As long as nobody knows where it is, the leader is asked.
            lacks_leader |= replica.is_some_and(|replica| !is_known(&replica));
            let replica = replica.filter(is_known);
            let fetch = fetches.entry(replica.unwrap_or(leader)).or_default();
            if *waiting >= AHEAD_MAX || is_full {
                fetch.is_held_up = true;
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
            let asked = AskedPartition {
                ticket,
                offset: next.offset,
                is_follower: replica.is_some_and(|replica| replica != leader),
            };
            fetch.asked.insert(key, asked);
        }
        (fetches, lacks_leader)
    }

    /// What is paused waits for long, and is not to hold back the others.
    fn waiting_bytes(&self) -> usize {
        let taken = self.all.values().filter(|assigned| !assigned.is_paused);
        let bytes = taken.map(|assigned| match assigned.state {
            State::Reading { waiting_bytes, .. } => waiting_bytes,
            _ => 0,
        });
        bytes.sum()
    }

    /// The program has taken everything of a piece.
    pub(super) fn handle_drained(&mut self, of: &Arc<Progress>, bytes: usize, is_damaged: bool) {
        let partition = of.partition();
        let assigned = self.all.get_mut(partition);
        if let Some(State::Reading {
            progress,
            waiting,
            waiting_bytes,
            ..
        }) = assigned.map(|assigned| &mut assigned.state)
            && Arc::ptr_eq(progress, of)
        {
            *waiting = waiting.saturating_sub(1);
            *waiting_bytes = waiting_bytes.saturating_sub(bytes);
            if is_damaged {
                self.go_back(partition, of.taken());
            }
        }
    }

    /// What a broker said of a partition.
    pub(super) fn handle_fetched(
        &mut self,
        asked: &AskedPartition,
        answer: FetchedPartition,
        now: Instant,
    ) -> Outcome {
        let replica_until = now.checked_add(self.replica_age_max);
        let not_before = now.checked_add(self.pause);
        let Some(assigned) = self.asked(&asked.ticket) else {
            return Outcome::Nothing;
        };
        let State::Reading { next, .. } = &assigned.state else {
            return Outcome::Nothing;
        };
        if next.offset != asked.offset {
            return Outcome::Nothing;
        }
        if answer.error_code != ErrorCode::None {
            return self.handle_refused(asked, &answer, now);
        }
        if answer.diverging_epoch.is_some() && asked.is_follower {
            // It may only be behind: the leader knows.
            assigned.replica = None;
            return Outcome::Nothing;
        }
        if let Some(diverging) = answer.diverging_epoch {
            return self.handle_diverging(&asked.ticket.partition, diverging);
        }
        if answer.preferred_read_replica != BrokerId::NONE {
            let replica = answer.preferred_read_replica;
            // The leader says it again, because nobody knows yet where that one is.
            if matches!(assigned.replica, Some((named, until)) if named == replica && until > now) {
                assigned.not_before = not_before;
            }
            assigned.replica = replica_until.map(|until| (replica, until));
            return Outcome::Nothing;
        }
        match self.take_records(&asked.ticket.partition, answer) {
            Some(records) => Outcome::Records(records),
            None => Outcome::Nothing,
        }
    }

    fn take_records(
        &mut self,
        partition: &TopicPartition,
        answer: FetchedPartition,
    ) -> Option<FetchedRecords> {
        let assigned = self.all.get_mut(partition)?;
        let State::Reading {
            next,
            progress,
            waiting,
            waiting_bytes,
        } = &mut assigned.state
        else {
            return None;
        };
        let mut walk = batches(&answer.records);
        let mut last = None;
        let is_damaged = loop {
            match walk.next() {
                Some(Ok((header, _))) => last = Some(header),
                Some(Err(_)) => break true,
                None => break false,
            }
        };
        // A header that makes no sense goes to the program with the rest, and is an error there.
        let length = match is_damaged {
            true => answer.records.len(),
            false => walk.whole_bytes(),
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
        *waiting += 1;
        *waiting_bytes += length;
        Some(FetchedRecords {
            progress: Arc::clone(progress),
            bytes: answer.records.slice(..length),
            offsets: begin..next.offset,
            aborted: answer.aborted_transactions,
        })
    }

    /// Records that were read are gone from the log (KIP-320): goes back to where it still has them.
    fn handle_diverging(&mut self, partition: &TopicPartition, end: EpochEndOffset) -> Outcome {
        let Some(taken) = self.progress_of(partition).map(|found| found.taken()) else {
            return Outcome::Nothing;
        };
        let back = Position {
            offset: taken.offset.min(end.end_offset),
            leader_epoch: taken.leader_epoch.min(end.epoch),
        };
        // What the program has taken is there; what was fetched ahead is not.
        if taken.offset <= end.end_offset {
            self.go_back(partition, back);
            return Outcome::Nothing;
        }
        let why = format!(
            "it was read up to offset {}, and its log has lost what is behind {}",
            taken.offset, end.end_offset
        );
        if self.reset == ResetPolicy::Tell {
            self.stop(partition);
            return Outcome::Tell(ClientError::Refused {
                code: ErrorCode::OffsetOutOfRange,
                message: Some(format!("{partition}: {why}; seek to go on")),
            });
        }
        log::warn!("{partition} is read again from there on: {why}");
        self.go_back(partition, back);
        Outcome::Nothing
    }

    fn handle_refused(
        &mut self,
        asked: &AskedPartition,
        answer: &FetchedPartition,
        now: Instant,
    ) -> Outcome {
        let partition = &asked.ticket.partition;
        let not_before = now.checked_add(self.pause);
        let Some(assigned) = self.all.get_mut(partition) else {
            return Outcome::Nothing;
        };
        let is_follower = asked.is_follower && assigned.replica.take().is_some();
        match answer.error_code {
            // The leader may have what a follower does not.
            _ if is_follower => Outcome::Nothing,
            ErrorCode::OffsetOutOfRange => {
                if let State::Reading { waiting: 1.., .. } = assigned.state {
                    assigned.not_before = not_before;
                    return Outcome::Nothing;
                }
                let why = format!("offset {} is not in its log", asked.offset);
                let error = self.begin_again(partition, &why);
                error.map_or(Outcome::Nothing, Outcome::Tell)
            }
            code if crate::error::is_retriable(code) => {
                assigned.not_before = not_before;
                Outcome::Moved(partition.clone(), answer.current_leader)
            }
            code => {
                assigned.not_before = not_before;
                let message = Some(format!("{partition}: {}", code.message()));
                Outcome::Tell(ClientError::Refused { code, message })
            }
        }
    }

    /// Its new leader is known: it need not be left alone.
    pub(super) fn release(&mut self, partition: &TopicPartition) {
        if let Some(assigned) = self.all.get_mut(partition) {
            assigned.not_before = None;
        }
    }

    /// When a partition that was left alone is to be looked at again.
    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let held_back = self.all.values().filter_map(|assigned| assigned.not_before);
        held_back.filter(|not_before| *not_before > now).min()
    }
}

impl Assigned {
    fn is_held_back(&self, now: Instant) -> bool {
        self.not_before.is_some_and(|not_before| not_before > now)
    }

    /// What was fetched from where it was read so far is not to be given any more.
    fn end(&self) {
        if let State::Reading { progress, .. } = &self.state {
            progress.end();
        }
    }
}

#[cfg(test)]
#[path = "partitions_tests.rs"]
mod tests;
