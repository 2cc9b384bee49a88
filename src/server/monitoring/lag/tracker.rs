//! The state that is kept between lag measurements, and the evaluation of each. It performs no I/O.
//!
//! Invariants: a log is searched once for each offset that a group has, however long the group
//! stays there. Each deleted record is counted once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::probe::{LogState, Target, share};
use super::report::{GroupLag, LagReport, PartitionLag, Remainder};
use super::trend::{Totals, Trend};
use milena_actors::groups::commits::{GroupOffsets, Progress};
use milena_client::lag::{Backlog, Estimate, Lag, LogBounds, NextRecord, Verdict};
use milena_coordination::lag::{LagStatus, LagWindow};
use milena_wire::CollectTree as _;
use milena_wire::model::{Offset, Timestamp, TopicId, TopicPartition};

/// A transaction blocks a group once it has been open for this many intervals.
const BLOCKED_INTERVALS: u32 = 3;

pub(crate) type Logs = BTreeMap<TopicPartition, LogState>;
/// The result of each search that was attempted.
pub(crate) type Searches = BTreeMap<Target, Option<NextRecord>>;

/// The progress of one group, as a `Selection` has divided it.
#[derive(Clone, Default)]
pub(crate) struct GroupCommits {
    pub(crate) group: Arc<str>,
    pub(crate) members: usize,
    pub(crate) has_commits: bool,
    /// The partitions that get a history, sorted.
    pub(crate) partitions: Vec<(TopicPartition, Progress)>,
    pub(crate) remainder: Remainder,
}

/// The history of all groups that a broker coordinates.
#[derive(Default)]
pub(crate) struct Tracker {
    groups: BTreeMap<Arc<str>, GroupHistory>,
}

#[derive(Default)]
struct GroupHistory {
    partitions: BTreeMap<TopicPartition, History>,
    representative: Option<TopicPartition>,
    trend: Trend,
}

/// The history of a group on one partition.
#[derive(Default)]
struct History {
    topic_id: Option<TopicId>,
    window: LagWindow,
    /// The bounds in the previous measurement.
    bounds: Option<LogBounds>,
    /// The number of intervals for which the last stable offset has not moved.
    stable_intervals: u32,
    /// Whether the last stable offset was seen to move, so that `stable_intervals` is its age.
    has_stable_end_moved: bool,
    /// Whether records were deleted while the group had no offset.
    may_have_missed: bool,
    search: Option<Search>,
    searched_at: Option<Timestamp>,
    /// An offset and its time, which bound the age of later records while no search is current.
    floor: Option<(Offset, Timestamp)>,
    /// The number of unread records that were deleted, and the offset up to which they are counted.
    deleted: i64,
    deleted_until: Offset,
}

/// A completed search: no record is between `from` and `next.offset`.
#[derive(Clone, Copy)]
struct Search {
    from: Offset,
    next: NextRecord,
    /// The last stable offset at that time. A record from there on can still be aborted.
    stable_end: Offset,
}

impl Tracker {
    /// Returns the partition that stood for a group's remainder in the last measurement.
    pub(crate) fn representative(&self, group: &str) -> Option<&TopicPartition> {
        self.groups.get(group)?.representative.as_ref()
    }

