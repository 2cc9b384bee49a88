//! Groups the cluster's problems by their cause, for the overview and the health page.
//!
//! Invariants: grouping drops no problem, and a cause is as severe as its worst consequence. A
//! partition is attributed only to brokers whose replica it lacks.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use crate::format;
use crate::host::{Impairment, TopicSummary};
use crate::params::link;
use crate::widgets::{self, Tone, badge};
use milena_wire::CollectTree as _;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, Timestamp, is_internal, shown};

const EXAMPLES_MAX: usize = 5;
const SENTENCE_CHARS_MAX: usize = 2_000;
/// The kinds of problems that take a broker's replicas out of sync. On one broker, each can cause
/// the later ones.
const FAILURES: [Kind; 6] = [
    Kind::DiskFailed,
    Kind::DiskStalled,
    Kind::DiskFull,
    Kind::BrokerUnresponsive,
    Kind::BrokerFenced,
    Kind::BrokerNotReady,
];

pub(crate) fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Critical => Tone::Bad,
        Severity::Warning => Tone::Warn,
        Severity::Notice => Tone::Plain,
    }
}

/// A cause or a consequence.
pub(crate) struct Finding {
    tone: Tone,
    text: String,
    advice: String,
    since: Option<Timestamp>,
    runbook: String,
    /// The labels and targets of the links that explain it.
    links: Vec<(String, String)>,
}

impl Finding {
    pub(crate) fn new(tone: Tone, text: String, links: Vec<(String, String)>) -> Finding {
        Finding {
            tone,
            text,
            advice: String::new(),
            since: None,
            runbook: String::new(),
            links,
        }
    }

    /// `condition` follows the number of groups.
    pub(crate) fn of_groups(groups: &[&str], condition: &str) -> Finding {
        let text = format!("{} {condition}", format::plural(groups.len(), "group"));
        let links = groups
            .iter()
            .map(|id| (id.to_string(), link("/group/why", &[("group", id)])));
        Finding::new(Tone::Warn, text, links.collect())
    }

    fn of_problem(problem: &Problem) -> Finding {
        let links = problem.partitions.iter().filter_map(|name| {
            let (topic, index) = name.rsplit_once('-')?;
            Some((name.clone(), why(topic, index)))
        });
        Finding {
            advice: problem.advice.clone(),
            since: problem.since,
            runbook: problem.runbook.clone(),
            ..Finding::new(
                tone(problem.severity),
                problem.message.clone(),
                links.collect(),
            )
        }
    }

    fn of_partitions(
        impairment: Impairment,
        affected: &Affected<'_>,
        may_name: impl Fn(&str) -> bool,
    ) -> Finding {
        let (tone, condition) = match impairment {
            Impairment::Offline => (Tone::Bad, "without a leader; reads and writes fail"),
            Impairment::UnderMinIsr => (
                Tone::Bad,
                "below min.insync.replicas; writes with acks=all are rejected",
            ),
            Impairment::UnderReplicated => (Tone::Warn, "with a replica outside the ISR"),
        };
        let mut topics =
            Vec::from_iter(affected.topics.iter().filter(|(topic, _)| may_name(topic)));
        topics.sort_by_key(|(topic, _)| is_internal(topic));
        let links = topics
            .into_iter()
            .map(|(topic, index)| (topic.to_string(), why(topic, &index.to_string())));
        let text = format!(
            "{} {condition}",
            format::plural(affected.partitions, "partition")
        );
        Finding::new(tone, text, links.collect())
    }

    fn render(&self) -> Html {
        html! {
            (shown(format::sentence(&self.text)).up_to(SENTENCE_CHARS_MAX))
            @for (index, (label, target)) in self.links.iter().take(EXAMPLES_MAX).enumerate() {
                @if index > 0 { "," } " " a href=(target) { (widgets::name(label)) }
            }
            @if self.links.len() > EXAMPLES_MAX { span.muted { " and " (format::count(self.links.len() - EXAMPLES_MAX)) " more" } }
        }
    }
}

fn why(topic: &str, partition: &str) -> String {
    link("/topic/why", &[("topic", topic), ("partition", partition)])
}

