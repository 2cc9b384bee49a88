//! The share group workload of a trial: workers take the records of the topic `kept` as a queue.
//!
//! They accept, release, reject and abandon records, and stall beyond their locks. After the last
//! fault one worker drains the queue, and [`queue_history`](super::queue_history) checks the result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::client::{Client, read};
use super::history::Outcome;
use super::plan::choose;
use super::queue_history::{DELIVERY_LIMIT, Event, violations};
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::share_fetch_response::PartitionData;
use milena_wire::protocol::messages::{
    IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch, wire_uuid,
};

const GROUP: &str = "workers";
const GROUP_RESOURCE: i8 = 32;
const LOCK_DURATION: Duration = Duration::from_secs(15);
const FETCH_WAIT: Duration = Duration::from_secs(2);
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
/// Records whose value is a multiple of this are always released, and so reach the delivery limit.
const POISON: u64 = 211;
/// The error codes after which an acknowledgement may have been stored.
const UNKNOWN_OUTCOME: [i16; 3] = [-1, 7, 15];

/// The events of all workers.
#[derive(Debug, Default)]
pub(super) struct QueueHistory(RefCell<Vec<Event>>);

impl QueueHistory {
    fn record(&self, event: Event) {
        self.0.borrow_mut().push(event);
    }

    /// Drains the queue and checks the history against the log.
    pub(super) async fn verify(&self, trial: &Trial) {
        let mut log = BTreeMap::new();
        let mut worker = Worker::new(trial, "judge");
        worker.is_reliable = true;
        worker.drain().await;
        for partition in 0..PARTITIONS {
            let mut next = 0;
            loop {
                let topic = trial.topics.kept;
                let fetched = worker
                    .client
                    .fetch_with_retries(topic, partition, next)
                    .await;
                let (records, next_offset) = read(fetched.records.as_ref(), next);
                log.extend(
                    records
                        .iter()
                        .map(|(at, (_, value))| ((partition, *at), *value)),
                );
                next = next_offset;
                if next >= fetched.high_watermark {
                    break;
                }
            }
        }
        let history = self.0.borrow();
        log::info!(
            "share group: {} records, {} events",
            log.len(),
            history.len()
        );
        let found = violations(&history, &log);
        let first = &found[..found.len().min(20)];
        assert!(found.is_empty(), "{} violations: {first:?}", found.len());
    }
}

/// Configures the group, before the faults begin.
pub(super) async fn configure_share_group(trial: &Trial) {
    let configs = [
        ("share.auto.offset.reset", "earliest".to_owned()),
        ("share.delivery.count.limit", DELIVERY_LIMIT.to_string()),
        (
            "milena.share.retry.backoff.ms",
            choose(&trial.simulation, &["0", "500"]).to_owned(),
        ),
        ("milena.share.retry.backoff.max.ms", "8000".to_owned()),
        (
            "share.record.lock.duration.ms",
            LOCK_DURATION.as_millis().to_string(),
        ),
    ];
    let configs = configs.map(|(name, value)| {
        message!(AlterableConfig {
            name: name.into(),
            value: Some(value.as_str().into()),
        })
    });
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: GROUP.into(),
            configs: configs.to_vec(),
        })],
    });
    let client = trial.client("admin");
    // The clients of a single broker send no FindCoordinator, which creates the offsets topic.
    assert_eq!(client.find_coordinator(GROUP).await, Ok(0));
    let response = client.send(request).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    // A leader that has not received the change yet would start at the end of its partition.
    trial.simulation.pass(Duration::from_secs(2)).await;
}

/// Works on one assigned partition at a time until the trial ends.
pub(super) async fn work_in_share_group(trial: &Trial, name: &str) {
    let mut worker = Worker::new(trial, name);
    while trial.is_running() {
        worker.heartbeat().await;
        if worker.assignment.is_empty() {
            trial.sleep_random(2000).await;
            continue;
        }
        let partition = choose(&trial.simulation, &worker.assignment);
        if partition != worker.partition {
            worker.switch_to(partition);
        }
        for _ in 0..=trial.simulation.below(8) {
            worker.fetch().await;
            match trial.simulation.below(100) {
                0 => trial.sleep_random_while_running(40_000).await,
                // A crash, which closes the connections.
                1 => {
                    worker = Worker::new(trial, name);
                    break;
                }
                2..50 => worker.acknowledge().await,
                _ => {}
            }
            trial.sleep_random(500).await;
        }
        worker.acknowledge().await;
    }
}

