//! Drives the tracker with a model of one group and its logs.

use super::*;
use milena_wire::model::Uuid;
use milena_wire::model::share::Waiting;

const INTERVAL_MS: i64 = 10_000;

/// A group that reads the topic `t`, whose record `n` has the timestamp `n` seconds.
struct Model {
    tracker: Tracker,
    offsets: Vec<Option<i64>>,
    /// The start offset, if it is a share group.
    start: Option<i64>,
    waiting: Option<Waiting>,
    logs: Vec<LogState>,
    /// The offsets that hold transaction markers.
    markers: Vec<i64>,
    now: Timestamp,
    /// The time of the commits.
    committed_at: Timestamp,
    searches_max: usize,
    searches: usize,
}

impl Model {
    fn new(offsets: &[Option<i64>], end: i64) -> Model {
        Model {
            tracker: Tracker::default(),
            offsets: offsets.to_vec(),
            start: None,
            waiting: None,
            logs: vec![LogState::ending_at(Offset(end)); offsets.len()],
            markers: Vec::new(),
            now: Timestamp(90_000),
            committed_at: Timestamp(90_000),
            searches_max: usize::MAX,
            searches: 0,
        }
    }

    fn append(&mut self, count: i64) {
        for log in &mut self.logs {
            log.log_end.0 += count;
            log.bounds.end = log.log_end;
            log.bounds.stable_end = log.log_end;
        }
    }

    fn inputs(&self) -> (Vec<GroupCommits>, Logs) {
        let names = (0..).map(|index| TopicPartition::new("t", index));
        let progress = self
            .offsets
            .iter()
            .map(|offset| match (offset, self.start) {
                (Some(offset), Some(start)) => Progress::Shared {
                    start: Offset(start),
                    offset: Offset(*offset),
                    waiting: self.waiting,
                },
                (Some(offset), None) => Progress::Committed {
                    offset: Offset(*offset),
                    at: self.committed_at,
                },
                (None, _) => Progress::Missing,
            });
        let group = GroupCommits {
            group: "g".into(),
            partitions: names.clone().zip(progress).collect(),
            ..GroupCommits::default()
        };
        (vec![group], names.zip(self.logs.clone()).collect())
    }

    fn measure(&mut self) -> Lag {
        self.now.0 += INTERVAL_MS;
        let (groups, logs) = self.inputs();
        let wanted = self.tracker.searches(&groups, &logs, self.searches_max);
        self.searches += wanted.len();
        let found = wanted.into_iter().map(|target| {
            let end = logs[&target.name()].bounds.end.0;
            let record = (target.offset.0..end).find(|offset| !self.markers.contains(offset));
            let next = NextRecord {
                offset: Offset(record.unwrap_or(end)),
                timestamp: record.map(|offset| Timestamp(offset * 1_000)),
            };
            (target, Some(next))
        });
        let found = found.collect();
        self.tracker
            .evaluate(groups, &logs, &found, self.now)
            .groups["g"]
            .total()
    }

    fn measure_often(&mut self) -> Lag {
        (0..30).map(|_| self.measure()).last().unwrap()
    }
}

#[test]
fn a_partition_without_a_commit_counts_with_all_its_records() {
    let mut model = Model::new(&[Some(50), None], 50);
    model.logs[1].retention_ms = Some(1_000);
    let lag = model.measure();
    assert_eq!(lag.records, Estimate::at_most(50));
    assert_eq!(lag.age_ms, Estimate::at_most(100_000));
    assert_eq!(lag.verdict, Verdict::Uncommitted);
    assert!(!lag.is_expiring());
    assert_eq!(Model::new(&[None], 0).measure(), Lag::default());
}

#[test]
fn an_offset_beyond_the_end_or_a_missing_leader_is_neither_zero_nor_ok() {
    let lag = Model::new(&[Some(51)], 50).measure();
    assert_eq!(lag.records.value(), None);
    assert_eq!(lag.verdict, Verdict::BeyondEnd);
    let mut leaderless = Model::new(&[Some(50), Some(50)], 50);
    leaderless.logs.pop();
    assert_eq!(leaderless.measure(), Lag::UNKNOWN);
}

