//! The idempotent batches of one connection that their logs may lack.
//!
//! A client sends several batches for a partition without waiting. If one is rejected, the next must
//! get a retriable error too. The log cannot decide that alone: it accepts any sequence from an
//! unknown producer, and librdkafka then reports the earlier batch as delivered. For a known producer
//! it reports a gap, and librdkafka then raises its epoch and stores its unconfirmed batches again.
//!
//! Invariant: a batch is remembered from its arrival until a later batch for its partition arrives,
//! or until a result after which the client has nothing to send again.

use std::collections::btree_map::{BTreeMap, Entry};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::produce::ProduceRequest;
use milena_wire::record::BatchHeader;

/// A connection with more rejected batches is closed. Its client then starts with the oldest ones.
const REJECTED_MAX: usize = 256;

/// The latest unconfirmed batch for each partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pipeline {
    /// By a hash of the topic and partition, because clients choose the length of a topic's name.
    batches: BTreeMap<u64, Unconfirmed>,
    rejected: usize,
}

#[derive(Debug, Clone, Copy)]
struct Unconfirmed {
    producer: (ProducerId, ProducerEpoch),
    sequence: i32,
    follows_unconfirmed: bool,
    /// The request that awaits its result, or `None` if it was rejected.
    correlation_id: Option<i32>,
}

impl Unconfirmed {
    /// Sequences wrap from `i32::MAX` to 0.
    fn precedes(&self, later: &BatchHeader) -> bool {
        let distance = later.base_sequence.wrapping_sub(self.sequence) & i32::MAX;
        self.producer == (later.producer_id, later.producer_epoch)
            && (1..i32::MAX / 2).contains(&distance)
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
        let mut follows_unconfirmed = false;
        if let Entry::Occupied(earlier) = &entry {
            follows_unconfirmed = earlier.get().precedes(&header);
            self.rejected -= usize::from(earlier.get().correlation_id.is_none());
        }
        entry.insert_entry(Unconfirmed {
            producer: (header.producer_id, header.producer_epoch),
            sequence: header.base_sequence,
            follows_unconfirmed,
            correlation_id: Some(correlation_id),
        });
        follows_unconfirmed
    }

    /// Records the results of a request, which are in the order of its partitions.
    pub(super) fn complete(
        &mut self,
        correlation_id: i32,
        request: &ProduceRequest,
        codes: impl Iterator<Item = ErrorCode>,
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
            if batch.get().correlation_id != Some(correlation_id) {
                continue;
            }
            if batch.get().expects_retry(code) {
                batch.get_mut().correlation_id = None;
                self.rejected += 1;
            } else {
                batch.remove();
            }
        }
    }

    /// Records a request that has failed as a whole, before its handler.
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
        self.complete(correlation_id, request, std::iter::repeat(code));
    }

    /// Returns the reason to close the connection, if it remembers too many batches.
    pub(super) fn excess(&self) -> Option<String> {
        (self.rejected > REJECTED_MAX).then(|| {
            format!(
                "its writes to more than {REJECTED_MAX} partitions were rejected; it can reconnect and retry"
            )
        })
    }
}
