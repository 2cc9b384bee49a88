//! One trial: a broker or a cluster serves the workloads of a random plan under faults, and the
//! clients' history is checked.
//!
//! Everything follows from the seed. Invariant: no acknowledged record is lost.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};

use super::admin_workloads::{change_voters, move_replicas, throttle_moves, throttle_replication};
use super::client::{Client, Topic, Written, read};
use super::config_appends::{AppendHistory, append_through};
use super::delete_records::{ExpectedTrimmed, trim};
use super::group_workload::{Commits, consume_in_group};
use super::health_rule::{HealthCheck, Wait};
use super::history::{Action, Offsets, Operation, Outcome, Part, Process, violations};
use super::machines::{ClusterState, Machines};
use super::overload::BURST_TOPIC;
use super::plan::{Layout, Plan, Workload, choose, host};
use super::producers::{produce, produce_at_risk, produce_keys};
use super::reach::ReachReport;
use super::rebalancing::rebalance;
use super::registry::{SchemaHistory, use_registry};
use super::share_workload::{QueueHistory, configure_share_group, work_in_share_group};
use super::streams_workload::{StreamsMembers, THREADS, run_stream_thread};
use super::tiering::{check_snapshots, enable_tiering, reread};
use super::topic_churn::churn_topic;
use super::transactions::TransactionWorkload;
use crate::broker::BrokerHandle;
use crate::simulation::{EPOCH, Simulation};
use milena_wire::model::Timestamp;

/// Draws the plan of a trial from its seed.
pub(super) type DrawPlan = fn(&Simulation) -> Plan;

/// The only topic that allows unclean elections, and so may lose committed records.
pub(super) const UNCLEAN_TOPIC: &str = "risky";
pub(super) const PARTITIONS: i32 = 3;
/// The retention time of the topic `passing`.
const RETENTION: Duration = Duration::from_secs(60);
/// How long a broker that has just started may take to apply retention.
const RETENTION_DELAY: Duration = Duration::from_secs(45);
/// A trial that takes this much longer than its faults is stuck.
const OVERTIME_MAX: Duration = Duration::from_secs(20 * 60);

/// The topics of a trial.
#[derive(Clone, Copy)]
pub(super) struct Topics {
    /// Retains all records.
    pub(super) kept: Topic,
    /// Compacted.
    pub(super) latest: Topic,
    /// Has a short retention time.
    pub(super) passing: Topic,
    /// Is trimmed with DeleteRecords.
    pub(super) trimmed: Topic,
    /// Allows unclean leader elections.
    pub(super) risky: Topic,
}

/// The state shared by all clients of a trial.
pub(super) struct Trial {
    pub(super) simulation: Simulation,
    pub(super) topics: Topics,
    pub(super) plan: Plan,
    is_stopping: Cell<bool>,
    history: RefCell<Vec<Operation>>,
    processes: Cell<Process>,
    values: Cell<u64>,
    /// The key, value and outcome of each write to `latest`.
    pub(super) keyed: RefCell<Vec<(u64, u64, Outcome)>>,
    /// The time and value of each acknowledged write to `passing`.
    pub(super) passed: RefCell<Vec<(Timestamp, u64)>>,
    pub(super) commits: Commits,
    pub(super) streams: StreamsMembers,
    pub(super) queue: QueueHistory,
    pub(super) trimmed: ExpectedTrimmed,
    pub(super) list: AppendHistory,
    pub(super) schemas: SchemaHistory,
    pub(super) cluster: Rc<ClusterState>,
}

/// The result of a trial.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TrialResult {
    /// The final contents of each machine's disk.
    pub(super) files: Vec<std::collections::BTreeMap<std::path::PathBuf, Vec<u8>>>,
    /// The fingerprint of all network traffic.
    pub(super) network: u64,
    pub(super) operations: usize,
    pub(super) reach: ReachReport,
}

impl Trial {
    pub(super) fn is_running(&self) -> bool {
        !self.is_stopping.get()
    }

    pub(super) fn is_single_broker(&self) -> bool {
        self.plan.layout == Layout::Single
    }

