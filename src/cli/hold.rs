//! `milena cluster hold`: shows, sets and lifts the cluster-wide hold on deletion.
//!
//! Invariant: the hold is lifted only if every broker reports that no decision is pending, or an
//! option accepts the pending ones.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::{AlterConfigOp, ConfigResource, ConfigResourceType};
use milena_metadata::deletion_hold::{Finding, HOLD};
use milena_wire::model::health::{ClusterHealth, Kind, Problem, Severity};

/// How long the brokers may take to report the effect of a recent change.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pending decisions, and the problems that can hide one.
const BLOCKING: [Kind; 10] = [
    Kind::CoordinatorUnavailable,
    Kind::DecisionNeeded,
    Kind::RecordsTruncated,
    Kind::StaleView,
    Kind::BrokerFenced,
    Kind::BrokerUnresponsive,
    Kind::BrokerNotReady,
    Kind::Offline,
    Kind::DiskFailed,
    Kind::DiskStalled,
];

/// The arguments of `milena cluster hold`.
#[derive(Debug, Args)]
pub(super) struct HoldArguments {
    /// Pause retention, compaction, the expiry of group offsets, and deletions in the object store
    #[arg(long, conflicts_with_all = ["lift", "accept_retention", "force"])]
    set: bool,
    /// Resume them, unless a decision is pending
    #[arg(long)]
    lift: bool,
    /// Lift the hold although retention, compaction or a mirror then deletes the listed topics' old records, and the listed deleted topics expire later
    #[arg(long, requires = "lift")]
    accept_retention: bool,
    /// Lift the hold despite all pending decisions. This can delete records
    #[arg(long, requires = "lift")]
    force: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena cluster hold`.
pub(super) fn run(arguments: &HoldArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        if arguments.set {
            set(session).await
        } else if arguments.lift {
            lift(session, arguments).await
        } else {
            show(session, &session.admin.cluster_health().await?).await
        }
    })
}

async fn set(session: &Session) -> Done {
    store(session, true).await?;
    let is_reviewed = |health: &ClusterHealth| {
        is_held(health) && !has_subject(health, Finding::Unchecked.subject())
    };
    let health = settled_health(session, &is_reviewed).await.map_err(|_| {
        Failure::undecided(
            "the hold is stored, but no broker has confirmed it; run `milena cluster hold`"
                .to_owned(),
        )
    })?;
    show(session, &health).await?;
    if !is_held(&health) || has_subject(&health, "version") {
        return Err(
            "the hold is stored, but brokers before version 0.3.0 ignore it; stop or upgrade them"
                .into(),
        );
    }
    Ok(())
}

async fn lift(session: &Session, arguments: &HoldArguments) -> Done {
    session.name_cluster();
    let is_accepted = |problem: &Problem| {
        arguments.accept_retention && reports_any(problem, &Finding::OF_TOPIC_SETTINGS)
    };
    let may_lift = |health: &ClusterHealth| {
        health
            .problems
            .iter()
            .all(|it| !is_pending(it) || is_accepted(it))
    };
    let health = if arguments.force {
        session.admin.cluster_health().await.unwrap_or_default()
    } else {
        // A change that the previous command has made must reach every broker first.
        sleep(POLL_INTERVAL).await;
        let health = settled_health(session, &may_lift).await?;
        if !is_held(&health) {
            return show(session, &health).await;
        }
        if !may_lift(&health) {
            show(session, &health).await?;
            return Err("nothing was changed; settle these problems, or accept their effects: those of retention, compaction, mirrors and later purges with --accept-retention, or all with --force".into());
        }
        health
    };
    for problem in &health.problems {
        if is_pending(problem) {
            session.note(&format!("accepted: {}", problem.message));
        } else if problem.is(Kind::DeletionHold) && problem.subject == "setting" {
            session.note(&format!("{}; {}", problem.message, problem.advice));
        }
    }
    store(session, false).await?;
    session.print_result(
        "The hold is lifted.",
        &json!({ "isHeld": false, "problems": [] }),
    );
    Ok(())
}

/// Stores the value. Deleting the key instead would leave the values in the nodes' files in effect.
async fn store(session: &Session, is_held: bool) -> Done {
    let resource = ConfigResource::new(ConfigResourceType::Broker, "");
    let change = [(HOLD.to_owned(), AlterConfigOp::Set(is_held.to_string()))];
    let altered = session
        .admin
        .incremental_alter_configs([(resource, change.into())].into(), false);
    Ok(altered.await?.into_values().collect::<Result<(), _>>()?)
}

/// Returns the first result that `is_settled` accepts, or the last one within [`SETTLE_TIME`].
async fn settled_health(
    session: &Session,
    is_settled: &dyn Fn(&ClusterHealth) -> bool,
) -> Result<ClusterHealth, Failure> {
    let deadline = Instant::now() + SETTLE_TIME;
    loop {
        let health = session.admin.cluster_health().await?;
        if is_settled(&health) || Instant::now() >= deadline {
            return Ok(health);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn is_stored(session: &Session) -> Result<bool, Failure> {
    let resource = ConfigResource::new(ConfigResourceType::Broker, "");
    let mut described = session.admin.describe_configs(vec![resource]).await?;
    let entries = described
        .pop_first()
        .ok_or("the broker has described no defaults")?
        .1?;
    // An earlier release hides the value of a key that it does not know.
    let is_false = |value: &str| value.trim().eq_ignore_ascii_case("false");
    Ok(entries
        .iter()
        .any(|it| it.name == HOLD && !it.value.as_deref().is_some_and(is_false)))
}

async fn show(session: &Session, health: &ClusterHealth) -> Done {
    if health.is_stale {
        return Err("the state of the hold is unknown, because no broker has current metadata; run `milena cluster health`".into());
    }
    let is_held = is_held(health);
    if health.reporter_version.is_none() && is_stored(session).await? {
        return Err(format!(
            "the cluster has a value of {HOLD}, but broker {} reports no hold; brokers before version 0.3.0 ignore it, so stop or upgrade them",
            health.reported_by
        ).into());
    }
    let problems = Vec::from_iter(
        health
            .problems
            .iter()
            .filter(|it| it.is(Kind::DeletionHold) || it.is(Kind::ObjectStore) || is_blocking(it)),
    );
    let not = if is_held { "" } else { "not " };
    let mut lines = vec![format!("Deletion is {not}on hold.\n")];
    lines.extend(problems.iter().map(ToString::to_string));
    session.print_result(
        lines.join("\n").trim_end(),
        &json!({ "isHeld": is_held, "problems": problems }),
    );
    Ok(())
}

fn is_held(health: &ClusterHealth) -> bool {
    health.problems.iter().any(|it| it.is(Kind::DeletionHold))
}

fn is_blocking(problem: &Problem) -> bool {
    BLOCKING.iter().any(|kind| problem.is(*kind))
}

/// Compaction is only a notice, because it cannot be settled. It can still delete the records of a
/// topic whose change of `cleanup.policy` a recovery has lost. A mirror's source can likewise have
/// deleted records that no fetch has reported yet.
fn is_pending(problem: &Problem) -> bool {
    is_blocking(problem)
        && (problem.severity != Severity::Notice || reports_any(problem, &Finding::NOTICES))
}

fn reports_any(problem: &Problem, findings: &[Finding]) -> bool {
    findings
        .iter()
        .any(|finding| finding.is_reported_by(problem))
}

fn has_subject(health: &ClusterHealth, subject: &str) -> bool {
    health.problems.iter().any(|it| {
        (it.is(Kind::DeletionHold) || it.is(Kind::DecisionNeeded)) && it.subject == subject
    })
}
