//! Batches the records of a shard for appending.
//!
//! A *step* is a set of records that must be appended atomically. One append is in flight at a
//! time, and the steps that arrive meanwhile share the next batch.
//!
//! Invariants:
//! - A step is never split across batches.
//! - Steps and markers reach the log in the order in which they were queued.
//! - A batch belongs to one producer's transaction, or to none.

use std::collections::VecDeque;
use std::convert::Infallible;

use crate::log::FLUSH_SEQUENCE;
use milena_coordination::group::offsets::RECORD_OVERHEAD;
use milena_coordination::messages::TransactionalProducer;
use milena_wire::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::EncodedRecord;
use milena_wire::record::{BatchBuilder, Codec, Scratch, ValidBatch};

/// Batches that a coordinator writes on behalf of a producer have no sequence numbers.
const NO_SEQUENCE: i32 = -1;

/// A batch that is still being filled.
struct OpenBatch<Step> {
    builder: BatchBuilder,
    transaction: Option<TransactionalProducer>,
    /// Each step with its record count.
    steps: Vec<(Step, i64)>,
}

enum Queued<Step, Marker> {
    Batch(OpenBatch<Step>),
    Marker(Marker),
}

/// The next thing for the shard to do.
pub(crate) enum NextAppend<Step, Marker> {
    /// Append this batch, then call [`AppendQueue::appended`] or [`AppendQueue::failed`].
    Batch(ValidBatch),
    /// Append this transaction marker, then call [`AppendQueue::marker_finished`].
    Marker(Marker),
    /// Fail these steps, because no valid batch could be built from them.
    Invalid(Vec<Step>),
}

/// The pending appends of one shard.
///
/// `Step` is the shard's context for a set of records, which it gets back with the result. `Marker`
/// is needed only by coordinators that write transactional records.
pub(crate) struct AppendQueue<Step, Marker = Infallible> {
    codec: Codec,
    /// `max.message.bytes` of the topic.
    pub(crate) bytes_max: usize,
    queued: VecDeque<Queued<Step, Marker>>,
    steps_in_flight: Vec<(Step, i64)>,
    marker_in_flight: bool,
    scratch: Scratch,
}

impl<Step, Marker> AppendQueue<Step, Marker> {
    pub(crate) fn new(codec: Codec, bytes_max: usize) -> Self {
        AppendQueue {
            codec,
            bytes_max,
            queued: VecDeque::new(),
            steps_in_flight: Vec::new(),
            marker_in_flight: false,
            scratch: Scratch::new(),
        }
    }

    /// Returns an upper bound on the size of a batch that contains only `records`.
    pub(crate) fn batch_bytes(&self, records: &[EncodedRecord]) -> usize {
        self.builder(None)
            .size()
            .saturating_add(records_bytes(records))
    }

    /// Queues a step. A step larger than `bytes_max` gets a batch of its own.
    pub(crate) fn push(
        &mut self,
        step: Step,
        records: &[EncodedRecord],
        transaction: Option<TransactionalProducer>,
        now: Timestamp,
    ) {
        let bytes = records_bytes(records);
        let fits = matches!(
            self.queued.back(),
            Some(Queued::Batch(batch)) if batch.transaction == transaction
                && batch.builder.size().saturating_add(bytes) <= self.bytes_max
        );
        if !fits {
            let builder = self.builder(transaction);
            self.queued.push_back(Queued::Batch(OpenBatch {
                builder,
                transaction,
                steps: Vec::new(),
            }));
        }
        if let Some(Queued::Batch(batch)) = self.queued.back_mut() {
            for EncodedRecord { key, value } in records {
                batch.builder.append(now, Some(key), value.as_deref(), &[]);
            }
            let count = i64::try_from(records.len()).unwrap_or(i64::MAX);
            batch.steps.push((step, count));
        }
    }

    /// Queues a transaction marker behind the steps queued so far.
    pub(crate) fn push_marker(&mut self, marker: Marker) {
        self.queued.push_back(Queued::Marker(marker));
    }

    /// Takes the next append. Returns `None` if one is in flight or the queue is empty.
    pub(crate) fn pop(&mut self) -> Option<NextAppend<Step, Marker>> {
        self.pop_flushing(|_| false)
    }

