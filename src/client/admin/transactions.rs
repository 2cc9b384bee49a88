//! Admin operations on transactions and producers, used to find and abort hanging transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::call::{ByTopic, Call, Intent, by_topic};
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::CoordinatorType;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{BrokerId, Offset, TopicPartition};
use milena_wire::protocol::messages::describe_producers_request::TopicRequest;
use milena_wire::protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use milena_wire::protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

/// The first ListTransactions version with a duration filter.
const DURATIONS_FROM: i16 = 1;
/// The first ListTransactions version with a transactional id pattern.
const PATTERNS_FROM: i16 = 2;

/// A filter for [`Admin::list_transactions`]. The default matches every transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Matches transactions in one of these states, such as `Ongoing`.
    pub states: Vec<String>,
    /// Matches transactions of these producer ids.
    pub producer_ids: Vec<i64>,
    /// Matches transactions that have been open for longer than this many milliseconds.
    pub duration_ms: Option<i64>,
    /// Matches transactional ids against this regular expression.
    pub transactional_id_pattern: Option<String>,
}

/// A transaction as returned by [`Admin::list_transactions`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id currently assigned to the transactional id.
    pub producer_id: i64,
    /// Kafka's name for the transaction state.
    pub state: String,
}

/// The coordinator's state for one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transaction coordinator.
    pub coordinator: BrokerId,
    /// Kafka's name for the transaction state.
    pub state: String,
    /// The producer id currently assigned to the transactional id.
    pub producer_id: i64,
    /// The current producer epoch.
    pub producer_epoch: i16,
    /// The transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// The start time of the open transaction, if any, in milliseconds since the Unix epoch.
    pub start_time_ms: Option<i64>,
    /// The partitions in the transaction.
    pub partitions: BTreeSet<TopicPartition>,
}

/// The state that a partition keeps for one producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerState {
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i32,
    /// The sequence number of the producer's last record.
    pub last_sequence: i32,
    /// The timestamp of the producer's last batch, in milliseconds since the Unix epoch.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote the last transaction marker, or `None` if there is
    /// no marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction, if any.
    pub transaction_start_offset: Option<Offset>,
}

/// Identifies an open transaction in one partition, for [`Admin::abort_transaction`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbortTransactionSpec {
    /// The partition with the open transaction.
    pub partition: TopicPartition,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The coordinator epoch to write into the abort marker.
    pub coordinator_epoch: i32,
}

impl Admin {
    /// Lists transactions, keyed by their coordinator.
    ///
    /// # Errors
    /// The call fails if no broker responds. A broker's entry fails if that broker does not respond
    /// or does not recognize a state in the filter.
    pub fn list_transactions(
        &self,
        filter: TransactionFilter,
    ) -> impl Future<Output = Result<Each<BrokerId, Vec<TransactionListing>>, ClientError>> {
        self.call(async move |call: Call| {
            let list = |call: Call, broker| {
                let filter = filter.clone();
                async move { list(&call, broker, filter).await }
            };
            call.for_each_broker(None, list).await
        })
    }

    /// Describes the current transaction of each transactional id.
    ///
    /// # Errors
    /// A transactional id fails if it does not exist or its coordinator does not respond.
    pub fn describe_transactions(
        &self,
        transactional_ids: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, TransactionDescription>, ClientError>> {
        self.call(async |call: Call| Ok(call.each(transactional_ids, describe).await))
    }

    /// Returns the active producers of each partition, from `broker` or, if `None`, from the
    /// partition leaders.
    ///
    /// # Errors
    /// A partition fails if it does not exist or its broker does not respond.
    pub fn describe_producers(
        &self,
        partitions: BTreeSet<TopicPartition>,
        broker: Option<BrokerId>,
    ) -> impl Future<Output = Result<Each<TopicPartition, Vec<ProducerState>>, ClientError>> {
        self.call(async move |call: Call| {
            let requested = partitions.into_iter().map(|tp| (tp, ()));
            let Some(broker) = broker else {
                let build = |requested, _| producers_request(requested);
                let requested = requested.collect_tree();
                return Ok(call
                    .send_to_leaders(requested, Intent::ReadOnly, build, producers)
                    .await);
            };
            let requested = by_topic(requested);
            let build = move |_| producers_request(requested);
            let response = call.send_to_broker(broker, Intent::ReadOnly, build).await?;
            Ok(producers(response).into_iter().collect_tree())
        })
    }

    /// Aborts a hanging transaction, which its coordinator no longer tracks, by writing an abort
    /// marker to one partition.
    ///
    /// # Errors
    /// Fails if the partition leader is unreachable or rejects the marker.
    pub fn abort_transaction(
        &self,
        spec: AbortTransactionSpec,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            let producer = (
                spec.producer_id,
                spec.producer_epoch,
                spec.coordinator_epoch,
            );
            let build = move |requested, _| marker(requested, producer);
            let requested = BTreeMap::from([(spec.partition, ())]);
            let outcome = call
                .send_to_leaders(requested, Intent::Mutation, build, marker_results)
                .await;
            outcome.into_values().collect()
        })
    }

    /// Fences the producers with these transactional ids and aborts their open transactions.
    /// Returns the new producer id and epoch of each transactional id.
    ///
    /// # Errors
    /// A transactional id fails if its coordinator is unreachable or rejects the request.
    pub fn fence_producers(
        &self,
        transactional_ids: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, (i64, i16)>, ClientError>> {
        self.call(async |call: Call| Ok(call.each(transactional_ids, fence).await))
    }

    /// Aborts the open transaction of a transactional id and fences its producer.
    ///
    /// # Errors
    /// Fails if the coordinator is unreachable or rejects the request.
    pub async fn force_terminate_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<(), ClientError> {
        self.fence_producers(vec![transactional_id.to_owned()])
            .await?
            .into_values()
            .try_for_each(|result| result.map(|_| ()))
    }
}

