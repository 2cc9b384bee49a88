//! The throughput and lag of the last hour. Each broker records its own, and a console adds up the
//! brokers' [`Excerpt`]s when it draws a chart.
//!
//! Invariant: an excerpt has ages instead of times, so the brokers' clocks need not agree.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use milena_wire::model::{BrokerId, Moment, Timestamp};

pub(crate) const HISTORY_MS: i64 = 3_600_000;
/// The maximum number of topics, and of groups, that have a history on one broker.
const SERIES_MAX: usize = 500;
/// Above this number of topics and groups, samples are taken less often.
const LARGE_CLUSTER: usize = 2_000;
const STEP_MS: u64 = 5_000;
/// The newest points of an excerpt have one step each, and the others are means of several.
const FINE_POINTS: u64 = 60;
const STEPS_PER_COARSE_POINT: u64 = 6;
/// The points by which histories may differ in length, because brokers start one after another.
const START_POINTS: usize = 12;

/// Returns the time between two samples of this many topics and groups.
pub(crate) fn interval(entries: usize) -> Duration {
    Duration::from_secs(if entries > LARGE_CLUSTER { 30 } else { 5 })
}

/// Returns the steps into the past that each point of an excerpt covers.
fn points() -> impl Iterator<Item = std::ops::Range<u64>> {
    let coarse =
        (FINE_POINTS..HISTORY_MS as u64 / STEP_MS).step_by(STEPS_PER_COARSE_POINT as usize);
    (0..FINE_POINTS)
        .map(|step| step..step + 1)
        .chain(coarse.map(|step| step..step + STEPS_PER_COARSE_POINT))
}

/// What a chart shows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Subject {
    /// The throughput of all topics, and the lag of all groups.
    Cluster,
    /// The throughput of a topic.
    Topic(String),
    /// The lag of a group.
    Group(String),
}

/// Points by age, newest first. An unknown value is `None`.
type Points<const N: usize> = Vec<Option<[f32; N]>>;

/// One broker's history of a [`Subject`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Excerpt {
    /// The number of points since the broker began to record.
    length: usize,
    throughput: Points<2>,
    lag: Points<1>,
}

/// The samples of `N` related measurements, oldest first. An unknown value is NaN.
#[derive(Default)]
struct Samples<const N: usize>(VecDeque<(Moment, [f32; N])>);

impl<const N: usize> Samples<N> {
    fn push(&mut self, now: Moment, values: [f32; N]) {
        while self
            .0
            .front()
            .is_some_and(|(at, _)| at.0 + (HISTORY_MS as u64) < now.0)
        {
            self.0.pop_front();
        }
        self.0.push_back((now, values));
    }

    fn at(&self, now: Moment, step: u64) -> Option<[f32; N]> {
        let time = now.0.checked_sub(step * STEP_MS)?;
        let index = self
            .0
            .partition_point(|(at, _)| at.0 <= time)
            .checked_sub(1)?;
        Some(self.0[index].1)
    }

    fn points(&self, now: Moment) -> Points<N> {
        let point = |steps: std::ops::Range<u64>| {
            let values = Vec::from_iter(steps.filter_map(|step| self.at(now, step)));
            let mean = values
                .iter()
                .copied()
                .reduce(add)?
                .map(|sum| sum / values.len() as f32);
            Some(mean.iter().all(|it| it.is_finite()).then_some(mean))
        };
        points().map_while(point).collect()
    }
}

fn add<const N: usize>(one: [f32; N], other: [f32; N]) -> [f32; N] {
    std::array::from_fn(|index| one[index] + other[index])
}

fn is_positive(values: &[f32]) -> bool {
    values.iter().any(|value| *value > 0.0)
}

/// Appends a sample to each history, or `absent` if it has none. A history starts at its first value
/// that is not zero, and ends an hour after its last.
fn extend<const N: usize>(
    histories: &mut BTreeMap<Arc<str>, Samples<N>>,
    now: Moment,
    values: impl Iterator<Item = (Arc<str>, [f32; N])>,
    absent: [f32; N],
) {
    for (name, values) in values {
        if histories.contains_key(&name) || histories.len() < SERIES_MAX && is_positive(&values) {
            histories.entry(name).or_default().push(now, values);
        }
    }
    histories.retain(|_, samples| {
        if samples.0.back().is_some_and(|(at, _)| *at < now) {
            samples.push(now, absent);
        }
        samples
            .0
            .iter()
            .rev()
            .any(|(_, values)| is_positive(values))
    });
}

/// The measurements of one broker at one moment.
#[derive(Default)]
pub struct Sample {
    /// The counters of bytes in, bytes out and records in of each topic.
    pub topics: Vec<(Arc<str>, [u64; 3])>,
    /// The lag of each group that the broker coordinates, if it is known.
    pub groups: Vec<(Arc<str>, Option<i64>)>,
    /// The lag of all those groups, if it is known.
    pub lag: Option<i64>,
}

/// The history of one broker.
#[derive(Default)]
pub struct History {
    /// The counters and the rates of each topic that has had traffic, at the last sample.
    latest: HashMap<Arc<str>, ([u64; 3], [f32; 3])>,
    throughput: Samples<2>,
    lag: Samples<1>,
    topics: BTreeMap<Arc<str>, Samples<2>>,
    groups: BTreeMap<Arc<str>, Samples<1>>,
}

