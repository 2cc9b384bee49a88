//! One transactional id within a shard: its state machine and its queued requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::coordinator::quota::{ENTRY_BYTES, QuotaPermit};
use crate::runtime::gather::Slot;
use crate::transactions::context::TransactionContext;
use crate::transactions::messages::TransactionCall;
use milena_coordination::transaction::messages::{Reply, TransactionError};
use milena_coordination::transaction::{Decision, Transaction};
use milena_wire::model::{Moment, Offset, RecentCount, Timestamp, shown};
use milena_wire::protocol::transaction_state::{Record, TransactionValue};

/// The maximum number of queued requests per transactional id.
const WAITING_MAX: usize = 1_000;
/// The memory of a topic in a transaction without its name, and of each of its partitions.
const TOPIC_BYTES: usize = 128;
const PARTITION_BYTES: usize = 12;

/// Returns how much of the quota an id takes: one entry, and more for a long name or a large
/// open transaction.
pub(super) fn quota_bytes(id: &str, value: Option<&TransactionValue>) -> usize {
    let topics = value.into_iter().flat_map(|value| &value.partitions);
    let partition_bytes: usize = topics
        .map(|(name, indexes)| TOPIC_BYTES + name.len() + PARTITION_BYTES * indexes.len())
        .sum();
    (1 + (id.len() + partition_bytes) / ENTRY_BYTES) * ENTRY_BYTES
}

/// A transactional id that the shard coordinates.
pub(super) struct TransactionEntry {
    pub(super) transaction: Transaction,
    /// The offset after its last record.
    pub(super) appended: Offset,
    /// Whether an append for this id is in flight.
    pub(super) is_storing: bool,
    /// Queued requests, oldest first.
    pub(super) waiting: VecDeque<TransactionCall>,
    pub(super) permit: QuotaPermit,
    /// When the open transaction times out.
    deadline: Option<Moment>,
}

/// A record to append, and the action that follows.
pub(super) struct Step {
    pub(super) record: Record,
    pub(super) then: Then,
}

/// The action to take once the record is appended.
pub(super) enum Then {
    /// Send this reply once the record is committed.
    Reply(Slot<Reply>, Reply),
    /// Process the request again.
    Retry(TransactionCall),
    Nothing,
}

/// The result of processing the queued requests.
#[derive(Default)]
pub(super) struct Next {
    pub(super) replies: Vec<(Slot<Reply>, Reply)>,
    pub(super) step: Option<Step>,
}

impl TransactionEntry {
    pub(super) fn new(
        mut transaction: Transaction,
        appended: Offset,
        permit: QuotaPermit,
        decisions: &RecentCount,
    ) -> TransactionEntry {
        transaction.count_decisions_in(decisions.clone());
        TransactionEntry {
            transaction,
            appended,
            is_storing: false,
            waiting: VecDeque::new(),
            permit,
            deadline: None,
        }
    }

    /// Processes queued requests until one of them needs a record to be appended.
    pub(super) fn process_queue(&mut self, id: &Arc<str>, now: Timestamp) -> Next {
        let mut next = Next::default();
        let mut later = VecDeque::new();
        while !self.is_storing
            && let Some(call) = self.waiting.pop_front()
        {
            let decision = self.transaction.decide(&call.request, now, call.fresh);
            self.transaction
                .record_decision(&call.request, &decision, now);
            let (value, then) = match decision {
                Decision::Reply(reply) => {
                    next.replies.push((call.slot, reply));
                    continue;
                }
                Decision::NeedsProducerId => {
                    call.slot.reply(Reply::NeedsProducerId);
                    continue;
                }
                Decision::RetryWhenComplete => {
                    later.push_back(call);
                    continue;
                }
                Decision::Store(value, reply) => (value, Then::Reply(call.slot, reply)),
                Decision::StoreAndRetry(value) => (value, Then::Retry(call)),
            };
            next.step = Some(self.step(id, Some(*value), then));
        }
        later.append(&mut self.waiting);
        self.waiting = later;
        // If the queue is too long, the newest requests get a retriable error.
        for call in self.waiting.drain(self.waiting.len().min(WAITING_MAX)..) {
            reject(call);
        }
        next
    }

    fn step(&mut self, id: &Arc<str>, value: Option<TransactionValue>, then: Then) -> Step {
        self.is_storing = true;
        let id = Arc::clone(id);
        let record = Record { id, value };
        Step { record, then }
    }

    /// Applies an appended record. `end` is the offset after it.
    pub(super) fn replay(&mut self, id: &str, value: Option<TransactionValue>, end: Offset) {
        self.permit.resize(quota_bytes(id, value.as_ref()));
        self.transaction.replay(value);
        self.appended = end;
        self.is_storing = false;
    }

    /// Plans the completion of the transaction after all its markers are written.
    pub(super) fn complete(&mut self, id: &Arc<str>, now: Timestamp) -> Option<Step> {
        if self.is_storing {
            return None;
        }
        let value = self.transaction.complete(now)?;
        Some(self.step(id, Some(value), Then::Nothing))
    }

    /// Fixes the deadline of a transaction that has just been opened or loaded, so that a later
    /// jump of the wall clock does not move it. Without a confirmed clock, the timeout starts
    /// again.
    pub(super) fn start_timer(&mut self, context: &TransactionContext) {
        let clock = context.clock;
        let now = context.settings.hold.confirmed_time(clock);
        let left = self.transaction.time_left(now.unwrap_or(Timestamp(0)));
        self.deadline = left.map(|left| self.deadline.unwrap_or_else(|| clock.now() + left));
    }

    /// Plans an abort if the open transaction has timed out.
    pub(super) fn time_out(&mut self, id: &Arc<str>, context: &TransactionContext) -> Option<Step> {
        if self.is_storing || self.deadline? > context.clock.now() {
            return None;
        }
        let now = context.wall();
        let value = self.transaction.time_out(now)?;
        self.transaction.record_timeout(value.timeout_ms, now);
        log::info!(
            "transactional id {}: aborting the open transaction because it exceeded its timeout of {} ms",
            shown(&**id),
            value.timeout_ms
        );
        Some(self.step(id, Some(value), Then::Nothing))
    }

    /// Plans a tombstone if the id has been unused for `expiration`.
    pub(super) fn expire(
        &mut self,
        id: &Arc<str>,
        now: Timestamp,
        expiration: Duration,
    ) -> Option<Step> {
        let is_over = !self.is_storing
            && self.waiting.is_empty()
            && self.transaction.is_expired(now, expiration);
        is_over.then(|| self.step(id, None, Then::Nothing))
    }

    /// Whether the id has no state and no pending work, so that it can be dropped.
    pub(super) fn is_over(&self) -> bool {
        self.transaction.is_gone() && !self.is_storing && self.waiting.is_empty()
    }

    /// Fails the queued requests whose deadline has passed with CONCURRENT_TRANSACTIONS.
    pub(super) fn expire_queued(&mut self, now: Moment) {
        let (over, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<Vec<_>, _>(|call| call.until <= now);
        self.waiting = waiting.into();
        over.into_iter().for_each(reject);
    }
}

fn reject(call: TransactionCall) {
    let error = TransactionError::ConcurrentTransactions;
    call.slot.reply(Reply::Failed(error));
}

/// Returns the reply for a transactional id that does not exist.
pub(super) fn reply_for_unknown_id(call: &TransactionCall) -> Reply {
    match Transaction::default().decide(&call.request, Timestamp(0), None) {
        Decision::Reply(reply) => reply,
        // InitProducerId.
        _ => Reply::NeedsProducerId,
    }
}
