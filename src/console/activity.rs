//! Rates, sizes and lag derived from the brokers' latest reports.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::history;
use crate::host::{NodeReport, TopicLag};
use milena_client::lag::Estimate;
use milena_wire::model::{BrokerId, Timestamp};

/// The rates per second and the sizes of a topic or of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Load {
    pub(crate) bytes_in: f64,
    pub(crate) bytes_out: f64,
    pub(crate) records_in: f64,
    pub(crate) local_bytes: u64,
    pub(crate) tiered_bytes: u64,
    pub(crate) offsets: i64,
    pub(crate) counted_partitions: usize,
}

impl Load {
    pub(crate) fn add(&mut self, other: &Load) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
        self.local_bytes = self.local_bytes.saturating_add(other.local_bytes);
        self.tiered_bytes = self.tiered_bytes.saturating_add(other.tiered_bytes);
        self.offsets = self.offsets.saturating_add(other.offsets);
        self.counted_partitions = self
            .counted_partitions
            .saturating_add(other.counted_partitions);
    }

    /// Returns the rates of bytes in and bytes out.
    pub(crate) fn throughput(&self) -> [f32; 2] {
        [self.bytes_in as f32, self.bytes_out as f32]
    }

    /// Returns the number of records in a topic of `partitions`, including transaction markers.
    pub(crate) fn records(&self, partitions: usize, is_compacted: bool) -> Estimate {
        let counted = if is_compacted {
            Estimate::at_most(self.offsets)
        } else {
            Estimate::exact(self.offsets)
        };
        match self.counted_partitions.cmp(&partitions) {
            Ordering::Equal => counted,
            Ordering::Less => counted.plus(Estimate::UNKNOWN),
            // Two brokers have counted a partition whose leader was changing.
            Ordering::Greater => Estimate::UNKNOWN,
        }
    }
}

/// A broker's counters of bytes in, bytes out and records in, by topic.
type Counters = HashMap<String, [u64; 3]>;

#[derive(Default)]
pub(crate) struct Activity {
    /// Only for the brokers that report no rates, such as those of an earlier release.
    counters: HashMap<BrokerId, (Timestamp, Counters)>,
    pub(crate) topics: HashMap<String, Load>,
    pub(crate) groups: BTreeMap<String, Vec<TopicLag>>,
    /// The brokers that did not respond to the last sample.
    pub(crate) unresponsive: Vec<BrokerId>,
    /// The brokers that run a release without reports.
    pub(crate) outdated: Vec<BrokerId>,
    pub(crate) problems: Vec<(BrokerId, String)>,
    /// Why this node's metadata was outdated at the last sample.
    pub(crate) staleness: Option<String>,
    /// Whether the last sample had the lag of every group in the cluster.
    pub(crate) has_all_groups: bool,
}

impl Activity {
    pub(crate) fn interval(&self) -> Duration {
        history::interval(self.topics.len() + self.groups.len())
    }

    /// Drops the counters, which after a pause would give the mean rates of that pause.
    pub(crate) fn forget_counters(&mut self) {
        self.counters.clear();
    }

    /// Whether some rates need two samples.
    pub(crate) fn computes_rates(&self) -> bool {
        self.counters
            .values()
            .any(|(_, counters)| !counters.is_empty())
    }

    pub(crate) fn total_load(&self) -> Load {
        let mut total = Load::default();
        self.topics.values().for_each(|load| total.add(load));
        total
    }

    pub(crate) fn load(&self, topic: &str) -> Load {
        self.topics.get(topic).copied().unwrap_or_default()
    }

    pub(crate) fn record(&mut self, reports: Vec<(BrokerId, Option<NodeReport>)>, now: Timestamp) {
        self.topics.clear();
        self.groups.clear();
        self.unresponsive.clear();
        self.outdated.clear();
        self.problems.clear();
        let mut received = reports.iter().flat_map(|(_, report)| report).peekable();
        self.has_all_groups = received.peek().is_some() && received.all(|it| !it.is_lag_partial);
        self.counters
            .retain(|id, _| reports.iter().any(|(broker, _)| broker == id));
        for (broker, report) in reports {
            match report {
                Some(report) if report.is_unsupported => self.outdated.push(broker),
                Some(report) => self.add_report(broker, report, now),
                None => self.unresponsive.push(broker),
            }
        }
    }

    /// Returns the lag of all groups at the last sample, if anything is known about it.
    pub(crate) fn total_lag(&self) -> Option<i64> {
        let groups = self.groups.values().map(|topics| total_of(topics));
        let groups = groups.map(|lag| lag.map_or(Estimate::UNKNOWN, Estimate::exact));
        let total = groups.fold(Estimate::default(), Estimate::plus);
        total.value().filter(|_| self.has_all_groups)
    }

