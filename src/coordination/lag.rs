//! Evaluates consumer lag from a group's recent offset commits, following the rules of Burrow's
//! evaluator.
//!
//! `monitoring` periodically samples the committed offsets and requests a [`LagStatus`].
//! Invariants: a group that was recently at the end of the partition is not reported as stopped,
//! and records that arrived after a commit never count as the lag of that commit.

use std::collections::VecDeque;

use milena_wire::model::share::StateSummary;
use milena_wire::model::{Offset, Timestamp};

/// The number of commits in the evaluation window.
pub const COMMITS: usize = 10;
/// A group counts as stopped only after it has not committed for at least this long.
const SILENCE_MS_MIN: i64 = 100_000;

/// The lag status of a group on one partition. The numeric values are Burrow's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LagStatus {
    /// The group keeps up.
    Ok = 1,
    /// The group commits, but its lag does not shrink.
    Warning = 2,
    /// The time since the last commit exceeds the time that the window spans.
    Stop = 4,
    /// The group keeps committing the same offset although it lags.
    Stall = 5,
    /// The committed offset moved backwards and has not reached its earlier value again.
    Rewind = 6,
}

/// A sampled offset commit.
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    pub offset: Offset,
    /// The commit time.
    pub at: Timestamp,
    /// The time of the first sample that contained the commit.
    pub observed_at: Timestamp,
    /// The distance to the end offset of the preceding sample; `None` if there was none.
    pub lag: Option<i64>,
}

/// The most recent commits of a group for one partition.
#[derive(Debug, Clone, Default)]
pub struct LagWindow {
    commits: VecDeque<Commit>,
    /// The last time the lag was zero.
    kept_up: Option<Timestamp>,
    /// The end offset of the latest sample.
    last_end: Option<Offset>,
}

impl LagWindow {
    /// Records a sample taken at `now`: `offset` was committed at time `at`, and the partition ends
    /// at `end`. A commit that is sampled repeatedly enters the window once.
    pub fn record(&mut self, offset: Offset, at: Timestamp, end: Offset, now: Timestamp) {
        let end_before = self.last_end.replace(end);
        let mut lag = end_before.map(|end| (end - offset).max(0));
        if offset >= end {
            self.kept_up = Some(now);
            lag = Some(0);
        }
        if self
            .commits
            .back()
            .is_some_and(|last| (last.offset, last.at) == (offset, at))
        {
            return;
        }
        if self.commits.len() == COMMITS {
            self.commits.pop_front();
        }
        self.commits.push_back(Commit {
            offset,
            at,
            observed_at: now,
            lag,
        });
    }

    /// Records a sample of a group without commit times. Each new offset counts as a commit at the
    /// time of its first sample.
    pub fn record_progress(&mut self, offset: Offset, end: Offset, now: Timestamp) {
        let unchanged = self.commits.back().filter(|last| last.offset == offset);
        self.record(offset, unchanged.map_or(now, |last| last.at), end, now);
    }

    /// Returns the commits in the window, oldest first.
    pub fn commits(&self) -> &VecDeque<Commit> {
        &self.commits
    }

