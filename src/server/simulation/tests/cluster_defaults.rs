//! Tests of nodes whose configuration files disagree about `min.insync.replicas` or topic defaults.

use super::client::{Client, Topic};
use super::cluster::{config_with, start_three};
use super::reassignment::{admin, create};
use super::*;
use crate::broker::BrokerHandle;
use milena_metadata::ResourceKind;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::create_topics_request::CreatableTopic;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    CreateTopicsRequest, IncrementalAlterConfigsRequest, MetadataRequest,
};

const MIN_ISR: &str = "min.insync.replicas";
const SETTLE: Duration = Duration::from_secs(5);

fn three_nodes(simulation: &Simulation) -> [Node; 3] {
    [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")))
}

/// The configuration of a node with a single role, whose controller is node 1.
fn with_role(id: i32, role: &str, more: &[(&str, &str)]) -> ServerConfig {
    let listener = match role {
        "controller" => format!("CONTROLLER://broker-{id}:9093"),
        _ => format!("PLAINTEXT://broker-{id}:9092"),
    };
    let id = id.to_string();
    let settings = [
        ("process.roles", role),
        ("node.id", &id),
        ("listeners", &listener),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", "broker-1:9093"),
    ];
    ServerConfig::of(&[&settings, more].concat()).unwrap()
}

/// Starts a dedicated controller without settings, and brokers 2 and 3 with `settings`.
async fn start_dedicated(nodes: &mut [Node; 3], settings: &[(&str, &str)]) -> [BrokerHandle; 3] {
    let controller = nodes[0].start(with_role(1, "controller", &[])).await;
    let two = nodes[1].start(with_role(2, "broker", settings)).await;
    let three = nodes[2].start(with_role(3, "broker", settings)).await;
    [controller, two, three].map(Result::unwrap)
}

/// Sets or deletes the dynamic value of one broker, or of all (`""`). Returns the error code.
async fn alter(simulation: &Simulation, broker: &str, value: Option<&str>) -> i16 {
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: 4i8,
            resource_name: broker.into(),
            configs: vec![message!(AlterableConfig {
                name: MIN_ISR.into(),
                config_operation: i8::from(value.is_none()),
                value: value.map(Into::into),
            })],
        })],
    });
    let response = admin(simulation).send(request).await.unwrap();
    response.responses[0].error_code
}

fn cluster_value(broker: &BrokerHandle) -> Option<String> {
    let image = broker.image();
    image
        .config(ResourceKind::Broker, "")?
        .get(MIN_ISR)
        .cloned()
}

/// Produces one record with `acks=all` to broker 4. Returns the error code.
async fn produce(simulation: &Simulation, broker: &BrokerHandle) -> i16 {
    let name = "letters";
    let id = broker.image().topic(name).unwrap().id;
    let client = Client::of(simulation, "producer", "broker-4", 9092);
    let produced = client.produce(Topic { name, id }, 0, &[(None, 1)], simulation.now(), None);
    produced.await.unwrap().0
}

#[test]
fn an_added_broker_without_the_key_enforces_the_minimum_of_the_cluster() {
    for is_dedicated in [false, true] {
        Simulation::run(1, async |simulation| {
            let mut nodes = three_nodes(&simulation);
            let _brokers = if is_dedicated {
                start_dedicated(&mut nodes, &[(MIN_ISR, "2")]).await
            } else {
                start_three(&mut nodes, &[(MIN_ISR, "2")]).await
            };
            let mut added = simulation.node("broker-4");
            let four = added.start(with_role(4, "broker", &[])).await.unwrap();
            // Broker 2 is never in the ISR, so no eligible leader replica holds writes back.
            nodes[1].kill().await;
            simulation.pass(SETTLE).await;
            create(&admin(&simulation), &[4, 2]).await;
            simulation.pass(SETTLE).await;
            let refused = ErrorCode::NotEnoughReplicas.code();
            assert_eq!(produce(&simulation, &four).await, refused);
            assert_eq!(alter(&simulation, "", Some("1")).await, 0);
            simulation.pass(SETTLE).await;
            assert_eq!(produce(&simulation, &four).await, 0);
        });
    }
}

#[test]
fn min_isr_cannot_be_set_per_broker_and_deleting_it_restores_the_static_value() {
    Simulation::run(2, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let brokers = start_three(&mut nodes, &[(MIN_ISR, "2")]).await;
        let refused = ErrorCode::InvalidConfig.code();
        assert_eq!(alter(&simulation, "3", Some("1")).await, refused);
        assert_eq!(alter(&simulation, "", Some("1")).await, 0);
        let _one = nodes[0]
            .start(config_with("broker-1", 1, &[(MIN_ISR, "2")]))
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        assert_eq!(cluster_value(&brokers[2]).as_deref(), Some("1"));
        assert_eq!(alter(&simulation, "", None).await, 0);
        assert_eq!(cluster_value(&brokers[2]).as_deref(), Some("2"));
    });
}

