//! What a transactional producer asks its coordinator, and the group's.
//!
//! Each request may be sent again: it says whose transaction is meant, and the coordinator answers the same
//! (KIP-360, KIP-890). Invariant: an error that is not [`ClientError::Undecided`] had no effect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::super::lock;
use super::super::queue::Identity;
use super::state::Protocol;
use crate::cluster::{Cluster, Coordinated, ask_within};
use crate::{ClientError, ConsumerGroupMetadata, OffsetAndMetadata};
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, ProducerEpoch, ProducerId, TopicPartition};
use milena_wire::protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_wire::protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiVersionsRequest, EndTxnRequest,
    InitProducerIdRequest, RequestResponsePair, TxnOffsetCommitRequest,
};

/// The pause while the transaction before is ending, which is soon over.
const ENDING_PAUSE: Duration = Duration::from_millis(20);
/// The feature that says by which rules transactions go, and the level of the new ones.
const TRANSACTION_VERSION: &str = "transaction.version";
const LEVEL_OF_V2: i16 = 2;

type Versions = (i16, i16);
/// InitProducerId that can go on after an error; and the one with two phases (KIP-939).
const INIT: Versions = (3, 5);
const INIT_IN_TWO_PHASES: Versions = (6, 6);
/// AddPartitionsToTxn of clients.
const ADD_PARTITIONS: Versions = (0, 3);

/// See the module. Clones are the same.
#[derive(Clone)]
pub(super) struct Coordinator {
    pub(super) id: Arc<str>,
    pub(super) timeout_ms: i32,
    pub(super) max_block: Duration,
    /// Who it was last.
    pub(super) known: Arc<Mutex<Option<BrokerId>>>,
}

/// What a producer is told when it begins.
pub(super) struct Initialised {
    pub(super) identity: Identity,
    pub(super) protocol: Protocol,
    /// The transaction that was kept, if there is one.
    pub(super) kept: Option<Identity>,
}

/// The end of a transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub(super) producer: Identity,
    pub(super) protocol: Protocol,
    pub(super) committed: bool,
    /// Whether it was asked for before, and nobody knows what became of that.
    pub(super) is_repeated: bool,
}

/// How a producer begins in two phases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TwoPhases {
    /// An open transaction is kept for its decision.
    pub(super) keeps: bool,
}

impl Coordinator {
    /// Takes the transactional id over from whoever had it, or goes on after an error as `before`.
    pub(super) async fn initialise(
        &self,
        cluster: &Cluster,
        before: Identity,
        phases: Option<TwoPhases>,
    ) -> Result<Initialised, ClientError> {
        let protocol = self.protocol(cluster).await?;
        if phases.is_some() && protocol == Protocol::V1 {
            return Err(ClientError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some("two-phase commit needs transaction.version=2".to_owned()),
            });
        }
        let request = message!(InitProducerIdRequest {
            transactional_id: Some((&*self.id).into()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: before.id.0,
            producer_epoch: before.epoch.0,
            enable2_pc: phases.is_some(),
            keep_prepared_txn: phases.is_some_and(|phases| phases.keeps),
        });
        let versions = if phases.is_some() {
            INIT_IN_TWO_PHASES
        } else {
            INIT
        };
        let code = |answer: &_| code_of::<InitProducerIdRequest>(answer, |it| it.error_code);
        let answer = self.ask(cluster, versions, request, code).await?;
        let identity = |id, epoch| Identity {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        };
        let kept = identity(
            answer.ongoing_txn_producer_id,
            answer.ongoing_txn_producer_epoch,
        );
        Ok(Initialised {
            identity: identity(answer.producer_id, answer.producer_epoch),
            protocol,
            kept: (kept.id != ProducerId::NONE).then_some(kept),
        })
    }

    /// The rules that the cluster has finalized.
    async fn protocol(&self, cluster: &Cluster) -> Result<Protocol, ClientError> {
        let request = |_| {
            message!(ApiVersionsRequest {
                client_software_name: "milena".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
            })
        };
        let answer = cluster.ask_any(self.deadline(), request).await?;
        ClientError::of_answer(answer.error_code, None)?;
        let mut features = answer.finalized_features.iter();
        let feature = features.find(|feature| *feature.name == *TRANSACTION_VERSION);
        Ok(match feature {
            Some(feature) if feature.max_version_level >= LEVEL_OF_V2 => Protocol::V2,
            _ => Protocol::V1,
        })
    }

