//! Runs transactions over three partitions and a group offset while brokers are killed and
//! isolated. Committed transactions must be visible completely and exactly once, aborted ones not
//! at all.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};

use super::client::{Client, Topic};
use super::cluster::config_with;
use super::history::{Action, Offsets, Operation, Outcome, Part, Process, Value, violations};
use super::transactional_client::{ProducerIdentity, RetryingClient, committed};
use crate::broker::BrokerHandle;
use crate::simulation::{Node, Simulation};
use milena_wire::message;
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_wire::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, TxnOffsetCommitRequest,
};
use milena_wire::record::BatchBuilder;

pub(super) const TOPIC: &str = "moves";
const PARTITIONS: i32 = 3;
const OUT_OF_ORDER: i16 = 45;

/// The state shared by the transactional producers and their consumers.
pub(super) struct TransactionWorkload {
    simulation: Simulation,
    topic: Topic,
    /// The longest pause between two transactions of a producer.
    pause_ms_max: u64,
    clients: RefCell<Vec<JoinHandle<()>>>,
    is_stopping: Cell<bool>,
    values: Cell<Value>,
    processes: Cell<Process>,
    history: RefCell<Vec<Operation>>,
    /// For each producer, the offsets that may be its latest committed one.
    last: RefCell<BTreeMap<String, Vec<i64>>>,
}

impl TransactionWorkload {
    /// Creates the topic and starts the consumers and one producer per entry of `producers`: `true`
    /// for transaction version 2. Under version 1, a long-delayed EndTxn can end the next
    /// transaction (KIP-890).
    pub(super) async fn begin(
        simulation: &Simulation,
        broker: &BrokerHandle,
        producers: &[bool],
        pause_ms_max: u64,
    ) -> Rc<TransactionWorkload> {
        broker.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();
        let id = broker.image().topic(TOPIC).unwrap().id;
        let workload = Rc::new(TransactionWorkload {
            simulation: simulation.clone(),
            topic: Topic { name: TOPIC, id },
            pause_ms_max,
            clients: RefCell::default(),
            is_stopping: Cell::new(false),
            values: Cell::new(1),
            processes: Cell::new(0),
            history: RefCell::default(),
            last: RefCell::default(),
        });
        let producers = producers.iter().enumerate().map(|(number, uses_v2)| {
            let producer =
                Producer::start(Rc::clone(&workload), format!("mover-{number}"), *uses_v2);
            spawn_local(async { producer.await.run().await })
        });
        let readers = (0..PARTITIONS).map(|at| spawn_local(read(Rc::clone(&workload), at, false)));
        workload.clients.replace(producers.chain(readers).collect());
        workload
    }

    /// Stops the clients and checks their history. Returns the number of committed transactions.
    pub(super) async fn end(self: Rc<TransactionWorkload>) -> usize {
        self.is_stopping.set(true);
        for client in self.clients.take() {
            client.await.unwrap();
        }
        for partition in 0..PARTITIONS {
            read(Rc::clone(&self), partition, true).await;
        }
        check_offsets(&self).await;
        let history = self.history.borrow();
        let wrong = violations(&history);
        assert!(wrong.is_empty(), "{:?}", &wrong[..wrong.len().min(20)]);
        assert_eq!(partially_read(&history), Vec::<Vec<Value>>::new());
        self.committed()
    }

    /// Returns the number of transactions that were committed so far.
    pub(super) fn committed(&self) -> usize {
        let is_committed = |operation: &&Operation| {
            operation.outcome == Outcome::Ok
                && matches!(&operation.action, Action::Parts(parts, _) if matches!(parts[0], Part::Send { .. }))
        };
        self.history.borrow().iter().filter(is_committed).count()
    }

    fn new_process(&self) -> Process {
        self.processes.replace(self.processes.get() + 1)
    }

    fn record_offset(&self, producer: &str, outcome: Outcome, offset: i64) {
        let mut last = self.last.borrow_mut();
        let last = last.entry(producer.to_owned()).or_insert_with(|| vec![-1]);
        match outcome {
            Outcome::Ok => *last = vec![offset],
            Outcome::Unknown => last.push(offset),
            Outcome::Failed => {}
        }
    }

