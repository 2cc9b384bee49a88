//! Decides which batches and records compaction retains (Kafka's `Cleaner.cleanInto` and
//! `shouldRetainRecord`). The rules are pure and do no I/O.

use std::collections::HashMap;

use crate::producer_state::ProducerStates;
use milena_wire::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::record::{BatchHeader, RecordView};

use super::OffsetMap;
use super::transactions::Marker;

/// Identifies the batch to retain so that an active producer's state survives a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastOfProducer {
    data_offset: Option<Offset>,
    epoch: ProducerEpoch,
}

/// The producers that were active when the round started. Any that have written since have their
/// last batch above the cleaned range.
#[derive(Debug, Default)]
pub(crate) struct ActiveProducers(HashMap<ProducerId, LastOfProducer>);

impl ActiveProducers {
    pub(crate) fn of(states: &ProducerStates) -> ActiveProducers {
        let producers = states.iter().map(|(id, entry)| {
            let last = LastOfProducer {
                data_offset: entry.last_batch().map(|batch| batch.last_offset),
                epoch: entry.producer_epoch,
            };
            (id, last)
        });
        ActiveProducers(producers.collect())
    }

    /// Returns whether the batch carries its producer's last sequence or, failing that, its epoch.
    fn ends_with(&self, header: &BatchHeader) -> bool {
        let last = self.0.get(&header.producer_id);
        header.has_producer_id()
            && last.is_some_and(|last| match last.data_offset {
                Some(offset) => header.last_offset() == offset,
                None => header.is_control() && header.producer_epoch == last.epoch,
            })
    }
}

/// The retention rules of one round.
#[derive(Debug)]
pub(crate) struct Rules<'a> {
    pub(crate) map: &'a OffsetMap,
    /// The last offset that the map fully covers.
    pub(crate) map_until: Offset,
    /// The first uncleanable offset of this round.
    pub(crate) round_end: Offset,
    pub(crate) now: Timestamp,
    pub(crate) producers: &'a ActiveProducers,
    /// See [`Cleaning::keep_for_replicas`](crate::Cleaning::keep_for_replicas).
    pub(crate) keeps_for_replicas: bool,
}

/// The decision for a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchVerdict {
    /// Whether all its records are discarded.
    pub(crate) discards_records: bool,
    /// Whether its header is retained even if no record is.
    pub(crate) keep_header: bool,
    /// Whether it is a marker that can be removed after its delete horizon.
    pub(crate) is_removable_marker: bool,
}

/// The decision for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordVerdict {
    Retain,
    Discard,
    /// The record is discarded because it has no key.
    HasNoKey,
}

/// Returns the time after which the batch's tombstones or marker can be removed, if set (KIP-534).
pub(crate) fn delete_horizon(header: &BatchHeader) -> Option<Timestamp> {
    let known = header.attributes.has_delete_horizon();
    known.then_some(header.base_timestamp)
}

impl Rules<'_> {
    /// Returns whether the batch's delete horizon has passed, so that its tombstones can be
    /// removed.
    pub(crate) fn horizon_passed(&self, header: &BatchHeader) -> bool {
        !self.keeps_for_replicas
            && delete_horizon(header).is_some_and(|horizon| horizon <= self.now)
    }

    /// Returns the verdict for a data batch.
    pub(crate) fn of_records(&self, header: &BatchHeader, aborted: bool) -> BatchVerdict {
        BatchVerdict {
            discards_records: aborted,
            keep_header: self.keep_header(header),
            is_removable_marker: false,
        }
    }

    /// Returns the verdict for a control batch.
    pub(crate) fn of_control(&self, header: &BatchHeader, marker: Marker) -> BatchVerdict {
        let removable = matches!(marker, Marker::Removable { .. });
        BatchVerdict {
            discards_records: removable && self.horizon_passed(header),
            keep_header: self.keep_header(header),
            is_removable_marker: removable,
        }
    }

    /// Keeps the header of the round's last batch, to preserve its end offset, and of each active
    /// producer's last batch.
    fn keep_header(&self, header: &BatchHeader) -> bool {
        header.next_offset() == self.round_end || self.producers.ends_with(header)
    }

    /// Returns the verdict for a record of a data batch that is not discarded as a whole.
    #[inline]
    pub(crate) fn of_record(
        &self,
        header: &BatchHeader,
        horizon_passed: bool,
        record: &RecordView<'_>,
    ) -> RecordVerdict {
        let offset = header.base_offset + i64::from(record.offset_delta);
        if offset > self.map_until {
            return RecordVerdict::Retain;
        }
        let Some(key) = record.key else {
            return RecordVerdict::HasNoKey;
        };
        // An expired tombstone is discarded without a map lookup.
        if record.value.is_none() && horizon_passed {
            return RecordVerdict::Discard;
        }
        match self.map.get(key) {
            Some(latest) if offset < latest => RecordVerdict::Discard,
            _ => RecordVerdict::Retain,
        }
    }
}
