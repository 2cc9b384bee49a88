//! A random series of changes around a share group: added partitions, recreated groups and topics,
//! offset resets, reassignments, restarts and power losses.
//!
//! The changes happen one at a time, so a model knows which records the group has not read.
//! Invariants: each of them is delivered, no other record is, and the lag is their number. A power
//! loss may only cause redeliveries, and only of records that were accepted since the last flush. The
//! lag may include those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::admin_workloads::alter_config;
use super::client::{Client, Topic, read};
use super::init_logging;
use super::plan::choose;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::seeds::seeds;
use super::share_requests::{self as requests, Member, retry};
use crate::simulation::Simulation;
use milena_config::ServerConfig;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, SHARE_GROUP_STATE};

const CHANGES: usize = 24;
const PARTITIONS_MAX: i32 = 4;
/// Longer than a record lock.
const LOCK_EXPIRY: Duration = Duration::from_secs(20);
const TOPIC_RESOURCE: i8 = 2;

fn config(id: i32, state_replicas: &str) -> ServerConfig {
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
        ("auto.leader.rebalance.enable", "false"),
        ("unclean.leader.election.enable", "true"),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "2"),
        (
            "share.coordinator.state.topic.replication.factor",
            state_replicas,
        ),
        ("share.coordinator.state.topic.min.isr", "1"),
        (
            "share.coordinator.snapshot.update.records.per.snapshot",
            "2",
        ),
        ("milena.share.state.prune.interval.ms", "1000"),
        ("log.flush.start.offset.checkpoint.interval.ms", "1000"),
        ("group.share.record.lock.duration.ms", "15000"),
        ("group.share.delivery.count.limit", "10"),
    ];
    node_config(&host(id), id, &settings)
}

/// What the group must do with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// It must be delivered.
    Unread,
    /// It must not be delivered, except after a power loss.
    Finished,
    /// It must not be delivered, because its acceptance or the start offset is flushed.
    Flushed,
    /// A power loss may have undone its acceptance.
    Unknown,
}

struct Series {
    scenario: Scenario,
    state_replicas: &'static str,
    admin: Client,
    topic: Topic,
    /// The values of each partition's records, in the order of their offsets.
    logs: Vec<Vec<u64>>,
    records: BTreeMap<u64, Expected>,
    /// The number of values and member ids that were issued.
    issued: u64,
    /// Members that have left. Their connections stay open, so that their locks remain.
    former_members: Vec<Member>,
    /// Whether the group has read all partitions since the last power loss.
    has_exact_lag: bool,
}

impl Series {
    async fn start(simulation: &Simulation) -> Series {
        let state_replicas = choose(simulation, &["1", "1", "3"]);
        let mut scenario = Scenario::new(simulation, "broker");
        scenario.start(|id| config(id, state_replicas)).await;
        let topic = create_topic(&scenario).await;
        let mut series = Series {
            admin: Client::new(simulation, "admin", 3),
            scenario,
            state_replicas,
            topic,
            logs: vec![Vec::new()],
            records: BTreeMap::new(),
            issued: 0,
            former_members: Vec::new(),
            has_exact_lag: true,
        };
        let admin = &series.admin;
        retry("find the coordinator", async || {
            (admin.find_coordinator(requests::GROUP).await == Ok(0)).then_some(())
        })
        .await;
        series.flush_each_record(CONSUMER_OFFSETS).await;
        series.begin_at_latest().await;
        if simulation.below(2) == 0 {
            series.flush_each_record(SHARE_GROUP_STATE).await;
        }
        series
    }

    fn below(&self, bound: usize) -> usize {
        usize::try_from(self.scenario.simulation.below(bound as u64)).unwrap()
    }

    fn partitions(&self) -> i32 {
        i32::try_from(self.logs.len()).unwrap()
    }

    fn random_partition(&self) -> i32 {
        i32::try_from(self.below(self.logs.len())).unwrap()
    }

    async fn flush_each_record(&self, topic: &str) {
        let altered = alter_config(&self.admin, (TOPIC_RESOURCE, topic), ("flush.messages", 1));
        assert_eq!(altered.await, Ok(0));
    }

    /// Lets the group start behind some older records of a new topic.
    async fn begin_at_latest(&mut self) {
        self.produce(0).await;
        self.records
            .values_mut()
            .for_each(|it| *it = Expected::Flushed);
        self.drain().await;
    }

    async fn apply_random_change(&mut self) {
        let change = self.below(16);
        log::info!("change {change}, with the logs {:?}", self.logs);
        match change {
            0..=3 => self.produce(self.random_partition()).await,
            4..=6 => self.drain().await,
            7 if self.partitions() < PARTITIONS_MAX => self.add_partition().await,
            8 => self.reset(false).await,
            9 => self.reset(true).await,
            10 => self.change_followers().await,
            11 => self.move_partition().await,
            12 if self.below(2) == 0 => self.recreate_topic().await,
            13 => self.restart().await,
            _ => self.lose_power().await,
        }
    }

