//! The HTTP routes of the monitoring endpoint.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;

use super::health::NO_CONTROLLER;
use super::health_routes::HealthRoutes;
use super::rates::Rates;
use super::reports::{ClusterReports, Reporter};
use super::request_queue::RequestQueue;
use super::scrape::Scrape;
use super::scrape_options::{Detail, accepts_gzip};
use super::{BrokerView, burrow, spawn_low_priority};
use milena_actors::runtime::clock::Clock;
use milena_net::LocalBoxFuture;
use milena_net::http::{self, Body, Method, Request, Response, Site, StatusCode, header, text};
use milena_quorum::raft::QuorumDescription;
use milena_telemetry::exposition::Format;
use milena_telemetry::request_metrics::RecentTimes;

const INDEX: &str = "\
/metrics               metrics in the Prometheus format; ?detail=topic or broker has fewer
/health/live           whether the process is responding
/health/ready          whether the broker can serve clients, and if not, why
/health/synced         whether it is ready, and its replicas have caught up since it started
/health/safe-to-stop   whether it can be stopped without an interruption
/health/cluster        whether the cluster is healthy, and if not, why
/v3/kafka              consumer lag in the format of Burrow

The web console has its own address: milena.console.listener.
";
/// The maximum number of concurrent scrapes, including those blocked on a disk.
const SCRAPES_MAX: usize = 4;
/// The maximum number of concurrent Burrow requests. They run beside the quorum, and share the
/// report threads with the consoles.
const BURROW_REQUESTS_MAX: usize = 2;
/// The number of requests that run or wait, for scrapes and for Burrow's routes.
const SCRAPE_PLACES: usize = 24;
const BURROW_PLACES: usize = 200;
/// The connections of the port. Those beyond the queues serve the probes and the health checks.
pub(super) const CONNECTIONS_MAX: usize = SCRAPE_PLACES + BURROW_PLACES + 32;
/// How many chunks a scrape may render ahead of the client.
const PIECES_AHEAD: usize = 2;

/// Serves `/metrics`, the health checks and Burrow's routes.
pub(super) struct BrokerSite {
    node: Reporter,
    reports: ClusterReports,
    checks: HealthRoutes,
    clock: Clock,
    partitions_max: usize,
    recent: Arc<Mutex<RecentTimes>>,
    rates: Arc<Mutex<Rates>>,
    scrapes: RequestQueue,
    burrow_requests: RequestQueue,
}

impl BrokerSite {
    pub(super) fn new(node: Reporter, clock: Clock, partitions_max: usize) -> BrokerSite {
        BrokerSite {
            reports: ClusterReports::new(node.clone()),
            checks: HealthRoutes::new(node.clone()),
            node,
            clock,
            partitions_max,
            recent: Arc::default(),
            rates: Arc::default(),
            scrapes: RequestQueue::new("scrapes", SCRAPES_MAX, SCRAPE_PLACES),
            burrow_requests: RequestQueue::new(
                "Burrow requests",
                BURROW_REQUESTS_MAX,
                BURROW_PLACES,
            ),
        }
    }

    fn ready(&self) -> Response {
        let view = self.node.view.load();
        if let Err(reason) = self.node.health.ready(view.as_deref()) {
            return unavailable(format!("not ready: {reason}\n"));
        }
        let has_no_controller = view.as_ref().is_some_and(|view| view.lease.is_expired());
        let ready = match self.node.metrics.partitions_offline.get() {
            0 if has_no_controller => format!("ready, but {NO_CONTROLLER}\n"),
            0 => "ready\n".to_owned(),
            offline => {
                format!("ready, but {offline} partitions are offline; see the broker's log\n")
            }
        };
        text(StatusCode::OK, ready)
    }

    async fn metrics(&self, request: &Request) -> Response {
        let Some(detail) = Detail::of(request) else {
            return text(
                StatusCode::BAD_REQUEST,
                "detail must be broker, topic or partition\n",
            );
        };
        let is_compressed = accepts_gzip(request);
        let Some(turn) = self.scrapes.turn().await else {
            return self.scrapes.busy();
        };
        let accept = request.headers().get_all(header::ACCEPT).iter();
        let accept: Vec<&str> = accept.filter_map(|value| value.to_str().ok()).collect();
        let format = Format::accepted(&accept.join(","));
        let view = self.node.view.load_full();
        let scrape = Scrape {
            format,
            detail,
            stage: self.node.health.stage(),
            quorum: quorum(view.as_deref()).await,
            view,
            lag: self.node.lag.load_full(),
            metrics: self.node.metrics.clone(),
            problems: Arc::clone(&self.node.table),
            recent: Arc::clone(&self.recent),
            rates: Arc::clone(&self.rates),
            now: Duration::from_millis(self.clock.now().0),
            partitions_max: self.partitions_max,
        };
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let write = move || {
            // Sending fails once the client has disconnected.
            if is_compressed {
                scrape.write_gzip(&mut |piece| sender.blocking_send(piece.into()).is_ok());
            } else {
                scrape.write(&mut |piece| sender.blocking_send(piece.into()).is_ok());
            }
            drop(turn);
        };
        if let Err(error) = spawn_low_priority("milena-scrape", write) {
            return unavailable(format!("cannot start a scrape thread: {error}\n"));
        }
        let mut response =
            http::response(StatusCode::OK, format.content_type(), Body::Stream(pieces));
        let headers = response.headers_mut();
        headers.insert(header::VARY, header::ACCEPT_ENCODING.into());
        if is_compressed {
            headers.insert(
                header::CONTENT_ENCODING,
                header::HeaderValue::from_static("gzip"),
            );
        }
        response
    }

    async fn route(&self, request: Request) -> Response {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let message = "only GET and HEAD are supported\n";
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, message);
            let allowed = header::HeaderValue::from_static("GET, HEAD");
            response.headers_mut().insert(header::ALLOW, allowed);
            return response;
        }
        match request.uri().path() {
            "/metrics" => self.metrics(&request).await,
            "/health/live" => text(StatusCode::OK, "alive\n"),
            "/health/ready" => self.ready(),
            "/health/synced" => self.checks.synced().await,
            "/health/safe-to-stop" => self.checks.safe_to_stop().await,
            "/health/cluster" => self.checks.cluster().await,
            "/burrow/admin" => text(StatusCode::OK, "GOOD"),
            "/burrow/admin/ready" if self.ready().status().is_success() => {
                text(StatusCode::OK, "READY")
            }
            "/burrow/admin/ready" => unavailable("STARTING".to_owned()),
            path if path.starts_with(burrow::PREFIX) => {
                let Some(_turn) = self.burrow_requests.turn().await else {
                    return self.burrow_requests.busy();
                };
                let view = self.node.view.load_full();
                burrow::respond(view.as_deref(), &self.reports, path).await
            }
            "/" => text(StatusCode::OK, INDEX),
            _ => text(
                StatusCode::NOT_FOUND,
                format!("not found; the available paths are:\n{INDEX}"),
            ),
        }
    }
}

fn unavailable(message: String) -> Response {
    text(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Returns this node's view of the quorum. It names a leader only if a majority confirms one.
async fn quorum(view: Option<&BrokerView>) -> Option<QuorumDescription> {
    let view = view?;
    let (confirmed, local) = tokio::join!(view.confirmed_quorum(), view.local_quorum());
    Some(QuorumDescription {
        leader: confirmed.and_then(|quorum| quorum.leader),
        ..local?
    })
}

impl Site for BrokerSite {
    fn respond(&self, request: Request, _: IpAddr) -> LocalBoxFuture<'_, Response> {
        Box::pin(self.route(request))
    }
}
