//! The state machine that groups batches into Produce requests and decides when to send them.
//!
//! The actor passes in accumulator events, responses and the time. A request has at most one batch
//! per partition, and the requests in flight per broker are limited. While a broker is at that
//! limit, its open batches keep growing. Every batch is completed exactly once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::accumulator::Event;
use super::batch::Batch;
use super::queue::{Finished, Identity, Queue};
use super::topic::Partition;
use super::transactions::Protocol;
use super::verdict::{AttemptResult, SendPolicy};
use crate::ClientError;
use milena_wire::model::BrokerId;

/// An upper bound on a request's overhead per batch.
const PARTITION_BYTES: usize = 300;

/// The limits on Produce requests.
#[derive(Debug, Clone)]
pub(super) struct Limits {
    /// `max.in.flight.requests.per.connection`.
    pub(super) in_flight_max: usize,
    /// `max.request.size`.
    pub(super) request_bytes_max: usize,
    /// `request.timeout.ms`.
    pub(super) request_timeout: Duration,
}

/// A Produce request to send.
pub(super) struct Outgoing {
    pub(super) broker: BrokerId,
    pub(super) batches: Vec<(BatchKey, Bytes)>,
    pub(super) timeout: Duration,
}

/// Identifies a batch, so that its result can be matched to it.
#[derive(Clone)]
pub(super) struct BatchKey {
    pub(super) partition: Arc<Partition>,
    pub(super) number: u64,
}

/// The actions that [`Sender::next`] returns.
#[derive(Default)]
pub(super) struct Next {
    /// The requests, in the order in which they must be sent.
    pub(super) requests: Vec<Outgoing>,
    /// The topics that have batches for a partition without a known leader.
    pub(super) leaderless: BTreeSet<Arc<str>>,
    /// The partitions that must first be added to the transaction.
    pub(super) to_be_added: Vec<Arc<Partition>>,
    /// Whether batches are waiting for a producer id.
    pub(super) needs_identity: bool,
}

/// The send state of one partition.
struct PartitionState {
    partition: Arc<Partition>,
    queue: Queue,
    /// The number of the open batch, once its linger time has ended.
    due: Option<u64>,
    is_sendable: bool,
    /// Whether the partition has been added to the current transaction.
    is_added: bool,
}

/// The send state of all partitions of a producer.
pub(super) struct Sender {
    policy: SendPolicy,
    limits: Limits,
    identity: Option<Identity>,
    /// The transaction protocol, once it is known.
    protocol: Option<Protocol>,
    /// Set while a transaction is being aborted: batches fail with this error instead of being
    /// retried.
    abandoned: Option<ClientError>,
    states: BTreeMap<usize, PartitionState>,
    /// The partitions that have batches to send, in round-robin order.
    sendable: VecDeque<usize>,
    /// The open batches, ordered by the end of their linger time.
    lingering: BTreeMap<(Instant, u64), usize>,
    /// The deadline and partition of every incomplete batch, by batch number.
    unfinished: BTreeMap<u64, (Instant, usize)>,
    in_flight: BTreeMap<BrokerId, usize>,
    finished: Vec<Finished>,
}

impl Sender {
    pub(super) fn new(policy: SendPolicy, limits: Limits) -> Sender {
        Sender {
            identity: (!policy.is_idempotent).then_some(Identity::NONE),
            protocol: None,
            abandoned: None,
            policy,
            limits,
            states: BTreeMap::new(),
            sendable: VecDeque::new(),
            lingering: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            finished: Vec::new(),
        }
    }

    /// Sets the producer id and epoch for subsequent batches.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    /// Resets the per-transaction state and sets the identity for the next transaction.
    pub(super) fn begin_epoch(&mut self, identity: Identity, protocol: Protocol) {
        self.identity = Some(identity);
        self.protocol = Some(protocol);
        self.abandoned = None;
        for state in self.states.values_mut() {
            state.is_added = false;
        }
    }

    /// Returns the transaction protocol, or `None` for a non-transactional producer.
    pub(super) fn protocol(&self) -> Option<Protocol> {
        self.protocol
    }

    /// Marks `partitions` as added to the transaction.
    pub(super) fn added(&mut self, partitions: &[Arc<Partition>]) {
        for partition in partitions {
            self.state(partition).is_added = true;
        }
    }

