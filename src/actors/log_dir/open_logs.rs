//! The logs that are open in a log directory, the copies that are being made in it, and what is
//! known of logs that are not open yet.
//!
//! Logs come when they are opened or moved here, and go when they are deleted or move away;
//! checkpoints, rounds, the cleaner and the scrubber look here for what there is. Invariant: nothing
//! waits while the list is locked; what is asked of a log then is what it shows of itself.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use actix::prelude::*;
use tokio::sync::Notify;

use super::device::{Device, lock};
use super::suspects::Suspects;
use crate::log::LogActor;
use crate::partition::gauges::PartitionGauges;
use milena_storage::scrub::{DamagedRanges, read_damaged_ranges};
use milena_storage::{Checkpoints, LogConfig, LogReader};
use milena_wire::model::{Offset, TopicPartition};

/// An open log of the directory.
#[derive(Clone)]
pub struct OpenLog {
    /// Shows its offsets.
    pub reader: LogReader,
    /// Shows its high watermark.
    pub gauges: Arc<PartitionGauges>,
    /// Its actor.
    pub actor: Addr<LogActor>,
    /// Its settings.
    pub config: Arc<LogConfig>,
}

/// See the module.
pub struct OpenLogs {
    device: Arc<Device>,
    by_name: Mutex<BTreeMap<TopicPartition, OpenLog>>,
    /// Logs that are being moved here.
    future: Mutex<BTreeMap<TopicPartition, LogReader>>,
    /// Up to where the open logs were cleaned.
    pub(super) cleaned: Mutex<BTreeMap<TopicPartition, Offset>>,
    suspects: Arc<Suspects>,
    /// What is known to be damaged has changed.
    damaged: Notify,
    /// What an earlier run knew to be damaged in logs that are not open.
    expected_damages: Mutex<DamagedRanges>,
    /// What the checkpoints said at the start of logs that are not open: not opened yet, failed
    /// to open, or of topics the metadata does not know.
    pub(super) carried: Mutex<Checkpoints>,
    /// What the checkpoint files say. Locked while they are written, by disk threads only.
    pub(super) written: Mutex<Checkpoints>,
    /// How often it was asked that moved log starts are written down, and how many of these were.
    pub(super) bounds_moved: AtomicU64,
    pub(super) bounds_kept: tokio::sync::Mutex<u64>,
}

impl OpenLogs {
    /// No log yet, and what the last broker's checkpoints say.
    pub(super) fn new(device: Arc<Device>, checkpoints: &Checkpoints) -> OpenLogs {
        OpenLogs {
            by_name: Mutex::default(),
            future: Mutex::default(),
            cleaned: Mutex::default(),
            suspects: Arc::default(),
            damaged: Notify::new(),
            expected_damages: Mutex::new(expected_damages(&device)),
            carried: Mutex::new(checkpoints.clone()),
            written: Mutex::new(checkpoints.clone()),
            bounds_moved: AtomicU64::new(0),
            bounds_kept: tokio::sync::Mutex::default(),
            device,
        }
    }

    /// What they lie on.
    pub fn device(&self) -> &Arc<Device> {
        &self.device
    }

    /// Every open log.
    pub fn list(&self) -> Vec<(TopicPartition, OpenLog)> {
        self.by_name()
            .iter()
            .map(|(name, log)| (name.clone(), log.clone()))
            .collect()
    }

    /// How many logs are open here.
    pub fn count(&self) -> usize {
        self.by_name().len()
    }

    /// The open log of a partition.
    pub fn open_log(&self, partition: &TopicPartition) -> Option<OpenLog> {
        self.by_name().get(partition).cloned()
    }

    /// Reads the log of a partition, if that is open here.
    pub fn reader_of(&self, partition: &TopicPartition) -> Option<LogReader> {
        let open_logs = self.by_name();
        open_logs.get(partition).map(|log| log.reader.clone())
    }

    /// Looks at the logs behind `partition`, in order and at most so many, until one gives
    /// something.
    pub fn look_behind<T>(
        &self,
        partition: Option<&TopicPartition>,
        at_most: usize,
        mut look: impl FnMut(&LogReader) -> Option<T>,
    ) -> Looked<T> {
        let open_logs = self.by_name();
        let from = partition.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last: Option<&TopicPartition> = None;
        for (name, log) in open_logs
            .range::<TopicPartition, _>((from, Bound::Unbounded))
            .take(at_most)
        {
            if let Some(found) = look(&log.reader) {
                return Looked {
                    last: last.cloned(),
                    found: Some((name.clone(), found)),
                };
            }
            last = Some(name);
        }
        Looked {
            last: last.cloned(),
            found: None,
        }
    }

    /// Logs that are to be compacted and have something in them.
    pub fn compacted(&self) -> Vec<(TopicPartition, OpenLog)> {
        let open_logs = self.by_name();
        let compacted = open_logs.iter().filter(|(_, log)| {
            log.config.compacts && log.reader.log_end_offset() > log.reader.log_start_offset()
        });
        let compacted = compacted.map(|(name, log)| (name.clone(), log.clone()));
        compacted.collect()
    }

