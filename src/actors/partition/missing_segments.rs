//! Keeps a replica that may have lost segments from spreading that loss.
//!
//! Invariants: followers receive only a confirmed log start offset. No read skips offsets that
//! the repairer has not compared with the other replicas.

use std::sync::Arc;

use super::PartitionActor;
use super::lookup::find;
use crate::log::gauges::PartitionGauges;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

impl PartitionActor {
    /// Like [`Self::log_start_for`], but includes the offsets that may be lost. The metadata has
    /// the start of a log whose segments have been uploaded.
    pub(super) fn confirmed_start_for(&self, local_start: Offset) -> Offset {
        let start = self.log_start_for(local_start);
        if self.remote().is_some_and(|it| it.manifest.is_some()) {
            return start;
        }
        self.gauges.gaps().confirmed_start(start)
    }

    /// Whether reads of missing offsets must wait.
    fn withholds_gaps(&self) -> bool {
        self.gauges.gaps().is_pending()
    }

    /// Returns the gauges with which a plan must be checked, if gaps are withheld.
    pub(super) fn gap_guard(&self) -> Option<Arc<PartitionGauges>> {
        self.withholds_gaps().then(|| Arc::clone(&self.gauges))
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
        lost.contains(&offset) || self.gauges.gaps().contains(offset)
    }

    /// Records that a follower has fetched offsets which this log may have lost.
    pub(super) fn note_blocked(
        &self,
        follower: BrokerId,
        offset: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) {
        // Before the log's start, only an equal epoch shows that the follower has not diverged.
        let start = self.reader.log_start_offset();
        let is_usable = offset >= start || last_epoch == self.reader.epoch_for(start);
        let offset = if is_usable { offset } else { Offset::ZERO };
        let epoch = self.partition.leader_epoch();
        if self.gauges.gaps().note_blocked(follower, (epoch, offset)) {
            self.wake_repairer();
        }
    }

    /// Ends the repairer's backoff if this replica leads with a log that needs it. A change of the
    /// leader or of the ISR may have made the check or the handover possible.
    pub(super) fn wake_repairer(&self) {
        if self.partition.check_leader(None).is_ok()
            && (self.gauges.gaps().is_pending() || self.reader.damages_count() > 0)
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