impl History {
    /// Adds a sample, and returns the time until the next one.
    pub fn record(&mut self, now: Moment, sample: Sample) -> Duration {
        let interval = interval(sample.topics.len() + sample.groups.len());
        let last = self.throughput.0.back().filter(|(at, _)| *at < now);
        let seconds = last.map_or(f32::INFINITY, |(at, _)| now.since(*at).as_secs_f32());
        let earlier = std::mem::take(&mut self.latest);
        let mut total = [0.0; 2];
        let topics = sample
            .topics
            .into_iter()
            .filter(|(_, counters)| *counters != [0; 3])
            .map(|(topic, counters)| {
                let before = earlier
                    .get(&topic)
                    .map_or([0; 3], |(counters, _)| *counters);
                let rates = [0, 1, 2]
                    .map(|index| counters[index].saturating_sub(before[index]) as f32 / seconds);
                self.latest.insert(Arc::clone(&topic), (counters, rates));
                total = add(total, [rates[0], rates[1]]);
                (topic, [rates[0], rates[1]])
            });
        extend(&mut self.topics, now, topics, [0.0; 2]);
        self.throughput.push(now, total);
        let value = |lag: Option<i64>| [lag.map_or(f32::NAN, |lag| lag as f32)];
        let groups = sample
            .groups
            .into_iter()
            .map(|(group, lag)| (group, value(lag)));
        extend(&mut self.groups, now, groups, value(None));
        self.lag.push(now, value(sample.lag));
        interval
    }

    /// Whether there are enough samples for [`History::rates`].
    pub fn has_rates(&self) -> bool {
        self.throughput.0.len() > 1
    }

    /// Returns the rates per second of a topic's counters, or `None` if they are zero.
    pub fn rates(&self, topic: &str) -> Option<[f32; 3]> {
        Some(self.latest.get(topic)?.1).filter(|rates| is_positive(rates))
    }

    /// Returns the history of a subject. Its size does not depend on the number of topics or groups.
    pub fn excerpt(&self, subject: &Subject, now: Moment) -> Excerpt {
        let (throughput, lag) = match subject {
            Subject::Cluster => (Some(&self.throughput), Some(&self.lag)),
            Subject::Topic(topic) => (self.topics.get(topic.as_str()), None),
            Subject::Group(group) => (None, self.groups.get(group.as_str())),
        };
        Excerpt {
            length: self.throughput.points(now).len(),
            throughput: throughput.map(|it| it.points(now)).unwrap_or_default(),
            lag: lag.map(|it| it.points(now)).unwrap_or_default(),
        }
    }
}

/// The points of a chart, oldest first.
#[derive(Debug)]
pub(crate) struct Series<const N: usize>(pub(crate) Vec<(Timestamp, [f32; N])>);

/// The excerpts of all brokers. That of a broker which sent none is `None`.
pub(crate) struct ClusterHistory {
    pub(crate) now: Timestamp,
    pub(crate) excerpts: Vec<(BrokerId, Option<Excerpt>)>,
}

impl ClusterHistory {
    /// Returns the sum of all brokers, which ends with the `current` value.
    pub(crate) fn throughput(&self, current: [f32; 2]) -> Series<2> {
        self.series(Some(current), |index| {
            self.received()
                .filter_map(|it| *it.throughput.get(index)?)
                .reduce(add)
        })
    }

    /// Like [`Self::throughput`]. A time at which a broker did not know its lag has no point.
    pub(crate) fn total_lag(&self, current: Option<i64>) -> Series<1> {
        self.series(current.map(|lag| [lag as f32]), |index| {
            self.received()
                .filter_map(|it| it.lag.get(index).copied())
                .reduce(|sum, lag| Some(add(sum?, lag?)))?
        })
    }

    /// Joins the histories that a group's coordinators have, which can overlap after a move.
    pub(crate) fn group_lag(&self, current: Option<i64>) -> Series<1> {
        self.series(current.map(|lag| [lag as f32]), |index| {
            self.received().find_map(|it| *it.lag.get(index)?)
        })
    }

    /// Returns the brokers that lack a part of the history which others have.
    pub(crate) fn incomplete(&self) -> Vec<BrokerId> {
        let longest = self.received().map(|it| it.length).max().unwrap_or(0);
        self.excerpts
            .iter()
            .filter(|(_, excerpt)| {
                excerpt
                    .as_ref()
                    .is_none_or(|it| longest - it.length > START_POINTS)
            })
            .map(|(broker, _)| *broker)
            .collect()
    }

    fn received(&self) -> impl Iterator<Item = &Excerpt> {
        self.excerpts.iter().flat_map(|(_, excerpt)| excerpt)
    }

    fn series<const N: usize>(
        &self,
        current: Option<[f32; N]>,
        earlier: impl Fn(usize) -> Option<[f32; N]>,
    ) -> Series<N> {
        let mut series = Vec::from_iter(points().enumerate().filter_map(|(index, steps)| {
            let values = if index == 0 { current } else { earlier(index) };
            Some((
                Timestamp(self.now.0 - (steps.start * STEP_MS) as i64),
                values?,
            ))
        }));
        series.reverse();
        Series(series)
    }
}

impl<const N: usize> Series<N> {
    /// Whether any value is above zero.
    pub(crate) fn is_active(&self) -> bool {
        self.0.iter().any(|(_, values)| is_positive(values))
    }
}

#[cfg(test)]
mod tests;
