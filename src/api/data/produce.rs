//! Produce: validates batches, sends them to their partitions and responds in request order.
//!
//! Follows Kafka's `KafkaApis.handleProduceRequest` and `ReplicaManager.appendRecords`. Version 8
//! adds record errors, 10 the current leader, 11 TRANSACTION_ABORTABLE, 12 implicit
//! AddPartitionsToTxn (KIP-890) and 13 topic ids. No later request of the connection starts before
//! the batches are sent, so requests take effect in order. While the handler waits for the replicas, it
//! keeps no part of the frame, whose memory other requests need.

pub(crate) mod pipeline;
mod rejections;
pub mod schema_ids;
mod validation;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use self::rejections::{confirm_rejections, rejects_producer};
use self::validation::{Accepted, Admission, Batches, SliceError};
use super::leader_hints::{endpoints, new_leader};
use super::partition_queries::{count_traffic, send};
use crate::data_path::DataPath;
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::messages::{Append, AppendReply, WriteError};
use milena_actors::partition::messages::{PartitionKey, Transaction};
use milena_actors::runtime::gather::Gathered;
use milena_coordination::transaction::messages::TransactionError;
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_net::Reply;
use milena_replication::Acks;
use milena_wire::model::{ErrorCode, Moment, TopicId, shown};
use milena_wire::protocol::produce::{PartitionResult, ProduceEncoder, ProduceRequest};
use milena_wire::protocol::{NodeEndpoint, ProtocolError, RequestHead, TopicKey};

/// The first version that adds partitions to the transaction implicitly, and the first with
/// TRANSACTION_ABORTABLE.
const FIRST_TO_ADD_PARTITIONS: i16 = 12;
const FIRST_WITH_ABORTABLE: i16 = 11;

/// The size up to which a frame stays in memory until the response, because copies would cost more.
const RELEASED_BYTES_MIN: usize = 2048;

/// A request whose batches have been sent to the partitions.
struct PendingProduce {
    request: ProduceRequest,
    /// For each partition in request order: its validation error, or `None` if the batch was sent.
    rejections: Vec<Option<PartitionResult>>,
    earlier_slices: Vec<Gathered<AppendReply>>,
    gathered: Gathered<AppendReply>,
}

/// Validates and sends the batches before returning, unless their validation is slow.
pub(crate) fn handle(
    gateway: Rc<Gateway>,
    mut context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let correlation_id = head.correlation_id;
    let api_version = head.api_version;
    let is_worth_releasing = head.body.len() > RELEASED_BYTES_MIN;
    let mut request = match ProduceRequest::decode(head.body, api_version) {
        Ok(request) => request,
        Err(error) => {
            let reason = format!("malformed Produce request: {error}");
            return Box::pin(std::future::ready(Reply::Close(reason)));
        }
    };
    let ids = request.topics().filter_map(|(key, _)| match key {
        TopicKey::Id(id) => Some(id),
        TopicKey::Name(_) => None,
    });
    let offer = &context.connection.version_offer;
    if let Some(reply) = offer.refuse_produce(&gateway.image.load(), ids) {
        return Box::pin(std::future::ready(reply));
    }
    if is_worth_releasing {
        request.detach_from_frame();
    }
    let transaction = transaction_of(&request, &context, api_version);
    let admission = Admission {
        gateway: &gateway,
        context: &context,
        has_valid_acks: acks(request.acks).is_some(),
        correlation_id,
        api_version,
        in_transaction: transaction
            .as_ref()
            .map(Option::is_some)
            .map_err(|error| *error),
    };
    let batches = admission.take_batches(&mut request);
    let transaction = transaction.ok().flatten();
    context.client_id = None;
    if let Some(validated) = batches.validate_if_quick(&gateway) {
        let (valid, rejections) = (validated.valid, validated.rejections);
        let begun = PendingProduce {
            gathered: append(&gateway, &context, &request, transaction.as_ref(), valid),
            request,
            rejections,
            earlier_slices: Vec::new(),
        };
        return Box::pin(respond(
            gateway,
            context,
            correlation_id,
            api_version,
            begun,
        ));
    }
    context.connection.is_validating.set(true);
    Box::pin(async move {
        let begun = append_in_slices(&gateway, &context, request, transaction.as_ref(), batches);
        let begun = match begun.await {
            Ok(begun) => begun,
            Err(error) => return Reply::Close(error.to_string()),
        };
        context.connection.is_validating.set(false);
        respond(gateway, context, correlation_id, api_version, begun).await
    })
}

