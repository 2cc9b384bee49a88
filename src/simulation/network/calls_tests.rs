//! Two hosts that serve each other over a network that fails: what a caller is told is true.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use tokio::task::{JoinHandle, LocalSet};

use super::tests::{listen, millis};
use super::*;
use milena_net::connector::{CallError, Connector, ConnectorOptions};
use milena_net::{
    ConnectionContext, ConnectionLimits, Credits, LocalBoxFuture, Reply, Service, Shutdown,
    WaitingBytes, serve,
};
use milena_storage::disk::seeded::Random;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::message;
use milena_wire::protocol::messages::{
    ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, api_versions_response,
};
use milena_wire::protocol::{api_key, decode_body, encode_response, parse_request};

const CALLS: i32 = 150;
const TIMEOUT: Duration = Duration::from_secs(2);

/// What each call came to.
type Outcomes = BTreeMap<i32, &'static str>;

/// Answers each heartbeat with its generation, and remembers it.
#[derive(Clone, Default)]
struct Numbers(Rc<RefCell<BTreeSet<i32>>>);

impl Service for Numbers {
    fn may_pipeline(&self, _: &[u8]) -> bool {
        true
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let request = parse_request(frame).expect("a request");
        let (id, version) = (request.correlation_id, request.api_version);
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
            let heartbeat: HeartbeatRequest = decode_body(request.body, version).expect("one");
            let number = heartbeat.generation_id;
            assert!(self.0.borrow_mut().insert(number), "{number} came twice");
            let answer = message!(HeartbeatResponse {
                throttle_time_ms: number
            });
            encode_response(id, version, &answer)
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
        warnings: Arc::new(RateLimitedWarnings::new("milena::net", RETRY)),
        metrics: Arc::default(),
    }
}

/// Serves a host for as long as the test runs, and gives what it has heard.
fn start(host: &SimulatedHost) -> Numbers {
    let (numbers, mut port) = (Numbers::default(), listen(host));
    let service = numbers.clone();
    tokio::task::spawn_local(async move {
        while let Some(transport) = port.recv().await {
            tokio::task::spawn_local(serve(transport, service.clone(), context()));
        }
    });
    numbers
}

/// Calls the other host again and again, and gives what each call came to.
fn call(from: &SimulatedHost, to: &str, seed: u64) -> JoinHandle<Outcomes> {
    let mut random = Random::new(seed);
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
            calls.push(tokio::task::spawn_local(ask(connector, number)));
            tokio::time::sleep(Duration::from_millis(random.below(60))).await;
        }
        let mut outcomes = BTreeMap::new();
        for (call, number) in calls.into_iter().zip(0..) {
            outcomes.insert(number, call.await.expect("no panic"));
        }
        outcomes
    })
}

async fn ask(connector: Connector, number: i32) -> &'static str {
    let request = message!(HeartbeatRequest {
        generation_id: number
    });
    let begun = Instant::now();
    let answer = connector.send_within(request, TIMEOUT).await;
    let took = begun.elapsed();
    assert!(took <= TIMEOUT + Duration::from_millis(1), "{took:?}");
    match answer {
        Ok(answer) => {
            assert_eq!(answer.throttle_time_ms, number, "somebody else's answer");
            "answered"
        }
        Err(CallError::NotSent(_)) => "not sent",
        Err(CallError::OutcomeUnknown(_)) => "unknown",
        Err(error) => panic!("{error}"),
    }
}

/// Lets something fail, or mends it.
fn disturb(network: &SimulatedNetwork, random: &mut Random) {
    match random.below(8) {
        0 => network.cut("a", "b"),
        1 => network.cut_one_way("a", "b"),
        2 => network.cut_one_way("b", "a"),
        3 => network.reset("a", "b"),
        4 => network.slow("a", "b", millis(100..=1500)),
        _ => network.heal(),
    }
}

/// What two hosts tell of the calls they made while the network failed, and its fingerprint.
async fn disturbed(seed: u64) -> (Outcomes, Outcomes, u64) {
    let network = SimulatedNetwork::new(seed);
    let mut random = Random::new(seed);
    let (a, b) = (network.host("a"), network.host("b"));
    let (heard_by_a, heard_by_b) = (start(&a), start(&b));
    let (from_a, from_b) = (call(&a, "b", random.next()), call(&b, "a", random.next()));
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(random.below(300))).await;
        disturb(&network, &mut random);
    }
    let (from_a, from_b) = (
        from_a.await.expect("no panic"),
        from_b.await.expect("no panic"),
    );
    network.heal();
    // Whatever is still on its way arrives.
    tokio::time::sleep(Duration::from_secs(60)).await;
    for (outcomes, heard) in [(&from_a, &heard_by_b), (&from_b, &heard_by_a)] {
        for (number, outcome) in outcomes {
            let was_heard = heard.0.borrow().contains(number);
            let is_true = match *outcome {
                "answered" => was_heard,
                "not sent" => !was_heard,
                _ => true,
            };
            assert!(is_true, "seed {seed}: call {number} was {outcome}");
        }
    }
    (from_a, from_b, network.fingerprint())
}

#[tokio::test(start_paused = true)]
async fn callers_are_told_the_truth_whatever_the_network_does() {
    let mut seen = BTreeMap::<&str, usize>::new();
    for seed in 0..30 {
        let (a, b, _) = LocalSet::new().run_until(disturbed(seed)).await;
        for outcome in a.into_values().chain(b.into_values()) {
            *seen.entry(outcome).or_default() += 1;
        }
    }
    assert_eq!(seen.len(), 3, "each of them happens: {seen:?}");
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_calls() {
    let first = LocalSet::new().run_until(disturbed(5)).await;
    let again = LocalSet::new().run_until(disturbed(5)).await;
    assert_eq!(first, again);
}
