//! Sends AddPartitionsToTxn to the coordinator of a transactional id, on this broker or on another.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::VerifierParts;
use crate::coordinator::router::partition_of;
use crate::runtime::gather::gather;
use crate::transactions::messages::TransactionCall;
use milena_coordination::transaction::messages::{AddPartitions, Reply, Request, TransactionError};
use milena_metadata::Image;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, Moment, TRANSACTION_STATE};
use milena_wire::protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_wire::protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

/// The maximum number of transactions per request.
const TRANSACTIONS_MAX: usize = 1_000;

/// One result per partition, in request order.
type Answers = Vec<Result<(), TransactionError>>;
/// A broker's host and port.
type Address = (String, u16);

/// A client for all transaction coordinators in the cluster.
pub(super) struct Coordinators(Rc<Shared>);

struct Shared {
    parts: VerifierParts,
    /// Connections to other brokers.
    peers: RefCell<BTreeMap<BrokerId, Peer>>,
}

/// The connection to another broker, closed on drop.
struct Peer {
    address: Address,
    questions: mpsc::UnboundedSender<Asked>,
}

/// A request that is queued for another broker.
struct Asked {
    id: Arc<str>,
    question: AddPartitions,
    told: oneshot::Sender<Result<Answers, TransactionError>>,
}

impl Coordinators {
    pub(super) fn new(parts: VerifierParts) -> Coordinators {
        Coordinators(Rc::new(Shared {
            parts,
            peers: RefCell::default(),
        }))
    }

    /// Sends a request. One that adds partitions is retried for a limited time on
    /// CONCURRENT_TRANSACTIONS.
    pub(super) fn ask(
        &self,
        id: Arc<str>,
        question: AddPartitions,
    ) -> impl Future<Output = Answers> + use<> {
        let shared = Rc::clone(&self.0);
        async move {
            let (pause, timeout) = shared.parts.retry;
            let until = shared.parts.clock.now() + timeout;
            loop {
                let answers = shared.ask_once(&id, &question, until).await;
                let is_completing =
                    answers.contains(&Err(TransactionError::ConcurrentTransactions));
                if question.verify_only || !is_completing || shared.parts.clock.now() >= until {
                    return answers;
                }
                tokio::time::sleep(pause).await;
            }
        }
    }
}

impl Shared {
    async fn ask_once(&self, id: &Arc<str>, question: &AddPartitions, until: Moment) -> Answers {
        let image = self.parts.image.load_full();
        let answers = match coordinator_of(&image, id) {
            Some((partition, leader)) if leader == self.parts.broker => {
                self.ask_here(partition, id, question, until).await
            }
            Some((_, leader)) => self.ask_there(&image, leader, id, question).await,
            None => Err(TransactionError::CoordinatorNotAvailable),
        };
        answers.unwrap_or_else(|error| vec![Err(error); question.partitions.len()])
    }

    async fn ask_here(
        &self,
        partition: i32,
        id: &Arc<str>,
        question: &AddPartitions,
        until: Moment,
    ) -> Result<Answers, TransactionError> {
        let (slots, replies) = gather(1);
        for slot in slots {
            let ask = TransactionCall {
                id: Arc::clone(id),
                request: Request::AddPartitions(question.clone()),
                until,
                fresh: None,
                slot,
            };
            self.parts.router.send(partition, ask);
        }
        match replies.all().await.pop().flatten() {
            Some(Reply::AddPartitions(answers)) => Ok(answers),
            Some(Reply::Failed(error)) => Err(error),
            Some(_) | None => Err(TransactionError::NotCoordinator),
        }
    }

    async fn ask_there(
        &self,
        image: &Image,
        broker: BrokerId,
        id: &Arc<str>,
        question: &AddPartitions,
    ) -> Result<Answers, TransactionError> {
        let (told, answer) = oneshot::channel();
        let asked = Asked {
            id: Arc::clone(id),
            question: question.clone(),
            told,
        };
        self.send(image, broker, asked)
            .ok_or(TransactionError::CoordinatorNotAvailable)?;
        let unanswered = |_| Err(TransactionError::CoordinatorNotAvailable);
        answer.await.unwrap_or_else(unanswered)
    }