async fn list(
    call: &Call,
    broker: BrokerId,
    filter: TransactionFilter,
) -> Result<Vec<TransactionListing>, ClientError> {
    let states = filter.states.into_iter().map(Into::into).collect();
    let build = move |version| {
        let mut request = message!(ListTransactionsRequest {
            state_filters: states,
            producer_id_filters: filter.producer_ids,
        });
        if version >= DURATIONS_FROM {
            request.duration_filter = filter.duration_ms.unwrap_or(-1);
        }
        if version >= PATTERNS_FROM {
            request.transactional_id_pattern = filter.transactional_id_pattern.map(Into::into);
        }
        request
    };
    let response = call.send_to_broker(broker, Intent::ReadOnly, build).await?;
    ClientError::check_response(response.error_code, None)?;
    if let Some(state) = response.unknown_state_filters.first() {
        return Err(ClientError::Invalid(format!(
            "unknown transaction state `{state}`"
        )));
    }
    let found = response
        .transaction_states
        .into_iter()
        .map(|item| TransactionListing {
            transactional_id: item.transactional_id.to_string(),
            producer_id: item.producer_id,
            state: item.transaction_state.to_string(),
        });
    Ok(found.collect())
}

async fn describe(
    call: Call,
    transactional_id: String,
) -> Result<TransactionDescription, ClientError> {
    let request = message!(DescribeTransactionsRequest {
        transactional_ids: vec![transactional_id.clone().into()]
    });
    let key = (CoordinatorType::Transaction, &*transactional_id);
    let (coordinator, found) = call
        .describe_at_coordinator(
            key,
            request,
            |it| &it.transaction_states,
            |it| (it.error_code, None),
        )
        .await?;
    let partitions = found.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(&*topic.topic);
        let tp = move |number| TopicPartition::new(Arc::clone(&name), number);
        topic.partitions.into_iter().map(tp)
    });
    let start = found.transaction_start_time_ms;
    Ok(TransactionDescription {
        coordinator,
        state: found.transaction_state.to_string(),
        producer_id: found.producer_id,
        producer_epoch: found.producer_epoch,
        timeout_ms: found.transaction_timeout_ms,
        start_time_ms: (start >= 0).then_some(start),
        partitions: partitions.collect_tree(),
    })
}

fn producers_request(requested: ByTopic<()>) -> DescribeProducersRequest {
    let topics = requested.into_iter().map(|(name, partitions)| {
        let numbers = partitions.into_iter().map(|(number, ())| number);
        message!(TopicRequest {
            name: (&*name).into(),
            partition_indexes: numbers.collect(),
        })
    });
    message!(DescribeProducersRequest {
        topics: topics.collect()
    })
}

type PartitionResults<T> = Vec<(TopicPartition, Result<T, ClientError>)>;

fn producers(response: DescribeProducersResponse) -> PartitionResults<Vec<ProducerState>> {
    response
        .topics
        .into_iter()
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |found| {
                let tp = TopicPartition::new(&*topic.name, found.partition_index);
                let outcome =
                    ClientError::check_response(found.error_code, found.error_message.as_deref());
                let active = found
                    .active_producers
                    .into_iter()
                    .map(|item| ProducerState {
                        producer_id: item.producer_id,
                        producer_epoch: item.producer_epoch,
                        last_sequence: item.last_sequence,
                        last_timestamp: item.last_timestamp,
                        coordinator_epoch: (item.coordinator_epoch >= 0)
                            .then_some(item.coordinator_epoch),
                        transaction_start_offset: (item.current_txn_start_offset >= 0)
                            .then_some(Offset(item.current_txn_start_offset)),
                    });
                (tp, outcome.map(|()| active.collect()))
            })
        })
        .collect()
}

fn marker(
    requested: ByTopic<()>,
    (producer_id, producer_epoch, coordinator_epoch): (i64, i16, i32),
) -> WriteTxnMarkersRequest {
    let topics = requested.into_iter().map(|(name, partitions)| {
        let numbers = partitions.into_iter().map(|(number, ())| number);
        message!(WritableTxnMarkerTopic {
            name: (&*name).into(),
            partition_indexes: numbers.collect(),
        })
    });
    let marker = message!(WritableTxnMarker {
        producer_id: producer_id,
        producer_epoch: producer_epoch,
        transaction_result: false,
        topics: topics.collect(),
        coordinator_epoch: coordinator_epoch,
    });
    message!(WriteTxnMarkersRequest {
        markers: vec![marker]
    })
}

fn marker_results(response: WriteTxnMarkersResponse) -> PartitionResults<()> {
    response
        .markers
        .into_iter()
        .flat_map(|marker| marker.topics)
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |found| {
                let tp = TopicPartition::new(&*topic.name, found.partition_index);
                (tp, ClientError::check_mutation(found.error_code, None))
            })
        })
        .collect()
}

async fn fence(call: Call, transactional_id: String) -> Result<(i64, i16), ClientError> {
    let name = transactional_id.clone();
    let timeout_ms = call.timeout_ms();
    let build = move |_| {
        message!(InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
        })
    };
    let key = (CoordinatorType::Transaction, &*transactional_id);
    let error = |response: &InitProducerIdResponse| Some(response.error_code);
    let (_, response) = call
        .send_to_coordinator(key, Intent::Mutation, build, error)
        .await?;
    ClientError::check_mutation(response.error_code, None)?;
    Ok((response.producer_id, response.producer_epoch))
}