    fn record(&self, process: Process, outcome: Outcome, action: Action) {
        self.history.borrow_mut().push(Operation {
            process,
            outcome,
            action,
        });
    }
}

/// A transactional producer.
struct Producer {
    workload: Rc<TransactionWorkload>,
    client: RetryingClient,
    name: String,
    /// Transaction version 2: each transaction bumps the epoch, and leaders add the partitions.
    uses_v2: bool,
    identity: ProducerIdentity,
    sequences: [i32; PARTITIONS as usize],
}

impl Producer {
    async fn start(workload: Rc<TransactionWorkload>, name: String, uses_v2: bool) -> Producer {
        let mut producer = Producer {
            client: RetryingClient::new(&workload.simulation, &name),
            workload,
            name,
            uses_v2,
            identity: ProducerIdentity {
                id: ProducerId(-1),
                epoch: ProducerEpoch(-1),
            },
            sequences: [0; 3],
        };
        // FindCoordinator creates the internal topic of each coordinator type.
        for key_type in [0, 1] {
            let find = message!(FindCoordinatorRequest {
                key_type: key_type,
                coordinator_keys: vec![producer.name.as_str().into()],
            });
            let code = |response: &milena_wire::protocol::messages::FindCoordinatorResponse| {
                response.coordinators[0].error_code
            };
            producer.client.call(4, &find, code).await;
        }
        producer.init_producer_id().await;
        producer
    }

