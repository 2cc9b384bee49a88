//! Sends AddPartitionsToTxn to the coordinator of a transactional id, on this broker or on another.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::VerifierParts;
use crate::coordinator::peers::Peers;
use crate::coordinator::router::partition_of;
use crate::runtime::gather::gather;
use crate::transactions::messages::TransactionCall;
use milena_coordination::transaction::messages::{AddPartitions, Reply, Request, TransactionError};
use milena_metadata::Image;
use milena_net::connector::Connector;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, Moment, TRANSACTION_STATE};
use milena_wire::protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_wire::protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

/// The maximum number of transactions per request.
const TRANSACTIONS_MAX: usize = 1_000;

/// One result per partition, in request order.
type Results = Vec<Result<(), TransactionError>>;

/// A client for all transaction coordinators in the cluster.
pub(super) struct Coordinators(Rc<Inner>);

struct Inner {
    parts: VerifierParts,
    peers: Peers<QueuedRequest>,
}

/// A request that is queued for another broker.
struct QueuedRequest {
    id: Arc<str>,
    request: AddPartitions,
    reply_to: oneshot::Sender<Result<Results, TransactionError>>,
}

impl Coordinators {
    pub(super) fn new(parts: VerifierParts) -> Coordinators {
        let peers = Peers::new(parts.peers.clone(), format!("verifier-{}", parts.broker));
        Coordinators(Rc::new(Inner { parts, peers }))
    }

    /// Fails the requests to brokers that are gone.
    pub(super) fn retain_alive(&self, image: &Image) {
        self.0.peers.retain_alive(image);
    }

    /// Sends a request. One that adds partitions is retried for a limited time on
    /// CONCURRENT_TRANSACTIONS.
    pub(super) fn send(
        &self,
        id: Arc<str>,
        request: AddPartitions,
    ) -> impl Future<Output = Results> + use<> {
        let inner = Rc::clone(&self.0);
        async move {
            let (backoff, timeout) = inner.parts.retry;
            let until = inner.parts.clock.now() + timeout;
            loop {
                let results = inner.send_once(&id, &request, until).await;
                let is_completing =
                    results.contains(&Err(TransactionError::ConcurrentTransactions));
                if request.verify_only || !is_completing || inner.parts.clock.now() >= until {
                    return results;
                }
                tokio::time::sleep(backoff).await;
            }
        }
    }
}

impl Inner {
    async fn send_once(&self, id: &Arc<str>, request: &AddPartitions, until: Moment) -> Results {
        let image = self.parts.image.load_full();
        let results = match coordinator_of(&image, id) {
            Some((partition, leader)) if leader == self.parts.broker => {
                self.send_local(partition, id, request, until).await
            }
            Some((_, leader)) => self.send_remote(&image, leader, id, request).await,
            None => Err(TransactionError::CoordinatorNotAvailable),
        };
        results.unwrap_or_else(|error| vec![Err(error); request.partitions.len()])
    }

    async fn send_local(
        &self,
        partition: i32,
        id: &Arc<str>,
        request: &AddPartitions,
        until: Moment,
    ) -> Result<Results, TransactionError> {
        let (slots, replies) = gather(1);
        for slot in slots {
            let call = TransactionCall {
                id: Arc::clone(id),
                request: Request::AddPartitions(request.clone()),
                until,
                fresh: None,
                slot,
            };
            self.parts.router.send(partition, call);
        }
        match replies.all().await.pop().flatten() {
            Some(Reply::AddPartitions(results)) => Ok(results),
            Some(Reply::Failed(error)) => Err(error),
            Some(_) | None => Err(TransactionError::NotCoordinator),
        }
    }

    async fn send_remote(
        &self,
        image: &Image,
        broker: BrokerId,
        id: &Arc<str>,
        request: &AddPartitions,
    ) -> Result<Results, TransactionError> {
        let (reply_to, response) = oneshot::channel();
        let queued = QueuedRequest {
            id: Arc::clone(id),
            request: request.clone(),
            reply_to,
        };
        self.peers.send(image, broker, queued, send_requests);
        response
            .await
            .unwrap_or(Err(TransactionError::CoordinatorNotAvailable))
    }
}

