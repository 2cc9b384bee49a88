//! The streams group workload of a trial: the threads of a Kafka Streams application send heartbeats,
//! leave and crash.
//!
//! Invariants: a task is never active on two members, or present twice in one process, and the group
//! assigns every task once the faults have ended.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::client::Client;
use super::plan::{Plan, Workload};
use super::seeds::try_seeds;
use super::trial::{DrawPlan, PARTITIONS, Trial};
use milena_wire::message;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TopicInfo, Topology,
};
use milena_wire::protocol::messages::{
    IncrementalAlterConfigsRequest, StreamsGroupHeartbeatRequest,
};

const GROUP: &str = "application";
/// The number of members. Each process has two.
pub(super) const THREADS: usize = 4;
/// How long a member is entitled to its tasks after it sent a successful heartbeat. It is shorter
/// than the session timeout by more than the time for which a deposed coordinator still responds.
const LEASE: Duration = Duration::from_secs(25);
/// The time in which a member must revoke tasks. As in Kafka, it starts when the coordinator decides
/// on the revocation, even if the member does not receive that response.
const REBALANCE_TIMEOUT_MS: u16 = 60_000;
/// The config resource type of a group.
const GROUP_RESOURCE: i8 = 32;

/// A subtopology id and a partition.
type Task = (String, i32);

/// The tasks that a member runs.
#[derive(Debug, Clone, Default)]
struct Owned {
    active: BTreeSet<Task>,
    standby: BTreeSet<Task>,
}

impl Owned {
    fn includes(&self, other: &Owned) -> bool {
        self.active.is_superset(&other.active) && self.standby.is_superset(&other.standby)
    }
}

/// What the members of a trial own, and the members themselves once they have stopped.
#[derive(Default)]
pub(super) struct StreamsMembers {
    /// By thread number, with the end of the lease.
    claims: RefCell<BTreeMap<usize, (Owned, Instant)>>,
    stopped: RefCell<Vec<Member>>,
}

impl StreamsMembers {
    /// Records the tasks of a thread, and checks them against those of the other threads.
    fn claim(&self, thread: usize, owned: &Owned, until: Instant) {
        let mut claims = self.claims.borrow_mut();
        claims.insert(thread, (owned.clone(), until));
        claims.retain(|_, (_, until)| *until > Instant::now());
        let mut active = BTreeSet::new();
        let mut copies = BTreeSet::new();
        for (thread, (owned, _)) in claims.iter() {
            let mut all = owned.active.iter().chain(&owned.standby);
            let is_exclusive = owned.active.iter().all(|task| active.insert(task))
                && all.all(|task| copies.insert((thread / 2, task)));
            assert!(is_exclusive, "a task has conflicting owners: {claims:?}");
        }
    }

    /// Resumes the heartbeats until every task has an active member, and every stateful task a
    /// standby.
    pub(super) async fn verify(&self, trial: &Trial) {
        let mut members = self.stopped.take();
        let tasks = usize::try_from(PARTITIONS).unwrap();
        for _ in 0..150 {
            configure_standbys(&members[0].client).await;
            for member in &mut members {
                member.heartbeat(trial).await;
            }
            let active: usize = members.iter().map(|it| it.owned.active.len()).sum();
            let standby: usize = members.iter().map(|it| it.owned.standby.len()).sum();
            let is_settled =
                |it: &Member| it.epoch == members[0].epoch && !it.owned.active.is_empty();
            if (active, standby) == (2 * tasks, tasks) && members.iter().all(is_settled) {
                return;
            }
            trial.simulation.pass(Duration::from_secs(2)).await;
        }
        panic!(
            "the streams group does not converge: {:?}",
            self.claims.borrow()
        );
    }
}

struct Member {
    client: Client,
    thread: usize,
    /// Increases with each restart, which changes the member id.
    incarnation: u32,
    epoch: i32,
    owned: Owned,
    /// When the last successful heartbeat was sent.
    last_success: Instant,
}

/// Runs one stream thread until the trial ends.
pub(super) async fn run_stream_thread(trial: &Trial, thread: usize) {
    let mut member = Member {
        client: trial.client(&format!("streams-{thread}")),
        thread,
        incarnation: 0,
        epoch: 0,
        owned: Owned::default(),
        last_success: Instant::now(),
    };
    configure_standbys(&member.client).await;
    while trial.is_running() && member.client.find_coordinator(GROUP).await != Ok(0) {
        trial.sleep_random(1000).await;
    }
    while trial.is_running() {
        match trial.simulation.below(60) {
            0 => member.restart(trial, true).await,
            1 => member.restart(trial, false).await,
            // Stall, sometimes for longer than the session timeout.
            2 => trial.sleep_random_while_running(70_000).await,
            _ => {}
        }
        member.heartbeat(trial).await;
        trial.sleep_random(4000).await;
    }
    trial.streams.stopped.borrow_mut().push(member);
}