    /// Pairs each partition of the groups with its history and its log, if that is available.
    fn rows<'a>(
        &'a self,
        groups: &'a [GroupCommits],
        logs: &'a Logs,
    ) -> impl Iterator<Item = (&'a TopicPartition, Progress, Option<&'a History>, LogBounds)> {
        groups.iter().flat_map(move |group| {
            let known = self.groups.get(&group.group);
            group.partitions.iter().filter_map(move |(name, progress)| {
                let history = known.and_then(|known| known.partitions.get(name));
                let log = logs.get(name)?;
                let history = history.filter(|history| !history.is_of_other_topic(log));
                Some((name, *progress, history, log.bounds))
            })
        })
    }

    /// Whether an offset is below the log start, and that deletion is not counted yet.
    pub(crate) fn suspects_deletion(&self, groups: &[GroupCommits], logs: &Logs) -> bool {
        self.rows(groups, logs).any(|(_, progress, history, log)| {
            let counted = history.map_or(Offset::ZERO, |history| history.deleted_until);
            progress
                .start()
                .is_some_and(|it| it.max(counted) < log.start)
        })
    }

    /// Returns up to `count_max` searches, starting with the partitions that have waited longest.
    pub(crate) fn searches(
        &self,
        groups: &[GroupCommits],
        logs: &Logs,
        count_max: usize,
    ) -> Vec<Target> {
        let new = History::default();
        let mut wanted: Vec<_> = self
            .rows(groups, logs)
            .filter_map(|(name, progress, history, bounds)| {
                let history = history.unwrap_or(&new);
                let from = history.wanted_search(progress, bounds)?;
                Some((history.searched_at, Target::new(name, from)))
            })
            .collect();
        wanted.sort_unstable();
        let mut seen = BTreeSet::new();
        wanted
            .into_iter()
            .map(|(_, target)| target)
            .filter(|target| seen.insert(target.clone()))
            .take(count_max)
            .collect()
    }

    /// Evaluates a measurement, and forgets the groups and partitions that it does not contain.
    pub(crate) fn evaluate(
        &mut self,
        groups: Vec<GroupCommits>,
        logs: &Logs,
        searches: &Searches,
        now: Timestamp,
    ) -> LagReport {
        let mut before = std::mem::take(&mut self.groups);
        let mut report = LagReport::default();
        for group in groups {
            if group.partitions.is_empty() && group.remainder.partitions() == 0 {
                continue;
            }
            let mut history = before.remove(&group.group).unwrap_or_default();
            history
                .representative
                .clone_from(&group.remainder.representative);
            let lag = GroupLag {
                partitions: history.evaluate(group.partitions, logs, searches, now),
                left_out: group.remainder.partitions(),
                remainder: group.remainder,
                is_inactive: group.members == 0,
                members: group.members,
                has_commits: group.has_commits,
                measured_at: now.0,
            };
            report.groups.insert(Arc::clone(&group.group), lag);
            self.groups.insert(group.group, history);
        }
        report
    }
}

/// Replaces each offset below the log start with the one in `later`, which was read after `logs`.
pub(crate) fn confirm_deletions(groups: &mut [GroupCommits], later: &[GroupOffsets], logs: &Logs) {
    let later: BTreeMap<_, _> = later
        .iter()
        .map(|it| (&it.group, &it.offsets))
        .collect_tree();
    for group in groups {
        let later = later.get(&group.group).map_or(&[][..], |it| it.as_slice());
        for (name, progress) in &mut group.partitions {
            let Some(log) = logs.get(name) else { continue };
            if progress.start().is_some_and(|it| it < log.bounds.start) {
                let found = later.binary_search_by(|(other, _)| other.cmp(name));
                let found = found.ok().map(|at| later[at].1);
                // An offset beyond the sampled end needs the bounds of the next measurement.
                let found = found.filter(|it| it.offset().is_none_or(|it| it <= log.log_end));
                *progress = found.unwrap_or(Progress::Unavailable);
            }
        }
    }
}

impl GroupHistory {
    fn evaluate(
        &mut self,
        partitions: Vec<(TopicPartition, Progress)>,
        logs: &Logs,
        searches: &Searches,
        now: Timestamp,
    ) -> Vec<PartitionLag> {
        let mut before = std::mem::take(&mut self.partitions);
        let mut totals = Totals::default();
        let mut rows = Vec::with_capacity(partitions.len());
        let mut overdue_rows = Vec::new();
        for (name, progress) in partitions {
            let mut history = before.remove(&name).unwrap_or_default();
            if logs
                .get(&name)
                .is_some_and(|log| history.is_of_other_topic(log))
            {
                history = History {
                    deleted: history.deleted,
                    ..History::default()
                };
            }
            let previous = history.bounds;
            let lag = match logs.get(&name) {
                Some(log) if progress != Progress::Unavailable => {
                    history.record_search(&name, progress, log.bounds, searches, now);
                    history.evaluate(progress, *log, now)
                }
                _ => Lag::UNKNOWN,
            };
            // The growth of a partition that no client may want says nothing about the others.
            let previous = previous.filter(|_| progress != Progress::Unclaimed);
            let overdue = previous.map_or(0, |bounds| {
                let offset = progress.offset().unwrap_or(bounds.start);
                let waiting = progress.waiting().map_or(0, |waiting| waiting.records());
                bounds
                    .stable_end
                    .0
                    .saturating_sub(offset.0)
                    .saturating_sub(waiting)
                    .max(0)
            });
            if overdue > 0 && lag.verdict <= Verdict::Pending {
                overdue_rows.push(rows.len());
            }
            let offset = progress.offset().map(|offset| offset.0);
            totals.overdue = totals.overdue.saturating_add(overdue);
            totals.offsets = totals.offsets.saturating_add(offset.unwrap_or(0));
            let commits = history.window.commits();
            rows.push(PartitionLag {
                topic: Arc::clone(&name.topic),
                partition: name.partition,
                offset,
                lag: Lag {
                    deleted: history.deleted,
                    ..lag
                },
                first: commits.front().map(Into::into),
                last: commits.back().map(Into::into),
                commits: commits.len(),
                waiting: progress.waiting(),
            });
            self.partitions.insert(name, history);
        }
        if self.trend.falls_behind(totals) {
            for at in overdue_rows {
                rows[at].lag.verdict = Verdict::FallingBehind;
            }
        }
        rows
    }
}

