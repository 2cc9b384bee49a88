//! The start page: the health of the cluster, its problems, and charts of the last hour.

use maud::{Markup, html};

use super::brokers::Cluster;
use super::{health, lag};
use crate::activity::Load;
use crate::context::Context;
use crate::error::Result;
use crate::host::TopicSummary;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, Tone, badge, stat};
use crate::{chart, format};
use milena_client::lag::Lag;
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::health::{ClusterHealth, Severity, kind};
use milena_wire::model::{TopicPartition, is_internal, shown};

const PROBLEMS_SHOWN: usize = 8;

struct Problem {
    tone: Tone,
    text: String,
    /// The page that explains the problem.
    link: String,
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (cluster, checked) = tokio::join!(Cluster::load(cx), health::load(cx));
    let cluster = cluster?;
    let topics = cx.visible_topics();
    let mut problems = match &checked {
        Some(checked) => cluster_problems(checked),
        None => broker_problems(cx, &cluster),
    };
    problems.extend(topics.iter().flat_map(topic_problems));
    problems.extend(group_problems(cx).await);
    problems.sort_by_key(|problem| problem.tone);
    let activity = cx.state.activity.borrow();
    let health = match problems.first() {
        None if !activity.has_all_groups => badge(Tone::Plain, "Measuring lag"),
        None => badge(Tone::Good, "Healthy"),
        Some(worst) => badge(worst.tone, format::plural(problems.len(), "problem")),
    };
    let body = html! {
        @if !problems.is_empty() { (problem_list(&problems)) }
        (stats(cx, &cluster, &topics))
        @if topics.iter().all(|topic| is_internal(&topic.name)) { (first_steps(cx, &cluster)) }
        @if cx.sees_cluster() { div.columns {
            (chart::throughput(Some(&activity.throughput), cx.now()))
            (chart::lag(Some(&activity.lag), activity.total_lag(), cx.now()))
        } }
        (cluster.broker_table(cx))
    };
    let subtitle =
        html! { (health) span { "Cluster " code { (shown(&cluster.description.cluster_id)) } } };
    Ok(Page::new("Overview", body).subtitle(subtitle).live())
}

fn stats(cx: &Context, cluster: &Cluster, topics: &[TopicSummary]) -> Markup {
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
        .filter(|node| cluster.status(cx, node).0 == Tone::Good)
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

fn first_steps(cx: &Context, cluster: &Cluster) -> Markup {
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

fn problem_list(problems: &[Problem]) -> Markup {
    let list = html! { ul.problems {
        @for problem in problems.iter().take(PROBLEMS_SHOWN) { li {
            (badge(problem.tone, if problem.tone == Tone::Bad { "Critical" } else { "Warning" }))
            span { (problem.text) }
            a href=(problem.link) { "Explain" }
        } }
        @if problems.len() > PROBLEMS_SHOWN { li { span.muted {
            (format::count(problems.len() - PROBLEMS_SHOWN)) " more. See "
            a href="/topics?sort=health" { "topics" } " and " a href="/groups?sort=lag" { "groups" } "."
        } } }
    } };
    widgets::card("Current problems", &list)
}

/// Returns the problems of the health check, except those that are listed by topic.
fn cluster_problems(checked: &ClusterHealth) -> Vec<Problem> {
    checked
        .problems
        .iter()
        .filter(|problem| problem.severity != Severity::Notice)
        .filter(|problem| ![kind::OFFLINE, kind::UNDER_REPLICATED].contains(&&*problem.kind))
        .map(|problem| Problem {
            tone: health::tone(problem.severity),
            text: format::sentence(&problem.message),
            link: "/health".to_owned(),
        })
        .collect()
}

/// Returns the problems that a caller can see without the health check of the whole cluster.
fn broker_problems(cx: &Context, cluster: &Cluster) -> Vec<Problem> {
    cluster
        .description
        .nodes
        .iter()
        .filter_map(|node| {
            let (tone, _, reason) = cluster.status(cx, node);
            (tone != Tone::Good).then(|| Problem {
                tone,
                text: format!("Broker {} {reason}.", node.id),
                link: "/brokers".to_owned(),
            })
        })
        .collect()
}

fn topic_problems(topic: &TopicSummary) -> impl Iterator<Item = Problem> {
    let kinds = [
        (Tone::Bad, &topic.offline, "without a leader"),
        (
            Tone::Warn,
            &topic.under_replicated,
            "with a replica outside the ISR",
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(tone, partitions, condition)| {
            let index = *partitions.first()?;
            let first = TopicPartition::new(topic.name.as_str(), index);
            let count = format::plural(partitions.len(), "partition");
            let text = format!("Topic {} has {count} {condition}.", topic.name);
            Some(Problem {
                tone,
                text,
                link: widgets::partition_url("/topic/why", &first),
            })
        })
}

async fn group_problems(cx: &Context) -> Vec<Problem> {
    let groups = visible_groups(cx);
    let blocked = groups.iter().filter_map(|(_, _, blocked)| blocked.clone());
    let transactions = lag::open_transactions(cx, blocked).await;
    groups
        .iter()
        .flat_map(|(group, lag, blocked)| {
            let transaction = blocked.as_ref().and_then(|it| transactions.get(it));
            let findings = lag::findings(*lag, transaction).into_iter();
            findings.map(move |finding| Problem {
                tone: finding.tone,
                text: format!("Group {} {}.", shown(group), finding.text),
                link: link("/group/why", &[("group", group)]),
            })
        })
        .collect()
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
