//! Tests how quickly leadership fails over when one of three brokers dies, is isolated or stops.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::client::{Client, Topic, read};
use super::cluster::config_with;
use super::*;
use crate::broker::BrokerHandle;
use crate::simulation::Node;
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::DescribeClusterRequest;

const PARTITIONS: i32 = 6;
/// The resolution of the time measurements.
const TICK: Duration = Duration::from_millis(5);
/// UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT,
/// NOT_ENOUGH_REPLICAS and NOT_ENOUGH_REPLICAS_AFTER_APPEND.
const RETRIABLE: [i16; 6] = [3, 5, 6, 7, 19, 20];

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

type Brokers = Rc<RefCell<[Option<Rc<BrokerHandle>>; 3]>>;

/// Three brokers and a topic that is replicated to all of them.
struct Cluster {
    simulation: Simulation,
    nodes: [Node; 3],
    brokers: Brokers,
}

impl Cluster {
    async fn form(simulation: &Simulation) -> Cluster {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = &mut nodes;
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let brokers =
            [started.0, started.1, started.2].map(|broker| Some(Rc::new(broker.unwrap())));
        let cluster = Cluster {
            simulation: simulation.clone(),
            nodes,
            brokers: Rc::new(RefCell::new(brokers)),
        };
        let broker = cluster.broker(1);
        broker
            .create_topic("letters", PARTITIONS, &[])
            .await
            .unwrap();
        cluster
            .wait_until("all replicas are in sync", are_in_sync)
            .await;
        cluster
    }

    fn broker(&self, id: usize) -> Rc<BrokerHandle> {
        self.brokers.borrow()[id - 1].clone().unwrap()
    }

    async fn start(&mut self, id: usize) {
        let broker = self.nodes[id - 1].start(config_of(id)).await.unwrap();
        self.brokers.borrow_mut()[id - 1] = Some(Rc::new(broker));
    }

    async fn kill(&mut self, id: usize) {
        self.brokers.borrow_mut()[id - 1] = None;
        self.nodes[id - 1].kill().await;
    }

    /// Returns the id of the active controller.
    async fn controller(&self) -> usize {
        let request = message!(DescribeClusterRequest { endpoint_type: 2 });
        let tool = Client::of(&self.simulation, "tool", "broker-1", 9093);
        let response = tool.send(request).await.unwrap();
        usize::try_from(response.controller_id).unwrap()
    }

    /// Waits until `condition` holds in the metadata of every running broker. Returns the time
    /// taken.
    async fn wait_until(&self, description: &str, condition: impl Fn(&Image) -> bool) -> Duration {
        let begun = self.simulation.now();
        for _ in 0..12_000 {
            let running = self.brokers.borrow().clone();
            if running
                .iter()
                .flatten()
                .all(|broker| condition(&broker.image()))
            {
                let took = self.simulation.now().0 - begun.0;
                return Duration::from_millis(took.cast_unsigned());
            }
            self.simulation.pass(TICK).await;
        }
        panic!("timed out after a minute waiting until {description}");
    }
}

fn are_in_sync(image: &Image) -> bool {
    let topic = image.topic("letters");
    topic.is_some_and(|topic| topic.partitions.iter().all(|each| each.isr.len() == 3))
}

fn is_led_without(dead: usize) -> impl Fn(&Image) -> bool {
    move |image| {
        let topic = image.topic("letters").unwrap();
        topic
            .partitions
            .iter()
            .all(|partition| partition.leader != BrokerId::NONE && partition.leader != id(dead))
    }
}

fn id(number: usize) -> BrokerId {
    BrokerId(i32::try_from(number).unwrap())
}

fn for_each_seed(scenario: impl AsyncFn(u64, Simulation)) {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            init_logging(&simulation);
            scenario(seed, simulation).await;
        });
    }
}

#[test]
fn leadership_fails_over_quickly_from_a_killed_broker_which_can_rejoin() {
    for_each_seed(async |seed, simulation| {
        let mut cluster = Cluster::form(&simulation).await;
        let controller = cluster.controller().await;
        simulation
            .pass(Duration::from_millis(simulation.below(5_000)))
            .await;
        let killed = controller % 3 + 1;
        cluster.kill(killed).await;
        let took = cluster
            .wait_until("leadership has moved", is_led_without(killed))
            .await;
        eprintln!("seed {seed}: {took:?} after a broker was killed");
        assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");
        cluster.start(killed).await;
        cluster
            .wait_until("all replicas are in sync", are_in_sync)
            .await;

        // This time a controller election precedes the fail-over.
        cluster.kill(controller).await;
        let took = cluster
            .wait_until("leadership has moved", is_led_without(controller))
            .await;
        eprintln!("seed {seed}: {took:?} after the controller was killed");
        assert!(took < Duration::from_secs(3), "seed {seed}: {took:?}");
        cluster.start(controller).await;
        cluster
            .wait_until("all replicas are in sync", are_in_sync)
            .await;
    });
}

