//! Which batches go to which broker, and when.
//!
//! Decides only: the actor tells it news, answers and the time, and sends what it says. One request has a
//! batch of each partition at the most, and a broker has so many requests at once. While it has all of
//! them, open batches go on growing. Invariant: every batch it was told of is finished exactly once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::accumulator::News;
use super::batch::Batch;
use super::queue::{Finished, Identity, Queue, Rules};
use super::topic::Partition;
use super::transactions::Protocol;
use super::verdict::Answer;
use crate::ClientError;
use milena_wire::model::BrokerId;

/// What a request says besides its batches, for each of them at the most.
const PARTITION_BYTES: usize = 300;

/// The limits of requests.
#[derive(Debug, Clone)]
pub(super) struct Limits {
    /// `max.in.flight.requests.per.connection`.
    pub(super) in_flight_max: usize,
    /// `max.request.size`.
    pub(super) request_bytes_max: usize,
    /// `request.timeout.ms`.
    pub(super) request_timeout: Duration,
}

/// A request to be sent.
pub(super) struct Outgoing {
    pub(super) broker: BrokerId,
    pub(super) batches: Vec<(BatchKey, Bytes)>,
    pub(super) timeout: Duration,
}

/// A batch in a request, by which its answer is known.
#[derive(Clone)]
pub(super) struct BatchKey {
    pub(super) partition: Arc<Partition>,
    pub(super) number: u64,
}

/// What follows from a look at everything.
#[derive(Default)]
pub(super) struct Next {
    /// In this order.
    pub(super) requests: Vec<Outgoing>,
    /// Topics of whose partitions one has no leader.
    pub(super) leaderless: BTreeSet<Arc<str>>,
    /// Partitions that have to be named to the transaction's coordinator first.
    pub(super) to_be_added: Vec<Arc<Partition>>,
    /// Whether batches wait for a producer id.
    pub(super) needs_identity: bool,
}

struct Lane {
    partition: Arc<Partition>,
    queue: Queue,
    /// The open batch, once it has waited long enough for more records.
    due: Option<u64>,
    is_in_turn: bool,
    /// Whether the coordinator knows that it takes part in the transaction.
    is_added: bool,
}

/// See the module.
pub(super) struct Sender {
    rules: Rules,
    limits: Limits,
    identity: Option<Identity>,
    /// The rules of transactions, once they are known.
    protocol: Option<Protocol>,
    /// Why nothing is sent again, while a transaction is aborted.
    abandoned: Option<ClientError>,
    lanes: BTreeMap<usize, Lane>,
    /// Partitions with something to send, the next one first.
    turn: VecDeque<usize>,
    /// Open batches, by when they are due.
    lingering: BTreeMap<(Instant, u64), usize>,
    /// Everything that is not finished, by its number.
    unfinished: BTreeMap<u64, (Instant, usize)>,
    in_flight: BTreeMap<BrokerId, usize>,
    finished: Vec<Finished>,
}

impl Sender {
    pub(super) fn new(rules: Rules, limits: Limits) -> Sender {
        Sender {
            identity: (!rules.is_idempotent).then_some(Identity::NONE),
            protocol: None,
            abandoned: None,
            rules,
            limits,
            lanes: BTreeMap::new(),
            turn: VecDeque::new(),
            lingering: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            finished: Vec::new(),
        }
    }

    /// Who the producer is from now on.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    /// The next transaction begins, in which nothing is known of the one before.
    pub(super) fn go_on_as(&mut self, identity: Identity, protocol: Protocol) {
        (self.identity, self.protocol) = (Some(identity), Some(protocol));
        self.abandoned = None;
        self.lanes
            .values_mut()
            .for_each(|lane| lane.is_added = false);
    }

    /// The rules of transactions, if the producer has any.
    pub(super) fn protocol(&self) -> Option<Protocol> {
        self.protocol
    }

    /// The coordinator knows these partitions.
    pub(super) fn added(&mut self, partitions: &[Arc<Partition>]) {
        for partition in partitions {
            self.lane(partition).is_added = true;
        }
    }

    /// Hears what happened where records come in.
    pub(super) fn note(&mut self, news: News) {
        match news {
            News::Opened {
                partition,
                number,
                due,
                expires,
            } => {
                let place = partition.place;
                self.lane(&partition);
                self.lingering.insert((due, number), place);
                self.unfinished.insert(number, (expires, place));
            }
            News::Closed { partition, batch } => self.push(&partition, batch),
            News::Parked(_) => {}
        }
    }

    fn lane(&mut self, partition: &Arc<Partition>) -> &mut Lane {
        let (rules, lane) = (&self.rules, self.lanes.entry(partition.place));
        lane.or_insert_with(|| Lane {
            partition: Arc::clone(partition),
            queue: Queue::new(rules),
            due: None,
            is_in_turn: false,
            is_added: false,
        })
    }