    /// Evaluates the window at `now`, given the partition's end offset.
    pub fn status(&self, end: Offset, now: Timestamp) -> LagStatus {
        let (Some(first), Some(last)) = (self.commits.front(), self.commits.back()) else {
            return LagStatus::Ok;
        };
        if end <= last.offset {
            return LagStatus::Ok;
        }
        let silence_max = (last.at.0.saturating_sub(first.at.0)).max(SILENCE_MS_MIN);
        let is_over = |since: Timestamp| now.0.saturating_sub(since.0) > silence_max;
        if is_over(last.at) && self.kept_up.is_none_or(is_over) {
            return LagStatus::Stop;
        }
        if self.is_rewound() {
            return LagStatus::Rewind;
        }
        let kept_up = self.commits.iter().any(|commit| commit.lag == Some(0));
        if kept_up || self.commits.len() < 2 {
            return LagStatus::Ok;
        }
        if self
            .commits
            .iter()
            .all(|commit| commit.offset == first.offset)
        {
            return LagStatus::Stall;
        }
        let lags = self.commits.iter().filter_map(|commit| commit.lag);
        if lags.clone().count() >= 2 && lags.is_sorted() {
            LagStatus::Warning
        } else {
            LagStatus::Ok
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (&Commit, &Commit)> {
        self.commits.iter().zip(self.commits.iter().skip(1))
    }

    /// Whether the committed offset decreased, and no later commit has reached the earlier offset.
    fn is_rewound(&self) -> bool {
        let back = self
            .pairs()
            .position(|(before, after)| after.offset < before.offset);
        let Some(reached) = back.and_then(|at| self.commits.get(at)) else {
            return false;
        };
        !self
            .commits
            .iter()
            .skip(back.map_or(0, |at| at + 1))
            .any(|commit| commit.offset >= reached.offset)
    }
}

/// Returns a share group's start offset plus the number of finished records after it, or `None` if
/// the group has no start offset yet.
pub fn share_progress(state: &StateSummary) -> Option<Offset> {
    // The count is -1 until the leader's first write after an offset reset (KAFKA-20034).
    let complete = i64::from(state.delivery_complete_count.max(0));
    Some(Offset(state.start_offset?.0.saturating_add(complete)))
}

/// Returns the number of records up to `end` that a share group has not finished (KIP-1226). As in
/// Kafka, it is negative if the start offset is beyond `end`, which clients treat as unknown.
pub fn share_lag(state: &StateSummary, end: Offset) -> Option<i64> {
    Some(end.0.saturating_sub(share_progress(state)?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Evaluates `(offset, end offset)` commits that are ten seconds apart, `later` seconds after
    /// the last one.
    fn status(commits: &[(i64, i64)], later: i64) -> LagStatus {
        let mut window = LagWindow::default();
        let mut now = Timestamp(0);
        for (offset, end) in commits {
            now.0 += 10_000;
            window.last_end = Some(Offset(*end));
            // Each commit is sampled twice.
            for _ in 0..2 {
                window.record(Offset(*offset), now, Offset(*end), now);
            }
        }
        let end = commits.last().map_or(0, |(_, end)| *end);
        window.status(Offset(end), Timestamp(now.0 + later * 1_000))
    }

    /// Commits with their end offsets, seconds until the evaluation, and the expected status.
    type Case<'a> = (&'a [(i64, i64)], i64, LagStatus);

    #[test]
    fn status_follows_the_commit_history() {
        let falls_behind = [(10, 20), (20, 40), (30, 60)];
        let table: [Case<'_>; 10] = [
            (&[], 0, LagStatus::Ok),
            (&[(5, 9)], 5, LagStatus::Ok),
            (&[(5, 9)], 101, LagStatus::Stop),
            (&[(9, 9)], 9_999, LagStatus::Ok),
            (&falls_behind, 5, LagStatus::Warning),
            (&falls_behind, 101, LagStatus::Stop),
            (&[(10, 20), (20, 40), (35, 50)], 5, LagStatus::Ok),
            (&[(10, 20), (10, 30), (10, 40)], 5, LagStatus::Stall),
            (&[(50, 90), (10, 95), (20, 99)], 5, LagStatus::Rewind),
            (&[(50, 90), (10, 95), (60, 120)], 5, LagStatus::Ok),
        ];
        for (commits, later, expected) in table {
            assert_eq!(
                status(commits, later),
                expected,
                "{commits:?} after {later} s"
            );
        }
    }

    /// Returns the status after each sample, ten seconds apart, of a group that commits every
    /// `period` seconds. Both functions map a time in seconds to an offset.
    fn sampled(period: i64, end: fn(i64) -> i64, position: fn(i64) -> i64) -> Vec<LagStatus> {
        let mut window = LagWindow::default();
        let sample = |second: i64| {
            let committed = second / period * period;
            let now = Timestamp(second * 1_000);
            let at = Timestamp(committed * 1_000);
            window.record(Offset(position(committed)), at, Offset(end(second)), now);
            window.status(Offset(end(second)), now)
        };
        (63..600).step_by(10).map(sample).collect()
    }

    #[test]
    fn a_group_that_keeps_up_with_a_busy_topic_is_always_ok() {
        let steady: fn(i64) -> i64 = |second| 1_000 * second;
        let growing: fn(i64) -> i64 = |second| second * second;
        for period in [1, 5, 7, 30, 60] {
            for end in [steady, growing] {
                let statuses = sampled(period, end, end);
                assert!(
                    statuses.iter().all(|status| *status == LagStatus::Ok),
                    "every {period} s: {statuses:?}"
                );
            }
        }
    }

    #[test]
    fn slow_and_stuck_groups_on_a_busy_topic_are_reported() {
        let slow = sampled(5, |second| 1_000 * second, |second| 800 * second);
        assert_eq!(slow[2..], vec![LagStatus::Warning; slow.len() - 2]);
        let stuck = sampled(5, |second| 1_000 * second, |second| 1_000 * second.min(200));
        assert_eq!(stuck.last(), Some(&LagStatus::Stall));
    }

    #[test]
    fn zero_lag_anywhere_in_the_window_is_ok() {
        assert_eq!(status(&[(10, 10), (11, 30), (12, 60)], 5), LagStatus::Ok);
    }

    #[test]
    fn idle_group_at_the_log_end_is_not_stopped_when_a_record_arrives() {
        let mut window = LagWindow::default();
        let hour = Timestamp(3_600_000);
        window.record(Offset(7), Timestamp(0), Offset(7), hour);
        let soon = Timestamp(hour.0 + 10_000);
        assert_eq!(window.status(Offset(8), soon), LagStatus::Ok);
        let late = Timestamp(hour.0 + 101_000);
        assert_eq!(window.status(Offset(8), late), LagStatus::Stop);
    }

    #[test]
    fn a_share_group_that_lags_without_progress_is_stopped() {
        let mut window = LagWindow::default();
        let mut status = |offset, second: i64| {
            let now = Timestamp(second * 1_000);
            window.record_progress(Offset(offset), Offset(9), now);
            window.status(Offset(9), now)
        };
        assert_eq!(status(5, 0), LagStatus::Ok);
        assert_eq!(status(5, 100), LagStatus::Ok);
        assert_eq!(status(5, 101), LagStatus::Stop);
        assert_eq!(status(6, 102), LagStatus::Ok);
    }

    #[test]
    fn only_the_last_ten_commits_count() {
        let commits = (0..COMMITS as i64).map(|n| (10 + n, 100 + 10 * n));
        let commits: Vec<_> = [(5, 5)].into_iter().chain(commits).collect();
        assert_eq!(status(&commits, 5), LagStatus::Warning);
    }
}
