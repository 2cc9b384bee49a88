//! AddPartitionsToTxn: a producer is about to write to partitions in its transaction; or, from version 4
//! on, brokers ask whether producers have said so, or say it for them (KIP-890).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::errors::transaction_code;
use super::gateway::{Gateway, TransactionQuestion};
use super::request_context::{Operation, RequestContext, Resource, authorize};
use super::transactions::{CLIENT_WAIT, code_for, failure};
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
/// Since this version brokers ask, for many transactions at once.
const FIRST_OF_BROKERS: i16 = 4;
/// How long brokers wait for the end of the transaction before; others are in the same request.
const BROKER_WAIT: Duration = Duration::from_millis(20);

type Partition = (Arc<str>, i32);
type Results = Vec<(Partition, ErrorCode)>;

/// Handles one request.
pub(super) async fn handle(
    gateway: &Gateway,
    request: AddPartitionsToTxnRequest,
    version: i16,
    context: &RequestContext,
) -> AddPartitionsToTxnResponse {
    if version >= FIRST_OF_BROKERS {
        return of_brokers(gateway, request, version, context).await;
    }
    let transaction = message!(AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
    });
    let results = add(gateway, &transaction, version, context).answer().await;
    message!(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: by_topic(results),
    })
}

async fn of_brokers(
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
    // All are asked before the first answer is waited for.
    let asked: Vec<(StrBytes, Asked)> = request
        .transactions
        .into_iter()
        .map(|transaction| {
            let asked = add(gateway, &transaction, version, context);
            (transaction.transactional_id, asked)
        })
        .collect();
    let mut results = Vec::with_capacity(asked.len());
    for (id, asked) in asked {
        results.push(message!(AddPartitionsToTxnResult {
            transactional_id: id,
            topic_results: by_topic(asked.answer().await),
        }));
    }
    message!(AddPartitionsToTxnResponse {
        results_by_transaction: results,
    })
}

/// Partitions of one transaction, and what becomes of them.
enum Asked {
    Refused(Results),
    Sent(Vec<Partition>, i16, LocalBoxFuture<'static, Reply>),
}

impl Asked {
    async fn answer(self) -> Results {
        let (partitions, version, reply) = match self {
            Asked::Refused(results) => return results,
            Asked::Sent(partitions, version, reply) => (partitions, version, reply.await),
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
) -> Asked {
    let id = &*transaction.transactional_id;
    let partitions = partitions(&transaction.topics);
    let is_of_broker = version >= FIRST_OF_BROKERS;
    if !is_of_broker && !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        let refused = all(partitions, ErrorCode::TransactionalIdAuthorizationFailed);
        return Asked::Refused(refused);
    }
    let image = gateway.image.load();
    let objection = |(topic, index): &Partition| {
        let may_write = || authorize(context, Operation::Write, Resource::Topic(topic));
        if !is_of_broker && (is_internal(topic) || !may_write()) {
            return Some(ErrorCode::TopicAuthorizationFailed);
        }
        (!exists(&image, topic, *index)).then_some(ErrorCode::UnknownTopicOrPartition)
    };
    if partitions.iter().any(|it| objection(it).is_some()) {
        let result = |partition| {
            let objection = objection(&partition);
            (
                partition,
                objection.unwrap_or(ErrorCode::OperationNotAttempted),
            )
        };
        return Asked::Refused(partitions.into_iter().map(result).collect());
    }
    let question = TransactionQuestion {
        request: Request::AddPartitions(AddPartitions {
            producer_id: ProducerId(transaction.producer_id),
            producer_epoch: ProducerEpoch(transaction.producer_epoch),
            partitions: partitions.clone(),
            verify_only: transaction.verify_only,
            version: match is_of_broker {
                true => ClientVersion::V2,
                false => ClientVersion::V1,
            },
        }),
        wait: if is_of_broker {
            BROKER_WAIT
        } else {
            CLIENT_WAIT
        },
        fresh: None,
    };
    let reply = gateway.transactions.ask(id, question);
    Asked::Sent(partitions, version, reply)
}

fn exists(image: &Image, topic: &str, index: i32) -> bool {
    let topic = image.topic(topic);
    topic.is_some_and(|topic| topic.partition(index).is_some())
}

fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Vec<Partition> {
    let partitions = topics.iter().flat_map(|topic| {
        // A name of its own: a slice of the request would keep its frame.
        let name: Arc<str> = Arc::from(&*topic.name);
        let indexes = topic.partitions.iter();
        indexes.map(move |index| (Arc::clone(&name), *index))
    });
    partitions.collect()
}

fn all(partitions: Vec<Partition>, error: ErrorCode) -> Results {
    let partitions = partitions.into_iter();
    partitions.map(|partition| (partition, error)).collect()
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
    let topics = topics.into_iter().map(|(name, results)| {
        message!(AddPartitionsToTxnTopicResult {
            name: (&*name).into(),
            results_by_partition: results,
        })
    });
    topics.collect()
}
