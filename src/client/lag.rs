//! What is known about the records that a group has not read. The broker's monitoring, the console
//! and the commands share these types, so that they agree.
//!
//! Invariant: a quantity that is unknown or only bounded never becomes an exact number, and a sum
//! that includes it does not either.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::SharePartitionOffsetInfo;
use milena_wire::model::share::Waiting;
use milena_wire::model::{Offset, ShortDuration, Timestamp, TopicPartition, shell_operand, shown};
use milena_wire::record::{AbortedTransactions, BatchHeader, TimestampType};

/// A record whose timestamp is at most this far in the future counts as new.
const CLOCK_SKEW_MS_MAX: i64 = 1_000;

/// The offsets of a partition that determine the lag of its consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogBounds {
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset, at which `read_committed` consumers stop.
    pub stable_end: Offset,
    /// The high watermark.
    pub end: Offset,
}

impl LogBounds {
    /// Whether an open transaction starts at `offset`, so that a `read_committed` consumer waits
    /// there.
    pub fn blocks(&self, offset: Offset) -> bool {
        offset == self.stable_end && offset < self.end
    }
}

/// A quantity that is known exactly, within bounds, or not at all. The default is exactly zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estimate {
    min: i64,
    max: Option<i64>,
}

impl Default for Estimate {
    fn default() -> Estimate {
        Estimate::exact(0)
    }
}

impl Estimate {
    /// A quantity without known bounds.
    pub const UNKNOWN: Estimate = Estimate { min: 0, max: None };

    /// Creates an exact quantity. A negative value counts as zero.
    pub fn exact(value: i64) -> Estimate {
        Estimate {
            min: value.max(0),
            max: Some(value.max(0)),
        }
    }

    /// Creates a quantity between zero and `value`.
    pub fn at_most(value: i64) -> Estimate {
        Estimate {
            min: 0,
            max: Some(value.max(0)),
        }
    }

    fn at_least(value: i64) -> Estimate {
        Estimate {
            min: value,
            max: None,
        }
    }

    /// Whether the value is known exactly.
    pub fn is_exact(self) -> bool {
        self.max == Some(self.min)
    }

    /// Returns the upper bound, or else a lower bound above zero.
    pub fn value(self) -> Option<i64> {
        self.max.or((self.min > 0).then_some(self.min))
    }

    /// Returns the sum of two quantities.
    pub fn plus(self, other: Estimate) -> Estimate {
        self.combine(other, i64::saturating_add)
    }

    /// Returns the larger of two quantities.
    pub fn larger(self, other: Estimate) -> Estimate {
        self.combine(other, i64::max)
    }

    fn combine(self, other: Estimate, operation: fn(i64, i64) -> i64) -> Estimate {
        Estimate {
            min: operation(self.min, other.min),
            max: self.max.zip(other.max).map(|(a, b)| operation(a, b)),
        }
    }

    /// Formats the quantity as `5`, `at most 5`, `at least 5` or `unknown`.
    pub fn describe(self, format: impl Fn(i64) -> String) -> String {
        match self.value().map(format) {
            None => "unknown".to_owned(),
            Some(value) if self.is_exact() => value,
            Some(value) if self.max.is_some() => format!("at most {value}"),
            Some(value) => format!("at least {value}"),
        }
    }

    /// Like [`Estimate::describe`], for a duration in milliseconds.
    pub fn describe_ms(self) -> String {
        self.describe(|ms| match ms {
            0 => "0 s".to_owned(),
            ms => ShortDuration(ms).to_string(),
        })
    }
}

/// What is known about a group's unread records in one partition. As in Kafka, the numbers count
/// offsets, which include transaction markers and records that compaction has removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backlog {
    /// This many records follow the group's offset.
    Exact(i64),
    /// The group has no offset, and the partition has this many records.
    AtMost(i64),
    /// The group's offset is below the log start offset.
    Deleted {
        /// The unread records that were deleted.
        deleted: Estimate,
        /// The unread records that remain.
        retained: Estimate,
    },
    /// The group's offset is beyond the end of the log, so the group may skip new records.
    BeyondEnd,
    /// The group's offset or the end of the log is unavailable.
    Unknown,
}