    /// Handles an event from the accumulator.
    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Opened {
                partition,
                number,
                due,
                expires,
            } => {
                let slot = partition.slot;
                self.state(&partition);
                self.lingering.insert((due, number), slot);
                self.unfinished.insert(number, (expires, slot));
            }
            Event::Closed { partition, batch } => self.push(&partition, batch),
            Event::Parked(_) => {}
        }
    }

    fn state(&mut self, partition: &Arc<Partition>) -> &mut PartitionState {
        let policy = &self.policy;
        self.states
            .entry(partition.slot)
            .or_insert_with(|| PartitionState {
                partition: Arc::clone(partition),
                queue: Queue::new(policy),
                due: None,
                is_sendable: false,
                is_added: false,
            })
    }

    fn push(&mut self, partition: &Arc<Partition>, batch: Batch) {
        if let Err(error) = batch.records {
            return self.finish(Finished {
                number: batch.number,
                completion: batch.completion,
                result: Err(error),
            });
        }
        self.state(partition).queue.push(batch);
        self.mark_sendable(partition.slot);
    }

    fn mark_sendable(&mut self, slot: usize) {
        if let Some(state) = self.states.get_mut(&slot)
            && !std::mem::replace(&mut state.is_sendable, true)
        {
            self.sendable.push_back(slot);
        }
    }

    fn finish(&mut self, finished: Finished) {
        if let Some((_, slot)) = self.unfinished.remove(&finished.number)
            && let Some(state) = self.states.get(&slot)
        {
            state.partition.backlog.fetch_sub(1, Ordering::Relaxed);
        }
        self.finished.push(finished);
    }

    /// Takes the batches that have completed since the last call.
    pub(super) fn take_finished(&mut self) -> Vec<Finished> {
        std::mem::take(&mut self.finished)
    }

    pub(super) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Returns the lowest number of any incomplete batch.
    pub(super) fn first_unfinished(&self) -> Option<u64> {
        self.unfinished.keys().next().copied()
    }

    /// Ends the linger time of all open batches with a number less than `below`.
    pub(super) fn end_linger_below(&mut self, below: u64) {
        for key in self
            .lingering
            .keys()
            .filter(|(_, number)| *number < below)
            .copied()
            .collect::<Vec<_>>()
        {
            self.end_linger(key);
        }
    }

    fn end_linger(&mut self, key: (Instant, u64)) {
        if let Some(slot) = self.lingering.remove(&key)
            && self.unfinished.contains_key(&key.1)
        {
            if let Some(state) = self.states.get_mut(&slot) {
                state.due = Some(key.1);
            }
            self.mark_sendable(slot);
        }
    }

    /// Returns the requests to send now. `leader` looks up a partition's leader.
    pub(super) fn next(
        &mut self,
        now: Instant,
        leader: &dyn Fn(&Partition) -> Option<BrokerId>,
    ) -> Next {
        while let Some((&key, _)) = self.lingering.first_key_value()
            && key.0 <= now
        {
            self.end_linger(key);
        }
        self.expire(now);
        let mut next = Next::default();
        let Some(identity) = self.identity else {
            next.needs_identity = !self.sendable.is_empty();
            return next;
        };
        while self.round(now, identity, leader, &mut next) {}
        next
    }

    /// Builds at most one request per broker, with one batch per partition. Returns whether another
    /// round may produce more.
    fn round(
        &mut self,
        now: Instant,
        identity: Identity,
        leader: &dyn Fn(&Partition) -> Option<BrokerId>,
        next: &mut Next,
    ) -> bool {
        let mut drafts: BTreeMap<BrokerId, Draft> = BTreeMap::new();
        let mut failed = Vec::new();
        for _ in 0..self.sendable.len() {
            let Some(slot) = self.sendable.pop_front() else {
                break;
            };
            let Some(state) = self.states.get_mut(&slot) else {
                continue;
            };
            match leader(&state.partition) {
                None => {
                    next.leaderless.insert(Arc::clone(&state.partition.topic));
                }
                Some(_) if self.protocol == Some(Protocol::V1) && !state.is_added => {
                    next.to_be_added.push(Arc::clone(&state.partition));
                }
                Some(broker) => {
                    let in_flight = self.in_flight.get(&broker).copied().unwrap_or_default();
                    let draft = drafts.entry(broker).or_default();
                    if in_flight < self.limits.in_flight_max {
                        failed.extend(state.close_due());
                        state.add_to(draft, now, identity, self.limits.request_bytes_max);
                    }
                }
            }
            if state.queue.needs_another_id(identity) {
                self.identity = None;
                next.needs_identity = true;
            }
            state.is_sendable = state.due.is_some() || state.queue.has_to_send();
            if state.is_sendable {
                self.sendable.push_back(slot);
            }
        }
        failed.into_iter().for_each(|failed| self.finish(failed));
        let drafts = drafts
            .into_iter()
            .filter(|(_, draft)| !draft.batches.is_empty());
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

    /// Handles the per-batch results of a request.
    pub(super) fn handle_response(
        &mut self,
        broker: BrokerId,
        responses: Vec<(BatchKey, AttemptResult)>,
        now: Instant,
    ) {
        if let Some(in_flight) = self.in_flight.get_mut(&broker) {
            *in_flight = in_flight.saturating_sub(1);
        }
        for (key, attempt) in responses {
            let slot = key.partition.slot;
            let Some(state) = self.states.get_mut(&slot) else {
                continue;
            };
            let finished = state
                .queue
                .handle_response(key.number, attempt, now, &self.policy);
            if let Some(error) = &self.abandoned {
                let others = state.queue.abandon(error);
                others.into_iter().for_each(|other| self.finish(other));
            } else if state.queue.has_to_send() {
                self.mark_sendable(slot);
            }
            if let Some(finished) = finished {
                self.finish(finished);
            }
        }
    }

    fn expire(&mut self, now: Instant) {
        for (number, slot) in self
            .unfinished
            .iter()
            .take_while(|(_, (expires, _))| *expires <= now)
            .map(|(number, (_, slot))| (*number, *slot))
            .collect::<Vec<_>>()
        {
            let Some(state) = self.states.get_mut(&slot) else {
                continue;
            };
            if let Some(batch) = state.partition.close(number) {
                state.queue.push(batch);
            }
            if let Some(finished) = state.queue.expire(number) {
                self.finish(finished);
            }
        }
    }

    /// Fails every batch that is not in flight. In a transaction, in-flight batches that fail are
    /// not retried either.
    pub(super) fn abandon(&mut self, error: &ClientError) {
        self.abandoned = self.protocol.map(|_| error.clone());
        self.end_linger_below(u64::MAX);
        let slots: Vec<usize> = self.states.keys().copied().collect();
        for slot in slots {
            let Some(state) = self.states.get_mut(&slot) else {
                continue;
            };
            if let Some(number) = state.due.take()
                && let Some(batch) = state.partition.close(number)
            {
                state.queue.push(batch);
            }
            // With nothing to send, the partition needs neither a producer id nor to be added to a
            // transaction.
            state.is_sendable = false;
            for finished in state.queue.abandon(error) {
                self.finish(finished);
            }
        }
        self.sendable.clear();
    }

    /// Returns the time at which `next` must be called again if no other event occurs.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let lingering = self.lingering.keys().next().map(|(due, _)| *due);
        // An expired batch that is in flight completes with its request.
        let expiring = self
            .unfinished
            .values()
            .map(|(expires, _)| *expires)
            .find(|expires| *expires > now);
        let paused = self.sendable.iter().filter_map(|slot| {
            let until = self.states.get(slot)?.queue.paused_until()?;
            (until > now).then_some(until)
        });
        lingering.into_iter().chain(expiring).chain(paused).min()
    }

    /// Returns whether all `brokers` are at their limit of in-flight requests.
    pub(super) fn is_saturated(&self, brokers: impl Iterator<Item = BrokerId>) -> bool {
        let is_full = |broker: BrokerId| {
            self.in_flight.get(&broker).copied().unwrap_or_default() >= self.limits.in_flight_max
        };
        let mut brokers = brokers.peekable();
        brokers.peek().is_some() && brokers.all(is_full)
    }
}

/// A request under construction.
#[derive(Default)]
struct Draft {
    batches: Vec<(BatchKey, Bytes)>,
    bytes: usize,
    expires: Option<Instant>,
}

impl PartitionState {
    /// Closes the open batch if its linger time has ended and all earlier batches have been sent.
    /// Returns it as failed if it cannot be built.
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
                completion: batch.completion,
                result: Err(error),
            }),
        }
    }

    /// Adds the partition's next batch to a request unless that would exceed `bytes_max`.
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
mod tests;
