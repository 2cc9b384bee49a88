//! Holds back the first write of a transaction until its coordinator confirms that the partition is
//! part of it (KIP-890).
//!
//! A write that the coordinator does not know of would never get a marker, and would block
//! `read_committed` consumers forever. Later writes of the producer wait behind the first.
//! Partitions use this for batches, and group shards for transactional offset commits.
//!
//! Invariants: each producer epoch has at most one verification in flight; a confirmation is valid
//! until the transaction's marker is written; an unconfirmed write affects no other epoch.

use std::collections::BTreeMap;

use milena_wire::model::{ProducerEpoch, ProducerId};

/// A producer id and epoch.
type Key = (ProducerId, i16);

/// The verification state of each producer that writes to one partition. `T` is a queued write.
#[derive(Debug)]
pub struct TxnVerification<T> {
    states: BTreeMap<Key, State<T>>,
    last_verification: u64,
}

#[derive(Debug)]
enum State<T> {
    /// The coordinator has confirmed that the transaction includes the partition.
    Open,
    /// The number of the verification in flight, and the writes that wait for it.
    Verifying(u64, Vec<T>),
}

/// The decision on a transactional write.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission<T> {
    /// The transaction is already verified, and the write may proceed.
    Admitted(T),
    /// The write is queued. The caller must start a verification with this number.
    Verify(u64),
    /// The write is queued behind a verification that is already in flight.
    Queued,
}

impl<T> Default for TxnVerification<T> {
    fn default() -> TxnVerification<T> {
        TxnVerification {
            states: BTreeMap::new(),
            last_verification: 0,
        }
    }
}

impl<T> TxnVerification<T> {
    /// Admits or queues a write of a producer.
    pub fn enter(
        &mut self,
        (producer, epoch): (ProducerId, ProducerEpoch),
        waiting: T,
    ) -> Admission<T> {
        let key = (producer, epoch.0);
        match self.states.get_mut(&key) {
            Some(State::Open) => return Admission::Admitted(waiting),
            Some(State::Verifying(_, others)) => {
                others.push(waiting);
                return Admission::Queued;
            }
            None => {}
        }
        self.last_verification += 1;
        let pending = State::Verifying(self.last_verification, vec![waiting]);
        self.states.insert(key, pending);
        Admission::Verify(self.last_verification)
    }

    /// Whether the producer's transaction is verified to include the partition.
    pub fn is_open(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        matches!(self.states.get(&(producer, epoch.0)), Some(State::Open))
    }

    /// Completes a verification and returns the writes that waited for it, in order. The list is
    /// empty if the transaction has ended in the meantime.
    pub fn handle_response(
        &mut self,
        (producer, epoch): (ProducerId, ProducerEpoch),
        verification: u64,
        is_confirmed: bool,
    ) -> Vec<T> {
        let key = (producer, epoch.0);
        let Some(State::Verifying(pending, queued)) = self.states.get_mut(&key) else {
            return Vec::new();
        };
        if *pending != verification {
            return Vec::new();
        }
        let queued = std::mem::take(queued);
        if is_confirmed {
            self.states.insert(key, State::Open);
        } else {
            self.states.remove(&key);
        }
        queued
    }

    /// Handles a transaction marker. Returns the queued writes, which must be submitted again: they
    /// may belong to the transaction that ends or to the next one. If the marker's epoch
    /// `is_raised`, writes in that epoch belong to the next transaction and stay queued.
    pub fn handle_marker(
        &mut self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        is_raised: bool,
    ) -> Vec<T> {
        // The last epoch of a producer id cannot be raised.
        let is_raised = is_raised && epoch.0 < i16::MAX;
        let ended = (producer, i16::MIN)..=(producer, epoch.0);
        let ended: Vec<Key> = self
            .states
            .range(ended)
            .map(|(key, _)| *key)
            .filter(|key| !is_raised || key.1 < epoch.0)
            .collect();
        let mut late = Vec::new();
        for key in ended {
            late.extend(self.states.remove(&key).into_iter().flat_map(queued_writes));
        }
        late
    }

