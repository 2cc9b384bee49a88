//! A share group with a backoff on a scheduled topic, while its leaders are killed.
//!
//! Invariants: no record is delivered before its timestamp or during a confirmed backoff, an outage of
//! the worker's database exhausts no record, and every record is finally accepted.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use super::admin_workloads::alter_config;
use super::client::{Client, Topic};
use super::init_logging;
use super::plan::choose;
use super::scenario::{Scenario, voter_config};
use super::seeds::seeds;
use super::share_requests::{self as requests, ACCEPT, Member, RELEASE, retry};
use crate::simulation::Simulation;
use milena_wire::model::{SHARE_GROUP_STATE, Timestamp};
use milena_wire::record::BatchBuilder;

const GROUP_RESOURCE: i8 = 32;
/// With five deliveries, a record waits for 75 s in total.
const BACKOFF_MS: i64 = 5_000;
const OUTAGE_MS: i64 = 60_000;
const BATCHES: u64 = 60;

struct Queue<'a> {
    simulation: &'a Simulation,
    topic: Topic,
    /// The time before which each value must not be delivered.
    due: RefCell<BTreeMap<u64, Timestamp>>,
    /// The values that were written, and that the worker has not accepted.
    open: RefCell<BTreeSet<u64>>,
    is_written: Cell<bool>,
}

impl Queue<'_> {
    /// Writes batches whose records have different times.
    async fn produce(&self) {
        let client = Client::new(self.simulation, "producer", 3);
        for number in 0..BATCHES {
            let mut batch = BatchBuilder::new();
            let values = number * 10..number * 10 + 1 + self.simulation.below(6);
            for value in values.clone() {
                let delay_ms = choose(self.simulation, &[0, 0, 700, 15_000, 50_000, 130_000]);
                let due = Timestamp(self.simulation.now().0 + delay_ms);
                batch.append(due, None, Some(&value.to_be_bytes()), &[]);
                self.due.borrow_mut().insert(value, due);
            }
            self.open.borrow_mut().extend(values);
            let batch = batch.build().unwrap();
            retry("produce", async || {
                let result = client.produce_batch(self.topic, 0, batch.clone()).await;
                matches!(result, Ok((0, _))).then_some(())
            })
            .await;
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        }
        self.is_written.set(true);
    }

    /// Releases all records during an outage, and accepts them otherwise.
    async fn work(&self, mut member: Member) {
        let started = self.simulation.now().0;
        let outage = started + 20_000..started + 20_000 + OUTAGE_MS;
        // By offset, because a producer's retry can repeat a value.
        let mut backoffs: BTreeMap<i64, (u32, Timestamp)> = BTreeMap::new();
        while !self.is_written.get() || !self.open.borrow().is_empty() {
            let acquired = member.acquire(0).await;
            let now = self.simulation.now();
            assert!(
                now.0 < started + 1_500_000,
                "never accepted: {:?}",
                self.open
            );
            for (offset, value) in &acquired {
                assert!(now >= self.due.borrow()[value], "{value} is early");
                let backoff = backoffs.get(offset).map(|(_, end)| *end);
                assert!(
                    Some(now) >= backoff,
                    "{value} is delivered at {now:?}, before {backoff:?}"
                );
            }
            let kind = if outage.contains(&now.0) {
                RELEASE
            } else {
                ACCEPT
            };
            let is_confirmed =
                !acquired.is_empty() && member.acknowledge(0, acquired.keys().copied(), kind).await;
            for (offset, value) in &acquired {
                if kind == ACCEPT {
                    self.open.borrow_mut().remove(value);
                } else if is_confirmed {
                    let (releases, end) = backoffs.entry(*offset).or_default();
                    *end = Timestamp(now.0 + (BACKOFF_MS << *releases));
                    *releases += 1;
                }
            }
        }
        assert!(!backoffs.is_empty(), "no record was released");
    }

    async fn kill_leaders(&self, scenario: &mut Scenario) {
        for _ in 0..4 {
            scenario.pass_seconds(5 + self.simulation.below(30)).await;
            let name = choose(
                self.simulation,
                &[self.topic.name, self.topic.name, SHARE_GROUP_STATE],
            );
            let leader = scenario.broker(1).image().topic(name).unwrap().partitions[0]
                .leader
                .0;
            scenario.node(leader).kill().await;
            scenario.pass_seconds(self.simulation.below(20)).await;
            scenario.restart(leader, voter_config(leader)).await;
            scenario.wait_for_full_isr(name).await;
        }
    }
}

#[test]
fn delayed_records_arrive_finally_and_never_early() {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            init_logging(&simulation);
            let mut scenario = Scenario::new(&simulation, "broker");
            scenario.start(voter_config).await;
            let name = "jobs";
            let settings = [("milena.share.scheduled", "true")];
            scenario
                .broker(1)
                .create_topic(name, 1, &settings)
                .await
                .unwrap();
            let admin = Client::new(&simulation, "admin", 3);
            let backoff = ("milena.share.retry.backoff.ms", BACKOFF_MS as u64);
            assert_eq!(
                alter_config(&admin, (GROUP_RESOURCE, requests::GROUP), backoff).await,
                Ok(0)
            );
            retry("find the coordinator", async || {
                (admin.find_coordinator(requests::GROUP).await == Ok(0)).then_some(())
            })
            .await;
            let id = scenario.broker(1).image().topic(name).unwrap().id;
            let queue = Queue {
                simulation: &simulation,
                topic: Topic { name, id },
                due: RefCell::default(),
                open: RefCell::default(),
                is_written: Cell::new(false),
            };
            let client = Client::new(&simulation, "worker", 3);
            let mut member = Member::join(client, "member".to_owned(), queue.topic, 1).await;
            // The group starts at the end of the empty topic.
            assert!(member.acquire(0).await.is_empty());
            tokio::join!(
                queue.produce(),
                queue.work(member),
                queue.kill_leaders(&mut scenario)
            );
        });
    }
}
