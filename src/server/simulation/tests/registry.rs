//! The schema registry under the faults of a trial, and on a leader that is cut off.
//!
//! Clients register unique schemas through any broker, read them through any other, and delete some.
//! No id may name two schemas, no acknowledged schema may be missing, and no rejected one may appear.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_local;

use super::CLUSTER_MINUTES;
use super::plan::{Plan, Workload, host};
use super::scenario::{self, BROKERS, Scenario, VOTERS, node_config};
use super::seeds::try_seeds;
use super::trial::Trial;
use crate::simulation::Simulation;
use milena_config::ServerConfig;

const UNKNOWN_OUTCOME: u64 = 50002;
const UNAVAILABLE: u64 = 50004;

/// Returns the response, or its error code.
async fn call(simulation: &Simulation, broker: &str, line: &str, body: &str) -> Result<Value, u64> {
    let exchange = async {
        let mut stream = simulation
            .network()
            .host("serializer")
            .open(broker, 8081)
            .await
            .ok()?;
        let request = format!(
            "{line} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        serde_json::from_str::<Value>(response.split_once("\r\n\r\n")?.1).ok()
    };
    let response = tokio::time::timeout(Duration::from_secs(30), exchange).await;
    let response = response.ok().flatten().ok_or(UNKNOWN_OUTCOME)?;
    response["error_code"].as_u64().map_or(Ok(response), Err)
}

fn schema(number: u64) -> String {
    format!(r#"{{"type":"fixed","name":"F","size":{number}}}"#)
}

/// Registers a schema under a subject of its own, and returns its id.
async fn register(simulation: &Simulation, broker: &str, number: u64) -> Result<u64, u64> {
    let body = json!({ "schema": schema(number) }).to_string();
    let response = call(
        simulation,
        broker,
        &format!("POST /subjects/{number}/versions"),
        &body,
    )
    .await?;
    Ok(response["id"].as_u64().unwrap())
}

#[derive(Default)]
pub(super) struct SchemaHistory {
    /// The number of the schema for each acknowledged id.
    ids: RefCell<BTreeMap<u64, u64>>,
    /// The numbers whose subject must exist, and those whose subject must not.
    present: RefCell<BTreeSet<u64>>,
    absent: RefCell<BTreeSet<u64>>,
}

pub(super) async fn use_registry(trial: &Trial) {
    let Trial {
        simulation,
        schemas,
        ..
    } = trial;
    let any_broker = || host(1 + simulation.below(trial.plan.brokers() as u64) as usize);
    let send = async |line: String| {
        let result = call(simulation, &any_broker(), &line, "").await;
        result.inspect_err(|code| {
            assert!(
                [UNKNOWN_OUTCOME, UNAVAILABLE].contains(code),
                "{line}: {code}"
            )
        })
    };
    while trial.is_running() {
        trial
            .sleep_random(if trial.cluster.has_faults.get() {
                1_000
            } else {
                10_000
            })
            .await;
        let number = trial.new_values(1)[0];
        let id = match register(simulation, &any_broker(), number).await {
            Ok(id) => id,
            Err(UNKNOWN_OUTCOME) => continue,
            Err(code) => {
                assert_eq!(code, UNAVAILABLE);
                schemas.absent.borrow_mut().insert(number);
                continue;
            }
        };
        assert_eq!(
            schemas.ids.borrow_mut().insert(id, number),
            None,
            "id {id} was reused"
        );
        if let Ok(found) = send(format!("GET /schemas/ids/{id}")).await {
            assert_eq!(found["schema"], schema(number));
        }
        if simulation.below(2) == 0 {
            schemas.present.borrow_mut().insert(number);
        } else if send(format!("DELETE /subjects/{number}")).await.is_ok()
            && send(format!("DELETE /subjects/{number}?permanent=true"))
                .await
                .is_ok()
        {
            schemas.absent.borrow_mut().insert(number);
        }
    }
}

impl SchemaHistory {
    pub(super) async fn verify(&self, trial: &Trial) {
        for broker in (1..=trial.plan.brokers()).map(host) {
            let number = trial.new_values(1)[0];
            let mut attempts = 0;
            while let Err(code) = register(&trial.simulation, &broker, number).await {
                attempts += 1;
                assert!(attempts < 5, "{broker} accepts no schema: {code}");
                trial.sleep_random(5_000).await;
            }
            let all = call(&trial.simulation, &broker, "GET /schemas?deleted=true", "")
                .await
                .unwrap();
            let mut found = BTreeSet::new();
            for version in all.as_array().unwrap() {
                let number: u64 = version["subject"].as_str().unwrap().parse().unwrap();
                let id = version["id"].as_u64().unwrap();
                assert_eq!(
                    *self.ids.borrow_mut().entry(id).or_insert(number),
                    number,
                    "id {id} was reused"
                );
                assert!(found.insert(number), "{number} has two versions");
            }
            assert_eq!(
                self.present.borrow().difference(&found).next(),
                None,
                "lost on {broker}"
            );
            assert_eq!(
                self.absent.borrow().intersection(&found).next(),
                None,
                "present on {broker}"
            );
        }
    }
}

#[test]
fn schemas_and_ids_survive_faults_in_a_cluster() {
    try_seeds(
        |it| Plan::for_cluster(it).with(Workload::SchemaRegistry),
        2,
        CLUSTER_MINUTES,
    );
}

#[test]
fn schemas_and_ids_survive_faults_on_one_broker() {
    try_seeds(
        |it| Plan::for_single_broker(it).with_only(Workload::SchemaRegistry),
        1,
        2,
    );
}

fn registry_config(id: i32) -> ServerConfig {
    let listener = format!("{}:8081", scenario::host(id));
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("milena.registry.enable", "true"),
        ("milena.registry.listener", &listener),
    ];
    node_config(&scenario::host(id), id, &settings)
}

/// Starts three nodes and registers schema 1. Returns them with the leader of `_schemas`.
async fn start_with_schema(simulation: &Simulation) -> (Scenario, i32) {
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(registry_config).await;
    assert_eq!(register(simulation, "broker-1", 1).await, Ok(1));
    scenario.pass_seconds(2).await;
    let image = scenario.broker(1).image();
    let leader = image.topic("_schemas").unwrap().partitions[0].leader;
    (scenario, leader.0)
}

#[test]
fn a_deposed_leader_denies_no_schema_when_the_controller_has_just_restarted() {
    // Either of the other nodes may be the controller.
    for (seed, step) in (0..3).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        Simulation::run(seed, async |simulation| {
            let (mut scenario, leader) = start_with_schema(&simulation).await;
            let [restarted, absent] = [step, 1 - step].map(|step| (leader + step) % 3 + 1);
            let [old, new] = [leader, restarted].map(scenario::host);
            scenario.node(leader).pause();
            scenario.pass_seconds(20).await;
            assert_eq!(register(&simulation, &new, 2).await, Ok(2));
            let world = simulation.clone();
            let read =
                spawn_local(async move { call(&world, &old, "GET /schemas/ids/2", "").await });
            scenario.pass_seconds(1).await;
            scenario.node(absent).kill().await;
            let config = registry_config(restarted);
            scenario.node(restarted).kill().await;
            let _starting = scenario.node(restarted).launch(config).await;
            // The controller has a majority again, but its next commit is slow.
            let latency = Duration::from_millis(300);
            scenario.node(leader).slow_disk(latency..=latency);
            scenario.node(leader).resume();
            let found = read.await.unwrap();
            assert!(matches!(found, Ok(_) | Err(UNAVAILABLE)), "{found:?}");
        });
    }
}

#[test]
fn a_leader_that_is_cut_off_serves_known_schemas_and_denies_no_others() {
    Simulation::run(1, async |simulation| {
        let (scenario, leader) = start_with_schema(&simulation).await;
        let [old, new] = [leader, leader % 3 + 1].map(scenario::host);
        for other in BROKERS.into_iter().filter(|id| *id != leader) {
            simulation.network().cut(&old, &scenario::host(other));
        }
        scenario.pass_seconds(20).await;
        assert_eq!(register(&simulation, &new, 2).await, Ok(2));
        let second = || call(&simulation, &old, "GET /schemas/ids/2", "");
        assert_eq!(second().await, Err(UNAVAILABLE));
        assert_eq!(register(&simulation, &old, 1).await, Ok(1));
        assert_eq!(register(&simulation, &old, 3).await, Err(UNAVAILABLE));
        simulation.network().heal();
        scenario.pass_seconds(40).await;
        assert_eq!(second().await.unwrap()["schema"], schema(2));
    });
}
