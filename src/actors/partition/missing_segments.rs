//! Keeps a replica that may have lost segments from spreading that loss.
//!
//! [`milena_replication::missing_segments`] decides, from the comparisons that the repairer sends.
//! Invariants: followers receive only a confirmed log start offset. No read skips offsets that
//! the repairer has not compared with the other replicas.

use std::ops::Range;
use std::sync::Arc;

use actix::WeakRecipient;
use actix::prelude::*;

use super::PartitionActor;
use super::lookup::find;
use super::messages::PartitionRequest;
use crate::log::LogActor;
use crate::runtime::gather::Slot;
use milena_replication::missing_segments::{Comparison, GapStatus, MissingSegments, Verdict};
use milena_storage::ReadPlan;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

/// Decides on the gaps of the log. The gauges have the result before the reply is sent.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct GapsCompared {
    pub(crate) comparison: Comparison,
    /// The log that was compared. The replica may have been removed and assigned again since.
    pub(crate) log: Addr<LogActor>,
    pub(crate) slot: Slot<Verdict>,
}

impl PartitionRequest for GapsCompared {
    fn refuse(self) {}
}

impl Handler<GapsCompared> for PartitionActor {
    type Result = ();

    fn handle(&mut self, compared: GapsCompared, ctx: &mut Context<Self>) {
        if compared.log == self.log {
            let verdict = self.update_gaps(|gaps| gaps.handle_comparison(&compared.comparison));
            self.guard_gaps(ctx);
            compared.slot.reply(verdict);
        }
    }
}

/// A read on a disk thread would have skipped these offsets.
#[derive(Message)]
#[rtype(result = "()")]
struct GapReached(Range<Offset>);

impl Handler<GapReached> for PartitionActor {
    type Result = ();

    fn handle(&mut self, GapReached(gap): GapReached, _: &mut Context<Self>) {
        self.update_gaps(|gaps| gaps.handle_gap_reached(gap));
    }
}

/// Stops the reads outside the partition actor at a gap.
#[derive(Debug, Clone)]
pub struct GapGuard(Arc<WeakRecipient<GapReached>>);

impl GapGuard {
    /// Whether a plan for offset `from` skips offsets. The partition learns of that before the reader
    /// can repeat its request, and then rejects it.
    pub(super) fn stops(&self, from: Offset, plan: &ReadPlan) -> bool {
        let Some(gap) = skipped(from, plan) else {
            return false;
        };
        if let Some(partition) = self.0.upgrade() {
            partition.do_send(GapReached(gap));
        }
        true
    }
}

/// Returns the offsets between `from` and the segment in which a plan starts, if there are any.
fn skipped(from: Offset, plan: &ReadPlan) -> Option<Range<Offset>> {
    let segment = plan.segment().filter(|segment| *segment > from)?;
    Some(from..segment)
}

impl PartitionActor {
    fn gaps(&self) -> GapStatus {
        self.partition.missing_segments().status()
    }

    /// Passes an event to the state machine, and publishes its status.
    pub(super) fn update_gaps<T>(&mut self, event: impl FnOnce(&mut MissingSegments) -> T) -> T {
        let result = event(self.partition.missing_segments_mut());
        self.gauges.set_gaps(self.gaps());
        result
    }

    /// Gives the reads outside this actor a guard for as long as gaps are withheld.
    pub(super) fn guard_gaps(&mut self, ctx: &Context<Self>) {
        let guard = || GapGuard(Arc::new(ctx.address().downgrade().recipient()));
        self.gap_guard = self.withholds_gaps().then(guard);
    }

    /// Whether a plan for offset `from` skips offsets that must be withheld.
    pub(super) fn stops_at_gap(&mut self, from: Offset, plan: &ReadPlan) -> bool {
        let Some(gap) = skipped(from, plan).filter(|_| self.withholds_gaps()) else {
            return false;
        };
        self.update_gaps(|gaps| gaps.handle_gap_reached(gap));
        true
    }

    /// Like [`Self::log_start_for`], but includes the offsets that may be lost. The metadata has
    /// the start of a log whose segments have been uploaded.
    pub(super) fn confirmed_start_for(&self, local_start: Offset) -> Offset {
        let start = self.log_start_for(local_start);
        if self.remote().is_some_and(|it| it.manifest.is_some()) {
            return start;
        }
        self.gaps().confirmed_start(start)
    }

    /// Whether reads of missing offsets must wait.
    fn withholds_gaps(&self) -> bool {
        self.gaps().is_pending()
    }

    /// Returns the offset at which a reader of the whole log starts.
    pub(super) fn earliest_for(&self, local_start: Offset) -> Offset {
        if self.withholds_gaps() && self.partition.check_leader(None).is_ok() {
            self.confirmed_start_for(local_start)
        } else {
            self.log_start_for(local_start)
        }
    }

    /// Whether a read of `offset` must wait, because another replica may have what this one lacks.
    pub(super) fn is_withheld(&self, offset: Offset) -> bool {
        if !self.withholds_gaps() {
            return false;
        }
        let local_start = self.reader.log_start_offset();
        let lost = self.confirmed_start_for(local_start)..self.log_start_for(local_start);
        lost.contains(&offset) || self.partition.missing_segments().contains(offset)
    }

    /// Records that a follower has fetched offsets which this log may have lost.
    pub(super) fn note_blocked(
        &mut self,
        follower: BrokerId,
        offset: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) {
        // Before the log's start, only an equal epoch shows that the follower has not diverged.
        let start = self.reader.log_start_offset();
        let is_usable = offset >= start || last_epoch == self.reader.epoch_for(start);
        let offset = if is_usable { offset } else { Offset::ZERO };
        let epoch = self.partition.leader_epoch();
        if self.update_gaps(|gaps| gaps.handle_blocked(follower, epoch, offset)) {
            self.wake_repairer();
        }
    }

    /// Ends the repairer's backoff if this replica leads with a log that needs it. A change of the
    /// leader or of the ISR may have made the check or the handover possible.
    pub(super) fn wake_repairer(&self) {
        if self.partition.check_leader(None).is_ok()
            && (self.gaps().is_pending() || self.reader.damages_count() > 0)
            && let Some(dir) = self.dirs.directory_of(&self.name)
        {
            dir.logs.note_damaged();
        }
    }

    /// Checkpoints the start offset after retention. After a crash, the deleted segments would
    /// otherwise look lost.
    pub(super) fn checkpoint_retention(&self) {
        let image = self.latest_image.load();
        let is_replicated = find(&image, &self.key).is_some_and(|(_, it)| it.replicas.len() > 1);
        if is_replicated && let Some(dir) = self.dirs.directory_of(&self.name) {
            let name = self.name.clone();
            milena_net::spawn(async move {
                // After a failure, the next periodic checkpoint writes it.
                let _ = dir.logs.checkpoint_log_start(&name).await;
            });
        }
    }
}
