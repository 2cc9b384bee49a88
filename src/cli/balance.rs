//! `milena balance` and `milena replicate`, and the steps that they share with
//! `milena brokers decommission`: show the plan, start it, and wait for it.
//!
//! The controller plans and executes a rebalance. A command only observes it, so ending the command
//! changes nothing.

mod report;
mod wait;

use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;

use super::session::{self, Done, Session, SessionArguments};
use super::terminal;
use milena_wire::model::operations::{ClusterRebalancePlan, Goal, Operation};

/// The arguments of `milena balance`.
#[derive(Debug, Args)]
pub(super) struct BalanceArguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    rebalance: RebalanceArguments,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the load and mode of each broker, and the progress of the rebalance.
    Status,
    /// Wait until the running rebalance has ended.
    Wait,
    /// Cancel the running rebalance. Finished moves stay, and those in progress are reverted.
    Cancel,
    /// Change the throttle of the running rebalance.
    Throttle {
        /// Bytes per second for each receiving broker; 0 removes the throttle
        #[arg(value_name = "BYTES")]
        rate: u64,
    },
}

/// The arguments of `milena replicate`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("topics").required(true))]
pub(super) struct ReplicateArguments {
    /// Number of replicas for each partition
    #[arg(long, value_name = "N")]
    replication_factor: u16,
    /// Topic to change (repeatable)
    #[arg(long, value_name = "NAME", group = "topics")]
    topic: Vec<String>,
    /// Change all topics that have fewer replicas, including the internal ones
    #[arg(long, group = "topics")]
    all_topics: bool,
    #[command(flatten)]
    rebalance: RebalanceArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// The options of every command that starts a rebalance.
#[derive(Debug, Args)]
pub(super) struct RebalanceArguments {
    /// Execute the plan without asking
    #[arg(long)]
    execute: bool,
    /// Limit the rate at which each broker copies new replicas, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    throttle: Option<u64>,
    /// Return once the rebalance has started
    #[arg(long)]
    no_wait: bool,
}

/// Runs `milena balance`.
pub(super) fn run(arguments: &BalanceArguments) -> ExitCode {
    let RebalanceArguments {
        execute,
        throttle,
        no_wait,
    } = arguments.rebalance;
    if arguments.action.is_some() && (execute || no_wait || throttle.is_some()) {
        return super::fail("--execute, --throttle and --no-wait cannot be used with a subcommand");
    }
    session::run(&arguments.session, &[], async |session| {
        let operation = match arguments.action {
            None => return rebalance(session, Goal::Balance, &arguments.rebalance).await,
            Some(Action::Wait) => return wait::for_latest(session).await,
            Some(Action::Status) => Operation::Describe,
            Some(Action::Cancel) => Operation::Cancel,
            Some(Action::Throttle { rate }) => Operation::Throttle((rate > 0).then_some(rate)),
        };
        let status = session.admin.operate(operation).await?.status;
        if session.is_json() {
            session.print_json(&json!(status));
            return Ok(());
        }
        if matches!(arguments.action, Some(Action::Status)) {
            report::print_brokers(session, &status);
        }
        session.print(&report::rebalance(&status));
        Ok(())
    })
}

/// Runs `milena replicate`.
pub(super) fn replicate(arguments: &ReplicateArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let goal = Goal::ReplicationFactor {
            factor: arguments.replication_factor,
            topics: (!arguments.all_topics).then(|| arguments.topic.clone()),
        };
        rebalance(session, goal, &arguments.rebalance).await
    })
}

/// Shows the plan for a goal. With `--execute` or the user's consent, also executes it.
pub(super) async fn rebalance(session: &Session, goal: Goal, options: &RebalanceArguments) -> Done {
    let throttle = options.throttle;
    let mut shown = None;
    if options.execute || terminal::is_interactive() {
        session.name_cluster();
    }
    if !options.execute {
        let plan = session
            .admin
            .operate(Operation::Plan(goal.clone()))
            .await?
            .plan;
        if session.is_json() {
            session.print_json(&json!({ "plan": plan }));
            return Ok(());
        }
        report::print_plan(session, &goal, &plan, throttle);
        if report::is_empty(&goal, &plan) {
            return Ok(());
        }
        if !terminal::is_interactive() {
            session.note("Nothing was changed. To execute this plan, add --execute.");
            return Ok(());
        }
        if !terminal::confirm("Execute this plan?") {
            return Err("nothing was changed".into());
        }
        shown = Some(plan);
    }
    let start = Operation::Start {
        goal: goal.clone(),
        throttle,
    };
    let response = session.admin.operate(start).await?;
    let plan = response.plan;
    let mut status = response.status;
    // The cluster may have changed while the user was reading.
    let size = |plan: &ClusterRebalancePlan| (plan.moves, plan.copies);
    if !session.is_json() && shown.is_none_or(|shown| size(&shown) != size(&plan)) {
        report::print_plan(session, &goal, &plan, throttle);
    }
    let id = plan.id.unwrap_or_default();
    if !options.no_wait {
        status = wait::until_ended(session, id, status).await?;
    }
    if session.is_json() {
        session.print_json(&json!({ "plan": plan, "status": status }));
    } else if !report::is_empty(&goal, &plan) {
        session.print(&report::rebalance(&status));
    }
    wait::outcome(id, &status)
}
