//! Decides which log is cleaned next (Kafka's `LogCleanerManager`).
//!
//! Invariants: a log is assigned to at most one thread; a log that fails is retried with
//! exponential backoff, and counts as uncleanable until it succeeds or is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_wire::model::{Moment, TopicPartition};

/// The maximum backoff of a failing log.
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// The minimum backoff, so that a failing log is not retried in a busy loop.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// The result of scanning one log.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Dirt {
    /// The share of the log that is dirty and cleanable now.
    pub(super) ratio: f64,
    /// Whether the ratio or the compaction lag calls for a cleaning.
    pub(super) is_due: bool,
}

/// The backoff state of a log.
#[derive(Debug, Clone, Copy)]
struct Pause {
    /// The number of consecutive failures. Zero if there was merely nothing to clean.
    failures: u32,
    until: Moment,
    bytes: u64,
}

/// The logs that are being cleaned, and those that are backing off.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    in_progress: BTreeSet<TopicPartition>,
    pauses: BTreeMap<TopicPartition, Pause>,
}

impl Schedule {
    /// Whether a log is neither being cleaned nor backing off.
    pub(super) fn may_scan(&self, log: &TopicPartition, now: Moment) -> bool {
        let pause = self.pauses.get(log);
        !self.in_progress.contains(log) && pause.is_none_or(|pause| pause.until <= now)
    }

    /// Selects up to `free` due logs, the dirtiest first, and marks them as in progress.
    pub(super) fn choose<T>(
        &mut self,
        mut found: Vec<(TopicPartition, Dirt, T)>,
        free: usize,
    ) -> Vec<(TopicPartition, T)> {
        found.retain(|(name, dirt, _)| dirt.is_due && !self.in_progress.contains(name));
        found.sort_by(|(_, one, _), (_, other, _)| other.ratio.total_cmp(&one.ratio));
        found.truncate(free);
        for (name, _, _) in &found {
            self.in_progress.insert(name.clone());
        }
        found
            .into_iter()
            .map(|(name, _, log)| (name, log))
            .collect()
    }

    /// Records a successful cleaning.
    pub(super) fn done(&mut self, log: &TopicPartition) {
        self.in_progress.remove(log);
        self.pauses.remove(log);
    }

    /// Records a cleaning that was interrupted through no fault of the log.
    pub(super) fn interrupted(&mut self, log: &TopicPartition) {
        self.in_progress.remove(log);
    }

    /// Backs off a log whose cleaning made no progress.
    pub(super) fn back_off(&mut self, log: &TopicPartition, now: Moment, backoff: Duration) {
        self.in_progress.remove(log);
        let pause = Pause {
            failures: 0,
            until: now + backoff.max(RETRY_MIN),
            bytes: 0,
        };
        self.pauses.insert(log.clone(), pause);
    }

    /// Records a failed scan or cleaning, and returns the backoff.
    pub(super) fn failed(
        &mut self,
        log: &TopicPartition,
        bytes: u64,
        now: Moment,
        backoff: Duration,
    ) -> Duration {
        self.in_progress.remove(log);
        let before = self.pauses.get(log).map_or(0, |pause| pause.failures);
        let doubled = 2u32.saturating_pow(before.min(16));
        let wait = backoff.max(RETRY_MIN).saturating_mul(doubled);
        let wait = wait.min(RETRY_MAX.max(backoff));
        let pause = Pause {
            failures: before.saturating_add(1),
            until: now + wait,
            bytes,
        };
        self.pauses.insert(log.clone(), pause);
        wait
    }

    /// Whether the last scan or cleaning of a log has failed.
    pub(super) fn is_failing(&self, log: &TopicPartition) -> bool {
        self.pauses.get(log).is_some_and(|pause| pause.failures > 0)
    }

    /// The number of logs that are being cleaned.
    pub(super) fn busy(&self) -> usize {
        self.in_progress.len()
    }

    /// Whether any log has a backoff entry.
    pub(super) fn has_pauses(&self) -> bool {
        !self.pauses.is_empty()
    }

    /// Drops the backoff entries of logs that no longer exist.
    pub(super) fn forget_unless(&mut self, lives: impl Fn(&TopicPartition) -> bool) {
        self.pauses.retain(|name, _| lives(name));
    }

    /// Returns the number of failing logs and their cleanable bytes.
    pub(super) fn uncleanable(&self) -> (usize, u64) {
        self.pauses
            .values()
            .filter(|pause| pause.failures > 0)
            .fold((0, 0), |(count, bytes), pause| {
                (count + 1, bytes.saturating_add(pause.bytes))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(number: i32) -> TopicPartition {
        TopicPartition::new("t", number)
    }

    fn dirt(ratio: f64) -> Dirt {
        Dirt {
            ratio,
            is_due: ratio > 0.5,
        }
    }

    fn chosen(schedule: &mut Schedule, found: &[(i32, Dirt)], free: usize) -> Vec<i32> {
        let found = found.iter().map(|(number, dirt)| (log(*number), *dirt, ()));
        let chosen = schedule.choose(found.collect(), free);
        chosen
            .into_iter()
            .map(|(name, ())| name.partition)
            .collect()
    }

    #[test]
    fn the_dirtiest_logs_go_first_and_clean_ones_not_at_all() {
        let mut schedule = Schedule::default();
        let found = [
            (0, dirt(0.5)),
            (1, dirt(0.6)),
            (2, dirt(0.9)),
            (3, dirt(0.7)),
        ];
        assert_eq!(chosen(&mut schedule, &found, 2), [2, 3]);
        assert_eq!(schedule.busy(), 2);
        // A log is never assigned twice.
        assert!(!schedule.may_scan(&log(2), Moment(0)));
        assert_eq!(chosen(&mut schedule, &found, 2), [1]);
        schedule.done(&log(2));
        assert_eq!(chosen(&mut schedule, &found, 9), [2]);
    }

    #[test]
    fn a_log_that_is_due_goes_whatever_its_ratio() {
        let overdue = Dirt {
            is_due: true,
            ..dirt(0.1)
        };
        let mut schedule = Schedule::default();
        let found = [(0, dirt(0.2)), (1, overdue)];
        assert_eq!(chosen(&mut schedule, &found, 9), [1]);
    }

    #[test]
    fn a_log_that_fails_is_tried_again_later_each_time_and_counted_until_it_succeeds() {
        let mut schedule = Schedule::default();
        let backoff = Duration::from_secs(15);
        assert_eq!(chosen(&mut schedule, &[(0, dirt(0.9))], 1), [0]);
        let mut now = Moment(0);
        for seconds in [15, 30, 60, 120, 240, 480, 960, 1800, 1800] {
            let wait = schedule.failed(&log(0), 100, now, backoff);
            assert_eq!(wait, Duration::from_secs(seconds));
            assert!(!schedule.may_scan(&log(0), now));
            now = now + wait;
            assert!(schedule.may_scan(&log(0), now));
        }
        assert_eq!(schedule.uncleanable(), (1, 100));
        schedule.done(&log(0));
        assert_eq!(schedule.uncleanable(), (0, 0));
        schedule.failed(&log(1), 7, now, Duration::ZERO);
        schedule.forget_unless(|_| false);
        assert_eq!(schedule.uncleanable(), (0, 0));
    }
}