#[test]
fn an_isolated_broker_loses_its_leaderships_after_the_session_timeout_and_rejoins() {
    for_each_seed(async |seed, simulation| {
        let cluster = Cluster::form(&simulation).await;
        let silent = 1 + usize::try_from(simulation.below(3)).unwrap();
        // A new controller is elected first, and gives every broker a full session.
        let is_controller = silent == cluster.controller().await;
        let limit = Duration::from_secs(if is_controller { 12 } else { 10 });
        simulation.network().isolate(&format!("broker-{silent}"));
        let cut_off = cluster.brokers.borrow_mut()[silent - 1].take();
        let took = cluster
            .wait_until("leadership has moved", is_led_without(silent))
            .await;
        eprintln!("seed {seed}: {took:?} after a broker was isolated");
        assert!(took < limit, "seed {seed}: {took:?}");
        simulation.network().heal();
        cluster.brokers.borrow_mut()[silent - 1] = cut_off;
        let is_back = |image: &Image| !image.brokers[&id(silent)].fenced;
        let took = cluster.wait_until("the broker is unfenced", is_back).await;
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
        cluster
            .wait_until("all replicas are in sync", are_in_sync)
            .await;
    });
}

#[test]
fn a_connection_reset_fences_no_broker() {
    for_each_seed(async |seed, simulation| {
        let cluster = Cluster::form(&simulation).await;
        let epochs = |image: &Image| {
            let topic = image.topic("letters").unwrap();
            topic
                .partitions
                .iter()
                .map(|each| each.leader_epoch)
                .collect::<Vec<_>>()
        };
        let before = epochs(&cluster.broker(1).image());
        for (one, other) in [(1, 2), (2, 3), (3, 1), (2, 3)] {
            let one = format!("broker-{one}");
            let other = format!("broker-{other}");
            simulation.network().reset(&one, &other);
            simulation
                .pass(Duration::from_millis(simulation.below(2_000)))
                .await;
        }
        simulation.pass(Duration::from_secs(20)).await;
        assert_eq!(epochs(&cluster.broker(1).image()), before, "seed {seed}");
    });
}

/// Produces numbers with `acks=all` to the current leaders until `is_stopping` is set, and returns the
/// acknowledged ones with their partitions. Panics if a write takes a second or more.
async fn produce(
    simulation: Simulation,
    brokers: Brokers,
    topic: Topic,
    is_stopping: Rc<Cell<bool>>,
) -> Vec<(i32, u64)> {
    let client = |id| Client::of(&simulation, "producer", &format!("broker-{id}"), 9092);
    let clients = [1, 2, 3].map(client);
    let mut acknowledged = Vec::new();
    for value in 0.. {
        if is_stopping.get() {
            break;
        }
        let partition = i32::try_from(value % PARTITIONS as u64).unwrap();
        let begun = simulation.now().0;
        loop {
            simulation.pass(Duration::from_millis(2)).await;
            let seen = brokers
                .borrow()
                .iter()
                .flatten()
                .next()
                .map(|broker| broker.image());
            let leader = seen
                .and_then(|image| image.topic("letters").cloned())
                .and_then(|seen| Some(seen.partition(partition)?.leader.0));
            let leader = leader.and_then(|leader| usize::try_from(leader - 1).ok());
            let Some(client) = leader.and_then(|leader| clients.get(leader)) else {
                continue;
            };
            let written = [(None, value)];
            let now = simulation.now();
            match client.produce(topic, partition, &written, now, None).await {
                Ok((0, _)) => break acknowledged.push((partition, value)),
                Ok((error, _)) => assert!(RETRIABLE.contains(&error), "error {error}"),
                // The connection was closed.
                Err(_) => {}
            }
        }
        let took = simulation.now().0 - begun;
        assert!(took < 1_000, "{value} took {took} ms");
    }
    acknowledged
}

