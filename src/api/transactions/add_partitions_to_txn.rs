//! AddPartitionsToTxn: adds partitions to a producer's transaction.
//!
//! Clients use versions up to 3. From version 4 on, brokers use it to verify or add partitions on
//! behalf of producers (KIP-890).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::common::{CLIENT_WAIT, code_for, failure};
use crate::errors::transaction_code;
use crate::gateway::{CoordinatorRequest, Gateway};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, Reply, Request};
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId, is_internal};
use milena_wire::protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_wire::protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use milena_wire::protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, StrBytes,
};

const FIRST_FENCED: i16 = 2;
/// The first version that only brokers send. It batches several transactions.
const FIRST_BROKER_ONLY: i16 = 4;
/// How long a broker's request waits for the previous transaction to complete. It is short because
/// other transactions share the request.
const BROKER_WAIT: Duration = Duration::from_millis(20);

type Partition = (Arc<str>, i32);
type Results = Vec<(Partition, ErrorCode)>;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AddPartitionsToTxnRequest,
    version: i16,
    context: &RequestContext,
) -> AddPartitionsToTxnResponse {
    if version >= FIRST_BROKER_ONLY {
        return handle_batched(gateway, request, version, context).await;
    }
    let transaction = message!(AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
    });
    let results = add(gateway, &transaction, version, context).results().await;
    message!(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: by_topic(results),
    })
}

async fn handle_batched(
    gateway: &Gateway,
    request: AddPartitionsToTxnRequest,
    version: i16,
    context: &RequestContext,
) -> AddPartitionsToTxnResponse {
    if !authorize(context, Operation::ClusterAction, Resource::Cluster) {
        return message!(AddPartitionsToTxnResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
        });
    }
    // Send all requests before awaiting the first reply.
    let pending: Vec<(StrBytes, PendingAdd)> = request
        .transactions
        .into_iter()
        .map(|transaction| {
            let pending = add(gateway, &transaction, version, context);
            (transaction.transactional_id, pending)
        })
        .collect();
    let mut results = Vec::with_capacity(pending.len());
    for (id, pending) in pending {
        results.push(message!(AddPartitionsToTxnResult {
            transactional_id: id,
            topic_results: by_topic(pending.results().await),
        }));
    }
    message!(AddPartitionsToTxnResponse {
        results_by_transaction: results,
    })
}

/// The partitions of one transaction: rejected by the handler, or sent to the coordinator.
enum PendingAdd {
    Refused(Results),
    Sent(Vec<Partition>, i16, LocalBoxFuture<'static, Reply>),
}

impl PendingAdd {
    async fn results(self) -> Results {
        let (partitions, version, reply) = match self {
            PendingAdd::Refused(results) => return results,
            PendingAdd::Sent(partitions, version, reply) => (partitions, version, reply.await),
        };
        match reply {
            Reply::AddPartitions(results) => {
                let codes = results
                    .into_iter()
                    .map(|result| result.map_or_else(transaction_code, |()| ErrorCode::None));
                partitions.into_iter().zip(codes).collect()
            }
            reply => all(partitions, code_for(failure(reply), version, FIRST_FENCED)),
        }
    }
}

fn add(
    gateway: &Gateway,
    transaction: &AddPartitionsToTxnTransaction,
    version: i16,
    context: &RequestContext,
) -> PendingAdd {
    let id = &*transaction.transactional_id;
    let partitions = partitions(&transaction.topics);
    let from_broker = version >= FIRST_BROKER_ONLY;
    if !from_broker && !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        let refused = all(partitions, ErrorCode::TransactionalIdAuthorizationFailed);
        return PendingAdd::Refused(refused);
    }
    let image = gateway.image.load();
    let partition_error = |(topic, index): &Partition| {
        let may_write = || authorize(context, Operation::Write, Resource::Topic(topic));
        if !from_broker && (is_internal(topic) || !may_write()) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        (!exists(&image, topic, *index)).then_some(ErrorCode::UnknownTopicOrPartition)
    };
    if partitions.iter().any(|it| partition_error(it).is_some()) {
        let result = |partition| {
            let partition_error = partition_error(&partition);
            (
                partition,
                partition_error.unwrap_or(ErrorCode::OperationNotAttempted),
            )
        };
        return PendingAdd::Refused(partitions.into_iter().map(result).collect());
    }
    let call = CoordinatorRequest {
        request: Request::AddPartitions(AddPartitions {
            producer_id: ProducerId(transaction.producer_id),
            producer_epoch: ProducerEpoch(transaction.producer_epoch),
            partitions: partitions.clone(),
            verify_only: transaction.verify_only,
            version: if from_broker {
                ClientVersion::V2
            } else {
                ClientVersion::V1
            },
        }),
        wait: if from_broker {
            BROKER_WAIT
        } else {
            CLIENT_WAIT
        },
        fresh: None,
    };
    let reply = gateway.transactions.send(id, call);
    PendingAdd::Sent(partitions, version, reply)
}

fn exists(image: &Image, topic: &str, index: i32) -> bool {
    let topic = image.topic(topic);
    topic.is_some_and(|topic| topic.partition(index).is_some())
}

fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<Partition> {
    topics
        .iter()
        .flat_map(|topic| {
            // Copy the name, because a slice would keep the whole request frame alive.
            let name: Arc<str> = Arc::from(&*topic.name);
            topic
                .partitions
                .iter()
                .map(move |index| (Arc::clone(&name), *index))
        })
        .collect()
}

fn all(partitions: Vec<Partition>, error: ErrorCode) -> Results {
    partitions
        .into_iter()
        .map(|partition| (partition, error))
        .collect()
}

fn by_topic(results: Results) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut topics: BTreeMap<Arc<str>, Vec<AddPartitionsToTxnPartitionResult>> = BTreeMap::new();
    for ((topic, index), error) in results {
        let result = message!(AddPartitionsToTxnPartitionResult {
            partition_index: index,
            partition_error_code: error.code(),
        });
        topics.entry(topic).or_default().push(result);
    }
    topics
        .into_iter()
        .map(|(name, results)| {
            message!(AddPartitionsToTxnTopicResult {
                name: (&*name).into(),
                results_by_partition: results,
            })
        })
        .collect()
}
