//! ShareFetch: updates the share session, applies the acknowledgements in the request, and acquires
//! records.
//!
//! Follows Kafka's `KafkaApis.handleShareFetchRequest`. Version 2 adds the acquire mode (KIP-1206)
//! and renewals (KIP-1222). The acknowledgements are sent before the handler first yields, so they
//! take effect even if the request is abandoned.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::acknowledgements::{self, Batches};
use super::acquisition::Acquisition;
use super::{identify, leader_hint, lock_timeout_ms, targets};
use crate::data::leader_hints::endpoints;
use crate::data_path::CopyBudget;
use crate::errors::{ApiError, read_storage_code, share_session_code};
use crate::gateway::Gateway;
use crate::handler::{decode, refused, timeout};
use crate::request_context::RequestContext;
use milena_actors::partition::messages::PartitionKey;
use milena_actors::share_partition::messages::{Delivery, ShareRequest};
use milena_coordination::share_partition::sessions::{
    FINAL_EPOCH, INITIAL_EPOCH, SessionKey, SessionPartitions, ShareSessionError,
};
use milena_coordination::share_partition::{AcquireMode, AcquireRequest};
use milena_net::{LocalBoxFuture, Reply};
use milena_storage::{ReadPlan, StorageError};
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{ErrorCode, Moment, shown};
use milena_wire::protocol::messages::{ShareFetchRequest, model_uuid};
use milena_wire::protocol::share_fetch::{ShareFetchOutput, SharePartitionResponse};
use milena_wire::protocol::{RequestHead, Segment};

/// The cap on `max_wait_ms`, as for Fetch.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The most partitions that a session may have although they do not exist. Each of them is in
/// every response. A session with more is closed after its response.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

/// The partitions of a response.
type Responses = BTreeMap<PartitionKey, SharePartitionResponse>;

pub(crate) fn handle(
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    Box::pin(async move {
        let correlation_id = head.correlation_id;
        let request = match decode::<ShareFetchRequest>(head) {
            Ok(request) => request,
            Err(reply) => return reply,
        };
        let result = serve(&gateway, &context, &request).await;
        let mut output = result.unwrap_or_else(|error_code| ShareFetchOutput {
            error_code,
            ..ShareFetchOutput::default()
        });
        let partitions = output.partitions.iter();
        let codes = partitions.flat_map(|(_, it)| [it.error.0, it.acknowledge_error.0]);
        let codes = codes.chain([output.error_code]);
        gateway.outcomes.count_errors("ShareFetch", codes);
        output.throttle_time_ms = context.throttle_time_ms(gateway.data.clock);
        let mut scratch = gateway.data.scratch.borrow_mut();
        match output.encode(&mut scratch, correlation_id) {
            Ok(response) => Reply::Respond(response),
            Err(error) => refused(&error),
        }
    })
}

async fn serve(
    gateway: &Gateway,
    context: &RequestContext,
    request: &ShareFetchRequest,
) -> Result<ShareFetchOutput, ErrorCode> {
    let group = request.group_id.as_ref();
    let session = identify(gateway, context, group, request.member_id.as_ref())?;
    let batches = batches(request);
    let mode = validate(request, &batches)?;
    let deadline = gateway.data.clock.now() + timeout(request.max_wait_ms).min(WAIT_MAX);
    let updated = update_session(gateway, context, &session, request);
    if let Err(ShareSessionError::LimitReached) = updated {
        gateway.warnings.warn(format_args!(
            "a member of share group {} cannot fetch: {}; raise group.share.max.share.sessions for more sessions, or milena.memory.bytes for more partitions",
            shown(&session.group),
            ShareSessionError::LimitReached
        ));
        // Clients retry immediately.
        gateway.data.alarm.at(deadline).await;
    }
    let partitions = updated.map_err(share_session_code)?;
    for (key, partitions) in &partitions.evicted {
        gateway.shares.release(key, partitions);
    }
    let may_renew = request.is_renew_ack;
    let pending = acknowledgements::send(gateway, context, &session, batches, may_renew);
    let acknowledged = pending.results(gateway);
    let mut responses = Responses::new();
    let mut deliveries = Vec::new();
    if request.share_session_epoch == FINAL_EPOCH {
        gateway.shares.release(&session, &partitions.all);
    } else {
        let fetcher = Fetcher {
            gateway,
            context,
            request,
            session: &session,
            mode,
            deadline,
        };
        deliveries = fetcher.fetch(&partitions, &mut responses).await;
    }
    for (key, ApiError { code, message }) in acknowledged.await {
        responses.entry(key).or_default().acknowledge_error = (code, message);
    }
    // The handler does not yield from here on, so a confirmed delivery is in the response.
    let mut copies = gateway.data.copy_budget();
    for (key, delivery) in deliveries {
        let response = responses.entry(key).or_default();
        add_records(gateway, context, delivery, &mut copies, response);
    }
    Ok(output(gateway, context, &session, responses))
}

