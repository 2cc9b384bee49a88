//! The records of a shard's groups on their way into the log: few batches, one under way.
//!
//! What comes while a batch is under way goes into the next. Invariants: a step lies in one batch,
//! wholly, and steps lie in the log in the order in which they came, markers of transactions between
//! them; a batch is part of one producer's transaction, or of none.

use std::collections::VecDeque;

use super::messages::{AppendRecords, Appended, Committed, StepError};
use crate::partition::messages::PartitionRequest;
use crate::partition::messages::WriteMarker;
use actix::Recipient;
use milena_coordination::group::offsets::RECORD_OVERHEAD;
use milena_coordination::messages::TransactionalProducer;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::protocol::consumer_offsets::{EncodedRecord, encode};
use milena_wire::record::{BatchBuilder, Codec, Scratch, ValidBatch};

/// Coordinators do not count what they write for a producer.
const NO_SEQUENCE: i32 = -1;

/// A batch that is being filled, and whose steps are in it.
struct Batch {
    builder: BatchBuilder,
    transaction: Option<TransactionalProducer>,
    steps: Vec<AppendRecords>,
}

/// What goes into the log as one.
enum Waiting {
    Batch(Batch),
    Marker(WriteMarker),
}

/// What is to be appended now.
pub(super) enum Next {
    Batch(ValidBatch),
    /// The marker is the caller's until it is stored.
    Marker(WriteMarker),
}

/// See the module.
pub(super) struct Appends {
    codec: Codec,
    /// `max.message.bytes` of the topic.
    pub(super) bytes_max: usize,
    waiting: VecDeque<Waiting>,
    under_way: Vec<AppendRecords>,
    /// A marker is.
    marker_under_way: bool,
    scratch: Scratch,
}

impl Appends {
    pub(super) fn new(codec: Codec, bytes_max: usize) -> Appends {
        Appends {
            codec,
            bytes_max,
            waiting: VecDeque::new(),
            under_way: Vec::new(),
            marker_under_way: false,
            scratch: Scratch::new(),
        }
    }

    /// Puts a step behind those that wait; one that no batch can hold is refused at once.
    pub(super) fn push(&mut self, step: AppendRecords, now: Timestamp) {
        let encoded: Result<Vec<EncodedRecord>, _> = step.records.iter().map(encode).collect();
        let Ok(encoded) = encoded else {
            return refuse(step, StepError::NameTooLong);
        };
        let sizes = encoded.iter().map(|record| {
            let value = record.value.as_ref().map_or(0, |value| value.len());
            RECORD_OVERHEAD + record.key.len() + value
        });
        let size: usize = sizes.sum();
        let mut empty = BatchBuilder::new().codec(self.codec);
        if let Some(TransactionalProducer { id, epoch }) = step.transaction {
            empty = empty.producer(id, epoch, NO_SEQUENCE).transactional();
        }
        let alone = empty.size().saturating_add(size);
        if alone > self.bytes_max {
            return refuse(step, StepError::TooLarge(alone));
        }
        let fits = |waiting: &Waiting| match waiting {
            Waiting::Batch(batch) => {
                batch.transaction == step.transaction
                    && batch.builder.size().saturating_add(size) <= self.bytes_max
            }
            Waiting::Marker(_) => false,
        };
        if !self.waiting.back().is_some_and(fits) {
            self.waiting.push_back(Waiting::Batch(Batch {
                builder: empty,
                transaction: step.transaction,
                steps: Vec::new(),
            }));
        }
        if let Some(Waiting::Batch(batch)) = self.waiting.back_mut() {
            for EncodedRecord { key, value } in &encoded {
                batch.builder.append(now, Some(key), value.as_deref(), &[]);
            }
            batch.steps.push(step);
        }
    }

    /// Puts a marker behind the steps that wait.
    pub(super) fn push_marker(&mut self, marker: WriteMarker) {
        self.waiting.push_back(Waiting::Marker(marker));
    }

    /// What to append now: nothing while something is under way, or when nothing waits.
    pub(super) fn next(&mut self) -> Option<Next> {
        while !self.is_under_way() {
            let Batch { builder, steps, .. } = match self.waiting.pop_front()? {
                Waiting::Batch(batch) => batch,
                Waiting::Marker(marker) => {
                    self.marker_under_way = true;
                    return Some(Next::Marker(marker));
                }
            };
            let built = builder.build().map_err(|error| error.to_string());
            let valid = built.and_then(|bytes| {
                ValidBatch::from_builder(bytes, &mut self.scratch)
                    .map_err(|error| error.to_string())
            });
            match valid {
                Ok(batch) => {
                    self.under_way = steps;
                    return Some(Next::Batch(batch));
                }
                Err(error) => {
                    log::error!("the records of groups cannot be made a batch: {error}");
                    steps
                        .into_iter()
                        .for_each(|step| refuse(step, StepError::Failed));
                }
            }
        }
        None
    }

    /// The batch under way is in the log from `start` on. Tells each group the end of its records,
    /// and answers those whose commit is still to come.
    pub(super) fn stored(
        &mut self,
        start: Offset,
        high_watermark: Offset,
    ) -> Vec<(Offset, Recipient<Committed>)> {
        let mut end = start;
        let mut waiting = Vec::new();
        for step in self.under_way.drain(..) {
            end = end + i64::try_from(step.records.len()).unwrap_or(i64::MAX);
            if end > high_watermark {
                waiting.push((end, step.group));
            }
            // A group whose actor is gone has dropped its callers.
            let _ = step.done.send(Ok(Appended {
                records: step.records,
                end,
                high_watermark,
            }));
        }
        waiting
    }

    /// The marker under way is in the log, or not.
    pub(super) fn marker_settled(&mut self) {
        self.marker_under_way = false;
    }

    /// Forgets what is not under way yet. Dropping steps tells their groups.
    pub(super) fn forget_waiting(&mut self) {
        for waiting in self.waiting.drain(..) {
            if let Waiting::Marker(marker) = waiting {
                marker.refuse();
            }
        }
    }

    /// Whether something is on its way into the log.
    pub(super) fn is_under_way(&self) -> bool {
        self.marker_under_way || !self.under_way.is_empty()
    }

    /// The batch under way is not in the log.
    pub(super) fn failed(&mut self, why: StepError) {
        for step in self.under_way.drain(..) {
            refuse(step, why);
        }
    }
}

fn refuse(step: AppendRecords, why: StepError) {
    // As above.
    let _ = step.done.send(Err(why));
}
