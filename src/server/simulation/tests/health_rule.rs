//! Checks that health tells the truth in a trial: it fails while a client is stuck, and passes again
//! after the faults.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::plan::host;
use super::routing::send_status;
use crate::simulation::Simulation;
use milena_net::connector::{Connector, ConnectorOptions};
use milena_wire::model::health::{ClusterHealth, Kind, ScrubStatus, StatusRequest};

/// How long a client may make no progress while every health check passes.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a problem may outlast its fault. The cleaner has the longest backoff.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(300);
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The problems that rightly stay until an operator acts. They must not excuse a stall either.
const NEED_AN_OPERATOR: [Kind; 2] = [Kind::RecordsTruncated, Kind::WeakSettings];

thread_local! {
    /// The oldest first. Each simulation has a thread of its own.
    static WAITS: RefCell<Vec<Weak<Wait>>> = const { RefCell::new(Vec::new()) };
}

/// A valid request that a client repeats until it succeeds. The client drops this when it does.
pub(super) struct Wait {
    request: &'static str,
    since: Instant,
}

impl Wait {
    pub(super) fn begin(request: &'static str) -> Rc<Wait> {
        let since = Instant::now();
        let wait = Rc::new(Wait { request, since });
        WAITS.with_borrow_mut(|waits| {
            waits.retain(|it| it.strong_count() > 0);
            waits.push(Rc::downgrade(&wait));
        });
        wait
    }

    /// Returns the oldest request, if it has waited for at least `time`.
    fn longer_than(time: Duration) -> Option<&'static str> {
        let oldest = WAITS.with_borrow(|waits| waits.iter().find_map(Weak::upgrade))?;
        (oldest.since.elapsed() >= time).then_some(oldest.request)
    }
}

/// Runs the health check on one broker.
pub(super) struct HealthCheck(Connector);

impl HealthCheck {
    pub(super) fn new(simulation: &Simulation, broker: usize) -> HealthCheck {
        let network = Arc::new(simulation.network().host("health-check"));
        let options = ConnectorOptions::default();
        HealthCheck(Connector::start(
            network,
            &host(broker),
            9092,
            options,
            Arc::new(|| [7; 16]),
        ))
    }

    /// Returns `None` if the broker does not respond.
    pub(super) async fn run(&self) -> Option<ClusterHealth> {
        self.send(StatusRequest::Health).await
    }

    /// Scrubs all logs of the broker, and returns the findings.
    pub(super) async fn scrub(&self) -> Option<Vec<String>> {
        let mut status: ScrubStatus = self.send(StatusRequest::StartScrub(Vec::new())).await?;
        while status.is_running {
            tokio::time::sleep(Duration::from_millis(100)).await;
            status = self.send(StatusRequest::ScrubStatus).await?;
        }
        Some(status.findings)
    }

    async fn send<T: serde::de::DeserializeOwned>(&self, request: StatusRequest) -> Option<T> {
        let response = send_status(&self.0, &request, CHECK_TIMEOUT).await.ok()?;
        Some(serde_json::from_slice(&response).unwrap())
    }

    async fn passes(&self) -> bool {
        self.run().await.is_some_and(|mut health| {
            health.ignore(&NEED_AN_OPERATOR.map(|kind| kind.name().to_owned()));
            health.is_healthy()
        })
    }

    /// Returns a request that has been stuck while health passed, if that ever happens.
    pub(super) async fn find_unreported_stall(&self) -> &'static str {
        let mut failed_at = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if Wait::longer_than(CHECK_INTERVAL).is_some() && !self.passes().await {
                failed_at = Instant::now();
            }
            if failed_at.elapsed() >= STALL_TIME_MAX
                && let Some(request) = Wait::longer_than(STALL_TIME_MAX)
            {
                return request;
            }
        }
    }

    /// Waits until the problems of the faults have ended by themselves.
    pub(super) async fn assert_recovery(&self) {
        let deadline = Instant::now() + RECOVERY_TIME_MAX;
        while !self.passes().await {
            if Instant::now() >= deadline {
                let problems = self.run().await.map(|health| health.problems);
                panic!("health fails after the faults: {problems:?}");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[test]
fn a_stall_counts_only_while_health_passes() {
    Simulation::run(1, async |simulation| {
        let mut scenario = super::scenario::Scenario::with_topic(&simulation).await;
        let check = HealthCheck::new(&simulation, 1);
        let find = || tokio::time::timeout(2 * STALL_TIME_MAX, check.find_unreported_stall());
        let _wait = Wait::begin("a write");
        assert_eq!(find().await, Ok("a write"));
        scenario.node(3).kill().await;
        assert!(find().await.is_err());
    });
}
