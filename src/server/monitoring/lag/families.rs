//! The metric families of lag. Their names are those of kafka_exporter and of Burrow, where these
//! have one. Invariant: a value that is unknown has no series.

use super::report::{GroupLag, LagReport, PartitionLag, burrow_group_status, burrow_status};
use milena_client::lag::{Lag, Verdict};
use milena_telemetry::exposition::{Exposition, Kind, labels};

const COMMITTED: &str = "The committed offset of a consumer group";
const LAG: &str =
    "The records after the committed offset; for a group without any commit, all records";

/// The name, help and value of a metric family.
type Family<T, V> = (&'static str, &'static str, fn(&T) -> Option<V>);

const OFFSET_FAMILIES: [Family<PartitionLag, i64>; 5] = [
    ("kafka_consumergroup_current_offset", COMMITTED, |row| {
        row.offset
    }),
    ("kafka_consumergroup_lag", LAG, |row| {
        row.lag.records.value()
    }),
    ("burrow_kafka_consumer_current_offset", COMMITTED, |row| {
        row.offset
    }),
    ("burrow_kafka_consumer_partition_lag", LAG, |row| {
        row.lag.records.value()
    }),
    (
        "burrow_kafka_topic_partition_status",
        "The lag status of a group on a partition: 1 OK, 2 WARN, 3 ERR, 4 STOP, 5 STALL, 6 REWIND",
        |row| Some(burrow_status(row.lag.verdict).0),
    ),
];

const AGE_FAMILIES: [Family<PartitionLag, f64>; 2] = [
    (
        "milena_group_lag_seconds",
        "The age of the oldest record that a group has not read",
        |row| Some(row.lag.age_ms.value()? as f64 / 1000.0),
    ),
    (
        "milena_group_retention_used_ratio",
        "The share of retention.ms or retention.bytes that a group's unread records have reached",
        |row| Some(f64::from(row.lag.retention_percent?) / 100.0),
    ),
];

const WAITING_FAMILIES: [Family<PartitionLag, f64>; 4] = [
    (
        "milena_share_records_in_backoff",
        "The records that wait after a failed delivery",
        |row| Some(row.waiting?.in_backoff as f64),
    ),
    (
        "milena_share_records_scheduled",
        "The records that wait for their timestamp",
        |row| Some(row.waiting?.scheduled as f64),
    ),
    (
        "milena_share_next_due_timestamp_seconds",
        "When the first waiting record is due",
        |row| Some(row.waiting?.next_due?.0 as f64 / 1000.0),
    ),
    (
        "milena_share_waiting_limit_reached",
        "1 if so many records wait that later ones are held back, and otherwise 0",
        |row| Some(u8::from(row.waiting?.is_full).into()),
    ),
];

/// Sums a group's rows on one topic, and its partitions of that topic that have no row.
type TopicSum = fn(&[PartitionLag], Option<&Lag>) -> Option<i64>;

const TOPIC_FAMILIES: [(&str, &str, TopicSum); 2] = [
    (
        "kafka_consumergroup_lag_sum",
        "The sum of a group's lag on the partitions of a topic",
        |rows, others| {
            let lags = rows.iter().map(|row| &row.lag).chain(others);
            sum(lags.map(|lag| {
                lag.records
                    .value()
                    .filter(|_| lag.verdict != Verdict::Unknown)
            }))
        },
    ),
    (
        "kafka_consumergroup_current_offset_sum",
        "The sum of a group's committed offsets on the partitions of a topic",
        |rows, others| sum(rows.iter().map(|row| row.offset)).filter(|_| others.is_none()),
    ),
];

/// Returns `None` if a value is unknown.
fn sum(mut values: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    values.try_fold(0, |sum: i64, value| Some(sum.saturating_add(value?)))
}

const GROUP_FAMILIES: [Family<GroupLag, i64>; 3] = [
    (
        "kafka_consumergroup_members",
        "The members of a group",
        |group| group.members.try_into().ok(),
    ),
    (
        "burrow_kafka_consumer_status",
        "The lag status of a group: 1 OK, 2 WARN, 3 ERR",
        |group| Some(burrow_group_status(group.total().verdict).0),
    ),
    (
        "burrow_kafka_consumer_lag_total",
        "The sum of a group's lag on all partitions",
        |group| group.total().records.value(),
    ),
];

