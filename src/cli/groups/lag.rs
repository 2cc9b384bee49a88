//! What the group commands and `milena why group` report about lag beyond the columns of Kafka's
//! tools: bounds for partitions without an offset, deleted records, open transactions, and the age
//! of the oldest unread record.

use std::collections::{BTreeMap, BTreeSet};

use chrono::Utc;
use serde_json::{Value, json};

use super::kind::{Kind, Positions, only};
use crate::session::Session;
use crate::table::NOTHING;
use milena_client::lag::{Backlog, Estimate, LogBounds, NextRecord, OpenTransaction, Position};
use milena_client::{Admin, ClientError};
use milena_toolkit::time;
use milena_wire::CollectTree as _;
use milena_wire::model::share::Waiting;
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

/// The maximum number of partitions or transactions that a note names.
const NAMED_MAX: usize = 5;

/// The lag of a group on one partition.
struct PartitionLag {
    backlog: Backlog,
    age_ms: Estimate,
    /// Whether the next record belongs to an open transaction.
    is_blocked: bool,
    is_share: bool,
    /// The records of a share group that are not due yet. `backlog` does not count them.
    waiting: Option<Waiting>,
}

/// The current lag of a group.
#[derive(Default)]
pub(crate) struct GroupLag {
    partitions: BTreeMap<TopicPartition, PartitionLag>,
    transactions: Vec<OpenTransaction>,
    has_ages: bool,
    /// Whether the group has a topic that could not be described, so that partitions may be missing.
    is_partial: bool,
}

impl GroupLag {
    /// Measures the lag at these positions, and on the other partitions of their topics. With
    /// `has_ages`, it fetches a batch of each partition that has unread records. With
    /// `has_hidden_topics`, the broker has omitted some of the positions.
    pub(super) async fn measure(
        admin: &Admin,
        id: &str,
        positions: &Positions,
        has_ages: bool,
        has_hidden_topics: bool,
    ) -> Result<GroupLag, ClientError> {
        let mut positions: BTreeMap<_, _> = positions
            .iter()
            .map(|(tp, it)| (tp.clone(), it.0))
            .collect_tree();
        let is_share = positions
            .values()
            .any(|position| matches!(position, Position::Share(_)));
        let mut waiting = BTreeMap::new();
        if is_share {
            waiting = admin.waiting_records(id.to_owned()).await?;
        }
        let is_partial = !add_other_partitions(admin, &mut positions).await || has_hidden_topics;
        let bounds = admin
            .log_bounds(positions.keys().cloned().collect_tree())
            .await?;
        let unread = positions.iter().filter_map(|(partition, position)| {
            let bounds = *bounds.get(partition)?;
            let first = first_unread(*position, waiting.get(partition).copied(), bounds);
            (has_ages && first < bounds.end).then(|| (partition.clone(), (first, bounds)))
        });
        let next = admin.next_records(unread.collect_tree()).await?;
        let now = Timestamp(Utc::now().timestamp_millis());
        let partitions: BTreeMap<_, _> = positions
            .into_iter()
            .map(|(partition, position)| {
                let bounds = bounds.get(&partition).copied();
                let lag = PartitionLag::new(
                    position,
                    waiting.get(&partition).copied(),
                    bounds,
                    next.get(&partition),
                    now,
                );
                (partition, lag)
            })
            .collect_tree();
        let blocked = partitions.iter().filter(|(_, lag)| lag.is_blocked);
        let blocked = blocked
            .map(|(partition, _)| partition.clone())
            .collect_tree();
        let transactions = admin.open_transactions(blocked).await?;
        Ok(GroupLag {
            partitions,
            transactions: transactions.into_values().collect(),
            has_ages,
            is_partial,
        })
    }

