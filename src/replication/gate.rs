//! Holds back the first write of a transaction until its coordinator confirms that the partition is part of it (KIP-890).
//!
//! A write that the coordinator does not know of would never get a marker, and would block `read_committed` consumers
//! forever. Later writes of the producer wait behind the first. Partitions call it for batches, group shards for offsets.
//! Invariants: each producer epoch has at most one verification in flight; a confirmation counts until the transaction's
//! marker is written; an unconfirmed write affects no other epoch.

use std::collections::BTreeMap;

use milena_wire::model::{ProducerEpoch, ProducerId};

/// A producer in one epoch.
type Key = (ProducerId, i16);

/// The machine; `T` is what waits.
#[derive(Debug)]
pub struct TransactionGate<T> {
    known: BTreeMap<Key, Known<T>>,
    questions: u64,
}

#[derive(Debug)]
enum Known<T> {
    /// The transaction has the partition.
    Open,
    /// The number of the verification in flight, and the writes that wait for it.
    Asked(u64, Vec<T>),
}

/// What becomes of a write.
#[derive(Debug, PartialEq, Eq)]
pub enum Entry<T> {
    /// The transaction has the partition: go on.
    Open(T),
    /// It waits. The coordinator is to be asked, under this number.
    Ask(u64),
    /// It waits behind others.
    Waits,
}

impl<T> Default for TransactionGate<T> {
    fn default() -> TransactionGate<T> {
        TransactionGate {
            known: BTreeMap::new(),
            questions: 0,
        }
    }
}

impl<T> TransactionGate<T> {
    /// Admits or queues a write of a producer.
    pub fn enter(
        &mut self,
        (producer, epoch): (ProducerId, ProducerEpoch),
        waiting: T,
    ) -> Entry<T> {
        let key = (producer, epoch.0);
        match self.known.get_mut(&key) {
            Some(Known::Open) => return Entry::Open(waiting),
            Some(Known::Asked(_, others)) => {
                others.push(waiting);
                return Entry::Waits;
            }
            None => {}
        }
        self.questions += 1;
        let asked = Known::Asked(self.questions, vec![waiting]);
        self.known.insert(key, asked);
        Entry::Ask(self.questions)
    }

    /// Whether the producer's transaction has the partition, as far as is known.
    pub fn is_open(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        matches!(self.known.get(&(producer, epoch.0)), Some(Known::Open))
    }

    /// The coordinator has answered a question: who waited for that, in order. Nobody when the
    /// transaction has ended meanwhile.
    pub fn handle_answer(
        &mut self,
        (producer, epoch): (ProducerId, ProducerEpoch),
        question: u64,
        is_confirmed: bool,
    ) -> Vec<T> {
        let key = (producer, epoch.0);
        let Some(Known::Asked(asked, waited)) = self.known.get_mut(&key) else {
            return Vec::new();
        };
        if *asked != question {
            return Vec::new();
        }
        let waited = std::mem::take(waited);
        if is_confirmed {
            self.known.insert(key, Known::Open);
        } else {
            self.known.remove(&key);
        }
        waited
    }

    /// A marker is being written. Returns the waiting writes, which must enter again: they may belong to the transaction that
    /// it ends or to the next one. If the marker's epoch `is_raised`, writes at that epoch belong to the next one and keep waiting.
    pub fn handle_marker(
        &mut self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        is_raised: bool,
    ) -> Vec<T> {
        // The last epoch of a producer id cannot be raised.
        let is_raised = is_raised && epoch.0 < i16::MAX;
        let ended = (producer, i16::MIN)..=(producer, epoch.0);
        let ended = self.known.range(ended).map(|(key, _)| *key);
        let ended: Vec<Key> = ended.filter(|key| !is_raised || key.1 < epoch.0).collect();
        let mut late = Vec::new();
        for key in ended {
            late.extend(self.known.remove(&key).into_iter().flat_map(who_waited));
        }
        late
    }

    /// Forgets everything, because somebody else may have written; gives back who waited.
    pub fn clear(&mut self) -> Vec<T> {
        let known = std::mem::take(&mut self.known).into_values();
        known.flat_map(who_waited).collect()
    }
}

fn who_waited<T>(known: Known<T>) -> Vec<T> {
    match known {
        Known::Open => Vec::new(),
        Known::Asked(_, waited) => waited,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: ProducerId = ProducerId(7);

    /// The producer in an epoch.
    fn at(epoch: i16) -> (ProducerId, ProducerEpoch) {
        (P, ProducerEpoch(epoch))
    }

    #[test]
    fn what_comes_while_the_coordinator_is_asked_waits_in_order() {
        let mut gate = TransactionGate::default();
        assert_eq!(gate.enter(at(0), 'a'), Entry::Ask(1));
        assert_eq!(gate.enter(at(0), 'b'), Entry::Waits);
        assert!(!gate.is_open(P, ProducerEpoch(0)));
        assert_eq!(gate.handle_answer(at(0), 1, true), ['a', 'b']);
        assert_eq!(gate.enter(at(0), 'c'), Entry::Open('c'));
        assert!(gate.is_open(P, ProducerEpoch(0)));
    }

    #[test]
    fn an_answer_about_a_transaction_that_has_ended_lets_nobody_in() {
        let mut gate = TransactionGate::default();
        gate.enter(at(0), 'a');
        assert_eq!(gate.handle_marker(P, ProducerEpoch(0), false), ['a']);
        assert_eq!(gate.enter(at(0), 'b'), Entry::Ask(2));
        assert_eq!(gate.handle_answer(at(0), 1, true), []);
        assert_eq!(gate.handle_answer(at(0), 2, true), ['b']);
        assert_eq!(gate.handle_marker(P, ProducerEpoch(0), false), []);
        assert_eq!(gate.enter(at(0), 'c'), Entry::Ask(3));
    }

    #[test]
    fn the_next_transaction_may_wait_for_the_marker_of_the_one_before() {
        let mut gate = TransactionGate::default();
        gate.enter(at(0), 'a');
        gate.handle_answer(at(0), 1, true);
        assert_eq!(gate.enter(at(1), 'b'), Entry::Ask(2));
        assert_eq!(gate.handle_marker(P, ProducerEpoch(1), true), []);
        assert!(!gate.is_open(P, ProducerEpoch(0)));
        assert_eq!(gate.handle_answer(at(1), 2, true), ['b']);
        assert_eq!(gate.handle_marker(P, ProducerEpoch(1), true), [], "twice");
        assert!(gate.is_open(P, ProducerEpoch(1)));
        gate.handle_marker(P, ProducerEpoch(2), true);
        assert!(!gate.is_open(P, ProducerEpoch(1)));
    }

    #[test]
    fn an_epoch_that_nobody_confirms_disturbs_no_other() {
        let mut gate = TransactionGate::default();
        gate.enter(at(0), 'a');
        gate.handle_answer(at(0), 1, true);
        assert_eq!(gate.enter(at(9), 'x'), Entry::Ask(2));
        assert_eq!(gate.enter(at(0), 'b'), Entry::Open('b'));
        assert_eq!(gate.handle_answer(at(9), 2, false), ['x']);
        assert_eq!(gate.enter(at(0), 'c'), Entry::Open('c'));
    }

    #[test]
    fn nothing_counts_under_another_leader() {
        let mut gate = TransactionGate::default();
        gate.enter(at(0), 'a');
        gate.enter((ProducerId(9), ProducerEpoch(0)), 'c');
        assert_eq!(gate.clear(), ['a', 'c']);
        assert_eq!(gate.handle_answer(at(0), 1, true), []);
    }
}
