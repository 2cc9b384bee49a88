//! Replication of a partition with three replicas under network partitions, crashes and restarts.
//! At the end, all replicas must be identical and contain every acknowledged record.

mod brokers;
mod requests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;

use self::brokers::{Broker, TestController, name_of};
use milena::simulation::Simulation;
use milena_actors::fetcher::test_support::Panic;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::messages::{
    Append, DeleteRecords, DeleteRecordsError, GetView, PartitionKey, View,
};
use milena_actors::runtime::gather::gather;
use milena_metadata::PartitionImage;
use milena_metadata::controller::{NewTopic, Request};
use milena_replication::Acks;
use milena_wire::model::{BrokerId, Offset, Timestamp};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch, batches, records};

const BROKERS: i32 = 3;
/// The timeout of produce and delete requests.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Records that were acknowledged with acks=all, by offset.
type Acknowledged = Rc<RefCell<BTreeMap<i64, String>>>;

struct Cluster {
    simulation: Simulation,
    controller: Rc<TestController>,
    brokers: Vec<Broker>,
    key: PartitionKey,
    acknowledged: Acknowledged,
    written: u64,
}

fn batch(value: &str) -> ValidBatch {
    let mut builder = BatchBuilder::new();
    builder.append(
        Timestamp(1_700_000_000_000),
        None,
        Some(value.as_bytes()),
        &[],
    );
    ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap()
}

async fn look(router: &PartitionRouter, key: PartitionKey) -> Option<View> {
    let (mut slots, gathered) = gather(1);
    let look = GetView {
        current_epoch: None,
        any_replica: true,
        slot: slots.pop().unwrap(),
    };
    router.send(vec![(key, look)]);
    gathered.all().await.pop().flatten()?.ok()
}

/// Returns the bytes of all batches from an offset on, and the record values by offset.
fn contents(view: &View, mut from: Offset) -> (BytesMut, BTreeMap<i64, String>) {
    let mut all = BytesMut::new();
    let mut values = BTreeMap::new();
    let end = view.log.log_end_offset();
    while from < end {
        let plan = view.log.plan(from, 1 << 20, end, true).unwrap();
        let mut bytes = BytesMut::new();
        plan.read(&mut bytes).unwrap();
        assert!(!bytes.is_empty(), "nothing at {from}, and the end is {end}");
        for each in batches(&bytes) {
            let (header, each) = each.unwrap();
            let mut scratch = Scratch::new();
            let mut reader = records(&header, each, 1 << 20, &mut scratch).unwrap();
            while let Some(record) = reader.next().unwrap() {
                let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                let offset = header.base_offset.0 + i64::from(record.offset_delta);
                values.insert(offset, value);
            }
            from = header.next_offset();
        }
        all.extend_from_slice(&bytes);
    }
    (all, values)
}

impl Cluster {
    async fn start(simulation: Simulation, configs: &[(&str, &str)]) -> Cluster {
        Cluster::with_replicas(simulation, BROKERS, configs).await
    }

    async fn with_replicas(
        simulation: Simulation,
        replicas: i32,
        configs: &[(&str, &str)],
    ) -> Cluster {
        Cluster::with_selector(simulation, replicas, configs, true).await
    }