    /// Measures the lag of a group of any type.
    pub(crate) async fn of_group(
        admin: &Admin,
        id: &str,
        has_hidden_topics: bool,
    ) -> Result<GroupLag, ClientError> {
        let mut positions = Positions::new();
        for kind in [Kind::Consumer, Kind::Streams, Kind::Share] {
            match only(kind.describe(admin, vec![id.to_owned()]).await?) {
                Ok(group) => {
                    positions = kind.positions(admin, &group).await?;
                    break;
                }
                // The group has another protocol type than `consumer`.
                Err(ClientError::Invalid(_)) => break,
                Err(error)
                    if kind == Kind::Share || error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        GroupLag::measure(admin, id, &positions, true, has_hidden_topics).await
    }

    /// Describes the total, or returns `None` if the group has no partitions.
    pub(crate) fn summary(&self) -> Option<String> {
        let (records, age_ms) = self.total()?;
        let text = records.describe(|count| plural(count, "record"));
        Some(match age_ms.value() {
            _ if records.value().is_none() => text,
            Some(0) => text,
            Some(_) => format!("{text}; the oldest is {} old", age_ms.describe_ms()),
            None => format!("{text}; the age of the oldest is unknown"),
        })
    }

    /// Describes the records that are not due yet, if there are any.
    pub(crate) fn waiting_summary(&self) -> Option<String> {
        let waiting = self.waiting().filter(|waiting| waiting.records() > 0)?;
        let next = waiting
            .next_due
            .map(|due| format!("; the next is due at {}", time::format(due)));
        Some(format!(
            "{} in backoff and {} scheduled{}",
            plural(waiting.in_backoff, "record"),
            waiting.scheduled,
            next.unwrap_or_default()
        ))
    }

    fn waiting(&self) -> Option<Waiting> {
        self.partitions
            .values()
            .filter_map(|lag| lag.waiting)
            .reduce(Waiting::plus)
    }

    fn total(&self) -> Option<(Estimate, Estimate)> {
        let lags = self.partitions.values();
        let omitted = self
            .is_partial
            .then_some((Estimate::UNKNOWN, Estimate::UNKNOWN));
        lags.map(|lag| (lag.backlog.records(), lag.age_ms))
            .chain(omitted)
            .reduce(|one, other| (one.0.plus(other.0), one.1.larger(other.1)))
    }

    /// Returns a sentence for each condition that the numbers do not show.
    pub(crate) fn notes(&self) -> Vec<String> {
        let uncommitted = self.select(|lag| match lag.backlog {
            Backlog::AtMost(records) => Some(records),
            _ => None,
        });
        let deleted = self.select(|lag| match lag.backlog {
            Backlog::Deleted { deleted, .. } => deleted.value(),
            _ => None,
        });
        let may_have_lost_more = self.partitions.values().any(
            |lag| matches!(lag.backlog, Backlog::Deleted { deleted, .. } if !deleted.is_exact()),
        );
        let beyond = self.select(|lag| (lag.backlog == Backlog::BeyondEnd).then_some(0));
        let is_share = self.partitions.values().any(|lag| lag.is_share);
        let unknown = self.select(|lag| (lag.backlog == Backlog::Unknown).then_some(0));
        let blocked = self.select(|lag| lag.is_blocked.then_some(0));
        let full = self.select(|lag| lag.waiting?.is_full.then_some(0));
        let notes = [
            full.map(|(names, _)| format!("so many records wait in {names} that later ones are held back; the limit is share.partition.max.record.locks")),
            uncommitted.map(|(names, count)| {
                let records = plural(count, "record");
                format!("no offset for {names}, where up to {records} may be unread")
            }),
            deleted.map(|(names, count)| {
                let bound = if may_have_lost_more { "at least " } else { "" };
                format!("{bound}{} deleted from {names}", plural(count, "unread record"))
            }),
            beyond.map(|(names, _)| {
                if is_share {
                    format!("the start offset is beyond the end of {names}; if the log was truncated, the group continues from that point by itself, and otherwise it may skip new records")
                } else {
                    format!("the offset is beyond the end of {names}, so new records may be skipped; reset the offsets")
                }
            }),
            self.is_partial.then(|| "the lag omits topics that could not be described".to_owned()),
            unknown.map(|(names, _)| format!("the lag on {names} is unknown; check that it has a leader with milena why partition")),
            blocked
                .filter(|_| self.transactions.is_empty())
                .map(|(names, _)| format!("read_committed consumers are blocked by an open transaction in {names}")),
        ];
        let mut producers = BTreeSet::new();
        let transactions = self
            .transactions
            .iter()
            .filter(|open| producers.insert(open.producer_id))
            .take(NAMED_MAX)
            .map(|open| {
                let command = open.command();
                format!("read_committed consumers are blocked by {open}; see {command}")
            });
        notes.into_iter().flatten().chain(transactions).collect()
    }

    /// Returns the names of the partitions for which `count` returns a number, and the sum of those
    /// numbers.
    fn select(&self, count: impl Fn(&PartitionLag) -> Option<i64>) -> Option<(String, i64)> {
        let selected: Vec<_> = self
            .partitions
            .iter()
            .filter_map(|(partition, lag)| Some((partition, count(lag)?)))
            .collect();
        let sum = selected.iter().map(|it| it.1).reduce(i64::saturating_add)?;
        let named = selected.iter().take(NAMED_MAX);
        let mut names = named
            .map(|it| it.0.to_string())
            .collect::<Vec<_>>()
            .join(", ");
        if selected.len() > NAMED_MAX {
            names += &format!(" and {} more", selected.len() - NAMED_MAX);
        }
        Some((names, sum))
    }

    /// Prints the notes to standard error, which leaves the output of Kafka's tools unchanged.
    pub(super) fn print_notes(&self, session: &Session, group: &str) {
        let group = milena_wire::model::shown(group);
        if let Some(waiting) = self.waiting_summary() {
            session.note(&format!("Group '{group}': the lag includes {waiting}"));
        }
        for note in self.notes() {
            // A note can end with a command, so no period follows it.
            session.note(&format!("Warning: Group '{group}': {note}"));
        }
    }

    /// Returns the cell of a partition in the `LAG-SECONDS` column.
    pub(super) fn seconds(&self, partition: &TopicPartition) -> String {
        let age_ms = self.partitions.get(partition).map(|lag| lag.age_ms);
        match age_ms.and_then(|age| Some((age.value()? / 1_000, age.is_exact()))) {
            Some((seconds, true)) => seconds.to_string(),
            Some((seconds, false)) => format!("<={seconds}"),
            None => NOTHING.to_owned(),
        }
    }

    /// Adds the fields that Kafka's tools lack to the JSON object of a partition.
    pub(super) fn extend_json(&self, partition: &TopicPartition, mut object: Value) -> Value {
        if let Some(lag) = self.partitions.get(partition) {
            object["lagState"] = lag.state().into();
            object["unreadRecords"] = lag.backlog.records().value().into();
            if let Some(waiting) = lag.waiting {
                object["waiting"] = waiting_json(waiting);
            }
            if self.has_ages {
                object["lagSeconds"] = seconds(lag.age_ms).into();
            }
        }
        object
    }

    /// Returns the totals, or null if the group has no partitions.
    pub(crate) fn to_json(&self) -> Value {
        let Some((records, age_ms)) = self.total() else {
            return Value::Null;
        };
        let transactions = self.transactions.iter().map(|open| {
            json!({
                "topic": &*open.partition.topic,
                "partition": open.partition.partition,
                "offset": open.start.0,
                "producerId": open.producer_id,
                "transactionalId": open.transactional_id,
            })
        });
        let mut object = json!({
            "records": records.value(),
            "isExact": records.is_exact(),
            "seconds": seconds(age_ms),
            "blockedBy": transactions.collect::<Value>(),
            "warnings": self.notes(),
        });
        if let Some(waiting) = self.waiting() {
            object["waiting"] = waiting_json(waiting);
        }
        object
    }
}

impl PartitionLag {
    fn new(
        position: Position,
        waiting: Option<Waiting>,
        bounds: Option<LogBounds>,
        next: Option<&NextRecord>,
        now: Timestamp,
    ) -> PartitionLag {
        let backlog = position.backlog(bounds).without(waiting);
        let first =
            |bounds| next.map_or(first_unread(position, waiting, bounds), |next| next.offset);
        let has_only_markers = next
            .zip(bounds)
            .is_some_and(|(it, log)| it.offset >= log.end);
        PartitionLag {
            backlog,
            age_ms: if has_only_markers {
                Estimate::exact(0)
            } else {
                backlog.age_ms(next.and_then(|next| next.timestamp), now)
            },
            is_blocked: bounds.is_some_and(|bounds| bounds.blocks(first(bounds))),
            is_share: matches!(position, Position::Share(_)),
            waiting,
        }
    }

    fn state(&self) -> &'static str {
        match self.backlog {
            Backlog::Exact(_) => "exact",
            backlog => backlog.verdict().name(),
        }
    }
}

/// Adds the partitions without an offset of the topics in `positions`. Returns whether all topics
/// could be described.
async fn add_other_partitions(
    admin: &Admin,
    positions: &mut BTreeMap<TopicPartition, Position>,
) -> bool {
    let names: BTreeSet<String> = positions
        .keys()
        .map(|it| it.topic.to_string())
        .collect_tree();
    let Ok(topics) = admin.describe_topics(names.into_iter().collect()).await else {
        return false;
    };
    for topic in topics.values().flatten() {
        for index in (0..).take(topic.partitions.len()) {
            let partition = TopicPartition::new(topic.name.as_str(), index);
            positions
                .entry(partition)
                .or_insert(Position::Committed(None));
        }
    }
    topics.values().all(Result::is_ok)
}

fn first_unread(position: Position, waiting: Option<Waiting>, bounds: LogBounds) -> Offset {
    let ready = waiting.map(|waiting| waiting.first_ready);
    position
        .offset()
        .max(ready)
        .unwrap_or(bounds.start)
        .max(bounds.start)
}

fn waiting_json(waiting: Waiting) -> Value {
    json!({
        "inBackoff": waiting.in_backoff,
        "scheduled": waiting.scheduled,
        "nextDue": waiting.next_due.map(|due| due.0),
        "isLimitReached": waiting.is_full,
    })
}

fn seconds(ms: Estimate) -> Option<f64> {
    ms.value().map(|ms| ms as f64 / 1_000.0)
}

fn plural(count: i64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
