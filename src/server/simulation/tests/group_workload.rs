//! The consumer group workload of a trial: members read the topic `kept` and commit their offsets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::client::{Client, Membership, read};
use super::health_rule::Wait;
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;

const GROUP: &str = "readers";

/// For each partition, the last acknowledged offset commit and the later commits whose outcome is
/// unknown.
#[derive(Debug, Default)]
pub(super) struct Commits(RefCell<BTreeMap<i32, (i64, Vec<i64>)>>);

impl Commits {
    /// Asserts that `found` is the last acknowledged commit or a later one of unknown outcome.
    fn check(&self, partition: i32, found: i64) {
        let commits = self.0.borrow();
        let (last, unknown) = commits.get(&partition).cloned().unwrap_or((-1, Vec::new()));
        assert!(
            found == last || unknown.contains(&found),
            "partition {partition} is committed at {found}, not at {last} or one of {unknown:?}"
        );
    }

    fn record(&self, partition: i32, offset: i64, known: bool) {
        let mut commits = self.0.borrow_mut();
        let (last, unknown) = commits.entry(partition).or_insert((-1, Vec::new()));
        if known {
            (*last, *unknown) = (offset, Vec::new());
        } else {
            unknown.push(offset);
        }
    }

    /// Checks the committed offsets at the end of a trial.
    pub(super) async fn verify(&self, trial: &Trial) {
        let client = trial.client("judge");
        for partition in 0..PARTITIONS {
            let fetch = || client.committed(GROUP, trial.topics.kept, partition);
            let mut committed = fetch().await;
            // Even in a healthy cluster, the coordinator may be moving to the preferred replica.
            for _ in 0..10 {
                if committed.is_ok() {
                    break;
                }
                trial.simulation.pass(Duration::from_millis(200)).await;
                committed = fetch().await;
            }
            self.check(partition, committed.expect("fetch the committed offset"));
        }
    }
}

/// A group member and its position in each assigned partition.
struct Member {
    client: Client,
    membership: Membership,
    positions: BTreeMap<i32, i64>,
    /// Set while no coordinator has processed a heartbeat.
    wait: Option<Rc<Wait>>,
}

/// Consumes and commits the assigned partitions, and rejoins the group after being fenced.
pub(super) async fn consume_in_group(trial: &Trial, name: &str) {
    let mut member = Member {
        client: trial.client(name),
        membership: Membership {
            id: name.to_owned(),
            epoch: 0,
        },
        positions: BTreeMap::new(),
        wait: None,
    };
    while member.client.find_coordinator(GROUP).await != Ok(0) {
        trial.sleep_random(1000).await;
    }
    while trial.is_running() {
        match trial.simulation.below(300) {
            0 => member.leave(trial).await,
            // Stall long enough for the session to expire and the partitions to be reassigned.
            1 => {
                member.wait = None;
                trial.sleep_random_while_running(120_000).await;
            }
            2..10 if trial.cluster.is_healthy() => member.check_commits(trial).await,
            _ => {}
        }
        member.heartbeat(trial).await;
        for partition in member.positions.keys().copied().collect::<Vec<_>>() {
            member.fetch_and_commit(trial, partition).await;
        }
        trial.sleep_random(4000).await;
    }
}

impl Member {
    async fn check_commits(&self, trial: &Trial) {
        for partition in self.positions.keys() {
            let before = trial
                .commits
                .0
                .borrow()
                .get(partition)
                .map(|(last, _)| *last);
            let response = self
                .client
                .committed(GROUP, trial.topics.kept, *partition)
                .await;
            // Another member may have taken over the partition and committed a later offset.
            if let (Ok(found), true) = (response, trial.cluster.is_healthy()) {
                assert!(
                    Some(found) >= before,
                    "partition {partition} is committed at {found}, after {before:?}"
                );
            }
        }
    }

    /// Leaves the group. The member rejoins with its next heartbeat.
    async fn leave(&mut self, trial: &Trial) {
        self.membership.epoch = -1;
        let topic = trial.topics.kept;
        let left = self.client.heartbeat(GROUP, &self.membership, topic, None);
        // Any outcome is acceptable.
        let _ = left.await;
        (self.membership.epoch, self.positions) = (0, BTreeMap::new());
    }

    async fn heartbeat(&mut self, trial: &Trial) {
        self.wait.get_or_insert_with(|| Wait::begin("a heartbeat"));
        let owned: Vec<i32> = self.positions.keys().copied().collect();
        let topic = trial.topics.kept;
        let response = self
            .client
            .heartbeat(GROUP, &self.membership, topic, Some(&owned))
            .await;
        let Ok(response) = response else { return };
        match response.error_code {
            0 => self.wait = None,
            // UNKNOWN_MEMBER_ID or FENCED_MEMBER_EPOCH.
            25 | 110 => {
                self.wait = None;
                (self.membership.epoch, self.positions) = (0, BTreeMap::new());
                return;
            }
            error => {
                // The coordinator is moving or loading.
                assert!([14, 15, 16].contains(&error), "error {error}");
                return;
            }
        }
        self.membership.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else {
            return;
        };
        let assigned: Vec<i32> = assignment
            .topic_partitions
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .collect();
        self.positions
            .retain(|partition, _| assigned.contains(partition));
        for partition in assigned {
            if !self.positions.contains_key(&partition) {
                let committed = self.client.committed(GROUP, topic, partition).await;
                // If the fetch failed, it is retried with the next assignment.
                if let Ok(committed) = committed {
                    // As in Kafka, an isolated coordinator rejects commits but returns stale
                    // offsets.
                    if trial.is_single_broker() || trial.cluster.is_healthy() {
                        trial.commits.check(partition, committed);
                    }
                    self.positions.insert(partition, committed.max(0));
                }
            }
        }
    }

    async fn fetch_and_commit(&mut self, trial: &Trial, partition: i32) {
        let topic = trial.topics.kept;
        let next = self.positions[&partition];
        let fetched = self.client.fetch(topic, partition, next, Duration::ZERO);
        let Ok(fetched) = fetched.await else { return };
        let (_, next_offset) = read(fetched.records.as_ref(), next);
        if next_offset == next {
            return;
        }
        let committed = self
            .client
            .commit(GROUP, &self.membership, (topic, partition), next_offset)
            .await;
        match committed {
            Ok(0) => {
                trial.commits.record(partition, next_offset, true);
                self.positions.insert(partition, next_offset);
            }
            // The coordinator may have changed while the commit was being written.
            Ok(7 | 14..=16 | 56) | Err(CallError::OutcomeUnknown(_)) => {
                trial.commits.record(partition, next_offset, false)
            }
            Ok(_) | Err(_) => {}
        }
    }
}