    /// Queues a request for a broker, reconnecting if its address has changed.
    fn send(&self, image: &Image, broker: BrokerId, asked: Asked) -> Option<()> {
        let parts = &self.parts;
        let mut endpoints = image.brokers.get(&broker)?.endpoints.iter();
        let endpoint = endpoints.find(|endpoint| *endpoint.listener == *parts.listener)?;
        let address = (endpoint.host.clone(), endpoint.port);
        let mut peers = self.peers.borrow_mut();
        if peers
            .get(&broker)
            .is_none_or(|peer| peer.address != address)
        {
            peers.insert(broker, Peer::start(parts, broker, address));
        }
        peers.get(&broker)?.questions.send(asked).ok()
    }
}

impl Peer {
    fn start(parts: &VerifierParts, broker: BrokerId, address: Address) -> Peer {
        let options = ConnectorOptions {
            client_id: format!("verifier-{}", parts.broker),
            request_timeout: parts.timeout,
            ..ConnectorOptions::default()
        };
        let (network, random) = (Arc::clone(&parts.network), Arc::clone(&parts.random));
        let check = PeerCheck::broker(&parts.cluster_id, broker);
        let connector =
            Connector::start_checked(network, (&address.0, address.1), check, options, random);
        let (questions, queue) = mpsc::unbounded_channel();
        actix_rt::spawn(send_requests(connector, queue));
        Peer { address, questions }
    }
}

/// Sends one request at a time and batches the entries that arrive meanwhile, because the receiver
/// processes requests sequentially.
async fn send_requests(connector: Connector, mut queue: mpsc::UnboundedReceiver<Asked>) {
    let mut asked = Vec::new();
    while queue.recv_many(&mut asked, TRANSACTIONS_MAX).await > 0 {
        let request = message!(AddPartitionsToTxnRequest {
            transactions: asked.iter().map(transaction).collect(),
        });
        let answer = connector.send(request).await;
        if let Err(error) = &answer {
            log::debug!(
                "AddPartitionsToTxn request to the transaction coordinator failed: {error}"
            );
        }
        for asked in asked.drain(..) {
            let told = match &answer {
                Ok(answer) => read(answer, &asked),
                Err(_) => Err(TransactionError::CoordinatorNotAvailable),
            };
            // The caller is gone only if the broker is shutting down.
            let _ = asked.told.send(told);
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

fn transaction(asked: &Asked) -> AddPartitionsToTxnTransaction {
    let question = &asked.question;
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in &question.partitions {
        topics.entry(topic).or_default().push(*index);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: partitions,
        })
    });
    message!(AddPartitionsToTxnTransaction {
        transactional_id: (&*asked.id).into(),
        producer_id: question.producer_id.0,
        producer_epoch: question.producer_epoch.0,
        verify_only: question.verify_only,
        topics: topics.collect(),
    })
}

fn read(answer: &AddPartitionsToTxnResponse, asked: &Asked) -> Result<Answers, TransactionError> {
    result_of(answer.error_code)?;
    let topics = answer
        .results_by_transaction
        .iter()
        .find(|result| *result.transactional_id == *asked.id)
        .map_or(&[][..], |result| &result.topic_results);
    let mut codes: HashMap<(&str, i32), i16> = HashMap::new();
    for topic in topics {
        codes.extend(topic.results_by_partition.iter().map(|partition| {
            let key = (&*topic.name, partition.partition_index);
            (key, partition.partition_error_code)
        }));
    }
    let answers = asked.question.partitions.iter().map(|(topic, index)| {
        let code = codes.get(&(&**topic, *index));
        code.map_or(Err(TransactionError::CoordinatorNotAvailable), |code| {
            result_of(*code)
        })
    });
    Ok(answers.collect())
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
