//! Selects the partitions of each group that get a history and metric series, and sums the others.
//!
//! Beyond `milena.metrics.partitions.max`, a group keeps one more partition: the one that lags
//! most. Its history gives the group a verdict and an age. Invariants: every partition counts in
//! its group's total, and the work follows the number of offsets, not that of subscriptions.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::probe::LogState;
use super::report::Remainder;
use super::tracker::{GroupCommits, Logs};
use milena_actors::groups::commits::{GroupOffsets, Progress};
use milena_client::lag::{Backlog, Estimate, Lag, Verdict};
use milena_wire::model::TopicPartition;

/// A partition counts once more for every this many bytes of its group's id, which each of its
/// metric series repeats.
const ID_BYTES_PER_PARTITION: usize = 256;

type Row = (TopicPartition, Progress);

/// Sums over partitions whose logs are available.
#[derive(Clone, Copy, Default)]
struct Retained {
    partitions: usize,
    with_records: usize,
    records: i64,
}

impl Retained {
    fn add(&mut self, log: &LogState) {
        let records = (log.bounds.end - log.bounds.start).max(0);
        self.partitions += 1;
        self.with_records += usize::from(records > 0);
        self.records = self.records.saturating_add(records);
    }
}

/// Divides the limit among the groups of one measurement, in their order.
pub(crate) struct Selection<'a> {
    logs: &'a Logs,
    by_topic: BTreeMap<&'a str, Retained>,
    /// What is left for partitions with an offset or a subscription.
    room: usize,
    /// What those leave for the other partitions of their topics.
    spare: usize,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(
        groups: &[GroupOffsets],
        logs: &'a Logs,
        partitions_max: usize,
    ) -> Selection<'a> {
        let mut by_topic: BTreeMap<&str, Retained> = BTreeMap::new();
        for (name, log) in logs {
            by_topic.entry(&name.topic).or_default().add(log);
        }
        let claimed = groups
            .iter()
            .map(|it| it.claimed().saturating_mul(cost(it)));
        Selection {
            logs,
            by_topic,
            room: partitions_max,
            spare: claimed.fold(partitions_max, usize::saturating_sub),
        }
    }

    /// Divides a group's partitions. `previous` was its representative in the last measurement.
    pub(crate) fn select(
        &mut self,
        mut group: GroupOffsets,
        previous: Option<&TopicPartition>,
    ) -> GroupCommits {
        let cost = cost(&group);
        let has_commits = group.has_commits();
        let included = group.offsets.len().min(self.room / cost);
        self.room -= included * cost;
        let mut partitions = Vec::new();
        let mut remainder = Remainder::default();
        for (topic, &(size, absent)) in &group.topics {
            let known = group.offsets_in(topic);
            let room = if absent == Progress::Missing {
                &mut self.room
            } else {
                &mut self.spare
            };
            let added: Vec<Row> = (0..)
                .take(size)
                .filter(|index| {
                    known
                        .binary_search_by_key(index, |it| it.0.partition)
                        .is_err()
                })
                .take(*room / cost)
                .map(|index| (TopicPartition::new(Arc::clone(topic), index), absent))
                .collect();
            *room -= added.len() * cost;
            self.sum_unread(&mut remainder, (topic, size), known.iter().chain(&added));
            partitions.extend(added);
        }
        let mut others = group.offsets.split_off(included);
        partitions.extend(group.offsets);
        if let Some(index) = self.representative(&others, previous) {
            remainder.representative = Some(others[index].0.clone());
            partitions.push(others.swap_remove(index));
        }
        let mut committed = Remainder::default();
        for row in &others {
            let lag = without_history(self.backlog(row));
            remainder.add(&row.0.topic, 1, lag);
            if row.1 != Progress::Missing {
                committed.add(&row.0.topic, 1, lag);
            }
        }
        remainder.committed = (committed.partitions(), committed.by_topic);
        partitions.sort_by(|one, other| one.0.cmp(&other.0));
        GroupCommits {
            group: group.group,
            members: group.members,
            has_commits,
            partitions,
            remainder,
        }
    }

    /// Adds the partitions of a topic that are not `listed`. The group has no offset for them.
    fn sum_unread<'r>(
        &self,
        remainder: &mut Remainder,
        (topic, size): (&Arc<str>, usize),
        listed: impl Iterator<Item = &'r Row> + Clone,
    ) {
        let count = size.saturating_sub(listed.clone().count());
        if count == 0 {
            return;
        }
        let mut counted = Retained::default();
        for log in listed.filter_map(|(name, _)| self.logs.get(name)) {
            counted.add(log);
        }
        let all = self.by_topic.get(&**topic).copied().unwrap_or_default();
        let available = all.partitions - counted.partitions;
        let with_records = all.with_records - counted.with_records;
        let unread = without_history(Backlog::AtMost(all.records - counted.records));
        remainder.add(topic, with_records, unread);
        remainder.add(topic, available - with_records, Lag::default());
        remainder.add(topic, count.saturating_sub(available), Lag::UNKNOWN);
    }

    /// Returns the row that may have lost records, or else lags most. The previous one stays until
    /// another lags twice as much, so that its history can grow.
    fn representative(&self, rows: &[Row], previous: Option<&TopicPartition>) -> Option<usize> {
        (0..rows.len()).max_by_key(|index| {
            let backlog = self.backlog(&rows[*index]);
            let is_loss = match backlog {
                // One offset can be a transaction marker.
                Backlog::Deleted { deleted, .. } => deleted.value() > Some(1),
                other => other == Backlog::BeyondEnd,
            };
            let is_previous = Some(&rows[*index].0) == previous;
            let weight = 1 + i64::from(is_previous);
            let records = backlog.records().value();
            (
                is_loss,
                records.map(|it| it.saturating_mul(weight)),
                is_previous,
            )
        })
    }

    fn backlog(&self, (name, progress): &Row) -> Backlog {
        let log = self
            .logs
            .get(name)
            .filter(|_| *progress != Progress::Unavailable);
        Backlog::new(
            progress.offset(),
            log.map(|state| state.bounds_for(progress.offset())),
        )
        .without(progress.waiting())
    }
}

fn cost(group: &GroupOffsets) -> usize {
    1 + group.group.len() / ID_BYTES_PER_PARTITION
}

/// Returns the lag that one sample shows. A trend, an age and a confirmed loss need a history.
fn without_history(backlog: Backlog) -> Lag {
    let verdict = match backlog {
        Backlog::Exact(0) => return Lag::default(),
        Backlog::Exact(_) | Backlog::Deleted { .. } => Verdict::Pending,
        other => other.verdict(),
    };
    Lag {
        records: backlog.records(),
        age_ms: Estimate::UNKNOWN,
        verdict,
        ..Lag::default()
    }
}
