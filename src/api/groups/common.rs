//! Helpers shared by the group handlers: client identity, request limits and error conversion.

use std::collections::HashMap;
use std::sync::Arc;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_coordination::messages::{Client, GroupError, Reply};
use milena_metadata::Image;
use milena_metadata::controller::GROUP_VERSION;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::StrBytes;

/// Returns the client id and host that a group records for a member.
pub(crate) fn client(context: &RequestContext) -> Client {
    Client {
        id: Arc::from(context.client_id.as_deref().unwrap_or_default()),
        host: Arc::clone(&context.connection.shown_host),
    }
}

/// The maximum number of groups per request. A response is many times larger than its request, and
/// one request can hold fifty million empty names.
const GROUPS_PER_REQUEST_MAX: usize = 100_000;

/// Drops the groups beyond the limit and logs a warning. They get no entry in the response.
pub(crate) fn bounded<T>(gateway: &Gateway, mut groups: Vec<T>) -> Vec<T> {
    if groups.len() > GROUPS_PER_REQUEST_MAX {
        gateway.warnings.warn(format_args!(
            "a request lists {} groups; all but the first {GROUPS_PER_REQUEST_MAX} are ignored",
            groups.len()
        ));
        groups.truncate(GROUPS_PER_REQUEST_MAX);
    }
    groups
}

/// Like [`bounded`], and also deduplicates. Otherwise each repetition would return all members or
/// offsets of the group again.
pub(crate) fn bounded_once<T>(
    gateway: &Gateway,
    groups: Vec<T>,
    name: impl Fn(&T) -> &StrBytes,
) -> Vec<T> {
    bounded_times(gateway, groups, 1, name)
}

/// Like [`bounded`], and also keeps at most `times_max` entries per group.
pub(crate) fn bounded_times<T>(
    gateway: &Gateway,
    groups: Vec<T>,
    times_max: u32,
    name: impl Fn(&T) -> &StrBytes,
) -> Vec<T> {
    let mut seen: HashMap<StrBytes, u32> = HashMap::new();
    let mut groups = bounded(gateway, groups);
    groups.retain(|group| {
        let times = seen.entry(name(group).clone()).or_default();
        *times += 1;
        *times <= times_max
    });
    groups
}

/// Copies a string, because a slice would keep the request frame alive as long as the group.
pub(crate) fn owned(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

pub(crate) fn owned_option(text: Option<&StrBytes>) -> Option<Arc<str>> {
    text.map(owned)
}

/// Returns the error of a reply that is not the variant the request expects.
pub(crate) fn failure(reply: Reply) -> GroupError {
    match reply {
        Reply::Failed(error) => error,
        // Unreachable: a group replies with the matching variant or with `Failed`.
        _ => GroupError::CoordinatorNotAvailable,
    }
}

/// Whether the consumer protocol is enabled by both `group.version` and
/// `group.coordinator.rebalance.protocols` (`KafkaApis.isConsumerGroupProtocolEnabled`).
pub(crate) fn consumer_protocol_is_on(gateway: &Gateway, image: &Image) -> bool {
    image
        .features
        .get(GROUP_VERSION)
        .copied()
        .unwrap_or_default()
        >= 1
        && gateway
            .config
            .rebalance_protocols
            .iter()
            .any(|protocol| protocol == "consumer")
}

/// Returns the error for a group description that would reveal topics.
pub(crate) fn hidden_topics() -> ApiError {
    let message = "The group reads topics that the client is not authorized to describe.";
    ApiError::new(ErrorCode::TopicAuthorizationFailed, message)
}
