//! What the log of a follower is asked: to take what the leader sent, and to go back to where both
//! logs are the same.
//!
//! Sent by the partition's actor. Invariants: what was decided in one leader epoch is not done in
//! another; what is refused has changed nothing.

use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;

use super::messages::{FromLog, Replicated, transactions_of};
use super::upkeep::unlink_later;
use super::{Done, LogActor, Ownership, Waiting, Written, show};
use crate::runtime::gather::Slot;
use milena_replication::fetcher::Position;
use milena_replication::{Leadership, Role, Transactions};
use milena_storage::{AppendError, DeletedFiles, Log, StorageError};
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::record::BatchHeader;

/// What a leader answered to this replica's fetch: append the batches, as they are.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Replicate {
    /// The batches, from the end of this log on. There may be none.
    pub bytes: Bytes,
    /// The leader epoch in which they were fetched.
    pub epoch: LeaderEpoch,
    /// Up to where the leader knows records to be committed.
    pub high_watermark: Offset,
    /// Where the leader's log begins.
    pub log_start_offset: Offset,
    /// Where the answer goes, once the batches are as safe as the topic's flush policy demands.
    pub slot: Slot<FollowerReply>,
}

/// Cut the log back, because the leader has another history.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Truncate {
    /// How far.
    pub to: Truncation,
    /// The leader epoch in which that was decided.
    pub epoch: LeaderEpoch,
    /// Where the answer goes.
    pub slot: Slot<FollowerReply>,
}

/// How far a log is cut back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    /// What is at or above this offset goes, with the whole batch that has it.
    To(Offset),
    /// Everything goes; the log begins at this offset, as the leader's does.
    RestartAt(Offset),
}

/// Where the log stands now.
pub type FollowerReply = Result<Position, NotFollowed>;

/// Why a follower's log is as it was.
#[derive(Debug, thiserror::Error)]
pub enum NotFollowed {
    /// The leader epoch is another one, or this broker leads now.
    #[error("this broker does not follow in that leader epoch")]
    OtherEpoch,
    /// The log refused it, or failed.
    #[error(transparent)]
    Log(#[from] AppendError),
}

/// Something that is done in its turn, and of which the partition hears in that order, too.
pub(super) type Step = Box<dyn FnOnce(&mut Log) -> Stepped + Send>;

/// What came of a step.
pub(super) enum Stepped {
    Written(Box<Written>),
    Led(LeaderEpoch, Offset),
    Replicated {
        result: Result<milena_storage::Replicated, AppendError>,
        replicated: Replicated,
        unflushed_messages: u64,
    },
    Truncated {
        result: Result<Vec<DeletedFiles>, StorageError>,
        end: Offset,
        transactions: Transactions,
        slot: Slot<FollowerReply>,
    },
}

impl LogActor {
    fn follows_in(&self, epoch: LeaderEpoch) -> bool {
        let role = Role::Follower;
        !self.retired && self.leadership == Some(Leadership { role, epoch })
    }

    /// Takes a step now when the log is here and nothing waits, else in its turn; on a disk thread
    /// when it may block.
    pub(super) fn take_step(&mut self, blocks: bool, step: Step, ctx: &mut Context<Self>) {
        match &mut self.ownership {
            Ownership::Here(log) if self.waiting.is_empty() && !blocks => {
                let stepped = step(log);
                self.settle_step(stepped, ctx);
            }
            _ => {
                self.waiting.push_back(Waiting::Step(step));
                if blocks {
                    self.send_away(ctx);
                }
            }
        }
    }