impl History {
    /// Whether the topic was deleted and created again since the previous measurement.
    fn is_of_other_topic(&self, log: &LogState) -> bool {
        self.topic_id
            .zip(log.topic_id)
            .is_some_and(|(known, current)| known != current)
    }

    /// Returns `offset`, or the end of the range without records that is known to follow it.
    fn skip(&self, offset: Offset) -> Offset {
        self.search
            .filter(|search| search.from <= offset)
            .map_or(offset, |search| search.next.offset.max(offset))
    }

    /// Returns the lowest offset that can hold an unread record.
    fn first_unread(&self, progress: Progress, bounds: LogBounds) -> Offset {
        let ready = progress.waiting().map(|waiting| waiting.first_ready);
        let first = self.skip(progress.start().max(ready).unwrap_or(bounds.start));
        self.skip(first.max(bounds.start))
    }

    /// Returns the timestamp of the record at `offset`, if the last search has found it.
    fn timestamp_at(&self, offset: Offset, bounds: LogBounds) -> Option<Timestamp> {
        let search = self.search.filter(|search| search.next.offset == offset)?;
        let is_current = offset < search.stable_end || search.stable_end == bounds.stable_end;
        search.next.timestamp.filter(|_| is_current)
    }

    fn wanted_search(&self, progress: Progress, bounds: LogBounds) -> Option<Offset> {
        let from = self.first_unread(progress, bounds);
        let is_known = from >= bounds.end || self.timestamp_at(from, bounds).is_some();
        (!is_known && progress != Progress::Unavailable).then_some(from)
    }

    fn record_search(
        &mut self,
        name: &TopicPartition,
        progress: Progress,
        bounds: LogBounds,
        searches: &Searches,
        now: Timestamp,
    ) {
        let Some(from) = self.wanted_search(progress, bounds) else {
            return;
        };
        let Some(result) = searches.get(&Target::new(name, from)) else {
            return;
        };
        self.searched_at = Some(now);
        if let Some(next) = *result {
            let continued = self.search.filter(|search| search.next.offset == from);
            self.search = Some(Search {
                from: continued.map_or(from, |search| search.from),
                next,
                stable_end: bounds.stable_end,
            });
        }
    }

    fn record_bounds(&mut self, log: &LogState) {
        self.topic_id = log.topic_id.or(self.topic_id);
        let previous = self.bounds.replace(log.bounds);
        if previous.is_some_and(|previous| log.log_end < previous.end) {
            // The log was truncated or recreated, so its offsets will hold other records.
            self.search = None;
            self.floor = None;
            self.deleted_until = self.deleted_until.min(log.bounds.start);
        }
        let is_held = previous.is_some_and(|previous| previous.blocks(log.bounds.stable_end));
        self.has_stable_end_moved |= previous.is_some() && !is_held;
        self.stable_intervals = if is_held {
            self.stable_intervals.saturating_add(1)
        } else {
            0
        };
    }

    fn evaluate(&mut self, progress: Progress, log: LogState, now: Timestamp) -> Lag {
        let is_behind_start = |known| self.first_unread(progress, known) < log.bounds.start;
        self.may_have_missed = progress == Progress::Missing
            && (self.may_have_missed || self.bounds.is_some_and(is_behind_start));
        self.record_bounds(&log);
        let bounds = log.bounds_for(progress.offset());
        let backlog = self.backlog(progress, bounds).without(progress.waiting());
        let first = self.first_unread(progress, bounds);
        let is_waiting = bounds.blocks(first);
        let has_read_all = first >= bounds.end;
        let status = self.status(progress, bounds.end, is_waiting || has_read_all, now);
        let verdict = match backlog {
            Backlog::Deleted { .. } | Backlog::BeyondEnd => backlog.verdict(),
            _ if is_waiting && self.stable_intervals >= BLOCKED_INTERVALS => Verdict::Blocked,
            _ if self.may_have_missed => Verdict::Uncommitted,
            _ if is_waiting && !self.has_stable_end_moved => {
                backlog.verdict().max(Verdict::Pending)
            }
            _ if has_read_all => status,
            _ => backlog.verdict().max(status),
        };
        let age_ms = self.age_ms(backlog, first, bounds, now);
        Lag {
            records: backlog.records(),
            age_ms,
            verdict,
            deleted: self.deleted,
            retention_percent: retention_percent(backlog.records(), age_ms, &log),
        }
    }

