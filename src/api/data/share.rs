//! ShareFetch and ShareAcknowledge, the requests with which share consumers receive and acknowledge
//! records (KIP-932).
//!
//! Both check the share session (`sessions`) and forward acknowledgements (`acknowledgements`).
//! ShareFetch also acquires records (`acquisition`). Neither consults the group coordinator.

pub(crate) mod acknowledge;
mod acknowledgements;
mod acquisition;
pub(crate) mod fetch;
pub(crate) mod sessions;

use super::partition_queries::{Target, find_permitted};
use crate::data_path::find_led_partition;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::messages::PartitionKey;
use milena_coordination::share_partition::sessions::SessionKey;
use milena_metadata::controller::share_level;
use milena_metadata::{EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::StrBytes;
use milena_wire::protocol::{CurrentLeader, TopicKey};

/// The maximum length of a member id: that of a UUID in its long form.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// The maximum size of a group id: that of a string in a record key.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;

/// Validates and authorizes the group and the member of a request.
fn identify(
    gateway: &Gateway,
    context: &RequestContext,
    group: Option<&StrBytes>,
    member: Option<&StrBytes>,
) -> Result<SessionKey, ErrorCode> {
    if share_level(&gateway.image.load()) == 0 {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let group = group
        .filter(|group| group.len() <= GROUP_ID_BYTES_MAX)
        .ok_or(ErrorCode::InvalidRequest)?;
    if !authorize(context, Operation::Read, Resource::Group(group)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let member = member
        .filter(|member| (1..=MEMBER_ID_CHARS_MAX).contains(&member.chars().count()))
        .ok_or(ErrorCode::InvalidRequest)?;
    Ok(SessionKey {
        group: group.as_str().into(),
        member: member.as_str().into(),
    })
}

/// Checks for each partition that the client may read it and that this broker leads it. Adjacent
/// partitions of one topic are authorized together.
fn targets(
    gateway: &Gateway,
    context: &RequestContext,
    partitions: &[PartitionKey],
) -> Vec<Target> {
    let image = gateway.image.load();
    let lease = gateway.data.router.lease();
    let mut targets = Vec::with_capacity(partitions.len());
    for partitions in partitions.chunk_by(|a, b| a.0 == b.0) {
        let topic = TopicKey::Id(partitions[0].0);
        let topic = find_permitted(&image, context, Operation::Read, &topic);
        targets.extend(partitions.iter().map(|key| {
            match find_led_partition(topic?, key.1, gateway.config.broker_id) {
                Ok(partition) if lease.suspends(partition) => Err(ErrorCode::NotLeaderOrFollower),
                Ok(_) => Ok(*key),
                Err((code, _)) => Err(code),
            }
        }));
    }
    targets
}

/// Returns the leader hint for a partition's error, if it calls for one.
fn leader_hint(image: &Image, key: PartitionKey, code: ErrorCode) -> Option<CurrentLeader> {
    super::leader_hints::new_leader(image, &TopicKey::Id(key.0), key.1, code)
}

/// Returns the group's `share.record.lock.duration.ms`.
fn lock_timeout_ms(gateway: &Gateway, group: &str) -> i32 {
    let image = gateway.image.load();
    let config = &gateway.config;
    EffectiveConfig::of_group(&image, &config.tables, config.broker_id, group)
        .read(key!("share.record.lock.duration.ms"))
}
