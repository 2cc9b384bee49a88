//! The client workload of the cluster test and its history: `acks=all` producers, and consumers
//! with manually assigned partitions.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, UNIX_EPOCH};

use milena::message;
use milena::model::{ProducerEpoch, ProducerId, Timestamp};
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::fetch_response::PartitionData;
use milena::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena::protocol::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use milena::record::BatchBuilder;

use super::client::{Client, Leader, TOPIC, Target};
use super::members::{Commits, consume_in_group};
use super::nodes::NODES;
use super::relay::Node;
use crate::binary::wait_until;
use crate::history::{Action, Key, Offsets, Operation, Outcome, Part, Process, Value};
use crate::kill::{PARTITIONS, sent};
use crate::kill_client::{PADDING, values};

/// The pause between two requests of a producer, which bounds the load on a fast machine.
pub(super) const REQUEST_PAUSE: Duration = Duration::from_millis(4);

/// The longest time without progress. Far longer than any recovery should take.
const STALL_TIMEOUT: Duration = Duration::from_secs(40);

/// The state shared by all clients.
pub(super) struct Load {
    pub(super) addresses: [SocketAddr; NODES],
    is_stopping: AtomicBool,
    pub(super) history: Mutex<Vec<Operation>>,
    values: AtomicU64,
    processes: AtomicU32,
    /// The number of acknowledged batches per partition.
    stored: [AtomicU64; PARTITIONS as usize],
    pub(super) commits: Commits,
}