    async fn with_selector(
        simulation: Simulation,
        replicas: i32,
        configs: &[(&str, &str)],
        selects_by_rack: bool,
    ) -> Cluster {
        let controller = TestController::new(BROKERS);
        let mut brokers = Vec::new();
        for id in 1..=BROKERS {
            let mut broker = Broker::new(id, simulation.number());
            broker.selects_by_rack = selects_by_rack;
            broker.start(&simulation, &controller).await;
            brokers.push(broker);
        }
        let configs = configs.iter();
        let replicas = (1..=replicas).map(BrokerId).collect();
        let topic = NewTopic {
            name: "t".to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, replicas)],
            configs: configs
                .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())))
                .collect(),
        };
        controller.decide(Request::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        });
        let key = (controller.image().topic("t").unwrap().id, 0);
        simulation.pass(Duration::from_millis(500)).await;
        Cluster {
            simulation,
            controller,
            brokers,
            key,
            acknowledged: Rc::default(),
            written: 0,
        }
    }

    fn partition(&self) -> PartitionImage {
        let image = self.controller.image();
        let topic = image.topic_by_id(&self.key.0).unwrap();
        topic.partition(0).unwrap().clone()
    }

    fn leader(&self) -> Option<&Broker> {
        let leader = self.partition().leader;
        self.brokers.iter().find(|broker| broker.id == leader)
    }

    /// Starts writing a record with acks=all.
    fn write(&mut self) {
        self.written += 1;
        let Some(router) = self.leader().and_then(Broker::router) else {
            return;
        };
        let value = format!("letter {}", self.written);
        let (mut slots, gathered) = gather(1);
        let append = Append {
            batch: batch(&value),
            transaction: None,
            acks: Acks::All,
            current_epoch: None,
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline: self.controller.clock.now() + TIMEOUT,
            slot: slots.pop().unwrap(),
        };
        router.send(vec![(self.key, append)]);
        let acknowledged = Rc::clone(&self.acknowledged);
        actix_rt::spawn(async move {
            if let Some(Ok(response)) = gathered.all().await.pop().flatten() {
                let before = acknowledged
                    .borrow_mut()
                    .insert(response.base_offset.0, value);
                assert_eq!(before, None, "two records have one offset");
            }
        });
    }

    /// Sends DeleteRecords to the leader.
    async fn delete_before(&self, offset: i64) -> Option<Result<Offset, DeleteRecordsError>> {
        let router = self.leader().and_then(Broker::router)?;
        let (mut slots, gathered) = gather(1);
        let delete = DeleteRecords {
            before: Some(Offset(offset)),
            deadline: self.controller.clock.now() + TIMEOUT,
            slot: slots.pop().unwrap(),
        };
        router.send(vec![(self.key, delete)]);
        gathered.all().await.pop().flatten()
    }

    fn any(&self) -> usize {
        usize::try_from(self.simulation.below(self.brokers.len() as u64)).unwrap()
    }

    async fn kill(&mut self, at: usize, loses_power: bool) {
        let broker = &mut self.brokers[at];
        broker.kill(&self.simulation, loses_power).await;
        self.controller.fence(broker.id, true);
    }

    async fn start_all(&mut self) {
        for broker in &mut self.brokers {
            if broker.router().is_none() {
                self.controller.register(broker.id);
                broker.start(&self.simulation, &self.controller).await;
            }
        }
    }

    /// Injects a random fault or performs a random operation.
    async fn random_step(&mut self, loses_power: bool) {
        let one = self.any();
        let other = self.any();
        let names = [one, other].map(|at| name_of(self.brokers[at].id));
        match self.simulation.below(20) {
            0 | 1 => self.simulation.network().cut(&names[0], &names[1]),
            2 | 3 => self.simulation.network().heal(),
            4 => self.simulation.network().reset(&names[0], &names[1]),
            5 => {
                let all_run = self.brokers.iter().all(|broker| broker.router().is_some());
                if all_run {
                    self.kill(one, loses_power).await;
                }
            }
            6 | 7 => self.start_all().await,
            8 => {
                // The broker's session expires briefly.
                self.controller.fence(self.brokers[one].id, true);
                self.simulation.pass(Duration::from_millis(100)).await;
                if self.brokers[one].router().is_some() {
                    self.controller.fence(self.brokers[one].id, false);
                }
            }
            9 => {
                let last = self.acknowledged.borrow().keys().next_back().copied();
                let before = self.simulation.below(last.unwrap_or(0).unsigned_abs() + 1);
                let _ = self.delete_before(before.cast_signed()).await;
            }
            _ => (0..self.simulation.below(8)).for_each(|_| self.write()),
        }
        let pause = Duration::from_millis(self.simulation.below(400));
        self.simulation.pass(pause).await;
    }

    async fn views(&self) -> Vec<View> {
        let mut views = Vec::new();
        for router in self.brokers.iter().filter_map(Broker::router) {
            views.extend(look(router, self.key).await);
        }
        views
    }

    /// Waits until all replicas are in the ISR and have the same log end offset and high watermark.
    async fn settle(&mut self) -> Vec<View> {
        self.simulation.network().heal();
        self.start_all().await;
        let mut seen = Vec::new();
        for step in 0..600 {
            self.simulation.pass(Duration::from_millis(100)).await;
            // A last ISR member that was killed leads again only after the controller's timer.
            if step % 10 == 0 && self.partition().leader == BrokerId::NONE {
                self.controller.decide(Request::AdvanceElections);
            }
            let views = self.views().await;
            let ends = |view: &View| (view.log.log_end_offset(), view.high_watermark);
            seen = views.iter().map(ends).collect();
            let ends: BTreeSet<Offset> = seen.iter().flat_map(|(a, b)| [*a, *b]).collect();
            let all = self.brokers.len();
            if ends.len() == 1 && seen.len() == all && self.partition().isr.len() == all {
                return views;
            }
        }
        panic!(
            "the replicas did not converge: {seen:?}, {:?}",
            self.partition()
        );
    }

    /// Asserts that the replicas are identical and have all acknowledged records. Returns their
    /// count.
    async fn check(&mut self) -> usize {
        let views = self.settle().await;
        assert_eq!(self.controller.panics.load(Ordering::Relaxed), 0);
        // The current leader may have missed the latest deletions.
        let log_start = views
            .iter()
            .map(|view| view.log.log_start_offset())
            .max()
            .unwrap();
        let mut contents = views.iter().map(|view| contents(view, log_start));
        let (bytes, values) = contents.next().unwrap();
        assert!(contents.all(|(other, _)| other == bytes));
        let acknowledged = self.acknowledged.borrow();
        for (offset, value) in acknowledged.range(log_start.0..) {
            assert_eq!(values.get(offset), Some(value), "at offset {offset}");
        }
        acknowledged.len()
    }
}