    /// Tells the partition what came of a step.
    pub(super) fn settle_step(&mut self, stepped: Stepped, ctx: &mut Context<Self>) {
        match stepped {
            Stepped::Written(written) => self.settle_all(vec![Done::Written(*written)], ctx),
            Stepped::Led(epoch, end) => self.tell(FromLog::Led { epoch, end }),
            Stepped::Replicated {
                result: Err(error),
                replicated,
                ..
            } => {
                self.note_refusal(&error);
                replicated.slot.answer(Err(error.into()));
            }
            Stepped::Replicated {
                result: Ok(stored),
                mut replicated,
                unflushed_messages,
            } => {
                if stored.bytes == 0 {
                    return self.tell(FromLog::Replicated(replicated));
                }
                self.device.note_written();
                self.written_to = true;
                let topic = self.gauges.topic();
                topic.add(TopicCount::ReplicationBytesIn, stored.bytes as u64);
                replicated.flush_owed = unflushed_messages >= self.config.flush_messages;
                let owed = replicated.flush_owed.then_some(replicated.end);
                self.tell(FromLog::Replicated(replicated));
                self.count_for_flush(stored.bytes, owed, stored.rolled, ctx);
            }
            Stepped::Truncated {
                result: Err(error),
                slot,
                ..
            } => {
                let error = AppendError::Storage(error);
                self.note_refusal(&error);
                slot.answer(Err(error.into()));
            }
            Stepped::Truncated {
                result: Ok(deleted),
                end,
                transactions,
                slot,
            } => {
                self.tell(FromLog::Transactions(transactions));
                self.tell(FromLog::Truncated { end, slot });
                self.count_truncation(end, ctx);
                if !deleted.is_empty() {
                    let (delay, device) = (self.file_delete_delay(), Arc::clone(&self.device));
                    actix_rt::spawn(unlink_later(deleted, device, delay));
                }
            }
        }
    }
}

impl Handler<Replicate> for LogActor {
    type Result = ();

    fn handle(&mut self, replicate: Replicate, ctx: &mut Context<Self>) {
        let Replicate {
            bytes, epoch, slot, ..
        } = replicate;
        if !self.follows_in(epoch) {
            return slot.answer(Err(NotFollowed::OtherEpoch));
        }
        let (now, gauges) = (self.clock.wall(), Arc::clone(&self.gauges));
        let blocks = !self.device.keeps_up() || self.makes_files_for(&bytes);
        let step = move |log: &mut Log| {
            let start = log.log_end_offset();
            let result = log.append_run_as_follower(&bytes, now);
            let stored = result.as_ref().is_ok_and(|stored| stored.bytes > 0);
            Stepped::Replicated {
                replicated: Replicated {
                    start,
                    end: log.log_end_offset(),
                    bytes: result.as_ref().map_or(0, |stored| stored.bytes),
                    flush_owed: false,
                    transactions: stored.then(|| transactions_of(log, gauges.high_watermark())),
                    slot,
                },
                result,
                unflushed_messages: log.unflushed_messages(),
            }
        };
        self.take_step(blocks, Box::new(step), ctx);
    }
}

impl LogActor {
    /// Whether these batches may need another segment.
    fn makes_files_for(&self, bytes: &[u8]) -> bool {
        let (Ownership::Here(log), Ok(first)) = (&self.ownership, BatchHeader::parse(bytes)) else {
            return false;
        };
        let all = BatchHeader {
            batch_length: i32::try_from(bytes.len()).unwrap_or(i32::MAX),
            ..first
        };
        log.makes_files(&all, self.clock.wall())
    }
}

impl Handler<Truncate> for LogActor {
    type Result = ();

    fn handle(&mut self, truncate: Truncate, ctx: &mut Context<Self>) {
        let Truncate { to, epoch, slot } = truncate;
        if !self.follows_in(epoch) {
            return slot.answer(Err(NotFollowed::OtherEpoch));
        }
        let (now, gauges) = (self.clock.wall(), Arc::clone(&self.gauges));
        let step = move |log: &mut Log| {
            let result = match to {
                Truncation::To(offset) => log.truncate_to(offset, now),
                Truncation::RestartAt(offset) => log.restart_at(offset),
            };
            show(log, &gauges);
            Stepped::Truncated {
                result,
                end: log.log_end_offset(),
                transactions: transactions_of(log, gauges.high_watermark()),
                slot,
            }
        };
        self.take_step(true, Box::new(step), ctx);
    }
}
