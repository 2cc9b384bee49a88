//! The batches of one partition: what waits, what was sent, and under which sequence.
//!
//! Decides only; `sender` asks it for batches and tells it answers. With idempotence each batch carries
//! the producer's id, its epoch and the sequence of its first record, by which the broker knows what it has
//! and what is missing (KIP-98). Where a sequence is broken for good, the partition begins a new one in the
//! next epoch (KIP-360). Invariants: batches are stored in their order, and none twice; what has to be sent
//! again is sent alone.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::batch::{Batch, Reports};
use super::delivery::Written;
use super::verdict::{Answer, Verdict, judge};
use crate::ClientError;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::record::{next_sequence, produced_again};

/// As many batches of a producer a broker remembers for each partition.
const REMEMBERED_BATCHES: usize = 5;

/// What all partitions go by.
#[derive(Debug, Clone)]
pub(super) struct Rules {
    /// How often a batch is sent again.
    pub(super) retries: u32,
    /// The pause before the first time.
    pub(super) backoff: Duration,
    /// The longest one.
    pub(super) backoff_max: Duration,
    /// Whether batches have sequences.
    pub(super) is_idempotent: bool,
    /// Whether they belong to transactions, whose coordinator alone gives epochs.
    pub(super) is_transactional: bool,
}

/// Who the producer is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}

impl Identity {
    pub(super) const NONE: Identity = Identity {
        id: ProducerId::NONE,
        epoch: ProducerEpoch::NONE,
    };
}

/// A batch that is done.
pub(super) struct Finished {
    pub(super) number: u64,
    pub(super) reports: Reports,
    pub(super) result: Result<Written, ClientError>,
}

/// A batch that is to be sent now.
#[derive(Debug, Clone)]
pub(super) struct Sending {
    pub(super) number: u64,
    pub(super) bytes: Bytes,
    pub(super) expires: Instant,
}

struct Sent {
    sending: Sending,
    records: i32,
    base_sequence: i32,
    reports: Reports,
    attempts: u32,
    is_in_flight: bool,
    not_before: Instant,
    /// An attempt may have been stored without our knowing.
    may_be_written: bool,
    /// Why it has to be sent again.
    last_error: Option<ClientError>,
}

/// See the module.
pub(super) struct Queue {
    ready: VecDeque<Batch>,
    sent: VecDeque<Sent>,
    in_flight: usize,
    identity: Identity,
    next_sequence: i32,
    begins_anew: bool,
    /// Whether the first batch of each identity is alone in flight until one is stored. A leader that knows
    /// nothing of a producer takes any sequence for its first, so that the second batch could overtake.
    begins_alone: bool,
    is_alone: bool,
}

impl Queue {
    pub(super) fn new(rules: &Rules) -> Queue {
        // A transaction in which a sequence is missing is aborted.
        let begins_alone = rules.is_idempotent && !rules.is_transactional;
        Queue {
            ready: VecDeque::new(),
            sent: VecDeque::new(),
            in_flight: 0,
            identity: Identity::NONE,
            next_sequence: 0,
            begins_anew: false,
            begins_alone,
            is_alone: begins_alone,
        }
    }

    pub(super) fn push(&mut self, batch: Batch) {
        self.ready.push_back(batch);
    }

    /// Whether an open batch would have to wait for others.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether something is to be sent, now or after a pause.
    pub(super) fn has_to_send(&self) -> bool {
        self.has_ready() || self.has_to_repeat()
    }

    fn has_to_repeat(&self) -> bool {
        self.sent.len() > self.in_flight
    }

    /// Bytes of the batch that is sent next.
    pub(super) fn next_bytes(&self) -> usize {
        let repeated = self.sent.front().filter(|first| !first.is_in_flight);
        let fresh = self
            .ready
            .front()
            .and_then(|batch| batch.records.as_ref().ok());
        match repeated {
            Some(first) => first.sending.bytes.len(),
            None => fresh.map_or(0, milena_wire::record::ClosedBatch::size),
        }
    }