#[test]
fn records_are_acknowledged_once_the_isr_has_replicated_them() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        for _ in 0..100 {
            cluster.write();
        }
        cluster.simulation.pass(TIMEOUT).await;
        assert_eq!(cluster.check().await, 100);
        // A lagging follower blocks acknowledgements until it leaves the ISR.
        cluster.simulation.network().isolate("host-3");
        cluster.write();
        cluster.simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(cluster.acknowledged.borrow().len(), 100);
        cluster.simulation.pass(Duration::from_secs(8)).await;
        assert_eq!(*cluster.partition().isr, [BrokerId(1), BrokerId(2)]);
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        assert_eq!(cluster.acknowledged.borrow().len(), 101);
        assert_eq!(cluster.check().await, 101);
    });
}

#[test]
fn a_follower_behind_the_log_start_offset_restarts_from_it() {
    Simulation::run(2, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        (0..10).for_each(|_| cluster.write());
        cluster.simulation.pass(TIMEOUT).await;
        cluster.kill(2, false).await;
        (0..10).for_each(|_| cluster.write());
        cluster.simulation.pass(TIMEOUT).await;
        let _ = cluster.delete_before(15).await;
        assert_eq!(cluster.check().await, 20);
        cluster.simulation.pass(Duration::from_secs(2)).await;
        let starts: Vec<_> = cluster
            .views()
            .await
            .into_iter()
            .map(|view| view.log.log_start_offset().0)
            .collect();
        assert_eq!(starts, [15, 15, 15]);
    });
}

