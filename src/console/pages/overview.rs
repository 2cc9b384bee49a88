//! The start page: the health of the cluster, its problems, and charts of the last hour.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::brokers::Cluster;
use super::{health, lag};
use crate::activity::Load;
use crate::causes::{self, Cause, Finding};
use crate::context::Context;
use crate::error::Result;
use crate::history::Subject;
use crate::host::TopicSummary;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, Tone, badge, stat};
use crate::{chart, format};
use milena_client::lag::{Lag, Verdict};
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{TopicPartition, is_internal, shown};

const PROBLEMS_SHOWN: usize = 8;

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (cluster, checked, charts) = tokio::join!(Cluster::load(cx), health::load(cx), charts(cx));
    let cluster = cluster?;
    let topics = cx.visible_topics();
    let mut problems = match &checked {
        Some(checked) => health::causes(cx, checked),
        None => causes::group(&broker_problems(cx, &cluster), &topics, |_| true),
    };
    add_group_problems(cx, &mut problems).await;
    problems.sort_by_key(Cause::tone);
    let notes = Vec::from_iter(problems.extract_if(.., |cause| cause.tone() == Tone::Plain));
    let activity = cx.state.activity.borrow();
    let health = match problems.first() {
        None if !activity.has_all_groups => badge(Tone::Plain, "Measuring lag"),
        None => badge(Tone::Good, "Healthy"),
        Some(worst) => badge(worst.tone(), format::plural(problems.len(), "problem")),
    };
    let body = html! {
        @if !problems.is_empty() { (problem_list("Current problems", &problems)) }
        (stats(cx, &cluster, &topics))
        @if topics.iter().all(|topic| is_internal(&topic.name)) { (first_steps(cx, &cluster)) }
        (charts)
        (cluster.broker_table(cx))
        @if !notes.is_empty() { (problem_list("Notes", &notes)) }
    };
    let subtitle =
        html! { (health) span { "Cluster " code { (shown(&cluster.description.cluster_id)) } } };
    Ok(Page::new("Overview", body).subtitle(subtitle).live())
}

async fn charts(cx: &Context) -> Html {
    if !cx.sees_cluster() {
        return html! {};
    }
    let history = cx.state.history(Subject::Cluster).await;
    let activity = cx.state.activity.borrow();
    let lag = activity.total_lag();
    html! {
        div.columns {
            (chart::throughput(&history.throughput(activity.total_load().throughput()), cx.now()))
            (chart::lag(&history.total_lag(lag), lag, cx.now()))
        }
        (chart::omissions(&history))
    }
}

fn stats(cx: &Context, cluster: &Cluster, topics: &[TopicSummary]) -> Html {
    let activity = cx.state.activity.borrow();
    let mut load = Load::default();
    for topic in topics {
        load.add(&activity.load(&topic.name));
    }
    let own = || topics.iter().filter(|topic| !is_internal(&topic.name));
    let partitions = own().map(|topic| topic.partitions).sum();
    let nodes = &cluster.description.nodes;
    let online = nodes
        .iter()
        .filter(|node| cluster.status(cx, node).0 != Tone::Bad)
        .count();
    let quorum = cluster.quorum.as_ref().map_or_else(
        || "online".to_owned(),
        |quorum| format!("online · quorum of {}", quorum.voters.len()),
    );
    html! { dl.stats {
        (stat("Brokers", format_args!("{online} of {}", nodes.len()), quorum))
        (stat("Topics", format::count(own().count()), format::plural(partitions, "partition")))
        (stat("Records in", format_args!("{}/s", format::compact(load.records_in)), format::byte_rate(load.bytes_in)))
        (super::topics::stored(&load))
    } }
}

fn first_steps(cx: &Context, cluster: &Cluster) -> Html {
    html! { section.card { div.empty {
        h3 { "No topics to show yet" }
        @if let Some(address) = cluster.description.nodes.iter().flat_map(|node| cx.state.host.addresses(node.id)).next() {
            p { "Connect any Kafka client with " code { "bootstrap.servers=" (shown(address)) } "." }
        }
        @if cx.offers_on_cluster(AclOperation::Create) {
            a.button.primary href="/topics/create" { "Create a topic" }
        } @else if cx.is_writable() {
            p { "Only the topics that your ACLs let you describe are shown." }
        }
    } } }
}