impl Backlog {
    /// Leaves out the records of a share group that are not due yet.
    #[must_use]
    pub fn without(self, waiting: Option<Waiting>) -> Backlog {
        match (self, waiting) {
            (Backlog::Exact(records), Some(waiting)) => {
                Backlog::Exact(records.saturating_sub(waiting.records()).max(0))
            }
            _ => self,
        }
    }

    /// Compares a group's offset, if it has one, with the bounds of the log, if they are available.
    pub fn new(offset: Option<Offset>, bounds: Option<LogBounds>) -> Backlog {
        let Some(LogBounds { start, end, .. }) = bounds else {
            return Backlog::Unknown;
        };
        let retained = end.0.saturating_sub(start.0).max(0);
        match offset {
            None if retained == 0 => Backlog::Exact(0),
            None => Backlog::AtMost(retained),
            Some(offset) if offset > end => Backlog::BeyondEnd,
            Some(offset) if offset < start => Backlog::Deleted {
                deleted: Estimate::exact(start.0.saturating_sub(offset.0)),
                retained: Estimate::exact(retained),
            },
            Some(offset) => Backlog::Exact(end.0.saturating_sub(offset.0)),
        }
    }

    /// Like [`Backlog::new`], for a share group. `offset` adds the finished records to its `start`
    /// offset. The record at the start is unfinished, but it is unknown where the others are.
    pub fn of_share_group(start: Offset, offset: Offset, bounds: LogBounds) -> Backlog {
        let backlog = Backlog::new(Some(offset), Some(bounds));
        if start >= bounds.start || start == offset || offset >= bounds.end {
            return backlog;
        }
        let deleted = bounds.start.0.saturating_sub(offset.0).max(1);
        Backlog::Deleted {
            deleted: Estimate::at_least(deleted),
            retained: Estimate::at_most(bounds.end.0.saturating_sub(offset.0) - deleted),
        }
    }

    /// Returns the number of records that the group can still read.
    pub fn records(self) -> Estimate {
        match self {
            Backlog::Exact(records) => Estimate::exact(records),
            Backlog::Deleted { retained, .. } => retained,
            Backlog::AtMost(records) => Estimate::at_most(records),
            Backlog::BeyondEnd | Backlog::Unknown => Estimate::UNKNOWN,
        }
    }

    /// Returns the age in milliseconds of the oldest unread record, given its timestamp. A timestamp
    /// in the future says nothing about the age.
    pub fn age_ms(self, oldest: Option<Timestamp>, now: Timestamp) -> Estimate {
        let age = oldest
            .filter(|oldest| oldest.0 >= 0)
            .map(|oldest| now.0.saturating_sub(oldest.0))
            .filter(|age| *age >= -CLOCK_SKEW_MS_MAX);
        let records = self.records();
        match (records.value(), age) {
            (Some(0), _) => Estimate::exact(0),
            (None, _) | (_, None) => Estimate::UNKNOWN,
            (_, Some(age)) if records.is_exact() => Estimate::exact(age),
            (_, Some(age)) => Estimate::at_most(age),
        }
    }

    /// Returns the verdict that needs no history of commits.
    pub fn verdict(self) -> Verdict {
        match self {
            Backlog::Exact(_) => Verdict::Ok,
            Backlog::AtMost(_) => Verdict::Uncommitted,
            Backlog::Deleted { .. } => Verdict::Deleted,
            Backlog::BeyondEnd => Verdict::BeyondEnd,
            Backlog::Unknown => Verdict::Unknown,
        }
    }
}

/// A group's position in a partition, as the admin client reports it.
#[derive(Debug, Clone, Copy)]
pub enum Position {
    /// The committed offset, if there is one.
    Committed(Option<Offset>),
    /// The delivery state of a share group.
    Share(SharePartitionOffsetInfo),
}