#[test]
fn the_static_min_isr_is_adopted_once_and_a_later_edit_logs_a_warning() {
    Simulation::run(3, async |simulation| {
        warnings::capture();
        let mut nodes = three_nodes(&simulation);
        let brokers = start_three(&mut nodes, &[(MIN_ISR, "1")]).await;
        assert_eq!(cluster_value(&brokers[2]), None);
        for value in ["2", "3"] {
            brokers[0].reload(&config_with("broker-1", 1, &[(MIN_ISR, value)]));
            simulation.pass(SETTLE).await;
            assert_eq!(cluster_value(&brokers[2]).as_deref(), Some("2"));
        }
        let lines = warnings::containing("min.insync.replicas=3 in the configuration");
        assert_eq!(lines.len(), 1, "{lines:?}");
    });
}

#[test]
fn automatic_creation_uses_the_defaults_of_the_broker_and_explicit_creation_warns() {
    Simulation::run(4, async |simulation| {
        warnings::capture();
        let mut nodes = three_nodes(&simulation);
        let defaults = [("num.partitions", "4"), ("default.replication.factor", "2")];
        let brokers = start_dedicated(&mut nodes, &defaults).await;
        let request = message!(MetadataRequest {
            topics: Some(vec![message!(MetadataRequestTopic {
                name: Some("automatic".into()),
            })]),
            allow_auto_topic_creation: true,
        });
        admin(&simulation).send(request).await.unwrap();
        simulation.pass(SETTLE).await;
        let image = brokers[2].image();
        let partitions = &image.topic("automatic").unwrap().partitions;
        assert_eq!((partitions.len(), partitions[0].replicas.len()), (4, 2));

        let request = message!(CreateTopicsRequest {
            topics: vec![message!(CreatableTopic {
                name: "explicit".into(),
                num_partitions: -1,
                replication_factor: -1,
            })],
            timeout_ms: 10_000,
        });
        let response = admin(&simulation).send(request).await.unwrap();
        assert_eq!(response.topics[0].replication_factor, 1);
        brokers[2].create_topic("embedded", 1, &[]).await.unwrap();
        assert_eq!(warnings::containing("topic explicit ").len(), 2);
        assert_eq!(warnings::containing("topic embedded ").len(), 1);
    });
}

#[test]
fn the_only_voter_replicates_internal_topics_once_other_brokers_have_joined() {
    Simulation::run(5, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let voters = [("controller.quorum.voters", "1@broker-1:9093")];
        let one = nodes[0]
            .start(config_with("broker-1", 1, &voters))
            .await
            .unwrap();
        let _two = nodes[1].start(with_role(2, "broker", &[])).await.unwrap();
        let _three = nodes[2].start(with_role(3, "broker", &[])).await.unwrap();
        simulation.pass(SETTLE).await;
        let client = Client::of(&simulation, "consumer", "broker-1", 9092);
        assert_eq!(client.find_coordinator("readers").await, Ok(0));
        let image = one.image();
        let offsets = image.topic("__consumer_offsets").unwrap();
        assert_eq!(offsets.partitions[0].replicas.len(), 3);
    });
}

#[test]
fn a_joining_broker_warns_instead_of_raising_the_minimum_of_existing_topics() {
    Simulation::run(6, async |simulation| {
        warnings::capture();
        let mut nodes = three_nodes(&simulation);
        let brokers = start_three(&mut nodes, &[]).await;
        brokers[0].create_topic("older", 3, &[]).await.unwrap();
        let mut added = simulation.node("broker-4");
        let config = || with_role(4, "broker", &[(MIN_ISR, "2")]);
        let _first = added.start(config()).await.unwrap();
        create(&admin(&simulation), &[4, 2]).await;
        let four = added.start(config()).await.unwrap();
        simulation.pass(SETTLE).await;
        nodes[1].kill().await;
        simulation.pass(SETTLE).await;
        assert_eq!(produce(&simulation, &four).await, 0);
        assert_eq!(cluster_value(&brokers[0]).as_deref(), Some("1"));
        let lines = warnings::containing("min.insync.replicas=2 in the configuration");
        assert!(!lines.is_empty());
    });
}