impl Load {
    pub(super) fn new(addresses: [SocketAddr; NODES]) -> Load {
        Load {
            addresses,
            is_stopping: AtomicBool::new(false),
            history: Mutex::default(),
            values: AtomicU64::new(1),
            processes: AtomicU32::new(0),
            stored: Default::default(),
            commits: Commits::default(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.is_stopping.load(Ordering::SeqCst)
    }

    pub(super) fn new_process(&self) -> Process {
        self.processes.fetch_add(1, Ordering::SeqCst)
    }

    pub(super) fn record(&self, process: Process, outcome: Outcome, action: Action) {
        self.history
            .lock()
            .expect("lock is not poisoned")
            .push(Operation {
                process,
                outcome,
                action,
            });
    }

    /// Adds the records that a process read to the history.
    pub(super) fn record_reads(&self, process: Process, key: Key, records: &[(i64, Value)]) {
        let reads = records.iter().map(|(offset, value)| (key, *offset, *value));
        let parts = vec![Part::Poll(reads.collect())];
        self.record(process, Outcome::Ok, Action::Parts(parts, Vec::new()));
    }

    /// Waits until every partition has accepted more records and the group has committed more
    /// offsets.
    pub(super) fn wait_for_progress(&self) {
        let count = || {
            self.stored
                .iter()
                .map(|count| count.load(Ordering::SeqCst))
                .chain([self.commits.count()])
                .collect::<Vec<_>>()
        };
        let before = count();
        for _ in 0..STALL_TIMEOUT.as_millis() / REQUEST_PAUSE.as_millis() {
            if count()
                .iter()
                .zip(&before)
                .all(|(now, before)| *now > before + 4)
            {
                return;
            }
            thread::sleep(REQUEST_PAUSE);
        }
        panic!(
            "no progress: batches per partition and commits were {before:?}, and {:?} after {STALL_TIMEOUT:?};\n{}",
            count(),
            Client::new(self.addresses).describe()
        );
    }

    /// Starts the clients.
    pub(super) fn begin(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let spawn = |client: Box<dyn FnOnce(&Load) + Send>| {
            let load = Arc::clone(self);
            thread::spawn(move || client(&load))
        };
        let producers = [true, true, false]
            .map(|idempotent| spawn(Box::new(move |load| produce(load, idempotent))));
        let consumers =
            (0..PARTITIONS).map(|key| spawn(Box::new(move |load: &Load| consume(load, key))));
        let members = [1, 2].map(|number| {
            spawn(Box::new(move |load: &Load| {
                consume_in_group(load, number);
            }))
        });
        producers
            .into_iter()
            .chain(consumers)
            .chain(members)
            .collect()
    }

    pub(super) fn end(&self, clients: Vec<JoinHandle<()>>) {
        self.is_stopping.store(true, Ordering::SeqCst);
        for client in clients {
            client.join().expect("no client assertion failed");
        }
    }
}

/// Produces to all partitions in turn. An idempotent producer retries each batch until it is
/// acknowledged; a plain producer sends it once and may not learn the outcome.
fn produce(load: &Load, idempotent: bool) {
    let mut client = Client::new(load.addresses);
    let process = load.new_process();
    let mut producer = None;
    let mut sequences = [0; PARTITIONS as usize];
    for turn in 0.. {
        while idempotent && producer.is_none() && load.is_running() {
            producer = client.new_producer().ok();
        }
        if !load.is_running() {
            return;
        }
        let key = turn % PARTITIONS;
        let count = u64::from(1 + turn % 4);
        let first = load.values.fetch_add(count, Ordering::SeqCst);
        let values: Vec<Value> = (first..first + count).collect();
        let sequence = &mut sequences[key as usize];
        let id = producer.map(|id| (id, *sequence));
        let (outcome, base) = send(load, &mut client, key, &values, id);
        if outcome == Outcome::Ok {
            load.stored[key as usize].fetch_add(1, Ordering::SeqCst);
        }
        load.record(process, outcome, sent(key, &values, base));
        *sequence += i32::try_from(count).expect("fits in i32");
        thread::sleep(REQUEST_PAUSE);
    }
}

/// Sends one batch. Returns its outcome and its base offset.
fn send(
    load: &Load,
    client: &mut Client,
    key: Key,
    values: &[Value],
    producer: Option<(i64, i32)>,
) -> (Outcome, Option<i64>) {
    let request = produce_request(key, values, producer);
    let mut outcome = Outcome::Failed;
    while load.is_running() {
        let leader = client.leader(Target::Partition(key));
        let response =
            leader.map(|leader| client.send_to::<_, ProduceResponse>(leader.node, 9, &request));
        let error = match response {
            Err(_) => None,
            Ok(Err(_)) => Some(7),
            Ok(Ok(response)) => {
                let partition = &response.responses[0].partition_responses[0];
                if partition.error_code == 0 {
                    return (Outcome::Ok, Some(partition.base_offset));
                }
                Some(partition.error_code)
            }
        };
        match error {
            None => {}
            // REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS_AFTER_APPEND or KAFKA_STORAGE_ERROR.
            Some(7 | 20 | 56) => outcome = Outcome::Unknown,
            Some(error) => {
                // No other client uses this producer id, so only transient errors can occur.
                assert!([3, 5, 6, 19].contains(&error), "error {error}");
            }
        }
        client.invalidate(Target::Partition(key));
        if producer.is_none() && error.is_some() {
            break;
        }
        thread::sleep(REQUEST_PAUSE);
    }
    (outcome, None)
}

/// Builds an `acks=all` request with one batch. `producer` is an idempotent producer's id and
/// sequence.
fn produce_request(key: Key, values: &[Value], producer: Option<(i64, i32)>) -> ProduceRequest {
    let mut builder = BatchBuilder::new();
    if let Some((id, sequence)) = producer {
        builder = builder.producer(ProducerId(id), ProducerEpoch(0), sequence);
    }
    let now = UNIX_EPOCH.elapsed().expect("the clock is after 1970");
    let now = Timestamp(i64::try_from(now.as_millis()).expect("fits in i64"));
    for value in values {
        let value = [&value.to_be_bytes()[..], &[7; PADDING]].concat();
        builder.append(now, None, Some(&value), &[]);
    }
    let partition = message!(PartitionProduceData {
        index: i32::try_from(key).expect("fits in i32"),
        records: Some(builder.build().expect("a batch")),
    });
    let topic = message!(TopicProduceData {
        name: TOPIC.into(),
        partition_data: vec![partition],
    });
    message!(ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![topic],
    })
}

/// Fetches a partition from `offset`, waiting briefly for records. Fails if that broker cannot
/// serve it at the moment.
pub(super) fn fetch(
    client: &mut Client,
    from: Leader,
    key: Key,
    offset: i64,
) -> io::Result<(PartitionData, Vec<(i64, Value)>)> {
    let partition = message!(FetchPartition {
        partition: i32::try_from(key).expect("fits in i32"),
        current_leader_epoch: from.epoch,
        last_fetched_epoch: -1,
        fetch_offset: offset,
        log_start_offset: -1,
        partition_max_bytes: 1 << 20,
    });
    let topic = message!(FetchTopic {
        topic: TOPIC.into(),
        partitions: vec![partition],
    });
    let request = message!(FetchRequest {
        replica_id: -1,
        max_wait_ms: 50,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![topic],
    });
    let mut response: FetchResponse = client.send_to(from.node, 12, &request)?;
    let mut topic = response.responses.pop().expect("one topic");
    let partition = topic.partitions.pop().expect("one partition");
    assert_ne!(
        partition.error_code, 1,
        "partition {key} has no offset {offset} any more"
    );
    match partition.error_code {
        0 => {
            let records = values(partition.records.as_deref().unwrap_or_default(), offset);
            Ok((partition, records))
        }
        error => Err(io::Error::other(format!("error {error}"))),
    }
}

fn record_offsets(load: &Load, process: Process, key: Key, response: &PartitionData) {
    let offsets = Offsets {
        log_start: response.log_start_offset,
        last_stable: response.last_stable_offset,
        high_watermark: response.high_watermark,
        log_end: None,
    };
    load.record(process, Outcome::Ok, Action::Offsets(key, offsets));
}

/// Reads one partition from offset 0, following its leader.
fn consume(load: &Load, key: Key) {
    let mut client = Client::new(load.addresses);
    let process = load.new_process();
    let mut next = 0;
    while load.is_running() {
        let leader = client.leader(Target::Partition(key));
        let fetched = leader.and_then(|leader| fetch(&mut client, leader, key, next));
        let Ok((response, records)) = fetched else {
            client.invalidate(Target::Partition(key));
            thread::sleep(REQUEST_PAUSE);
            continue;
        };
        record_offsets(load, process, key, &response);
        if let Some((last, _)) = records.last() {
            next = last + 1;
            load.record_reads(process, key, &records);
        } else {
            client.invalidate(Target::Partition(key));
        }
    }
}

/// Reads all committed records of a partition from one replica and returns the end offset. `end` is
/// the expected end offset, or `None` for the first replica.
pub(super) fn read_replica(load: &Load, node: Node, key: Key, end: Option<i64>) -> i64 {
    let mut client = Client::new(load.addresses);
    let process = load.new_process();
    let from = Leader { node, epoch: -1 };
    let mut next = 0;
    wait_until("the replica to catch up", || {
        let (response, records) = fetch(&mut client, from, key, next).ok()?;
        record_offsets(load, process, key, &response);
        if let Some((last, _)) = records.last() {
            next = last + 1;
            load.record_reads(process, key, &records);
        }
        let end = end.unwrap_or(response.high_watermark);
        assert!(next <= end, "replica {node} has more than the leader had");
        (next == end).then_some(end)
    })
}
