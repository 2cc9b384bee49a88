//! The send queue of one partition: ordering, retries and sequence numbers.
//!
//! A state machine driven by `sender`. With idempotence, each batch carries the producer id, the
//! epoch and a base sequence, from which the broker detects duplicates and gaps (KIP-98). After a
//! permanent gap, the partition bumps the epoch and restarts at sequence 0 (KIP-360). Batches are
//! then stored in order and at most once. A retried batch is the only one in flight.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::batch::{Batch, Completion};
use super::outcome::Written;
use super::verdict::{AttemptResult, SendPolicy, Verdict, classify};
use crate::ClientError;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::record::{next_sequence, with_producer_fields};

/// The number of batches that a broker retains per producer and partition for deduplication.
const RETAINED_BATCHES: usize = 5;

/// A producer id and epoch.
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

/// A batch with its final result.
pub(super) struct Finished {
    pub(super) number: u64,
    pub(super) completion: Completion,
    pub(super) result: Result<Written, ClientError>,
}

/// An encoded batch to send now.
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
    completion: Completion,
    attempts: u32,
    is_in_flight: bool,
    not_before: Instant,
    /// An earlier attempt had an unknown outcome and may have been stored.
    may_be_written: bool,
    /// The error that caused the pending retry.
    last_error: Option<ClientError>,
}

/// The unsent and unacknowledged batches of one partition.
pub(super) struct Queue {
    ready: VecDeque<Batch>,
    sent: VecDeque<Sent>,
    in_flight: usize,
    identity: Identity,
    next_sequence: i32,
    needs_epoch_bump: bool,
    /// Whether only one batch may be in flight until the first of a new epoch is stored. A leader
    /// with no state for the producer accepts any sequence, so the second batch could otherwise
    /// overtake the first.
    begins_alone: bool,
    is_alone: bool,
}

impl Queue {
    pub(super) fn new(policy: &SendPolicy) -> Queue {
        // Transactions need no such protection: one with a sequence gap is aborted.
        let begins_alone = policy.is_idempotent && !policy.is_transactional;
        Queue {
            ready: VecDeque::new(),
            sent: VecDeque::new(),
            in_flight: 0,
            identity: Identity::NONE,
            next_sequence: 0,
            needs_epoch_bump: false,
            begins_alone,
            is_alone: begins_alone,
        }
    }

    pub(super) fn push(&mut self, batch: Batch) {
        self.ready.push_back(batch);
    }

    /// Returns whether closed batches are waiting for their first attempt.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns whether any batch needs to be sent, now or after a backoff.
    pub(super) fn has_to_send(&self) -> bool {
        self.has_ready() || self.has_retries()
    }

    fn has_retries(&self) -> bool {
        self.sent.len() > self.in_flight
    }

    /// Returns the size of the next batch to send.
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