#[test]
fn the_stale_high_watermark_of_a_new_leader_is_not_an_offset_beyond_the_end() {
    let mut model = Model::new(&[Some(51)], 50);
    model.logs[0].log_end = Offset(51);
    assert_eq!(model.measure(), Lag::default());
}

#[test]
fn records_that_are_not_due_are_no_lag_and_hide_no_others() {
    let mut model = Model::new(&[Some(10)], 50);
    model.start = Some(10);
    model.waiting = Some(Waiting {
        scheduled: 40,
        first_ready: Offset(50),
        ..Waiting::default()
    });
    assert_eq!(model.measure_often(), Lag::default());
    model.append(5);
    let lag = model.measure_often();
    assert_eq!(
        (lag.records, lag.verdict),
        (Estimate::exact(5), Verdict::Stopped)
    );
    assert_eq!(lag.age_ms, Estimate::exact(model.now.0 - 50_000));
}

#[test]
fn a_group_at_an_open_transaction_is_blocked_and_not_stopped() {
    let mut model = Model::new(&[Some(19)], 50);
    model.markers = vec![19];
    model.logs[0].bounds.stable_end = Offset(20);
    // The transaction may have been open for any time before the first measurement.
    assert_eq!(model.measure().verdict, Verdict::Pending);
    assert_eq!(model.measure_often().verdict, Verdict::Blocked);
    model.append(1);
    assert_eq!(model.measure().verdict, Verdict::Ok);
    assert_eq!(model.measure_often().verdict, Verdict::Stopped);
}

#[test]
fn a_lagging_group_is_not_ok_before_it_has_a_history() {
    let mut model = Model::new(&[Some(10)], 50);
    assert_eq!(model.measure().verdict, Verdict::Pending);
    model.offsets[0] = Some(20);
    assert_eq!(model.measure().verdict, Verdict::Ok);
}

#[test]
fn a_group_without_a_commit_does_not_become_ok_when_its_records_are_deleted() {
    let mut model = Model::new(&[None], 50);
    assert_eq!(model.measure().verdict, Verdict::Uncommitted);
    model.logs[0].bounds.start = Offset(50);
    assert_eq!(model.measure_often().verdict, Verdict::Uncommitted);
    model.offsets[0] = Some(50);
    assert_eq!(model.measure().verdict, Verdict::Ok);
}

#[test]
fn a_partition_with_only_markers_needs_no_commit() {
    let mut model = Model::new(&[None], 1);
    model.markers = vec![0];
    assert_eq!(model.measure().verdict, Verdict::Ok);
}

#[test]
fn a_group_that_stops_before_an_open_transaction_is_stopped() {
    let mut model = Model::new(&[Some(19)], 50);
    model.logs[0].bounds.stable_end = Offset(20);
    assert_eq!(model.measure_often().verdict, Verdict::Stopped);
}

#[test]
fn a_trailing_marker_has_no_age_and_its_deletion_is_no_loss() {
    let mut model = Model::new(&[Some(49)], 50);
    model.markers = vec![49];
    let lag = model.measure_often();
    assert_eq!((lag.age_ms, lag.verdict), (Estimate::exact(0), Verdict::Ok));
    model.logs[0].bounds.start = Offset(50);
    assert_eq!(model.measure(), Lag::default());
}

#[test]
fn an_unchanged_offset_is_searched_once_while_its_age_grows() {
    let mut model = Model::new(&[Some(30)], 50);
    assert_eq!(model.measure().age_ms, Estimate::exact(70_000));
    assert_eq!(model.measure_often().age_ms, Estimate::exact(370_000));
    assert_eq!(model.searches, 1);
}

