//! A partition that copies from its leader.
//!
//! Whoever fetches from the leader hands over its answers; the log takes them, and is cut back where
//! both have another history. Invariant: an answer says where the log ends only when all before that
//! is as safe as the topic's flush policy demands, because the next fetch tells the leader so.

use actix::prelude::*;

use super::PartitionActor;
use super::host::questions::Question;
use super::messages::{FetchedBy, LogStartMoved};
use crate::log::following::{FollowerReply, NotFollowed, Replicate, Truncate};
use crate::log::messages::{MoveLogStart, Replicated};
use crate::runtime::gather::Slot;
use crate::runtime::probe::{self, Event, Point};
use milena_replication::fetcher::Position;
use milena_storage::AppendError;
use milena_wire::model::Offset;

/// Answers that wait for the disk, in order.
#[derive(Default)]
pub(super) struct Unanswered(Vec<(Offset, Slot<FollowerReply>)>);

impl Unanswered {
    /// Nobody will know.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// The next one whose batches are stored as safely as is demanded.
    fn next(&mut self, stored_end: Offset) -> Option<(Offset, Slot<FollowerReply>)> {
        let first = self.0.first();
        let is_stored = first.is_some_and(|(end, _)| *end <= stored_end);
        is_stored.then(|| self.0.remove(0))
    }
}

impl Question for Replicate {
    fn refuse(self) {
        self.slot.answer(Err(NotFollowed::OtherEpoch));
    }
}

impl Question for Truncate {
    fn refuse(self) {
        self.slot.answer(Err(NotFollowed::OtherEpoch));
    }
}

impl Question for FetchedBy {
    fn refuse(self) {}
}

impl Handler<FetchedBy> for PartitionActor {
    type Result = ();

    fn handle(&mut self, FetchedBy(fetcher): FetchedBy, _: &mut Context<Self>) {
        self.fetcher = Some(fetcher);
    }
}

impl Handler<Replicate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, replicate: Replicate, ctx: &mut Context<Self>) {
        self.partition.handle_leader_told(
            replicate.epoch,
            replicate.high_watermark,
            replicate.log_start_offset,
            &mut self.effects,
        );
        self.carry_out(ctx);
        self.log.do_send(replicate);
    }
}

impl Handler<Truncate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, truncate: Truncate, _: &mut Context<Self>) {
        self.log.do_send(truncate);
    }
}

impl PartitionActor {
    /// The log took what the leader sent.
    pub(super) fn replicated(&mut self, replicated: Replicated, ctx: &mut Context<Self>) {
        let Replicated {
            start,
            end,
            flush_owed,
            bytes,
            transactions,
            slot,
        } = replicated;
        if let Some(transactions) = transactions {
            self.partition.handle_transactions(transactions);
        }
        self.bytes_uncommitted = self.bytes_uncommitted.saturating_add(bytes);
        self.partition
            .handle_appended(start, end, flush_owed, None, &mut self.effects);
        self.unanswered.0.push((end, slot));
        self.carry_out(ctx);
    }

    /// The log was cut back, and ends there.
    pub(super) fn truncated(
        &mut self,
        end: Offset,
        slot: Slot<FollowerReply>,
        ctx: &mut Context<Self>,
    ) {
        probe::reach(Point::FollowerTruncated);
        let high_watermark = self.partition.high_watermark();
        if end < high_watermark {
            log::warn!(
                "data loss in {}: truncated to offset {end} to match the leader, below the high watermark {high_watermark}; check for an unclean leader election",
                self.name
            );
            probe::report(Event::TruncatedCommitted((self.key.0, &self.name), end));
        }
        self.partition.handle_truncated(end);
        self.show_committed();
        self.unanswered.clear();
        if let Some(dir) = self.dirs.directory_of(&self.name) {
            dir.logs.note_cut(&self.name, end);
        }
        // Else a recovery would believe what the leader sends now without looking at it.
        self.answer_checkpointed(self.position(end), slot);
        self.carry_out(ctx);
    }

    /// Notifies the fetcher of a new log start offset, once the checkpoints contain it: the leader
    /// relies on the reported offset to complete DeleteRecords.
    pub(super) fn report_log_start(&mut self) {
        let is_leader = self.partition.check_leader(None).is_ok();
        let Some(fetcher) = self.fetcher.clone().filter(|_| !is_leader) else {
            return;
        };
        let key = self.key;
        let notify = Slot::calling(move |_| {
            if let Some(fetcher) = fetcher.upgrade() {
                fetcher.do_send(LogStartMoved(key));
            }
        });
        self.answer_checkpointed(self.position(self.partition.log_end_offset()), notify);
    }

    /// Answers when the checkpoints have the bounds of the log.
    fn answer_checkpointed(&mut self, position: Position, slot: Slot<FollowerReply>) {
        self.checkpointed_start = position.log_start;
        let dir = self.dirs.directory_of(&self.name);
        actix_rt::spawn(async move {
            let kept = match dir {
                Some(dir) => dir.logs.keep_bounds().await,
                None => Ok(()),
            };
            let kept = kept.map_err(|error| AppendError::Storage(error).into());
            slot.answer(kept.map(|()| position));
        });
    }

    /// Answers those whose batches are stored as safely as is demanded.
    pub(super) fn answer_replicated(&mut self) {
        while let Some((end, slot)) = self.unanswered.next(self.partition.stored_end_offset()) {
            match self.position(end) {
                // The leader answers DeleteRecords when it hears this; what was deleted must not come back with a start.
                moved if moved.log_start > self.checkpointed_start => {
                    self.answer_checkpointed(moved, slot)
                }
                position => slot.answer(Ok(position)),
            }
        }
    }

    /// Where the log of a follower stands that ends there.
    fn position(&self, end: Offset) -> Position {
        Position {
            log_start: self.reader.log_start_offset(),
            log_end: end,
            last_epoch: self.reader.epoch_for(end + -1),
            high_watermark: self.partition.high_watermark(),
        }
    }

    /// The leader's log begins there now.
    pub(super) fn follow_log_start(&self, before: Offset) {
        self.log.do_send(MoveLogStart {
            before,
            caller: None,
        });
    }
}
