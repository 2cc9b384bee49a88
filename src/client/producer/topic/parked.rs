//! Parked records, which cannot join a batch yet because the topic's metadata is missing or the
//! buffer is full.
//!
//! They wait in order, per topic, until the actor places them. A record that has reserved part of
//! `buffer.memory` is sent even if its future is dropped. A record without a reservation is
//! cancelled when its future is dropped.

use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use tokio::time::Instant;

use super::Topic;
use crate::ClientError;
use crate::producer::batch::{Callback, Fields, call};
use crate::producer::lock;
use crate::producer::outcome::Ticket;
use milena_wire::model::Timestamp;

/// An owned copy of a record.
pub(crate) struct OwnedRecord {
    timestamp: Timestamp,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    batch_size: Option<usize>,
}

impl OwnedRecord {
    pub(crate) fn new(record: &Fields<'_>) -> OwnedRecord {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record
            .headers
            .iter()
            .map(|(key, value)| (key.to_vec(), owned(*value)));
        OwnedRecord {
            timestamp: record.timestamp,
            key: owned(record.key),
            value: owned(record.value),
            headers: headers.collect(),
            batch_size: record.batch_size,
        }
    }

    pub(crate) fn lend<T>(&self, take: impl FnOnce(&Fields<'_>) -> T) -> T {
        let headers: Vec<_> = self
            .headers
            .iter()
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .collect();
        take(&Fields {
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
            batch_size: self.batch_size,
        })
    }
}

/// A record waiting for metadata or buffer space.
pub(crate) struct Parked {
    /// The record's position in the producer's overall send order.
    pub(crate) number: u64,
    /// The explicit partition, if the caller chose one.
    pub(crate) partition: Option<i32>,
    /// The time at which the record fails (`max.block.ms`).
    pub(crate) due: Instant,
    /// The bytes of `buffer.memory` that the record holds.
    pub(crate) reserved: usize,
    topic: Weak<Topic>,
    state: Mutex<State>,
}

enum State {
    Waiting {
        record: OwnedRecord,
        callback: Option<Callback>,
        waker: Option<Waker>,
    },
    Done(Option<Result<Ticket, ClientError>>),
}

impl Parked {
    pub(crate) fn new(
        number: u64,
        (topic, partition): (&Arc<Topic>, Option<i32>),
        due: Instant,
        reserved: usize,
        (record, callback): (OwnedRecord, Option<Callback>),
    ) -> Parked {
        Parked {
            number,
            partition,
            due,
            reserved,
            topic: Arc::downgrade(topic),
            state: Mutex::new(State::Waiting {
                record,
                callback,
                waker: None,
            }),
        }
    }

    /// Offers the record to `place`, which appends or fails it. Returns `None` if the record must
    /// keep waiting.
    pub(crate) fn place(
        &self,
        place: impl FnOnce(&Fields<'_>, &mut Option<Callback>) -> Option<Result<Ticket, ClientError>>,
    ) -> Option<Notification> {
        let mut state = lock(&self.state);
        let State::Waiting {
            record,
            callback,
            waker,
        } = &mut *state
        else {
            return Some(Notification::default());
        };
        let placed = record.lend(|record| place(record, callback))?;
        let error = placed.as_ref().err().cloned();
        let reply = Notification {
            waker: waker.take(),
            callback: callback.take(),
            error,
        };
        *state = State::Done(Some(placed));
        Some(reply)
    }

    /// Returns whether the caller has cancelled the record.
    fn is_withdrawn(&self) -> bool {
        matches!(&*lock(&self.state), State::Done(None))
    }
}

/// The waker and callback of a record that is no longer parked. They must run with no lock held,
/// because they may send more records.
#[derive(Default)]
pub(crate) struct Notification {
    waker: Option<Waker>,
    callback: Option<Callback>,
    error: Option<ClientError>,
}

impl Notification {
    /// Returns the error if the record failed.
    pub(crate) fn error(&self) -> Option<&ClientError> {
        self.error.as_ref()
    }

    pub(crate) fn complete(self) {
        if let Some(waker) = self.waker {
            waker.wake();
        }
        if let Some((callback, error)) = self.callback.zip(self.error) {
            call(callback, Err(error));
        }
    }
}

/// The caller's handle to a parked record. Dropping it cancels a record that has no reservation.
pub(crate) struct ParkedDelivery(pub(crate) Arc<Parked>);

impl ParkedDelivery {
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<Ticket, ClientError>> {
        match &mut *lock(&self.0.state) {
            State::Waiting { waker, .. } => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            State::Done(placed) => Poll::Ready(placed.take().unwrap_or(Err(ClientError::Closed))),
        }
    }
}

impl Drop for ParkedDelivery {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        if self.0.reserved > 0 || !matches!(&*state, State::Waiting { .. }) {
            return;
        }
        *state = State::Done(None);
        drop(state);
        if let Some(topic) = self.0.topic.upgrade() {
            topic.withdrew();
        }
    }
}

/// Removes cancelled records from the back of the queue, so that it does not grow if the
/// application drops every future.
pub(crate) fn forget_withdrawn(parked: &mut std::collections::VecDeque<Arc<Parked>>) {
    while parked.back().is_some_and(|last| last.is_withdrawn()) {
        parked.pop_back();
    }
}
