//! The result of a batch, which all its records share, so that there is no allocation per record.
//!
//! Invariant: every record gets exactly one outcome, and every waiting task is woken.

use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use super::lock;
use crate::ClientError;
use milena_wire::model::{Offset, Timestamp};

/// The location of an acknowledged record, equivalent to Kafka's `RecordMetadata`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordMetadata {
    /// The topic that the record was written to.
    pub topic: Arc<str>,
    /// The partition that the record was written to.
    pub partition: i32,
    /// The record's offset. It is [`Offset::NONE`] with `acks=0`, or if a retry was a duplicate of
    /// a batch whose offset the broker no longer has.
    pub offset: Offset,
    /// The record's timestamp, or the log append time if the topic uses `LogAppendTime`.
    pub timestamp: Timestamp,
}

/// The base offset of an acknowledged batch, and its log append time if the topic uses one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) base_offset: Offset,
    pub(super) log_append_time: Timestamp,
}

/// The result of a batch, shared by all its records.
pub(super) struct Outcome {
    topic: Arc<str>,
    partition: i32,
    result: OnceLock<Result<Written, ClientError>>,
    waiting: Mutex<Vec<Waker>>,
}

impl Outcome {
    pub(super) fn new(topic: Arc<str>, partition: i32) -> Outcome {
        Outcome {
            topic,
            partition,
            result: OnceLock::new(),
            waiting: Mutex::default(),
        }
    }

    /// Sets the result and wakes all waiting tasks.
    pub(super) fn complete(&self, result: Result<Written, ClientError>) {
        // A batch completes only once.
        let _ = self.result.set(result);
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// The first failures that have not been reported yet.
#[derive(Default)]
pub(super) struct Failures {
    /// The first failure since the last `flush`.
    pub(super) since_flush: Option<ClientError>,
    /// The first failure in the open transaction, which then cannot be committed.
    pub(super) in_transaction: Option<ClientError>,
}

impl Failures {
    /// Records a failure. `belongs` is `false` for a record that was rejected outside a
    /// transaction.
    pub(super) fn note(&mut self, error: &ClientError, belongs: bool) {
        self.since_flush.get_or_insert_with(|| error.clone());
        if belongs {
            self.in_transaction.get_or_insert_with(|| error.clone());
        }
    }
}

/// A record's position in its batch.
pub(super) struct Ticket {
    pub(super) outcome: Arc<Outcome>,
    pub(super) index: i32,
    pub(super) timestamp: Timestamp,
}

impl Ticket {
    /// Returns the record's outcome if the batch has completed.
    pub(super) fn result(&self) -> Option<Result<RecordMetadata, ClientError>> {
        let written = match self.outcome.result.get()? {
            Ok(written) => written,
            Err(error) => return Some(Err(error.clone())),
        };
        let has_offset = written.base_offset != Offset::NONE;
        let by_log = written.log_append_time != Timestamp::NONE;
        Some(Ok(RecordMetadata {
            topic: Arc::clone(&self.outcome.topic),
            partition: self.outcome.partition,
            offset: if has_offset {
                written.base_offset + i64::from(self.index)
            } else {
                Offset::NONE
            },
            timestamp: if by_log {
                written.log_append_time
            } else {
                self.timestamp
            },
        }))
    }

    pub(super) fn poll(
        &self,
        cx: &mut Context<'_>,
        waker_slot: &mut Option<u32>,
    ) -> Poll<Result<RecordMetadata, ClientError>> {
        if let Some(result) = self.result() {
            return Poll::Ready(result);
        }
        let mut waiting = lock(&self.outcome.waiting);
        // Check again under the lock: the result is set before the wakers are taken.
        if let Some(result) = self.result() {
            return Poll::Ready(result);
        }
        let slot = waker_slot.and_then(|slot| waiting.get_mut(slot as usize));
        match slot {
            Some(waker) => waker.clone_from(cx.waker()),
            None => {
                *waker_slot = u32::try_from(waiting.len()).ok();
                waiting.push(cx.waker().clone());
            }
        }
        Poll::Pending
    }
}
