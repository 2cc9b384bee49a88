//! Transactions and their producers: looking for those that hang, and ending them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::asking::{ByTopic, Call, Intent, by_topic};
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::Coordinated;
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

/// From this version on ListTransactions knows durations, and from that on patterns.
const DURATIONS_FROM: i16 = 1;
const PATTERNS_FROM: i16 = 2;

/// Which transactions are listed; all of them if nothing is said.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Those in one of these states, such as `Ongoing`.
    pub states: Vec<String>,
    /// Those of these producers.
    pub producer_ids: Vec<i64>,
    /// Those that have been open for longer, in milliseconds.
    pub duration_ms: Option<i64>,
    /// Those whose transactional id fits this pattern.
    pub transactional_id_pattern: Option<String>,
}

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer that has it.
    pub producer_id: i64,
    /// The state of its transaction, as Kafka names it.
    pub state: String,
}

/// A transactional id and its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The broker that coordinates it.
    pub coordinator: BrokerId,
    /// The state of its transaction, as Kafka names it.
    pub state: String,
    /// The producer that has the id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// How long a transaction may be open, in milliseconds.
    pub timeout_ms: i32,
    /// Since when one is open, in milliseconds since 1970.
    pub start_time_ms: Option<i64>,
    /// The partitions that take part.
    pub partitions: BTreeSet<TopicPartition>,
}

/// What a partition knows of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerState {
    /// The producer's id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i32,
    /// The sequence number of its last record.
    pub last_sequence: i32,
    /// The timestamp of its last batch, in milliseconds since 1970.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that ended its last transaction; `None` if there was none.
    pub coordinator_epoch: Option<i32>,
    /// Where its open transaction begins.
    pub transaction_start_offset: Option<Offset>,
}

/// An open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbortTransactionSpec {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer's id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The epoch of the coordinator in whose place the marker is written.
    pub coordinator_epoch: i32,
}

impl Admin {
    /// The transactional ids that each broker coordinates.
    ///
    /// # Errors
    /// When no broker answers; of a broker, when that one does not, or does not know a filter.
    pub async fn list_transactions(
        &self,
        filter: TransactionFilter,
    ) -> Result<Each<BrokerId, Vec<TransactionListing>>, ClientError> {
        self.call(async move |call: Call| {
            let list = |call: Call, broker| {
                let filter = filter.clone();
                async move { list(&call, broker, filter).await }
            };
            call.ask_brokers(None, list).await
        })
        .await
    }

    /// Transactional ids with their transactions.
    ///
    /// # Errors
    /// When no broker answers; of a transactional id, when there is none.
    pub async fn describe_transactions(
        &self,
        transactional_ids: Vec<String>,
    ) -> Result<Each<String, TransactionDescription>, ClientError> {
        self.call(async |call: Call| Ok(call.each(transactional_ids, describe).await))
            .await
    }

    /// The producers that partitions know, as their leaders have it, or this broker.
    ///
    /// # Errors
    /// Of a partition, when there is none, or nobody who has it answers.
    pub async fn describe_producers(
        &self,
        partitions: BTreeSet<TopicPartition>,
        broker: Option<BrokerId>,
    ) -> Result<Each<TopicPartition, Vec<ProducerState>>, ClientError> {
        self.call(async move |call: Call| {
            let asked = partitions.into_iter().map(|at| (at, ()));
            let Some(broker) = broker else {
                let build = |asked, _| producers_of(asked);
                let asked = asked.collect();
                return Ok(call.ask_leaders(asked, Intent::Ask, build, producers).await);
            };
            let asked = by_topic(asked);
            let build = move |_| producers_of(asked);
            let answer = call.ask_broker(broker, Intent::Ask, build).await?;
            Ok(producers(answer).into_iter().collect())
        })
        .await
    }

    /// Aborts a transaction in one partition, which its coordinator has forgotten.
    ///
    /// # Errors
    /// When the partition's leader is not reached, or refuses.
    pub async fn abort_transaction(&self, spec: AbortTransactionSpec) -> Result<(), ClientError> {
        self.call(async move |call: Call| {
            let (id, epoch, coordinator) = (
                spec.producer_id,
                spec.producer_epoch,
                spec.coordinator_epoch,
            );
            let build = move |asked, _| marker(asked, (id, epoch, coordinator));
            let asked = BTreeMap::from([(spec.partition, ())]);
            let told = call.ask_leaders(asked, Intent::Change, build, marked).await;
            told.into_values().collect()
        })
        .await
    }

    /// Ends the producers that have these transactional ids, and aborts what they have open. Gives the
    /// producer id and the epoch that each id has now.
    ///
    /// # Errors
    /// When no broker answers; of a transactional id, when its coordinator refuses.
    pub async fn fence_producers(
        &self,
        transactional_ids: Vec<String>,
    ) -> Result<Each<String, (i64, i16)>, ClientError> {
        self.call(async |call: Call| Ok(call.each(transactional_ids, fence).await))
            .await
    }

