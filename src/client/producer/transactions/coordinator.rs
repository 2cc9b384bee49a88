//! The transactional producer's requests to the transaction coordinator and the group coordinator.
//!
//! Every request carries the producer id and epoch, which makes it safe to retry (KIP-360,
//! KIP-890). Any error other than [`ClientError::Undecided`] means that the request had no effect.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::super::lock;
use super::super::queue::Identity;
use super::state::Protocol;
use crate::cluster::{Cluster, CoordinatorType, send_with_versions};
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

/// The backoff after CONCURRENT_TRANSACTIONS. It is short because the previous transaction
/// completes quickly.
const CONCURRENT_TRANSACTIONS_BACKOFF: Duration = Duration::from_millis(20);
/// The feature that selects the transaction protocol.
const TRANSACTION_VERSION: &str = "transaction.version";
const LEVEL_OF_V2: i16 = 2;

type Versions = (i16, i16);
/// The InitProducerId versions that can bump the epoch of an existing producer id.
const INIT: Versions = (3, 5);
/// The InitProducerId version with two-phase commit (KIP-939).
const INIT_IN_TWO_PHASES: Versions = (6, 6);
/// The AddPartitionsToTxn versions meant for clients.
const ADD_PARTITIONS: Versions = (0, 3);

/// A handle to one transactional id's coordinator. Clones share the cached broker id.
#[derive(Clone)]
pub(crate) struct Coordinator {
    pub(crate) id: Arc<str>,
    pub(crate) timeout_ms: i32,
    pub(crate) max_block: Duration,
    /// The last known coordinator.
    pub(crate) known: Arc<Mutex<Option<BrokerId>>>,
}

/// The result of InitProducerId.
pub(crate) struct Initialised {
    pub(crate) identity: Identity,
    pub(crate) protocol: Protocol,
    /// The prepared transaction that the coordinator kept open, if any.
    pub(crate) kept: Option<Identity>,
}

/// The parameters of an EndTxn request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ending {
    pub(crate) producer: Identity,
    pub(crate) protocol: Protocol,
    pub(crate) committed: bool,
    /// Whether an earlier EndTxn had an unknown outcome.
    pub(crate) is_repeated: bool,
}

/// The two-phase commit options of InitProducerId.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TwoPhases {
    /// Keep an open transaction instead of aborting it.
    pub(crate) keeps: bool,
}

