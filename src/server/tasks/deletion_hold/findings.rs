//! The problems that report the findings of a review.

use std::collections::{BTreeMap, BTreeSet};

use milena_metadata::deletion_hold::Finding;
use milena_telemetry::problems::{Alarm, Problems};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::shown_path;

/// A problem names items up to about this length. The log names all of them.
const LIST_BYTES_MAX: usize = 500;
const KEEP_COPIES: &str = "to keep them, end the copying with `milena mirrors --stop`, or set the topic's milena.deletion.protection";

/// The topics, paths or object prefixes that a review has found.
pub(super) type Findings = BTreeSet<(Finding, String)>;

/// Returns the start of the message, and the advice.
fn text(finding: Finding) -> [&'static str; 2] {
    match finding {
        Finding::Unchecked => [
            "the effect of lifting the hold is not known yet for",
            "wait; if this lasts, repair the disk or the object store",
        ],
        Finding::UnlistedStore => [
            "the effect of lifting the hold is not known yet for",
            "wait; if this lasts, repair the object store",
        ],
        Finding::Retention => [
            "once the hold is lifted, retention deletes records of",
            "to keep them, raise the topic's retention.ms or retention.bytes, or correct its cleanup.policy",
        ],
        Finding::Compaction => [
            "once the hold is lifted, compaction keeps only the last record of each key in",
            "check that cleanup.policy=compact is intended",
        ],
        Finding::SourceDeletion => [
            "once the hold is lifted, a mirror deletes the records that its source has deleted from",
            KEEP_COPIES,
        ],
        Finding::Mirrored => [
            "once the hold is lifted, a mirror adopts its source's log start offsets, which can delete records of",
            KEEP_COPIES,
        ],
        Finding::StrayRecords => [
            "a partition may be empty, incomplete or missing, because no replica serves the records in",
            "recover the records that the topic lacks, and then run `milena log-dirs --remove-strays`",
        ],
        Finding::UnknownObjects => [
            "the cluster has no partition for the object store's records under",
            "add the missing partitions, recover the missing topic, or delete those objects",
        ],
        Finding::ExpiredTopics => [
            "once the hold is lifted, these deleted topics are purged:",
            "keep each with `milena topics undelete`, or give it up with `milena topics purge`",
        ],
        Finding::DeletedTopics => [
            "once the hold is lifted, these deleted topics are purged when they expire:",
            "to keep one, run `milena topics undelete`",
        ],
    }
}

pub(super) fn problem(finding: Finding, items: &[&str]) -> Problem {
    let [start, advice] = text(finding);
    let mut bytes = 0;
    let fitting = items.iter().take_while(|item| {
        bytes += item.len() + 2;
        bytes <= LIST_BYTES_MAX
    });
    let count = fitting.count().max(1);
    let list = items[..count].join(", ");
    let message = match items.len() - count {
        0 => format!("{start} {list}"),
        more => format!("{start} {list} and {more} more"),
    };
    let severity = if Finding::NOTICES.contains(&finding) {
        Severity::Notice
    } else {
        Severity::Warning
    };
    Problem::new(severity, Kind::DecisionNeeded, message, advice).about(finding.subject())
}

/// The raised findings of one part of a review. Dropping it clears them.
pub(super) struct Report {
    problems: Problems,
    findings: Findings,
    alarms: BTreeMap<Finding, Alarm>,
}

impl Report {
    pub(super) fn new(problems: &Problems) -> Report {
        Report {
            problems: problems.clone(),
            findings: Findings::new(),
            alarms: BTreeMap::new(),
        }
    }

    /// Replaces the findings, and logs the new ones.
    pub(super) fn update(&mut self, findings: Findings) {
        for (finding, item) in findings.difference(&self.findings) {
            if !matches!(finding, Finding::Unchecked | Finding::UnlistedStore) {
                log::info!("{} {}", text(*finding)[0], shown_path(item.as_ref()));
            }
        }
        let mut items: BTreeMap<Finding, Vec<&str>> = BTreeMap::new();
        for (finding, item) in &findings {
            items.entry(*finding).or_default().push(item);
        }
        for (finding, items) in &items {
            let alarm = self
                .alarms
                .entry(*finding)
                .or_insert_with(|| self.problems.alarm());
            alarm.raise(problem(*finding, items));
        }
        self.alarms.retain(|finding, _| items.contains_key(finding));
        self.findings = findings;
    }
}

pub(super) fn unchecked(what: String) -> Findings {
    Findings::from([(Finding::Unchecked, what)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_counts_the_items_that_it_omits() {
        let message = problem(Finding::Retention, &["12345678"; 80]).message;
        assert!(message.ends_with("12345678 and 30 more"), "{message}");
    }
}