    /// When a pause ends that keeps everything back.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        let first = self.sent.front().filter(|first| !first.is_in_flight)?;
        (self.in_flight == 0).then_some(first.not_before)
    }

    /// Whether the epochs of its producer id are used up, so that it waits for another one.
    pub(super) fn needs_another_id(&self, newest: Identity) -> bool {
        let is_last = self.identity.epoch.0 == i16::MAX && self.identity.id == newest.id;
        self.begins_anew && is_last
    }

    /// The next batch to be sent, if one may be.
    pub(super) fn next(&mut self, now: Instant, newest: Identity) -> Option<Sending> {
        if self.begins_anew && (self.in_flight > 0 || !self.begin_anew(newest)) {
            return None;
        }
        if self.has_to_repeat() {
            return self.repeat(now);
        }
        let in_flight_max = if self.is_alone { 1 } else { REMEMBERED_BATCHES };
        if self.in_flight >= in_flight_max {
            return None;
        }
        if self.is_outdated(newest) {
            // What was sent before would come too late.
            if !self.sent.is_empty() {
                return None;
            }
            (self.identity, self.next_sequence) = (newest, 0);
            self.is_alone = self.begins_alone;
        }
        let batch = self.ready.pop_front()?;
        self.send(batch, now)
    }

    fn is_outdated(&self, newest: Identity) -> bool {
        let own = self.identity;
        own.id != newest.id || own.epoch.0 < newest.epoch.0
    }

    fn send(&mut self, batch: Batch, now: Instant) -> Option<Sending> {
        // Others were told at once, and are not here.
        let records = batch.records.ok()?;
        let count = records.records();
        let (id, epoch) = (self.identity.id, self.identity.epoch);
        let base_sequence = match id {
            ProducerId::NONE => -1,
            _ => self.next_sequence,
        };
        self.next_sequence = next_sequence(self.next_sequence, count);
        let sending = Sending {
            number: batch.number,
            bytes: records.seal_for(id, epoch, base_sequence),
            expires: batch.expires,
        };
        self.sent.push_back(Sent {
            sending: sending.clone(),
            records: count,
            base_sequence,
            reports: batch.reports,
            attempts: 0,
            is_in_flight: true,
            not_before: now,
            may_be_written: false,
            last_error: None,
        });
        self.in_flight += 1;
        Some(sending)
    }

    /// The first that failed, once all others are answered.
    fn repeat(&mut self, now: Instant) -> Option<Sending> {
        let first = self.sent.front_mut()?;
        if self.in_flight > 0 || first.not_before > now {
            return None;
        }
        first.is_in_flight = true;
        self.in_flight = 1;
        Some(first.sending.clone())
    }

    /// Numbers what was sent and is not stored from 0 on, in the next epoch; false if there is none.
    fn begin_anew(&mut self, newest: Identity) -> bool {
        if self.needs_another_id(newest) {
            return false;
        }
        self.identity = match self.identity.id == newest.id {
            true => Identity {
                epoch: ProducerEpoch(self.identity.epoch.0 + 1),
                ..newest
            },
            false => newest,
        };
        (self.next_sequence, self.begins_anew) = (0, false);
        self.is_alone = self.begins_alone;
        for sent in &mut self.sent {
            let Identity { id, epoch } = self.identity;
            sent.base_sequence = self.next_sequence;
            let again = produced_again(&sent.sending.bytes, id, epoch, sent.base_sequence);
            if let Some(again) = again {
                sent.sending.bytes = again;
            }
            // Each attempt of the first was refused, and none behind it is taken without it.
            sent.may_be_written = false;
            self.next_sequence = next_sequence(self.next_sequence, sent.records);
        }
        true
    }

    /// What a broker said to a batch, or why it said nothing.
    pub(super) fn answered(
        &mut self,
        number: u64,
        answer: Answer,
        now: Instant,
        rules: &Rules,
    ) -> Option<Finished> {
        let is_it = |sent: &Sent| sent.sending.number == number;
        let place = self.sent.iter().position(is_it)?;
        let sent = &mut self.sent[place];
        sent.is_in_flight = false;
        self.in_flight -= 1;
        let at_once = answer.knows_leader();
        let (error, is_uncertain) = match judge(answer, place == 0, rules) {
            Verdict::Done(result) => {
                self.is_alone &= result.is_err();
                return self.finish(place, result);
            }
            Verdict::AfterOthers => {
                sent.not_before = now;
                return None;
            }
            // An earlier attempt may still arrive, behind the batch that is missing: sent in another
            // epoch, the records could be there twice.
            Verdict::Anew if sent.may_be_written => {
                let why = "the broker misses the records before them";
                return self.finish(place, Err(ClientError::Undecided(why.to_owned())));
            }
            Verdict::Anew => {
                (sent.not_before, self.begins_anew) = (now, true);
                return None;
            }
            Verdict::Again(error) => (error, false),
            Verdict::AgainUncertain(error) => (error, true),
        };
        sent.may_be_written |= is_uncertain;
        sent.attempts += 1;
        let pause = match at_once {
            true => Duration::ZERO,
            false => pause(sent.attempts, rules),
        };
        sent.not_before = now + pause;
        if sent.attempts > rules.retries || now >= sent.sending.expires {
            return self.finish(place, Err(error));
        }
        sent.last_error = Some(error);
        None
    }

    /// Ends a batch. What may have been stored by an earlier attempt is no definite failure.
    fn finish(&mut self, place: usize, result: Result<Written, ClientError>) -> Option<Finished> {
        let sent = self.sent.remove(place)?;
        let result = result.map_err(|error| match sent.may_be_written {
            true => ClientError::Undecided(error.to_string()),
            false => error,
        });
        Some(Finished {
            number: sent.sending.number,
            reports: sent.reports,
            result,
        })
    }

    /// The time of a batch is over. None while it is in flight, which ends soon.
    pub(super) fn expire(&mut self, number: u64) -> Option<Finished> {
        let why = |error: Option<&ClientError>| {
            let error = error.map(|error| format!(": {error}"));
            let error = error.unwrap_or_default();
            ClientError::Unreachable(format!("delivery.timeout.ms is over{error}"))
        };
        let sent = self.sent.iter();
        let place = sent.clone().position(|sent| sent.sending.number == number);
        if let Some(place) = place {
            let sent = &self.sent[place];
            let error = why(sent.last_error.as_ref());
            return match sent.is_in_flight {
                true => None,
                false => self.finish(place, Err(error)),
            };
        }
        let first = self
            .sent
            .front()
            .and_then(|first| first.last_error.as_ref());
        let error = why(first);
        let is_it = |batch: &Batch| batch.number == number;
        let place = self.ready.iter().position(is_it)?;
        self.ready.remove(place).map(|batch| Finished {
            number,
            reports: batch.reports,
            result: Err(error),
        })
    }

    /// Gives up everything that is not in flight.
    pub(super) fn abandon(&mut self, error: &ClientError) -> Vec<Finished> {
        let mut finished = Vec::new();
        for place in (0..self.sent.len()).rev() {
            if !self.sent[place].is_in_flight {
                finished.extend(self.finish(place, Err(error.clone())));
            }
        }
        finished.reverse();
        finished.extend(self.ready.drain(..).map(|batch| Finished {
            number: batch.number,
            reports: batch.reports,
            result: Err(error.clone()),
        }));
        finished
    }
}

/// Twice as long after each attempt.
fn pause(attempts: u32, rules: &Rules) -> Duration {
    let doubled = 2u32.saturating_pow(attempts.saturating_sub(1));
    rules.backoff.saturating_mul(doubled).min(rules.backoff_max)
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