/// The partitions that have one condition for one cause.
#[derive(Default)]
struct Affected<'a> {
    partitions: usize,
    /// The first such partition of each topic.
    topics: BTreeMap<&'a str, i32>,
}

/// An entry in the list of problems.
pub(crate) struct Cause {
    finding: Finding,
    pub(crate) consequences: Vec<Finding>,
    /// The topics whose leaders it may have made unavailable.
    pub(crate) topics: BTreeSet<String>,
}

impl From<Finding> for Cause {
    fn from(finding: Finding) -> Cause {
        Cause {
            finding,
            consequences: Vec::new(),
            topics: BTreeSet::new(),
        }
    }
}

impl Cause {
    pub(crate) fn tone(&self) -> Tone {
        self.consequences
            .iter()
            .map(|it| it.tone)
            .fold(self.finding.tone, Tone::min)
    }

    /// Renders an item of a `ul.problems`.
    pub(crate) fn render(&self) -> Html {
        let label = match self.tone() {
            Tone::Bad => "Critical",
            Tone::Warn => "Warning",
            Tone::Good | Tone::Plain => "Notice",
        };
        let advice = shown(format::sentence(&self.finding.advice)).up_to(SENTENCE_CHARS_MAX);
        html! { li {
            (badge(self.tone(), label))
            div {
                div.cause { (self.finding.render()) }
                @if !self.finding.advice.is_empty() { div.muted {
                    @for (index, part) in advice.to_string().split('`').enumerate() {
                        @if index % 2 == 0 { (part) } @else { code { (part) } }
                    }
                } }
                @if !self.finding.runbook.is_empty() { div.muted {
                    @if let Some(since) = self.finding.since { "Since " (since.to_utc_text()) ". " }
                    @match crate::pages::manual::url(&self.finding.runbook) {
                        Some(url) => a href=(url) { "Runbook" },
                        // A newer node has named a page that this one lacks.
                        None => { "Runbook: " code { (shown(&self.finding.runbook)) } },
                    }
                } }
                @if !self.consequences.is_empty() { ul.consequences aria-label="Consequences" {
                    @for finding in &self.consequences { li class=(finding.tone.class()) { (finding.render()) } }
                } }
            }
        } }
    }
}

/// Returns the causes of the problems of a health check and of the impaired partitions, the most
/// severe first. Topics that fail `may_name` are only counted.
pub(crate) fn group(
    problems: &[Problem],
    topics: &[TopicSummary],
    may_name: impl Fn(&str) -> bool,
) -> Vec<Cause> {
    let mut by_broker: BTreeMap<BrokerId, Cause> = BTreeMap::new();
    let mut others: Vec<Cause> = Vec::new();
    let mut problems = Vec::from_iter(problems);
    problems.sort_by_key(|it| FAILURES.iter().take_while(|kind| !it.is(**kind)).count());
    for problem in problems {
        let finding = Finding::of_problem(problem);
        let is_failure = FAILURES.iter().any(|kind| problem.is(*kind));
        if let Some(cause) = problem.node.and_then(|node| by_broker.get_mut(&node))
            && (is_failure || problem.is(Kind::Quorum))
        {
            cause.consequences.push(finding);
        } else if let Some(node) = problem.node.filter(|_| is_failure) {
            by_broker.insert(node, finding.into());
        } else if ![Kind::Offline, Kind::UnderMinIsr, Kind::UnderReplicated]
            .iter()
            .any(|kind| problem.is(*kind))
        {
            others.push(finding.into());
        }
    }
    let failed = BTreeSet::from_iter(by_broker.keys().copied());
    for ((broker, impairment), affected) in attribute(topics, &failed) {
        let finding = Finding::of_partitions(impairment, &affected, &may_name);
        let names = affected.topics.keys().map(|topic| topic.to_string());
        let Some(broker) = broker else {
            others.push(Cause {
                topics: names.collect_tree(),
                ..finding.into()
            });
            continue;
        };
        let cause = by_broker.entry(broker).or_insert_with(|| lagging(broker));
        cause
            .topics
            .extend(names.filter(|_| failed.contains(&broker)));
        cause.consequences.push(finding);
        cause.consequences.sort_by_key(|it| it.tone);
    }
    others.extend(by_broker.into_values());
    others.sort_by_key(Cause::tone);
    others
}

