//! Formats the status of mirrors and the results of their commands.

use std::collections::BTreeMap;

use crate::session::Session;
use crate::table::{self, Table};
use milena_mirror::verify::Verdict;
use milena_wire::model::mirror::{
    Check, Fate, Inventory, MirrorStatus, PartitionState, PartitionStatus, Promotion, TopicStatus,
    Totals,
};
use milena_wire::model::{ShortDuration, shown};

const UNKNOWN: &str = "unknown";
const NONE: &str = "-";

fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), |it| it.to_string())
}

fn duration(ms: u64) -> ShortDuration {
    ShortDuration(i64::try_from(ms).unwrap_or(i64::MAX))
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn table_of(columns: &[&'static str]) -> Table {
    Table::new(&columns.iter().map(|name| (*name, 0)).collect::<Vec<_>>())
}

fn partitions(
    mirror: &MirrorStatus,
) -> impl Iterator<Item = (&TopicStatus, i32, &PartitionStatus)> {
    mirror.topics.iter().flat_map(|topic| {
        let numbered = (0..).zip(&topic.partitions);
        numbered.map(move |(index, partition)| (topic, index, partition))
    })
}

pub(super) fn lag(totals: Totals) -> String {
    match (totals.lag, totals.lag_ms) {
        (Some(records), Some(ms)) => format!("{records} records and {}", duration(ms)),
        (Some(records), None) => format!("{records} records"),
        (None, _) => UNKNOWN.to_owned(),
    }
}

/// Returns the number of topics in each state, such as `3 mirroring, 1 failed`.
fn states(mirror: &MirrorStatus) -> String {
    let mut counts = BTreeMap::new();
    for topic in &mirror.topics {
        *counts.entry(topic.label()).or_insert(0) += 1;
    }
    let parts = counts.iter().map(|(label, n)| format!("{n} {label}"));
    let parts: Vec<_> = parts.collect();
    if parts.is_empty() {
        return "none".to_owned();
    }
    parts.join(", ")
}

pub(super) fn list(session: &Session, mirrors: &[MirrorStatus]) {
    let mut table = table_of(&[
        "MIRROR",
        "SOURCE",
        "TOPICS",
        "COPIED",
        "LAG",
        "LAG-TIME",
        "RATE",
        "TIME-LEFT",
    ]);
    for mirror in mirrors {
        let totals = mirror.totals();
        let source = mirror.properties.get("bootstrap.servers").unwrap_or(NONE);
        let left = mirror.seconds_left.map(|it| it.saturating_mul(1_000));
        let progress = [
            or_unknown(totals.percent().map(|it| format!("{it}%"))),
            or_unknown(totals.lag),
            or_unknown(totals.lag_ms.map(duration)),
            format!("{}/s", table::bytes(mirror.bytes_per_second)),
            or_unknown(left.map(duration)),
        ];
        let is_copying = partitions(mirror).any(|(.., it)| it.state.is_copy());
        let progress = progress.map(|it| if is_copying { it } else { NONE.to_owned() });
        let names = [mirror.name.clone(), source.to_owned(), states(mirror)];
        table.row(names.into_iter().chain(progress));
    }
    session.print_records(&table, &[]);
    print_notes(session, mirrors);
}

pub(super) fn describe(session: &Session, mirrors: &[MirrorStatus]) {
    let mut table = table_of(&[
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "STATE",
        "SOURCE-OFFSET",
        "OFFSET",
        "LAG",
        "LAG-TIME",
        "LAST-CONTACT",
    ]);
    for mirror in mirrors {
        for (topic, index, partition) in partitions(mirror) {
            let progress = &partition.progress;
            let cells = match &partition.state {
                PartitionState::Promoted(it) => [
                    or_unknown(it.source_end.map(|(end, _)| end)),
                    it.end.to_string(),
                    NONE.to_owned(),
                    NONE.to_owned(),
                    NONE.to_owned(),
                ],
                _ => [
                    or_unknown(progress.source_bounds.map(|(_, end)| end)),
                    or_unknown(progress.log_end),
                    or_unknown(progress.lag),
                    or_unknown(progress.lag_ms.map(duration)),
                    or_unknown(progress.last_contact_ms.map(duration)),
                ],
            };
            let state = partition.label(topic.mode).to_owned();
            let names = [
                mirror.name.clone(),
                topic.name.clone(),
                index.to_string(),
                state,
            ];
            table.row(names.into_iter().chain(cells));
        }
    }
    session.print_records(&table, &[]);
    print_notes(session, mirrors);
}

/// Returns each distinct error once, with the first partition that has it.
fn errors(mirror: &MirrorStatus, filter: fn(&PartitionStatus) -> bool) -> Vec<String> {
    let mut by_text: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for (topic, index, partition) in partitions(mirror).filter(|(.., it)| filter(it)) {
        if let Some(error) = partition.error() {
            let first = || (format!("{}-{index}", topic.name), 0);
            by_text.entry(error).or_insert_with(first).1 += 1;
        }
    }
    let lines = by_text.into_iter().map(|(text, (first, n))| match n {
        1 => format!("{first}: {text}"),
        _ => format!("{first} and {}: {text}", count(n - 1, "other partition")),
    });
    lines.collect()
}

pub(super) fn failures(mirror: &MirrorStatus) -> Vec<String> {
    errors(mirror, |it| matches!(it.state, PartitionState::Failed(_)))
}

/// Returns the lines about what an inventory copies, and what it excludes on request.
pub(super) fn accounted_for(inventory: &Inventory) -> impl Iterator<Item = String> {
    let copied =
        (!inventory.entries.is_empty()).then(|| format!("included: {}", inventory.copied()));
    let excluded = inventory.with_fate(Fate::Excluded);
    copied.into_iter().chain(excluded.map(ToString::to_string))
}

fn warnings(inventory: &Inventory) -> impl Iterator<Item = String> {
    inventory
        .warnings
        .iter()
        .map(|text| format!("note: {text}"))
}

/// Returns the lines about what an inventory leaves behind, or may leave behind.
pub(super) fn omissions(inventory: &Inventory) -> impl Iterator<Item = String> {
    let left = inventory.with_fate(Fate::LeftBehind);
    let unknown = inventory.unknown.iter();
    left.map(ToString::to_string)
        .chain(unknown.map(|text| format!("unknown: {text}")))
        .chain(warnings(inventory))
}

/// Returns the notes of a mirror, and what else its latest inventory leaves behind.
pub(super) fn notes(mirror: &MirrorStatus) -> impl Iterator<Item = String> {
    let inventories = mirror.inventory.iter();
    let left = inventories.flat_map(|inventory| inventory.with_fate(Fate::LeftBehind));
    let others = left.filter(|entry| {
        !mirror
            .notes
            .iter()
            .any(|note| note.ends_with(&entry.reason))
    });
    let notes = mirror.notes.iter().cloned();
    notes.chain(others.map(ToString::to_string))
}

fn print_notes(session: &Session, mirrors: &[MirrorStatus]) {
    for mirror in mirrors {
        for line in errors(mirror, |_| true).into_iter().chain(notes(mirror)) {
            session.note(&format!("{}: {line}", mirror.name));
        }
    }
}

/// Returns what a promotion waits for.
pub(super) fn obstacle(mirror: &MirrorStatus) -> String {
    let mut notes = mirror.notes.iter().cloned();
    let waiting = notes.find(|it| it.starts_with("the promotion"));
    let reason = waiting.or_else(|| errors(mirror, |_| true).pop());
    reason.unwrap_or_else(|| format!("the topics are: {}", states(mirror)))
}

pub(super) fn check(check: &Check) -> String {
    let size = |bytes: Option<u64>| or_unknown(bytes.map(table::bytes));
    let mut lines = vec![
        format!(
            "Source cluster {}: {}, {}, {}.",
            shown(&check.source_cluster_id),
            count(check.topics.len(), "topic"),
            count(check.partitions, "partition"),
            count(check.groups, "group"),
        ),
        format!(
            "Size with all replicas: {}. Free space here: {}.",
            size(check.bytes),
            size(check.free_bytes)
        ),
    ];
    lines.extend(check.inventory.iter().flat_map(accounted_for));
    lines.extend(check.findings.iter().map(|it| {
        let level = if it.is_error { "error" } else { "note" };
        format!("{level}: {}", it.message)
    }));
    lines.join("\n")
}

/// Describes what a failover of one partition has lost.
fn losses(name: &str, promotion: &Promotion) -> Vec<String> {
    let end = promotion.end;
    let mut lines = Vec::from_iter(match promotion.source_end {
        Some((source_end, _)) if source_end > end => Some(format!(
            "{name}: offsets {end} to {} were not copied",
            source_end + -1
        )),
        Some(_) => None,
        None => Some(format!(
            "{name}: copied up to offset {end}; the source's end is unknown"
        )),
    });
    lines.extend(promotion.aborted.iter().map(|(producer, offset)| {
        format!("{name}: aborted the transaction of producer {producer} from offset {offset}")
    }));
    let unlisted = promotion
        .aborted_count
        .saturating_sub(promotion.aborted.len());
    if unlisted > 0 {
        lines.push(format!(
            "{name}: aborted {}",
            count(unlisted, "more transaction")
        ));
    }
    lines
}

pub(super) fn promotion(mirror: &MirrorStatus) -> String {
    let mut lines = vec![format!(
        "Promoted {} with {}. They accept writes.",
        count(mirror.topics.len(), "topic"),
        count(partitions(mirror).count(), "partition")
    )];
    let mut contacts = Vec::new();
    for (topic, index, partition) in partitions(mirror) {
        if let PartitionState::Promoted(it) = &partition.state
            && !it.is_planned
        {
            lines.extend(losses(&format!("{}-{index}", topic.name), it));
            contacts.push(it.source_end.map(|(_, time)| time));
        }
    }
    if mirror.topics.is_empty() {
        return "The mirror has no such topic, and will copy none.".to_owned();
    }
    if contacts.is_empty() {
        lines.push("They contain all records of the source up to their promotion.".to_owned());
    } else if let Some(time) = contacts.into_iter().flatten().min() {
        let time = or_unknown(chrono::DateTime::from_timestamp_millis(time.0));
        lines.push(format!(
            "Records that the source received after {time} may be missing too."
        ));
    }
    lines.join("\n")
}

pub(super) fn verdict(verdict: &Verdict) -> String {
    let mut lines = vec![format!(
        "Compared {} records in {} of {}, and the offsets of {}.",
        verdict.records,
        count(verdict.partitions, "partition"),
        count(verdict.topics, "topic"),
        count(verdict.groups, "group"),
    )];
    if verdict.compacted > 0 || verdict.expired > 0 {
        lines.push(format!(
            "One of the clusters has already compacted {} records and deleted {} offsets.",
            verdict.compacted, verdict.expired
        ));
    }
    if let Some(inventory) = &verdict.inventory {
        lines.extend(accounted_for(inventory).chain(warnings(inventory)));
    }
    lines.extend(
        verdict
            .differences
            .iter()
            .map(|it| format!("different: {it}")),
    );
    lines.extend(verdict.unknown.iter().map(|it| format!("unknown: {it}")));
    if verdict.differences.is_empty() && verdict.unknown.is_empty() {
        lines.push("The clusters are equal.".to_owned());
    }
    lines.join("\n")
}
