//! Fetch: selects the partitions to read, waits for enough data, and responds.
//!
//! Follows Kafka's `KafkaApis.handleFetchRequest` and `DelayedFetch`, KIP-74 and KIP-227. The
//! session selects the partitions (`fetch_session`). Each partition returns a read plan
//! (`reader`), repeatedly until the fetch is complete (`limits`). Offsets below the local start
//! offset are read from the remote tier (`tiered`), and older records are loaded into the page
//! cache (`cold`). The records are then copied into the response or sent with sendfile (`response`).

mod cold;
mod limits;
mod reader;
mod response;
mod tiered;

use std::rc::Rc;
use std::time::Duration;

use self::limits::{apply_response_limit, bytes_awaited, is_due};
use self::reader::{FetchReader, PartitionRead};
use super::partition_queries::Target;
use crate::connection::IN_PROCESS;
use crate::errors::session_code;
use crate::fetch_session::{FetchContext, FetchParams, PartitionKey, SessionRequest};
use crate::gateway::Gateway;
use crate::handler::timeout;
use crate::request_context::{Operation, RequestContext, Resource, authorize_quietly};
use milena_actors::partition::delayed_fetch::DelayedFetch;
use milena_actors::partition::messages::FetchingReplica;
use milena_actors::partition::session_watch::SessionWatch;
use milena_net::LocalBoxFuture;
use milena_net::Reply;
use milena_wire::model::{BrokerId, ErrorCode, Moment};
use milena_wire::protocol::ELEMENT_BYTES;
use milena_wire::protocol::RequestHead;
use milena_wire::protocol::fetch::{FetchRequest, WITHOUT_RECORDS};

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The first version with `rack_id`, whose consumers can fetch from followers.
const RACKS_FROM: i16 = 11;
/// `replica_id` of a consumer.
const CONSUMER: BrokerId = BrokerId(-1);
/// 0 is `read_uncommitted` and 1 is `read_committed`.
const ISOLATION_LEVELS: std::ops::RangeInclusive<i8> = 0..=1;
/// The cap on `max_wait_ms`. An unbounded wait could outlive the client.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The longest pause that replaces a wait for which there is no memory.
const PAUSE_MAX: Duration = Duration::from_millis(500);

pub(crate) fn handle(
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let correlation_id = head.correlation_id;
    let api_version = head.api_version;
    let request = FetchRequest::decode(head.body, api_version);
    Box::pin(async move {
        let request = match request {
            Ok(request) => request,
            Err(error) => return Reply::Close(format!("malformed Fetch request: {error}")),
        };
        let identity = response::Identity {
            correlation_id,
            api_version,
        };
        let is_follower = request.replica_id != CONSUMER;
        context.connection.note_follower(is_follower);
        // A denial is logged later, when the partitions are looked up.
        if is_follower && authorize_quietly(&context, Operation::ClusterAction, Resource::Cluster) {
            let lease = gateway.data.router.lease();
            lease.record_fetch(request.replica_id, &gateway.image.load());
        }
        if !ISOLATION_LEVELS.contains(&request.isolation_level) {
            let refused = response::refuse(&gateway, identity, ErrorCode::InvalidRequest);
            return refused.unwrap_or_else(|error| Reply::Close(error.to_string()));
        }
        let now = gateway.data.clock.now();
        let for_session = session_request(&request, api_version, gateway.config.selects_by_rack);
        let begun = gateway.data.sessions.borrow_mut().begin(for_session, now);
        let reply = match begun {
            Ok(session) => fetch(&gateway, &context, &request, session, identity).await,
            Err(error) => response::refuse(&gateway, identity, session_code(error)),
        };
        reply.unwrap_or_else(|error| {
            Reply::Close(format!("cannot encode the Fetch response: {error}"))
        })
    })
}

/// Whether the request's session may skip partitions until they report a change.
fn may_watch(request: &FetchRequest, api_version: i16, selects_by_rack: bool) -> bool {
    if api_version < TOPIC_IDS_FROM {
        return false;
    }
    if request.replica_id != CONSUMER {
        return request.replica_id.0 >= 0 && request.min_bytes <= 1;
    }
    // A partition does not report that its preferred read replica has changed.
    let may_be_redirected = selects_by_rack && !request.rack_id.is_empty();
    request.min_bytes == 1 && request.max_wait_ms > 0 && !may_be_redirected
}

