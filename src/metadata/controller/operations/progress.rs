//! Notices the copies of a rebalance that do not get closer to their leaders, from the reported
//! sizes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ADVANCE_INTERVAL;
use crate::controller::{Controller, Planner};
use crate::waiting_moves::{SlowCopies, Wait};
use milena_wire::model::{BrokerId, TopicId};

/// A copy is slow if its lowest lag in one window is not below that of the previous window.
const WINDOW: Duration = Duration::from_secs(10);

/// The progress of each new replica that is outside the ISR.
#[derive(Debug, Default)]
pub(super) struct Copies(BTreeMap<((TopicId, i32), BrokerId), Progress>);

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// The time since the current window began.
    elapsed: Duration,
    /// The size of the copy at that time.
    bytes: u64,
    /// The fewest bytes by which it has been smaller than the leader's log, in this window.
    lag_min: u64,
    previous_lag_min: u64,
    /// The verdict on the previous window.
    wait: Option<Wait>,
}

impl Progress {
    fn begin(bytes: u64, previous_lag_min: u64, wait: Option<Wait>) -> Progress {
        Progress {
            elapsed: Duration::ZERO,
            bytes,
            lag_min: u64::MAX,
            previous_lag_min,
            wait,
        }
    }

    fn advance(mut self, broker: BrokerId, bytes: u64, lag: u64) -> Progress {
        self.elapsed += ADVANCE_INTERVAL;
        self.lag_min = self.lag_min.min(lag);
        if self.elapsed < WINDOW {
            return self;
        }
        let wait = if bytes == self.bytes {
            Wait::NoProgress(broker)
        } else {
            Wait::Outrun(broker)
        };
        let is_slow = self.lag_min >= self.previous_lag_min;
        Progress::begin(bytes, self.lag_min, is_slow.then_some(wait))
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
                let progress = before.get(&copy).copied();
                let progress = progress.unwrap_or(Progress::begin(bytes, lag, None));
                copies.insert(copy, progress.advance(broker, bytes, lag));
            }
        }
        self.controller.operations.copies.0 = copies;
    }
}

impl Controller {
    /// Returns the copies that have not come closer to their leaders for a while.
    pub fn slow_copies(&self) -> SlowCopies {
        let copies = self.operations.copies.0.iter();
        copies
            .filter_map(|((key, _), progress)| Some((*key, progress.wait?)))
            .collect()
    }
}
