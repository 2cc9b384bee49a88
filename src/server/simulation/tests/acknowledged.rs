//! Scenarios in which acknowledged records or committed metadata are at risk: replaced disks and
//! deposed leaders.

use std::rc::Rc;

use tokio::sync::Notify;

use super::admin_workloads::{describe_voters, set_config};
use super::client::Client;
use super::cluster::{config_with, start_three};
use super::plan::{host, is_broker};
use super::reassignment::{admin, connect, create};
use super::*;
use crate::broker::BrokerHandle;
use crate::simulation::node::CURRENT_NODE;
use milena_actors::runtime::probe::{self, Event, Point};
use milena_metadata::PartitionImage;
use milena_wire::model::BrokerId;

/// Longer than a broker session timeout or a controller election.
const SESSION: Duration = Duration::from_secs(12);

fn three_nodes(simulation: &Simulation) -> [Node; 3] {
    [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")))
}

/// Completes when the node on `host` next reaches `point`.
pub(super) fn reached(host: &'static str, point: Point) -> impl Future<Output = ()> {
    let signal = Rc::new(Notify::new());
    let observer = Rc::clone(&signal);
    probe::observe(move |event| {
        if matches!(event, Event::Reached(reached) if reached == point)
            && CURRENT_NODE.with(|node| node == host)
        {
            observer.notify_one();
        }
    });
    async move {
        let waited = tokio::time::timeout(5 * SESSION, signal.notified()).await;
        assert!(waited.is_ok(), "{host} did not reach {point:?}");
    }
}

pub(super) fn letters(broker: &BrokerHandle) -> PartitionImage {
    broker.image().topic("letters").unwrap().partitions[0].clone()
}

/// The number of committed records at the leader of `letters`.
async fn committed(brokers: &[BrokerHandle]) -> i64 {
    let leader = &brokers[letters(&brokers[0]).leader.0 as usize - 1];
    leader
        .partition("letters", 0)
        .offsets()
        .await
        .unwrap()
        .end
        .0
}

#[test]
fn a_node_that_restarts_while_it_copies_the_metadata_does_not_elect_itself() {
    Simulation::run(1, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let alone =
            ServerConfig::of(&[("node.id", "1"), ("listeners", "PLAINTEXT://broker-1:9092")]);
        let first = nodes[0].start(alone.unwrap()).await.unwrap();
        let client = Client::of(&simulation, "admin", "broker-1", 9092);
        // More entries than one append request carries, all under the membership {1}.
        for entry in 0..400 {
            let setting = ("log.retention.ms", 1_000_000 + entry);
            assert_eq!(set_config(&client, None, setting).await, Ok(0));
        }
        first.stop().await.unwrap();
        let [first, second, third] = start_three(&mut nodes, &[]).await;
        second.create_topic("letters", 1, &[]).await.unwrap();

        nodes[0].kill().await;
        drop(first);
        simulation.pass(SESSION).await;
        nodes[0] = simulation.node("broker-1");
        let config = || config_with("broker-1", 1, &[]);
        let catching_up = reached("broker-1", Point::MetadataCatchingUp);
        let _starting = nodes[0].launch(config()).await;
        catching_up.await;
        let first = nodes[0].start(config()).await.unwrap();
        simulation.pass(SESSION).await;

        for broker in [&first, &second, &third] {
            assert_eq!(broker.list_topics(), ["letters"]);
        }
        assert_eq!(describe_voters(&client).await, [1, 2, 3]);
    });
}

#[test]
fn a_deposed_leader_does_not_commit_under_a_min_isr_that_was_lowered_later() {
    // Whether both changes arrive in one image depends on the timing.
    seeds(8).for_each(lower_min_isr_behind_a_paused_leader);
}

fn lower_min_isr_behind_a_paused_leader(seed: u64) {
    Simulation::run(seed, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let brokers = start_three(&mut nodes, &[("min.insync.replicas", "2")]).await;
        create(&admin(&simulation), &[2, 3]).await;
        simulation.pass(SESSION).await;

        // The write waits for broker 3, which leaves the ISR and stays an eligible leader.
        nodes[2].pause();
        let partition = brokers[1].partition("letters", 0);
        // The pending fetch of broker 3 times out, so that the next record cannot reach it.
        simulation.pass(Duration::from_secs(1)).await;
        let sent = milena_net::spawn(async move { partition.send("dear Milena").await });
        simulation.pass(SESSION).await;
        assert_eq!(*letters(&brokers[1]).isr, [BrokerId(2)]);
        nodes[1].pause();
        nodes[2].resume();
        for unrelated in 0..4 {
            simulation.pass(Duration::from_secs(1)).await;
            let client = Client::of(&simulation, "admin", "broker-1", 9092);
            let setting = ("log.retention.ms", 1_000_000 + unrelated);
            milena_net::spawn(async move { set_config(&client, None, setting).await });
        }
        simulation.pass(SESSION).await;
        assert_eq!(letters(&brokers[0]).leader, BrokerId(3));
        let lower = [("min.insync.replicas", Some("1"))];
        brokers[0].alter_topic("letters", &lower).await.unwrap();

        let truncated = Rc::new(std::cell::Cell::new(false));
        let observer = Rc::clone(&truncated);
        probe::observe(move |event| {
            observer.set(observer.get() || matches!(event, Event::TruncatedCommitted(..)));
        });
        nodes[1].resume();
        let sent = sent.await.unwrap();
        simulation.pass(SESSION).await;
        assert_eq!(committed(&brokers).await, 0);
        assert!(sent.is_err(), "{sent:?}");
        assert!(!truncated.get(), "broker 2 committed the record");
    });
}