fn batches(request: &ShareFetchRequest) -> Batches<'_> {
    let mut batches = Batches::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (model_uuid(topic.topic_id), partition.partition_index);
            for batch in &partition.acknowledgement_batches {
                let types = batch.acknowledge_types.as_slice();
                let batch = (batch.first_offset, batch.last_offset, types);
                batches.entry(key).or_default().push(batch);
            }
        }
    }
    batches
}

/// Checks the fields that must agree with each other, and returns the acquire mode.
fn validate(request: &ShareFetchRequest, batches: &Batches<'_>) -> Result<AcquireMode, ErrorCode> {
    let limits = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    // A renewal must not wait for records, or the new lock could expire before the response.
    if request.is_renew_ack && limits != [0; 4] {
        return Err(ErrorCode::InvalidRequest);
    }
    if request.share_session_epoch == INITIAL_EPOCH && !batches.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    match request.share_acquire_mode {
        0 => Ok(AcquireMode::BatchOptimized),
        1 => Ok(AcquireMode::RecordLimit),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Opens, continues or closes the session, and returns its partitions.
fn update_session(
    gateway: &Gateway,
    context: &RequestContext,
    session: &SessionKey,
    request: &ShareFetchRequest,
) -> Result<SessionPartitions, ShareSessionError> {
    let requested = request.topics.iter().flat_map(|topic| {
        let topic_id = model_uuid(topic.topic_id);
        let partitions = topic.partitions.iter();
        partitions.map(move |partition| (topic_id, partition.partition_index))
    });
    let requested: BTreeSet<PartitionKey> = requested.collect();
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let topic_id = model_uuid(topic.topic_id);
        topic.partitions.iter().map(move |index| (topic_id, *index))
    });
    let forgotten: BTreeSet<PartitionKey> = forgotten.collect();
    let shares = &gateway.shares;
    match request.share_session_epoch {
        INITIAL_EPOCH => shares.open(&context.connection.share_sessions, session, &requested),
        FINAL_EPOCH => Ok(SessionPartitions {
            all: shares.with_sessions(|all| all.close(session))?,
            added: Vec::new(),
            evicted: Vec::new(),
        }),
        epoch => shares.with_sessions(|all| all.advance(session, epoch, &requested, &forgotten)),
    }
}

/// The part of a request that fetches records.
struct Fetcher<'a> {
    gateway: &'a Gateway,
    context: &'a RequestContext,
    request: &'a ShareFetchRequest,
    session: &'a SessionKey,
    mode: AcquireMode,
    deadline: Moment,
}