    /// A replication factor for a new topic or a reassignment: mostly three.
    pub(super) fn draw_replication_factor(&self) -> i16 {
        let least = if self.plan.replaces_disks() { 2 } else { 1 };
        let drawn = choose(&self.simulation, &[least, 2, 2, 3, 3, 3]);
        drawn.min(self.plan.brokers() as i16)
    }

    /// Creates a client whose host name and client id are `name`.
    pub(super) fn client(&self, name: &str) -> Client {
        Client::new(&self.simulation, name, self.plan.brokers())
    }

    pub(super) fn new_process(&self) -> Process {
        self.processes.replace(self.processes.get() + 1)
    }

    /// Returns `count` values that are unique within the trial.
    pub(super) fn new_values(&self, count: u64) -> Vec<u64> {
        let first = self.values.replace(self.values.get() + count);
        (first..first + count).collect()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.simulation.now()
    }

    /// Sleeps for a random time below `millis` milliseconds.
    pub(super) async fn sleep_random(&self, millis: u64) {
        let pause = self.simulation.below(millis);
        self.simulation.pass(Duration::from_millis(pause)).await;
    }

    /// Sleeps for a random time below `millis` milliseconds, but wakes when the trial ends.
    pub(super) async fn sleep_random_while_running(&self, millis: u64) {
        for _ in 0..self.simulation.below(millis) / 1000 {
            if !self.is_running() {
                return;
            }
            self.simulation.pass(Duration::from_secs(1)).await;
        }
    }

    pub(super) fn record(&self, process: Process, outcome: Outcome, action: Action) {
        self.history.borrow_mut().push(Operation {
            process,
            outcome,
            action,
        });
    }
}

async fn create_topics(broker: &BrokerHandle) -> Topics {
    let retention = RETENTION.as_millis().to_string();
    let retention = [
        ("retention.ms", retention.as_str()),
        ("segment.ms", "20000"),
    ];
    let risky = [
        ("unclean.leader.election.enable", "true"),
        ("min.insync.replicas", "1"),
    ];
    let kept = [
        ("retention.ms", "-1"),
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    let settings: [(_, &[(&str, &str)]); 5] = [
        ("kept", &kept),
        ("latest", &[("cleanup.policy", "compact")]),
        ("passing", &retention),
        ("trimmed", &[("retention.ms", "-1")]),
        (UNCLEAN_TOPIC, &risky),
    ];
    for (name, settings) in settings {
        broker
            .create_topic(name, PARTITIONS, settings)
            .await
            .unwrap();
    }
    let image = broker.image();
    let topic = |name: &'static str| Topic {
        name,
        id: image.topic(name).unwrap().id,
    };
    Topics {
        kept: topic("kept"),
        latest: topic("latest"),
        passing: topic("passing"),
        trimmed: topic("trimmed"),
        risky: topic(UNCLEAN_TOPIC),
    }
}

/// How a consumer of `kept` reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadMode {
    /// Follows the end of the log until the trial ends.
    Tail,
    /// Reads to the end of the log during faults.
    CatchUp,
    /// Reads to the end of the log after the last fault.
    Final,
}

/// Reads one partition of `kept` from offset 0.
pub(super) async fn consume(trial: &Trial, name: &str, partition: i32, mode: ReadMode) {
    let to_the_end = mode != ReadMode::Tail;
    let client = trial.client(name);
    let process = trial.new_process();
    let key = u32::try_from(partition).unwrap();
    let mut next = 0;
    let mut observers = std::collections::BTreeMap::new();
    let mut waiting = None;
    while to_the_end || trial.is_running() {
        waiting.get_or_insert_with(|| Wait::begin("a read"));
        let wait = Duration::from_secs(if to_the_end { 0 } else { 10 });
        let kept = trial.topics.kept;
        let fetched = async {
            let leader_epoch = client.leader_epoch((kept.name, partition)).await.ok()?;
            let fetched = client.fetch(kept, partition, next, wait).await.ok()?;
            (fetched.error_code == 0).then_some((leader_epoch, fetched))
        };
        let Some((leader_epoch, fetched)) = fetched.await else {
            trial.sleep_random(1000).await;
            continue;
        };
        let offsets = Offsets {
            log_start: fetched.log_start_offset,
            last_stable: fetched.last_stable_offset,
            high_watermark: fetched.high_watermark,
            log_end: None,
        };
        let (records, next_offset) = read(fetched.records.as_ref(), next);
        // As in Kafka, a new leader serves older records while its high watermark is still stale.
        // Such a response is compared only with those of the same leader epoch.
        let observer = observers
            .entry(leader_epoch)
            .or_insert_with(|| trial.new_process());
        trial.record(*observer, Outcome::Ok, Action::Offsets(key, offsets));
        if mode != ReadMode::CatchUp || records.is_empty() {
            trial.record(process, Outcome::Ok, Action::Offsets(key, offsets));
        }
        if next_offset > next || next >= fetched.high_watermark {
            waiting = None;
        }
        next = next_offset;
        if !records.is_empty() {
            let reads = records
                .into_iter()
                .map(|(offset, (_, value))| (key, offset, value));
            let parts = vec![Part::Poll(reads.collect())];
            trial.record(process, Outcome::Ok, Action::Parts(parts, Vec::new()));
        } else if to_the_end && next >= fetched.high_watermark {
            return;
        }
    }
}

