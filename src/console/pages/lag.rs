//! How a group's lag is shown: in lists, on the group's pages, and among the current problems.
//!
//! Invariant: a lag that is unknown or only bounded is labelled as such, and its verdict is not OK.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use maud::{Html, html};

use crate::context::Context;
use crate::format;
use crate::params::link;
use crate::widgets::{self, Tone, badge, stat};
use milena_client::lag::{Backlog, Estimate, Lag, LogBounds, OpenTransaction, Verdict};
use milena_wire::CollectTree as _;
use milena_wire::model::{TopicPartition, shown};

/// The headings of the columns of [`cells`].
pub(super) const HEADINGS: [&str; 3] = ["Verdict", "#Lag", "#Oldest unread"];
/// The maximum number of partitions whose open transaction a page looks up.
const TRANSACTIONS_MAX: usize = 50;

/// Returns the tone, the label and the meaning of a verdict. The meaning follows "The group".
fn describe(verdict: Verdict) -> (Tone, &'static str, &'static str) {
    let (tone, label) = match verdict {
        Verdict::Ok => (Tone::Good, "OK"),
        Verdict::Pending => (Tone::Plain, "Evaluating"),
        Verdict::Uncommitted => (Tone::Warn, "No offset"),
        Verdict::Unknown => (Tone::Warn, "Unknown"),
        Verdict::Blocked => (Tone::Warn, "Blocked"),
        Verdict::FallingBehind => (Tone::Warn, "Falling behind"),
        Verdict::Stopped => (Tone::Bad, "Stopped"),
        Verdict::Stalled => (Tone::Bad, "Stalled"),
        Verdict::Rewound => (Tone::Warn, "Rewound"),
        Verdict::BeyondEnd => (Tone::Bad, "Beyond the end"),
        Verdict::Deleted => (Tone::Bad, "Records lost"),
    };
    let meaning = match verdict {
        Verdict::Ok => "is not falling behind",
        Verdict::Pending => "has lag, and too few commits to show a trend",
        Verdict::Uncommitted => "has no offset for a partition that has records",
        Verdict::Unknown => "has a partition whose lag cannot be measured",
        Verdict::Blocked => "waits for an open transaction",
        Verdict::FallingBehind => "commits, but its lag keeps growing",
        Verdict::Stopped => "has lag and no longer commits",
        Verdict::Stalled => "has lag and keeps committing the same offset",
        Verdict::Rewound => "moved its offsets backwards",
        Verdict::BeyondEnd => "has an offset beyond the end of the log, and may skip records",
        Verdict::Deleted => "has not read records that are already deleted",
    };
    (tone, label, meaning)
}

fn records(lag: Lag) -> String {
    lag.records.describe(format::count)
}

/// Returns a group's sampled lag on the topics that the caller may describe.
pub(super) fn visible(cx: &Context, group: &str) -> Option<Lag> {
    let activity = cx.state.activity.borrow();
    let topics = activity.groups.get(group)?.iter();
    topics
        .filter(|entry| cx.sees_topic(&entry.topic))
        .map(|entry| entry.lag)
        .reduce(Lag::plus)
}

/// Like [`visible`], but the lag on the other topics counts as unknown.
pub(super) fn of_group(cx: &Context, group: &str) -> Option<Lag> {
    let lag = visible(cx, group)?;
    let activity = cx.state.activity.borrow();
    let mut topics = activity.groups.get(group)?.iter();
    let is_complete = topics.all(|entry| cx.sees_topic(&entry.topic));
    Some(if is_complete {
        lag
    } else {
        lag.plus(Lag::UNKNOWN)
    })
}

/// Returns these partitions, and the other partitions of their topics.
pub(super) fn with_other_partitions<'a>(
    cx: &Context,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Vec<TopicPartition> {
    let mut all: BTreeSet<TopicPartition> = partitions.cloned().collect_tree();
    let names: BTreeSet<_> = all.iter().map(|it| Arc::clone(&it.topic)).collect_tree();
    for topic in cx.state.host.topics() {
        if let Some(name) = names
            .get(topic.name.as_str())
            .filter(|name| cx.sees_topic(name))
        {
            let indexes = (0..).take(topic.partitions);
            all.extend(indexes.map(|index| TopicPartition::new(Arc::clone(name), index)));
        }
    }
    all.into_iter().collect()
}

/// Returns the table cells under [`HEADINGS`].
pub(super) fn cells(lag: Option<Lag>) -> Html {
    let Some(lag) = lag else {
        return html! { td { "–" } td.number { "–" } td.number { "–" } };
    };
    let (tone, label, meaning) = describe(lag.verdict);
    html! {
        td { span title={ "The group " (meaning) "." } { (badge(tone, label)) } }
        (number_cells(lag))
    }
}

