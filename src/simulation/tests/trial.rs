//! Hours of a broker under many clients, while it is killed, loses its power and its network; and what
//! the clients saw, judged.
//!
//! Everything follows from the seed. Invariant: nothing acknowledged is lost. After a loss of power that
//! is promised where `log.flush.interval.messages=1`, so that only such trials lose power.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::administrators::{change_voters, move_replicas, throttle_moves, throttle_replication};
use super::client::{Client, Topic, Written, read};
use super::history::{Deed, Offsets, Operation, Outcome, Part, Process, broken_promises};
use super::lists::{List, append_through};
use super::machines::{Machines, Outlook};
use super::making::make_topics;
use super::members::{Commits, consume_in_group};
use super::producers::{produce, produce_at_risk, produce_keys};
use super::shape::Shape;
use super::transactions::Moves;
use super::trimmed::{Trimmed, trim};
use crate::broker::BrokerHandle;
use crate::model::Timestamp;
use crate::simulation::{EPOCH, Node, Simulation};

pub(super) const PARTITIONS: i32 = 3;
/// How long a log keeps what is in `passing`.
const RETENTION: Duration = Duration::from_secs(30 * 60);

/// The topics of a trial.
#[derive(Clone, Copy)]
pub(super) struct Topics {
    /// Everything stays.
    pub(super) kept: Topic,
    /// The newest record of each key stays.
    pub(super) latest: Topic,
    /// Old records go.
    pub(super) passing: Topic,
    /// Old records are deleted by hand.
    pub(super) trimmed: Topic,
    /// Who lacks records may lead it.
    pub(super) risky: Topic,
}

/// What all clients of a trial share.
pub(super) struct Trial {
    pub(super) simulation: Simulation,
    pub(super) topics: Topics,
    shape: Shape,
    ends: Cell<bool>,
    history: RefCell<Vec<Operation>>,
    processes: Cell<Process>,
    values: Cell<u64>,
    /// What was written to `latest`: the key, the value, and how that ended.
    pub(super) keyed: RefCell<Vec<(u64, u64, Outcome)>>,
    /// What was acknowledged in `passing`, and when.
    pub(super) passed: RefCell<Vec<(Timestamp, u64)>>,
    pub(super) commits: Commits,
    pub(super) trimmed: Trimmed,
    pub(super) list: List,
    pub(super) outlook: Rc<Outlook>,
}

/// What a trial came to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcomes {
    /// Every file of each machine, as the disk had it in the end.
    pub(super) files: Vec<std::collections::BTreeMap<std::path::PathBuf, Vec<u8>>>,
    /// Stands for all that went over the network.
    pub(super) network: u64,
    pub(super) operations: usize,
    pub(super) troubles: u64,
}

impl Trial {
    pub(super) fn goes_on(&self) -> bool {
        !self.ends.get()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.shape.machines == 1
    }

    /// A client that others call by this name.
    pub(super) fn client(&self, name: &str) -> Client {
        Client::new(&self.simulation, name, self.shape.machines)
    }

    pub(super) fn new_process(&self) -> Process {
        self.processes.replace(self.processes.get() + 1)
    }

    /// So many numbers that nobody else gets.
    pub(super) fn new_values(&self, count: u64) -> Vec<u64> {
        let first = self.values.replace(self.values.get() + count);
        (first..first + count).collect()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.simulation.now()
    }

    /// Lets up to so much time pass.
    pub(super) async fn breathe(&self, millis: u64) {
        let pause = self.simulation.below(millis);
        self.simulation.pass(Duration::from_millis(pause)).await;
    }

    /// The same, but not beyond the end of the trial.
    pub(super) async fn rest(&self, millis: u64) {
        for _ in 0..self.simulation.below(millis) / 1000 {
            if !self.goes_on() {
                return;
            }
            self.simulation.pass(Duration::from_secs(1)).await;
        }
    }

    pub(super) fn note(&self, process: Process, outcome: Outcome, deed: Deed) {
        self.history.borrow_mut().push(Operation {
            process,
            outcome,
            deed,
        });
    }
}