/// Returns all records of a partition, oldest first.
async fn all(trial: &Trial, topic: Topic, partition: i32) -> Vec<Written> {
    let client = trial.client("judge");
    let mut found = Vec::new();
    let mut next = 0;
    loop {
        let fetched = client.fetch_with_retries(topic, partition, next).await;
        if fetched.error_code == 1 {
            // OFFSET_OUT_OF_RANGE: the log starts later.
            next = fetched.log_start_offset.max(next + 1);
            continue;
        }
        let (records, next_offset) = read(fetched.records.as_ref(), next);
        found.extend(records.into_iter().map(|(_, written)| written));
        if next_offset == next && next >= fetched.high_watermark {
            return found;
        }
        next = next_offset;
    }
}

/// Checks that each key has its last acknowledged value, or a later one of unknown outcome.
async fn check_compaction(trial: &Trial) {
    let mut newest = std::collections::BTreeMap::new();
    for partition in 0..PARTITIONS {
        for (key, value) in all(trial, trial.topics.latest, partition).await {
            newest.insert(key.expect("a key"), value);
        }
    }
    check_snapshots(trial, &newest).await;
    let keyed = trial.keyed.borrow();
    let mut allowed = std::collections::BTreeMap::<u64, Vec<Option<u64>>>::new();
    for (key, value, outcome) in keyed.iter() {
        let values = allowed.entry(*key).or_insert_with(|| vec![None]);
        match outcome {
            Outcome::Ok => *values = vec![Some(*value)],
            Outcome::Unknown => values.push(Some(*value)),
            Outcome::Failed => {}
        }
    }
    for (key, values) in allowed {
        let found = newest.get(&key).copied();
        assert!(
            values.contains(&found),
            "key {key} has {found:?}, of {values:?}"
        );
    }
}

/// Checks that retention kept the recent records and deleted the old ones.
async fn check_retention(trial: &Trial) {
    let mut found = std::collections::BTreeSet::new();
    let young = RETENTION.as_millis() as i64;
    let expired_before = Timestamp(trial.now().0 - 3 * young);
    let oldest = trial.passed.borrow().first().map(|(at, _)| *at);
    if oldest.is_some_and(|at| at < expired_before) {
        trial.simulation.pass(RETENTION_DELAY).await;
    }
    for partition in 0..PARTITIONS {
        let records = all(trial, trial.topics.passing, partition).await;
        found.extend(records.into_iter().map(|(_, value)| value));
    }
    let now = trial.now();
    let passed = trial.passed.borrow();
    let right_since = trial.cluster.clocks_right_since.get();
    let is_young = |at: Timestamp| now.0 - at.0 < young && at >= right_since;
    for (at, value) in passed.iter().filter(|(at, _)| is_young(*at)) {
        assert!(found.contains(value), "{value} of {at:?} is gone");
    }
    let old = passed.iter().filter(|(at, _)| *at < expired_before);
    assert_eq!(old.filter(|(_, value)| found.contains(value)).count(), 0);
}