    /// Like [`AppendQueue::pop`]. If a step `needs_flush`, every replica flushes the batch before it
    /// is committed. Such a step must not be transactional.
    pub(crate) fn pop_flushing(
        &mut self,
        needs_flush: impl Fn(&Step) -> bool,
    ) -> Option<NextAppend<Step, Marker>> {
        if self.is_in_flight() {
            return None;
        }
        let OpenBatch {
            mut builder,
            transaction,
            steps,
        } = match self.queued.pop_front()? {
            Queued::Batch(batch) => batch,
            Queued::Marker(marker) => {
                self.marker_in_flight = true;
                return Some(NextAppend::Marker(marker));
            }
        };
        if steps.iter().any(|(step, _)| needs_flush(step)) {
            debug_assert!(transaction.is_none());
            builder = builder.producer(ProducerId::NONE, ProducerEpoch::NONE, FLUSH_SEQUENCE);
        }
        self.steps_in_flight = steps;
        let batch = builder
            .build()
            .map_err(|error| error.to_string())
            .and_then(|bytes| {
                ValidBatch::from_builder(bytes, &mut self.scratch)
                    .map_err(|error| error.to_string())
            });
        Some(match batch {
            Ok(batch) => NextAppend::Batch(batch),
            Err(error) => {
                log::error!("cannot build a batch of coordinator records: {error}");
                NextAppend::Invalid(self.failed())
            }
        })
    }

    /// Completes the batch in flight, which was appended at `base_offset`. Returns its steps, each
    /// with the offset after its last record.
    pub(crate) fn appended(&mut self, base_offset: Offset) -> Vec<(Step, Offset)> {
        let mut end = base_offset;
        self.steps_in_flight
            .drain(..)
            .map(|(step, count)| {
                end = end + count;
                (step, end)
            })
            .collect()
    }

    /// Completes the batch in flight, which was not appended. Returns its steps.
    pub(crate) fn failed(&mut self) -> Vec<Step> {
        self.steps_in_flight
            .drain(..)
            .map(|(step, _)| step)
            .collect()
    }

    /// Completes the marker in flight, whether or not it was appended.
    pub(crate) fn marker_finished(&mut self) {
        self.marker_in_flight = false;
    }

    /// Drops everything that is not in flight yet, and passes the markers to `reject`.
    pub(crate) fn clear(&mut self, mut reject: impl FnMut(Marker)) {
        for queued in self.queued.drain(..) {
            if let Queued::Marker(marker) = queued {
                reject(marker);
            }
        }
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.marker_in_flight || !self.steps_in_flight.is_empty()
    }

    fn builder(&self, transaction: Option<TransactionalProducer>) -> BatchBuilder {
        let builder = BatchBuilder::new().codec(self.codec);
        match transaction {
            Some(TransactionalProducer { id, epoch }) => {
                builder.producer(id, epoch, NO_SEQUENCE).transactional()
            }
            None => builder,
        }
    }
}

fn records_bytes(records: &[EncodedRecord]) -> usize {
    records
        .iter()
        .map(|record| {
            let value = record.value.as_ref().map_or(0, |value| value.len());
            RECORD_OVERHEAD + record.key.len() + value
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::{ProducerEpoch, ProducerId};

    #[test]
    fn markers_and_transactions_split_batches_and_keep_the_order() {
        let record = || EncodedRecord {
            key: vec![1].into(),
            value: None,
        };
        let producer = Some(TransactionalProducer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
        });
        let mut queue = AppendQueue::new(Codec::None, 1_000);
        queue.push("a", &[record(), record()], None, Timestamp(0));
        queue.push("b", &[record()], None, Timestamp(0));
        queue.push("c", &[record()], producer, Timestamp(0));
        queue.push_marker("marker");
        queue.push("d", &[record()], producer, Timestamp(0));

        assert!(matches!(queue.pop(), Some(NextAppend::Batch(_))));
        assert!(queue.pop().is_none(), "one append is in flight at a time");
        assert_eq!(
            queue.appended(Offset(10)),
            [("a", Offset(12)), ("b", Offset(13))]
        );
        assert!(matches!(queue.pop(), Some(NextAppend::Batch(_))));
        assert_eq!(queue.failed(), ["c"]);
        assert!(matches!(queue.pop(), Some(NextAppend::Marker("marker"))));
        assert!(queue.pop().is_none(), "the marker is in flight");
        queue.marker_finished();
        assert!(matches!(queue.pop(), Some(NextAppend::Batch(_))));
        assert_eq!(queue.appended(Offset(14)), [("d", Offset(15))]);
    }
}
