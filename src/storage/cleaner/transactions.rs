//! Tracks transactions during compaction (Kafka's `CleanedTransactionMetadata`).
//!
//! Records of aborted transactions are discarded, and a marker is retained as long as any record of
//! its transaction is. Batches must be passed in log order.

use std::collections::{HashMap, HashSet};

use crate::transaction_index::AbortedTransaction;
use milena_wire::model::{Offset, ProducerId};
use milena_wire::record::{BatchHeader, ControlType};

/// An aborted transaction whose marker has not been reached yet.
#[derive(Debug)]
struct Ongoing {
    transaction: AbortedTransaction,
    has_batches: bool,
}

/// The transaction state at the current position of a pass over the log.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// The aborted transactions, sorted by first offset.
    aborted: Vec<AbortedTransaction>,
    /// The number of entries of `aborted` that the pass has reached.
    reached: usize,
    ongoing_aborted: HashMap<ProducerId, Ongoing>,
    ongoing_committed: HashSet<ProducerId>,
}

/// The decision for a transaction marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Marker {
    /// The marker is retained. An abort marker also keeps its transaction index entry.
    Retain(Option<AbortedTransaction>),
    /// The transaction has no records left, so the marker can be removed after its delete horizon.
    /// Its index entry is dropped now.
    Removable {
        /// Whether the index had an entry.
        was_indexed: bool,
    },
}

impl Transactions {
    /// Starts a pass over a log with these aborted transactions.
    pub(crate) fn new(mut aborted: Vec<AbortedTransaction>) -> Transactions {
        aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
        Transactions {
            aborted,
            ..Transactions::default()
        }
    }

    fn reach(&mut self, offset: Offset) {
        while let Some(next) = self.aborted.get(self.reached)
            && next.first_offset <= offset
        {
            self.ongoing_aborted
                .entry(next.producer_id)
                .or_insert(Ongoing {
                    transaction: *next,
                    has_batches: false,
                });
            self.reached += 1;
        }
    }

    /// Processes a data batch and returns whether its transaction was aborted.
    pub(crate) fn on_records(&mut self, header: &BatchHeader) -> bool {
        self.reach(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        match self.ongoing_aborted.get_mut(&header.producer_id) {
            Some(ongoing) => {
                ongoing.has_batches = true;
                true
            }
            None => {
                self.ongoing_committed.insert(header.producer_id);
                false
            }
        }
    }

    /// Processes a control batch. `control` is its record's type, or `None` if the batch is empty.
    pub(crate) fn on_control(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlType>,
    ) -> Marker {
        self.reach(header.last_offset());
        match control {
            // An earlier round already removed the record.
            None => Marker::Removable { was_indexed: false },
            Some(ControlType::Abort) => match self.ongoing_aborted.remove(&header.producer_id) {
                Some(ongoing) if ongoing.has_batches => Marker::Retain(Some(ongoing.transaction)),
                other => Marker::Removable {
                    was_indexed: other.is_some(),
                },
            },
            Some(ControlType::Commit) => {
                if self.ongoing_committed.remove(&header.producer_id) {
                    Marker::Retain(None)
                } else {
                    Marker::Removable { was_indexed: false }
                }
            }
            Some(_) => Marker::Retain(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::{ProducerEpoch, Timestamp};
    use milena_wire::record::EndTransactionMarker;

    fn header(producer: i64, offset: i64) -> BatchHeader {
        let marker = EndTransactionMarker {
            committed: true,
            coordinator_epoch: 0,
        };
        let bytes = marker.batch(ProducerId(producer), ProducerEpoch(0), Timestamp(0));
        BatchHeader {
            base_offset: Offset(offset),
            ..BatchHeader::parse(&bytes.unwrap()).unwrap()
        }
    }

    fn aborted(producer: i64, first: i64, last: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: ProducerId(producer),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(last + 1),
        }
    }

    #[test]
    fn only_batches_inside_an_aborted_transaction_are_aborted() {
        let mut walk = Transactions::new(vec![aborted(1, 10, 12), aborted(1, 3, 5)]);
        let abort = Some(ControlType::Abort);
        assert!(!walk.on_records(&header(1, 2)));
        assert!(walk.on_records(&header(1, 3)));
        assert!(!walk.on_records(&header(2, 4)));
        let retain = Marker::Retain(Some(aborted(1, 3, 5)));
        assert_eq!(walk.on_control(&header(1, 5), abort), retain);
        assert!(!walk.on_records(&header(1, 6)));
        let retain = Marker::Retain(None);
        let commit = Some(ControlType::Commit);
        assert_eq!(walk.on_control(&header(1, 7), commit), retain);
        // This transaction has no records left.
        let gone = Marker::Removable { was_indexed: true };
        assert_eq!(walk.on_control(&header(1, 12), abort), gone);
        let gone = Marker::Removable { was_indexed: false };
        assert_eq!(walk.on_control(&header(1, 13), commit), gone);
        assert_eq!(walk.on_control(&header(1, 14), None), gone);
    }
}
