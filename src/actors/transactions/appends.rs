//! The records of a shard on their way into the log: few batches, one under way.
//!
//! What comes while a batch is under way goes into the next. Invariant: a step lies in one batch,
//! wholly, and steps lie in the log in the order in which they came.

use std::collections::VecDeque;

use crate::coordinator::shards::Leadership;
use crate::partition::host::PartitionRouter;
use crate::partition::messages::{Append, AppendReply};
use crate::runtime::gather::gather;
use milena_coordination::group::offsets::RECORD_OVERHEAD;
use milena_replication::Acks;
use milena_wire::model::{Moment, Offset, Timestamp};
use milena_wire::protocol::EncodedRecord;
use milena_wire::record::{BatchBuilder, Codec, Scratch, ValidBatch};

/// A step, and how many records it has.
type Counted<Step> = (Step, i64);

/// A batch that is being filled, and whose steps are in it.
struct Batch<Step> {
    builder: BatchBuilder,
    steps: Vec<Counted<Step>>,
}

/// See the module.
pub(super) struct Appends<Step> {
    codec: Codec,
    /// `max.message.bytes` of the topic.
    pub(super) bytes_max: usize,
    waiting: VecDeque<Batch<Step>>,
    under_way: Vec<Counted<Step>>,
    scratch: Scratch,
}

impl<Step> Appends<Step> {
    pub(super) fn new(codec: Codec, bytes_max: usize) -> Appends<Step> {
        Appends {
            codec,
            bytes_max,
            waiting: VecDeque::new(),
            under_way: Vec::new(),
            scratch: Scratch::new(),
        }
    }

    /// The bytes of a batch that has these records alone.
    pub(super) fn bytes_of(&self, records: &[EncodedRecord]) -> usize {
        let empty = BatchBuilder::new().codec(self.codec).size();
        empty.saturating_add(size_of(records))
    }

    /// Puts a step behind those that wait. One that is larger than the topic takes goes into a batch of
    /// its own.
    pub(super) fn push(&mut self, step: Step, records: &[EncodedRecord], now: Timestamp) {
        let size = size_of(records);
        let fits = |batch: &Batch<_>| batch.builder.size().saturating_add(size) <= self.bytes_max;
        if !self.waiting.back().is_some_and(fits) {
            self.waiting.push_back(Batch {
                builder: BatchBuilder::new().codec(self.codec),
                steps: Vec::new(),
            });
        }
        if let Some(batch) = self.waiting.back_mut() {
            for EncodedRecord { key, value } in records {
                batch.builder.append(now, Some(key), value.as_deref(), &[]);
            }
            let count = i64::try_from(records.len()).unwrap_or(i64::MAX);
            batch.steps.push((step, count));
        }
    }

    /// The batch to append now: none while one is under way, or when nothing waits. Beside it the steps
    /// that no batch can be made of.
    pub(super) fn next(&mut self) -> (Option<ValidBatch>, Vec<Step>) {
        let mut broken = Vec::new();
        while self.under_way.is_empty() {
            let Some(Batch { builder, steps }) = self.waiting.pop_front() else {
                break;
            };
            let built = builder.build().map_err(|error| error.to_string());
            let valid = built.and_then(|bytes| {
                ValidBatch::from_builder(bytes, &mut self.scratch)
                    .map_err(|error| error.to_string())
            });
            match valid {
                Ok(batch) => {
                    self.under_way = steps;
                    return (Some(batch), broken);
                }
                Err(error) => {
                    log::error!("the records of transactions cannot be made a batch: {error}");
                    broken.extend(steps.into_iter().map(|(step, _)| step));
                }
            }
        }
        (None, broken)
    }

    /// The batch under way is in the log from `start` on: its steps, each with the offset after its last
    /// record.
    pub(super) fn stored(&mut self, start: Offset) -> Vec<(Step, Offset)> {
        let mut end = start;
        let steps = self.under_way.drain(..);
        let ended = steps.map(|(step, count)| {
            end = end + count;
            (step, end)
        });
        ended.collect()
    }

    /// The batch under way is not in the log: its steps.
    pub(super) fn failed(&mut self) -> Vec<Step> {
        self.under_way.drain(..).map(|(step, _)| step).collect()
    }

    /// Forgets the steps that are not under way yet.
    pub(super) fn forget_waiting(&mut self) {
        self.waiting.clear();
    }

    /// Whether a batch is under way.
    pub(super) fn is_under_way(&self) -> bool {
        !self.under_way.is_empty()
    }
}

fn size_of(records: &[EncodedRecord]) -> usize {
    let sizes = records.iter().map(|record| {
        let value = record.value.as_ref().map_or(0, |value| value.len());
        RECORD_OVERHEAD + record.key.len() + value
    });
    sizes.sum()
}

/// Appends a batch in the epoch of its shard; `None` when the partition is not here.
pub(super) fn append(
    partitions: &PartitionRouter,
    led: Leadership,
    batch: ValidBatch,
    deadline: Moment,
) -> impl Future<Output = Option<AppendReply>> + use<> {
    let (mut slots, appended) = gather(1);
    let append = slots.pop().map(|slot| {
        let append = Append {
            batch,
            transaction: None,
            acks: Acks::Appended,
            current_epoch: Some(led.epoch),
            deadline,
            slot,
        };
        (led.key, append)
    });
    partitions.send(append.into_iter().collect());
    async { appended.all().await.pop().flatten() }
}