impl Fetcher<'_> {
    /// Returns the acquired records. Partitions that fail or are new in the session are added to
    /// `responses`.
    async fn fetch(
        &self,
        partitions: &SessionPartitions,
        responses: &mut Responses,
    ) -> Vec<(PartitionKey, Delivery)> {
        let mut readable = Vec::with_capacity(partitions.all.len());
        let targets = targets(self.gateway, self.context, &partitions.all);
        for (key, target) in partitions.all.iter().zip(targets) {
            match target {
                Ok(key) => readable.push(key),
                Err(code) => responses.entry(*key).or_default().error = (code, None),
            }
        }
        let is_unknown = |it: &&SharePartitionResponse| {
            matches!(
                it.error.0,
                ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition
            )
        };
        if responses.values().filter(is_unknown).count() > UNKNOWN_PARTITIONS_MAX {
            let shares = &self.gateway.shares;
            // The session may have been closed already.
            let _ = shares.with_sessions(|all| all.close(self.session));
            shares.release(self.session, &readable);
            return Vec::new();
        }
        let added = partitions.added.iter().copied();
        let added: Vec<_> = added.filter(|key| !responses.contains_key(key)).collect();
        let attach = added.iter().map(|key| (*key, ShareRequest::Attach));
        self.gateway.shares.router.send(&self.session.group, attach);
        if self.request.max_records != 0 && self.request.max_bytes != 0 {
            responses.extend(added.into_iter().map(|key| (key, Default::default())));
        }
        // Each request starts at another partition, so that none is starved.
        let first = usize::try_from(self.request.share_session_epoch).unwrap_or(0);
        let first = first.checked_rem(readable.len()).unwrap_or(0);
        readable.rotate_left(first);
        let mut acquisition = self.acquisition(readable.len());
        acquisition.run(&readable, self.deadline).await;
        let mut deliveries = Vec::new();
        for (key, result) in acquisition.results {
            match result {
                Ok(delivery) => deliveries.push((key, delivery)),
                Err(failure) => {
                    let ApiError { code, message } = ApiError::from(&failure);
                    responses.entry(key).or_default().error = (code, message);
                }
            }
        }
        deliveries
    }

    fn acquisition(&self, partitions: usize) -> Acquisition<'_> {
        let request = self.request;
        let bytes_max = usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(self.gateway.data.limits.fetch_bytes_max)
            .min(self.context.fetched_bytes_max().max(1));
        let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0);
        Acquisition {
            gateway: self.gateway,
            group: &self.session.group,
            request: AcquireRequest {
                member: Arc::clone(&self.session.member),
                mode: self.mode,
                records_max: request.max_records.into(),
                range_size: request.batch_size.into(),
            },
            // If the partitions have the minimum together, one of them has this part of it.
            bytes_min: bytes_min.min(bytes_max).div_ceil(partitions.max(1)).max(1),
            bytes_max,
            results: Vec::new(),
        }
    }
}

/// Moves a delivery into its partition's response, and counts it.
fn add_records(
    gateway: &Gateway,
    context: &RequestContext,
    delivery: Delivery,
    copies: &mut CopyBudget,
    response: &mut SharePartitionResponse,
) {
    let segments = delivery.batches.iter().map(|plan| segment(plan, copies));
    response.records = match segments.collect() {
        Ok(segments) => segments,
        Err(error) => {
            log::error!("cannot read records: {error}");
            response.error = (read_storage_code(&error), None);
            return;
        }
    };
    let bytes = delivery.bytes();
    delivery.counters.add(TopicCount::BytesOut, bytes as u64);
    gateway.records.fetched_bytes.inc_by(bytes as u64);
    context.charge_fetched(bytes, gateway.data.clock);
    response.acquired = delivery.confirm();
    let metrics = &gateway.shares.metrics;
    for range in &response.acquired {
        metrics.delivered.inc_by(range.count().unsigned_abs());
        if range.delivery_count > 1 {
            metrics.redelivered.inc_by(range.count().unsigned_abs());
        }
    }
}

/// Returns the batches of a plan: a large range for sendfile, and a small one in memory.
fn segment(plan: &ReadPlan, copies: &mut CopyBudget) -> Result<Segment, StorageError> {
    if !copies.take(plan.length())
        && let Some(range) = plan.file_range()
    {
        return Ok(Segment::File(range));
    }
    if let Some(bytes) = plan.share() {
        return Ok(Segment::Bytes(bytes));
    }
    let mut bytes = BytesMut::new();
    plan.read(&mut bytes)?;
    Ok(Segment::Bytes(bytes.freeze()))
}

/// Adds the leader hints and the lock duration.
fn output(
    gateway: &Gateway,
    context: &RequestContext,
    session: &SessionKey,
    mut responses: Responses,
) -> ShareFetchOutput {
    let image = gateway.data.router.newest(&gateway.image);
    for (key, response) in &mut responses {
        response.current_leader = leader_hint(&image, *key, response.error.0)
            .or_else(|| leader_hint(&image, *key, response.acknowledge_error.0));
    }
    let leaders = responses.values().filter_map(|it| it.current_leader);
    ShareFetchOutput {
        lock_timeout_ms: lock_timeout_ms(gateway, &session.group),
        endpoints: endpoints(gateway, &context.connection.listener, leaders),
        partitions: responses.into_iter().collect(),
        ..ShareFetchOutput::default()
    }
}