    /// Returns the lag of one group at the last sample, if anything is known about it.
    pub(crate) fn lag_of(&self, group: &str) -> Option<i64> {
        total_of(self.groups.get(group)?)
    }

    fn add_report(&mut self, broker: BrokerId, report: NodeReport, now: Timestamp) {
        let previous = self.counters.remove(&broker).filter(|(at, _)| at.0 < now.0);
        let mut counters = Counters::new();
        for topic in report.topics {
            let current = [topic.bytes_in, topic.bytes_out, topic.records_in];
            let rate = |index: usize| {
                if report.has_rates {
                    return f64::from(topic.rates[index]);
                }
                previous.as_ref().map_or(0.0, |(at, counters)| {
                    let before = counters.get(&topic.topic).map_or(0, |values| values[index]);
                    // A counter decreases when its broker restarts.
                    current[index].saturating_sub(before) as f64 * 1000.0 / (now.0 - at.0) as f64
                })
            };
            self.topics
                .entry(topic.topic.clone())
                .or_default()
                .add(&Load {
                    bytes_in: rate(0),
                    bytes_out: rate(1),
                    records_in: rate(2),
                    local_bytes: topic.local_bytes,
                    tiered_bytes: topic.tiered_bytes,
                    offsets: topic.offsets,
                    counted_partitions: topic.counted_partitions,
                });
            if !report.has_rates && current != [0; 3] {
                counters.insert(topic.topic, current);
            }
        }
        if !report.has_rates {
            self.counters.insert(broker, (now, counters));
        }
        for lag in report.lags {
            self.groups.entry(lag.group.clone()).or_default().push(lag);
        }
        self.problems
            .extend(report.problem.map(|problem| (broker, problem)));
    }
}

fn total_of(topics: &[TopicLag]) -> Option<i64> {
    let records = topics.iter().map(|topic| topic.lag.records);
    records.fold(Estimate::default(), Estimate::plus).value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::TopicActivity;

    fn report(broker: i32, topics: usize, bytes_in: u64) -> (BrokerId, Option<NodeReport>) {
        let topic = |index| TopicActivity {
            topic: format!("t{index}"),
            bytes_in,
            ..TopicActivity::default()
        };
        let topics = (0..topics).map(topic).collect();
        (
            BrokerId(broker),
            Some(NodeReport {
                topics,
                ..NodeReport::default()
            }),
        )
    }

    #[test]
    fn rates_have_no_spike_after_a_restart_or_a_missed_sample() {
        let mut activity = Activity::default();
        let mut rate = |seconds: i64, reports| {
            activity.record(reports, Timestamp(seconds * 1000));
            activity.load("t0").bytes_in
        };
        assert_eq!(rate(0, vec![report(1, 1, 9_000), report(2, 1, 0)]), 0.0);
        assert_eq!(rate(10, vec![report(1, 1, 9_100), report(2, 1, 100)]), 20.0);
        assert_eq!(rate(20, vec![report(1, 1, 5), (BrokerId(2), None)]), 0.0);
        assert_eq!(rate(30, vec![report(1, 1, 5), report(2, 1, 300)]), 10.0);
    }

    #[test]
    fn groups_that_are_not_measured_yet_add_no_lag_of_zero() {
        let mut activity = Activity::default();
        assert_eq!(activity.total_lag(), None);
        for (is_lag_partial, lag) in [(true, None), (false, Some(0)), (true, None)] {
            let report = NodeReport {
                is_lag_partial,
                ..NodeReport::default()
            };
            activity.record(vec![(BrokerId(1), Some(report))], Timestamp(0));
            assert_eq!(activity.total_lag(), lag);
        }
    }

    #[test]
    fn a_record_count_is_exact_only_for_all_partitions_of_an_uncompacted_topic() {
        let load = Load {
            offsets: 7,
            counted_partitions: 2,
            ..Load::default()
        };
        let counts = [(2, false), (2, true), (3, false), (3, true), (1, false)].map(
            |(partitions, is_compacted)| {
                load.records(partitions, is_compacted)
                    .describe(crate::format::count)
            },
        );
        assert_eq!(
            counts,
            ["7", "at most 7", "at least 7", "unknown", "unknown"]
        );
    }

    #[test]
    fn reported_rates_add_up_with_those_of_an_earlier_release() {
        let mut current = report(1, 1, 9_000);
        let node = current.1.as_mut().unwrap();
        node.has_rates = true;
        node.topics[0].rates[0] = 5.0;
        let mut activity = Activity::default();
        for (seconds, rate) in [(1, 5.0), (2, 105.0)] {
            let reports = vec![current.clone(), report(2, 1, 100 * seconds)];
            activity.record(reports, Timestamp(seconds as i64 * 1000));
            assert_eq!(activity.load("t0").bytes_in, rate);
            assert!(activity.computes_rates());
        }
    }
}