struct Worker<'a> {
    trial: &'a Trial,
    client: Client,
    id: String,
    member_epoch: i32,
    assignment: Vec<i32>,
    /// The only partition of the share session.
    partition: i32,
    session_epoch: i32,
    /// The offsets and acknowledgements for the next request.
    pending: Vec<(i64, i8)>,
    /// Whether the worker accepts every record.
    is_reliable: bool,
}

/// Converts acknowledgements to the `AcknowledgementBatch`es of either request.
macro_rules! batches {
    ($batch:ty, $acks:expr) => {
        $acks
            .chunk_by(|a, b| a.0 + 1 == b.0)
            .map(|run| {
                message!($batch {
                    first_offset: run[0].0,
                    last_offset: run[run.len() - 1].0,
                    acknowledge_types: run.iter().map(|(_, code)| *code).collect(),
                })
            })
            .collect()
    };
}

impl<'a> Worker<'a> {
    fn new(trial: &'a Trial, name: &str) -> Worker<'a> {
        Worker {
            trial,
            client: trial.client(name),
            id: format!("{name}-{}", trial.new_process()),
            member_epoch: 0,
            assignment: Vec::new(),
            partition: 0,
            session_epoch: 0,
            pending: Vec::new(),
            is_reliable: false,
        }
    }

    fn target(&self) -> (&'static str, i32) {
        (self.trial.topics.kept.name, self.partition)
    }

    /// Abandons the session. The next fetch looks up the leader and opens a new one.
    fn switch_to(&mut self, partition: i32) {
        self.partition = partition;
        self.session_epoch = 0;
        self.pending.clear();
        self.client.invalidate_leader_on_error(self.target(), -1);
    }

    /// Fetches from the partitions in turn, until all have been idle for longer than any lock
    /// lasts.
    async fn drain(&mut self) {
        while self.assignment.len() < PARTITIONS as usize {
            self.heartbeat().await;
            self.trial.simulation.pass(Duration::from_secs(1)).await;
        }
        let mut idle_since = Instant::now();
        loop {
            let round_started = Instant::now();
            for partition in 0..PARTITIONS {
                self.switch_to(partition);
                // On slow links, a session's first fetch can end before the leader has read the state.
                while !(self.fetch_finds_nothing().await && self.fetch_finds_nothing().await) {
                    idle_since = Instant::now();
                }
            }
            if round_started >= idle_since + 2 * LOCK_DURATION {
                return;
            }
        }
    }

    /// Fetches once, and returns whether that succeeded without delivering records.
    async fn fetch_finds_nothing(&mut self) -> bool {
        self.fetch().await;
        if self.session_epoch == 0 {
            self.trial.sleep_random(1000).await;
        }
        self.session_epoch > 0 && self.pending.is_empty()
    }

    async fn heartbeat(&mut self) {
        let request = message!(ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.member_epoch,
            subscribed_topic_names: Some(vec![self.target().0.into()]),
        });
        let Ok(response) = self.client.share_heartbeat(request).await else {
            return;
        };
        match response.error_code {
            0 => self.member_epoch = response.member_epoch,
            // UNKNOWN_MEMBER_ID or FENCED_MEMBER_EPOCH.
            25 | 110 => self.member_epoch = 0,
            // The coordinator is moving or loading.
            error => assert!([14, 15, 16].contains(&error), "{response:?}"),
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.assignment = topics.flat_map(|topic| topic.partitions).collect();
        }
    }

