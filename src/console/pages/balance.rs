//! Rebalances and broker modes: balancing, replication factors, decommissioning and maintenance.
//!
//! Every form that starts a rebalance first shows its plan.

use maud::{Html, html};

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::widgets::{self, Tone, badge, field, name, table};
use milena_security::acl::AclOperation;
use milena_wire::model::operations::{
    BrokerStatus, ClusterRebalance, ClusterRebalancePlan, ClusterRebalanceState, Goal, Operation,
    OperationsStatus,
};
use milena_wire::model::{BrokerId, shown};

const PAGE: &str = "/balance";
/// The number of moves that a plan lists.
const MOVES_SHOWN: usize = 20;
const MIB: u64 = 1 << 20;

pub(crate) async fn status(cx: &Context) -> Result<Page> {
    let status = cx.admin()?.describe_operations().await?;
    let may_alter = cx.offers_on_cluster(AclOperation::Alter);
    let is_running = status
        .rebalance
        .as_ref()
        .is_some_and(ClusterRebalance::is_running);
    let rows = html! {
        @for broker in &status.brokers { (broker_row(broker, may_alter, is_running)) }
        @for id in &status.decommissioned { tr {
            td { "Broker " (id) }
            td colspan="5" { (badge(Tone::Plain, "Decommissioned")) }
            td.links { @if may_alter { a href={ "/balance/recommission?broker=" (id) } { "Recommission" } } }
        } }
    };
    let headings = [
        "Broker",
        "State",
        "#Replicas",
        "#Leaders",
        "#Stored",
        "#Disk used",
        "",
    ];
    let body = html! {
        @if let Some(rebalance) = &status.rebalance { (rebalance_card(rebalance, &status, may_alter)) }
        (widgets::card("Brokers", &table(&headings, &rows)))
    };
    let actions = html! { @if may_alter && !is_running {
        a.button href="/balance/replicate" { "Replication factor" }
        a.button.primary href="/balance/start" { "Plan a balance" }
    } };
    Ok(Page::new("Balancing", body).actions(actions).live())
}

fn broker_row(broker: &BrokerStatus, may_alter: bool, is_running: bool) -> Html {
    let id = broker.id;
    html! { tr {
        td { "Broker " (id) @if let Some(rack) = &broker.rack { " " (badge(Tone::Plain, format_args!("Rack {rack}"))) } }
        td {
            @if broker.is_fenced { (badge(Tone::Bad, "Fenced")) } @else { (badge(Tone::Good, "Online")) }
            @if broker.is_in_maintenance { " " (badge(Tone::Warn, "Maintenance")) }
            @if broker.is_draining { " " (badge(Tone::Warn, "Draining")) }
        }
        td.number { (format::count(broker.load.replicas)) }
        td.number { (format::count(broker.load.leaders)) }
        @match broker.disk_percent {
            Some(percent) => { td.number { (format::bytes(broker.load.bytes)) } td.number { (percent) "%" } },
            None => { td.number { "–" } td.number { "–" } },
        }
        td.links { @if may_alter {
            @if broker.is_in_maintenance { a href={ "/balance/end-maintenance?broker=" (id) } { "End maintenance" } }
            @else { a href={ "/balance/start-maintenance?broker=" (id) } { "Start maintenance" } }
            @if !is_running { a.destructive href={ "/balance/decommission?broker=" (id) } { "Decommission" } }
        } }
    } }
}

fn rebalance_card(
    rebalance: &ClusterRebalance,
    status: &OperationsStatus,
    may_alter: bool,
) -> Html {
    let (tone, label) = match rebalance.state {
        ClusterRebalanceState::Running => (Tone::Warn, "Running"),
        ClusterRebalanceState::Completed => (Tone::Good, "Completed"),
        ClusterRebalanceState::Cancelled => (Tone::Plain, "Cancelled"),
    };
    html! {
        @for waiting in &status.waiting {
            p.notice.warn[status.obstacle.is_some()] { "Waiting moves: " (format::count(waiting.moves)) ". " (shown(&waiting.message).up_to(2_000)) "." }
        }
        @if let Some(obstacle) = status.obstacle.as_ref().filter(|_| status.waiting.is_empty()) { p.notice.warn { "The rebalance is waiting: " (shown(obstacle).up_to(2_000)) "." } }
        section.card {
            header {
                h2 { "Rebalance " (rebalance.id) ": " (name(&rebalance.goal)) }
                @if may_alter && rebalance.is_running() { div.actions {
                    a.button.small href="/balance/throttle" { "Throttle" }
                    a.button.small href="/balance/cancel" { "Cancel" }
                } }
            }
            p.padded {
                (badge(tone, label)) " "
                @if rebalance.is_automatic { (badge(Tone::Plain, "Automatic")) " " }
                progress max=(rebalance.moves.max(1)) value=(rebalance.moves_done) aria-label="Moves done" {} " "
                (format::count(rebalance.moves_done)) " of " (format::count(rebalance.moves)) " moves, "
                (format::bytes(status.bytes_copied())) " of " (format::bytes(rebalance.bytes))
                @if rebalance.moves_skipped > 0 { ", " (format::count(rebalance.moves_skipped)) " skipped" }
                @if let Some(rate) = rebalance.throttle.filter(|_| rebalance.is_running()) { ", throttled to " (format::bytes(rate)) "/s" }
            }
        }
    }
}

