//! The idempotent batches of one connection that their logs may lack.
//!
//! A client sends several batches for a partition without waiting. If one is rejected, the next must
//! get a retriable error too. The log cannot decide that alone: it accepts any sequence from an
//! unknown producer, and librdkafka then reports the earlier batch as delivered. For a known producer
//! it reports a gap, and librdkafka then raises its epoch and stores its unconfirmed batches again.
//!
//! Invariant: a batch is remembered from its arrival until a later batch for its partition arrives,
//! or until a result after which the client has nothing to send again.

use std::cmp::Ordering;
use std::collections::btree_map::{BTreeMap, Entry};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::produce::ProduceRequest;
use milena_wire::record::BatchHeader;

/// The rejected batches that the connections of one thread may remember, at about 80 bytes each.
const REJECTED_PER_THREAD_MAX: usize = 1 << 16;
/// While a thread exceeds its limit, a connection with more rejected batches than this is closed.
/// Its client then sends them again in order.
const REJECTED_PER_CONNECTION_MAX: usize = 256;

/// Counts the rejected batches of a thread's connections. Each batch holds a clone, so the count
/// also falls when a connection closes.
#[derive(Debug, Clone, Default)]
pub(crate) struct RejectedBatches(Arc<()>);

impl RejectedBatches {
    fn are_too_many(&self) -> bool {
        Arc::strong_count(&self.0) - 1 > REJECTED_PER_THREAD_MAX
    }
}

/// The latest unconfirmed batch for each partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pipeline {
    /// By a hash of the topic and partition, because clients choose the length of a topic's name.
    batches: BTreeMap<u64, Unconfirmed>,
}

#[derive(Debug, Clone)]
struct Unconfirmed {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    sequence: i32,
    follows_unconfirmed: bool,
    correlation_id: i32,
    /// `None` while the batch is in flight.
    rejection: Option<RejectedBatches>,
}

impl Unconfirmed {
    /// Whether the producer expects this batch to be stored before `later`.
    fn precedes(&self, later: &BatchHeader) -> bool {
        // Sequences wrap from `i32::MAX` to 0.
        let distance = later.base_sequence.wrapping_sub(self.sequence) & i32::MAX;
        self.producer_id == later.producer_id
            && match later.producer_epoch.0.cmp(&self.producer_epoch.0) {
                Ordering::Less => false,
                Ordering::Equal => (1..i32::MAX / 2).contains(&distance),
                // Java gives its batches in flight the first sequences of a new epoch.
                Ordering::Greater => later.base_sequence > 0,
            }
    }

    /// Whether the client may send this batch, or an earlier one, again after this result.
    fn expects_retry(&self, code: ErrorCode) -> bool {
        // Java splits a batch that is too large, and sends the parts with the same sequences.
        code.is_retriable()
            || code == ErrorCode::MessageTooLarge
            || code.is_error() && self.follows_unconfirmed
    }
}

fn key_of(topic: &TopicKey, index: i32) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((topic, index))
}

impl Pipeline {
    /// Records a batch that has arrived. Returns whether it follows one that the log may lack.
    pub(super) fn enter(
        &mut self,
        correlation_id: i32,
        (topic, index): (&TopicKey, i32),
        bytes: &[u8],
    ) -> bool {
        let Some(header) = BatchHeader::parse(bytes)
            .ok()
            .filter(BatchHeader::has_producer_id)
        else {
            return false;
        };
        let entry = self.batches.entry(key_of(topic, index));
        let follows_unconfirmed =
            matches!(&entry, Entry::Occupied(earlier) if earlier.get().precedes(&header));
        entry.insert_entry(Unconfirmed {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            sequence: header.base_sequence,
            follows_unconfirmed,
            correlation_id,
            rejection: None,
        });
        follows_unconfirmed
    }

    /// Records the results of a request, which are in the order of its partitions.
    pub(super) fn complete(
        &mut self,
        correlation_id: i32,
        request: &ProduceRequest,
        codes: impl Iterator<Item = ErrorCode>,
        rejected: &RejectedBatches,
    ) {
        if self.batches.is_empty() {
            return;
        }
        let keys = request.topics().flat_map(|(topic, partitions)| {
            partitions.iter().map(|data| key_of(topic, data.index))
        });
        for (key, code) in keys.zip(codes) {
            let Entry::Occupied(mut batch) = self.batches.entry(key) else {
                continue;
            };
            if batch.get().correlation_id != correlation_id {
                continue;
            }
            if batch.get().expects_retry(code) {
                batch.get_mut().rejection = Some(rejected.clone());
            } else {
                batch.remove();
            }
        }
    }

    /// Records a request that a test has failed before its handler. No limit applies to that.
    pub(crate) fn reject(
        &mut self,
        correlation_id: i32,
        request: &ProduceRequest,
        code: ErrorCode,
    ) {
        for (topic, partitions) in request.topics() {
            for data in partitions {
                let bytes = data.records.as_deref().unwrap_or_default();
                self.enter(correlation_id, (topic, data.index), bytes);
            }
        }
        let codes = std::iter::repeat(code);
        self.complete(correlation_id, request, codes, &RejectedBatches::default());
    }

    /// Returns the reason to close the connection, if it remembers too many batches.
    pub(super) fn excess(&self, rejected: &RejectedBatches) -> Option<String> {
        let own = self.batches.values().flat_map(|batch| &batch.rejection);
        (rejected.are_too_many() && own.count() > REJECTED_PER_CONNECTION_MAX).then(|| {
            format!(
                "its writes to more than {REJECTED_PER_CONNECTION_MAX} partitions were rejected, and the broker has no memory for more; it can reconnect and retry"
            )
        })
    }
}