async fn create_topics(broker: &BrokerHandle) -> Topics {
    let retention = RETENTION.as_millis().to_string();
    let retention = [("retention.ms", retention.as_str())];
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
        ("risky", &risky),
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
        risky: topic("risky"),
    }
}

/// Reads one partition of `kept` from its begin on; as long as the trial goes on, or to its end.
async fn consume(trial: &Trial, name: &str, partition: i32, to_the_end: bool) {
    let (client, process) = (trial.client(name), trial.new_process());
    let key = u32::try_from(partition).unwrap();
    let mut next = 0;
    while to_the_end || trial.goes_on() {
        let wait = Duration::from_secs(if to_the_end { 0 } else { 10 });
        let fetched = client.fetch(trial.topics.kept, partition, next, wait).await;
        let Some(fetched) = fetched.ok().filter(|fetched| fetched.error_code == 0) else {
            trial.breathe(1000).await;
            continue;
        };
        let told = Offsets {
            log_start: fetched.log_start_offset,
            last_stable: fetched.last_stable_offset,
            high_watermark: fetched.high_watermark,
            log_end: None,
        };
        trial.note(process, Outcome::Ok, Deed::Offsets(key, told));
        let (records, behind) = read(fetched.records.as_ref(), next);
        next = behind;
        if !records.is_empty() {
            let reads = records.into_iter();
            let reads = reads.map(|(offset, (_, value))| (key, offset, value));
            let parts = vec![Part::Poll(reads.collect())];
            trial.note(process, Outcome::Ok, Deed::Parts(parts, Vec::new()));
        } else if to_the_end && next >= fetched.high_watermark {
            return;
        }
    }
}

/// All that is in a partition now, oldest first.
async fn all(trial: &Trial, topic: Topic, partition: i32) -> Vec<Written> {
    let client = trial.client("judge");
    let (mut found, mut next) = (Vec::new(), 0);
    loop {
        let fetched = client.fetch_in_the_end(topic, partition, next).await;
        if fetched.error_code == 1 {
            // Out of range: it begins later.
            next = fetched.log_start_offset.max(next + 1);
            continue;
        }
        let (records, behind) = read(fetched.records.as_ref(), next);
        found.extend(records.into_iter().map(|(_, written)| written));
        if behind == next && next >= fetched.high_watermark {
            return found;
        }
        next = behind;
    }
}