/// Returns the table cells with the lag in records and in time.
pub(super) fn number_cells(lag: Lag) -> Html {
    html! { td.number { (records(lag)) } td.number { (lag.age_ms.describe_ms()) } }
}

/// Something about a group's lag that needs attention.
pub(super) struct Finding {
    pub(super) tone: Tone,
    /// The part of a sentence that follows the group's name.
    pub(super) text: String,
}

/// Returns the findings for a group that waits for `transaction`, if any.
pub(super) fn findings(lag: Lag, transaction: Option<&OpenTransaction>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |tone, text| findings.push(Finding { tone, text });
    let size = records(lag);
    if let Some(transaction) = transaction {
        add(Tone::Warn, format!("is blocked by {transaction}"));
    }
    let (tone, _, meaning) = describe(lag.verdict);
    let is_named = lag.verdict == Verdict::Blocked && transaction.is_some();
    if lag.verdict > Verdict::Pending && !is_named {
        let is_loss = matches!(lag.verdict, Verdict::BeyondEnd | Verdict::Deleted);
        let tone = if is_loss { tone } else { Tone::Warn };
        add(tone, format!("{meaning} (lag {size})"));
    }
    if lag.is_expiring() && lag.verdict != Verdict::Deleted {
        let percent = lag.retention_percent.unwrap_or_default();
        let text = "has unread records that retention is about to delete";
        add(Tone::Warn, format!("{text} ({percent}% of the limit)"));
    }
    findings
}

/// Returns the note for a group that has stopped, unless retention threatens its unread records.
pub(super) fn stopped_note(cx: &Context, group: &str, lag: Lag) -> Option<Finding> {
    let activity = cx.state.activity.borrow();
    let is_inactive = activity.groups.get(group)?.iter().all(|it| it.is_inactive);
    // The other verdicts mean a loss, or a client that commits without being a member.
    let is_idle = matches!(
        lag.verdict,
        Verdict::Uncommitted | Verdict::Stopped | Verdict::Rewound
    );
    (is_inactive && is_idle && !lag.is_expiring()).then(|| Finding {
        tone: Tone::Plain,
        text: format!(
            "has no members, and has unread records (lag {})",
            records(lag)
        ),
    })
}

/// Looks up the open transactions of these partitions, with the caller's rights.
pub(super) async fn open_transactions(
    cx: &Context,
    partitions: impl Iterator<Item = TopicPartition>,
) -> BTreeMap<TopicPartition, OpenTransaction> {
    let partitions: BTreeSet<_> = partitions.take(TRANSACTIONS_MAX).collect_tree();
    match cx.admin() {
        Ok(admin) if !partitions.is_empty() => admin
            .open_transactions(partitions)
            .await
            .unwrap_or_default(),
        _ => BTreeMap::new(),
    }
}

/// The latest sample of one group, on the topics that the caller may describe.
pub(super) struct Sample {
    /// `None` if the group has not been sampled.
    total: Option<Lag>,
    partitions: BTreeMap<TopicPartition, Lag>,
    transactions: BTreeMap<TopicPartition, OpenTransaction>,
    /// Whether the group also has topics that the caller may not describe.
    has_hidden_topics: bool,
}

