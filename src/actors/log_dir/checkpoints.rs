//! The checkpoints of a log directory: what they should say, whether the files say it, and writing
//! them.
//!
//! Used by the rounds of `log_dir`, by moved log starts and at the end of a clean stop. Invariant:
//! one writing at a time, on a disk thread; what is written was true when it began.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::device::lock;
use super::open_logs::OpenLogs;
use milena_storage::{Checkpoints, StorageError};
use milena_wire::model::{Offset, TopicPartition};

impl OpenLogs {
    /// Brings the checkpoints up to date; blocks. `force` writes them even when nothing changed.
    ///
    /// # Errors
    /// When they cannot be written. Old checkpoints are safe, only slower to recover from.
    pub fn write_checkpoints(&self, force: bool) -> Result<(), StorageError> {
        self.device().fail_if_gone();
        let mut written = lock(&self.written);
        if !force && self.is_told_by(&written) {
            return Ok(());
        }
        let current = self.checkpoints();
        self.refuse_if_offline()?;
        let before = (!force).then_some(&*written);
        let device = self.device();
        current.write(before, device.disk().as_ref(), device.path())?;
        *written = current;
        Ok(())
    }

    /// A directory that has failed shows no logs any more: what it says then must not be written.
    /// Asked behind the look at the logs, because it fails before they are taken out.
    fn refuse_if_offline(&self) -> Result<(), StorageError> {
        match self.device().is_offline() {
            true => Err(self.device().poisoned()),
            false => Ok(()),
        }
    }

    /// Sees to it that log starts that were moved, and recovery points that were taken back, before this
    /// call last over any end of the broker.
    /// Who asks while the checkpoints are being written shares the next writing.
    ///
    /// # Errors
    /// As [`OpenLogs::write_checkpoints`].
    pub async fn keep_bounds(self: &Arc<Self>) -> Result<(), StorageError> {
        let own = self.bounds_moved.fetch_add(1, Ordering::AcqRel) + 1;
        let mut kept = self.bounds_kept.lock().await;
        if *kept >= own {
            return Ok(());
        }
        let upto = self.bounds_moved.load(Ordering::Acquire);
        write_checkpoints(Arc::clone(self), false).await?;
        *kept = upto;
        Ok(())
    }

    /// Whether the checkpoint files know this name: of a log that is gone, when it is not here.
    pub fn has_checkpoints_of(&self, partition: &TopicPartition) -> bool {
        let written = lock(&self.written);
        written.recovery_points.contains_key(partition)
            || written.log_starts.contains_key(partition)
            || written.high_watermarks.contains_key(partition)
            || written.cleaned.contains_key(partition)
    }

    /// What the checkpoints should say now. A log that has nothing says nothing.
    pub fn checkpoints(&self) -> Checkpoints {
        let open_logs = self.by_name();
        let mut checkpoints = lock(&self.carried).clone();
        checkpoints.cleaned = self.all_cleaned();
        for (name, log) in open_logs.iter() {
            let high_watermark = log.gauges.high_watermark();
            if log.reader.log_end_offset() == Offset::ZERO {
                continue;
            }
            checkpoints
                .recovery_points
                .insert(name.clone(), log.gauges.recovery_point());
            checkpoints
                .high_watermarks
                .insert(name.clone(), high_watermark);
            if log.reader.log_start_offset() > Offset::ZERO {
                checkpoints
                    .log_starts
                    .insert(name.clone(), log.reader.log_start_offset());
            }
        }
        checkpoints
    }

    /// Whether the files say already what the logs show: compared in passing, because with 100,000
    /// logs that lie still it is what a round costs.
    fn is_told_by(&self, files: &Checkpoints) -> bool {
        if *lock(&self.carried) != Checkpoints::default() || files.cleaned != self.all_cleaned() {
            return false;
        }
        let mut recovery_points = files.recovery_points.iter();
        let mut high_watermarks = files.high_watermarks.iter();
        let mut log_starts = files.log_starts.iter();
        for (name, log) in self.by_name().iter() {
            let high_watermark = log.gauges.high_watermark();
            let (start, end) = log.reader.bounds();
            let same = end == Offset::ZERO
                || (high_watermarks.next() == Some((name, &high_watermark))
                    && recovery_points.next() == Some((name, &log.gauges.recovery_point()))
                    && (start == Offset::ZERO || log_starts.next() == Some((name, &start))));
            if !same {
                return false;
            }
        }
        recovery_points.next().is_none()
            && high_watermarks.next().is_none()
            && log_starts.next().is_none()
    }

    /// A log will be here: the checkpoints say so before it does, so that a crash finds it where
    /// it starts. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`].
    pub fn expect_log(
        &self,
        partition: &TopicPartition,
        start: Offset,
        end: Offset,
        high_watermark: Offset,
    ) -> Result<(), StorageError> {
        {
            let mut carried = lock(&self.carried);
            let name = partition.clone();
            carried.recovery_points.insert(name.clone(), end);
            carried.log_starts.insert(name.clone(), start);
            carried.high_watermarks.insert(name, high_watermark);
        }
        self.write_checkpoints(false)
    }

    /// What an earlier run knew of this partition is true no more.
    pub fn disown(&self, partition: &TopicPartition) {
        let mut carried = lock(&self.carried);
        carried.recovery_points.remove(partition);
        carried.log_starts.remove(partition);
        carried.high_watermarks.remove(partition);
        carried.cleaned.remove(partition);
    }

    /// The log turned out to end before the recovery point that the checkpoint says.
    pub(crate) fn forget_recovery_point(&self, partition: &TopicPartition) {
        lock(&self.carried).recovery_points.remove(partition);
    }

    /// Brings the checkpoint of the cleaner up to date, and no other; blocks.
    ///
    /// # Errors
    /// When it cannot be written. With an old one the same is cleaned again.
    pub fn write_cleaner_checkpoint(&self) -> Result<(), StorageError> {
        let mut written = lock(&self.written);
        let current = Checkpoints {
            cleaned: self.all_cleaned(),
            ..written.clone()
        };
        self.refuse_if_offline()?;
        let device = self.device();
        current.write(Some(&written), device.disk().as_ref(), device.path())?;
        *written = current;
        Ok(())
    }

    /// What the checkpoint of the cleaner should say: of open logs, and of those that may
    /// still be opened.
    fn all_cleaned(&self) -> BTreeMap<TopicPartition, Offset> {
        let mut all = lock(&self.carried).cleaned.clone();
        let cleaned = lock(&self.cleaned);
        all.extend(cleaned.iter().map(|(name, upto)| (name.clone(), *upto)));
        all
    }
}

/// Brings the checkpoints of a directory up to date on one of its disk threads.
///
/// # Errors
/// As [`OpenLogs::write_checkpoints`].
pub async fn write_checkpoints(logs: Arc<OpenLogs>, force: bool) -> Result<(), StorageError> {
    let device = Arc::clone(logs.device());
    device.run(move || logs.write_checkpoints(force)).await
}

#[cfg(test)]
#[path = "checkpoints_tests.rs"]
mod tests;
