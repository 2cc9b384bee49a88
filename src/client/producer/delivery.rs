//! The future that reports the outcome of a sent record: an index into its batch, or its place in
//! the queue for buffer space.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::outcome::{RecordMetadata, Ticket};
use super::topic::parked::ParkedDelivery;
use crate::ClientError;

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