    fn push(&mut self, partition: &Arc<Partition>, batch: Batch) {
        if let Err(error) = batch.records {
            return self.finish(Finished {
                number: batch.number,
                reports: batch.reports,
                result: Err(error),
            });
        }
        self.lane(partition).queue.push(batch);
        self.take_turn(partition.place);
    }

    fn take_turn(&mut self, place: usize) {
        if let Some(lane) = self.lanes.get_mut(&place)
            && !std::mem::replace(&mut lane.is_in_turn, true)
        {
            self.turn.push_back(place);
        }
    }

    fn finish(&mut self, finished: Finished) {
        if let Some((_, place)) = self.unfinished.remove(&finished.number)
            && let Some(lane) = self.lanes.get(&place)
        {
            lane.partition.backlog.fetch_sub(1, Ordering::Relaxed);
        }
        self.finished.push(finished);
    }

    /// Batches that are done since this was asked last.
    pub(super) fn take_finished(&mut self) -> Vec<Finished> {
        std::mem::take(&mut self.finished)
    }

    /// Whether there are any.
    pub(super) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// The lowest number of a batch that is not done.
    pub(super) fn first_unfinished(&self) -> Option<u64> {
        self.unfinished.keys().next().copied()
    }

    /// Open batches wait for no more records if their number is below this.
    pub(super) fn hurry(&mut self, below: u64) {
        let open = self.lingering.keys();
        let open = open.filter(|(_, number)| *number < below);
        for key in open.copied().collect::<Vec<_>>() {
            self.come_due(key);
        }
    }

    fn come_due(&mut self, key: (Instant, u64)) {
        if let Some(place) = self.lingering.remove(&key)
            && self.unfinished.contains_key(&key.1)
        {
            if let Some(lane) = self.lanes.get_mut(&place) {
                lane.due = Some(key.1);
            }
            self.take_turn(place);
        }
    }

    /// What is to be sent now. `leader` knows who leads a partition.
    pub(super) fn next(
        &mut self,
        now: Instant,
        leader: &dyn Fn(&Partition) -> Option<BrokerId>,
    ) -> Next {
        while let Some((&key, _)) = self.lingering.first_key_value()
            && key.0 <= now
        {
            self.come_due(key);
        }
        self.expire(now);
        let mut next = Next::default();
        let Some(identity) = self.identity else {
            next.needs_identity = !self.turn.is_empty();
            return next;
        };
        while self.round(now, identity, leader, &mut next) {}
        next
    }

    /// A batch of each partition, as far as brokers take them; whether there was any.
    fn round(
        &mut self,
        now: Instant,
        identity: Identity,
        leader: &dyn Fn(&Partition) -> Option<BrokerId>,
        next: &mut Next,
    ) -> bool {
        let mut drafts: BTreeMap<BrokerId, Draft> = BTreeMap::new();
        let mut failed = Vec::new();
        for _ in 0..self.turn.len() {
            let Some(place) = self.turn.pop_front() else {
                break;
            };
            let Some(lane) = self.lanes.get_mut(&place) else {
                continue;
            };
            match leader(&lane.partition) {
                None => {
                    next.leaderless.insert(Arc::clone(&lane.partition.topic));
                }
                Some(_) if self.protocol == Some(Protocol::V1) && !lane.is_added => {
                    next.to_be_added.push(Arc::clone(&lane.partition));
                }
                Some(broker) => {
                    let in_flight = self.in_flight.get(&broker).copied().unwrap_or_default();
                    let draft = drafts.entry(broker).or_default();
                    if in_flight < self.limits.in_flight_max {
                        failed.extend(lane.close_due());
                        lane.add_to(draft, now, identity, self.limits.request_bytes_max);
                    }
                }
            }
            if lane.queue.needs_another_id(identity) {
                (self.identity, next.needs_identity) = (None, true);
            }
            lane.is_in_turn = lane.due.is_some() || lane.queue.has_to_send();
            if lane.is_in_turn {
                self.turn.push_back(place);
            }
        }
        failed.into_iter().for_each(|failed| self.finish(failed));
        let drafts = drafts.into_iter();
        let drafts = drafts.filter(|(_, draft)| !draft.batches.is_empty());
        let before = next.requests.len();
        for (broker, draft) in drafts {
            *self.in_flight.entry(broker).or_default() += 1;
            let rest = draft.expires.map(|expires| expires - now);
            let timeout = self.limits.request_timeout;
            next.requests.push(Outgoing {
                broker,
                batches: draft.batches,
                timeout: rest.map_or(timeout, |rest| rest.min(timeout)),
            });
        }
        next.requests.len() > before && self.identity.is_some()
    }