impl Coordinator {
    /// Sends InitProducerId, which fences earlier producers with this transactional id or, if
    /// `before` is set, bumps its epoch.
    pub(crate) async fn initialise(
        &self,
        cluster: &Cluster,
        before: Identity,
        phases: Option<TwoPhases>,
    ) -> Result<Initialised, ClientError> {
        let protocol = self.protocol(cluster).await?;
        if phases.is_some() && protocol == Protocol::V1 {
            return Err(ClientError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some("two-phase commit requires transaction.version=2".to_owned()),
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
        let code = |response: &_| code_of::<InitProducerIdRequest>(response, |it| it.error_code);
        let response = self.send(cluster, versions, request, code).await?;
        let identity = |id, epoch| Identity {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        };
        let kept = identity(
            response.ongoing_txn_producer_id,
            response.ongoing_txn_producer_epoch,
        );
        Ok(Initialised {
            identity: identity(response.producer_id, response.producer_epoch),
            protocol,
            kept: (kept.id != ProducerId::NONE).then_some(kept),
        })
    }

    /// Selects the protocol from the cluster's finalized `transaction.version`.
    async fn protocol(&self, cluster: &Cluster) -> Result<Protocol, ClientError> {
        let request = |_| {
            message!(ApiVersionsRequest {
                client_software_name: "milena".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
            })
        };
        let response = cluster.send_to_any(self.deadline(), request).await?;
        ClientError::check_response(response.error_code, None)?;
        let feature = response
            .finalized_features
            .iter()
            .find(|feature| *feature.name == *TRANSACTION_VERSION);
        Ok(match feature {
            Some(feature) if feature.max_version_level >= LEVEL_OF_V2 => Protocol::V2,
            _ => Protocol::V1,
        })
    }

    /// Adds partitions to the transaction before they are written to.
    pub(crate) async fn add_partitions(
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
        let code = |response: &_| {
            code_of::<AddPartitionsToTxnRequest>(response, |response| {
                let results = response
                    .results_by_topic_v3_and_below
                    .iter()
                    .flat_map(|topic| &topic.results_by_partition);
                first_error(results.map(|result| result.partition_error_code))
            })
        };
        self.send(cluster, ADD_PARTITIONS, request, code).await?;
        Ok(())
    }

    /// Commits or aborts the transaction, and returns the identity for the next one.
    pub(crate) async fn end(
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
        let code = |response: &_| code_of::<EndTxnRequest>(response, |it| it.error_code);
        let target = Target {
            is_uncertain: ending.is_repeated,
            ..self.own_target()
        };
        let response = self.send_to(cluster, target, versions, request, code).await;
        match ending.protocol {
            // An abort leaves gaps in the sequence numbers, so bump the epoch to reset them.
            Protocol::V1 if !ending.committed => {
                match response {
                    // The coordinator may not know the transaction, or may have bumped the epoch in
                    // a response that was lost. InitProducerId succeeds in both cases unless
                    // another producer has fenced this one.
                    Ok(_) | Err(ClientError::MustAbort(_) | ClientError::Fenced(_)) => {}
                    Err(error) => return Err(error),
                }
                let next = self.initialise(cluster, producer, None).await?;
                Ok(next.identity)
            }
            Protocol::V1 => response.map(|_| producer),
            Protocol::V2 => response.map(|response| Identity {
                id: ProducerId(response.producer_id),
                epoch: ProducerEpoch(response.producer_epoch),
            }),
        }
    }

    /// Commits a group's offsets as part of the transaction.
    pub(crate) async fn commit_offsets(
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
            let code =
                |response: &_| code_of::<AddOffsetsToTxnRequest>(response, |it| it.error_code);
            self.send(cluster, (0, 3), request, code).await?;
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
        let code = |response: &_| {
            code_of::<TxnOffsetCommitRequest>(response, |response| {
                let results = response.topics.iter().flat_map(|topic| &topic.partitions);
                first_error(results.map(|result| result.error_code))
            })
        };
        let group = Target {
            coordinator_type: CoordinatorType::Group,
            key: &group_id,
            known: &Mutex::default(),
            is_uncertain: false,
        };
        self.send_to(cluster, group, versions, request, code)
            .await?;
        Ok(())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.max_block
    }

    async fn send<R>(
        &self,
        cluster: &Cluster,
        versions: Versions,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
    {
        self.send_to(cluster, self.own_target(), versions, request, code)
            .await
    }

    /// Returns the target for a request to the transaction coordinator.
    fn own_target(&self) -> Target<'_> {
        Target {
            coordinator_type: CoordinatorType::Transaction,
            key: &self.id,
            known: &self.known,
            is_uncertain: false,
        }
    }

    /// Retries a request until it has a final result or `max.block.ms` expires. If an attempt had
    /// an unknown outcome, later errors become `Undecided` unless they determine the transaction's
    /// state.
    async fn send_to<R>(
        &self,
        cluster: &Cluster,
        mut target: Target<'_>,
        versions: Versions,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
    {
        self.send_with_retries(cluster, &mut target, versions, request, code)
            .await
            .map_err(|error| match error {
                ClientError::MustAbort(_) | ClientError::Fenced(_) | ClientError::Undecided(_) => {
                    error
                }
                _ if target.is_uncertain => ClientError::Undecided(error.to_string()),
                _ => error,
            })
    }

    async fn send_with_retries<R>(
        &self,
        cluster: &Cluster,
        target: &mut Target<'_>,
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
            let broker = target.coordinator(cluster, deadline).await?;
            let timeout = retry.remaining().min(cluster.settings().request_timeout);
            let sent = request.clone();
            let response = match cluster.connector(broker) {
                Ok(connector) => send_with_versions(&connector, versions, timeout, |_| sent).await,
                Err(error) => Err(error),
            };
            let error = match response {
                Ok(response) => match ClientError::check_response(code(&response), None) {
                    Ok(()) => return Ok(response),
                    Err(error) => classify(error)?,
                },
                Err(CallError::OutcomeUnknown(why)) => ClientError::Undecided(why),
                Err(CallError::NotSent(why)) => ClientError::Unreachable(why),
                Err(error) => return Err(error.into()),
            };
            target.is_uncertain |= matches!(error, ClientError::Undecided(_));
            if error.code() == Some(ErrorCode::ConcurrentTransactions) {
                tokio::time::sleep(CONCURRENT_TRANSACTIONS_BACKOFF.min(retry.remaining())).await;
                if !retry.remaining().is_zero() {
                    continue;
                }
            }
            *lock(target.known) = None;
            if !retry.wait().await {
                return Err(error);
            }
        }
    }
}

/// The coordinator that a request is for, with its cached broker id.
struct Target<'a> {
    coordinator_type: CoordinatorType,
    key: &'a str,
    known: &'a Mutex<Option<BrokerId>>,
    /// Whether an attempt may have taken effect.
    is_uncertain: bool,
}

impl Target<'_> {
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
            .coordinator(self.coordinator_type, self.key, deadline)
            .await?;
        *lock(self.known) = Some(found);
        Ok(found)
    }
}

/// Gives the compiler the response type of a closure.
fn code_of<R: RequestResponsePair>(
    response: &R::Response,
    read: impl Fn(&R::Response) -> i16,
) -> i16 {
    read(response)
}

/// Returns the first error other than OPERATION_NOT_ATTEMPTED, which only signals that another
/// partition failed.
fn first_error(codes: impl Iterator<Item = i16>) -> i16 {
    let attempted = ErrorCode::OperationNotAttempted.code();
    let mut first_error = 0;
    for code in codes.filter(|code| *code != 0) {
        first_error = code;
        if code != attempted {
            break;
        }
    }
    first_error
}

/// Classifies an error: `Ok` if it is retriable, otherwise `Err` with its effect on the
/// transaction.
fn classify(error: ClientError) -> Result<ClientError, ClientError> {
    use ErrorCode::*;
    let Some(code) = error.code() else {
        return Err(error);
    };
    match code {
        ProducerFenced
        | InvalidProducerEpoch
        | TransactionCoordinatorFenced
        | InvalidProducerIdMapping => Err(ClientError::Fenced(error.to_string())),
        // These errors affect only the current transaction.
        TransactionAbortable | InvalidTxnState | IllegalGeneration | UnknownMemberId
        | FencedInstanceId | StaleMemberEpoch | FencedMemberEpoch | RebalanceInProgress => {
            Err(ClientError::MustAbort(error.to_string()))
        }
        // The write to the coordinator's log may still succeed.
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
    topics
        .into_iter()
        .map(|(name, partitions)| {
            message!(TxnOffsetCommitRequestTopic {
                name: (&*name).into(),
                partitions: partitions,
            })
        })
        .collect()
}