/// Validates the batches on a compute thread, and sends them slice by slice.
async fn append_in_slices(
    gateway: &Gateway,
    context: &RequestContext,
    request: ProduceRequest,
    transaction: Option<&Arc<Transaction>>,
    mut batches: Batches,
) -> Result<PendingProduce, SliceError> {
    let mut rejections = Vec::new();
    let mut earlier_slices = Vec::new();
    loop {
        let (slice, rest) = batches.validate_slice(gateway, context).await?;
        rejections.extend(slice.rejections);
        let gathered = append(gateway, context, &request, transaction, slice.valid);
        let Some(rest) = rest else {
            return Ok(PendingProduce {
                request,
                rejections,
                earlier_slices,
                gathered,
            });
        };
        earlier_slices.push(gathered);
        batches = rest;
    }
}

async fn respond(
    gateway: Rc<Gateway>,
    context: RequestContext,
    correlation_id: i32,
    api_version: i16,
    begun: PendingProduce,
) -> Reply {
    let acks = begun.request.acks;
    let request = begun.request;
    let mut replies = begun.gathered.all().await;
    for slice in begun.earlier_slices.into_iter().rev() {
        replies.splice(..0, slice.all().await);
    }
    let is_full = |reply: &_| matches!(reply, Some(Err(WriteError::ProducerStateFull)));
    if replies.iter().any(is_full) {
        report_refused_producer(&gateway, &context);
    }
    let mut results = merge_results(&gateway, &request, api_version, begun.rejections, replies);
    if acks != 0 && results.iter().any(rejects_producer) {
        Box::pin(confirm_rejections(&gateway, &request, &mut results)).await;
    }
    let codes = results.iter().map(|result| result.error_code);
    gateway.outcomes.count_errors("Produce", codes.clone());
    let pipeline = &context.connection.pipeline;
    let rejected = &gateway.data.rejected_batches;
    (pipeline.borrow_mut()).complete(correlation_id, &request, codes, rejected);
    if acks == 0 {
        return complete_without_response(&results);
    }
    let leaders = results.iter().filter_map(|result| result.current_leader);
    let endpoints = endpoints(&gateway, &context.connection.listener, leaders);
    let reply = encode(
        &gateway.data,
        correlation_id,
        api_version,
        &request,
        &results,
        &endpoints,
        context.throttle_time_ms(gateway.data.clock),
    )
    .unwrap_or_else(|error| Reply::Close(format!("cannot encode the Produce response: {error}")));
    match (reply, pipeline.borrow().excess(rejected)) {
        (Reply::Respond(response), Some(reason)) => Reply::RespondAndClose(response, reason),
        (reply, _) => reply,
    }
}

/// Counts and logs a write for whose producer there was no memory.
fn report_refused_producer(gateway: &Gateway, context: &RequestContext) {
    gateway.data.producers.ledger().count_refusal();
    gateway.warnings.warn(format_args!(
        "client {} must retry a write: {}",
        shown(&context.connection.client_id()),
        WriteError::ProducerStateFull
    ));
}

/// Sends the valid batches to their partitions.
fn append(
    gateway: &Gateway,
    context: &RequestContext,
    request: &ProduceRequest,
    transaction: Option<&Arc<Transaction>>,
    valid: Vec<(PartitionKey, Accepted)>,
) -> Gathered<AppendReply> {
    let acks = acks(request.acks).unwrap_or(Acks::Leader);
    let deadline = deadline(&gateway.data, request.timeout_ms);
    let append = |(topic, accepted): (TopicId, Accepted), slot| Append {
        may_add_producer: gateway.data.producers.admits(topic),
        follows_unconfirmed: accepted.follows_unconfirmed,
        transaction: transaction
            .filter(|_| accepted.batch.header.is_transactional())
            .cloned(),
        batch: accepted.batch,
        acks,
        current_epoch: None,
        deadline,
        slot,
    };
    count_traffic(gateway, context, &valid);
    let batches = valid.into_iter().map(|(key, batch)| (key, (key.0, batch)));
    send(gateway, batches.len(), batches, append)
}

/// Returns the request's transaction, if it has a transactional id, after authorizing that id.
fn transaction_of(
    request: &ProduceRequest,
    context: &RequestContext,
    api_version: i16,
) -> Result<Option<Arc<Transaction>>, ErrorCode> {
    let Some(id) = request.transactional_id.as_deref() else {
        return Ok(None);
    };
    if !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    Ok(Some(Arc::new(Transaction {
        id: Arc::from(id),
        adds: api_version >= FIRST_TO_ADD_PARTITIONS,
    })))
}