#[test]
fn a_follower_that_truncates_to_the_end_of_an_idle_log_learns_the_high_watermark() {
    Simulation::run(7, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        // Broker 1 commits neither record, and only the first reaches its successor.
        cluster.simulation.network().isolate("host-3");
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(100)).await;
        cluster.simulation.network().isolate("host-1");
        cluster.write();
        cluster.simulation.pass(Duration::from_millis(100)).await;
        cluster.kill(0, false).await;
        cluster.simulation.pass(Duration::from_secs(1)).await;
        assert_eq!(cluster.partition().leader, BrokerId(2));
        cluster.simulation.network().heal();
        cluster.simulation.pass(Duration::from_secs(40)).await;
        let views = cluster.settle().await;
        assert_eq!(views[0].high_watermark, Offset(1));
    });
}

#[test]
fn a_fetcher_that_panics_is_started_again() {
    Simulation::run(5, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        for broker in &cluster.brokers {
            broker.fetchers().unwrap().do_send(Panic);
        }
        cluster.simulation.pass(Duration::from_secs(1)).await;
        cluster.write();
        cluster.simulation.pass(TIMEOUT).await;
        assert_eq!(cluster.check().await, 2);
    });
}

#[test]
fn delete_records_completes_when_all_replicas_have_deleted() {
    Simulation::run(6, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        (0..10).for_each(|_| cluster.write());
        cluster.simulation.pass(TIMEOUT).await;
        let before = cluster.controller.clock.now();
        let deleted = cluster.delete_before(4).await;
        assert!(matches!(deleted, Some(Ok(Offset(4)))), "{deleted:?}");
        let took = cluster.controller.clock.now().since(before);
        assert!(took < Duration::from_millis(100), "{took:?}");
        let starts: Vec<_> = cluster
            .views()
            .await
            .into_iter()
            .map(|view| view.log.log_start_offset().0)
            .collect();
        assert_eq!(starts, [4, 4, 4]);
        // An unreachable replica makes the request time out.
        cluster.simulation.network().isolate("host-3");
        let late = cluster.delete_before(7).await;
        assert!(
            matches!(late, Some(Err(DeleteRecordsError::TimedOut))),
            "{late:?}"
        );
        cluster.check().await;
    });
}

#[test]
fn followers_fetch_from_a_new_leader_within_milliseconds() {
    Simulation::run(12, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        for acknowledged in 1..=6 {
            let leader = cluster.partition().leader;
            cluster.controller.fence(leader, true);
            cluster.controller.fence(leader, false);
            assert_ne!(cluster.partition().leader, leader);
            // By then, all brokers have the new metadata.
            cluster.simulation.pass(Duration::from_millis(90)).await;
            cluster.write();
            cluster.simulation.pass(Duration::from_millis(100)).await;
            assert_eq!(cluster.acknowledged.borrow().len(), acknowledged);
            cluster.simulation.pass(Duration::from_secs(3)).await;
        }
        cluster.check().await;
    });
}

#[test]
fn idle_partitions_cause_little_traffic_and_a_batch_one_fetch_per_follower() {
    assert_fetches_per_batch(false, 1);
}

#[test]
fn a_follower_that_serves_consumers_fetches_once_more_for_the_high_watermark() {
    assert_fetches_per_batch(true, 2);
}

