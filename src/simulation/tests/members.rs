//! Members of a group of a trial, which read `kept` and commit how far they are.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use super::client::{Client, Membership, read};
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;

const GROUP: &str = "readers";

/// For each partition the offset that was committed last, as was told, and those that may have been
/// since.
#[derive(Debug, Default)]
pub(super) struct Commits(RefCell<BTreeMap<i32, (i64, Vec<i64>)>>);

impl Commits {
    /// An offset that is committed now must be one of these.
    fn check(&self, partition: i32, found: i64) {
        let commits = self.0.borrow();
        let (last, maybe) = commits.get(&partition).cloned().unwrap_or((-1, Vec::new()));
        assert!(
            found == last || maybe.contains(&found),
            "partition {partition} is committed at {found}, not at {last} or one of {maybe:?}"
        );
    }

    fn note(&self, partition: i32, offset: i64, known: bool) {
        let mut commits = self.0.borrow_mut();
        let (last, maybe) = commits.entry(partition).or_insert((-1, Vec::new()));
        if known {
            (*last, *maybe) = (offset, Vec::new());
        } else {
            maybe.push(offset);
        }
    }

    /// At the end of a trial.
    pub(super) async fn judge(&self, trial: &Trial) {
        let client = trial.client("judge");
        for partition in 0..PARTITIONS {
            let committed = client.committed(GROUP, trial.topics.kept, partition).await;
            self.check(partition, committed.expect("the last broker answers"));
        }
    }
}

/// A member, and where it is in the partitions it has.
struct Member {
    client: Client,
    membership: Membership,
    held: BTreeMap<i32, i64>,
}

/// Reads and commits what the group assigns it; begins anew when it is told to.
pub(super) async fn consume_in_group(trial: &Trial, name: &str) {
    let mut member = Member {
        client: trial.client(name),
        membership: Membership {
            id: name.to_owned(),
            epoch: 0,
        },
        held: BTreeMap::new(),
    };
    while member.client.find_coordinator(GROUP).await != Ok(0) {
        trial.breathe(1000).await;
    }
    while trial.goes_on() {
        match trial.simulation.below(300) {
            0 => member.leave(trial).await,
            // So long that others may have its partitions.
            1 => trial.breathe(120_000).await,
            2..10 if trial.cluster.is_healthy() => member.check_commits(trial).await,
            _ => {}
        }
        member.heartbeat(trial).await;
        for partition in member.held.keys().copied().collect::<Vec<_>>() {
            member.read_on(trial, partition).await;
        }
        trial.breathe(4000).await;
    }
}

impl Member {
    async fn check_commits(&self, trial: &Trial) {
        for partition in self.held.keys() {
            let before = trial
                .commits
                .0
                .borrow()
                .get(partition)
                .map(|(last, _)| *last);
            let told = self
                .client
                .committed(GROUP, trial.topics.kept, *partition)
                .await;
            // Another member may have taken it over, and gone on.
            if let (Ok(found), true) = (told, trial.cluster.is_healthy()) {
                assert!(
                    Some(found) >= before,
                    "partition {partition} is committed at {found}, after {before:?}"
                );
            }
        }
    }

    /// Leaves the group; it joins again with its next sign of life.
    async fn leave(&mut self, trial: &Trial) {
        self.membership.epoch = -1;
        let topic = trial.topics.kept;
        let left = self.client.heartbeat(GROUP, &self.membership, topic, None);
        // Whatever becomes of it.
        let _ = left.await;
        (self.membership.epoch, self.held) = (0, BTreeMap::new());
    }

    async fn heartbeat(&mut self, trial: &Trial) {
        let held: Vec<i32> = self.held.keys().copied().collect();
        let topic = trial.topics.kept;
        let told = self
            .client
            .heartbeat(GROUP, &self.membership, topic, Some(&held))
            .await;
        let Ok(told) = told else { return };
        match told.error_code {
            0 => {}
            // Unknown member, fenced epoch.
            25 | 110 => {
                (self.membership.epoch, self.held) = (0, BTreeMap::new());
                return;
            }
            error => {
                // The coordinator moves, or loads.
                assert!([14, 15, 16].contains(&error), "error {error}");
                return;
            }
        }
        self.membership.epoch = told.member_epoch;
        let Some(assignment) = told.assignment else {
            return;
        };
        let assigned = assignment.topic_partitions.into_iter();
        let assigned: Vec<i32> = assigned.flat_map(|topic| topic.partitions).collect();
        self.held
            .retain(|partition, _| assigned.contains(partition));
        for partition in assigned {
            if !self.held.contains_key(&partition) {
                let committed = self.client.committed(GROUP, topic, partition).await;
                // What it does not know yet it asks for once more.
                if let Ok(committed) = committed {
                    // A coordinator that is cut off commits nothing, and tells what it knew last, as Kafka's does.
                    if trial.is_alone() || trial.cluster.is_healthy() {
                        trial.commits.check(partition, committed);
                    }
                    self.held.insert(partition, committed.max(0));
                }
            }
        }
    }

    async fn read_on(&mut self, trial: &Trial, partition: i32) {
        let (topic, next) = (trial.topics.kept, self.held[&partition]);
        let fetched = self.client.fetch(topic, partition, next, Duration::ZERO);
        let Ok(fetched) = fetched.await else { return };
        let (_, behind) = read(fetched.records.as_ref(), next);
        if behind == next {
            return;
        }
        let committed = self
            .client
            .commit(GROUP, &self.membership, (topic, partition), behind)
            .await;
        match committed {
            Ok(0) => {
                trial.commits.note(partition, behind, true);
                self.held.insert(partition, behind);
            }
            // The coordinator may have changed while it was written.
            Ok(7 | 14..=16 | 56) | Err(CallError::OutcomeUnknown(_)) => {
                trial.commits.note(partition, behind, false)
            }
            Ok(_) | Err(_) => {}
        }
    }
}