/// Sends one request at a time and batches the entries that arrive meanwhile, because the receiver
/// processes requests sequentially.
async fn send_requests(connector: Connector, mut queue: mpsc::UnboundedReceiver<QueuedRequest>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, TRANSACTIONS_MAX).await > 0 {
        let request = message!(AddPartitionsToTxnRequest {
            transactions: batch.iter().map(transaction).collect(),
        });
        let response = connector.send(request).await;
        if let Err(error) = &response {
            log::debug!(
                "AddPartitionsToTxn request to the transaction coordinator failed: {error}"
            );
        }
        for queued in batch.drain(..) {
            let result = match &response {
                Ok(response) => results_of(response, &queued),
                Err(_) => Err(TransactionError::CoordinatorNotAvailable),
            };
            // The caller is gone only if the broker is shutting down.
            let _ = queued.reply_to.send(result);
        }
    }
}

/// Returns the `__transaction_state` partition of a transactional id, and its leader.
fn coordinator_of(image: &Image, id: &str) -> Option<(i32, BrokerId)> {
    let topic = image.topic(TRANSACTION_STATE)?;
    let partition = partition_of(id, i32::try_from(topic.partitions.len()).ok()?)?;
    let leader = topic.partition(partition)?.leader;
    (leader != BrokerId::NONE).then_some((partition, leader))
}

fn transaction(queued: &QueuedRequest) -> AddPartitionsToTxnTransaction {
    let request = &queued.request;
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in &request.partitions {
        topics.entry(topic).or_default().push(*index);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: partitions,
        })
    });
    message!(AddPartitionsToTxnTransaction {
        transactional_id: (&*queued.id).into(),
        producer_id: request.producer_id.0,
        producer_epoch: request.producer_epoch.0,
        verify_only: request.verify_only,
        topics: topics.collect(),
    })
}

fn results_of(
    response: &AddPartitionsToTxnResponse,
    queued: &QueuedRequest,
) -> Result<Results, TransactionError> {
    result_of(response.error_code)?;
    let topics = response
        .results_by_transaction
        .iter()
        .find(|result| *result.transactional_id == *queued.id)
        .map_or(&[][..], |result| &result.topic_results);
    let mut codes: HashMap<(&str, i32), i16> = HashMap::new();
    for topic in topics {
        codes.extend(topic.results_by_partition.iter().map(|partition| {
            let key = (&*topic.name, partition.partition_index);
            (key, partition.partition_error_code)
        }));
    }
    let results = queued.request.partitions.iter().map(|(topic, index)| {
        let code = codes.get(&(&**topic, *index));
        code.map_or(Err(TransactionError::CoordinatorNotAvailable), |code| {
            result_of(*code)
        })
    });
    Ok(results.collect())
}

/// Converts an error code from a remote coordinator.
fn result_of(code: i16) -> Result<(), TransactionError> {
    Err(match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => return Ok(()),
        Some(ErrorCode::InvalidProducerIdMapping) => TransactionError::InvalidProducerIdMapping,
        Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => {
            TransactionError::ProducerFenced
        }
        Some(ErrorCode::ConcurrentTransactions) => TransactionError::ConcurrentTransactions,
        Some(ErrorCode::InvalidTxnState | ErrorCode::ClusterAuthorizationFailed) => {
            TransactionError::InvalidTxnState
        }
        Some(ErrorCode::TransactionAbortable) => TransactionError::TransactionAbortable,
        Some(ErrorCode::NotCoordinator) => TransactionError::NotCoordinator,
        Some(ErrorCode::CoordinatorLoadInProgress) => TransactionError::LoadInProgress,
        _ => TransactionError::CoordinatorNotAvailable,
    })
}