/// Returns the configuration of broker 1 or 2, or of their dedicated controller, node 11.
pub(super) fn dedicated(id: usize) -> ServerConfig {
    let (roles, listener) = if is_broker(id) {
        ("broker", format!("PLAINTEXT://{}:9092", host(id)))
    } else {
        ("controller", format!("CONTROLLER://{}:9093", host(id)))
    };
    let settings = [
        ("node.id", &*id.to_string()),
        ("process.roles", roles),
        ("listeners", &listener),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", "11@controller-11:9093"),
        ("log.dirs", "/one,/two"),
        ("metadata.log.dir", "/metadata"),
        ("min.insync.replicas", "2"),
    ];
    ServerConfig::of(&settings).unwrap()
}

#[test]
fn a_replaced_disk_does_not_lead_a_partition_whose_directory_was_never_reported() {
    Simulation::run(1, async |simulation| {
        let ids = [11, 1, 2];
        let mut nodes = ids.map(|id| simulation.node(&host(id)));
        let mut brokers = Vec::new();
        for (node, id) in nodes.iter_mut().zip(ids) {
            brokers.push(node.start(dedicated(id)).await.unwrap());
        }
        let opened = reached("broker-1", Point::DirectoryUnassigned);
        let admin = connect(&simulation, "broker-2");
        let cut = async {
            opened.await;
            simulation.network().cut("broker-1", "controller-11");
        };
        tokio::join!(create(&admin, &[1, 2]), cut);
        simulation.pass(Duration::from_secs(1)).await;
        let partition = brokers[1].partition("letters", 0);
        partition.send_all(vec!["x"; 100]).await.unwrap();
        assert!(letters(&brokers[2]).directory_of(BrokerId(1)).is_zero());

        for node in &mut nodes {
            node.kill().await;
        }
        simulation.network().heal();
        nodes[1] = simulation.node("broker-1");
        for ((node, broker), id) in nodes.iter_mut().zip(&mut brokers).zip(ids) {
            *broker = node.start(dedicated(id)).await.unwrap();
            simulation.pass(SESSION).await;
        }
        assert_eq!(committed(&brokers[1..]).await, 100);
        assert_eq!(letters(&brokers[2]).isr.len(), 2);
    });
}

#[test]
fn a_restarted_broker_waits_for_its_old_session_across_controller_restarts() {
    Simulation::run(1, async |simulation| {
        let [mut controller, mut broker] = [11, 1].map(|id| simulation.node(&host(id)));
        let _controller = controller.start(dedicated(11)).await.unwrap();
        let _broker = broker.start(dedicated(1)).await.unwrap();
        controller.kill().await;
        let mut restarted = broker.launch(dedicated(1)).await;
        // Each controller is replaced before it can conclude that the old incarnation has exited.
        let mut controllers = Vec::new();
        for _ in 0..60 {
            controllers.push(controller.start(dedicated(11)).await.unwrap());
            simulation.pass(SESSION / 60).await;
            assert!(restarted.try_recv().is_err(), "the broker has not waited");
        }
        restarted.await.unwrap().unwrap();
    });
}

#[test]
fn a_record_that_was_visible_after_a_kill_survives_a_loss_of_power() {
    for seed in 0..8 {
        Simulation::run(seed, async |simulation| {
            let mut node = simulation.node("broker-1");
            let broker = node.start(config()).await.unwrap();
            let flushed = [("flush.messages", "1")];
            broker.create_topic("letters", 1, &flushed).await.unwrap();
            let partition = broker.partition("letters", 0);
            partition.send("flushed").await.unwrap();
            node.slow_disk(SESSION..=SESSION);
            let unflushed = partition.send("written, but not flushed");
            tokio::time::timeout(SESSION / 2, unflushed)
                .await
                .unwrap_err();
            node.kill().await;
            node.repair_disk();
            for _ in 0..2 {
                let broker = node.start(config()).await.unwrap();
                let visible = broker.partition("letters", 0).offsets().await.unwrap();
                assert_eq!(visible.end, Offset(2), "seed {seed}");
                node.lose_power().await;
            }
        });
    }
}

#[test]
fn an_empty_partition_regains_its_leader_when_its_failed_directory_returns() {
    Simulation::run(1, async |simulation| {
        let [mut controller, mut one, mut two] = [11, 1, 2].map(|id| simulation.node(&host(id)));
        let _controller = controller.start(dedicated(11)).await.unwrap();
        let first = one.start(dedicated(1)).await.unwrap();
        let second = two.start(dedicated(2)).await.unwrap();
        create(&connect(&simulation, "broker-1"), &[1, 2]).await;
        let alone = [("min.insync.replicas", Some("1"))];
        first.alter_topic("letters", &alone).await.unwrap();
        second.stop().await.unwrap();

        // The directory fails after the broker has taken it into use, and before it can register.
        controller.kill().await;
        let starting = one.launch(dedicated(1)).await;
        simulation.pass(Duration::from_secs(1)).await;
        one.fail_directory("/one");
        let _controller = controller.start(dedicated(11)).await.unwrap();
        let first = starting.await.unwrap().unwrap();
        simulation.pass(SESSION).await;
        assert_eq!(letters(&first).leader, BrokerId::NONE);

        one.repair_disk();
        let first = one.start(dedicated(1)).await.unwrap();
        // Broker 2 may have records that the directory has lost, so the election waits for it.
        simulation.pass(Duration::from_secs(60) + SESSION).await;
        assert_eq!(letters(&first).leader, BrokerId(1));
    });
}
