//! Decides whether the total lag of a group grows. The tracker records one sample per measurement.
//!
//! Burrow's rule needs a lag that never decreases between commits. It misses a consumer that reads
//! its partitions in turns, and slow growth: a sampled commit is up to one commit interval old, so
//! the lag dips whenever a sample sees a fresher commit than the one before.
//!
//! Invariant: at most [`SAMPLES_MAX`] samples are kept.

use std::collections::VecDeque;

/// The number of consecutive increases that show growth. A single dip hides them for as many
/// samples, so growth is also remembered for that long.
const STREAK: usize = 10;
/// The lengths of the three consecutive periods whose ranges are compared. A longer period shows
/// slower growth among larger fluctuations.
const PERIODS: [usize; 4] = [5, 10, 20, 40];
const SAMPLES_MAX: usize = 3 * PERIODS[PERIODS.len() - 1];

/// Sums over the partitions of a group.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    /// The unread records that the previous measurement had already seen.
    pub(super) overdue: i64,
    pub(super) offsets: i64,
}

/// The recent totals of a group.
#[derive(Default)]
pub(super) struct Trend {
    /// Oldest first.
    samples: VecDeque<Totals>,
    /// The number of samples for which earlier growth still counts.
    remembered: usize,
}

impl Trend {
    /// Records the totals, and returns whether the lag keeps growing although the group commits.
    pub(super) fn falls_behind(&mut self, totals: Totals) -> bool {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(totals);
        let samples = &*self.samples.make_contiguous();
        let last = |count: usize| samples.get(samples.len().checked_sub(count)?..);
        let has_streak =
            last(STREAK).is_some_and(|it| it.is_sorted_by(|one, next| one.overdue < next.overdue));
        let grows = has_streak || PERIODS.iter().any(|it| last(3 * it).is_some_and(rises));
        self.remembered = if totals.overdue == 0 {
            0
        } else if grows {
            STREAK
        } else {
            self.remembered.saturating_sub(1)
        };
        let commits = |it: &[Totals]| it.windows(2).any(|it| it[0].offsets < it[1].offsets);
        self.remembered > 0 && last(STREAK).is_some_and(commits)
    }
}

/// Whether the lowest and the highest lag rise from each third of the samples to the next, and the
/// last third lies entirely above the first.
fn rises(samples: &[Totals]) -> bool {
    let length = samples.len() / 3;
    let [first, second, last] = [0, 1, 2].map(|index| {
        let third = samples.iter().skip(index * length).take(length);
        third.fold((i64::MAX, i64::MIN), |(low, high), it| {
            (low.min(it.overdue), high.max(it.overdue))
        })
    });
    let is_below = |one: (i64, i64), next: (i64, i64)| one.0 < next.0 && one.1 < next.1;
    is_below(first, second) && is_below(second, last) && first.1 < last.0
}
