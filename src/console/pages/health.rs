//! The result of the cluster's health check, and the stray directories of its brokers.

use maud::{Html, html};

use crate::causes::{self, Cause, tone};
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, Tone, badge, field, stat, table};
use milena_security::acl::AclOperation;
use milena_wire::CollectTree as _;
use milena_wire::model::health::ClusterHealth;
use milena_wire::model::{BrokerId, shown};

const SENTENCE_CHARS_MAX: usize = 2_000;

/// Returns the health of the cluster if the caller may see it and the check has completed.
pub(super) async fn load(cx: &Context) -> Option<ClusterHealth> {
    if !cx.sees_cluster() {
        return None;
    }
    cx.state.host.health().await
}

/// The check covers all topics, so this also counts those that the caller may not describe.
pub(super) fn causes(cx: &Context, health: &ClusterHealth) -> Vec<Cause> {
    causes::group(&health.problems, &cx.state.host.topics(), |topic| {
        cx.sees_topic(topic)
    })
}

fn tabbed(title: &str, body: Html) -> Page {
    Page::new(title, body).tabs(vec![
        ("Checks", "/health".to_owned()),
        ("Stray directories", "/health/strays".to_owned()),
        ("Runbooks", "/manual".to_owned()),
    ])
}

pub(super) fn check_permission(cx: &Context) -> Result<()> {
    let denied = "This page needs the Describe permission on the cluster.";
    cx.sees_cluster()
        .then_some(())
        .ok_or_else(|| PageError::Denied(denied.to_owned()))
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    check_permission(cx)?;
    let busy = || PageError::Unavailable("The health check did not complete.".to_owned());
    let health = load(cx).await.ok_or_else(busy)?;
    let verdict = match health.problems.first() {
        _ if health.is_stale => badge(Tone::Bad, "Unknown"),
        Some(worst) if !health.is_healthy() => badge(tone(worst.severity), "Not healthy"),
        _ => badge(Tone::Good, "Healthy"),
    };
    let leader = health.quorum_leader;
    let leader = leader.map_or("no known leader".to_owned(), |id| {
        format!("online · leader {id}")
    });
    let causes = causes(cx, &health);
    let body = html! {
        dl.stats {
            (stat("Brokers", health.online(|node| node.is_broker), "online"))
            (stat("Voters", health.online(|node| node.is_voter), leader))
            (stat("Offline partitions", format::count(health.offline_partitions), format_args!("of {}", format::count(health.partitions))))
            (stat("Under-replicated", format::count(health.under_replicated_partitions), format_args!("{} under min ISR", format::count(health.under_min_isr_partitions))))
        }
        @if !causes.is_empty() {
            (widgets::card("Problems", &html! { ul.problems { @for cause in &causes { (cause.render()) } } }))
        }
        (node_table(&health))
    };
    let subtitle = html! { (verdict) span { "As seen by node " (health.reported_by) } };
    Ok(tabbed("Health", body).subtitle(subtitle).live())
}

fn node_table(health: &ClusterHealth) -> Html {
    let rows = html! { @for node in &health.nodes { tr {
        td { (node.id) }
        td { @match (node.is_broker, node.is_voter) {
            (true, true) => "Broker, voter",
            (true, false) => "Broker",
            (false, _) => "Voter",
        } }
        td.number { (format::count(node.replicas)) }
        td.number { (format::count(node.replicas_out_of_sync)) }
        td { @if node.is_safe_to_stop() { (badge(Tone::Good, "Yes")) } @else { (badge(Tone::Warn, "No")) } }
        td.wrap { @for blocker in &node.stop_blockers { div { (shown(format::sentence(&blocker.message))) } } }
    } } };
    let headings = [
        "Node",
        "Roles",
        "#Replicas",
        "#Out of sync",
        "Safe to stop",
        "Reason",
    ];
    widgets::card("Nodes", &table(&headings, &rows))
}

pub(crate) async fn strays(cx: &Context) -> Result<Page> {
    check_permission(cx)?;
    let lists = cx.admin()?.list_stray_directories(None).await?.into_iter();
    let lists = lists.map(|(broker, list)| {
        let with_broker = |list: Vec<_>| list.into_iter().map(|it| (broker, it)).collect();
        (broker, list.map(with_broker))
    });
    let (strays, notices) = widgets::merge(lists.collect_tree());
    let (shown_strays, pager) = widgets::paginate(cx, &strays);
    let may_delete = cx.offers_on_cluster(AclOperation::Alter);
    let rows = html! { @for (broker, stray) in shown_strays { tr {
        td { (broker) }
        td.wrap { code { (shown(&stray.path).up_to(SENTENCE_CHARS_MAX)) } }
        td.number { (format::bytes(stray.size_bytes)) }
        td { (stray.modified.map_or("–".to_owned(), format::time)) }
        td.wrap { (shown(format::sentence(&stray.reason))) }
        td { @if may_delete {
            a href=(link("/health/strays/delete", &[("broker", &broker.to_string()), ("path", &stray.path)])) { "Delete" }
        } }
    } } };
    let list = if strays.is_empty() {
        let help = html! { "A broker sets a partition's directory aside when it no longer holds that replica, and never deletes it by itself." };
        widgets::empty("No stray directories", &help)
    } else {
        let headings = ["Broker", "Path", "#Size", "Last write (UTC)", "Reason", ""];
        html! { (table(&headings, &rows)) (pager) }
    };
    let body = html! { (notices) section.card { (list) } };
    Ok(tabbed("Stray directories", body))
}

pub(crate) fn delete_stray_form(cx: &Context) -> Result<Page> {
    let broker: i32 = cx.params.number("broker")?;
    let path = cx.params.required("path")?;
    let fields = html! {
        p { "This permanently deletes " code { (shown(path).up_to(SENTENCE_CHARS_MAX)) } " on broker " (broker) ", with the records in it." }
        (field(cx, "confirm", "Type \"delete\" to confirm").required().input("text"))
    };
    let form = widgets::confirmation(&fields, "Delete directory", "/health/strays");
    Ok(Page::new("Delete stray directory", form))
}

pub(crate) async fn delete_stray(cx: &Context) -> Result<String> {
    let broker = BrokerId(cx.params.number("broker")?);
    let path = cx.params.required("path")?.to_owned();
    if cx.params.get("confirm").trim() != "delete" {
        return Err(PageError::invalid(
            "The confirmation does not match. Nothing was deleted.",
        ));
    }
    cx.admin()?.remove_stray_directory(broker, path).await?;
    Ok("/health/strays?done=deleted".to_owned())
}