fn plan_cards(plan: &ClusterRebalancePlan) -> Html {
    let change = |before: String, after: String| {
        html! { td.number { (before) @if before != after { " → " strong { (after) } } } }
    };
    let brokers = html! { @for broker in &plan.brokers { tr {
        td { "Broker " (broker.id) }
        (change(format::count(broker.before.replicas), format::count(broker.after.replicas)))
        (change(format::count(broker.before.leaders), format::count(broker.after.leaders)))
        (change(format::bytes(broker.before.bytes), format::bytes(broker.after.bytes)))
    } } };
    let moves = html! { @for listed in plan.largest_moves.iter().take(MOVES_SHOWN) { tr {
        td.wrap { (name(&listed.topic)) "-" (listed.partition) }
        td { (format::broker_ids(&listed.from)) }
        td { (format::broker_ids(&listed.to)) }
        td.number { (format::bytes(listed.bytes)) }
    } } };
    html! {
        (widgets::card("Brokers", &table(&["Broker", "#Replicas", "#Preferred leaders", "#Stored"], &brokers)))
        @if plan.moves > 0 { (widgets::card("Largest moves", &table(&["Partition", "From", "To", "#Copies"], &moves))) }
    }
}

/// Returns a page with the plan for a goal. `form` wraps the fields in the form that starts it.
async fn plan_page(
    cx: &Context,
    title: &str,
    goal: Goal,
    form: impl Fn(&Html) -> Html,
) -> Result<Page> {
    let is_decommission = matches!(goal, Goal::Decommission { .. });
    let plan = cx
        .admin()?
        .operate(Operation::Plan(goal.clone()))
        .await?
        .plan;
    let fields = html! {
        p {
            "The plan to " strong { (name(&goal)) } " changes " (format::plural(plan.moves as usize, "partition"))
            ", and copies " (format::plural(plan.copies as usize, "replica")) " with " (format::bytes(plan.bytes))
            ". Partitions stay available meanwhile."
        }
        (throttle_field(cx))
    };
    let body = html! {
        @for warning in &plan.warnings { p.notice.warn { "Note that " (shown(warning).up_to(2_000)) "." } }
        @if plan.moves > 0 || plan.elections > 0 || is_decommission { (form(&fields)) }
        @else { p.notice.good { "There is nothing to do." } }
        (plan_cards(&plan))
    };
    Ok(Page::new(title, body))
}

fn throttle_field(cx: &Context) -> Html {
    field(cx, "throttle", "Throttle in MiB/s")
        .hint("The rate at which each broker copies new replicas. Leave empty for no limit.")
        .input("number")
}

fn throttle(cx: &Context) -> Result<Option<u64>> {
    let mebibytes = cx.params.optional_number::<u64>("throttle")?;
    Ok(mebibytes.map(|rate| rate.saturating_mul(MIB)))
}

fn broker(cx: &Context) -> Result<BrokerId> {
    Ok(BrokerId(cx.params.number("broker")?))
}

/// Applies an operation, and returns the location of the status page with a confirmation.
async fn apply(cx: &Context, operation: Operation, confirmation: &str) -> Result<String> {
    cx.admin()?.operate(operation).await?;
    Ok(link(PAGE, &[("done", confirmation)]))
}

async fn start_goal(cx: &Context, goal: Goal) -> Result<String> {
    let throttle = throttle(cx)?;
    apply(cx, Operation::Start { goal, throttle }, "rebalance-started").await
}

pub(crate) async fn start_form(cx: &Context) -> Result<Page> {
    let form = |fields: &Html| widgets::form(fields, "Start balancing", PAGE);
    plan_page(cx, "Balance the cluster", Goal::Balance, form).await
}

