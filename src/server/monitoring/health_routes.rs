//! The HTTP routes that show the result of a health check: `/health/cluster`, `/health/safe-to-stop`
//! and `/health/synced`.

use std::cell::Cell;

use tokio::sync::Semaphore;

use super::reports::Reporter;
use super::reports::status::Responses;
use milena_net::http::{Response, StatusCode, text};
use milena_wire::model::health::ClusterHealth;

/// The maximum number of concurrent checks. The routes need no login, so they must leave capacity
/// for `milena cluster health`.
const CHECKS_MAX: usize = 4;
const BUSY: &str = "too many health checks are in progress\n";

/// Serves the routes on the thread of the HTTP endpoint.
pub(super) struct HealthRoutes {
    node: Reporter,
    checks: Semaphore,
    /// Whether this process has been seen in sync.
    has_synced: Cell<bool>,
}

impl HealthRoutes {
    pub(super) fn new(node: Reporter) -> HealthRoutes {
        HealthRoutes {
            node,
            checks: Semaphore::new(CHECKS_MAX),
            has_synced: Cell::new(false),
        }
    }

    /// Responds with 200 if the cluster is healthy.
    pub(super) async fn cluster(&self) -> Response {
        match self.check().await {
            Ok(health) => verdict(health.is_healthy(), health.to_string()),
            Err(reason) => verdict(false, reason),
        }
    }

    /// Responds with 200 if this node can be stopped.
    pub(super) async fn safe_to_stop(&self) -> Response {
        let health = match self.check().await {
            Ok(health) => health,
            Err(reason) => return verdict(false, reason),
        };
        match health.node(health.reported_by) {
            Some(node) => verdict(node.is_safe_to_stop(), node.to_string()),
            None => verdict(
                !health.is_stale,
                "This node is neither a broker nor a voter.\n",
            ),
        }
    }

    /// Responds with 200 if this node is ready, and has caught up since it started.
    ///
    /// Catching up is required only once. Otherwise an overload that makes a replica lag on every
    /// broker would remove all of them from their load balancer.
    pub(super) async fn synced(&self) -> Response {
        let view = self.node.view.load_full();
        if let Err(reason) = self.node.health.ready(view.as_deref()) {
            return verdict(false, format!("not ready: {reason}\n"));
        }
        if !self.has_synced.get() {
            // No other broker is queried, so one that is down does not slow the probe.
            let health = match view {
                Some(view) => self.node.assess(view, Responses::default()).await,
                None => None,
            };
            if let Some(reason) = health.as_ref().map_or(Some(BUSY.to_owned()), not_synced) {
                return verdict(false, reason);
            }
            self.has_synced.set(true);
        }
        verdict(true, "synced\n")
    }

    /// Runs a health check. The error is the body of the response.
    async fn check(&self) -> Result<ClusterHealth, String> {
        if self.node.view.load().is_none() {
            return Err("the node has not found its cluster yet\n".to_owned());
        }
        let _permit = self.checks.try_acquire().map_err(|_| BUSY.to_owned())?;
        let health = self.node.cluster_health().await;
        health.ok_or_else(|| BUSY.to_owned())
    }
}

/// Returns why the reporting node has not caught up.
fn not_synced(health: &ClusterHealth) -> Option<String> {
    if health.is_stale {
        return Some("not synced: the node's view of the cluster is stale\n".to_owned());
    }
    let node = health.node(health.reported_by)?;
    (node.replicas_out_of_sync > 0).then(|| {
        format!(
            "not synced: {} of {} replicas are outside the ISR\n",
            node.replicas_out_of_sync, node.replicas
        )
    })
}

fn verdict(is_good: bool, body: impl Into<String>) -> Response {
    let status = if is_good {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    text(status, body.into())
}
