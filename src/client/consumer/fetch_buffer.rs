//! The fetch buffer: fetched batches, rebalances and errors waiting for the application.
//!
//! The consumer's actor fills it and polls drain it, so records are decoded on the application's
//! thread. Each partition's records are returned once and in order. Paused partitions and data
//! invalidated by a seek or revocation yield no records. Dropping a chunk notifies the actor, which
//! can then fetch more.

use std::collections::VecDeque;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};

use super::listener::{AnyListener, Change};
use super::progress::{Position, Progress};
use crate::ClientError;
use crate::error::corrupt_records;
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};
use milena_wire::record::{ConsumerRecord, ConsumerRecords, RecordFault};

/// The maximum initial capacity of the vector that a poll returns.
const RECORDS_EXPECTED: usize = 512;

/// What one poll may still return. It returns at least one record, whatever its size.
#[derive(Debug, Clone, Copy)]
pub(super) struct PollLimits {
    pub(super) records: usize,
    /// The size of the records after decompression.
    pub(super) bytes: usize,
}

/// A message from the actor to the application side.
pub(super) enum Event {
    /// Records were fetched.
    Fetched(Box<Chunk>),
    /// Partitions were assigned, revoked or lost.
    Rebalance(Rebalance),
    /// The consumer has left its group, so pending rebalances are obsolete.
    Left,
    /// Replaces the rebalance listener.
    Listener(Option<Box<dyn AnyListener>>),
    /// An error for the next poll to return.
    Failed(Failure),
    /// The poll with this number has timed out.
    Woken(u64),
}

/// An error queued for the application.
pub(super) struct Failure {
    pub(super) error: ClientError,
    /// Counts towards the actor's limit on queued errors until dropped.
    pub(super) _permit: Arc<()>,
}

/// The batches that one fetch returned for one partition.
pub(super) struct Chunk {
    pub(super) progress: Arc<Progress>,
    pub(super) records: ConsumerRecords,
    /// Notifies the actor when the chunk is dropped.
    pub(super) held: Option<DrainGuard>,
}

/// Notifies the actor that a chunk has been consumed or discarded.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Drained {
    pub(super) progress: Arc<Progress>,
    /// The size of the chunk.
    pub(super) bytes: usize,
    /// Whether the chunk was corrupt and must be fetched again.
    pub(super) is_damaged: bool,
}

/// A guard that sends [`Drained`] to the actor on drop.
pub(super) struct DrainGuard {
    pub(super) drained: Option<Drained>,
    pub(super) actor: Recipient<Drained>,
}

impl Drop for DrainGuard {
    fn drop(&mut self) {
        if let Some(drained) = self.drained.take() {
            self.actor.do_send(drained);
        }
    }
}

/// An assignment change. For a revocation, the member waits until the application has handled it.
pub(super) struct Rebalance {
    pub(super) change: Change,
    pub(super) partitions: Vec<TopicPartition>,
    /// The progress trackers to invalidate once the listener has returned.
    pub(super) ended: Vec<Arc<Progress>>,
    pub(super) reply: oneshot::Sender<()>,
}

/// The receiving end of the actor's events, locked by the task that is polling.
pub(super) struct FetchBuffer {
    pub(super) events: mpsc::UnboundedReceiver<Event>,
    pub(super) rebalances: VecDeque<Rebalance>,
    pub(super) listener: Option<Box<dyn AnyListener>>,
    chunks: VecDeque<Box<Chunk>>,
    /// The partitions that have returned records since the last poll started.
    returned: Vec<Arc<Progress>>,
    errors: VecDeque<Failure>,
    /// The number of polls that have waited, which identifies the current wait.
    waits: u64,
    woken: u64,
}

impl FetchBuffer {
    pub(super) fn new(events: mpsc::UnboundedReceiver<Event>) -> FetchBuffer {
        FetchBuffer {
            events,
            rebalances: VecDeque::new(),
            listener: None,
            chunks: VecDeque::new(),
            returned: Vec::new(),
            errors: VecDeque::new(),
            waits: 0,
            woken: 0,
        }
    }

    /// Starts a poll: marks all records returned by earlier polls as processed.
    pub(super) fn begin(&mut self) {
        for progress in self.returned.drain(..) {
            progress.finish();
        }
    }

