//! Formats the plan and the status of a rebalance as text.

use crate::session::Session;
use crate::table::{NOTHING, Table};
use crate::warn;
use milena_wire::model::operations::{
    BrokerStatus, ClusterRebalance, ClusterRebalancePlan, ClusterRebalanceState, Goal,
    OperationsStatus,
};
use milena_wire::model::{BrokerId, ShortDuration, shown};

/// The number of moves that the text lists. The JSON output has more.
const MOVES_SHOWN: usize = 10;

fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = bytes.max(1).ilog(1024);
    let value = bytes as f64 / 1024_f64.powi(power as i32);
    let digits = usize::from(power > 0 && value < 100.0);
    format!("{value:.digits$} {}", units[power as usize])
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn ids(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(",")
}

/// Whether executing the plan would change nothing.
pub(super) fn is_empty(goal: &Goal, plan: &ClusterRebalancePlan) -> bool {
    plan.moves == 0 && plan.elections == 0 && !matches!(goal, Goal::Decommission { .. })
}

pub(super) fn print_plan(
    session: &Session,
    goal: &Goal,
    plan: &ClusterRebalancePlan,
    throttle: Option<u64>,
) {
    let change = |before: String, after: String| {
        if before == after {
            before
        } else {
            format!("{before} -> {after}")
        }
    };
    let columns = [
        ("BROKER", 7),
        ("RACK", 7),
        ("REPLICAS", 14),
        ("LEADERS", 14),
        ("SIZE", 0),
    ];
    let mut table = Table::new(&columns);
    for broker in &plan.brokers {
        let before = broker.before;
        let after = broker.after;
        table.row([
            broker.id.to_string(),
            broker.rack.clone().unwrap_or_else(|| NOTHING.to_owned()),
            change(before.replicas.to_string(), after.replicas.to_string()),
            change(before.leaders.to_string(), after.leaders.to_string()),
            change(size(before.bytes), size(after.bytes)),
        ]);
    }
    session.print(&format!("Plan to {}:\n\n", shown(goal)));
    session.print_table(&table);
    if plan.moves > 0 {
        print_moves(session, plan);
    }
    session.print(&format!("\n{}\n", summary(goal, plan, throttle)));
    plan.warnings.iter().for_each(|warning| warn(warning));
}

fn print_moves(session: &Session, plan: &ClusterRebalancePlan) {
    let mut table = Table::new(&[("PARTITION", 15), ("FROM", 10), ("TO", 10), ("COPIES", 0)]);
    for listed in plan.largest_moves.iter().take(MOVES_SHOWN) {
        table.row([
            format!("{}-{}", listed.topic, listed.partition),
            ids(&listed.from),
            ids(&listed.to),
            size(listed.bytes),
        ]);
    }
    session.print("\n");
    session.print_table(&table);
    if let more @ 1.. = plan.moves.saturating_sub(MOVES_SHOWN as u64) {
        session.print(&format!("and {more} more\n"));
    }
}

fn summary(goal: &Goal, plan: &ClusterRebalancePlan, throttle: Option<u64>) -> String {
    if is_empty(goal, plan) {
        return "Nothing to do.".to_owned();
    }
    let mut text = format!(
        "{}, which copy {} and {}.",
        count(plan.moves, "partition move"),
        count(plan.copies, "replica"),
        size(plan.bytes)
    );
    if plan.moves == 0 {
        "No replica moves.".clone_into(&mut text);
    }
    if plan.elections > 0 {
        let elections = count(plan.elections, "preferred leader");
        text += &format!(" {elections} will be elected.");
    }
    let growth = plan
        .brokers
        .iter()
        .map(|it| it.after.bytes.saturating_sub(it.before.bytes));
    if let Some(rate) = throttle
        && let Some(seconds @ 1..) = growth.max().and_then(|bytes| bytes.checked_div(rate))
    {
        let time = ShortDuration(i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX));
        text += &format!(" At {}/s this takes at least {time}.", size(rate));
    }
    text
}

pub(super) fn print_brokers(session: &Session, status: &OperationsStatus) {
    let names = [
        "BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE", "DISK", "STATE",
    ];
    let mut table = Table::new(&names.map(|name| (name, 9)));
    let nothing = || NOTHING.to_owned();
    for broker in &status.brokers {
        table.row([
            broker.id.to_string(),
            broker.rack.clone().unwrap_or_else(nothing),
            broker.load.replicas.to_string(),
            broker.load.leaders.to_string(),
            broker
                .disk_percent
                .map_or_else(nothing, |_| size(broker.load.bytes)),
            broker
                .disk_percent
                .map_or_else(nothing, |percent| format!("{percent}%")),
            state(broker),
        ]);
    }
    session.print_table(&table);
    session.print("\n");
    if !status.decommissioned.is_empty() {
        session.print(&format!(
            "Decommissioned brokers: {}\n",
            ids(&status.decommissioned)
        ));
    }
}

fn state(broker: &BrokerStatus) -> String {
    let mut states = vec![if broker.is_fenced { "down" } else { "up" }];
    states.extend(broker.is_in_maintenance.then_some("maintenance"));
    states.extend(broker.is_draining.then_some("draining"));
    states.join(",")
}

pub(super) fn progress(rebalance: &ClusterRebalance, bytes_copied: u64) -> String {
    format!(
        "{}/{} moves, {} of {}",
        rebalance.moves_done,
        rebalance.moves,
        size(bytes_copied),
        size(rebalance.bytes)
    )
}

/// Describes the latest rebalance in one or more lines.
pub(super) fn rebalance(status: &OperationsStatus) -> String {
    let Some(rebalance) = &status.rebalance else {
        return "No rebalance has run.\n".to_owned();
    };
    let mut text = format!(
        "Rebalance {} ({}{}) is {}: {}",
        rebalance.id,
        shown(&rebalance.goal),
        if rebalance.is_automatic {
            ", automatic"
        } else {
            ""
        },
        rebalance.state,
        progress(rebalance, status.bytes_copied())
    );
    if rebalance.moves_skipped > 0 {
        text += &format!(", {} skipped", rebalance.moves_skipped);
    }
    if let Some(rate) = rebalance.throttle.filter(|_| rebalance.is_running()) {
        text += &format!(", throttled to {}/s", size(rate));
    }
    text += ".\n";
    for waiting in &status.waiting {
        let moves = count(waiting.moves, "move");
        text += &format!("Waiting: {} ({moves}).\n", waiting.message);
    }
    if let Some(obstacle) = status
        .obstacle
        .as_ref()
        .filter(|_| status.waiting.is_empty())
    {
        text += &format!("Waiting: {obstacle}.\n");
    }
    if let Goal::Decommission { brokers, .. } = &rebalance.goal
        && rebalance.state == ClusterRebalanceState::Completed
    {
        for broker in brokers
            .iter()
            .filter(|id| status.decommissioned.contains(id))
        {
            text += &format!(
                "Broker {broker} is decommissioned. Stop it, and remove it from the configuration of clients and other nodes.\n"
            );
        }
    }
    text
}