    /// Aborts the open transaction of a transactional id, and ends its producer.
    ///
    /// # Errors
    /// When the coordinator is not reached, or refuses.
    pub async fn force_terminate_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<(), ClientError> {
        let fenced = self.fence_producers(vec![transactional_id.to_owned()]);
        let mut results = fenced.await?.into_values();
        results.try_for_each(|result| result.map(|_| ()))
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
    let answer = call.ask_broker(broker, Intent::Ask, build).await?;
    ClientError::of_answer(answer.error_code, None)?;
    if let Some(state) = answer.unknown_state_filters.first() {
        let sentence = format!("no transaction is ever in the state `{state}`");
        return Err(ClientError::Invalid(sentence));
    }
    let found = answer.transaction_states.into_iter();
    let found = found.map(|one| TransactionListing {
        transactional_id: one.transactional_id.to_string(),
        producer_id: one.producer_id,
        state: one.transaction_state.to_string(),
    });
    Ok(found.collect())
}

async fn describe(
    call: Call,
    transactional_id: String,
) -> Result<TransactionDescription, ClientError> {
    let name = transactional_id.clone();
    let build = move |_| {
        message!(DescribeTransactionsRequest {
            transactional_ids: vec![name.into()]
        })
    };
    let key = (Coordinated::Transaction, &*transactional_id);
    let answer = call.ask_coordinator(key, Intent::Ask, build, |answer| {
        answer.transaction_states.first().map(|one| one.error_code)
    });
    let (coordinator, answer) = answer.await?;
    let found = answer.transaction_states.into_iter().next();
    let found = found.unwrap_or_default();
    ClientError::of_answer(found.error_code, None)?;
    let partitions = found.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(&*topic.topic);
        let at = move |number| TopicPartition::new(Arc::clone(&name), number);
        topic.partitions.into_iter().map(at)
    });
    let start = found.transaction_start_time_ms;
    Ok(TransactionDescription {
        coordinator,
        state: found.transaction_state.to_string(),
        producer_id: found.producer_id,
        producer_epoch: found.producer_epoch,
        timeout_ms: found.transaction_timeout_ms,
        start_time_ms: (start >= 0).then_some(start),
        partitions: partitions.collect(),
    })
}

fn producers_of(asked: ByTopic<()>) -> DescribeProducersRequest {
    let topics = asked.into_iter().map(|(name, partitions)| {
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

type Told<T> = Vec<(TopicPartition, Result<T, ClientError>)>;

fn producers(answer: DescribeProducersResponse) -> Told<Vec<ProducerState>> {
    let partitions = answer.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let at = TopicPartition::new(&*topic.name, found.partition_index);
            let told = ClientError::of_answer(found.error_code, found.error_message.as_deref());
            let active = found.active_producers.into_iter();
            let active = active.map(|one| ProducerState {
                producer_id: one.producer_id,
                producer_epoch: one.producer_epoch,
                last_sequence: one.last_sequence,
                last_timestamp: one.last_timestamp,
                coordinator_epoch: (one.coordinator_epoch >= 0).then_some(one.coordinator_epoch),
                transaction_start_offset: (one.current_txn_start_offset >= 0)
                    .then_some(Offset(one.current_txn_start_offset)),
            });
            (at, told.map(|()| active.collect()))
        })
    });
    partitions.collect()
}

fn marker(
    asked: ByTopic<()>,
    (producer_id, producer_epoch, coordinator_epoch): (i64, i16, i32),
) -> WriteTxnMarkersRequest {
    let topics = asked.into_iter().map(|(name, partitions)| {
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

fn marked(answer: WriteTxnMarkersResponse) -> Told<()> {
    let topics = answer.markers.into_iter().flat_map(|marker| marker.topics);
    let partitions = topics.flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let at = TopicPartition::new(&*topic.name, found.partition_index);
            (at, ClientError::of_change(found.error_code, None))
        })
    });
    partitions.collect()
}

async fn fence(call: Call, transactional_id: String) -> Result<(i64, i16), ClientError> {
    let (name, timeout_ms) = (transactional_id.clone(), call.timeout_ms());
    let build = move |_| {
        message!(InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
        })
    };
    let key = (Coordinated::Transaction, &*transactional_id);
    let error = |answer: &InitProducerIdResponse| Some(answer.error_code);
    let answer = call.ask_coordinator(key, Intent::Change, build, error);
    let (_, answer) = answer.await?;
    ClientError::of_change(answer.error_code, None)?;
    Ok((answer.producer_id, answer.producer_epoch))
}