    /// Handles all queued events without waiting.
    pub(super) fn receive(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle(event);
        }
    }

    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Fetched(chunk) => self.chunks.push_back(chunk),
            Event::Rebalance(rebalance) => self.rebalances.push_back(rebalance),
            Event::Left => self.rebalances.clear(),
            Event::Listener(listener) => self.listener = listener,
            Event::Failed(failure) => self.errors.push_back(failure),
            Event::Woken(number) => self.woken = number,
        }
    }

    /// Discards the buffered records of partitions that are no longer assigned.
    pub(super) fn end(&mut self, partitions: &[TopicPartition]) {
        for progress in self
            .chunks
            .iter()
            .map(|chunk| &chunk.progress)
            .filter(|progress| partitions.contains(progress.partition()))
        {
            progress.end();
        }
    }

    /// Registers a waiting poll and returns its number.
    pub(super) fn wait(&mut self) -> u64 {
        self.waits += 1;
        self.waits
    }

    /// Returns whether the poll with this number has timed out.
    pub(super) fn is_woken(&self, number: u64) -> bool {
        self.woken == number
    }

    /// Returns whether a rebalance or an error must be handled before more records are returned.
    pub(super) fn is_interrupted(&self) -> bool {
        !self.rebalances.is_empty() || !self.errors.is_empty()
    }

    /// Removes and returns the oldest queued error.
    pub(super) fn take_error(&mut self) -> Option<ClientError> {
        self.errors.pop_front().map(|failure| failure.error)
    }

    /// Appends buffered records to `records`, up to the limits. Corrupt data is queued as an
    /// error, which is returned after the preceding records.
    pub(super) fn take(&mut self, mut limits: PollLimits, records: &mut Vec<ConsumerRecord>) {
        let mut index = 0;
        while self.errors.is_empty() {
            let Some(chunk) = self.chunks.get_mut(index) else {
                return;
            };
            if chunk.progress.is_paused() && !chunk.progress.is_invalidated() {
                chunk.records.release_buffers();
                index += 1;
                continue;
            }
            let taken = chunk.take(&mut limits, records);
            let last = self.returned.last();
            if !last.is_some_and(|last| Arc::ptr_eq(last, &chunk.progress)) {
                self.returned.push(Arc::clone(&chunk.progress));
            }
            match taken {
                Taken::Enough => return,
                Taken::All => {}
                Taken::Damaged(error) => self.errors.push_back(Failure {
                    error,
                    _permit: Arc::default(),
                }),
            }
            self.chunks.remove(index);
        }
    }
}

/// The result of reading from a chunk.
enum Taken {
    /// A limit was reached. The chunk may have more records.
    Enough,
    /// The chunk is exhausted.
    All,
    /// The next record is corrupt.
    Damaged(ClientError),
}

impl Chunk {
    fn take(&mut self, limits: &mut PollLimits, records: &mut Vec<ConsumerRecord>) -> Taken {
        if self.progress.is_invalidated() {
            return Taken::All;
        }
        let mut offset = self.records.position();
        let taken = loop {
            if records.len() >= limits.records || limits.bytes == 0 && !records.is_empty() {
                break Taken::Enough;
            }
            match self.records.next() {
                Some(Ok(record)) => {
                    if records.is_empty() {
                        records.reserve(limits.records.min(RECORDS_EXPECTED));
                    }
                    limits.bytes = limits.bytes.saturating_sub(record.memory_bytes());
                    records.push(record);
                    offset = self.records.position();
                }
                Some(Err(fault)) => break self.damaged(offset, &fault),
                None => {
                    offset = self.records.position();
                    break Taken::All;
                }
            }
        };
        let leader_epoch = match taken {
            Taken::Damaged(_) => LeaderEpoch::NONE,
            _ => self.records.leader_epoch(),
        };
        if offset != self.progress.taken().offset {
            let position = Position {
                offset,
                leader_epoch,
            };
            self.progress.take(position);
        }
        taken
    }

    /// Reports corrupt data and has it fetched again from `offset`. Corruption in transit may not
    /// recur, and records are never skipped unless the application seeks past them.
    fn damaged(&mut self, offset: Offset, fault: &RecordFault) -> Taken {
        self.progress.end();
        let drained = self.held.as_mut().and_then(|held| held.drained.as_mut());
        if let Some(drained) = drained {
            drained.is_damaged = true;
        }
        Taken::Damaged(corrupt_records(self.progress.partition(), offset, fault))
    }
}

#[cfg(test)]
mod tests;