    /// Returns the backlog, and counts the deleted records in it.
    fn backlog(&mut self, progress: Progress, bounds: LogBounds) -> Backlog {
        // The deletion of transaction markers loses nothing.
        let past_markers = |offset| self.skip(offset).min(bounds.start).max(offset);
        let offset = progress.offset().map(past_markers);
        let Some((start, offset)) = progress.start().map(past_markers).zip(offset) else {
            return Backlog::new(None, Some(bounds));
        };
        // For the other groups, both offsets are the committed one.
        let backlog = Backlog::of_share_group(start, offset, bounds);
        if let Backlog::Deleted { .. } = backlog {
            let at_start = i64::from(start >= self.deleted_until);
            let new = (bounds.start - offset.max(self.deleted_until)).max(at_start);
            self.deleted = self.deleted.saturating_add(new);
            self.deleted_until = self.deleted_until.max(bounds.start);
        }
        backlog
    }

    /// Applies Burrow's rules. A group that has read all it can counts as being at the end.
    fn status(
        &mut self,
        progress: Progress,
        end: Offset,
        has_read_all: bool,
        now: Timestamp,
    ) -> Verdict {
        let Some(offset) = progress.offset() else {
            self.window = LagWindow::default();
            return Verdict::Ok;
        };
        let due_end = end + -progress.waiting().map_or(0, |waiting| waiting.records());
        let end = if has_read_all {
            offset.min(end)
        } else {
            due_end.max(offset.min(end))
        };
        match progress {
            Progress::Committed { at, .. } => self.window.record(offset, at, end, now),
            _ => self.window.record_progress(offset, end, now),
        }
        let commits = self.window.commits();
        let has_history = commits.len() > 1 || commits.iter().any(|it| it.lag == Some(0));
        match self.window.status(end, now) {
            LagStatus::Ok if offset < end && !has_history => Verdict::Pending,
            LagStatus::Ok => Verdict::Ok,
            LagStatus::Warning => Verdict::FallingBehind,
            LagStatus::Stop => Verdict::Stopped,
            LagStatus::Stall => Verdict::Stalled,
            LagStatus::Rewind => Verdict::Rewound,
        }
    }

    fn age_ms(
        &mut self,
        backlog: Backlog,
        first: Offset,
        bounds: LogBounds,
        now: Timestamp,
    ) -> Estimate {
        if backlog == Backlog::BeyondEnd {
            return Estimate::UNKNOWN;
        }
        if first >= bounds.end || backlog == Backlog::Exact(0) {
            self.floor = Some((bounds.end, now));
            return Estimate::exact(0);
        }
        if let Some(timestamp) = self.timestamp_at(first, bounds) {
            let age_ms = backlog.age_ms(Some(timestamp), now);
            self.floor = age_ms.value().map(|_| (first, timestamp));
            return age_ms;
        }
        match self.floor {
            Some((offset, at)) if offset <= first => Estimate::at_most(now.0.saturating_sub(at.0)),
            _ => Estimate::UNKNOWN,
        }
    }
}

/// Returns how close the unread records are to a retention limit. Upper bounds do not count: the
/// oldest record of any log is close to deletion.
fn retention_percent(records: Estimate, age_ms: Estimate, log: &LogState) -> Option<u32> {
    let exact = |estimate: Estimate| estimate.value().filter(|_| estimate.is_exact());
    let records = exact(records)?;
    let percent = |used: f64, limit: f64| (100.0 * used / limit.max(1.0)) as u32;
    let by_time = exact(age_ms).zip(log.retention_ms);
    let by_time = by_time.map(|(age, limit)| percent(age as f64, limit as f64));
    let bytes = share(log.bytes, records, log.bounds.end - log.bounds.start);
    let by_size = log.retention_bytes;
    by_time.max(by_size.map(|limit| percent(bytes as f64, limit as f64)))
}

#[cfg(test)]
mod tests;