#[test]
fn partitions_take_turns_when_searches_are_scarce() {
    let mut model = Model::new(&[Some(0); 6], 50);
    model.searches_max = 2;
    let mut ages = Vec::new();
    for offset in 1..=3 {
        model.offsets.fill(Some(offset));
        ages.push(
            model
                .measure()
                .age_ms
                .describe(|ms| (ms / 1_000).to_string()),
        );
    }
    assert_eq!(ages, ["at least 99", "at least 108", "at most 119"]);
    assert_eq!(model.searches, 6);
}

#[test]
fn deleted_records_are_counted_once_and_stay_counted() {
    let mut model = Model::new(&[Some(10)], 50);
    model.logs[0].bounds.start = Offset(30);
    let lag = model.measure_often();
    assert_eq!((lag.deleted, lag.verdict), (20, Verdict::Deleted));
    assert_eq!(lag.records, Estimate::exact(20));
    model.logs[0].bounds.start = Offset(35);
    assert_eq!(model.measure().deleted, 25);
    model.offsets[0] = Some(50);
    let lag = model.measure();
    assert_eq!((lag.deleted, lag.verdict), (25, Verdict::Ok));
}

#[test]
fn records_that_were_committed_and_then_deleted_during_a_measurement_are_no_loss() {
    let mut model = Model::new(&[Some(10)], 50);
    model.logs[0].bounds.start = Offset(30);
    let (mut groups, logs) = model.inputs();
    assert!(model.tracker.suspects_deletion(&groups, &logs));
    model.offsets[0] = Some(30);
    let later = GroupOffsets {
        group: "g".into(),
        members: 1,
        offsets: model.inputs().0.remove(0).partitions,
        topics: BTreeMap::new(),
    };
    confirm_deletions(&mut groups, &[later], &logs);
    assert!(!model.tracker.suspects_deletion(&groups, &logs));
}

#[test]
fn the_closer_retention_limit_counts() {
    let mut model = Model::new(&[Some(20)], 50);
    model.logs[0].retention_ms = Some(200_000);
    assert_eq!(model.measure().retention_percent, Some(40));
    model.logs[0].bytes = 5_000;
    model.logs[0].retention_bytes = Some(3_200);
    assert_eq!(model.measure().retention_percent, Some(93));
}

#[test]
fn a_consumer_that_reads_its_partitions_in_turns_too_slowly_falls_behind() {
    // Each partition receives 30 records per interval, and the consumer reads `read` from one.
    let verdict = |read: i64| {
        let mut model = Model::new(&[Some(0); 6], 0);
        let step = |turn: usize| {
            model.append(30);
            let end = model.logs[0].bounds.end.0;
            let offset = &mut model.offsets[turn % 6];
            *offset = offset.map(|offset| end.min(offset + read));
            model.committed_at = model.now;
            model.measure().verdict
        };
        (0..40).map(step).last().unwrap()
    };
    assert_eq!(verdict(100), Verdict::FallingBehind);
    assert_eq!(verdict(1_000), Verdict::Ok);
}

/// Returns the verdicts on a group that starts 3,000 records behind a producer of 100 records per
/// second. It commits every `period_ms`, and is measured slightly less often than every interval.
fn verdicts(read_per_second: i64, period_ms: i64) -> Vec<Verdict> {
    let mut model = Model::new(&[Some(0)], 3_000);
    let start = model.now.0;
    let step = |_| {
        model.now.0 += 50;
        model.append(1_005);
        let committed_ms = (model.now.0 + INTERVAL_MS - start) / period_ms * period_ms;
        model.offsets[0] = Some(committed_ms * read_per_second / 1_000);
        model.committed_at = Timestamp(start + committed_ms);
        model.measure().verdict
    };
    (0..300).map(step).collect()
}

#[test]
fn a_slowly_growing_lag_is_not_ok_when_the_timing_of_commits_makes_it_dip() {
    for (rate, period_ms, noticed) in [(95, 5_000, 10), (99, 5_000, 10), (95, 7_000, 30)] {
        let verdicts = verdicts(rate, period_ms).split_off(noticed);
        let missed = verdicts.iter().filter(|it| **it != Verdict::FallingBehind);
        assert_eq!(missed.count(), 0, "{rate}/s, every {period_ms} ms");
    }
}

