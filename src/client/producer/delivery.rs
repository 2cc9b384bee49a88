//! What becomes of a record, for whoever sent it.
//!
//! A [`Delivery`] is a place in a batch, whose [`Outcome`] all its records share: nothing is allocated for
//! one record. Invariant: every record is told exactly one outcome, and everybody who waits is woken.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use super::lock;
use super::parked::ParkedDelivery;
use crate::ClientError;
use milena_wire::model::{Offset, Timestamp};

/// What is known of a record that is stored (Kafka's `RecordMetadata`).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordMetadata {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: i32,
    /// Its offset; [`Offset::NONE`] when the broker has not told: with `acks=0`, or when it found the
    /// record stored by an earlier attempt that it remembers no more of.
    pub offset: Offset,
    /// Its timestamp: that of the record, or of the log where the topic says so.
    pub timestamp: Timestamp,
}

/// The outcome of one record: a future of where it is stored.
///
/// The record is on its way whether anybody waits or not, with one exception: while there is no room in
/// `buffer.memory` it waits in here, in its order, and who drops this withdraws it.
/// [`Producer::ready`](super::Producer::ready) waits for room first.
#[must_use = "says whether the record was stored; `flush` does it for all of them"]
pub struct Delivery(State);

enum State {
    Batched { ticket: Ticket, waits: Option<u32> },
    Parked(ParkedDelivery),
    Failed(Box<ClientError>),
}

impl Delivery {
    pub(super) fn batched(ticket: Ticket) -> Delivery {
        let waits = None;
        Delivery(State::Batched { ticket, waits })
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
            State::Batched { ticket, waits } => ticket.poll(cx, waits),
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

/// Where the first record of a batch is stored, and when it was if the log's time counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) base_offset: Offset,
    pub(super) log_append_time: Timestamp,
}

/// What becomes of a batch.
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

    /// Tells everybody who waits, and who will ask.
    pub(super) fn tell(&self, result: Result<Written, ClientError>) {
        // Nobody tells twice.
        let _ = self.result.set(result);
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// The first failures that somebody has yet to hear of.
#[derive(Default)]
pub(super) struct Failures {
    /// Since the last `flush`.
    pub(super) since_flush: Option<ClientError>,
    /// Of a record of the open transaction, which cannot be committed then.
    pub(super) in_transaction: Option<ClientError>,
}

impl Failures {
    /// A record has failed, or came when none is taken: then it `belongs` to no transaction.
    pub(super) fn note(&mut self, error: &ClientError, belongs: bool) {
        self.since_flush.get_or_insert_with(|| error.clone());
        if belongs {
            self.in_transaction.get_or_insert_with(|| error.clone());
        }
    }
}

/// A record's place in a batch.
pub(super) struct Ticket {
    pub(super) outcome: Arc<Outcome>,
    pub(super) index: i32,
    pub(super) timestamp: Timestamp,
}

impl Ticket {
    /// The record's outcome, once the batch has one.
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
            offset: match has_offset {
                true => written.base_offset + i64::from(self.index),
                false => Offset::NONE,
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
        waits: &mut Option<u32>,
    ) -> Poll<Result<RecordMetadata, ClientError>> {
        if let Some(result) = self.result() {
            return Poll::Ready(result);
        }
        let mut waiting = lock(&self.outcome.waiting);
        // The outcome is there before anybody who waits is taken out.
        if let Some(result) = self.result() {
            return Poll::Ready(result);
        }
        let place = waits.and_then(|place| waiting.get_mut(place as usize));
        match place {
            Some(waker) => waker.clone_from(cx.waker()),
            None => {
                *waits = u32::try_from(waiting.len()).ok();
                waiting.push(cx.waker().clone());
            }
        }
        Poll::Pending
    }
}
