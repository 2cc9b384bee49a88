//! Records that have no batch yet: nobody knows the topic's partitions, or there is no room.
//!
//! They wait with their topic, in their order, until the producer's actor finds a place for them.
//! Invariant: what holds a part of `buffer.memory` goes out whoever waits for it; what does not is held by
//! its sender's future and goes with it.

use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use tokio::time::Instant;

use super::batch::{Callback, Fields, call};
use super::delivery::Ticket;
use super::lock;
use super::topic::Topic;
use crate::ClientError;
use milena_wire::model::Timestamp;

/// A copy of a record.
pub(super) struct OwnedRecord {
    timestamp: Timestamp,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    pub(super) fn new(record: &Fields<'_>) -> OwnedRecord {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record.headers.iter();
        let headers = headers.map(|(key, value)| (key.to_vec(), owned(*value)));
        OwnedRecord {
            timestamp: record.timestamp,
            key: owned(record.key),
            value: owned(record.value),
            headers: headers.collect(),
        }
    }

    pub(super) fn lend<T>(&self, take: impl FnOnce(&Fields<'_>) -> T) -> T {
        let headers = self.headers.iter();
        let headers = headers.map(|(key, value)| (key.as_slice(), value.as_deref()));
        let headers: Vec<_> = headers.collect();
        take(&Fields {
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
        })
    }
}

/// See the module.
pub(super) struct Parked {
    /// Its place in the order of everything that was sent.
    pub(super) number: u64,
    /// The partition, if the sender said one.
    pub(super) partition: Option<i32>,
    /// When it is given up.
    pub(super) due: Instant,
    /// What it holds of `buffer.memory`.
    pub(super) reserved: usize,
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
    pub(super) fn new(
        number: u64,
        (topic, partition): (&Arc<Topic>, Option<i32>),
        due: Instant,
        reserved: usize,
        (record, callback): (OwnedRecord, Option<Callback>),
    ) -> Parked {
        let waker = None;
        Parked {
            number,
            partition,
            due,
            reserved,
            topic: Arc::downgrade(topic),
            state: Mutex::new(State::Waiting {
                record,
                callback,
                waker,
            }),
        }
    }

    /// Offers the record to somebody who may have a place for it, or an error; None if it still waits.
    pub(super) fn place(
        &self,
        place: impl FnOnce(&Fields<'_>, &mut Option<Callback>) -> Option<Result<Ticket, ClientError>>,
    ) -> Option<Told> {
        let mut state = lock(&self.state);
        let State::Waiting {
            record,
            callback,
            waker,
        } = &mut *state
        else {
            return Some(Told::default());
        };
        let placed = record.lend(|record| place(record, callback))?;
        let error = placed.as_ref().err().cloned();
        let told = Told {
            waker: waker.take(),
            callback: callback.take(),
            error,
        };
        *state = State::Done(Some(placed));
        Some(told)
    }

    /// Whether the sender has given it up.
    fn is_withdrawn(&self) -> bool {
        matches!(&*lock(&self.state), State::Done(None))
    }
}

/// Who is to hear that a record waits no more. They may send others at once, so that nothing may be
/// locked.
#[derive(Default)]
pub(super) struct Told {
    waker: Option<Waker>,
    callback: Option<Callback>,
    error: Option<ClientError>,
}

impl Told {
    /// Why the record has no place, if it has none.
    pub(super) fn error(&self) -> Option<&ClientError> {
        self.error.as_ref()
    }

    pub(super) fn tell(self) {
        if let Some(waker) = self.waker {
            waker.wake();
        }
        if let Some((callback, error)) = self.callback.zip(self.error) {
            call(callback, Err(error));
        }
    }
}

/// The sender's end. See the module for what its end means.
pub(super) struct ParkedDelivery(pub(super) Arc<Parked>);

impl ParkedDelivery {
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<Ticket, ClientError>> {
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

/// Forgets what was withdrawn last, so that a program that keeps nothing makes nothing grow.
pub(super) fn forget_withdrawn(parked: &mut std::collections::VecDeque<Arc<Parked>>) {
    while parked.back().is_some_and(|last| last.is_withdrawn()) {
        parked.pop_back();
    }
}
