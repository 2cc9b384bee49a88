//! One transactional id of a shard: its machine, and who waits to ask it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::coordinator::places::Place;
use crate::runtime::gather::Slot;
use crate::transactions::messages::AskTransaction;
use milena_coordination::transaction::messages::{Reply, TransactionError};
use milena_coordination::transaction::{Decision, Transaction};
use milena_wire::model::{Moment, Offset, RecentCount, Timestamp, shown};
use milena_wire::protocol::transaction_state::{Record, TransactionValue};

/// How many questions to one id may wait.
const WAITING_MAX: usize = 1_000;

/// See the module.
pub(super) struct HostedId {
    pub(super) transaction: Transaction,
    /// The end of its last record.
    pub(super) appended: Offset,
    /// A record of it is on its way into the log.
    pub(super) is_storing: bool,
    /// In the order in which they came.
    pub(super) waiting: VecDeque<AskTransaction>,
    _place: Place,
}

/// A record on its way into the log.
pub(super) struct Step {
    pub(super) record: Record,
    pub(super) then: Then,
}

/// What is done when the log has the record.
pub(super) enum Then {
    /// Answer, when it is committed.
    Answer(Slot<Reply>, Reply),
    /// Ask the same again.
    AskAgain(AskTransaction),
    Nothing,
}

/// What follows from the questions that could be asked.
#[derive(Default)]
pub(super) struct Next {
    pub(super) answers: Vec<(Slot<Reply>, Reply)>,
    pub(super) step: Option<Step>,
}

impl HostedId {
    pub(super) fn new(
        mut transaction: Transaction,
        appended: Offset,
        place: Place,
        decisions: &RecentCount,
    ) -> HostedId {
        transaction.count_decisions_in(decisions.clone());
        HostedId {
            transaction,
            appended,
            is_storing: false,
            waiting: VecDeque::new(),
            _place: place,
        }
    }

    /// Asks the machine what waits, until a record must be stored first.
    pub(super) fn go_on(&mut self, id: &Arc<str>, now: Timestamp) -> Next {
        let mut next = Next::default();
        let mut later = VecDeque::new();
        while !self.is_storing
            && let Some(question) = self.waiting.pop_front()
        {
            let decision = self
                .transaction
                .decide(&question.request, now, question.fresh);
            self.transaction.remember(&question.request, &decision, now);
            let (value, then) = match decision {
                Decision::Answer(reply) => {
                    next.answers.push((question.slot, reply));
                    continue;
                }
                Decision::NeedsProducerId => {
                    question.slot.answer(Reply::NeedsProducerId);
                    continue;
                }
                Decision::AskWhenEnded => {
                    later.push_back(question);
                    continue;
                }
                Decision::Store(value, reply) => (value, Then::Answer(question.slot, reply)),
                Decision::StoreAndAskAgain(value) => (value, Then::AskAgain(question)),
            };
            next.step = Some(self.step(id, Some(*value), then));
        }
        later.append(&mut self.waiting);
        self.waiting = later;
        // Who came last is told to come again.
        for question in self.waiting.drain(self.waiting.len().min(WAITING_MAX)..) {
            refuse(question);
        }
        next
    }

    fn step(&mut self, id: &Arc<str>, value: Option<TransactionValue>, then: Then) -> Step {
        self.is_storing = true;
        let id = Arc::clone(id);
        let record = Record { id, value };
        Step { record, then }
    }

    /// The log has a record up to here.
    pub(super) fn replay(&mut self, value: Option<TransactionValue>, end: Offset) {
        self.transaction.replay(value);
        self.appended = end;
        self.is_storing = false;
    }

    /// Every partition knows how the transaction ended.
    pub(super) fn complete(&mut self, id: &Arc<str>, now: Timestamp) -> Option<Step> {
        if self.is_storing {
            return None;
        }
        let value = self.transaction.complete(now)?;
        Some(self.step(id, Some(value), Then::Nothing))
    }

    /// Aborts what has been open for too long.
    pub(super) fn time_out(&mut self, id: &Arc<str>, now: Timestamp) -> Option<Step> {
        if self.is_storing {
            return None;
        }
        let value = self.transaction.time_out(now)?;
        self.transaction.remember_time_out(value.timeout_ms, now);
        log::info!(
            "the transaction of {} is aborted: it was open for more than {} ms",
            shown(&**id),
            value.timeout_ms
        );
        Some(self.step(id, Some(value), Then::Nothing))
    }

    /// Forgets an id that nobody has used for so long.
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

    /// Whether nothing is known of the id, and nobody asks.
    pub(super) fn is_over(&self) -> bool {
        self.transaction.is_gone() && !self.is_storing && self.waiting.is_empty()
    }

    /// Tells those whose time is over that the transaction before is still ending.
    pub(super) fn give_up_waiting(&mut self, now: Moment) {
        let (over, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<Vec<_>, _>(|question| question.until <= now);
        self.waiting = waiting.into();
        over.into_iter().for_each(refuse);
    }
}

fn refuse(question: AskTransaction) {
    let error = TransactionError::ConcurrentTransactions;
    question.slot.answer(Reply::Failed(error));
}

/// What an id answers of which nothing is known.
pub(super) fn answer_of_nobody(question: &AskTransaction) -> Reply {
    let nobody = Transaction::default();
    match nobody.decide(&question.request, Timestamp(0), None) {
        Decision::Answer(reply) => reply,
        // A producer that begins.
        _ => Reply::NeedsProducerId,
    }
}
