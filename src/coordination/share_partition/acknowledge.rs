//! Validates and applies the acknowledgements of one member for one share-partition.
//!
//! Invariant: they are applied completely or not at all.

use std::ops::Range;

use super::delays::{Wait, earlier};
use super::window::State;
use super::{DeadLetterCause, SharePartition, WriteNumber, give_up, release};
use milena_wire::model::{Moment, Offset};

/// What a member reports about a record that it has acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// No record exists at the offset.
    Gap,
    /// The record was processed.
    Accept,
    /// The record should be delivered again.
    Release,
    /// The record cannot be processed.
    Reject,
    /// The member is still processing the record, and needs a new lock (KIP-1222).
    Renew,
}

impl AcknowledgeType {
    fn from_code(code: i8) -> Option<AcknowledgeType> {
        match code {
            0 => Some(AcknowledgeType::Gap),
            1 => Some(AcknowledgeType::Accept),
            2 => Some(AcknowledgeType::Release),
            3 => Some(AcknowledgeType::Reject),
            4 => Some(AcknowledgeType::Renew),
            _ => None,
        }
    }
}

/// The reason why acknowledgements were rejected. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("The acknowledgement batches are malformed.")]
    Malformed,
    #[error("The offsets are past the acquired records.")]
    PastAcquired,
    #[error("The record is not acquired. Its lock may have expired.")]
    NotAcquired,
    #[error("The record is acquired by another member.")]
    NotOwner,
    #[error("Renewing acquisition locks is not enabled for the group.")]
    RenewalDisabled,
}

/// Well-formed acknowledgements: disjoint ranges in offset order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acknowledgements(Vec<(Range<Offset>, AcknowledgeType)>);

impl Acknowledgements {
    /// Validates the batches of a request, given as first offset, last offset and types. A batch has
    /// one type for all offsets, or one for each. Renewals are valid only if `may_renew` is set.
    ///
    /// # Errors
    /// [`AcknowledgeError::Malformed`].
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = (i64, i64, &'a [i8])>,
        may_renew: bool,
    ) -> Result<Acknowledgements, AcknowledgeError> {
        let mut ranges = Vec::new();
        let mut position = Offset::ZERO;
        for (first, last, types) in batches {
            let is_valid = (position.0..=last).contains(&first)
                && (types.len() == 1 || (last - first).unsigned_abs() + 1 == types.len() as u64);
            if !is_valid {
                return Err(AcknowledgeError::Malformed);
            }
            position = Offset(first);
            for run in types.chunk_by(|a, b| a == b) {
                let kind = AcknowledgeType::from_code(run[0])
                    .filter(|kind| may_renew || *kind != AcknowledgeType::Renew)
                    .ok_or(AcknowledgeError::Malformed)?;
                let end = match types.len() {
                    1 => Offset(last) + 1,
                    _ => position + run.len() as i64,
                };
                ranges.push((position..end, kind));
                position = end;
            }
        }
        Ok(Acknowledgements(ranges))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl SharePartition {
    /// Applies the acknowledgements of a member. Returns the write that must be stored before they
    /// are confirmed. Offsets before the start offset are ignored, so that a retry succeeds.
    ///
    /// # Errors
    /// If the member does not hold one of the records.
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &Acknowledgements,
        now: Moment,
    ) -> Result<WriteNumber, AcknowledgeError> {
        for (offsets, kind) in &acknowledgements.0 {
            self.check(member, offsets.clone(), *kind)?;
        }
        for (offsets, kind) in &acknowledgements.0 {
            match kind {
                AcknowledgeType::Renew => self.renew(offsets.clone(), now),
                _ => self.complete(member, offsets.clone(), *kind, now),
            }
        }
        self.window.compact();
        Ok(self.covering_write())
    }

    fn check(
        &self,
        member: &str,
        offsets: Range<Offset>,
        kind: AcknowledgeType,
    ) -> Result<(), AcknowledgeError> {
        if offsets.end > self.window.end() {
            return Err(match self.window.spans() {
                [] => AcknowledgeError::NotAcquired,
                _ => AcknowledgeError::PastAcquired,
            });
        }
        self.window
            .within(offsets)
            .try_for_each(|(_, status)| match status.state {
                State::Acquired { .. } if !status.is_held_by(member) => {
                    Err(AcknowledgeError::NotOwner)
                }
                State::Acquired { .. }
                    if kind == AcknowledgeType::Renew && !self.config.allows_renewal =>
                {
                    Err(AcknowledgeError::RenewalDisabled)
                }
                State::Acquired { .. } => Ok(()),
                // Kafka leaves it to the member to report markers and compacted offsets.
                State::Archived if kind == AcknowledgeType::Gap => Ok(()),
                _ => Err(AcknowledgeError::NotAcquired),
            })
    }

    fn renew(&mut self, offsets: Range<Offset>, now: Moment) {
        let deadline = self.lock_until(now);
        self.window.update(offsets, |records, status| {
            if let State::Acquired { expires, .. } = &mut status.state {
                *expires = deadline;
                self.counts.renewed += records;
            }
        });
    }

    /// Ends the member's locks within `offsets`.
    fn complete(
        &mut self,
        member: &str,
        offsets: Range<Offset>,
        kind: AcknowledgeType,
        now: Moment,
    ) {
        self.window.update(offsets, |records, status| {
            if !status.is_held_by(member) {
                return;
            }
            self.has_changes = true;
            match kind {
                AcknowledgeType::Accept => {
                    self.counts.accepted += records;
                    status.change_to(State::Acknowledged);
                }
                AcknowledgeType::Release => {
                    self.counts.released += records;
                    release(&self.config, status, records, Some(now), &mut self.counts);
                    self.next_timeout = earlier(self.next_timeout, status.wait.map(Wait::end));
                }
                AcknowledgeType::Reject => {
                    self.counts.rejected += records;
                    give_up(&self.config, status, DeadLetterCause::Rejected);
                }
                AcknowledgeType::Gap => status.change_to(State::Archived),
                AcknowledgeType::Renew => {}
            }
        });
    }
}
