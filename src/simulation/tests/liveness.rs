//! Three whole brokers of which one dies, falls silent or stops: how soon others lead what it led.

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
/// How exactly times are measured.
const TICK: Duration = Duration::from_millis(5);
/// Errors after which a client tries again: nobody leads, another one does, too few are in sync, too
/// slow.
const RETRIABLE: [i16; 6] = [3, 5, 6, 7, 19, 20];

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

type Brokers = Rc<RefCell<[Option<Rc<BrokerHandle>>; 3]>>;

/// The cluster, with a topic of which everybody has a replica.
struct Trio {
    simulation: Simulation,
    nodes: [Node; 3],
    brokers: Brokers,
}

impl Trio {
    async fn form(simulation: &Simulation) -> Trio {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = &mut nodes;
        let started = tokio::join!(
            one.start(config_of(1)),
            two.start(config_of(2)),
            three.start(config_of(3)),
        );
        let started = [started.0, started.1, started.2];
        let brokers = started.map(|broker| Some(Rc::new(broker.unwrap())));
        let trio = Trio {
            simulation: simulation.clone(),
            nodes,
            brokers: Rc::new(RefCell::new(brokers)),
        };
        let broker = trio.broker(1);
        broker
            .create_topic("letters", PARTITIONS, &[])
            .await
            .unwrap();
        trio.wait_until("all are in sync", are_in_sync).await;
        trio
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

    /// The node whose controller decides.
    async fn controller(&self) -> usize {
        let ask = message!(DescribeClusterRequest { endpoint_type: 2 });
        let tool = Client::of(&self.simulation, "tool", "broker-1", 9093);
        let told = tool.send(ask).await.unwrap();
        usize::try_from(told.controller_id).unwrap()
    }

    /// How long it takes until every broker that runs sees this.
    async fn wait_until(&self, what: &str, is_so: impl Fn(&Image) -> bool) -> Duration {
        let begun = self.simulation.now();
        for _ in 0..12_000 {
            let running = self.brokers.borrow().clone();
            if running
                .iter()
                .flatten()
                .all(|broker| is_so(&broker.image()))
            {
                let took = self.simulation.now().0 - begun.0;
                return Duration::from_millis(took.cast_unsigned());
            }
            self.simulation.pass(TICK).await;
        }
        panic!("a minute later it is not so that {what}");
    }
}

fn are_in_sync(image: &Image) -> bool {
    let topic = image.topic("letters");
    topic.is_some_and(|topic| topic.partitions.iter().all(|each| each.isr.len() == 3))
}

fn is_led_without(dead: usize) -> impl Fn(&Image) -> bool {
    move |image| {
        let topic = image.topic("letters").unwrap();
        let leaders = topic.partitions.iter().map(|each| each.leader);
        let (none, dead) = (BrokerId::NONE, id(dead));
        leaders
            .into_iter()
            .all(|leader| leader != none && leader != dead)
    }
}

fn id(number: usize) -> BrokerId {
    BrokerId(i32::try_from(number).unwrap())
}

fn for_each_seed(scenario: impl AsyncFn(u64, Simulation)) {
    let from = number("MILENA_SEED_FROM", 0);
    for seed in from..from + number("MILENA_SEEDS", 2) {
        Simulation::run(seed, async |simulation| scenario(seed, simulation).await);
    }
}

#[test]
fn others_lead_at_once_what_a_killed_broker_led_and_it_is_let_in_again() {
    for_each_seed(async |seed, simulation| {
        let mut trio = Trio::form(&simulation).await;
        let controller = trio.controller().await;
        simulation
            .pass(Duration::from_millis(simulation.below(5_000)))
            .await;
        let killed = controller % 3 + 1;
        trio.kill(killed).await;
        let took = trio.wait_until("others lead", is_led_without(killed)).await;
        eprintln!("seed {seed}: {took:?} after a broker was killed");
        assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");
        trio.start(killed).await;
        trio.wait_until("all are in sync", are_in_sync).await;

        // An election comes first.
        trio.kill(controller).await;
        let took = trio
            .wait_until("others lead", is_led_without(controller))
            .await;
        eprintln!("seed {seed}: {took:?} after the controller was killed");
        assert!(took < Duration::from_secs(3), "seed {seed}: {took:?}");
        trio.start(controller).await;
        trio.wait_until("all are in sync", are_in_sync).await;
    });
}

#[test]
fn a_broker_that_falls_silent_leads_nothing_after_its_session_and_comes_back_when_it_can() {
    for_each_seed(async |seed, simulation| {
        let trio = Trio::form(&simulation).await;
        let silent = 1 + usize::try_from(simulation.below(3)).unwrap();
        simulation.network().isolate(&format!("broker-{silent}"));
        let cut_off = trio.brokers.borrow_mut()[silent - 1].take();
        let took = trio.wait_until("others lead", is_led_without(silent)).await;
        eprintln!("seed {seed}: {took:?} after a broker fell silent");
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
        simulation.network().heal();
        trio.brokers.borrow_mut()[silent - 1] = cut_off;
        let is_back = |image: &Image| !image.brokers[&id(silent)].fenced;
        let took = trio.wait_until("it is back", is_back).await;
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
        trio.wait_until("all are in sync", are_in_sync).await;
    });
}

#[test]
fn a_connection_that_breaks_fences_nobody() {
    for_each_seed(async |seed, simulation| {
        let trio = Trio::form(&simulation).await;
        let epochs = |image: &Image| {
            let topic = image.topic("letters").unwrap();
            let epochs = topic.partitions.iter().map(|each| each.leader_epoch);
            epochs.collect::<Vec<_>>()
        };
        let before = epochs(&trio.broker(1).image());
        for (one, other) in [(1, 2), (2, 3), (3, 1), (2, 3)] {
            let (one, other) = (format!("broker-{one}"), format!("broker-{other}"));
            simulation.network().reset(&one, &other);
            simulation
                .pass(Duration::from_millis(simulation.below(2_000)))
                .await;
        }
        simulation.pass(Duration::from_secs(20)).await;
        assert_eq!(epochs(&trio.broker(1).image()), before, "seed {seed}");
    });
}

/// Writes numbers with acks=all to wherever the metadata says, until `ends`, and gives those that were
/// acknowledged, by partition. None waits for more than a second.
async fn produce(
    simulation: Simulation,
    brokers: Brokers,
    topic: Topic,
    ends: Rc<Cell<bool>>,
) -> Vec<(i32, u64)> {
    let client = |id| Client::of(&simulation, "producer", &format!("broker-{id}"), 9092);
    let clients = [1, 2, 3].map(client);
    let mut acknowledged = Vec::new();
    for value in 0.. {
        if ends.get() {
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
            let topic_seen = seen.and_then(|image| image.topic("letters").cloned());
            let leader = topic_seen.and_then(|seen| Some(seen.partition(partition)?.leader.0));
            let leader = leader.and_then(|leader| usize::try_from(leader - 1).ok());
            let Some(client) = leader.and_then(|leader| clients.get(leader)) else {
                continue;
            };
            let written = [(None, value)];
            let now = simulation.now();
            match client.produce(topic, partition, &written, now, None).await {
                Ok((0, _)) => break acknowledged.push((partition, value)),
                Ok((error, _)) => assert!(RETRIABLE.contains(&error), "error {error}"),
                // The connection ended.
                Err(_) => {}
            }
        }
        let took = simulation.now().0 - begun;
        assert!(took < 1_000, "{value} took {took} ms");
    }
    acknowledged
}

#[test]
fn a_rolling_restart_loses_nothing_and_clients_see_no_error_that_is_final() {
    for_each_seed(async |seed, simulation| {
        let mut trio = Trio::form(&simulation).await;
        let topic = Topic {
            name: "letters",
            id: trio.broker(1).image().topic("letters").unwrap().id,
        };
        let ends = Rc::new(Cell::new(false));
        let producer = produce(
            simulation.clone(),
            Rc::clone(&trio.brokers),
            topic,
            Rc::clone(&ends),
        );
        let producer = tokio::task::spawn_local(producer);
        for id in [2, 3, 1] {
            simulation.pass(Duration::from_secs(1)).await;
            let stopping = trio.brokers.borrow_mut()[id - 1].take().unwrap();
            let begun = simulation.now().0;
            stopping.shutdown().await.unwrap();
            let took = simulation.now().0 - begun;
            eprintln!("seed {seed}: broker {id} stopped in {took} ms");
            assert!(took < 1_000, "seed {seed}: {took} ms");
            let took = trio.wait_until("others lead", is_led_without(id)).await;
            assert!(took < Duration::from_millis(100), "seed {seed}: {took:?}");
            // Nobody waits for it meanwhile.
            simulation.pass(Duration::from_secs(2)).await;
            trio.start(id).await;
            trio.wait_until("all are in sync", are_in_sync).await;
        }
        ends.set(true);
        let acknowledged = producer.await.unwrap();
        assert!(acknowledged.len() > 100, "{}", acknowledged.len());
        let mut found = Vec::new();
        for partition in 0..PARTITIONS {
            let image = trio.broker(1).image();
            let leader = image.topic("letters").unwrap().partitions[partition as usize].leader;
            let client = Client::of(&simulation, "reader", &format!("broker-{leader}"), 9092);
            let mut next = 0;
            loop {
                let fetched = client.fetch(topic, partition, next, Duration::ZERO);
                let fetched = fetched.await.unwrap();
                let (records, behind) = read(fetched.records.as_ref(), next);
                found.extend(
                    records
                        .into_iter()
                        .map(|(_, (_, value))| (partition, value)),
                );
                if behind == next {
                    break;
                }
                next = behind;
            }
        }
        let lost = acknowledged.iter().find(|written| !found.contains(written));
        assert_eq!(lost, None, "seed {seed}");
    });
}

#[test]
fn a_broker_that_stops_sends_its_producers_on_before_it_closes_their_connections() {
    for_each_seed(async |seed, simulation| {
        let trio = Trio::form(&simulation).await;
        let (stopping, name) = (trio.broker(1), "letters");
        let id = stopping.image().topic(name).unwrap().id;
        let client = Client::of(&simulation, "producer", "broker-1", 9092);
        let late = async {
            trio.wait_until("others lead", is_led_without(1)).await;
            simulation.pass(Duration::from_millis(50)).await;
            let (topic, now) = (Topic { name, id }, simulation.now());
            client.produce(topic, 0, &[(None, 1)], now, None).await
        };
        let (_, told) = tokio::join!(stopping.shutdown(), late);
        let moved = ErrorCode::NotLeaderOrFollower.code();
        assert_eq!(told.map(|(error, _)| error), Ok(moved), "seed {seed}");
    });
}

#[test]
fn brokers_that_all_stop_wait_for_nobody() {
    for_each_seed(async |seed, simulation| {
        let mut trio = Trio::form(&simulation).await;
        let brokers = trio.brokers.take().map(Option::unwrap);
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
        let [one, two, three] = &mut trio.nodes;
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
fn two_of_three_that_were_killed_go_on_without_the_third() {
    for_each_seed(async |seed, simulation| {
        let mut trio = Trio::form(&simulation).await;
        for id in 1..=3 {
            trio.kill(id).await;
        }
        let [one, two, _] = &mut trio.nodes;
        let (one, two) = tokio::join!(one.start(config_of(1)), two.start(config_of(2)));
        let [one, two] = [one, two].map(|broker| Some(Rc::new(broker.unwrap())));
        *trio.brokers.borrow_mut() = [one, two, None];
        let took = trio.wait_until("others lead", is_led_without(3)).await;
        eprintln!("seed {seed}: {took:?} after all were killed");
        assert!(took < Duration::from_secs(10), "seed {seed}: {took:?}");
    });
}

#[test]
fn a_controller_without_space_leaves_new_topics_to_another() {
    for_each_seed(async |seed, simulation| {
        let trio = Trio::form(&simulation).await;
        let first = trio.controller().await;
        trio.nodes[first - 1].limit_space(Some(0));
        for name in ["one", "two", "three"] {
            let created = trio.broker(first).create_topic(name, 1, &[]).await;
            assert!(created.is_ok(), "seed {seed}, topic {name}: {created:?}");
        }
        assert_ne!(trio.controller().await, first, "seed {seed}");
    });
}