    /// Sends InitProducerId, which bumps the epoch and aborts any open transaction.
    async fn init_producer_id(&mut self) {
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(self.name.as_str().into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response = self
            .client
            .call(4, &request, |response| response.error_code)
            .await;
        assert_eq!(response.error_code, 0, "{}", self.name);
        self.set_identity(response.producer_id, response.producer_epoch);
    }

    fn set_identity(&mut self, id: i64, epoch: i16) {
        self.identity = ProducerIdentity {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        };
        self.sequences = [0; 3];
    }

    /// Sends AddPartitionsToTxn and AddOffsetsToTxn, as transaction version 1 requires.
    async fn add_partitions(&self) -> Result<(), i16> {
        let topic = message!(AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: (0..PARTITIONS).collect(),
        });
        let request = message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.name.as_str().into(),
            v3_and_below_producer_id: self.identity.id.0,
            v3_and_below_producer_epoch: self.identity.epoch.0,
            v3_and_below_topics: vec![topic],
        });
        let code = |response: &milena_wire::protocol::messages::AddPartitionsToTxnResponse| {
            let topic = response.results_by_topic_v3_and_below.first();
            topic.map_or(0, |topic| {
                topic
                    .results_by_partition
                    .iter()
                    .map(|partition| partition.partition_error_code)
                    .find(|code| *code != 0)
                    .unwrap_or(0)
            })
        };
        let response = self.client.call(3, &request, code).await;
        check(code(&response))?;
        let request = message!(AddOffsetsToTxnRequest {
            transactional_id: self.name.as_str().into(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            group_id: self.name.as_str().into(),
        });
        let response = self
            .client
            .call(3, &request, |response| response.error_code)
            .await;
        check(response.error_code)
    }

    /// Sends one batch until the response is final. Returns its offset, or the error code.
    async fn write(&self, partition: i32, sequence: i32, value: Value) -> Result<i64, i16> {
        let now = self.workload.simulation.now();
        let id = self.identity.id;
        let epoch = self.identity.epoch;
        let mut builder = BatchBuilder::new()
            .producer(id, epoch, sequence)
            .transactional();
        builder.append(now, None, Some(&value.to_be_bytes()), &[]);
        let data = message!(PartitionProduceData {
            index: partition,
            records: Some(builder.build().expect("a small batch")),
        });
        let request = message!(ProduceRequest {
            transactional_id: Some(self.name.as_str().into()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![message!(TopicProduceData {
                name: TOPIC.into(),
                partition_data: vec![data],
            })],
        });
        let code = |response: &milena_wire::protocol::messages::ProduceResponse| {
            response.responses[0].partition_responses[0].error_code
        };
        let version = if self.uses_v2 { 12 } else { 11 };
        let response = self.client.call(version, &request, code).await;
        check(code(&response))?;
        Ok(response.responses[0].partition_responses[0].base_offset)
    }

    /// Writes two batches with consecutive sequences.
    ///
    /// Under transaction version 2 both are in flight at once and are retried independently, so the
    /// second can arrive first. Only that one may then be rejected as out of order.
    async fn write_two(&mut self, partition: i32, values: [Value; 2]) -> Result<[i64; 2], i16> {
        let at = usize::try_from(partition).expect("a partition");
        let sequence = self.sequences[at];
        let first = self.write(partition, sequence, values[0]);
        let second = || self.write(partition, sequence + 1, values[1]);
        let (first, early) = if self.uses_v2 {
            tokio::join!(first, second())
        } else {
            (first.await, Err(OUT_OF_ORDER))
        };
        assert_ne!(
            first,
            Err(OUT_OF_ORDER),
            "{}: sequence {sequence}",
            self.name
        );
        let offsets = match (first?, early) {
            (first, Err(OUT_OF_ORDER)) => [first, second().await?],
            (first, second) => [first, second?],
        };
        self.sequences[at] += 2;
        Ok(offsets)
    }

    async fn commit_offset(&self, offset: i64) -> Result<(), i16> {
        let partition = message!(TxnOffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: offset,
        });
        let request = message!(TxnOffsetCommitRequest {
            transactional_id: self.name.as_str().into(),
            group_id: self.name.as_str().into(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            generation_id_or_member_epoch: -1,
            topics: vec![message!(TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![partition],
            })],
        });
        let code = |response: &milena_wire::protocol::messages::TxnOffsetCommitResponse| {
            response.topics[0].partitions[0].error_code
        };
        let version = if self.uses_v2 { 5 } else { 4 };
        let response = self.client.call(version, &request, code).await;
        check(code(&response))
    }

    async fn end(&mut self, committed: bool) -> Result<(), i16> {
        let request = message!(EndTxnRequest {
            transactional_id: self.name.as_str().into(),
            producer_id: self.identity.id.0,
            producer_epoch: self.identity.epoch.0,
            committed: committed,
        });
        let version = if self.uses_v2 { 5 } else { 4 };
        let response = self
            .client
            .call(version, &request, |response| response.error_code)
            .await;
        check(response.error_code)?;
        if self.uses_v2 {
            self.set_identity(response.producer_id, response.producer_epoch);
        }
        Ok(())
    }

    /// Writes two values to each partition and commits an offset, without ending the transaction.
    async fn fill(&mut self, number: i64, parts: &mut Vec<Part>) -> Result<(), i16> {
        if !self.uses_v2 {
            self.add_partitions().await?;
        }
        for partition in 0..PARTITIONS {
            let first = self.workload.values.replace(self.workload.values.get() + 2);
            let values = [first, first + 1];
            let key = u32::try_from(partition).expect("a partition");
            let offsets = self.write_two(partition, values).await;
            parts.extend([0, 1].map(|at| Part::Send {
                key,
                value: values[at],
                offset: offsets.ok().map(|offsets| offsets[at]),
            }));
            offsets?;
        }
        self.commit_offset(number).await
    }

    async fn run(mut self) {
        let process = self.workload.new_process();
        for number in 0.. {
            if self.workload.is_stopping.get() {
                // Leave no transaction open.
                return self.init_producer_id().await;
            }
            let pause =
                Duration::from_millis(self.workload.simulation.below(self.workload.pause_ms_max));
            self.workload.simulation.pass(pause).await;
            let mut parts = Vec::new();
            let filled = self.fill(number, &mut parts).await;
            let commits = filled.is_ok() && self.workload.simulation.below(4) > 0;
            let ended = self.end(commits).await;
            log::debug!(
                "{}: {parts:?}: {filled:?}, commits: {commits}, {ended:?}",
                self.name
            );
            let outcome = match ended {
                _ if !commits => Outcome::Failed,
                Ok(()) => Outcome::Ok,
                // The transaction may have timed out, or a response was lost.
                Err(_) => Outcome::Unknown,
            };
            self.workload.record_offset(&self.name, outcome, number);
            self.workload
                .record(process, outcome, Action::Parts(parts, Vec::new()));
            if filled.is_err() || ended.is_err() {
                self.init_producer_id().await;
            }
            if self.workload.simulation.below(4) == 0 {
                // A new transactional id gets a producer id that no partition knows.
                self.name = format!("mover-{process}-{number}");
                self.init_producer_id().await;
            }
        }
    }
}