impl Sample {
    pub(super) async fn load(cx: &Context, group: &str) -> Sample {
        let mut sample = cx.state.host.group_lag(group).await.unwrap_or_default();
        let count = sample.partitions.len() + sample.remainder.len();
        sample.remainder.retain(|topic, _| cx.sees_topic(topic));
        sample.partitions.retain(|it, _| cx.sees_topic(&it.topic));
        let has_hidden_topics = sample.partitions.len() + sample.remainder.len() < count;
        let omitted = (sample.is_partial || has_hidden_topics).then_some(Lag::UNKNOWN);
        let lags = sample
            .partitions
            .values()
            .chain(sample.remainder.values())
            .copied()
            .chain(omitted);
        let blocked = sample
            .partitions
            .iter()
            .filter(|(_, lag)| lag.verdict == Verdict::Blocked)
            .map(|(partition, _)| partition.clone());
        Sample {
            total: lags.reduce(Lag::plus),
            transactions: open_transactions(cx, blocked).await,
            partitions: sample.partitions,
            has_hidden_topics,
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.keys()
    }

    /// Returns the current lag on a partition, with the age and the verdict of the sample.
    pub(super) fn update(&self, partition: &TopicPartition, backlog: Backlog) -> Lag {
        let records = backlog.records();
        let sampled = self.partitions.get(partition);
        let age_ms = match records.value() {
            Some(0) => Estimate::exact(0),
            Some(_) => sampled.map_or(Estimate::UNKNOWN, |sampled| sampled.age_ms),
            None => Estimate::UNKNOWN,
        };
        let verdict = match sampled {
            // The coordinator also knows which offsets hold only transaction markers.
            Some(sampled) if sampled.records == records => sampled.verdict,
            Some(sampled) => backlog.verdict().max(sampled.verdict),
            None if records == Estimate::exact(0) => backlog.verdict(),
            None => backlog.verdict().max(Verdict::Pending),
        };
        Lag {
            records,
            age_ms,
            verdict,
            ..sampled.copied().unwrap_or_default()
        }
    }

    /// Returns the total lag, given the current lag on some of the group's `count` partitions.
    pub(super) fn total(&self, current: &[Lag], count: usize) -> Lag {
        let hidden = self.has_hidden_topics.then_some(Lag::UNKNOWN);
        let lags = current.iter().copied().chain(hidden);
        let sum = lags.fold(Lag::default(), Lag::plus);
        match self.total {
            _ if count == 0 => Lag {
                records: Estimate::UNKNOWN,
                age_ms: Estimate::UNKNOWN,
                ..sum
            },
            _ if current.len() == count => sum,
            Some(sampled) => sampled,
            None => sum.plus(Lag::UNKNOWN),
        }
    }

    /// Returns the figures for the lag and the verdict. `unit` names what the lag counts.
    pub(super) fn stats(&self, lag: Lag, unit: &str) -> Html {
        let (_, label, meaning) = describe(lag.verdict);
        let is_evaluated = self.total.is_some() || lag.verdict != Verdict::Ok;
        let detail = if lag.age_ms == Estimate::exact(0) || lag.age_ms.value().is_none() {
            unit.to_owned()
        } else {
            format!("{unit}, the oldest {} old", lag.age_ms.describe_ms())
        };
        html! {
            (stat("Lag", records(lag), detail))
            @if is_evaluated { (stat("Verdict", label, meaning)) }
            @else { (stat("Verdict", "–", "not evaluated yet")) }
        }
    }

    /// Returns the notices about hidden topics, open transactions and retention.
    pub(super) fn notices(&self) -> Html {
        let lag = self.total.unwrap_or_default();
        let mut producers = BTreeSet::new();
        let transactions = self.transactions.values();
        html! {
            @if self.has_hidden_topics { p.notice.plain { "The lag omits topics that you may not describe." } }
            @for open in transactions.filter(|open| producers.insert(open.producer_id)) {
                p.notice.warn {
                    "The group is blocked by " (shown(open).up_to(1_000)) ". "
                    @match &open.transactional_id {
                        Some(id) => a href=(link("/transaction", &[("name", id)])) { "Show the transaction" },
                        None => { "Run " code { (open.command()) } "." },
                    }
                }
            }
            @if lag.deleted > 0 { p.notice.bad {
                "The group has lost " (format::plural(usize::try_from(lag.deleted).unwrap_or(usize::MAX), "record"))
                " to deletion before reading them."
            } }
            @if lag.is_expiring() { p.notice.warn {
                "Retention is about to delete unread records: they have reached "
                (lag.retention_percent.unwrap_or_default()) "% of " code { "retention.ms" } " or " code { "retention.bytes" } "."
            } }
        }
    }

    /// Returns a sentence with the verdict and the lag, if the group has been sampled.
    pub(super) fn summary(&self) -> Html {
        html! { @if let Some(lag) = self.total {
            @let (tone, _, meaning) = describe(lag.verdict);
            p class={ "notice " (tone.class()) } {
                "The group " (meaning) ". Its lag is " (records(lag)) "."
                @if lag.age_ms.value() > Some(0) { " The oldest unread record is " (lag.age_ms.describe_ms()) " old." }
            }
        } }
    }
}

/// Returns the bounds of the partitions that are available.
pub(super) async fn bounds(
    cx: &Context,
    partitions: impl Iterator<Item = &TopicPartition>,
) -> BTreeMap<TopicPartition, LogBounds> {
    let Ok(admin) = cx.admin() else {
        return BTreeMap::new();
    };
    let found = admin.log_bounds(partitions.cloned().collect_tree()).await;
    found.unwrap_or_default()
}

/// Returns a table of partitions, whose last columns are those of [`number_cells`] and `last`.
pub(super) fn partition_table(offsets: &[&str], last: &str, rows: &Html) -> Html {
    let headings = [&["Topic", "#Partition"], offsets, &HEADINGS[1..], &[last]].concat();
    widgets::table(&headings, rows)
}