    async fn produce(&mut self, partition: i32) {
        let first = self.issued;
        self.issued += 1 + self.below(5) as u64;
        let written: Vec<_> = (first..self.issued).map(|value| (None, value)).collect();
        // An attempt fails only before it has reached a leader.
        retry("produce", async || {
            let now = self.scenario.simulation.now();
            let result = self
                .admin
                .produce(self.topic, partition, &written, now, None)
                .await;
            matches!(result, Ok((0, _))).then_some(())
        })
        .await;
        self.records
            .extend((first..self.issued).map(|value| (value, Expected::Unread)));
        self.logs[partition as usize].extend(first..self.issued);
    }

    async fn join(&mut self) -> Member {
        self.issued += 1;
        let id = format!("member-{}", self.issued);
        let client = Client::new(&self.scenario.simulation, "worker", 3);
        Member::join(client, id, self.topic, self.partitions()).await
    }

    async fn acquire(&self, member: &mut Member, partition: i32) -> BTreeMap<i64, u64> {
        let acquired = member.acquire(partition).await;
        for value in acquired.values() {
            let expected = self.records[value];
            let is_allowed = matches!(expected, Expected::Unread | Expected::Unknown);
            assert!(
                is_allowed,
                "record {value} is delivered although it is {expected:?}"
            );
        }
        acquired
    }

    async fn accept(&mut self, member: &mut Member, partition: i32, acquired: &BTreeMap<i64, u64>) {
        let is_confirmed = member.accept(partition, acquired.keys().copied()).await;
        assert!(is_confirmed, "the acceptance of {acquired:?} has failed");
        self.records
            .extend(acquired.values().map(|value| (*value, Expected::Finished)));
    }

    fn unread(&self, partition: i32) -> Vec<u64> {
        let values = self.logs[partition as usize].iter().copied();
        values
            .filter(|value| self.records[value] == Expected::Unread)
            .collect()
    }

    /// Accepts all records, and checks that none was skipped.
    async fn drain(&mut self) {
        for (partition, lag) in requests::lag(&self.admin).await {
            let unread = i64::try_from(self.unread(partition).len()).unwrap();
            assert!(
                lag == unread || (lag > unread && !self.has_exact_lag),
                "partition {partition} has the lag {lag}, and {unread} unread records"
            );
        }
        let mut member = self.join().await;
        for partition in 0..self.partitions() {
            loop {
                let acquired = self.acquire(&mut member, partition).await;
                if acquired.is_empty() {
                    break;
                }
                self.accept(&mut member, partition, &acquired).await;
            }
            let skipped = self.unread(partition);
            assert!(
                skipped.is_empty(),
                "records were skipped: {skipped:?} of partition {partition}"
            );
        }
        member.leave().await;
        self.reclassify(Expected::Unknown, Expected::Finished);
        self.has_exact_lag = true;
    }

    async fn add_partition(&mut self) {
        self.logs.push(Vec::new());
        requests::add_partitions(&self.admin, self.topic, self.partitions()).await;
        self.produce(self.partitions() - 1).await;
    }

    /// Resets the offsets while a former member holds locks, which then expire.
    async fn reset(&mut self, deletes_group: bool) {
        let partition = self.random_partition();
        self.produce(partition).await;
        let mut member = self.join().await;
        self.acquire(&mut member, partition).await;
        member.leave().await;
        self.former_members.push(member);
        if deletes_group {
            requests::delete_group(&self.admin).await;
        }
        let offsets: Vec<usize> = self
            .logs
            .iter()
            .map(|log| self.below(log.len() + 1))
            .collect();
        let starts: Vec<i64> = offsets.iter().map(|offset| *offset as i64).collect();
        requests::reset_offsets(&self.admin, self.topic, &starts).await;
        for (log, start) in self.logs.iter().zip(offsets) {
            let (skipped, unread) = log.split_at(start);
            self.records
                .extend(skipped.iter().map(|value| (*value, Expected::Flushed)));
            self.records
                .extend(unread.iter().map(|value| (*value, Expected::Unread)));
        }
        self.scenario.simulation.pass(LOCK_EXPIRY).await;
    }

    /// Reassigns a partition without changing its leader, while a member holds locks.
    async fn change_followers(&mut self) {
        let partition = self.random_partition();
        self.produce(partition).await;
        let mut member = self.join().await;
        let acquired = self.acquire(&mut member, partition).await;
        let image = self.scenario.broker(1).image();
        let leader = image.topic(self.topic.name).unwrap().partitions[partition as usize]
            .leader
            .0;
        let followers = BROKERS
            .into_iter()
            .filter(|id| *id != leader && self.below(2) == 0);
        self.reassign(partition, [leader].into_iter().chain(followers).collect())
            .await;
        if !acquired.is_empty() {
            self.accept(&mut member, partition, &acquired).await;
        }
        member.leave().await;
    }