impl LagReport {
    pub(crate) fn write(&self, text: &mut Exposition, cluster: &str) {
        let exported = self
            .groups
            .iter()
            .map(|(id, lag)| (&**id, lag.as_exported()));
        let exported: Vec<_> = exported.collect();
        let exported = || exported.iter().map(|(id, lag)| (*id, &**lag));
        for family in OFFSET_FAMILIES {
            write_partitions(text, cluster, exported(), family);
        }
        for family in AGE_FAMILIES.into_iter().chain(WAITING_FAMILIES) {
            let all = self.groups.iter().map(|(id, lag)| (&**id, lag));
            write_partitions(text, cluster, all, family);
        }
        for (name, help, value) in TOPIC_FAMILIES {
            text.family(name, Kind::Gauge, help);
            for (id, group) in exported() {
                for rows in group.by_topic() {
                    let topic = &*rows[0].topic;
                    if let Some(value) = value(rows, group.remainder.by_topic.get(topic)) {
                        text.value(&labels(&[("consumergroup", id), ("topic", topic)]), value);
                    }
                }
            }
        }
        for (name, help, value) in GROUP_FAMILIES {
            text.family(name, Kind::Gauge, help);
            for (id, group) in exported() {
                if let Some(value) = value(group) {
                    text.value(&labels(&group_labels(name, cluster, id)), value);
                }
            }
        }
        self.write_verdicts(text);
        self.write_deletions(text);
    }

    fn write_verdicts(&self, text: &mut Exposition) {
        let help = "The partitions of a group by the verdict on their lag";
        text.family("milena_group_partitions", Kind::Gauge, help);
        for (id, group) in &self.groups {
            let mut counts = group.remainder.verdicts.clone();
            for row in &group.partitions {
                *counts.entry(row.lag.verdict).or_default() += 1;
            }
            for (verdict, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
                let labels = labels(&[("consumer_group", id), ("verdict", verdict.name())]);
                text.value(&labels, count);
            }
        }
    }

    fn write_deletions(&self, text: &mut Exposition) {
        let help = "Records that were deleted before a group had committed them";
        let name = "milena_group_deleted_unread_records";
        text.family(name, Kind::Counter, help);
        for (id, group) in &self.groups {
            for rows in group.by_topic() {
                let labels = labels(&[("consumer_group", id), ("topic", &rows[0].topic)]);
                let deleted = rows.iter().map(|row| row.lag.deleted);
                text.value(&labels, deleted.fold(0, i64::saturating_add));
            }
        }
    }
}

/// Returns the labels by which the tool that has named a family identifies a group.
fn group_labels<'a>(family: &str, cluster: &'a str, id: &'a str) -> Vec<(&'static str, &'a str)> {
    match family.split('_').next() {
        Some("burrow") => vec![("cluster", cluster), ("consumer_group", id)],
        Some("kafka") => vec![("consumergroup", id)],
        _ => vec![("consumer_group", id)],
    }
}

fn write_partitions<'a, V: std::fmt::Display>(
    text: &mut Exposition,
    cluster: &str,
    groups: impl Iterator<Item = (&'a str, &'a GroupLag)>,
    (name, help, value): Family<PartitionLag, V>,
) {
    text.family(name, Kind::Gauge, help);
    for (id, group) in groups {
        let of_group = group_labels(name, cluster, id);
        // A representative has only the series of its age, which the alerts need.
        let has_series = |row: &&PartitionLag| {
            name.starts_with("milena") || !group.remainder.is_represented_by(row)
        };
        for row in group.partitions.iter().filter(has_series) {
            if let Some(value) = value(row) {
                let partition = row.partition.to_string();
                let of_row = [("topic", &*row.topic), ("partition", &*partition)];
                text.value(&labels(&[&of_group[..], &of_row].concat()), value);
            }
        }
    }
}
