//! Notices the copies of a rebalance that do not get closer to their leaders, from the reported
//! sizes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ADVANCE_INTERVAL;
use crate::controller::{Controller, Planner};
use crate::waiting_moves::{SlowCopies, Wait};
use milena_wire::model::{BrokerId, TopicId};

/// A copy is slow once its lag has had no new minimum for this long.
const SLOW_AFTER: Duration = Duration::from_secs(15);

/// The progress of each new replica that is outside the ISR.
#[derive(Debug, Default)]
pub(super) struct Copies(BTreeMap<((TopicId, i32), BrokerId), Progress>);

#[derive(Debug, Clone, Copy)]
struct Progress {
    bytes: u64,
    /// The time since `bytes` changed.
    unchanged_for: Duration,
    /// The fewest bytes by which it has been smaller than the leader's log.
    lag_min: u64,
    /// The time since `lag_min` fell.
    lagging_for: Duration,
}

impl Progress {
    fn after(before: Option<&Progress>, bytes: u64, lag: u64) -> Progress {
        let unchanged = before.filter(|before| before.bytes == bytes);
        let lagging = before.filter(|before| before.lag_min <= lag);
        Progress {
            bytes,
            unchanged_for: unchanged
                .map_or(Duration::ZERO, |it| it.unchanged_for + ADVANCE_INTERVAL),
            lag_min: lagging.map_or(lag, |it| it.lag_min),
            lagging_for: lagging.map_or(Duration::ZERO, |it| it.lagging_for + ADVANCE_INTERVAL),
        }
    }
}

impl Planner<'_, '_> {
    /// Compares the sizes with those of the previous step.
    pub(super) fn track_copies(&mut self) {
        let image = self.image();
        let loads = self.loads();
        let before = &self.controller.operations.copies.0;
        let mut copies = BTreeMap::new();
        for (key, planned) in &image.operations.started {
            let topic = image.topic_by_id(&key.0);
            let Some(partition) = topic.and_then(|topic| topic.partition(key.1)) else {
                continue;
            };
            let is_measured =
                |id: &BrokerId| loads.has_report(*id) && loads.has_report(partition.leader);
            for broker in planned
                .adding()
                .filter(|id| is_measured(id) && !partition.isr.contains(id))
            {
                let bytes = loads.replica_bytes(broker, *key).unwrap_or(0);
                let lag = loads.partition_bytes(*key, partition).saturating_sub(bytes);
                let copy = (*key, broker);
                copies.insert(copy, Progress::after(before.get(&copy), bytes, lag));
            }
        }
        self.controller.operations.copies.0 = copies;
    }
}

impl Controller {
    /// Returns the copies that have not come closer to their leaders for a while.
    pub fn slow_copies(&self) -> SlowCopies {
        let copies = self.operations.copies.0.iter();
        let slow = copies.filter(|(_, progress)| progress.lagging_for >= SLOW_AFTER);
        slow.map(|((key, broker), progress)| {
            let has_stopped = progress.unchanged_for >= SLOW_AFTER / 2;
            let wait = if has_stopped {
                Wait::NoProgress
            } else {
                Wait::Outrun
            };
            (*key, wait(*broker))
        })
        .collect()
    }
}