    async fn move_partition(&self) {
        let mut replicas = BROKERS.to_vec();
        replicas.rotate_left(self.below(3));
        replicas.truncate(1 + self.below(3));
        self.reassign(self.random_partition(), replicas).await;
    }

    async fn reassign(&self, partition: i32, replicas: Vec<i32>) {
        let expected: BTreeSet<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        requests::reassign(&self.admin, self.topic, partition, replicas).await;
        for id in BROKERS {
            let is_done = |image: &milena_metadata::Image| {
                let partition =
                    &image.topic(self.topic.name).unwrap().partitions[partition as usize];
                [&partition.replicas, &partition.isr]
                    .iter()
                    .all(|ids| ids.iter().copied().collect::<BTreeSet<_>>() == expected)
            };
            self.scenario
                .wait_for(id, "the new replicas", is_done)
                .await;
        }
        self.scenario.pass_seconds(1).await;
    }

    async fn recreate_topic(&mut self) {
        self.scenario
            .broker(1)
            .delete_topic(self.topic.name)
            .await
            .unwrap();
        self.topic = create_topic(&self.scenario).await;
        self.logs = vec![Vec::new()];
        self.records.clear();
        self.begin_at_latest().await;
    }

    /// Stops all brokers cleanly, which flushes their logs, and starts them again.
    async fn restart(&mut self) {
        // Every follower has the latest state by then.
        self.scenario.pass_seconds(2).await;
        self.scenario.stop().await;
        self.start_brokers().await;
        self.reclassify(Expected::Finished, Expected::Flushed);
    }

    fn reclassify(&mut self, from: Expected, to: Expected) {
        for expected in self.records.values_mut().filter(|it| **it == from) {
            *expected = to;
        }
    }

    async fn lose_power(&mut self) {
        self.scenario.pass_seconds(self.below(8) as u64).await;
        for id in BROKERS {
            self.scenario.node(id).lose_power().await;
        }
        self.start_brokers().await;
        self.has_exact_lag = false;
        self.reclassify(Expected::Finished, Expected::Unknown);
        for partition in 0..self.partitions() {
            let fetched = self
                .admin
                .fetch_with_retries(self.topic, partition, 0)
                .await;
            let (records, _) = read(fetched.records.as_ref(), 0);
            let survivors: Vec<u64> = records.into_iter().map(|(_, (_, value))| value).collect();
            let log = &mut self.logs[partition as usize];
            assert!(log.starts_with(&survivors), "{survivors:?} of {log:?}");
            *log = survivors;
        }
    }

    async fn start_brokers(&mut self) {
        self.former_members.clear();
        self.scenario
            .start(|id| config(id, self.state_replicas))
            .await;
        for topic in [CONSUMER_OFFSETS, SHARE_GROUP_STATE, self.topic.name] {
            self.scenario.wait_for_full_isr(topic).await;
        }
        self.scenario.pass_seconds(2).await;
        self.admin = Client::new(&self.scenario.simulation, "admin", 3);
    }
}

async fn create_topic(scenario: &Scenario) -> Topic {
    let name = "jobs";
    scenario.broker(1).create_topic(name, 1, &[]).await.unwrap();
    scenario.pass_seconds(1).await;
    let id = scenario.broker(1).image().topic(name).unwrap().id;
    Topic { name, id }
}

#[test]
fn a_share_group_skips_no_record_through_a_series_of_changes() {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            init_logging(&simulation);
            let mut series = Series::start(&simulation).await;
            for _ in 0..CHANGES {
                series.apply_random_change().await;
            }
            series.drain().await;
        });
    }
}

#[test]
fn the_start_of_a_share_group_survives_a_power_loss_on_every_replica() {
    Simulation::run(1, async |simulation| {
        init_logging(&simulation);
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start(|id| config(id, "3")).await;
        let topic = create_topic(&scenario).await;
        let client = Client::new(&simulation, "worker", 3);
        let mut member = Member::join(client, "member".to_owned(), topic, 1).await;
        assert!(member.acquire(0).await.is_empty());
        let state_logs = |scenario: &mut Scenario, id| {
            let mut files = scenario.node(id).files();
            files.retain(|path, _| {
                let path = path.to_string_lossy();
                path.contains(SHARE_GROUP_STATE) && path.ends_with(".log")
            });
            files
        };
        for id in BROKERS {
            let written = state_logs(&mut scenario, id);
            assert!(!written.is_empty());
            scenario.node(id).lose_power().await;
            assert_eq!(state_logs(&mut scenario, id), written, "broker {id}");
        }
    });
}
