//! How a group keeps up with a partition, judged as Burrow does: by the last offsets it committed.
//!
//! `broker::monitoring` notes what it finds committed now and then, and asks for a [`Verdict`]. Source: the rules of
//! Burrow's evaluator. Invariant: a group that was seen at the end of the partition a short time ago is not
//! told to have stopped.

use std::collections::VecDeque;

use milena_wire::model::{Offset, Timestamp};

/// So many commits are looked at together.
const COMMITS: usize = 10;
/// How long a group may commit nothing that has committed for a shorter time than this.
const SILENCE_MS_MIN: i64 = 100_000;

/// What is thought of a group and a partition. The numbers are Burrow's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It keeps up.
    Ok = 1,
    /// It commits and falls behind.
    Warning = 2,
    /// It has not committed for longer than it had committed before.
    Stop = 4,
    /// It commits the same offset again and again.
    Stall = 5,
    /// It went back, and has not come again to where it was.
    Rewind = 6,
}

#[derive(Debug, Clone, Copy)]
struct Commit {
    offset: Offset,
    at: Timestamp,
    /// How many records lay behind it then.
    lag: i64,
}

/// The last commits of a group for one partition.
#[derive(Debug, Clone, Default)]
pub struct LagWindow {
    commits: VecDeque<Commit>,
    /// When nothing lay behind the last of them.
    kept_up: Option<Timestamp>,
}

impl LagWindow {
    /// Notes that `offset` was committed `at` some time, as it is seen `now`, when the partition ends at
    /// `end`. One that was noted before is not noted again.
    pub fn note(&mut self, offset: Offset, at: Timestamp, end: Offset, now: Timestamp) {
        let lag = (end - offset).max(0);
        if lag == 0 {
            self.kept_up = Some(now);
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
        self.commits.push_back(Commit { offset, at, lag });
    }

    /// What is thought of it `now`, when the partition ends at `end`.
    pub fn verdict(&self, end: Offset, now: Timestamp) -> Verdict {
        let (Some(first), Some(last)) = (self.commits.front(), self.commits.back()) else {
            return Verdict::Ok;
        };
        if end <= last.offset {
            return Verdict::Ok;
        }
        let silence_max = (last.at.0.saturating_sub(first.at.0)).max(SILENCE_MS_MIN);
        let is_over = |since: Timestamp| now.0.saturating_sub(since.0) > silence_max;
        if is_over(last.at) && self.kept_up.is_none_or(is_over) {
            return Verdict::Stop;
        }
        if self.is_rewound() {
            return Verdict::Rewind;
        }
        let kept_up = self.commits.iter().any(|commit| commit.lag == 0);
        if kept_up || self.commits.len() < 2 {
            return Verdict::Ok;
        }
        if self
            .commits
            .iter()
            .all(|commit| commit.offset == first.offset)
        {
            return Verdict::Stall;
        }
        match self.pairs().any(|(before, after)| after.lag < before.lag) {
            true => Verdict::Ok,
            false => Verdict::Warning,
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (&Commit, &Commit)> {
        self.commits.iter().zip(self.commits.iter().skip(1))
    }

    /// Whether an offset lies before the one above it, and none since has reached that.
    fn is_rewound(&self) -> bool {
        let back = self
            .pairs()
            .position(|(before, after)| after.offset < before.offset);
        let Some(reached) = back.and_then(|at| self.commits.get(at)) else {
            return false;
        };
        let since = self.commits.iter().skip(back.map_or(0, |at| at + 1));
        !since
            .into_iter()
            .any(|commit| commit.offset >= reached.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after commits that come every ten seconds, each with where the partition ends then; asked
    /// for so many seconds after the last.
    fn verdict(commits: &[(i64, i64)], later: i64) -> Verdict {
        let mut window = LagWindow::default();
        let mut now = Timestamp(0);
        for (offset, end) in commits {
            now.0 += 10_000;
            // Looked at twice before the next one comes.
            for _ in 0..2 {
                window.note(Offset(*offset), now, Offset(*end), now);
            }
        }
        let end = commits.last().map_or(0, |(_, end)| *end);
        window.verdict(Offset(end), Timestamp(now.0 + later * 1_000))
    }

    /// Commits with the ends they met, how much later it is, and what is thought then.
    type Case<'a> = (&'a [(i64, i64)], i64, Verdict);

    #[test]
    fn groups_are_judged_by_what_they_commit() {
        let falls_behind = [(10, 20), (20, 40), (30, 60)];
        let table: [Case<'_>; 10] = [
            (&[], 0, Verdict::Ok),
            (&[(5, 9)], 5, Verdict::Ok),
            (&[(5, 9)], 101, Verdict::Stop),
            (&[(9, 9)], 9_999, Verdict::Ok),
            (&falls_behind, 5, Verdict::Warning),
            (&falls_behind, 101, Verdict::Stop),
            (&[(10, 20), (20, 40), (35, 50)], 5, Verdict::Ok),
            (&[(10, 20), (10, 30), (10, 40)], 5, Verdict::Stall),
            (&[(50, 90), (10, 95), (20, 99)], 5, Verdict::Rewind),
            (&[(50, 90), (10, 95), (60, 120)], 5, Verdict::Ok),
        ];
        for (commits, later, expected) in table {
            assert_eq!(
                verdict(commits, later),
                expected,
                "{commits:?} after {later} s"
            );
        }
    }

    #[test]
    fn who_kept_up_once_in_the_window_is_well() {
        assert_eq!(verdict(&[(10, 10), (11, 30), (12, 60)], 5), Verdict::Ok);
    }

    #[test]
    fn a_group_that_waits_at_the_end_has_not_stopped_when_a_record_comes() {
        let mut window = LagWindow::default();
        let hour = Timestamp(3_600_000);
        window.note(Offset(7), Timestamp(0), Offset(7), hour);
        let soon = Timestamp(hour.0 + 10_000);
        assert_eq!(window.verdict(Offset(8), soon), Verdict::Ok);
        let late = Timestamp(hour.0 + 101_000);
        assert_eq!(window.verdict(Offset(8), late), Verdict::Stop);
    }

    #[test]
    fn only_the_last_ten_commits_count() {
        let commits = (0..COMMITS as i64).map(|n| (10 + n, 100 + 10 * n));
        let commits: Vec<_> = [(5, 5)].into_iter().chain(commits).collect();
        assert_eq!(verdict(&commits, 5), Verdict::Warning);
    }
}