fn assert_fetches_per_batch(selects_by_rack: bool, fetches: u64) {
    Simulation::run(11, async move |simulation| {
        let mut cluster = Cluster::with_selector(simulation, BROKERS, &[], selects_by_rack).await;
        let replicas: Vec<_> = (1..=BROKERS).map(BrokerId).collect();
        let idle = NewTopic {
            name: "idle".to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: (0..200).map(|index| (index, replicas.clone())).collect(),
            configs: Vec::new(),
        };
        cluster.controller.decide(Request::CreateTopics {
            topics: vec![idle],
            validate_only: false,
        });
        cluster.simulation.pass(Duration::from_secs(5)).await;
        let (_, before) = cluster.simulation.network().sent();
        cluster.simulation.pass(Duration::from_secs(10)).await;
        let (writes, after) = cluster.simulation.network().sent();
        // Four fetchers each fetch twice a second. A full fetch request would be 10 KB.
        assert!(after - before < 20_000, "{}", after - before);
        for _ in 0..50 {
            cluster.write();
            cluster.simulation.pass(Duration::from_millis(30)).await;
        }
        assert_eq!(cluster.acknowledged.borrow().len(), 50);
        let writes = cluster.simulation.network().sent().0 - writes;
        println!("{writes} writes to sockets for 50 batches");
        // Each fetch has a response. The two idle fetchers time out three times meanwhile.
        assert!(writes <= 2 * (2 * 50 * fetches + 2 * 3), "{writes}");
    });
}

#[test]
fn brokers_without_followed_partitions_open_no_connections() {
    Simulation::run(3, async |simulation| {
        let nothing = simulation.network().fingerprint();
        let mut cluster = Cluster::with_replicas(simulation, 1, &[]).await;
        (0..10).for_each(|_| cluster.write());
        cluster.simulation.pass(Duration::from_secs(60)).await;
        assert_eq!(cluster.acknowledged.borrow().len(), 10);
        assert_eq!(cluster.simulation.network().fingerprint(), nothing);
    });
}

#[test]
fn followers_reconnect_when_the_leaders_endpoint_changes() {
    Simulation::run(4, async |simulation| {
        let mut cluster = Cluster::start(simulation, &[]).await;
        cluster.controller.listens_on(BrokerId(1), "nowhere");
        cluster.simulation.pass(Duration::from_secs(1)).await;
        cluster.write();
        cluster.simulation.pass(Duration::from_secs(1)).await;
        assert_eq!(cluster.acknowledged.borrow().len(), 0);
        cluster.controller.listens_on(BrokerId(1), "host-1");
        cluster.simulation.pass(Duration::from_secs(1)).await;
        cluster.write();
        cluster.simulation.pass(Duration::from_secs(1)).await;
        assert_eq!(cluster.acknowledged.borrow().len(), 1);
        cluster.check().await;
    });
}

/// Runs a random schedule. Returns the number of acknowledged records and the network fingerprint.
fn run_random_schedule(seed: u64, loses_power: bool) -> (usize, u64) {
    Simulation::run(seed, async |simulation| {
        let flushed = [("flush.messages", "1")];
        let configs = if loses_power { &flushed[..] } else { &[] };
        let mut cluster = Cluster::start(simulation, configs).await;
        for _ in 0..60 {
            cluster.random_step(loses_power).await;
        }
        let acknowledged = cluster.check().await;
        (acknowledged, cluster.simulation.network().fingerprint())
    })
}

/// A few seeds, or those of `MILENA_SEEDS` and `MILENA_SEED_FROM`.
fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok()?.parse().ok();
    let from = number("MILENA_SEED_FROM").unwrap_or(0);
    from..from + number("MILENA_SEEDS").unwrap_or(5)
}

#[test]
fn replicas_converge_after_random_faults() {
    let mut acknowledged = 0;
    for seed in seeds() {
        println!("seed {seed}");
        acknowledged += run_random_schedule(seed, false).0;
    }
    assert!(acknowledged > 100, "{acknowledged}");
}

#[test]
fn replicas_converge_when_the_last_isr_member_was_killed() {
    run_random_schedule(918_000_000_077, false);
}

#[test]
fn with_flush_messages_a_power_loss_loses_no_acknowledged_record() {
    for seed in seeds() {
        println!("seed {seed}");
        run_random_schedule(seed, true);
    }
}

#[test]
fn the_same_seed_gives_the_same_replication() {
    assert_eq!(run_random_schedule(7, false), run_random_schedule(7, false));
}