    /// A request is answered: what was said to each batch.
    pub(super) fn answered(
        &mut self,
        broker: BrokerId,
        answers: Vec<(BatchKey, Answer)>,
        now: Instant,
    ) {
        if let Some(in_flight) = self.in_flight.get_mut(&broker) {
            *in_flight = in_flight.saturating_sub(1);
        }
        for (key, answer) in answers {
            let place = key.partition.place;
            let Some(lane) = self.lanes.get_mut(&place) else {
                continue;
            };
            let finished = lane.queue.answered(key.number, answer, now, &self.rules);
            if let Some(error) = &self.abandoned {
                let others = lane.queue.abandon(error);
                others.into_iter().for_each(|other| self.finish(other));
            } else if lane.queue.has_to_send() {
                self.take_turn(place);
            }
            if let Some(finished) = finished {
                self.finish(finished);
            }
        }
    }

    fn expire(&mut self, now: Instant) {
        let unfinished = self.unfinished.iter();
        let expired = unfinished.take_while(|(_, (expires, _))| *expires <= now);
        let expired = expired.map(|(number, (_, place))| (*number, *place));
        for (number, place) in expired.collect::<Vec<_>>() {
            let Some(lane) = self.lanes.get_mut(&place) else {
                continue;
            };
            if let Some(batch) = lane.partition.close(number) {
                lane.queue.push(batch);
            }
            if let Some(finished) = lane.queue.expire(number) {
                self.finish(finished);
            }
        }
    }

    /// Gives up everything that is not in flight, and in a transaction what is, unless it is stored.
    pub(super) fn abandon(&mut self, error: &ClientError) {
        self.abandoned = self.protocol.map(|_| error.clone());
        self.hurry(u64::MAX);
        let places: Vec<usize> = self.lanes.keys().copied().collect();
        for place in places {
            let Some(lane) = self.lanes.get_mut(&place) else {
                continue;
            };
            if let Some(number) = lane.due.take()
                && let Some(batch) = lane.partition.close(number)
            {
                lane.queue.push(batch);
            }
            // With nothing to send it asks for nothing, neither a producer id nor a place in a transaction.
            lane.is_in_turn = false;
            for finished in lane.queue.abandon(error) {
                self.finish(finished);
            }
        }
        self.turn.clear();
    }

    /// When it has to be asked again, if nothing happens before.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let lingering = self.lingering.keys().next().map(|(due, _)| *due);
        // What has expired and is in flight ends with its request.
        let mut expiring = self.unfinished.values().map(|(expires, _)| *expires);
        let expiring = expiring.find(|expires| *expires > now);
        let paused = self.turn.iter().filter_map(|place| {
            let until = self.lanes.get(place)?.queue.paused_until()?;
            (until > now).then_some(until)
        });
        let first = lingering.into_iter().chain(expiring);
        first.chain(paused).min()
    }

    /// Whether none of these brokers takes another request now.
    pub(super) fn is_saturated(&self, brokers: impl Iterator<Item = BrokerId>) -> bool {
        let is_full = |broker: BrokerId| {
            let in_flight = self.in_flight.get(&broker).copied();
            in_flight.unwrap_or_default() >= self.limits.in_flight_max
        };
        let mut brokers = brokers.peekable();
        brokers.peek().is_some() && brokers.all(is_full)
    }
}

/// A request while it is put together.
#[derive(Default)]
struct Draft {
    batches: Vec<(BatchKey, Bytes)>,
    bytes: usize,
    expires: Option<Instant>,
}

impl Lane {
    /// Closes the open batch if it has waited long enough, and all before it are on their way. Gives it
    /// back if it cannot be a batch.
    fn close_due(&mut self) -> Option<Finished> {
        if self.queue.has_to_send() {
            return None;
        }
        let batch = self.partition.close(self.due.take()?)?;
        match batch.records {
            Ok(_) => {
                self.queue.push(batch);
                None
            }
            Err(error) => Some(Finished {
                number: batch.number,
                reports: batch.reports,
                result: Err(error),
            }),
        }
    }

    /// Adds the next batch of the partition to a request, unless that is full.
    fn add_to(&mut self, draft: &mut Draft, now: Instant, identity: Identity, bytes_max: usize) {
        let bytes = draft.bytes + self.queue.next_bytes() + PARTITION_BYTES;
        if bytes > bytes_max && !draft.batches.is_empty() {
            return;
        }
        let Some(sending) = self.queue.next(now, identity) else {
            return;
        };
        draft.bytes = bytes;
        let expires = draft.expires.unwrap_or(sending.expires);
        draft.expires = Some(expires.min(sending.expires));
        let key = BatchKey {
            partition: Arc::clone(&self.partition),
            number: sending.number,
        };
        draft.batches.push((key, sending.bytes));
    }
}

#[cfg(test)]
#[path = "sender_tests.rs"]
mod tests;
