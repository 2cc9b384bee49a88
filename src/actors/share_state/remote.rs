//! Sends requests to the share coordinator on another broker.
//!
//! The calls that arrive during one round trip form the next round. Kafka's requests name a single
//! group, so a round has one request per group and kind of call, and they are pipelined.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::runtime::gather::Slot;
use milena_coordination::share_state::messages::{Request, Response};
use milena_net::connector::{CallError, Connector};
use milena_wire::message;
use milena_wire::model::share::{
    DeliveryState, SharePartitionKey, ShareState, ShareStateError, StateBatch, StateSummary,
    StateWrite,
};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, TopicId};
use milena_wire::protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    model_uuid, read_share_group_state_request as read, read_share_group_state_response,
    read_share_group_state_summary_request as summary, wire_uuid,
    write_share_group_state_request as write,
};
use milena_wire::protocol::share_group_state::{
    UNKNOWN_COUNT, epochs_extension, extension, read_extension, start_offset,
};

/// The outcome of a request, or of one attempt.
pub(super) type CallResult = Result<Response, ShareStateError>;

/// The maximum number of calls per round. It keeps a round within the connector's limits.
const CALLS_MAX: usize = 500;

/// A call that is queued for another broker.
pub(super) struct RemoteCall {
    pub(super) key: SharePartitionKey,
    pub(super) request: Request,
    pub(super) slot: Slot<CallResult>,
}

/// The entries of one request by topic, and their reply slots.
struct Entries<P> {
    topics: BTreeMap<TopicId, Vec<P>>,
    slots: BTreeMap<(TopicId, i32), Slot<CallResult>>,
}

/// The requests of one kind in a round, by group.
struct Requests<P>(BTreeMap<Arc<str>, Entries<P>>);

impl<P> Default for Requests<P> {
    fn default() -> Self {
        Requests(BTreeMap::new())
    }
}

impl<P> Requests<P> {
    fn push(&mut self, key: SharePartitionKey, slot: Slot<CallResult>, data: P) {
        let entries = self.0.entry(key.group).or_insert_with(|| Entries {
            topics: BTreeMap::new(),
            slots: BTreeMap::new(),
        });
        entries.topics.entry(key.topic_id).or_default().push(data);
        entries.slots.insert((key.topic_id, key.partition), slot);
    }
}

/// Spawns a task for each request in `$requests`, and returns an iterator over their handles. The
/// five requests have the same shape but no common trait. `$response` converts the result of a
/// `$partition` without an error. A slot that the response does not mention is dropped.
macro_rules! spawn_requests {
    ($connector:expr, $requests:expr, $request:ty, $topic:ty, |$partition:pat_param| $response:expr) => {
        $requests
            .0
            .into_iter()
            .map(|(group, Entries { topics, mut slots })| {
                let topics = topics.into_iter().map(|(id, partitions)| {
                    message!($topic {
                        topic_id: wire_uuid(id),
                        partitions: partitions
                    })
                });
                let request = message!($request {
                    group_id: (&*group).into(),
                    topics: topics.collect()
                });
                let connector = $connector.clone();
                milena_net::spawn(async move {
                    let response = match connector.send(request).await {
                        Ok(response) => response,
                        Err(error) => return fail_all(slots.into_values(), &error),
                    };
                    for topic in response.results {
                        for partition in topic.partitions {
                            let id = (model_uuid(topic.topic_id), partition.partition);
                            if let Some(slot) = slots.remove(&id) {
                                let checked = check(partition.error_code);
                                let $partition = partition;
                                slot.reply(checked.and_then(|()| $response));
                            }
                        }
                    }
                })
            })
    };
}

#[derive(Default)]
struct Round {
    initialize: Requests<initialize::PartitionData>,
    read: Requests<read::PartitionData>,
    write: Requests<write::PartitionData>,
    delete: Requests<delete::PartitionData>,
    summary: Requests<summary::PartitionData>,
}

impl Round {
    fn push(&mut self, RemoteCall { key, request, slot }: RemoteCall) {
        let partition = key.partition;
        match request {
            Request::Initialize {
                state_epoch,
                start_offset,
                log_epoch,
                ..
            } => {
                let data = message!(initialize::PartitionData {
                    partition: partition,
                    state_epoch: state_epoch,
                    start_offset: start_offset.unwrap_or(Offset::NONE).0,
                    unknown_tagged_fields: extension(log_epoch.map(|epoch| epoch.0)),
                });
                self.initialize.push(key, slot, data);
            }
            Request::Read(leader_epoch, epochs) => {
                let data = message!(read::PartitionData {
                    partition: partition,
                    leader_epoch: leader_epoch.0,
                    unknown_tagged_fields: epochs_extension(&epochs),
                });
                self.read.push(key, slot, data);
            }
            Request::Write(write) => self.write.push(key, slot, write_data(partition, &write)),
            Request::Truncate {
                state_epoch,
                leader_epoch,
                end,
            } => {
                let data = message!(write::PartitionData {
                    partition: partition,
                    state_epoch: state_epoch,
                    leader_epoch: leader_epoch.0,
                    start_offset: Offset::NONE.0,
                    delivery_complete_count: UNKNOWN_COUNT,
                    unknown_tagged_fields: extension(Some(end.0)),
                });
                self.write.push(key, slot, data);
            }
            Request::Delete { state_epoch } => {
                let data = message!(delete::PartitionData {
                    partition: partition,
                    unknown_tagged_fields: extension(state_epoch),
                });
                self.delete.push(key, slot, data);
            }
            Request::ReadSummary => {
                let data = message!(summary::PartitionData {
                    partition: partition,
                    leader_epoch: LeaderEpoch::NONE.0,
                });
                self.summary.push(key, slot, data);
            }
        }
    }

