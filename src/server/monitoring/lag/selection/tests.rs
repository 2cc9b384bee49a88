//! Measures groups on one topic, whose partitions have 100 records each.

use super::*;
use crate::monitoring::lag::LagReport;
use crate::monitoring::lag::tracker::Tracker;
use milena_wire::model::{Offset, Timestamp};

const PARTITIONS: i32 = 10;

fn name(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

fn group(id: &str, offsets: &[i64], absent: Progress) -> GroupOffsets {
    let commit = |offset: &i64| Progress::Committed {
        offset: Offset(*offset),
        at: Timestamp(0),
    };
    GroupOffsets {
        group: id.into(),
        members: 1,
        offsets: (0..).map(name).zip(offsets.iter().map(commit)).collect(),
        topics: BTreeMap::from([("t".into(), (PARTITIONS as usize, absent))]),
    }
}

fn measure(
    tracker: &mut Tracker,
    groups: Vec<GroupOffsets>,
    limit: usize,
    available: i32,
) -> LagReport {
    let log = LogState::ending_at(Offset(100));
    let logs = (0..available).map(|index| (name(index), log)).collect();
    let mut selection = Selection::new(&groups, &logs, limit);
    let selected = groups.into_iter().map(|group| {
        let previous = tracker.representative(&group.group);
        selection.select(group, previous)
    });
    let selected = selected.collect();
    tracker.evaluate(selected, &logs, &BTreeMap::new(), Timestamp(1_000_000))
}

#[test]
fn the_total_and_the_verdict_of_a_group_do_not_depend_on_the_limit() {
    let groups = [
        group("current", &[100; 10], Progress::Missing),
        group("assigned", &[100, 100], Progress::Unclaimed),
        group("new", &[], Progress::Missing),
        group("stopped", &[100, 99, 3, 100, 50], Progress::Missing),
        group("beyond", &[0, 101, 0], Progress::Unclaimed),
    ];
    for available in [PARTITIONS, 8] {
        let totals = |limit| {
            let report = measure(&mut Tracker::default(), groups.to_vec(), limit, available);
            assert_eq!(report.left_out(), 50 - limit);
            let totals = report.groups.values();
            let totals = totals.flat_map(|group| [group.total(), group.as_exported().total()]);
            Vec::from_iter(totals.map(|lag| (lag.records, lag.verdict)))
        };
        for limit in 0..50 {
            assert_eq!(totals(limit), totals(50), "with a limit of {limit}");
        }
    }
}

#[test]
fn offsets_get_series_before_unclaimed_partitions_and_a_long_id_takes_more() {
    let long = "b".repeat(ID_BYTES_PER_PARTITION);
    let groups = ["a", &long].map(|id| group(id, &[1, 2, 3], Progress::Unclaimed));
    let report = measure(&mut Tracker::default(), groups.to_vec(), 10, PARTITIONS);
    let rows = report.groups.values().map(|group| group.partitions.len());
    assert_eq!(Vec::from_iter(rows), [4, 3]);
}

#[test]
fn the_representative_stays_until_another_partition_lags_twice_as_much() {
    let mut tracker = Tracker::default();
    for (offsets, expected) in [([90, 95], 0), ([90, 80], 0), ([90, 79], 1)] {
        let groups = vec![group("g", &offsets, Progress::Missing)];
        measure(&mut tracker, groups, 0, PARTITIONS);
        assert_eq!(tracker.representative("g"), Some(&name(expected)));
    }
}