fn session_request(
    request: &FetchRequest,
    api_version: i16,
    selects_by_rack: bool,
) -> SessionRequest {
    let partitions = request.topics().flat_map(|(topic, partitions)| {
        partitions.iter().map(move |partition| {
            let key = PartitionKey {
                topic: topic.clone(),
                partition: partition.index,
            };
            let params = FetchParams {
                current_leader_epoch: partition.current_leader_epoch,
                fetch_offset: partition.fetch_offset,
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start_offset: partition.log_start_offset,
                max_bytes: partition.max_bytes,
            };
            (key, params)
        })
    });
    let forgotten = request.forgotten().iter().flat_map(|forgotten| {
        forgotten.partitions.iter().map(|partition| PartitionKey {
            topic: forgotten.topic.clone(),
            partition: *partition,
        })
    });
    SessionRequest {
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        uses_topic_ids: api_version >= TOPIC_IDS_FROM,
        from_follower: request.replica_id.0 >= 0,
        is_watching: may_watch(request, api_version, selects_by_rack),
        serves_consumers: selects_by_rack,
        partitions: partitions.collect(),
        forgotten: forgotten.collect(),
    }
}

async fn fetch(
    gateway: &Gateway,
    context: &RequestContext,
    request: &FetchRequest,
    mut session: FetchContext,
    identity: response::Identity,
) -> Result<Reply, milena_wire::protocol::ProtocolError> {
    let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0);
    let reader = FetchReader {
        gateway,
        context,
        replica: (request.replica_id != CONSUMER).then_some(FetchingReplica {
            id: request.replica_id,
            broker_epoch: request.replica_epoch,
        }),
        committed_only: request.isolation_level == 1,
        any_replica: request.replica_id == CONSUMER && identity.api_version >= RACKS_FROM,
        rack: Some(request.rack_id.as_str()).filter(|rack| {
            let is_consumer = request.replica_id == CONSUMER;
            is_consumer && !rack.is_empty() && gateway.config.selects_by_rack
        }),
        bytes_max: response_bytes_max(gateway, context, request),
    };
    let (wait, pause) = wait_or_pause(gateway, context, request);
    let deadline = gateway.data.clock.now() + wait;
    let mut found = if let Some(watch) = session.watch.clone() {
        match reader.replica {
            Some(_) => read_for_follower(&reader, &mut session, &watch, deadline).await,
            None => read_changed(&reader, &mut session, &watch, deadline).await,
        }
    } else if gateway.data.clock.now() < deadline {
        let targets = reader.targets(&session);
        let limits = session
            .partitions
            .iter()
            .zip(&targets)
            .filter(|(_, target)| target.is_ok())
            .map(|((_, params), _)| reader.bytes_max_of(params));
        let bytes = bytes_awaited(bytes_min, reader.bytes_max, limits);
        read_when_due(&reader, &session, &targets, bytes, deadline).await
    } else {
        reader.read(&session, &reader.targets(&session), None).await
    };
    if needs_tier(&found) {
        // Boxed, so that the future of an untiered fetch does not grow.
        found = Box::pin(tiered::complete(&reader, &mut session, found, bytes_min)).await;
    }
    if cold::find(&mut found) {
        Box::pin(cold::load(&reader, &mut found, session.watch.as_ref())).await;
    }
    reader.mask_stale_high_watermark(&mut found);
    let only_waits =
        request.max_bytes == WITHOUT_RECORDS && &*context.connection.listener == IN_PROCESS;
    if reader.replica.is_none() && (context.throttle_if_overdrawn(gateway.data.clock) || only_waits)
    {
        found.iter_mut().for_each(|found| found.plan = None);
    }
    // Applied in session order, which rotates so that no partition is starved.
    apply_response_limit(&mut found, reader.bytes_max);
    reader.correct_throttles(&found);
    let needs_pause = !pause.is_zero() && found.iter().all(|found| found.bytes() == 0);
    match response::encode(&reader, &session, &found, identity)? {
        Reply::Respond(response) if needs_pause => Ok(Reply::RespondAndPause(response, pause)),
        reply => Ok(reply),
    }
}

fn response_bytes_max(
    gateway: &Gateway,
    context: &RequestContext,
    request: &FetchRequest,
) -> usize {
    let requested = usize::try_from(request.max_bytes).unwrap_or(0);
    let allowed = match request.replica_id {
        CONSUMER => context
            .fetched_bytes_max()
            .min(gateway.data.consumed_bytes_max()),
        _ => usize::MAX,
    };
    requested
        .min(gateway.data.limits.fetch_bytes_max)
        .min(allowed)
}

fn needs_tier(found: &[PartitionRead]) -> bool {
    found.iter().any(|found| found.tiered.is_some())
}