    /// Drops all state, because another leader may have written to the log. Returns the queued
    /// writes.
    pub fn clear(&mut self) -> Vec<T> {
        std::mem::take(&mut self.states)
            .into_values()
            .flat_map(queued_writes)
            .collect()
    }
}

fn queued_writes<T>(states: State<T>) -> Vec<T> {
    match states {
        State::Open => Vec::new(),
        State::Verifying(_, queued) => queued,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: ProducerId = ProducerId(7);

    fn at(epoch: i16) -> (ProducerId, ProducerEpoch) {
        (P, ProducerEpoch(epoch))
    }

    #[test]
    fn writes_queue_in_order_during_a_verification() {
        let mut gate = TxnVerification::default();
        assert_eq!(gate.enter(at(0), 'a'), Admission::Verify(1));
        assert_eq!(gate.enter(at(0), 'b'), Admission::Queued);
        assert!(!gate.is_open(P, ProducerEpoch(0)));
        assert_eq!(gate.handle_response(at(0), 1, true), ['a', 'b']);
        assert_eq!(gate.enter(at(0), 'c'), Admission::Admitted('c'));
        assert!(gate.is_open(P, ProducerEpoch(0)));
    }

    #[test]
    fn a_verification_of_an_ended_transaction_admits_no_write() {
        let mut gate = TxnVerification::default();
        gate.enter(at(0), 'a');
        assert_eq!(gate.handle_marker(P, ProducerEpoch(0), false), ['a']);
        assert_eq!(gate.enter(at(0), 'b'), Admission::Verify(2));
        assert_eq!(gate.handle_response(at(0), 1, true), []);
        assert_eq!(gate.handle_response(at(0), 2, true), ['b']);
        assert_eq!(gate.handle_marker(P, ProducerEpoch(0), false), []);
        assert_eq!(gate.enter(at(0), 'c'), Admission::Verify(3));
    }

    #[test]
    fn the_next_transaction_may_wait_for_the_marker_of_the_one_before() {
        let mut gate = TxnVerification::default();
        gate.enter(at(0), 'a');
        gate.handle_response(at(0), 1, true);
        assert_eq!(gate.enter(at(1), 'b'), Admission::Verify(2));
        assert_eq!(gate.handle_marker(P, ProducerEpoch(1), true), []);
        assert!(!gate.is_open(P, ProducerEpoch(0)));
        assert_eq!(gate.handle_response(at(1), 2, true), ['b']);
        assert_eq!(gate.handle_marker(P, ProducerEpoch(1), true), [], "twice");
        assert!(gate.is_open(P, ProducerEpoch(1)));
        gate.handle_marker(P, ProducerEpoch(2), true);
        assert!(!gate.is_open(P, ProducerEpoch(1)));
    }

    #[test]
    fn an_unconfirmed_epoch_does_not_affect_other_epochs() {
        let mut gate = TxnVerification::default();
        gate.enter(at(0), 'a');
        gate.handle_response(at(0), 1, true);
        assert_eq!(gate.enter(at(9), 'x'), Admission::Verify(2));
        assert_eq!(gate.enter(at(0), 'b'), Admission::Admitted('b'));
        assert_eq!(gate.handle_response(at(9), 2, false), ['x']);
        assert_eq!(gate.enter(at(0), 'c'), Admission::Admitted('c'));
    }

    #[test]
    fn a_leader_change_discards_all_verifications() {
        let mut gate = TxnVerification::default();
        gate.enter(at(0), 'a');
        gate.enter((ProducerId(9), ProducerEpoch(0)), 'c');
        assert_eq!(gate.clear(), ['a', 'c']);
        assert_eq!(gate.handle_response(at(0), 1, true), []);
    }
}