impl Position {
    /// Returns the offset before which the group has finished all records.
    pub fn offset(self) -> Option<Offset> {
        match self {
            Position::Committed(offset) => offset,
            Position::Share(info) => info.start_offset,
        }
    }

    /// Returns the backlog. That of a share group excludes the finished records after its start
    /// offset.
    pub fn backlog(self, bounds: Option<LogBounds>) -> Backlog {
        let backlog = Backlog::new(self.offset(), bounds);
        let (Position::Share(info), Some(start), Some(bounds)) = (self, self.offset(), bounds)
        else {
            return backlog;
        };
        match info.lag {
            _ if backlog == Backlog::BeyondEnd => backlog,
            None => Backlog::Unknown,
            Some(lag) => match backlog {
                Backlog::Deleted { .. } => {
                    let offset = Offset(bounds.end.0.saturating_sub(lag));
                    Backlog::of_share_group(start, offset, bounds)
                }
                _ => Backlog::Exact(lag),
            },
        }
    }
}

/// The evaluation of a group's lag, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    /// The group keeps up.
    #[default]
    Ok,
    /// The group lags, and too few of its commits were sampled to show a trend.
    Pending,
    /// The group has no offset for a partition that has records.
    Uncommitted,
    /// The lag could not be measured.
    Unknown,
    /// The group has read everything before an open transaction.
    Blocked,
    /// The group commits, but its lag grows.
    FallingBehind,
    /// The group lags and no longer commits.
    Stopped,
    /// The group lags and keeps committing the same offset.
    Stalled,
    /// The committed offset moved backwards.
    Rewound,
    /// The group's offset is beyond the end of the log.
    BeyondEnd,
    /// Records were deleted before the group read them.
    Deleted,
}

impl Verdict {
    /// Returns the name in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Pending => "pending",
            Verdict::Uncommitted => "uncommitted",
            Verdict::Unknown => "unknown",
            Verdict::Blocked => "blocked",
            Verdict::FallingBehind => "falling-behind",
            Verdict::Stopped => "stopped",
            Verdict::Stalled => "stalled",
            Verdict::Rewound => "rewound",
            Verdict::BeyondEnd => "beyond-end",
            Verdict::Deleted => "deleted",
        }
    }
}

/// The share of a retention limit from which unread records count as about to be deleted. The alert
/// rules use the same value.
const EXPIRING_PERCENT: u32 = 80;

/// The lag of a group on one or more partitions. The default is that of no partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// The unread records.
    pub records: Estimate,
    /// The age of the oldest unread record in milliseconds.
    pub age_ms: Estimate,
    /// The worst verdict.
    pub verdict: Verdict,
    /// The unread records that were deleted since the coordinator began to measure the group.
    pub deleted: i64,
    /// The largest percentage of `retention.ms` or `retention.bytes` that unread records have
    /// reached, or `None` if no limit applies or the percentage is unknown.
    pub retention_percent: Option<u32>,
}

impl Lag {
    /// The lag of partitions that could not be measured.
    pub const UNKNOWN: Lag = Lag {
        records: Estimate::UNKNOWN,
        age_ms: Estimate::UNKNOWN,
        verdict: Verdict::Unknown,
        deleted: 0,
        retention_percent: None,
    };

    /// Returns the lag on the partitions of both.
    pub fn plus(self, other: Lag) -> Lag {
        Lag {
            records: self.records.plus(other.records),
            age_ms: self.age_ms.larger(other.age_ms),
            verdict: self.verdict.max(other.verdict),
            deleted: self.deleted.saturating_add(other.deleted),
            retention_percent: self.retention_percent.max(other.retention_percent),
        }
    }

    /// Whether retention is about to delete unread records.
    pub fn is_expiring(self) -> bool {
        self.retention_percent >= Some(EXPIRING_PERCENT)
    }
}

/// The result of a search for the first record at or after an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextRecord {
    /// The offset of the record, or the offset at which the search ended without one.
    pub offset: Offset,
    /// The timestamp of the first record in its batch, or `None` if no record was found.
    pub timestamp: Option<Timestamp>,
}

