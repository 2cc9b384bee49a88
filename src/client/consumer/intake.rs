//! The program's end of what was fetched: records are taken out of the batches here, on the program's own
//! thread.
//!
//! Filled by the consumer's actor, emptied by polls. Invariants: records of a partition come in order and
//! once; what is over or paused gives none; and the actor hears of each piece that is done, so that it
//! fetches on.

use std::collections::VecDeque;
use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};

use super::listener::{AnyListener, Change};
use super::progress::{Position, Progress};
use crate::ClientError;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use milena_wire::record::{ConsumerRecord, ConsumerRecords, RecordFault};

/// So many records have a place in the list that a poll begins.
const RECORDS_EXPECTED: usize = 512;

/// What the actor has for the program.
pub(super) enum Event {
    /// Records.
    Fetched(Box<Chunk>),
    /// Partitions come or go.
    Rebalance(Rebalance),
    /// The consumer has left its group, and nobody waits any more until the program knows of changes.
    Left,
    /// Who is told of that from now on.
    Listener(Option<Box<dyn AnyListener>>),
    /// Something that the next poll says.
    Failed(Failure),
    /// The time is over that a poll with this number may take.
    Woken(u64),
}

/// An error that waits for the program.
pub(super) struct Failure {
    pub(super) error: ClientError,
    /// Its place among those that may wait; free when it is dropped.
    pub(super) _place: Arc<()>,
}

/// What one fetch brought of one partition.
pub(super) struct Chunk {
    pub(super) progress: Arc<Progress>,
    pub(super) records: ConsumerRecords,
    /// Dropped with it.
    pub(super) held: Option<Held>,
}

/// The program has done with a piece of a partition.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Drained {
    pub(super) progress: Arc<Progress>,
    /// How much memory it took.
    pub(super) bytes: usize,
    /// Whether some of it could not be read, and is to be fetched again.
    pub(super) is_damaged: bool,
}

/// Tells the actor when it is dropped.
pub(super) struct Held {
    pub(super) drained: Option<Drained>,
    pub(super) actor: Recipient<Drained>,
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some(drained) = self.drained.take() {
            self.actor.do_send(drained);
        }
    }
}

/// Partitions that come or go; the group waits until the program knows.
pub(super) struct Rebalance {
    pub(super) change: Change,
    pub(super) partitions: Vec<TopicPartition>,
    /// What is over when the program was told.
    pub(super) ended: Vec<Arc<Progress>>,
    pub(super) told: oneshot::Sender<()>,
}

/// See the module.
pub(super) struct Intake {
    pub(super) events: mpsc::UnboundedReceiver<Event>,
    pub(super) rebalances: VecDeque<Rebalance>,
    pub(super) listener: Option<Box<dyn AnyListener>>,
    chunks: VecDeque<Box<Chunk>>,
    /// From where records were given since the last poll began.
    given: Vec<Arc<Progress>>,
    errors: VecDeque<Failure>,
    /// How many polls have waited.
    waits: u64,
    woken: u64,
}

impl Intake {
    /// Nothing has come yet.
    pub(super) fn new(events: mpsc::UnboundedReceiver<Event>) -> Intake {
        Intake {
            events,
            rebalances: VecDeque::new(),
            listener: None,
            chunks: VecDeque::new(),
            given: Vec::new(),
            errors: VecDeque::new(),
            waits: 0,
            woken: 0,
        }
    }

    /// A poll begins: the program has done with everything it was given.
    pub(super) fn begin(&mut self) {
        for progress in self.given.drain(..) {
            progress.finish();
        }
    }

    /// Takes what has come meanwhile.
    pub(super) fn receive(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.handle(event);
        }
    }

    /// Takes what has come.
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

    /// These partitions are gone: gives nothing more of them that is here.
    pub(super) fn end(&mut self, partitions: &[TopicPartition]) {
        let chunks = self.chunks.iter().map(|chunk| &chunk.progress);
        let gone = chunks.filter(|progress| partitions.contains(progress.partition()));
        gone.for_each(|progress| progress.end());
    }

    /// A poll begins to wait; gives its number.
    pub(super) fn wait(&mut self) -> u64 {
        self.waits += 1;
        self.waits
    }

    /// Whether the time of the poll with this number is over.
    pub(super) fn is_woken(&self, number: u64) -> bool {
        self.woken == number
    }

    /// Whether there is something else to be said or done before records are given.
    pub(super) fn is_interrupted(&self) -> bool {
        !self.rebalances.is_empty() || !self.errors.is_empty()
    }

    /// Something to be said instead of records.
    pub(super) fn take_error(&mut self) -> Option<ClientError> {
        self.errors.pop_front().map(|failure| failure.error)
    }

    /// Takes records until there are so many, or no more. What cannot be read is an error behind them.
    pub(super) fn take(&mut self, records_max: usize, records: &mut Vec<ConsumerRecord>) {
        let mut place = 0;
        while self.errors.is_empty() {
            let Some(chunk) = self.chunks.get_mut(place) else {
                return;
            };
            if chunk.progress.is_paused() && !chunk.progress.is_over() {
                place += 1;
                continue;
            }
            let taken = chunk.take(records_max, records);
            let last = self.given.last();
            if !last.is_some_and(|last| Arc::ptr_eq(last, &chunk.progress)) {
                self.given.push(Arc::clone(&chunk.progress));
            }
            match taken {
                Taken::Enough => return,
                Taken::All => {}
                Taken::Damaged(error) => self.errors.push_back(Failure {
                    error,
                    _place: Arc::default(),
                }),
            }
            self.chunks.remove(place);
        }
    }
}

/// How taking records from a chunk ended.
enum Taken {
    /// More may be left.
    Enough,
    /// Nothing is left.
    All,
    /// The next one cannot be read.
    Damaged(ClientError),
}

impl Chunk {
    fn take(&mut self, records_max: usize, records: &mut Vec<ConsumerRecord>) -> Taken {
        if self.progress.is_over() {
            return Taken::All;
        }
        let mut offset = self.records.position();
        let taken = loop {
            if records.len() >= records_max {
                break Taken::Enough;
            }
            match self.records.next() {
                Some(Ok(record)) => {
                    if records.is_empty() {
                        records.reserve(records_max.min(RECORDS_EXPECTED));
                    }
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

    /// It is fetched again, from there on, for the next poll: what was damaged on its way may be whole
    /// then, and nothing is passed over unless the program seeks.
    fn damaged(&mut self, offset: Offset, fault: &RecordFault) -> Taken {
        self.progress.end();
        let drained = self.held.as_mut().and_then(|held| held.drained.as_mut());
        if let Some(drained) = drained {
            drained.is_damaged = true;
        }
        let partition = self.progress.partition();
        let message = format!(
            "{partition}: the records from offset {offset} on cannot be read: {fault}; seek to pass them over"
        );
        Taken::Damaged(ClientError::Refused {
            code: ErrorCode::CorruptMessage,
            message: Some(message),
        })
    }
}

#[cfg(test)]
#[path = "intake_tests.rs"]
mod tests;