    async fn send(self, connector: &Connector) {
        let mut tasks = Vec::new();
        tasks.extend(spawn_requests!(
            connector,
            self.write,
            WriteShareGroupStateRequest,
            write::WriteStateData,
            |_| Ok(Response::Done)
        ));
        tasks.extend(spawn_requests!(
            connector,
            self.read,
            ReadShareGroupStateRequest,
            read::ReadStateData,
            |result| read_state(&result)
        ));
        tasks.extend(spawn_requests!(
            connector,
            self.initialize,
            InitializeShareGroupStateRequest,
            initialize::InitializeStateData,
            |_| Ok(Response::Done)
        ));
        tasks.extend(spawn_requests!(
            connector,
            self.delete,
            DeleteShareGroupStateRequest,
            delete::DeleteStateData,
            |_| Ok(Response::Done)
        ));
        tasks.extend(spawn_requests!(
            connector,
            self.summary,
            ReadShareGroupStateSummaryRequest,
            summary::ReadStateSummaryData,
            |result| Ok(Response::Summary(StateSummary {
                is_missing: read_extension(&result.unknown_tagged_fields) == Some(1),
                state_epoch: result.state_epoch,
                leader_epoch: LeaderEpoch(result.leader_epoch),
                start_offset: start_offset(result.start_offset),
                delivery_complete_count: result.delivery_complete_count,
            }))
        ));
        for task in tasks {
            // A task that panics drops its slots.
            let _ = task.await;
        }
    }
}

/// Serves the queue of one broker until it is closed.
pub(super) async fn run(connector: Connector, mut queue: mpsc::UnboundedReceiver<RemoteCall>) {
    let mut calls = Vec::new();
    while queue.recv_many(&mut calls, CALLS_MAX).await > 0 {
        let mut round = Round::default();
        calls.drain(..).for_each(|call| round.push(call));
        round.send(&connector).await;
    }
}

fn write_data(partition: i32, write: &StateWrite) -> write::PartitionData {
    let batches = write.batches.iter().map(|batch| {
        message!(write::StateBatch {
            first_offset: batch.first_offset.0,
            last_offset: batch.last_offset.0,
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        })
    });
    message!(write::PartitionData {
        partition: partition,
        state_epoch: write.state_epoch,
        leader_epoch: write.leader_epoch.0,
        start_offset: write.start_offset.unwrap_or(Offset::NONE).0,
        delivery_complete_count: write.delivery_complete_count,
        state_batches: batches.collect(),
    })
}

fn read_state(result: &read_share_group_state_response::PartitionResult) -> CallResult {
    let batches = result.state_batches.iter().map(|batch| {
        Some(StateBatch {
            first_offset: Offset(batch.first_offset),
            last_offset: Offset(batch.last_offset),
            state: DeliveryState::from_code(batch.delivery_state)?,
            delivery_count: batch.delivery_count,
        })
    });
    let batches: Option<Vec<StateBatch>> = batches.collect();
    Ok(Response::State(ShareState {
        state_epoch: result.state_epoch,
        start_offset: start_offset(result.start_offset),
        batches: batches.ok_or(classify(ErrorCode::UnknownServerError))?,
        log_epoch: read_extension(&result.unknown_tagged_fields).map(LeaderEpoch),
    }))
}

fn check(code: i16) -> Result<(), ShareStateError> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(classify(code.unwrap_or(ErrorCode::UnknownServerError))),
    }
}

/// Returns whether a request that failed with `code` may have taken effect.
pub(super) fn classify(code: ErrorCode) -> ShareStateError {
    match code {
        ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::FencedStateEpoch
        | ErrorCode::InvalidRequest
        | ErrorCode::UnknownTopicOrPartition => ShareStateError::Rejected(code),
        _ => ShareStateError::Unknown(code),
    }
}

fn fail_all(slots: impl Iterator<Item = Slot<CallResult>>, error: &CallError) {
    log::debug!("request to the share coordinator failed: {error}");
    let code = ErrorCode::CoordinatorNotAvailable;
    let error = match error {
        CallError::OutcomeUnknown(_) => ShareStateError::Unknown(code),
        _ => ShareStateError::Rejected(code),
    };
    slots.for_each(|slot| slot.reply(Err(error)));
}
