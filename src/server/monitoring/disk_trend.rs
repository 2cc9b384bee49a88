//! Estimates when a log directory will be full, and finds the topics that fill it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_metadata::health::Forecast;
use milena_wire::model::{DirectoryId, Moment};

/// The usage from which there is a forecast.
const USED_PERCENT_MIN: u64 = 70;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The period of the current rate.
const RECENT: Duration = Duration::from_secs(60);
/// Growth is steady if two such periods show it. Each includes retention checks.
const PERIOD: Duration = Duration::from_secs(600);
/// Steady growth is a problem if it fills the disk within this time.
const WARNING_SECONDS: u64 = 6 * 3600;
const TOPICS_MAX: usize = 3;

pub(crate) type DiskTrends = Mutex<BTreeMap<DirectoryId, DiskTrend>>;
pub(super) type TopicSizes = BTreeMap<Arc<str>, u64>;

/// The recent history of one directory.
#[derive(Default)]
pub(crate) struct DiskTrend {
    /// The space above the floor, for two periods.
    samples: VecDeque<(Moment, u64)>,
    /// The sizes at the starts of the last two periods.
    sizes: VecDeque<(Moment, TopicSizes)>,
}

impl DiskTrend {
    /// Records that producers can still write `left` bytes to a disk of `total` bytes.
    pub(super) fn observe(
        &mut self,
        now: Moment,
        left: u64,
        total: u64,
        sizes: &dyn Fn() -> TopicSizes,
    ) -> Forecast {
        if self
            .samples
            .back()
            .is_none_or(|it| now.since(it.0) >= SAMPLE_INTERVAL)
        {
            self.samples.push_back((now, left));
        }
        while self
            .samples
            .get(1)
            .is_some_and(|it| now.since(it.0) >= 2 * PERIOD)
        {
            self.samples.pop_front();
        }
        // A full disk keeps the growth that has filled it.
        if self
            .sizes
            .back()
            .is_none_or(|it| left > 0 && now.since(it.0) >= PERIOD)
        {
            self.sizes.drain(..self.sizes.len().saturating_sub(1));
            self.sizes.push_back((now, sizes()));
        }
        if left > total / 100 * (100 - USED_PERCENT_MIN) {
            return Forecast::default();
        }
        let before = |age| {
            self.samples
                .iter()
                .rfind(|it| now.since(it.0) >= age)
                .copied()
        };
        let seconds_left = |from: Option<(Moment, u64)>, to: Option<(Moment, u64)>| {
            let ((start, earlier), (end, later)) = from.zip(to)?;
            let time = Some(end.since(start)).filter(|it| *it >= SAMPLE_INTERVAL && left > 0)?;
            left.saturating_mul(time.as_secs())
                .checked_div(earlier.checked_sub(later)?)
        };
        let current = Some((now, left));
        let periods = [
            seconds_left(before(2 * PERIOD), before(PERIOD)),
            seconds_left(before(PERIOD), current),
        ];
        let recent = seconds_left(before(RECENT).or(self.samples.front().copied()), current);
        Forecast {
            seconds_left: recent.or(periods[1]),
            is_filling: periods
                .iter()
                .all(|it| it.is_some_and(|it| it < WARNING_SECONDS)),
            topics: self.growth(sizes()),
        }
    }

    fn growth(&self, sizes: TopicSizes) -> Vec<(String, u64)> {
        let grown = sizes.iter().map(|(topic, size)| {
            let earlier = self.sizes.front().and_then(|it| it.1.get(topic));
            (
                topic.to_string(),
                size.saturating_sub(*earlier.unwrap_or(&0)),
            )
        });
        let mut grown = Vec::from_iter(grown.filter(|it| it.1 > 0));
        grown.sort_by_key(|it| std::cmp::Reverse(it.1));
        grown.truncate(TOPICS_MAX);
        grown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the forecast after 25 minutes, in which a topic has `size(minute)` MiB.
    fn forecast(size: fn(u64) -> u64) -> Forecast {
        let mut trend = DiskTrend::default();
        let mut last = Forecast::default();
        for minute in 0..=25 {
            let sizes = || {
                TopicSizes::from([
                    ("idle".into(), 700 << 20),
                    ("clicks".into(), size(minute) << 20),
                ])
            };
            last = trend.observe(
                Moment(minute * 60_000),
                (250 - size(minute)) << 20,
                1000 << 20,
                &sizes,
            );
        }
        last
    }

    #[test]
    fn steady_growth_is_reported_with_its_topic_and_the_time_left() {
        let steady = forecast(|minute| 2 * minute);
        assert!(steady.is_filling);
        let text = "; at the current rate, writes stop in about 100 minutes; growing fastest: clicks (+30 MiB)";
        assert_eq!(steady.to_string(), text);
    }

    #[test]
    fn one_burst_and_growth_that_retention_undoes_are_not() {
        assert!(!forecast(|minute| minute / 22 * 100).is_filling);
        assert!(!forecast(|minute| (minute + 4) % 5 * 20).is_filling);
    }
}
