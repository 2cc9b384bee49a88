//! Appends transaction markers. Each is validated on its own, in order with the other appends.
//!
//! Also aborts the transactions that were open when a restored topic was deleted. Their coordinators
//! have skipped the partition, so they would block `read_committed` consumers forever.

use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::messages::{AppendMarker, AppendToLog};
use super::requests::Append;
use super::{LogActor, Queued, partition_of};
use crate::runtime::gather::Slot;
use crate::runtime::probe::{self, Point};
use milena_replication::{Acks, Leadership};
use milena_storage::{Log, LogReader};
use milena_wire::model::{LeaderEpoch, Moment, Offset, Timestamp};
use milena_wire::record::{EndTransactionMarker, Scratch, ValidBatch};

/// The delay after which a leader checks that its aborts were written.
const ABORT_CHECK_DELAY: Duration = Duration::from_secs(1);

impl Handler<AppendMarker> for LogActor {
    type Result = ();

    fn handle(&mut self, append: AppendMarker, ctx: &mut Context<Self>) {
        let AppendMarker { marker, is_raised } = append;
        let Some(marker) = self.accept(marker) else {
            return;
        };
        if let Err(error) = self.check_checkpoint() {
            return self.refuse(marker.append, error);
        }
        self.enqueue(Queued::Marker(AppendMarker { marker, is_raised }));
        self.drain_queue(ctx);
    }
}

impl LogActor {
    /// Queues the aborts ahead of all appends of a leader epoch. Each leader does this, and finds
    /// nothing if it has the markers of an earlier one.
    pub(super) fn abort_interrupted_transactions(
        &mut self,
        leadership: Leadership,
        ctx: &mut Context<Self>,
    ) {
        let is_current = self.leadership == Some(leadership) && !self.retired;
        let Some(copy_epoch) = self
            .restored_from
            .filter(|_| is_current && !self.gauges.has_failed())
        else {
            return;
        };
        let (found, has_any) = oneshot::channel();
        let now = (self.clock.wall(), self.clock.now());
        self.enqueue(Queued::Markers(Box::new(move |log| {
            let markers = aborts(log, copy_epoch, leadership.epoch, now);
            let _ = found.send(!markers.is_empty());
            markers
        })));
        self.drain_queue(ctx);
        ctx.spawn(has_any.into_actor(self).map(move |has_any, _, ctx| {
            if has_any == Ok(true) {
                ctx.run_later(ABORT_CHECK_DELAY, move |actor, ctx| {
                    actor.abort_interrupted_transactions(leadership, ctx)
                });
            }
        }));
    }
}

/// Whether a transaction that starts at `first` began in `copy_epoch` or earlier.
fn is_interrupted(log: &LogReader, first: Offset, copy_epoch: LeaderEpoch) -> bool {
    let (start, end) = log.bounds();
    // The epochs of deleted records are unknown. An abort precedes all new records, so if the log
    // has any, it has had the abort too.
    start == end
        || log
            .epoch_for(first.max(start))
            .is_some_and(|epoch| epoch <= copy_epoch)
}

fn aborts(
    log: &Log,
    copy_epoch: LeaderEpoch,
    epoch: LeaderEpoch,
    (wall, now): (Timestamp, Moment),
) -> Vec<AppendMarker> {
    let reader = log.reader();
    let open = log.producers().iter();
    let open = open.filter_map(|(id, entry)| Some((entry.transaction_first_offset?, id, entry)));
    let mut open =
        Vec::from_iter(open.filter(|(first, ..)| is_interrupted(&reader, *first, copy_epoch)));
    open.sort_unstable_by_key(|(first, ..)| *first);
    let markers = open.into_iter().filter_map(|(first, producer, entry)| {
        probe::reach(Point::RestoredTransactionAborted);
        log::warn!(
            "{}: aborting the transaction of producer {producer}, which began at offset {first} and was open when the topic was deleted; it may have committed in other topics",
            partition_of(log)?
        );
        let marker = EndTransactionMarker {
            committed: false,
            coordinator_epoch: entry.coordinator_epoch.max(0),
        };
        let batch = marker.batch(producer, entry.producer_epoch, wall).ok()?;
        let append = Append {
            batch: ValidBatch::from_builder(batch, &mut Scratch::new()).ok()?,
            transaction: None,
            acks: Acks::Appended,
            current_epoch: Some(epoch),
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline: now + ABORT_CHECK_DELAY,
            slot: Slot::calling(drop),
        };
        Some(AppendMarker {
            marker: AppendToLog { append, epoch, first_sequence_max: None },
            is_raised: false,
        })
    });
    markers.collect()
}