pub(crate) async fn start(cx: &Context) -> Result<String> {
    start_goal(cx, Goal::Balance).await
}

fn replication_goal(cx: &Context) -> Result<Goal> {
    let topic = cx.params.get("topic").trim();
    Ok(Goal::ReplicationFactor {
        factor: cx.params.number("replicas")?,
        topics: (!topic.is_empty()).then(|| vec![topic.to_owned()]),
    })
}

/// Asks for the topic and the factor, and then shows the plan for them.
pub(crate) async fn replicate_form(cx: &Context) -> Result<Page> {
    const TITLE: &str = "Change the replication factor";
    if cx.params.has("replicas") {
        let form = |fields: &Html| widgets::form(fields, "Change replication factor", PAGE);
        return plan_page(cx, TITLE, replication_goal(cx)?, form).await;
    }
    let hint = "Leave empty for all topics that have fewer replicas, including the internal ones.";
    let body = html! { form.card.form {
        (field(cx, "topic", "Topic").hint(hint).input("text"))
        (field(cx, "replicas", "Replication factor").required().input("number"))
        div.actions { button.primary { "Show the plan" } a.button href=(PAGE) { "Cancel" } }
    } };
    Ok(Page::new(TITLE, body))
}

pub(crate) async fn replicate(cx: &Context) -> Result<String> {
    start_goal(cx, replication_goal(cx)?).await
}

fn decommission_goal(cx: &Context) -> Result<Goal> {
    Ok(Goal::Decommission {
        brokers: vec![broker(cx)?],
        allow_fewer_racks: false,
    })
}

pub(crate) async fn decommission_form(cx: &Context) -> Result<Page> {
    let form = |fields: &Html| {
        let fields = html! {
            (fields)
            p { "The broker then loses its vote and is unregistered. Stop it afterwards." }
            (field(cx, "confirm", "Type the broker's ID to confirm").required().input("text"))
        };
        widgets::confirmation(&fields, "Decommission broker", PAGE)
    };
    plan_page(cx, "Decommission broker", decommission_goal(cx)?, form).await
}

pub(crate) async fn decommission(cx: &Context) -> Result<String> {
    if cx.params.get("confirm").trim() != broker(cx)?.to_string() {
        return Err(PageError::invalid(
            "The ID does not match the broker. Nothing was changed.",
        ));
    }
    start_goal(cx, decommission_goal(cx)?).await
}

pub(crate) fn recommission_form(cx: &Context) -> Result<Page> {
    let text = html! { p { "This allows " strong { "broker " (broker(cx)?) } " to register again when it is next started." } };
    Ok(Page::new(
        "Recommission broker",
        widgets::form(&text, "Recommission", PAGE),
    ))
}

pub(crate) async fn recommission(cx: &Context) -> Result<String> {
    apply(cx, Operation::Recommission(broker(cx)?), "saved").await
}

pub(crate) fn maintenance_form(cx: &Context, is_on: bool) -> Result<Page> {
    let title = if is_on {
        "Start maintenance"
    } else {
        "End maintenance"
    };
    let text = html! { p {
        strong { "Broker " (broker(cx)?) }
        @if is_on { " hands over its leaderships, and leads only partitions that no other replica can lead. It keeps its replicas. The mode lasts across restarts, until you end it." }
        @else { " takes back the leadership of the partitions that prefer it." }
    } };
    Ok(Page::new(title, widgets::form(&text, title, PAGE)))
}

pub(crate) async fn set_maintenance(cx: &Context, is_on: bool) -> Result<String> {
    let broker = broker(cx)?;
    apply(cx, Operation::Maintenance { broker, is_on }, "saved").await
}

pub(crate) fn throttle_form(cx: &Context) -> Page {
    Page::new(
        "Throttle the rebalance",
        widgets::form(&throttle_field(cx), "Set throttle", PAGE),
    )
}

pub(crate) async fn set_throttle(cx: &Context) -> Result<String> {
    apply(cx, Operation::Throttle(throttle(cx)?), "saved").await
}

pub(crate) fn cancel_form() -> Page {
    let text = html! { p { "This reverts the moves in progress, and discards the data that they have copied. Finished moves stay." } };
    Page::new(
        "Cancel the rebalance",
        widgets::confirmation(&text, "Stop and revert", PAGE),
    )
}

pub(crate) async fn cancel(cx: &Context) -> Result<String> {
    apply(cx, Operation::Cancel, "rebalance-cancelled").await
}