fn check(code: i16) -> Result<(), i16> {
    match code {
        0 => Ok(()),
        code => Err(code),
    }
}

/// Reads a partition with `read_committed`, until the workload stops or to the end of the log.
async fn read(workload: Rc<TransactionWorkload>, partition: i32, to_the_end: bool) {
    let process = workload.new_process();
    let key = u32::try_from(partition).unwrap();
    let client = Client::new(&workload.simulation, &format!("reader-{process}"), 3);
    let wait = Duration::from_millis(if to_the_end { 500 } else { 15_000 });
    let mut next = 0;
    let mut waited = 0;
    let (mut last_epoch, mut last_high_watermark) = (0, 0);
    let mut stale_observers = BTreeMap::new();
    while to_the_end || !workload.is_stopping.get() {
        let fetched = async {
            let leader_epoch = client.leader_epoch((TOPIC, partition)).await.ok()?;
            let response = client.fetch_isolated((workload.topic, partition), next, wait, 1);
            let response = response.await.ok()?;
            (response.error_code == 0).then_some((leader_epoch, response))
        };
        let Some((leader_epoch, response)) = fetched.await else {
            workload.simulation.pass(Duration::from_millis(500)).await;
            continue;
        };
        let (found, next_offset) = committed(&response, next);
        let offsets = Offsets {
            log_start: response.log_start_offset,
            last_stable: response.last_stable_offset,
            high_watermark: response.high_watermark,
            log_end: None,
        };
        // An open transaction keeps this consumer behind, so a new leader can serve it records with
        // a stale high watermark. Such responses are compared only within their leader epoch.
        let is_stale = leader_epoch > last_epoch
            && next_offset > next
            && offsets.high_watermark < last_high_watermark;
        let observer = if is_stale {
            *stale_observers
                .entry(leader_epoch)
                .or_insert_with(|| workload.new_process())
        } else {
            (last_epoch, last_high_watermark) = (leader_epoch, offsets.high_watermark);
            process
        };
        workload.record(observer, Outcome::Ok, Action::Offsets(key, offsets));
        if !found.is_empty() {
            let read = found.into_iter().map(|(at, value)| (key, at, value));
            let parts = vec![Part::Poll(read.collect())];
            workload.record(process, Outcome::Ok, Action::Parts(parts, Vec::new()));
        } else if to_the_end && next >= response.high_watermark {
            return;
        }
        waited = if next_offset == next { waited + 1 } else { 0 };
        assert!(
            !to_the_end || waited < 200,
            "a transaction hangs in {partition} at {next}: {offsets:?}"
        );
        next = next_offset;
    }
}

/// Returns the values of the transactions that were read only in part.
fn partially_read(history: &[Operation]) -> Vec<Vec<Value>> {
    let parts = |operation: &Operation| match &operation.action {
        Action::Parts(parts, _) => parts.clone(),
        _ => Vec::new(),
    };
    let mut read = std::collections::BTreeSet::new();
    for part in history.iter().flat_map(parts) {
        if let Part::Poll(found) = part {
            read.extend(found.into_iter().map(|(.., value)| value));
        }
    }
    let sent = history.iter().map(|operation| {
        let sent = parts(operation).into_iter().filter_map(|part| match part {
            Part::Send { value, .. } => Some(value),
            Part::Poll(_) => None,
        });
        sent.collect::<Vec<_>>()
    });
    let is_partial = |values: &Vec<Value>| {
        let seen = values.iter().filter(|value| read.contains(*value)).count();
        seen > 0 && seen < values.len()
    };
    sent.filter(is_partial).collect()
}