    /// Names partitions before they are written to.
    pub(super) async fn add_partitions(
        &self,
        cluster: &Cluster,
        producer: Identity,
        partitions: Vec<(Arc<str>, i32)>,
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
        for (topic, index) in partitions {
            topics.entry(topic).or_default().push(index);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            message!(AddPartitionsToTxnTopic {
                name: (&*name).into(),
                partitions: partitions,
            })
        });
        let request = message!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: (&*self.id).into(),
            v3_and_below_producer_id: producer.id.0,
            v3_and_below_producer_epoch: producer.epoch.0,
            v3_and_below_topics: topics.collect(),
        });
        let code = |answer: &_| {
            code_of::<AddPartitionsToTxnRequest>(answer, |answer| {
                let topics = answer.results_by_topic_v3_and_below.iter();
                let results = topics.flat_map(|topic| &topic.results_by_partition);
                worst(results.map(|result| result.partition_error_code))
            })
        };
        self.ask(cluster, ADD_PARTITIONS, request, code).await?;
        Ok(())
    }

    /// Commits or aborts; gives who the producer is afterwards.
    pub(super) async fn end(
        &self,
        cluster: &Cluster,
        ending: Ending,
    ) -> Result<Identity, ClientError> {
        let producer = ending.producer;
        let request = message!(EndTxnRequest {
            transactional_id: (&*self.id).into(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            committed: ending.committed,
        });
        let versions = match ending.protocol {
            Protocol::V1 => (0, 4),
            Protocol::V2 => (5, 5),
        };
        let code = |answer: &_| code_of::<EndTxnRequest>(answer, |it| it.error_code);
        let asked = Asked {
            is_uncertain: ending.is_repeated,
            ..self.own()
        };
        let answer = self.ask_of(cluster, asked, versions, request, code).await;
        match ending.protocol {
            // After an abort the sequences of what was given up are missing: another epoch has none.
            Protocol::V1 if !ending.committed => {
                match answer {
                    // The coordinator never heard of the transaction, or has given the next epoch already and
                    // the answer was lost. It gives it now, unless another producer has taken over.
                    Ok(_) | Err(ClientError::MustAbort(_) | ClientError::Fenced(_)) => {}
                    Err(error) => return Err(error),
                }
                let next = self.initialise(cluster, producer, None).await?;
                Ok(next.identity)
            }
            Protocol::V1 => answer.map(|_| producer),
            Protocol::V2 => answer.map(|answer| Identity {
                id: ProducerId(answer.producer_id),
                epoch: ProducerEpoch(answer.producer_epoch),
            }),
        }
    }

    /// Commits a group's offsets with the transaction.
    pub(super) async fn commit_offsets(
        &self,
        cluster: &Cluster,
        (producer, protocol): (Identity, Protocol),
        offsets: Vec<(TopicPartition, OffsetAndMetadata)>,
        group: ConsumerGroupMetadata,
    ) -> Result<(), ClientError> {
        if protocol == Protocol::V1 {
            let request = message!(AddOffsetsToTxnRequest {
                transactional_id: (&*self.id).into(),
                producer_id: producer.id.0,
                producer_epoch: producer.epoch.0,
                group_id: group.group_id.as_str().into(),
            });
            let code = |answer: &_| code_of::<AddOffsetsToTxnRequest>(answer, |it| it.error_code);
            self.ask(cluster, (0, 3), request, code).await?;
        }
        let group_id = group.group_id.clone();
        let request = message!(TxnOffsetCommitRequest {
            transactional_id: (&*self.id).into(),
            group_id: group.group_id.as_str().into(),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            generation_id_or_member_epoch: group.generation,
            member_id: group.member_id.as_str().into(),
            group_instance_id: group.instance_id.as_deref().map(Into::into),
            topics: offset_topics(offsets),
        });
        let versions = match protocol {
            Protocol::V1 => (3, 4),
            Protocol::V2 => (5, 5),
        };
        let code = |answer: &_| {
            code_of::<TxnOffsetCommitRequest>(answer, |answer| {
                let results = answer.topics.iter().flat_map(|topic| &topic.partitions);
                worst(results.map(|result| result.error_code))
            })
        };
        let group = Asked {
            coordinated: Coordinated::Group,
            key: &group_id,
            known: &Mutex::default(),
            is_uncertain: false,
        };
        self.ask_of(cluster, group, versions, request, code).await?;
        Ok(())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.max_block
    }

    async fn ask<R>(
        &self,
        cluster: &Cluster,
        versions: Versions,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
    {
        self.ask_of(cluster, self.own(), versions, request, code)
            .await
    }

    /// The transaction's coordinator.
    fn own(&self) -> Asked<'_> {
        Asked {
            coordinated: Coordinated::Transaction,
            key: &self.id,
            known: &self.known,
            is_uncertain: false,
        }
    }

    /// Asks until there is an answer that lasts, or `max.block.ms` is over. An error says nothing of attempts
    /// before it, unless it is about the transaction itself.
    async fn ask_of<R>(
        &self,
        cluster: &Cluster,
        mut asked: Asked<'_>,
        versions: Versions,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
    {
        let answer = self.ask_again(cluster, &mut asked, versions, request, code);
        answer.await.map_err(|error| match error {
            ClientError::MustAbort(_) | ClientError::Fenced(_) | ClientError::Undecided(_) => error,
            _ if asked.is_uncertain => ClientError::Undecided(error.to_string()),
            _ => error,
        })
    }

    async fn ask_again<R>(
        &self,
        cluster: &Cluster,
        asked: &mut Asked<'_>,
        versions: Versions,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
    {
        let deadline = self.deadline();
        let mut retry = cluster.retry(deadline);
        loop {
            let broker = asked.coordinator(cluster, deadline).await?;
            let timeout = retry.rest().min(cluster.settings().request_timeout);
            let sent = request.clone();
            let answer = match cluster.connector(broker) {
                Ok(connector) => ask_within(&connector, versions, timeout, |_| sent).await,
                Err(error) => Err(error),
            };
            let error = match answer {
                Ok(answer) => match ClientError::of_answer(code(&answer), None) {
                    Ok(()) => return Ok(answer),
                    Err(error) => judge(error)?,
                },
                Err(CallError::OutcomeUnknown(why)) => ClientError::Undecided(why),
                Err(CallError::NotSent(why)) => ClientError::Unreachable(why),
                Err(error) => return Err(error.into()),
            };
            asked.is_uncertain |= matches!(error, ClientError::Undecided(_));
            if error.code() == Some(ErrorCode::ConcurrentTransactions) {
                tokio::time::sleep(ENDING_PAUSE.min(retry.rest())).await;
                if !retry.rest().is_zero() {
                    continue;
                }
            }
            *lock(asked.known) = None;
            if !retry.wait().await {
                return Err(error);
            }
        }
    }
}

/// Whom to ask, and who that was last.
struct Asked<'a> {
    coordinated: Coordinated,
    key: &'a str,
    known: &'a Mutex<Option<BrokerId>>,
    /// Whether an attempt may have taken effect without our knowing.
    is_uncertain: bool,
}

impl Asked<'_> {
    async fn coordinator(
        &self,
        cluster: &Cluster,
        deadline: Instant,
    ) -> Result<BrokerId, ClientError> {
        let known = *lock(self.known);
        if let Some(known) = known {
            return Ok(known);
        }
        let found = cluster
            .coordinator(self.coordinated, self.key, deadline)
            .await?;
        *lock(self.known) = Some(found);
        Ok(found)
    }
}

