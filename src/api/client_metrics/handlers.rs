//! The handlers of GetTelemetrySubscriptions and PushTelemetry.

use std::time::Duration;

use super::instances::Sender;
use super::series::{Identity, Push};
use super::subscriptions::ClientSubscription;
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_wire::message;
use milena_wire::model::{ErrorCode, LOST_DIRECTORY, Uuid, shown};
use milena_wire::protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse, model_uuid, wire_uuid,
};
use milena_wire::record::{Codec, DecompressError, decompress};

/// The accepted codecs, in order of preference.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

/// The ids that no client instance can have (Kafka's `Uuid.RESERVED`).
const RESERVED_IDS: [Uuid; 2] = [Uuid::ZERO, LOST_DIRECTORY];

/// The client that sent a request.
struct Client {
    identity: Identity,
    subscription: ClientSubscription,
    sender: Sender,
}

impl Client {
    fn new(gateway: &Gateway, instance: Uuid, context: &RequestContext) -> Client {
        let connection = &context.connection;
        let software = connection.software();
        let identity = Identity {
            instance_id: instance.to_string(),
            client_id: context.client_id.as_deref().map(str::to_owned),
            software_name: software.as_ref().map(|it| it.name.to_string()),
            software_version: software.as_ref().map(|it| it.version.to_string()),
            address: connection.client_host.to_string(),
            port: connection.client_port,
        };
        let subscriptions = &gateway.client_metrics.subscriptions;
        let subscription = subscriptions.of_client(&gateway.image.load(), &identity);
        let sender = Sender {
            instance,
            port: identity.port,
            subscription_id: subscription.id(),
            interval: Duration::from_millis(u64::from(subscription.interval_ms)),
        };
        Client {
            identity,
            subscription,
            sender,
        }
    }

    fn is_subscribed(&self) -> bool {
        !self.subscription.metrics.is_empty()
    }
}

/// Handles GetTelemetrySubscriptions.
pub(crate) async fn get_subscriptions(
    gateway: &Gateway,
    request: GetTelemetrySubscriptionsRequest,
    _version: i16,
    context: &RequestContext,
) -> GetTelemetrySubscriptionsResponse {
    let metrics = &gateway.client_metrics;
    let mut instance = model_uuid(request.client_instance_id);
    if instance.is_zero() {
        instance = Uuid::from_random(std::array::from_fn(|_| gateway.data.random_u32() as u8));
    }
    let client = Client::new(gateway, instance, context);
    let now = metrics.clock.now();
    if !client.is_subscribed() {
        metrics.instances().remove(instance);
    } else if let Err(error) = metrics.instances().admit_get(client.sender, now) {
        return message!(GetTelemetrySubscriptionsResponse {
            error_code: error.code()
        });
    }
    let ClientSubscription {
        metrics: requested,
        interval_ms,
    } = client.subscription;
    message!(GetTelemetrySubscriptionsResponse {
        client_instance_id: wire_uuid(instance),
        subscription_id: client.sender.subscription_id,
        accepted_compression_types: CODECS.map(|codec| codec as i8).to_vec(),
        push_interval_ms: interval_ms.cast_signed(),
        telemetry_max_bytes: i32::try_from(metrics.bytes_max).unwrap_or(i32::MAX),
        // Prometheus needs totals, and a total survives a lost push or a move to another broker.
        delta_temporality: false,
        requested_metrics: requested.into_iter().map(Into::into).collect(),
    })
}

/// Handles PushTelemetry.
pub(crate) async fn push(
    gateway: &Gateway,
    request: PushTelemetryRequest,
    _version: i16,
    context: &RequestContext,
) -> PushTelemetryResponse {
    let error = accept(gateway, &request, context).err();
    message!(PushTelemetryResponse {
        error_code: error.unwrap_or(ErrorCode::None).code()
    })
}

/// Validates a push and stores its series. A rejected push leaves the previous series in place.
fn accept(
    gateway: &Gateway,
    request: &PushTelemetryRequest,
    context: &RequestContext,
) -> Result<(), ErrorCode> {
    let metrics = &gateway.client_metrics;
    let instance = model_uuid(request.client_instance_id);
    if RESERVED_IDS.contains(&instance) {
        return Err(ErrorCode::InvalidRequest);
    }
    let client = Client::new(gateway, instance, context);
    let codec = codec_of(request, &client);
    let codec = codec.inspect_err(|_| metrics.instances().allow_get(instance))?;
    if !client.is_subscribed() {
        return Ok(());
    }
    let now = metrics.clock.now();
    let previous = metrics
        .instances()
        .admit_push(client.sender, request.terminating, now)?;
    if request.metrics.len() > metrics.bytes_max {
        return Err(ErrorCode::TelemetryTooLarge);
    }
    if request.metrics.is_empty() {
        return Ok(());
    }
    let invalid = |error: &dyn std::error::Error| {
        let id = shown(context.client_id.as_deref().unwrap_or_default());
        let host = &context.connection.client_host;
        gateway.warnings.warn(format_args!(
            "rejected the metrics of client {id} at {host}: {error}"
        ));
        ErrorCode::InvalidRecord
    };
    let data = match decompress(codec, &request.metrics, metrics.bytes_max) {
        Ok(data) => data,
        Err(DecompressError::TooLarge) => return Err(ErrorCode::TelemetryTooLarge),
        Err(error) => return Err(invalid(&error)),
    };
    let is_requested = |name: &str| client.subscription.requests(name);
    let push = Push::decode(&data, &client.identity, is_requested, previous.as_deref())
        .map_err(|error| invalid(&error))?;
    metrics.instances().store(instance, push);
    Ok(())
}

/// Returns the codec of a push, or an error after which the client requests its subscription again.
fn codec_of(request: &PushTelemetryRequest, client: &Client) -> Result<Codec, ErrorCode> {
    if request.subscription_id != client.sender.subscription_id {
        return Err(ErrorCode::UnknownSubscriptionId);
    }
    Codec::ALL
        .into_iter()
        .find(|codec| *codec as i8 == request.compression_type)
        .ok_or(ErrorCode::UnsupportedCompressionType)
}