/// Returns how long the fetch may wait, and how long its connection pauses after an empty response.
/// If there is no memory for another waiting fetch, the client waits with its next request in the
/// socket instead.
fn wait_or_pause(
    gateway: &Gateway,
    context: &RequestContext,
    request: &FetchRequest,
) -> (Duration, Duration) {
    let wait = timeout(request.max_wait_ms).min(WAIT_MAX);
    let elements = request.topics().map(|(_, partitions)| 1 + partitions.len());
    let bytes = elements.sum::<usize>() * ELEMENT_BYTES;
    if context
        .connection
        .begin_waiting(&gateway.data.waiting, bytes)
    {
        (wait, Duration::ZERO)
    } else {
        (Duration::ZERO, wait.min(PAUSE_MAX))
    }
}

/// Reads the partitions that have changed. If there is nothing to return, waits for a change, for
/// the follower's next request, or for the deadline.
async fn read_for_follower(
    reader: &FetchReader<'_>,
    context: &mut FetchContext,
    watch: &SessionWatch,
    deadline: Moment,
) -> Vec<PartitionRead> {
    let data = &reader.gateway.data;
    let found = reader.read(context, &reader.targets(context), None).await;
    // The follower's consumers wait for a new high watermark. A partition does not notify the
    // session of one that this read has already returned.
    let is_urgent = reader.gateway.config.selects_by_rack
        && data
            .sessions
            .borrow()
            .has_unsent_high_watermark(context, found.iter().map(|it| it.high_watermark));
    if is_urgent || is_due(&found, 1) && !found.is_empty() || data.clock.now() >= deadline {
        return found;
    }
    drop(found);
    tokio::select! {
        biased;
        () = watch.woken() => {}
        () = reader.context.connection.request_blocked() => {}
        () = data.alarm.at(deadline) => {}
    }
    data.sessions.borrow_mut().add_changed(context);
    reader.read(context, &reader.targets(context), None).await
}

/// Reads the partitions of a consumer that have changed, and waits for further changes until one
/// has something to return. At the deadline it reads all of them, for their current offsets.
async fn read_changed(
    reader: &FetchReader<'_>,
    context: &mut FetchContext,
    watch: &SessionWatch,
    deadline: Moment,
) -> Vec<PartitionRead> {
    let data = &reader.gateway.data;
    let mut targets = reader.targets(context);
    let mut found = reader.read(context, &targets, None).await;
    // Unknown partitions do not complete the fetch while the session has idle ones that it can read.
    let mut is_complete = is_due(&found, 1)
        && (!context.skips_partitions || found.iter().any(|found| found.is_known));
    while !is_complete && !needs_tier(&found) {
        drop(found);
        tokio::select! {
            biased;
            () = data.alarm.at(deadline) => return read_all(reader, context).await,
            () = watch.woken() => data.sessions.borrow_mut().add_changed(context),
        }
        let added = reader.targets_from(context, targets.len());
        // A partition that has become unknown since its last read is reported at once.
        let has_failed = added.iter().any(Result::is_err);
        targets.extend(added);
        found = reader.read(context, &targets, None).await;
        is_complete = has_failed || found.iter().any(|it| it.is_known) && is_due(&found, 1);
    }
    if needs_tier(&found) && context.skips_partitions {
        // Records in any partition must end the wait for a download.
        return read_all(reader, context).await;
    }
    found
}

/// Reads all partitions of the session, including the idle ones.
async fn read_all(reader: &FetchReader<'_>, context: &mut FetchContext) -> Vec<PartitionRead> {
    let data = &reader.gateway.data;
    let now = data.clock.now();
    data.sessions.borrow_mut().add_all(context, now);
    reader.read(context, &reader.targets(context), None).await
}

/// Reads every partition and registers a waiter with it, then reads again when the waiter is woken
/// or the deadline passes. An unneeded waiter is cheaper than a second round of messages.
async fn read_when_due(
    reader: &FetchReader<'_>,
    context: &FetchContext,
    targets: &[Target],
    bytes_awaited: usize,
    deadline: Moment,
) -> Vec<PartitionRead> {
    let clock = reader.gateway.data.clock;
    let alarm = &reader.gateway.data.alarm;
    let is_complete = |found: &[PartitionRead]| {
        is_due(found, bytes_awaited) || needs_tier(found) || clock.now() >= deadline
    };
    loop {
        let waiter = DelayedFetch::new(bytes_awaited.max(1));
        // A partition replies and registers the waker in one message, so no append is missed.
        let found = reader.read(context, targets, Some(&waiter)).await;
        if is_complete(&found) {
            return found;
        }
        // The read plans keep files open, so release them before waiting.
        drop(found);
        tokio::select! {
            biased;
            () = waiter.woken() => {}
            () = alarm.at(deadline) => {}
        }
        // This read nearly always completes the fetch, so it registers no waiter.
        let found = reader.read(context, targets, None).await;
        if is_complete(&found) {
            return found;
        }
    }
}
