//! The future that reports the outcome of a sent record.
//!
//! A [`Delivery`] is an index into a batch whose records share one [`Outcome`], so there is no
//! allocation per record. Every record gets exactly one outcome, and every waiting task is woken.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use super::lock;
use super::parked::ParkedDelivery;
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

/// A future that resolves to a record's [`RecordMetadata`] once it is acknowledged.
///
/// The record is sent whether or not the future is polled, with one exception: while
/// `buffer.memory` is full, the future holds the record's place in the queue, and dropping it
/// cancels the record. Use [`Producer::ready`](super::Producer::ready) to wait for buffer space
/// first.
#[must_use = "this reports whether the record was stored; await it or call `flush`"]
pub struct Delivery(State);

enum State {
    Batched {
        ticket: Ticket,
        waker_slot: Option<u32>,
    },
    Parked(ParkedDelivery),
    Failed(Box<ClientError>),
}

impl Delivery {
    pub(super) fn batched(ticket: Ticket) -> Delivery {
        let waker_slot = None;
        Delivery(State::Batched { ticket, waker_slot })
    }

    pub(super) fn parked(parked: ParkedDelivery) -> Delivery {
        Delivery(State::Parked(parked))
    }

    pub(super) fn failed(error: ClientError) -> Delivery {
        Delivery(State::Failed(Box::new(error)))
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, ClientError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let State::Parked(parked) = &self.0 {
            match parked.poll(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(ticket)) => *self = Delivery::batched(ticket),
                Poll::Ready(Err(error)) => *self = Delivery::failed(error),
            }
        }
        match &mut self.0 {
            State::Batched { ticket, waker_slot } => ticket.poll(cx, waker_slot),
            State::Failed(error) => Poll::Ready(Err(ClientError::clone(error))),
            State::Parked(_) => Poll::Pending,
        }
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Delivery")
    }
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

    fn poll(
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
