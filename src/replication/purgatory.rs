//! Delayed produce and DeleteRecords requests of one partition. Each completes when its offset is
//! reached or its deadline passes, as in Kafka's purgatory.

use std::collections::{BTreeMap, VecDeque};

use milena_wire::model::{Moment, Offset};

/// Identifies a delayed request. The actor maps it to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The condition that completes a delayed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// The leader has stored the records up to this offset as its flush policy requires.
    Stored(Offset),
    /// The high watermark has reached this offset.
    Committed(Offset),
    /// The log start offset of every live replica has reached this offset.
    Deleted(Offset),
}

/// The delayed requests of one partition. The offsets of writes only increase, so each kind of
/// write is a FIFO queue.
#[derive(Debug, Default)]
pub(super) struct Purgatory {
    stored: VecDeque<(Offset, Ticket)>,
    committed: VecDeque<(Offset, Ticket)>,
    deleted: Vec<(Offset, Ticket)>,
    deadlines: BTreeMap<(Moment, Ticket), Need>,
    by_ticket: BTreeMap<Ticket, Moment>,
}

impl Purgatory {
    pub(super) fn push(&mut self, need: Need, ticket: Ticket, deadline: Moment) {
        match need {
            Need::Stored(offset) => self.stored.push_back((offset, ticket)),
            Need::Committed(offset) => self.committed.push_back((offset, ticket)),
            Need::Deleted(offset) => self.deleted.push((offset, ticket)),
        }
        self.deadlines.insert((deadline, ticket), need);
        let earlier = self.by_ticket.insert(ticket, deadline);
        debug_assert!(earlier.is_none(), "{ticket:?} would get two responses");
        debug_assert_eq!(self.deadlines.len(), self.by_ticket.len());
    }

    /// Removes and returns the writes whose condition is met, in order.
    pub(super) fn release(&mut self, stored_end: Offset, committed_end: Offset) -> Vec<Ticket> {
        let mut released = Vec::new();
        release_queue(&mut self.stored, stored_end, &mut released);
        release_queue(&mut self.committed, committed_end, &mut released);
        released.retain(|ticket| self.forget(*ticket));
        released
    }

    /// Whether a DeleteRecords request is waiting.
    pub(super) fn awaits_deletion(&self) -> bool {
        !self.deleted.is_empty()
    }

    /// Removes and returns the DeleteRecords requests whose offset `log_start` has reached.
    pub(super) fn release_deleted(&mut self, log_start: Offset) -> Vec<Ticket> {
        let mut released: Vec<Ticket> = self
            .deleted
            .extract_if(.., |(offset, _)| *offset <= log_start)
            .map(|(_, ticket)| ticket)
            .collect();
        released.retain(|ticket| self.forget(*ticket));
        released
    }

    /// Removes and returns the requests whose deadline has passed. Their queue entries stay, and
    /// are skipped on release.
    pub(super) fn expire(&mut self, now: Moment) -> Vec<Ticket> {
        let mut expired = Vec::new();
        while let Some((&(deadline, ticket), _)) = self.deadlines.first_key_value() {
            if deadline > now {
                break;
            }
            self.forget(ticket);
            expired.push(ticket);
        }
        if self.by_ticket.is_empty() {
            self.stored.clear();
            self.committed.clear();
            self.deleted.clear();
        }
        expired
    }

    /// Removes and returns all requests.
    pub(super) fn drain(&mut self) -> Vec<Ticket> {
        self.stored.clear();
        self.committed.clear();
        self.deleted.clear();
        self.deadlines.clear();
        std::mem::take(&mut self.by_ticket).into_keys().collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.deadlines
            .first_key_value()
            .map(|((deadline, _), _)| *deadline)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_ticket.is_empty()
    }

    fn forget(&mut self, ticket: Ticket) -> bool {
        let Some(deadline) = self.by_ticket.remove(&ticket) else {
            return false;
        };
        self.deadlines.remove(&(deadline, ticket));
        true
    }
}

fn release_queue(queue: &mut VecDeque<(Offset, Ticket)>, end: Offset, released: &mut Vec<Ticket>) {
    while queue.front().is_some_and(|(offset, _)| *offset <= end) {
        released.extend(queue.pop_front().map(|(_, ticket)| ticket));
    }
}