/// Runs a trial. With `RUST_LOG` set, it prints the plan, the faults and the logs of the nodes.
pub(super) fn run(seed: u64, draw_plan: DrawPlan, minutes: u64) -> TrialResult {
    Simulation::run(seed, async |simulation| {
        super::init_logging(&simulation);
        let plan = draw_plan(&simulation);
        log::info!("{plan:?}");
        let duration = Duration::from_secs(60 * minutes);
        let watched = HealthCheck::new(&simulation, 1 + seed as usize % plan.brokers());
        spawn_local(async move {
            let request = watched.find_unreported_stall().await;
            panic!("health passes although a client is stuck: {request}");
        });
        let trial = Box::pin(run_plan(simulation, plan, duration));
        tokio::time::timeout(duration + OVERTIME_MAX, trial)
            .await
            .expect("the trial is stuck")
    })
}

async fn run_plan(simulation: Simulation, plan: Plan, duration: Duration) -> TrialResult {
    let mut machines = Machines::start(&simulation, &plan).await;
    let topics = create_topics(machines.first()).await;
    throttle_moves(&simulation, 1000 << simulation.below(10)).await;
    throttle_replication(&simulation, 50_000 << simulation.below(6)).await;
    let trial = Rc::new(Trial {
        simulation: simulation.clone(),
        topics,
        plan,
        is_stopping: Cell::new(false),
        history: RefCell::default(),
        processes: Cell::new(0),
        values: Cell::new(1),
        keyed: RefCell::default(),
        passed: RefCell::default(),
        commits: Commits::default(),
        streams: StreamsMembers::default(),
        queue: QueueHistory::default(),
        trimmed: ExpectedTrimmed::default(),
        list: AppendHistory::default(),
        schemas: SchemaHistory::default(),
        cluster: Rc::clone(&machines.state),
    });
    let mut transactions = None;
    if trial.plan.has(Workload::Transactions) {
        transactions =
            Some(TransactionWorkload::begin(&simulation, machines.first(), &[true; 2], 5000).await);
    }
    if trial.plan.has(Workload::Bursts) {
        let created = machines.first().create_topic(BURST_TOPIC, 1, &[]);
        created.await.unwrap();
    }
    if trial.plan.is_tiered() {
        enable_tiering(machines.first()).await;
    }
    if trial.plan.has(Workload::ShareGroup) {
        configure_share_group(&trial).await;
    }
    // A broker that is behind would deny the new topics, which no broker may do later.
    machines.wait_for_metadata().await;
    let workloads = start_workloads(&trial);
    machines.run_faults(duration).await;
    trial.is_stopping.set(true);
    for workload in workloads {
        workload.await.unwrap();
    }
    if trial.plan.is_tiered() {
        machines.wait_for_tier().await;
    }
    if let Some(transactions) = transactions {
        transactions.end().await;
    }
    if !trial.is_single_broker() {
        machines.converge().await;
    }
    if trial.plan.slowness.is_slow() {
        assert_writable(&trial).await;
    }
    verify(&trial).await;
    HealthCheck::new(&simulation, 1).assert_recovery().await;
    machines.refresh().await;
    machines.stop().await;
    let operations = trial.history.borrow().len();
    TrialResult {
        files: machines.machines.iter().map(|it| it.node.files()).collect(),
        network: simulation.network().fingerprint(),
        operations,
        reach: machines.reach.report(),
    }
}

/// Checks that every partition acknowledges a write at the first attempt, or once its leader has
/// settled. The other checks would also pass without any acknowledged record.
async fn assert_writable(trial: &Trial) {
    let client = trial.client("judge");
    for partition in 0..PARTITIONS {
        let write = async || {
            let written = client.produce(
                trial.topics.risky,
                partition,
                &[(None, 0)],
                trial.now(),
                None,
            );
            written.await
        };
        let first = write().await;
        if !matches!(first, Ok((0, _))) {
            // A new leader is known to a slow broker only after a few round trips.
            trial.simulation.pass(Duration::from_secs(5)).await;
            let second = write().await;
            assert!(
                matches!(second, Ok((0, _))),
                "partition {partition} accepts no write: {first:?}, {second:?}"
            );
        }
    }
}

