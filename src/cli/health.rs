//! `milena cluster health`: checks the cluster, or whether one of its nodes is safe to stop.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::ClientError;
use milena_wire::model::health::{ClusterHealth, Kind, Problem};
use milena_wire::model::{BrokerId, ErrorCode};

/// The delay between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The arguments of `milena cluster health`.
#[derive(Debug, Args)]
pub(super) struct HealthArguments {
    /// Check whether this broker or controller can be stopped without an interruption
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Repeat the check until it passes, for at most this long
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = crate::typed_values::seconds::<u32>)]
    wait: u32,
    /// Comma-separated kinds of problems that do not fail the check
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = PossibleValuesParser::new(Kind::ignorable_names()))]
    ignore: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena cluster health`.
pub(super) fn run(arguments: &HealthArguments) -> ExitCode {
    let wait = Duration::from_secs(arguments.wait.into());
    let deadline = Instant::now() + wait;
    session::run_waiting(&arguments.session, &[], wait, async |session| {
        let health = arguments.check_until(session, deadline).await?;
        arguments.print(session, &health)
    })
}

impl HealthArguments {
    /// Repeats the check until it passes or the deadline has passed, and returns the last result.
    async fn check_until(
        &self,
        session: &Session,
        deadline: Instant,
    ) -> Result<ClusterHealth, Failure> {
        let mut last_note = String::new();
        loop {
            let mut result = session.admin.cluster_health().await;
            let reason = match &mut result {
                Ok(health) => {
                    health.ignore(&self.ignore);
                    self.failure(health)?.map(|it| it.message.clone())
                }
                Err(error) => is_transient(error).then(|| error.to_string()),
            };
            let Some(reason) = reason.filter(|_| Instant::now() < deadline) else {
                return Ok(result?);
            };
            if reason != last_note {
                session.note(&format!("waiting: {reason}"));
                last_note = reason;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the most severe problem if the check has failed.
    fn failure<'a>(&self, health: &'a ClusterHealth) -> Result<Option<&'a Problem>, Failure> {
        let of_cluster = health.problems.first().filter(|_| !health.is_healthy());
        let Some(id) = self.broker else {
            return Ok(of_cluster);
        };
        match health.node(BrokerId(id)) {
            Some(node) if node.is_safe_to_stop() => Ok(None),
            Some(node) => Ok(node.stop_blockers.first()),
            // A stale view may not contain the node yet.
            None if health.is_stale => Ok(of_cluster),
            None => {
                let ids: Vec<String> = health.nodes.iter().map(|it| it.id.to_string()).collect();
                let ids = ids.join(", ");
                Err(format!("the cluster has no broker or voter {id}; its nodes are {ids}").into())
            }
        }
    }

    fn print(&self, session: &Session, health: &ClusterHealth) -> Done {
        let has_passed = self.failure(health)?.is_none();
        let node = self.broker.and_then(|id| health.node(BrokerId(id)));
        if session.is_json() {
            let mut value = json!(health);
            value["isHealthy"] = health.is_healthy().into();
            if self.broker.is_some() {
                value["isSafeToStop"] = has_passed.into();
            }
            session.print_json(&value);
        } else {
            session.print(&node.map_or_else(|| health.to_string(), ToString::to_string));
            let problems = node.map_or(&health.problems, |node| &node.stop_blockers);
            if let Some(problem) = problems.iter().find(|problem| !problem.runbook.is_empty()) {
                session.note(&format!(
                    "To read a runbook, run: milena runbook {}",
                    problem.kind
                ));
            }
        }
        if has_passed {
            Ok(())
        } else {
            Err(Failure::stopped(1))
        }
    }
}

/// Whether an error may end by itself, because the brokers are restarting or busy.
fn is_transient(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable(_))
        || error.code() == Some(ErrorCode::BrokerNotAvailable)
}