    /// Returns the end of the retry backoff that is blocking the queue, if any.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        let first = self.sent.front().filter(|first| !first.is_in_flight)?;
        (self.in_flight == 0).then_some(first.not_before)
    }

    /// Returns whether the epoch is exhausted, so that the queue needs a new producer id.
    pub(super) fn needs_another_id(&self, newest: Identity) -> bool {
        let is_last = self.identity.epoch.0 == i16::MAX && self.identity.id == newest.id;
        self.needs_epoch_bump && is_last
    }

    /// Returns the next batch if it may be sent now.
    pub(super) fn next(&mut self, now: Instant, newest: Identity) -> Option<Sending> {
        if self.needs_epoch_bump && (self.in_flight > 0 || !self.bump_epoch(newest)) {
            return None;
        }
        if self.has_retries() {
            return self.retry(now);
        }
        let in_flight_max = if self.is_alone { 1 } else { RETAINED_BATCHES };
        if self.in_flight >= in_flight_max {
            return None;
        }
        if self.is_outdated(newest) {
            // Batches of the old epoch must complete first, or the broker would reject their
            // retries.
            if !self.sent.is_empty() {
                return None;
            }
            self.identity = newest;
            self.next_sequence = 0;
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
        // Batches that failed to build were completed earlier and are never queued.
        let records = batch.records.ok()?;
        let count = records.records();
        let id = self.identity.id;
        let epoch = self.identity.epoch;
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
            completion: batch.completion,
            attempts: 0,
            is_in_flight: true,
            not_before: now,
            may_be_written: false,
            last_error: None,
        });
        self.in_flight += 1;
        Some(sending)
    }

    /// Returns the oldest failed batch for a retry, once nothing is in flight and its backoff has
    /// ended.
    fn retry(&mut self, now: Instant) -> Option<Sending> {
        let first = self.sent.front_mut()?;
        if self.in_flight > 0 || first.not_before > now {
            return None;
        }
        first.is_in_flight = true;
        self.in_flight = 1;
        Some(first.sending.clone())
    }

    /// Bumps the epoch and renumbers the unacknowledged batches from sequence 0. Returns `false` if
    /// the epoch is exhausted.
    fn bump_epoch(&mut self, newest: Identity) -> bool {
        if self.needs_another_id(newest) {
            return false;
        }
        self.identity = if self.identity.id == newest.id {
            Identity {
                epoch: ProducerEpoch(self.identity.epoch.0 + 1),
                ..newest
            }
        } else {
            newest
        };
        self.next_sequence = 0;
        self.needs_epoch_bump = false;
        self.is_alone = self.begins_alone;
        for sent in &mut self.sent {
            let Identity { id, epoch } = self.identity;
            sent.base_sequence = self.next_sequence;
            let again = with_producer_fields(&sent.sending.bytes, id, epoch, sent.base_sequence);
            if let Some(again) = again {
                sent.sending.bytes = again;
            }
            // Every attempt of the first batch was rejected, and the broker accepts no later batch
            // without it.
            sent.may_be_written = false;
            self.next_sequence = next_sequence(self.next_sequence, sent.records);
        }
        true
    }

    /// Handles the result of one attempt. Returns the batch if the result is final.
    pub(super) fn handle_response(
        &mut self,
        number: u64,
        attempt: AttemptResult,
        now: Instant,
        policy: &SendPolicy,
    ) -> Option<Finished> {
        let is_match = |sent: &Sent| sent.sending.number == number;
        let index = self.sent.iter().position(is_match)?;
        let sent = &mut self.sent[index];
        sent.is_in_flight = false;
        self.in_flight -= 1;
        let skips_backoff = attempt.knows_leader();
        let (error, is_uncertain) = match classify(attempt, index == 0, policy) {
            Verdict::Done(result) => {
                self.is_alone &= result.is_err();
                return self.finish(index, result);
            }
            Verdict::RetryAfterEarlier => {
                sent.not_before = now;
                return None;
            }
            // An earlier attempt may still reach the broker after the missing batch. Resending in a
            // new epoch could then duplicate the records.
            Verdict::BumpEpoch if sent.may_be_written => {
                let why = "the broker reported a sequence gap before these records";
                return self.finish(index, Err(ClientError::Undecided(why.to_owned())));
            }
            Verdict::BumpEpoch => {
                sent.not_before = now;
                self.needs_epoch_bump = true;
                return None;
            }
            Verdict::Retry(error) => (error, false),
            Verdict::RetryUncertain(error) => (error, true),
        };
        sent.may_be_written |= is_uncertain;
        sent.attempts += 1;
        let backoff = if skips_backoff {
            Duration::ZERO
        } else {
            backoff(sent.attempts, policy)
        };
        sent.not_before = now + backoff;
        if sent.attempts > policy.retries || now >= sent.sending.expires {
            return self.finish(index, Err(error));
        }
        sent.last_error = Some(error);
        None
    }

    /// Completes a batch. A failure becomes `Undecided` if an earlier attempt may have been stored.
    fn finish(&mut self, index: usize, result: Result<Written, ClientError>) -> Option<Finished> {
        let sent = self.sent.remove(index)?;
        let result = result.map_err(|error| match error {
            ClientError::Undecided(_) => error,
            _ if sent.may_be_written => ClientError::Undecided(error.to_string()),
            _ => error,
        });
        Some(Finished {
            number: sent.sending.number,
            completion: sent.completion,
            result,
        })
    }

    /// Fails a batch whose delivery timeout has expired. Returns `None` if it is in flight, because
    /// its request is about to time out.
    pub(super) fn expire(&mut self, number: u64) -> Option<Finished> {
        let why = |error: Option<&ClientError>| {
            let error = match error {
                // `finish` says that the outcome is unknown.
                Some(ClientError::Undecided(reason)) => format!(": {reason}"),
                error => error.map(|error| format!(": {error}")).unwrap_or_default(),
            };
            ClientError::Unreachable(format!("delivery.timeout.ms expired{error}"))
        };
        let index = self
            .sent
            .iter()
            .position(|sent| sent.sending.number == number);
        if let Some(index) = index {
            let sent = &self.sent[index];
            let error = why(sent.last_error.as_ref());
            return if sent.is_in_flight {
                None
            } else {
                self.finish(index, Err(error))
            };
        }
        let first = self
            .sent
            .front()
            .and_then(|first| first.last_error.as_ref());
        let error = why(first);
        let is_match = |batch: &Batch| batch.number == number;
        let index = self.ready.iter().position(is_match)?;
        self.ready.remove(index).map(|batch| Finished {
            number,
            completion: batch.completion,
            result: Err(error),
        })
    }

    /// Fails every batch that is not in flight.
    pub(super) fn abandon(&mut self, error: &ClientError) -> Vec<Finished> {
        let mut finished = Vec::new();
        for index in (0..self.sent.len()).rev() {
            if !self.sent[index].is_in_flight {
                finished.extend(self.finish(index, Err(error.clone())));
            }
        }
        finished.reverse();
        finished.extend(self.ready.drain(..).map(|batch| Finished {
            number: batch.number,
            completion: batch.completion,
            result: Err(error.clone()),
        }));
        finished
    }
}

/// Returns the exponential backoff after `attempts` attempts.
fn backoff(attempts: u32, policy: &SendPolicy) -> Duration {
    let doubled = 2u32.saturating_pow(attempts.saturating_sub(1));
    policy
        .backoff
        .saturating_mul(doubled)
        .min(policy.backoff_max)
}

#[cfg(test)]
mod tests;