/// Checks that each group's offset is that of its last committed transaction.
async fn check_offsets(workload: &TransactionWorkload) {
    let client = RetryingClient::new(&workload.simulation, "judge");
    let last = workload.last.borrow().clone();
    for (name, allowed) in &last {
        let group = message!(OffsetFetchRequestGroup {
            group_id: name.as_str().into(),
            member_epoch: -1,
            topics: Some(vec![message!(OffsetFetchRequestTopics {
                name: TOPIC.into(),
                partition_indexes: vec![0],
            })]),
        });
        let request = message!(OffsetFetchRequest {
            groups: vec![group],
            require_stable: true,
        });
        let code = |response: &milena_wire::protocol::messages::OffsetFetchResponse| {
            let group = &response.groups[0];
            let topic = group.topics.first();
            topic.map_or(group.error_code, |topic| topic.partitions[0].error_code)
        };
        let response = client.call(9, &request, code).await;
        let offset = response.groups[0].topics[0].partitions[0].committed_offset;
        assert!(allowed.contains(&offset), "{name}: {offset} of {allowed:?}");
    }
}

/// Kills or isolates one broker per round. All brokers are running afterwards.
async fn inject_faults(
    simulation: &Simulation,
    nodes: &mut [Node],
    brokers: &mut [BrokerHandle],
    rounds: u64,
) {
    for _ in 0..rounds {
        let pause = Duration::from_millis(5_000 + simulation.below(20_000));
        simulation.pass(pause).await;
        let at = simulation.below(3) as usize;
        let name = format!("broker-{}", at + 1);
        if simulation.below(2) == 0 {
            simulation.network().isolate(&name);
            let pause = Duration::from_millis(simulation.below(15_000));
            simulation.pass(pause).await;
            simulation.network().heal();
        } else {
            nodes[at].kill().await;
            let pause = Duration::from_millis(simulation.below(15_000));
            simulation.pass(pause).await;
            // A broker stops when its handle is dropped.
            brokers[at] = nodes[at].start(config(at + 1)).await.unwrap();
        }
    }
}

fn config(id: usize) -> milena_config::ServerConfig {
    let settings = [
        ("default.replication.factor", "3"),
        ("offsets.topic.replication.factor", "3"),
        ("offsets.topic.num.partitions", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.min.isr", "2"),
        ("transaction.state.log.num.partitions", "3"),
        ("min.insync.replicas", "2"),
        ("log.roll.ms", "60000"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

fn trial(seed: u64, rounds: u64) -> usize {
    Simulation::run(seed, async |simulation| {
        super::init_logging(&simulation);
        let mut nodes = (1..=3).map(|id| simulation.node(&format!("broker-{id}")));
        let mut nodes: Vec<Node> = nodes.by_ref().collect();
        let [one, two, three] = &mut nodes[..] else {
            panic!("three nodes");
        };
        let started = tokio::join!(
            one.start(config(1)),
            two.start(config(2)),
            three.start(config(3))
        );
        let mut brokers = [started.0, started.1, started.2].map(Result::unwrap);
        let producers = [true, false, true, false];
        let workload =
            TransactionWorkload::begin(&simulation, &brokers[0], &producers, 2_000).await;
        inject_faults(&simulation, &mut nodes, &mut brokers, rounds).await;
        simulation.pass(Duration::from_secs(20)).await;
        workload.end().await
    })
}

#[test]
fn transactions_are_atomic_under_broker_failures() {
    let rounds = super::env_number("MILENA_ROUNDS", 3);
    for seed in super::seeds(1) {
        eprintln!("seed {seed}");
        let committed = trial(seed, rounds);
        assert!(committed > 10, "only {committed} transactions");
    }
}
