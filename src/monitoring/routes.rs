//! The HTTP routes of the monitoring endpoint.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::{Semaphore, mpsc};

use super::health::NO_CONTROLLER;
use super::lag::LagReport;
use super::scrape::Scrape;
use super::{BrokerView, Health};
use milena_actors::quorum::{QuorumDescription, QuorumStatus};
use milena_actors::runtime::clock::Clock;
use milena_net::LocalBoxFuture;
use milena_net::http::{Body, HttpRequest, Page, Site};
use milena_telemetry::exposition::Format;
use milena_telemetry::metrics::Metrics;
use milena_telemetry::request_metrics::RecentTimes;

const INDEX: &str = "\
/metrics         metrics in the Prometheus format
/health/live     whether the process is responding
/health/ready    whether the broker can serve clients, and if not, why
";
/// The timeout for the quorum's status. Without it, the scrape omits the quorum's metrics.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of concurrent scrapes, including those blocked on a disk.
const SCRAPES_MAX: usize = 4;
/// The niceness of a scrape thread. Each step costs about a tenth of its CPU share.
const NICE: i32 = 5;
/// How many chunks a scrape may render ahead of the client.
const PIECES_AHEAD: usize = 2;

/// Serves `/metrics` and the health checks.
pub(super) struct BrokerSite {
    health: Arc<Health>,
    view: Arc<ArcSwapOption<BrokerView>>,
    lag: Arc<ArcSwap<LagReport>>,
    metrics: Metrics,
    clock: Clock,
    partitions_max: usize,
    recent: Arc<Mutex<RecentTimes>>,
    scraping: Arc<Semaphore>,
}

impl BrokerSite {
    pub(super) fn new(
        health: Arc<Health>,
        (view, lag): (Arc<ArcSwapOption<BrokerView>>, Arc<ArcSwap<LagReport>>),
        metrics: Metrics,
        clock: Clock,
        partitions_max: usize,
    ) -> BrokerSite {
        BrokerSite {
            health,
            view,
            lag,
            metrics,
            clock,
            partitions_max,
            recent: Arc::default(),
            scraping: Arc::new(Semaphore::new(SCRAPES_MAX)),
        }
    }

    fn ready(&self) -> Page {
        let view = self.view.load();
        if let Err(reason) = self.health.ready(view.as_deref()) {
            return Page::text(503, format!("not ready: {reason}\n"));
        }
        let has_no_controller = view.as_ref().is_some_and(|view| view.lease.is_expired());
        let ready = match self.metrics.partitions_offline.get() {
            0 if has_no_controller => format!("ready, but {NO_CONTROLLER}\n"),
            0 => "ready\n".to_owned(),
            offline => {
                format!("ready, but {offline} partitions are offline; see the broker's log\n")
            }
        };
        Page::text(200, ready)
    }

    fn metrics(&self, accept: &str) -> LocalBoxFuture<'static, Page> {
        let format = Format::accepted(accept);
        let scrape = Scrape {
            format,
            stage: self.health.stage(),
            view: self.view.load_full(),
            lag: self.lag.load_full(),
            metrics: self.metrics.clone(),
            quorum: None,
            recent: Arc::clone(&self.recent),
            now: Duration::from_millis(self.clock.now().0),
            partitions_max: self.partitions_max,
        };
        let scraping = Arc::clone(&self.scraping);
        Box::pin(async move {
            let Ok(permit) = scraping.try_acquire_owned() else {
                return Page::text(503, "too many scrapes are in progress\n");
            };
            let quorum = quorum(scrape.view.as_deref()).await;
            let scrape = Scrape { quorum, ..scrape };
            let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
            let thread = std::thread::Builder::new().name("milena-scrape".to_owned());
            // Sending fails once the client has disconnected.
            let write = move || {
                // On Linux this affects only the calling thread, so that client requests take
                // priority.
                let _ = rustix::process::setpriority_process(None, NICE);
                scrape.write(&mut |piece| sender.blocking_send(piece).is_ok());
                drop(permit);
            };
            match thread.spawn(write) {
                Ok(_) => Page {
                    status: 200,
                    content_type: format.content_type(),
                    body: Body::Pieces(pieces),
                },
                Err(error) => Page::text(503, format!("cannot start a scrape thread: {error}\n")),
            }
        })
    }
}

/// Returns this node's view of the quorum.
async fn quorum(view: Option<&BrokerView>) -> Option<QuorumDescription> {
    let request = view?.quorum.send(QuorumStatus);
    tokio::time::timeout(QUORUM_TIMEOUT, request)
        .await
        .ok()?
        .ok()
}

impl Site for BrokerSite {
    fn page(&self, request: HttpRequest) -> LocalBoxFuture<'static, Page> {
        let page = match request.path.as_str() {
            "/metrics" => return self.metrics(&request.accept),
            "/health/live" => Page::text(200, "alive\n"),
            "/health/ready" => self.ready(),
            "/" => Page::text(200, INDEX),
            _ => Page::text(404, format!("not found; the available paths are:\n{INDEX}")),
        };
        Box::pin(std::future::ready(page))
    }
}
