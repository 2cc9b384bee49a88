//! Pauses a truncated log until its partition has checkpointed the lowered recovery point.
//!
//! Invariant: nothing is appended while the checkpoint predates a truncation. After a power loss,
//! recovery would otherwise trust batches that were never flushed.

use actix::prelude::*;

use super::follower::StepResult;
use super::messages::{AppendMarker, FollowerReply};
use super::requests::WriteError;
use super::{Done, LogActor, Ownership, Queued};
use crate::runtime::gather::Slot;
use milena_storage::checkpoint::RECOVERY_POINT_CHECKPOINT;
use milena_storage::{AppendError, StorageError};

/// The attempt to checkpoint a truncation has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct CheckpointEnded {
    is_written: bool,
}

/// Whether the last of these operations has truncated the log.
pub(super) fn ends_with_truncation(done: &[Done]) -> bool {
    matches!(
        done.last(),
        Some(Done::StepResult(StepResult::Truncated {
            result: Ok(_),
            ..
        }))
    )
}

/// Wraps the slot of a truncation, so that the log resumes when it is completed or dropped.
pub(super) fn resuming(log: Addr<LogActor>, slot: Slot<FollowerReply>) -> Slot<FollowerReply> {
    Slot::calling(move |reply: Option<FollowerReply>| {
        let is_written = matches!(reply, Some(Ok(_)));
        log.do_send(CheckpointEnded { is_written });
        if let Some(reply) = reply {
            slot.reply(reply);
        }
    })
}

impl Handler<CheckpointEnded> for LogActor {
    type Result = ();

    fn handle(&mut self, ended: CheckpointEnded, ctx: &mut Context<Self>) {
        if !ended.is_written {
            self.stale_checkpoint = Some(self.device.checkpoints());
            self.reject_queued_writes();
        }
        if let Some(log) = self.paused.take() {
            self.ownership = Ownership::Here(log);
            self.resume(ctx);
        }
    }
}

impl LogActor {
    /// Fails like a write to a full disk while the checkpoint predates a truncation.
    pub(super) fn check_checkpoint(&mut self) -> Result<(), AppendError> {
        self.stale_checkpoint
            .take_if(|count| *count != self.device.checkpoints());
        match self.stale_checkpoint {
            Some(_) => Err(self.checkpoint_error()),
            None => Ok(()),
        }
    }

    fn checkpoint_error(&self) -> AppendError {
        let path = self.device.path().join(RECOVERY_POINT_CHECKPOINT);
        StorageError::OutOfSpace { path }.into()
    }

    /// Rejects a new leader's writes. A follower has none queued, because it waits for its position.
    fn reject_queued_writes(&mut self) {
        for queued in std::mem::take(&mut self.queue) {
            match queued {
                Queued::Append(write) | Queued::Marker(AppendMarker { marker: write, .. }) => {
                    let error = WriteError::Log(self.checkpoint_error());
                    write.append.slot.reply(Err(error));
                }
                other => self.queue.push_back(other),
            }
        }
    }
}