/// The newest value of each key is what was written last, or what may have been.
async fn judge_latest(trial: &Trial) {
    let mut newest = std::collections::BTreeMap::new();
    for partition in 0..PARTITIONS {
        for (key, value) in all(trial, trial.topics.latest, partition).await {
            newest.insert(key.expect("a key"), value);
        }
    }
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

/// What is younger than the retention is there.
async fn judge_passing(trial: &Trial) {
    let mut found = std::collections::BTreeSet::new();
    let now = trial.simulation.now();
    for partition in 0..PARTITIONS {
        let records = all(trial, trial.topics.passing, partition).await;
        found.extend(records.into_iter().map(|(_, value)| value));
    }
    let passed = trial.passed.borrow();
    let young = RETENTION.as_millis() as i64;
    let right_since = trial.outlook.clocks_right_since.get();
    let is_young = |at: Timestamp| now.0 - at.0 < young && at >= right_since;
    for (at, value) in passed.iter().filter(|(at, _)| is_young(*at)) {
        assert!(found.contains(value), "{value} of {at:?} is gone");
    }
    let old = passed.iter().filter(|(at, _)| now.0 - at.0 > 3 * young);
    assert_eq!(old.filter(|(_, value)| found.contains(value)).count(), 0);
}

/// Runs a trial. With `RUST_LOG` set, the broker's log tells what happened.
pub(super) fn run(seed: u64, machines: usize, minutes: u64) -> Outcomes {
    Simulation::run(seed, async |simulation| {
        super::log_if_asked(&simulation);
        let shape = Shape::draw(&simulation, machines);
        log::info!("{shape:?}");
        let mut machines = Machines::new(&simulation, shape);
        machines.start().await;
        let topics = create_topics(machines.first()).await;
        throttle_moves(&simulation, 1000 << simulation.below(10)).await;
        throttle_replication(&simulation, 50_000 << simulation.below(6)).await;
        let trial = Rc::new(Trial {
            simulation: simulation.clone(),
            topics,
            shape,
            ends: Cell::new(false),
            history: RefCell::default(),
            processes: Cell::new(0),
            values: Cell::new(1),
            keyed: RefCell::default(),
            passed: RefCell::default(),
            commits: Commits::default(),
            trimmed: Trimmed::default(),
            list: List::default(),
            outlook: Rc::clone(&machines.outlook),
        });
        let moves = match shape.machines {
            1 => None,
            _ => Some(Moves::begin(&simulation, machines.first(), &[true; 2], 30_000).await),
        };
        let clients = clients(&trial);
        let troubles = machines.disturb(minutes).await;
        trial.ends.set(true);
        for client in clients {
            client.await.unwrap();
        }
        if let Some(moves) = moves {
            moves.end().await;
            machines.settle().await;
        }
        for partition in 0..PARTITIONS {
            consume(&trial, "judge", partition, true).await;
        }
        judge_latest(&trial).await;
        judge_passing(&trial).await;
        trial.commits.judge(&trial).await;
        trial.trimmed.judge(&trial).await;
        trial.list.judge(&trial).await;
        machines.stop().await;
        let history = trial.history.borrow();
        let wrong = broken_promises(&history);
        let told = &wrong[..wrong.len().min(20)];
        assert!(wrong.is_empty(), "{} things: {told:?}", wrong.len());
        Outcomes {
            files: machines.nodes().map(Node::files).collect(),
            network: simulation.network().fingerprint(),
            operations: history.len(),
            troubles,
        }
    })
}

type ClientTask = std::pin::Pin<Box<dyn Future<Output = ()>>>;

fn clients(trial: &Rc<Trial>) -> Vec<JoinHandle<()>> {
    let mut tasks: Vec<ClientTask> = Vec::new();
    for number in 0..4 {
        let trial = Rc::clone(trial);
        tasks.push(Box::pin(async move {
            let name = format!("producer-{number}");
            produce(&trial, &name, number % 2 == 0).await;
        }));
    }
    for partition in 0..PARTITIONS {
        let trial = Rc::clone(trial);
        tasks.push(Box::pin(async move {
            let name = format!("consumer-{partition}");
            consume(&trial, &name, partition, false).await;
        }));
    }
    for number in 0..2 {
        let trial = Rc::clone(trial);
        tasks.push(Box::pin(async move {
            produce_keys(&trial, &format!("keys-{number}"), number).await;
        }));
    }
    for number in 0..3 {
        let trial = Rc::clone(trial);
        tasks.push(Box::pin(async move {
            consume_in_group(&trial, &format!("member-{number}")).await;
        }));
    }
    tasks.extend(administrators(trial));
    tasks.into_iter().map(tokio::task::spawn_local).collect()
}

fn administrators(trial: &Rc<Trial>) -> Vec<ClientTask> {
    let [first, second, third, fourth, fifth] = [0; 5].map(|_| Rc::clone(trial));
    let mut tasks: Vec<ClientTask> = vec![
        Box::pin(async move { trim(&first).await }),
        Box::pin(async move { make_topics(&second, "made").await }),
    ];
    for id in 1..=trial.shape.machines {
        let trial = Rc::clone(trial);
        tasks.push(Box::pin(async move {
            append_through(&trial, &format!("broker-{id}")).await;
        }));
    }
    if trial.shape.machines > 1 {
        tasks.push(Box::pin(async move { move_replicas(&third).await }));
        tasks.push(Box::pin(async move { change_voters(&fourth).await }));
        tasks.push(Box::pin(async move { produce_at_risk(&fifth).await }));
    }
    tasks
}

#[test]
fn time_begins_where_it_is_said_to() {
    let now = Simulation::run(0, async |simulation| simulation.now());
    assert_eq!(now, EPOCH);
}
