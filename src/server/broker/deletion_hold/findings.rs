//! The kinds of decisions that a review finds, and the problems that report them.

use std::collections::{BTreeMap, BTreeSet};

use milena_telemetry::problems::{Alarm, Problems};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::shown_path;

/// A problem names items up to about this length. The log names all of them.
const LIST_BYTES_MAX: usize = 500;
const KEEP_COPIES: &str = "to keep them, end the copying with `milena mirrors --stop`, or set the topic's milena.deletion.protection";

/// A reason to keep the hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    Unchecked,
    /// It has its own subject, because the table shows only one message for each.
    UnlistedStore,
    Retention,
    Compaction,
    SourceDeletion,
    /// The source may have deleted records since the last fetch, as while the topic is paused.
    Mirrored,
    StrayRecords,
    UnknownObjects,
}

/// The topics, paths or object prefixes that a review has found.
pub(super) type Findings = BTreeSet<(Finding, String)>;

impl Finding {
    /// Returns the subject, the start of the message, and the advice.
    fn text(self) -> [&'static str; 3] {
        match self {
            Finding::Unchecked => [
                "unchecked",
                "the effect of lifting the hold is not known yet for",
                "wait; if this lasts, repair the disk or the object store",
            ],
            Finding::UnlistedStore => [
                "listing",
                "the effect of lifting the hold is not known yet for",
                "wait; if this lasts, repair the object store",
            ],
            Finding::Retention => [
                "retention",
                "once the hold is lifted, retention deletes records of",
                "to keep them, raise the topic's retention.ms or retention.bytes, or correct its cleanup.policy",
            ],
            Finding::Compaction => [
                "compaction",
                "once the hold is lifted, compaction keeps only the last record of each key in",
                "check that cleanup.policy=compact is intended",
            ],
            Finding::SourceDeletion => [
                "mirror",
                "once the hold is lifted, a mirror deletes the records that its source has deleted from",
                KEEP_COPIES,
            ],
            Finding::Mirrored => [
                "source",
                "once the hold is lifted, a mirror adopts its source's log start offsets, which can delete records of",
                KEEP_COPIES,
            ],
            Finding::StrayRecords => [
                "strays",
                "a partition may be empty, incomplete or missing, because no replica serves the records in",
                "recover the records that the topic lacks, and then run `milena log-dirs --remove-strays`",
            ],
            Finding::UnknownObjects => [
                "objects",
                "the cluster has no partition for the object store's records under",
                "add the missing partitions, recover the missing topic, or delete those objects",
            ],
        }
    }

    pub(super) fn problem(self, items: &[&str]) -> Problem {
        let [subject, start, advice] = self.text();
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
        // These list every such topic, whether or not it would lose records.
        let severity = match self {
            Finding::Compaction | Finding::Mirrored => Severity::Notice,
            _ => Severity::Warning,
        };
        Problem::new(severity, Kind::DecisionNeeded, message, advice).about(subject)
    }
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
                log::info!("{} {}", finding.text()[1], shown_path(item.as_ref()));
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
            alarm.raise(finding.problem(items));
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
        let message = Finding::Retention.problem(&["12345678"; 80]).message;
        assert!(message.ends_with("12345678 and 30 more"), "{message}");
    }
}