/// Compares the final contents of the cluster with the responses that the clients received.
async fn verify(trial: &Trial) {
    for partition in 0..PARTITIONS {
        consume(trial, "judge", partition, ReadMode::Final).await;
    }
    check_compaction(trial).await;
    if trial.plan.has(Workload::ConsumerGroup) {
        trial.commits.verify(trial).await;
    }
    if trial.plan.has(Workload::StreamsGroup) {
        trial.streams.verify(trial).await;
    }
    trial.trimmed.verify(trial).await;
    trial.list.verify(trial).await;
    if trial.plan.has(Workload::SchemaRegistry) {
        trial.schemas.verify(trial).await;
    }
    // Both mostly wait.
    let check_queue = async {
        if trial.plan.has(Workload::ShareGroup) {
            trial.queue.verify(trial).await;
        }
    };
    tokio::join!(biased; check_retention(trial), check_queue);
    let anomalies = violations(&trial.history.borrow());
    let first = &anomalies[..anomalies.len().min(20)];
    assert!(
        anomalies.is_empty(),
        "{} anomalies: {first:?}",
        anomalies.len()
    );
}

/// Runs one client of a trial as a task of its own.
fn spawn(trial: &Rc<Trial>, client: impl AsyncFnOnce(&Trial) + 'static) -> JoinHandle<()> {
    let trial = Rc::clone(trial);
    spawn_local(async move { client(&trial).await })
}

fn start_workloads(trial: &Rc<Trial>) -> Vec<JoinHandle<()>> {
    let instances = |workload, count| 0..if trial.plan.has(workload) { count } else { 0 };
    let mut tasks = Vec::new();
    for number in 0..4 {
        tasks.push(spawn(trial, async move |trial| {
            produce(trial, &format!("producer-{number}"), number % 2 == 0).await;
        }));
    }
    for partition in 0..PARTITIONS {
        tasks.push(spawn(trial, async move |trial| {
            consume(
                trial,
                &format!("consumer-{partition}"),
                partition,
                ReadMode::Tail,
            )
            .await;
        }));
    }
    for number in instances(Workload::CompactionAndRetention, 2) {
        tasks.push(spawn(trial, async move |trial| {
            produce_keys(trial, &format!("keys-{number}"), number as u64).await;
        }));
    }
    for number in instances(Workload::ConsumerGroup, 3) {
        tasks.push(spawn(trial, async move |trial| {
            consume_in_group(trial, &format!("member-{number}")).await;
        }));
    }
    for thread in instances(Workload::StreamsGroup, THREADS) {
        tasks.push(spawn(trial, async move |trial| {
            run_stream_thread(trial, thread).await;
        }));
    }
    for number in instances(Workload::ShareGroup, 4) {
        tasks.push(spawn(trial, async move |trial| {
            work_in_share_group(trial, &format!("worker-{number}")).await;
        }));
    }
    for number in instances(Workload::ConfigAppends, trial.plan.brokers()) {
        tasks.push(spawn(trial, async move |trial| {
            append_through(trial, &host(number + 1)).await;
        }));
    }
    for number in instances(Workload::TopicChurn, 2) {
        tasks.push(spawn(trial, async move |trial| {
            let names = [("churn-a", "restored-a"), ("churn-b", "restored-b")];
            churn_topic(trial, names[number]).await;
        }));
    }
    tasks.extend(trial.plan.is_tiered().then(|| spawn(trial, reread)));
    tasks.extend(instances(Workload::SchemaRegistry, 3).map(|_| spawn(trial, use_registry)));
    let once = |workload| instances(workload, 1);
    tasks.extend(once(Workload::DeleteRecords).map(|_| spawn(trial, trim)));
    tasks.extend(once(Workload::Reassignments).map(|_| spawn(trial, move_replicas)));
    tasks.extend(once(Workload::Rebalancing).map(|_| spawn(trial, rebalance)));
    tasks.extend(once(Workload::VoterChanges).map(|_| spawn(trial, change_voters)));
    tasks.extend(once(Workload::UncleanTopic).map(|_| spawn(trial, produce_at_risk)));
    tasks
}

#[test]
fn simulated_time_starts_at_the_epoch() {
    let now = Simulation::run(0, async |simulation| simulation.now());
    assert_eq!(now, EPOCH);
}
