//! Checks that `Connector` reports the outcome of each call correctly under network faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use tokio::task::{JoinHandle, LocalSet};

use super::{listen, millis};
use crate::simulation::network::*;
use milena_net::connector::{CallError, Connector, ConnectorOptions};
use milena_net::{
    ConnectionContext, ConnectionLimits, Credits, LocalBoxFuture, Reply, Service, Shutdown,
    WaitingBytes, serve,
};
use milena_random::SplitMix64;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::message;
use milena_wire::protocol::messages::{
    ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, api_versions_response,
};
use milena_wire::protocol::{api_key, decode_body, encode_response, parse_request};

const CALLS: i32 = 150;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of each call, by call number.
type Outcomes = BTreeMap<i32, &'static str>;

/// A service that records the generation id of each heartbeat and echoes it in the response.
#[derive(Clone, Default)]
struct EchoService(Rc<RefCell<BTreeSet<i32>>>);

impl Service for EchoService {
    fn may_pipeline(&self, _: &[u8]) -> bool {
        true
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let request = parse_request(frame).expect("a request");
        let id = request.correlation_id;
        let version = request.api_version;
        let response = if request.api_key == api_key::API_VERSIONS {
            let heartbeat = message!(api_versions_response::ApiVersion {
                api_key: api_key::HEARTBEAT,
                max_version: 4,
            });
            let versions = message!(ApiVersionsResponse {
                api_keys: vec![heartbeat]
            });
            encode_response(id, version, &versions)
        } else {
            let heartbeat: HeartbeatRequest =
                decode_body(request.body, version).expect("a heartbeat");
            let number = heartbeat.generation_id;
            assert!(
                self.0.borrow_mut().insert(number),
                "request {number} was delivered twice"
            );
            let response = message!(HeartbeatResponse {
                throttle_time_ms: number
            });
            encode_response(id, version, &response)
        };
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(3)).await;
            Reply::Respond(response.expect("encodes"))
        })
    }
}

fn context() -> ConnectionContext {
    ConnectionContext {
        limits: Arc::new(ConnectionLimits::default()),
        credits: Credits::unlimited(),
        waiting: WaitingBytes::new(usize::MAX),
        shutdown: Shutdown::new(),
        warnings: Arc::new(RateLimitedWarnings::new("milena::net", CONNECT_RETRY_DELAY)),
        metrics: Arc::default(),
    }
}

/// Serves requests on `host` until the test ends. Returns the service with the received numbers.
fn start(host: &SimulatedHost) -> EchoService {
    let numbers = EchoService::default();
    let mut port = listen(host);
    let service = numbers.clone();
    tokio::task::spawn_local(async move {
        while let Some(transport) = port.recv().await {
            tokio::task::spawn_local(serve(transport, service.clone(), context()));
        }
    });
    numbers
}

/// Sends `CALLS` requests to host `to` at random intervals and returns their outcomes.
fn call(from: &SimulatedHost, to: &str, seed: u64) -> JoinHandle<Outcomes> {
    let mut random = SplitMix64::new(seed);
    let options = ConnectorOptions {
        connect_timeout: Duration::from_secs(1),
        stall: Duration::from_millis(500),
        ..ConnectorOptions::default()
    };
    let network = Arc::new(from.clone());
    let connector = Connector::start(network, to, 9092, options, Arc::new(|| [9; 16]));
    tokio::task::spawn_local(async move {
        let mut calls = Vec::new();
        for number in 0..CALLS {
            let connector = connector.clone();
            calls.push(tokio::task::spawn_local(send_heartbeat(connector, number)));
            tokio::time::sleep(Duration::from_millis(random.below(60))).await;
        }
        let mut outcomes = BTreeMap::new();
        for (call, number) in calls.into_iter().zip(0..) {
            outcomes.insert(number, call.await.expect("no panic"));
        }
        outcomes
    })
}

async fn send_heartbeat(connector: Connector, number: i32) -> &'static str {
    let request = message!(HeartbeatRequest {
        generation_id: number
    });
    let begun = Instant::now();
    let response = connector.send_within(request, TIMEOUT).await;
    let took = begun.elapsed();
    assert!(took <= TIMEOUT + Duration::from_millis(1), "{took:?}");
    match response {
        Ok(response) => {
            assert_eq!(
                response.throttle_time_ms, number,
                "response to another request"
            );
            "answered"
        }
        Err(CallError::NotSent(_)) => "not sent",
        Err(CallError::OutcomeUnknown(_)) => "unknown",
        Err(error) => panic!("{error}"),
    }
}

/// Injects a random fault or heals the network.
fn inject_fault(network: &SimulatedNetwork, random: &mut SplitMix64) {
    match random.below(8) {
        0 => network.cut("a", "b"),
        1 => network.cut_one_way("a", "b"),
        2 => network.cut_one_way("b", "a"),
        3 => network.reset("a", "b"),
        4 => network.slow("a", "b", millis(100..=1500)),
        _ => network.heal(),
    }
}

/// Runs calls in both directions under faults. Returns both hosts' outcomes and the fingerprint.
async fn run_with_faults(seed: u64) -> (Outcomes, Outcomes, u64) {
    let network = SimulatedNetwork::new(seed);
    let mut random = SplitMix64::new(seed);
    let a = network.host("a");
    let b = network.host("b");
    let received_by_a = start(&a);
    let received_by_b = start(&b);
    let from_a = call(&a, "b", random.next_u64());
    let from_b = call(&b, "a", random.next_u64());
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(random.below(300))).await;
        inject_fault(&network, &mut random);
    }
    let from_a = from_a.await.expect("no panic");
    let from_b = from_b.await.expect("no panic");
    network.heal();
    // Let the requests that are still in flight arrive.
    tokio::time::sleep(Duration::from_secs(60)).await;
    for (outcomes, received) in [(&from_a, &received_by_b), (&from_b, &received_by_a)] {
        for (number, outcome) in outcomes {
            let was_received = received.0.borrow().contains(number);
            let is_accurate = match *outcome {
                "answered" => was_received,
                "not sent" => !was_received,
                _ => true,
            };
            assert!(is_accurate, "seed {seed}: call {number} was {outcome}");
        }
    }
    (from_a, from_b, network.fingerprint())
}

#[tokio::test(start_paused = true)]
async fn call_outcomes_are_accurate_under_network_faults() {
    let mut seen = BTreeMap::<&str, usize>::new();
    for seed in 0..30 {
        let (a, b, _) = LocalSet::new().run_until(run_with_faults(seed)).await;
        for outcome in a.into_values().chain(b.into_values()) {
            *seen.entry(outcome).or_default() += 1;
        }
    }
    assert_eq!(seen.len(), 3, "not every outcome occurred: {seen:?}");
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_calls() {
    let first = LocalSet::new().run_until(run_with_faults(5)).await;
    let again = LocalSet::new().run_until(run_with_faults(5)).await;
    assert_eq!(first, again);
}