/// Attributes each impaired partition to brokers. An offline partition whose replicas are all on
/// working brokers is attributed to none.
fn attribute<'a>(
    topics: &'a [TopicSummary],
    failed: &BTreeSet<BrokerId>,
) -> BTreeMap<(Option<BrokerId>, Impairment), Affected<'a>> {
    let mut attributed: BTreeMap<_, Affected<'_>> = BTreeMap::new();
    for topic in topics {
        for partition in &topic.impaired {
            let is_cause =
                |id: &&BrokerId| partition.impairment != Impairment::Offline || failed.contains(id);
            let mut brokers: Vec<_> = partition
                .missing
                .iter()
                .filter(is_cause)
                .copied()
                .map(Some)
                .collect();
            if brokers.is_empty() {
                brokers.push(None);
            }
            for broker in brokers {
                let affected = attributed
                    .entry((broker, partition.impairment))
                    .or_default();
                affected.partitions += 1;
                affected
                    .topics
                    .entry(&topic.name)
                    .or_insert(partition.index);
            }
        }
    }
    attributed
}

fn lagging(broker: BrokerId) -> Cause {
    let text = format!("broker {broker} has replicas that are not in sync");
    let advice =
        "after a restart they catch up by themselves; otherwise open a topic below for the reason";
    Cause::from(Finding {
        advice: advice.to_owned(),
        ..Finding::new(Tone::Warn, text, Vec::new())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::ImpairedPartition;

    fn problem(node: i32, kind: Kind) -> Problem {
        let message = format!("{} {node}", kind.name());
        Problem::new(Severity::Warning, kind, message, "").on(BrokerId(node))
    }

    fn topic(name: &str, impairment: Impairment, missing: &[i32]) -> TopicSummary {
        let missing = missing.iter().copied().map(BrokerId).collect();
        TopicSummary {
            name: name.to_owned(),
            impaired: vec![ImpairedPartition {
                index: 0,
                impairment,
                missing,
            }],
            ..TopicSummary::default()
        }
    }

    #[test]
    fn a_failed_broker_explains_its_own_consequences_and_no_others() {
        let problems = [
            problem(3, Kind::Quorum),
            problem(3, Kind::BrokerFenced),
            problem(3, Kind::DiskStalled),
            problem(3, Kind::DiskNearlyFull),
            problem(1, Kind::Quorum),
        ];
        let topics = [
            topic("a", Impairment::UnderReplicated, &[3]),
            topic("hidden", Impairment::UnderReplicated, &[3]),
            topic("b", Impairment::Offline, &[1, 3]),
            topic("c", Impairment::UnderReplicated, &[2]),
            topic("d", Impairment::Offline, &[1]),
        ];
        let line = |finding: &Finding| {
            let labels = finding.links.iter().map(|(label, _)| format!(" [{label}]"));
            finding.text.clone() + &String::from_iter(labels)
        };
        let mut lines = Vec::new();
        for cause in group(&problems, &topics, |name| name != "hidden") {
            lines.push(format!(
                "{}: {}",
                cause.tone().class(),
                line(&cause.finding)
            ));
            lines.extend(
                cause
                    .consequences
                    .iter()
                    .map(|it| format!("- {}", line(it))),
            );
        }
        assert_eq!(
            lines,
            [
                "bad: 1 partition without a leader; reads and writes fail [d]",
                "bad: disk-stalled 3",
                "- 1 partition without a leader; reads and writes fail [b]",
                "- broker-fenced 3",
                "- quorum 3",
                "- 2 partitions with a replica outside the ISR [a]",
                "warn: disk-nearly-full 3",
                "warn: quorum 1",
                "warn: broker 2 has replicas that are not in sync",
                "- 1 partition with a replica outside the ISR [c]",
            ]
        );
    }
}