    /// A log is open here from now on.
    pub fn move_in(&self, partition: TopicPartition, log: OpenLog) {
        let cleaned = lock(&self.carried).cleaned.get(&partition).copied();
        // Of a log that has lost records, and would soon be that long again.
        let cleaned = cleaned.filter(|upto| *upto <= log.reader.log_end_offset());
        self.set_cleaned(&partition, cleaned);
        let expected = lock(&self.expected_damages).remove(&partition);
        if let Some(ranges) = expected {
            log.reader.expect_damages(&ranges);
        }
        if log.reader.damages_count() > 0 {
            self.note_damaged();
        }
        self.by_name().insert(partition.clone(), log);
        self.disown(&partition);
    }

    /// A log is deleted or moves away.
    pub fn move_out(&self, partition: &TopicPartition) {
        self.by_name().remove(partition);
        self.set_cleaned(partition, None);
    }

    /// Forgets the open logs, since the directory has failed; how many there were.
    pub fn vacate(&self) -> usize {
        lock(&self.future).clear();
        let mut open_logs = self.by_name();
        let count = open_logs.len();
        open_logs.clear();
        count
    }

    /// Notes the settings of an open log; whether they are new to it.
    pub fn reconfigure(&self, partition: &TopicPartition, config: &Arc<LogConfig>) -> bool {
        let mut open_logs = self.by_name();
        let log = open_logs.get_mut(partition);
        let log = log.filter(|log| log.config != *config);
        log.map(|log| log.config = Arc::clone(config)).is_some()
    }

    /// A log is being copied here.
    pub fn begin_future(&self, partition: TopicPartition, copy: LogReader) {
        lock(&self.future).insert(partition, copy);
    }

    /// No log of this partition is being copied here any more.
    pub fn end_future(&self, partition: &TopicPartition) {
        lock(&self.future).remove(partition);
    }

    /// The logs that are being copied here.
    pub fn list_future(&self) -> Vec<(TopicPartition, LogReader)> {
        let future = lock(&self.future);
        future
            .iter()
            .map(|(n, log)| (n.clone(), log.clone()))
            .collect()
    }

    /// Up to where a log was cleaned, if it ever was.
    pub fn cleaned(&self, partition: &TopicPartition) -> Option<Offset> {
        lock(&self.cleaned).get(partition).copied()
    }

    /// A log was cleaned up to here; a log that moves in brings what it had where it was.
    pub fn set_cleaned(&self, partition: &TopicPartition, upto: Option<Offset>) {
        let mut cleaned = lock(&self.cleaned);
        match upto {
            Some(upto) => cleaned.insert(partition.clone(), upto),
            None => cleaned.remove(partition),
        };
    }

    /// A log ends here now: what it gets from here on was not cleaned, whatever was there before.
    pub fn note_cut(&self, partition: &TopicPartition, end: Offset) {
        if let Some(upto) = lock(&self.cleaned).get_mut(partition) {
            *upto = end.min(*upto);
        }
    }

    /// Notes up to where a log was cleaned, if that very log is still open here; says whether it
    /// is.
    pub fn note_cleaned(
        &self,
        partition: &TopicPartition,
        actor: &Addr<LogActor>,
        upto: Offset,
    ) -> bool {
        let open_logs = self.by_name();
        let Some(log) = open_logs.get(partition).filter(|log| log.actor == *actor) else {
            return false;
        };
        // It may have been cut back since.
        self.set_cleaned(partition, Some(upto.min(log.reader.log_end_offset())));
        true
    }

    /// How many logs have something that is not known to be on the disk.
    pub fn unflushed_logs(&self) -> usize {
        let behind = |log: &&OpenLog| log.gauges.recovery_point() < log.reader.log_end_offset();
        self.by_name().values().filter(behind).count()
    }

    /// Logs that were closed are on the disk up to their ends.
    pub fn note_flushed(&self, closed: &[TopicPartition]) {
        let open_logs = self.by_name();
        for log in closed.iter().filter_map(|name| open_logs.get(name)) {
            log.gauges.set_recovery_point(log.reader.log_end_offset());
        }
    }

    /// Segments that must be looked at soon.
    pub fn suspects(&self) -> &Arc<Suspects> {
        &self.suspects
    }

    /// What the last broker knew to be damaged, of logs that are not opened yet.
    pub fn expected_damages(&self) -> DamagedRanges {
        lock(&self.expected_damages).clone()
    }

    /// Returns when other ranges are known to be damaged than before.
    pub(crate) async fn damaged(&self) {
        self.damaged.notified().await;
    }

    pub(super) fn note_damaged(&self) {
        self.damaged.notify_one();
    }

    /// What is known to be damaged.
    pub fn known_damages(&self) -> DamagedRanges {
        let mut known = self.expected_damages();
        for (name, log) in self.by_name().iter() {
            if log.reader.damages_count() > 0 {
                known.insert(name.clone(), log.reader.damages());
            }
        }
        known
    }

    pub(super) fn by_name(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, OpenLog>> {
        lock(&self.by_name)
    }
}

/// What looking at logs came to.
pub struct Looked<T> {
    /// The last one that gave nothing.
    pub last: Option<TopicPartition>,
    /// The one that gave something, and what.
    pub found: Option<(TopicPartition, T)>,
}

fn expected_damages(device: &Device) -> DamagedRanges {
    let known = read_damaged_ranges(device.disk().as_ref(), device.path());
    known.unwrap_or_else(|error| {
        log::warn!("{error}; what is damaged must be found anew");
        DamagedRanges::new()
    })
}