#[test]
fn a_rolling_restart_loses_no_records_and_causes_only_retriable_errors() {
    for_each_seed(async |seed, simulation| {
        let mut cluster = Cluster::form(&simulation).await;
        let topic = Topic {
            name: "letters",
            id: cluster.broker(1).image().topic("letters").unwrap().id,
        };
        let is_stopping = Rc::new(Cell::new(false));
        let producer = produce(
            simulation.clone(),
            Rc::clone(&cluster.brokers),
            topic,
            Rc::clone(&is_stopping),
        );
        let producer = milena_net::spawn(producer);
        for id in [2, 3, 1] {
            simulation.pass(Duration::from_secs(1)).await;
            let stopping = cluster.brokers.borrow_mut()[id - 1].take().unwrap();
            let begun = simulation.now().0;
            stopping.shutdown().await.unwrap();
            let took = simulation.now().0 - begun;
            eprintln!("seed {seed}: broker {id} stopped in {took} ms");
            assert!(took < 1_000, "seed {seed}: {took} ms");
            let took = cluster
                .wait_until("leadership has moved", is_led_without(id))
                .await;
            assert!(took < Duration::from_millis(100), "seed {seed}: {took:?}");
            // Writes must not wait for the stopped broker.
            simulation.pass(Duration::from_secs(2)).await;
            cluster.start(id).await;
            cluster
                .wait_until("all replicas are in sync", are_in_sync)
                .await;
        }
        is_stopping.set(true);
        let acknowledged = producer.await.unwrap();
        assert!(acknowledged.len() > 100, "{}", acknowledged.len());
        let mut found = Vec::new();
        for partition in 0..PARTITIONS {
            let image = cluster.broker(1).image();
            let leader = image.topic("letters").unwrap().partitions[partition as usize].leader;
            let client = Client::of(&simulation, "reader", &format!("broker-{leader}"), 9092);
            let mut next = 0;
            loop {
                let fetched = client
                    .fetch(topic, partition, next, Duration::ZERO)
                    .await
                    .unwrap();
                let (records, next_offset) = read(fetched.records.as_ref(), next);
                found.extend(
                    records
                        .into_iter()
                        .map(|(_, (_, value))| (partition, value)),
                );
                if next_offset == next {
                    break;
                }
                next = next_offset;
            }
        }
        let lost = acknowledged.iter().find(|written| !found.contains(written));
        assert_eq!(lost, None, "seed {seed}");
    });
}

#[test]
fn a_stopping_broker_redirects_producers_before_it_closes_their_connections() {
    for_each_seed(async |seed, simulation| {
        let cluster = Cluster::form(&simulation).await;
        let stopping = cluster.broker(1);
        let name = "letters";
        let id = stopping.image().topic(name).unwrap().id;
        let client = Client::of(&simulation, "producer", "broker-1", 9092);
        let late = async {
            cluster
                .wait_until("leadership has moved", is_led_without(1))
                .await;
            simulation.pass(Duration::from_millis(50)).await;
            let topic = Topic { name, id };
            let now = simulation.now();
            client.produce(topic, 0, &[(None, 1)], now, None).await
        };
        let (_, response) = tokio::join!(stopping.shutdown(), late);
        let moved = ErrorCode::NotLeaderOrFollower.code();
        assert_eq!(response.map(|(error, _)| error), Ok(moved), "seed {seed}");
    });
}

#[test]
fn stopping_all_brokers_does_not_wait_for_a_quorum() {
    for_each_seed(async |seed, simulation| {
        let mut cluster = Cluster::form(&simulation).await;
        let brokers = cluster.brokers.take().map(Option::unwrap);
        let begun = simulation.now().0;
        let stopped = tokio::join!(
            brokers[0].shutdown(),
            brokers[1].shutdown(),
            brokers[2].shutdown(),
        );
        let took = simulation.now().0 - begun;
        eprintln!("seed {seed}: all at once stopped in {took} ms");
        assert!(stopped.0.and(stopped.1).and(stopped.2).is_ok());
        assert!(took < 3_000, "seed {seed}: {took} ms");
        let [one, two, three] = &mut cluster.nodes;
        let begun = simulation.now().0;
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let took = simulation.now().0 - begun;
        eprintln!("seed {seed}: all at once started in {took} ms");
        for broker in [started.0, started.1, started.2].map(Result::unwrap) {
            let begun = simulation.now().0;
            broker.shutdown().await.unwrap();
            let took = simulation.now().0 - begun;
            eprintln!("seed {seed}: one after the other stopped in {took} ms");
            assert!(took < 3_000, "seed {seed}: {took} ms");
        }
    });
}

#[test]
fn two_of_three_killed_nodes_recover_without_the_third() {
    for_each_seed(async |seed, simulation| {
        let mut cluster = Cluster::form(&simulation).await;
        for id in 1..=3 {
            cluster.kill(id).await;
        }
        let [one, two, _] = &mut cluster.nodes;
        let (one, two) = tokio::join!(one.start(config_of(1)), two.start(config_of(2)));
        let [one, two] = [one, two].map(|broker| Some(Rc::new(broker.unwrap())));
        *cluster.brokers.borrow_mut() = [one, two, None];
        let took = cluster
            .wait_until("leadership has moved", is_led_without(3))
            .await;
        eprintln!("seed {seed}: {took:?} after all were killed");
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
    });
}

#[test]
fn a_controller_with_a_full_disk_hands_over_leadership() {
    for_each_seed(async |seed, simulation| {
        let cluster = Cluster::form(&simulation).await;
        let first = cluster.controller().await;
        cluster.nodes[first - 1].limit_space(Some(0));
        for name in ["one", "two", "three"] {
            let created = cluster.broker(first).create_topic(name, 1, &[]).await;
            assert!(created.is_ok(), "seed {seed}, topic {name}: {created:?}");
            // The other two voters can commit the topic before a slow disk has tried to write it.
            simulation.pass(Duration::from_secs(1)).await;
        }
        assert_ne!(cluster.controller().await, first, "seed {seed}");
    });
}