    async fn fetch(&mut self) {
        let simulation = &self.trial.simulation;
        let acks = std::mem::take(&mut self.pending);
        let records_max = if self.is_reliable {
            500
        } else {
            choose(simulation, &[3, 50, 500])
        };
        let request = message!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: FETCH_WAIT.as_millis() as i32,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: choose(simulation, &[0, 1]),
            topics: vec![message!(fetch::FetchTopic {
                topic_id: wire_uuid(self.trial.topics.kept.id),
                partitions: vec![message!(fetch::FetchPartition {
                    partition_index: self.partition,
                    acknowledgement_batches: batches!(fetch::AcknowledgementBatch, acks),
                })],
            })],
        });
        let Ok(leader_epoch) = self.client.leader_epoch(self.target()).await else {
            return self.switch_to(self.partition);
        };
        let requested_at = self.trial.queue.0.borrow().len();
        let response = self.client.send_to_leader(self.target(), request).await;
        if matches!(response, Err(CallError::OutcomeUnknown(_))) {
            self.trial.queue.record(Event::FetchLost(self.partition));
        }
        let response = response.map(|response| {
            let mut partitions = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions);
            (response.error_code, partitions.next())
        });
        let ack_error = response.as_ref().map(|(error, data)| match data {
            Some(data) if *error == 0 => data.acknowledge_error_code,
            _ if *error == 0 => -1,
            _ => *error,
        });
        self.record_acks(&acks, ack_error, leader_epoch);
        match response {
            Ok((0, None)) => self.session_epoch += 1,
            Ok((0, Some(data))) if data.error_code == 0 => {
                self.session_epoch += 1;
                self.process(&data, leader_epoch, requested_at);
            }
            _ => self.switch_to(self.partition),
        }
    }

    /// Records the deliveries and decides on their acknowledgements.
    fn process(&mut self, data: &PartitionData, leader_epoch: i32, requested_at: usize) {
        let (records, _) = read(Some(&data.records), 0);
        let values: BTreeMap<i64, u64> = records.iter().map(|(at, it)| (*at, it.1)).collect();
        for range in &data.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let value = *values
                    .get(&offset)
                    .expect("an acquired record is in the response");
                self.trial.queue.record(Event::Delivered {
                    record: (self.partition, offset),
                    value,
                    count: range.delivery_count,
                    leader_epoch,
                    requested_at,
                });
                let code = match self.trial.simulation.below(200) {
                    _ if self.is_reliable => ACCEPT,
                    _ if value.is_multiple_of(POISON) => RELEASE,
                    // The record stays locked.
                    0 => continue,
                    1..20 => RELEASE,
                    20..30 => REJECT,
                    _ => ACCEPT,
                };
                self.pending.push((offset, code));
            }
        }
    }

    async fn acknowledge(&mut self) {
        let acks = std::mem::take(&mut self.pending);
        if acks.is_empty() {
            return;
        }
        let request = message!(ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.session_epoch,
            topics: vec![message!(acknowledge::AcknowledgeTopic {
                topic_id: wire_uuid(self.trial.topics.kept.id),
                partitions: vec![message!(acknowledge::AcknowledgePartition {
                    partition_index: self.partition,
                    acknowledgement_batches: batches!(acknowledge::AcknowledgementBatch, acks),
                })],
            })],
        });
        let Ok(leader_epoch) = self.client.leader_epoch(self.target()).await else {
            return self.switch_to(self.partition);
        };
        let response = self.client.send_to_leader(self.target(), request).await;
        let error = response.as_ref().map(|response| match response.error_code {
            0 => response.responses[0].partitions[0].error_code,
            error => error,
        });
        self.record_acks(&acks, error, leader_epoch);
        if error == Ok(0) {
            self.session_epoch += 1;
        } else {
            self.switch_to(self.partition);
        }
    }

    fn record_acks(&self, acks: &[(i64, i8)], error: Result<i16, &CallError>, leader_epoch: i32) {
        let outcome = match error {
            Ok(0) => Outcome::Ok,
            Ok(error) if UNKNOWN_OUTCOME.contains(&error) => Outcome::Unknown,
            Err(CallError::OutcomeUnknown(_)) => Outcome::Unknown,
            Ok(_) | Err(_) => Outcome::Failed,
        };
        if let (Some(first), Some(last)) = (acks.first(), acks.last()) {
            let (id, partition) = (&self.id, self.partition);
            log::debug!(
                "{id} acknowledged {partition}:{}..={}: {error:?}",
                first.0,
                last.0
            );
        }
        for (offset, _) in acks.iter().filter(|(_, code)| *code != RELEASE) {
            self.trial.queue.record(Event::Finished {
                record: (self.partition, *offset),
                outcome,
                leader_epoch,
            });
        }
    }
}