fn acks(acks: i16) -> Option<Acks> {
    match acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    }
}

fn deadline(data: &DataPath, timeout_ms: i32) -> Moment {
    data.clock.now() + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

/// Merges the partitions' replies with the validation errors, in request order.
fn merge_results(
    gateway: &Gateway,
    request: &ProduceRequest,
    api_version: i16,
    rejections: Vec<Option<PartitionResult>>,
    replies: Vec<Option<AppendReply>>,
) -> Vec<PartitionResult> {
    let image = gateway.data.router.newest(&gateway.image);
    let partitions = request.topics().flat_map(|(key, partitions)| {
        partitions
            .iter()
            .map(move |partition| (key, partition.index))
    });
    let mut replies = replies.into_iter();
    partitions
        .zip(rejections)
        .map(|((key, index), rejection)| {
            let mut reply = || replies.next().flatten();
            rejection.unwrap_or_else(|| partition_result(&image, key, index, api_version, reply()))
        })
        .collect()
}

fn partition_result(
    image: &Image,
    key: &TopicKey,
    index: i32,
    api_version: i16,
    reply: Option<AppendReply>,
) -> PartitionResult {
    let error = match reply {
        Some(Ok(stored)) => {
            return PartitionResult {
                base_offset: stored.base_offset,
                log_append_time: stored.log_append_time,
                log_start_offset: stored.log_start_offset,
                ..PartitionResult::failed(index, ErrorCode::None, None)
            };
        }
        Some(Err(error)) => error,
        None => {
            let error = errors::absent_partition_code(image, key, index);
            return PartitionResult::failed(index, error, None);
        }
    };
    let code = match &error {
        WriteError::NotInTransaction(error) => unverified_code(error, api_version),
        error => errors::write_code(error),
    };
    PartitionResult {
        current_leader: new_leader(image, key, index, code),
        ..PartitionResult::failed(index, code, Some(error.to_string()))
    }
}

/// Maps a failed transaction verification to a code that this Produce version supports
/// (`ReplicaManager.handleProduceAppend`).
fn unverified_code(error: &TransactionError, api_version: i16) -> ErrorCode {
    match error {
        TransactionError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        TransactionError::TransactionAbortable if api_version < FIRST_WITH_ABORTABLE => {
            ErrorCode::InvalidTxnState
        }
        TransactionError::ConcurrentTransactions if api_version >= FIRST_TO_ADD_PARTITIONS => {
            ErrorCode::ConcurrentTransactions
        }
        // Clients retry this code without refreshing their metadata.
        TransactionError::ConcurrentTransactions
        | TransactionError::NotCoordinator
        | TransactionError::LoadInProgress
        | TransactionError::CoordinatorNotAvailable => ErrorCode::NotEnoughReplicas,
        error => errors::transaction_code(*error),
    }
}

/// Completes a request with acks=0. As in Kafka, an error is signalled by closing the connection.
fn complete_without_response(results: &[PartitionResult]) -> Reply {
    match results.iter().find(|result| result.error_code.is_error()) {
        Some(failed) => Reply::Close(format!(
            "a Produce request with acks=0 failed for partition {}: {}",
            failed.index, failed.error_code
        )),
        None => Reply::Silent,
    }
}

fn encode(
    data: &DataPath,
    correlation_id: i32,
    api_version: i16,
    request: &ProduceRequest,
    results: &[PartitionResult],
    endpoints: &[NodeEndpoint],
    throttle_time_ms: i32,
) -> Result<Reply, ProtocolError> {
    let mut scratch = data.scratch.borrow_mut();
    // As in Kafka, a topic without partitions is omitted from the response.
    let topics = || {
        request
            .topics()
            .filter(|(_, partitions)| !partitions.is_empty())
    };
    let count = topics().count();
    let mut encoder = ProduceEncoder::new(&mut scratch, correlation_id, api_version, count)?;
    let mut results = results.iter();
    for (key, partitions) in topics() {
        encoder.topic(key, partitions.len())?;
        for result in results.by_ref().take(partitions.len()) {
            encoder.partition(result)?;
        }
    }
    Ok(Reply::Respond(encoder.finish(throttle_time_ms, endpoints)?))
}
