//! The table of problems as one node has recorded it, and the task that keeps it current.
//!
//! Every node records its own problems. A few also check the whole cluster, so that its problems
//! reach the log and the metrics although nobody runs a health check. Invariant: readiness never
//! depends on the table.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::log_watch::LogWatch;
use super::reports::Reporter;
use super::{BrokerView, Stage};
use milena_actors::runtime::clock::Clock;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_telemetry::problems::{ProblemLog, Problems};
use milena_wire::model::BrokerId;
use milena_wire::model::health::Problem;

/// The time between two checks.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// The number of brokers that check the whole cluster. Each queries every node.
const WATCHERS: usize = 3;

/// The result of a node's last periodic check.
pub(super) struct ProblemTable {
    node: BrokerId,
    clock: Clock,
    raised: Problems,
    recorded: Mutex<ProblemLog>,
}

impl ProblemTable {
    pub(super) fn new(node: BrokerId, clock: Clock, raised: Problems) -> ProblemTable {
        ProblemTable {
            node,
            clock,
            raised,
            recorded: Mutex::default(),
        }
    }

    /// Returns the problems that the node's components have at this moment.
    pub(super) fn raised(&self) -> Vec<Problem> {
        self.raised.current(self.node, self.clock.wall())
    }

    /// Like [`raised`](ProblemTable::raised), for one partition.
    pub(super) fn raised_in(&self, partition: &str) -> Vec<Problem> {
        self.raised
            .of_partition(self.node, self.clock.wall(), partition)
    }

    pub(super) fn recorded(&self) -> Vec<Problem> {
        self.log().problems().to_vec()
    }

    fn log(&self) -> MutexGuard<'_, ProblemLog> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the metric family.
    pub(super) fn write(&self, text: &mut Exposition) {
        let help =
            "1 for each problem that the node has found; `milena cluster health` has the remedy";
        text.family("milena_problem", Kind::Gauge, help);
        for problem in self.recorded() {
            let node = problem.node.map(|id| id.to_string()).unwrap_or_default();
            let labels = labels(&[
                ("kind", &problem.kind),
                ("severity", problem.severity.name()),
                ("node_id", &node),
                ("subject", &problem.subject),
                ("runbook", &problem.runbook),
            ]);
            text.value(&labels, 1);
        }
    }
}

/// Checks the node at each interval, from before it has found its cluster.
pub(super) async fn run(reporter: Reporter) {
    let table = &reporter.table;
    let logs = LogWatch::register(&reporter.view, &table.raised);
    let started = Instant::now();
    loop {
        let is_joining = reporter.health.stage() != Stage::Serving && started.elapsed() < INTERVAL;
        let found = match reporter.view.load_full().filter(|_| !is_joining) {
            Some(view) => check(&reporter, view, &logs).await,
            None => Some(table.raised()),
        };
        // A check that did not complete clears nothing, and a node that stops is no problem.
        if let Some(problems) = found.filter(|_| reporter.health.stage() != Stage::Stopping) {
            table.log().record(problems, table.clock.wall());
        }
        if let Some(view) = reporter.view.load_full() {
            publish(table, &view);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn check(
    reporter: &Reporter,
    view: Arc<BrokerView>,
    logs: &Arc<LogWatch>,
) -> Option<Vec<Problem>> {
    let logs = Arc::clone(logs);
    reporter.run_aside(move || logs.sample()).await;
    if reporter.health.stage() == Stage::Serving && watches_cluster(&view) {
        return Some(reporter.observe_cluster(view).await?.problems);
    }
    Some(reporter.observe_node(&view).await)
}

/// Whether the node is one of the brokers with the lowest ids, or a controller without brokers.
fn watches_cluster(view: &BrokerView) -> bool {
    let image = view.image.load();
    let mut alive = image.alive_brokers();
    if view.is_broker {
        alive.filter(|broker| broker.id < view.broker).count() < WATCHERS
    } else {
        alive.next().is_none()
    }
}

/// Offers the problems of a dedicated controller to the brokers, which cannot request its status.
fn publish(table: &ProblemTable, view: &BrokerView) {
    if let Some(node) = view.quorum_node.upgrade().filter(|_| !view.is_broker) {
        let mut own = table.recorded();
        own.retain(|problem| problem.node == Some(view.broker));
        node.set_problems(serde_json::to_vec(&own).unwrap_or_default());
    }
}