/// Asks for one standby per task. The request may fail; it is repeated after the faults.
async fn configure_standbys(client: &Client) {
    let resource = message!(AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: GROUP.into(),
        configs: vec![message!(AlterableConfig {
            name: "streams.num.standby.replicas".into(),
            value: Some("1".into()),
        })],
    });
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![resource]
    });
    let _ = client.send(request).await;
}

/// A stateless and a stateful subtopology. The coordinator must create the changelog topic.
fn topology() -> Topology {
    let subtopology = |id: &str, source: &str| {
        message!(Subtopology {
            subtopology_id: id.into(),
            source_topics: vec![source.into()]
        })
    };
    let mut stateful = subtopology("1", "latest");
    stateful.state_changelog_topics = vec![message!(TopicInfo {
        name: "changelog".into()
    })];
    message!(Topology {
        subtopologies: vec![subtopology("0", "kept"), stateful]
    })
}

impl Member {
    fn request(&self) -> StreamsGroupHeartbeatRequest {
        let joins = self.epoch == 0;
        let ids = |tasks: &BTreeSet<Task>| {
            let ids = tasks.iter().map(|(id, partition)| {
                message!(TaskIds {
                    subtopology_id: id.as_str().into(),
                    partitions: vec![*partition]
                })
            });
            Some(ids.collect())
        };
        message!(StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: format!("thread-{}-{}", self.thread, self.incarnation).into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins {
                REBALANCE_TIMEOUT_MS.into()
            } else {
                -1
            },
            topology: joins.then(topology),
            process_id: joins.then(|| format!("process-{}", self.thread / 2).into()),
            active_tasks: ids(&self.owned.active),
            standby_tasks: ids(&self.owned.standby),
            warmup_tasks: Some(Vec::new()),
        })
    }

    fn give_up_tasks(&mut self, trial: &Trial) {
        self.epoch = 0;
        self.owned = Owned::default();
        trial.streams.claims.borrow_mut().remove(&self.thread);
    }

    async fn restart(&mut self, trial: &Trial, leaves: bool) {
        self.give_up_tasks(trial);
        if leaves {
            self.epoch = -1;
            // Any outcome is acceptable.
            let _ = self.client.streams_heartbeat(self.request()).await;
            self.epoch = 0;
        }
        self.incarnation += 1;
    }

    async fn heartbeat(&mut self, trial: &Trial) {
        let sent = Instant::now();
        let Ok(response) = self.client.streams_heartbeat(self.request()).await else {
            return;
        };
        match response.error_code {
            0 => {}
            // UNKNOWN_MEMBER_ID or FENCED_MEMBER_EPOCH.
            25 | 110 => return self.give_up_tasks(trial),
            // The coordinator is moving or loading.
            14..=16 => return,
            error => panic!("error {error}: {:?}", response.error_message),
        }
        self.epoch = response.member_epoch;
        let mut lease_end = sent + LEASE;
        if let (Some(active), Some(standby)) = (response.active_tasks, response.standby_tasks) {
            let [active, standby] = [active, standby].map(|list| {
                let tasks = list.iter().flat_map(|ids| {
                    ids.partitions
                        .iter()
                        .map(move |it| (ids.subtopology_id.to_string(), *it))
                });
                tasks.collect::<BTreeSet<Task>>()
            });
            let assigned = Owned { active, standby };
            if !assigned.includes(&self.owned) {
                // Any heartbeat since the last successful one may have started the revocation.
                let timeout = Duration::from_millis(REBALANCE_TIMEOUT_MS.into());
                lease_end = lease_end.min(self.last_success + timeout);
            }
            self.owned = assigned;
        }
        self.last_success = sent;
        trial.streams.claim(self.thread, &self.owned, lease_end);
    }
}

#[test]
fn a_streams_group_keeps_its_tasks_exclusive_and_converges_under_faults() {
    let plan: DrawPlan =
        |simulation| Plan::for_cluster(simulation).with_only(Workload::StreamsGroup);
    try_seeds(plan, 2, 2);
}