impl NextRecord {
    /// Searches batches that start with the one containing `from`. It skips transaction markers,
    /// aborted transactions and empty batches, which a group need not commit to be up to date.
    pub fn find(
        headers: impl IntoIterator<Item = BatchHeader>,
        from: Offset,
        mut aborted: AbortedTransactions,
    ) -> NextRecord {
        let mut offset = from;
        for header in headers {
            let is_aborted = aborted.is_aborted(&header);
            if is_aborted || header.is_control() || header.records_count == 0 {
                offset = offset.max(header.next_offset());
                continue;
            }
            let timestamp = if header.timestamp_type() == TimestampType::LogAppendTime {
                header.max_timestamp
            } else {
                // In a compacted batch, the base timestamp can be a later delete horizon.
                header.base_timestamp.min(header.max_timestamp)
            };
            return NextRecord {
                offset: offset.max(header.base_offset),
                timestamp: Some(timestamp),
            };
        }
        NextRecord {
            offset,
            timestamp: None,
        }
    }
}

/// The oldest open transaction of a partition, which holds back its last stable offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset of the transaction's first record.
    pub start: Offset,
    /// The id of its producer.
    pub producer_id: i64,
    /// Its transactional id, or `None` if no coordinator lists it for this client.
    pub transactional_id: Option<String>,
}

impl OpenTransaction {
    /// Returns the command with which to investigate the transaction.
    pub fn command(&self) -> String {
        match &self.transactional_id {
            Some(id) => format!("milena why transaction {}", shell_operand(id)),
            None => format!(
                "milena transactions find-hanging --topic {} --partition {}",
                self.partition.topic, self.partition.partition
            ),
        }
    }
}

impl fmt::Display for OpenTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.transactional_id {
            Some(id) => write!(f, "open transaction {}", shown(id))?,
            None => write!(f, "an open transaction of producer {}", self.producer_id)?,
        }
        write!(f, " at offset {} of {}", self.start, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Option<LogBounds> = Some(LogBounds {
        start: Offset(10),
        stable_end: Offset(30),
        end: Offset(30),
    });

    fn total(backlogs: &[Backlog]) -> String {
        let records = backlogs.iter().map(|backlog| backlog.records());
        let sum = records.fold(Estimate::default(), Estimate::plus);
        sum.describe(|number| number.to_string())
    }

    #[test]
    fn a_sum_is_exact_only_if_all_its_parts_are() {
        let at = |offset| Backlog::new(Some(Offset(offset)), BOUNDS);
        let uncommitted = Backlog::new(None, BOUNDS);
        let leaderless = Backlog::new(Some(Offset(30)), None);
        assert_eq!(total(&[at(30), at(25)]), "5");
        assert_eq!(total(&[at(25), uncommitted]), "at most 25");
        assert_eq!(total(&[at(25), uncommitted, leaderless]), "at least 5");
        assert_eq!(total(&[at(30), leaderless]), "unknown");
        assert_eq!(total(&[at(31)]), "unknown");
        assert_eq!(total(&[at(4)]), "20");
    }

    #[test]
    fn finished_records_of_a_share_group_are_neither_unread_nor_deleted() {
        let backlog = |start, lag| {
            let info = SharePartitionOffsetInfo {
                start_offset: Some(Offset(start)),
                leader_epoch: None,
                lag,
            };
            Position::Share(info).backlog(BOUNDS)
        };
        assert_eq!(backlog(20, Some(3)), Backlog::Exact(3));
        assert_eq!(backlog(20, None), Backlog::Unknown);
        assert_eq!(backlog(40, Some(0)), Backlog::BeyondEnd);
        let deleted = |deleted, retained| Backlog::Deleted { deleted, retained };
        let (exact, at_least, at_most) = (Estimate::exact, Estimate::at_least, Estimate::at_most);
        assert_eq!(backlog(0, Some(30)), deleted(exact(10), exact(20)));
        assert_eq!(backlog(0, Some(24)), deleted(at_least(4), at_most(20)));
        assert_eq!(backlog(0, Some(10)), deleted(at_least(1), at_most(9)));
    }
}