#[test]
fn a_lag_that_only_fluctuates_or_shrinks_is_ok() {
    for (rate, period_ms) in [(100, 7_000), (101, 7_000)] {
        let verdicts = verdicts(rate, period_ms).split_off(30);
        let flagged = verdicts.iter().filter(|it| **it != Verdict::Ok);
        assert_eq!(flagged.count(), 0, "{rate}/s, every {period_ms} ms");
    }
}

#[test]
fn a_record_from_the_future_has_no_age_and_bounds_no_other() {
    let mut model = Model::new(&[Some(5_000)], 6_000);
    assert_eq!(model.measure().age_ms, Estimate::UNKNOWN);
    model.offsets[0] = Some(5_001);
    model.searches_max = 0;
    assert_eq!(model.measure().age_ms, Estimate::UNKNOWN);
}

#[test]
fn many_idle_groups_search_each_offset_once_within_the_limit_of_a_measurement() {
    let (groups, logs) = Model::new(&[Some(0); 2_000], 50).inputs();
    let group = |offset: i64| {
        let progress = Progress::Committed {
            offset: Offset(offset),
            at: Timestamp(0),
        };
        let names = groups[0].partitions.iter().map(|(name, _)| name.clone());
        GroupCommits {
            group: offset.to_string().into(),
            partitions: names.map(|name| (name, progress)).collect(),
            ..GroupCommits::default()
        }
    };
    let groups: Vec<_> = (0..20).map(group).collect();
    let mut tracker = Tracker::default();
    let measure = |round| {
        let wanted = tracker.searches(&groups, &logs, super::super::SEARCHES_MAX);
        let count = wanted.len();
        let found = wanted.into_iter().map(|target| {
            let next = NextRecord {
                offset: target.offset,
                timestamp: Some(Timestamp(0)),
            };
            (target, Some(next))
        });
        tracker.evaluate(groups.clone(), &logs, &found.collect(), Timestamp(round));
        count
    };
    let counts: Vec<usize> = (0..21).map(measure).collect();
    assert_eq!(counts, [vec![2_000; 20], vec![0]].concat());
}

#[test]
fn a_sawtooth_or_a_burst_that_drains_is_no_growth() {
    let sawtooth: fn(i64) -> i64 = |at| 1_000 * (at % 6);
    let burst: fn(i64) -> i64 = |at| if at < 50 { 10 } else { 9_000 - 20 * at };
    for overdue in [sawtooth, burst] {
        let mut trend = Trend::default();
        let totals = |at| Totals {
            overdue: overdue(at),
            offsets: at,
        };
        assert!(!(0..300).any(|at| trend.falls_behind(totals(at))));
    }
}

#[test]
fn finished_records_of_a_share_group_do_not_hide_the_deletion_of_earlier_ones() {
    // Only the first ten of 100 records are unfinished.
    let mut model = Model::new(&[Some(90)], 100);
    model.start = Some(0);
    assert_eq!(model.measure().deleted, 0);
    model.logs[0].bounds.start = Offset(50);
    let lag = model.measure_often();
    assert_eq!((lag.verdict, lag.deleted), (Verdict::Deleted, 1));
    assert_eq!(lag.records, Estimate::at_most(9));
}

#[test]
fn a_recreated_topic_does_not_inherit_the_searches_of_the_deleted_one() {
    let mut model = Model::new(&[Some(0)], 50);
    model.logs[0].topic_id = Some(Uuid([1; 16]));
    model.markers = (0..50).collect();
    assert_eq!(model.measure().age_ms, Estimate::exact(0));
    model.logs[0].topic_id = Some(Uuid([2; 16]));
    model.markers.clear();
    assert_eq!(model.measure().age_ms, Estimate::exact(110_000));
}