fn problem_list(title: &str, problems: &[Cause]) -> Html {
    let list = html! { ul.problems {
        @for cause in problems.iter().take(PROBLEMS_SHOWN) { (cause.render()) }
        @if problems.len() > PROBLEMS_SHOWN { li { span.muted {
            (format::count(problems.len() - PROBLEMS_SHOWN)) " more. See "
            a href="/health" { "health" } ", " a href="/topics?sort=health" { "topics" } " and " a href="/groups?sort=lag" { "groups" } "."
        } } }
    } };
    widgets::card(title, &list)
}

/// Returns the problems that a caller can see without the health check of the whole cluster.
fn broker_problems(cx: &Context, cluster: &Cluster) -> Vec<Problem> {
    cluster
        .description
        .nodes
        .iter()
        .filter_map(|node| {
            let (tone, _, reason) = cluster.status(cx, node);
            let severity = match tone {
                Tone::Good => return None,
                Tone::Bad => Severity::Critical,
                Tone::Warn | Tone::Plain => Severity::Warning,
            };
            let message = format!("broker {} {reason}", node.id);
            Some(Problem::new(severity, Kind::BrokerNotReady, message, "").on(node.id))
        })
        .collect()
}

/// Lists a blocked group beneath its transaction, and one without a measurement beneath the failure
/// of its topic.
async fn add_group_problems(cx: &Context, causes: &mut Vec<Cause>) {
    let groups = visible_groups(cx);
    let partitions = groups.iter().filter_map(|(_, _, blocked)| blocked.clone());
    let transactions = lag::open_transactions(cx, partitions).await;
    let mut unmeasured: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    let mut blocked = BTreeMap::new();
    let mut others = Vec::new();
    for (group, lag, partition) in &groups {
        let transaction = partition.as_ref().and_then(|it| transactions.get(it));
        if let Some(transaction) = transaction {
            let entry = blocked.entry(transaction.producer_id);
            entry.or_insert((transaction, Vec::new())).1.push(&**group);
        }
        let verdict = match lag.verdict {
            Verdict::Blocked if transaction.is_some() => Verdict::Ok,
            Verdict::Unknown => {
                let cause = causes
                    .iter()
                    .position(|it| explains_unknown_lag(cx, it, group));
                unmeasured.entry(cause).or_default().push(group);
                Verdict::Ok
            }
            unexplained => unexplained,
        };
        let findings = match lag::stopped_note(cx, group, *lag) {
            Some(note) => vec![note],
            None => lag::findings(Lag { verdict, ..*lag }, None),
        };
        others.extend(findings.into_iter().map(|finding| {
            let text = format!("group {} {}", shown(group), finding.text);
            explained(finding.tone, text, link("/group/why", &[("group", group)]))
        }));
    }
    for (cause, groups) in unmeasured {
        let finding = Finding::of_groups(&groups, "whose lag cannot be measured");
        match cause {
            Some(index) => causes[index].consequences.push(finding),
            None => causes.push(finding.into()),
        }
    }
    for (transaction, groups) in blocked.into_values() {
        let target = transaction
            .transactional_id
            .as_ref()
            .map(|id| link("/transaction", &[("id", id)]));
        let target = target.unwrap_or_else(|| "/transactions/hanging".to_owned());
        let mut cause = explained(
            Tone::Warn,
            format!("consumers are blocked by {transaction}"),
            target,
        );
        cause
            .consequences
            .push(Finding::of_groups(&groups, "waiting for it to end"));
        causes.push(cause);
    }
    causes.extend(others);
}

fn explained(tone: Tone, text: String, target: String) -> Cause {
    Finding::new(tone, text, vec![("Explain".to_owned(), target)]).into()
}

fn explains_unknown_lag(cx: &Context, cause: &Cause, group: &str) -> bool {
    let activity = cx.state.activity.borrow();
    let mut topics = activity.groups.get(group).into_iter().flatten();
    topics.any(|it| it.lag.verdict == Verdict::Unknown && cause.topics.contains(&it.topic))
}

/// Returns the groups that the caller may describe, each with its lag and with a partition in which
/// it is blocked.
fn visible_groups(cx: &Context) -> Vec<(String, Lag, Option<TopicPartition>)> {
    let activity = cx.state.activity.borrow();
    let groups = activity.groups.iter();
    groups
        .filter(|(group, _)| cx.permits(AclOperation::Describe, ResourceType::Group, group))
        .filter_map(|(group, topics)| {
            let blocked = topics.iter().find_map(|entry| {
                let index = entry.blocked.filter(|_| cx.sees_topic(&entry.topic))?;
                Some(TopicPartition::new(entry.topic.as_str(), index))
            });
            Some((group.clone(), lag::visible(cx, group)?, blocked))
        })
        .collect()
}