/// Helps the compiler to see which answer a closure takes.
fn code_of<R: RequestResponsePair>(
    answer: &R::Response,
    read: impl Fn(&R::Response) -> i16,
) -> i16 {
    read(answer)
}

/// The error that counts for all: one that is about something else than its neighbours.
fn worst(codes: impl Iterator<Item = i16>) -> i16 {
    let attempted = ErrorCode::OperationNotAttempted.code();
    let (mut worst, mut codes) = (0, codes.filter(|code| *code != 0));
    for code in codes.by_ref() {
        worst = code;
        if code != attempted {
            break;
        }
    }
    worst
}

/// Gives back what may pass by itself; else what it means for the transaction.
fn judge(error: ClientError) -> Result<ClientError, ClientError> {
    use ErrorCode::*;
    let Some(code) = error.code() else {
        return Err(error);
    };
    match code {
        ProducerFenced
        | InvalidProducerEpoch
        | TransactionCoordinatorFenced
        | InvalidProducerIdMapping => Err(ClientError::Fenced(error.to_string())),
        // The rest belongs to the transaction alone.
        TransactionAbortable | InvalidTxnState | IllegalGeneration | UnknownMemberId
        | FencedInstanceId | StaleMemberEpoch | FencedMemberEpoch | RebalanceInProgress => {
            Err(ClientError::MustAbort(error.to_string()))
        }
        // The coordinator's log may take it yet.
        CoordinatorNotAvailable | RequestTimedOut | UnknownServerError => {
            Ok(ClientError::Undecided(error.to_string()))
        }
        _ if error.is_retriable() => Ok(error),
        _ => Err(error),
    }
}

fn offset_topics(
    offsets: Vec<(TopicPartition, OffsetAndMetadata)>,
) -> Vec<TxnOffsetCommitRequestTopic> {
    let mut topics: BTreeMap<Arc<str>, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, next) in offsets {
        let committed = message!(TxnOffsetCommitRequestPartition {
            partition_index: partition.partition,
            committed_offset: next.offset.0,
            committed_leader_epoch: next.leader_epoch.0,
            committed_metadata: Some(next.metadata.as_str().into()),
        });
        topics.entry(partition.topic).or_default().push(committed);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        message!(TxnOffsetCommitRequestTopic {
            name: (&*name).into(),
            partitions: partitions,
        })
    });
    topics.collect()
}
