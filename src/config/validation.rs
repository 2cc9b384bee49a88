//! Validation across keys, and the defaults that depend on other keys.
//!
//! Called by `config::server_config`. Modelled on Kafka's `KafkaConfig.validateValues` and
//! `GroupCoordinatorConfig`. Invariant: a rule may reject a configuration or add a notice, but
//! never changes a value that was set explicitly.

use std::sync::Arc;

use super::cluster::is_one_node;
use super::error::ConfigError;
use super::keys;
use super::listeners::Listeners;
use super::memory;
use super::notice::Notice;
use super::roles::Roles;
use super::values::{Place, StaticValues};
use milena_metadata::config_check::check_log_defaults;
use milena_settings::key;
use milena_settings::keys::KeyName;

/// Gives `node.id` and its alias `broker.id` the same value.
pub(super) fn resolve_node_id(values: &mut StaticValues) -> Result<(), ConfigError> {
    let set = |values: &StaticValues, name| values.get_set(name).map(|set| set.text.clone());
    let node = set(values, "node.id");
    let broker = set(values, "broker.id");
    if let (Some(node), Some(broker)) = (&node, &broker)
        && node != broker
    {
        return Err(ConfigError::combination(format!(
            "node.id={node} and broker.id={broker} must be equal; remove broker.id"
        )));
    }
    let id: i64 = values.number(key!("node.id"))?;
    if id < 0 {
        return Err(ConfigError::combination(format!(
            "broker.id={id} is negative; set node.id to 0 or more"
        )));
    }
    let table = keys::broker_table();
    for (name, from) in [("broker.id", "node.id"), ("node.id", "broker.id")] {
        if let (None, Some(key)) = (values.get_set(name), table.get(name)) {
            values.set(key, id.to_string(), Place::Derived(from));
        }
    }
    Ok(())
}

/// Raises the default of `queued.max.request.bytes` so that the largest request fits.
pub(super) fn derive_request_memory(values: &mut StaticValues) -> Result<(), ConfigError> {
    const LARGEST: &str = "socket.request.max.bytes";
    const ALL: &str = "queued.max.request.bytes";
    let largest: i64 = values.number(key!(LARGEST))?;
    let all: i64 = values.number(key!(ALL))?;
    let table = Arc::clone(values.table());
    let is_default = values.get_set(&key!(ALL)).is_none() || memory::is_lowered(values, ALL);
    if let Some(key) = table.get(ALL).filter(|_| is_default)
        && largest > all
    {
        values.set(key, largest.to_string(), Place::Derived(LARGEST));
    }
    Ok(())
}

/// Pairs of keys in which the first value must not exceed the second.
const ORDERED: &[(KeyName, KeyName)] = &[
    (
        key!("socket.request.max.bytes"),
        key!("queued.max.request.bytes"),
    ),
    (
        key!("replica.fetch.wait.max.ms"),
        key!("replica.socket.timeout.ms"),
    ),
    (
        key!("replica.fetch.wait.max.ms"),
        key!("replica.lag.time.max.ms"),
    ),
    (
        key!("group.min.session.timeout.ms"),
        key!("group.max.session.timeout.ms"),
    ),
    (
        key!("group.consumer.min.session.timeout.ms"),
        key!("group.consumer.session.timeout.ms"),
    ),
    (
        key!("group.consumer.session.timeout.ms"),
        key!("group.consumer.max.session.timeout.ms"),
    ),
    (
        key!("group.consumer.min.heartbeat.interval.ms"),
        key!("group.consumer.heartbeat.interval.ms"),
    ),
    (
        key!("group.consumer.heartbeat.interval.ms"),
        key!("group.consumer.max.heartbeat.interval.ms"),
    ),
    (
        key!("group.consumer.min.assignment.interval.ms"),
        key!("group.consumer.assignment.interval.ms"),
    ),
    (
        key!("group.consumer.assignment.interval.ms"),
        key!("group.consumer.max.assignment.interval.ms"),
    ),
    (
        key!("group.share.min.session.timeout.ms"),
        key!("group.share.session.timeout.ms"),
    ),
    (
        key!("group.share.session.timeout.ms"),
        key!("group.share.max.session.timeout.ms"),
    ),
    (
        key!("group.share.min.heartbeat.interval.ms"),
        key!("group.share.heartbeat.interval.ms"),
    ),
    (
        key!("group.share.heartbeat.interval.ms"),
        key!("group.share.max.heartbeat.interval.ms"),
    ),
    (
        key!("group.share.min.assignment.interval.ms"),
        key!("group.share.assignment.interval.ms"),
    ),
    (
        key!("group.share.assignment.interval.ms"),
        key!("group.share.max.assignment.interval.ms"),
    ),
    (
        key!("group.share.min.delivery.count.limit"),
        key!("group.share.delivery.count.limit"),
    ),
    (
        key!("group.share.delivery.count.limit"),
        key!("group.share.max.delivery.count.limit"),
    ),
    (
        key!("group.share.min.record.lock.duration.ms"),
        key!("group.share.record.lock.duration.ms"),
    ),
    (
        key!("group.share.record.lock.duration.ms"),
        key!("group.share.max.record.lock.duration.ms"),
    ),
    (
        key!("group.share.min.partition.max.record.locks"),
        key!("group.share.partition.max.record.locks"),
    ),
    (
        key!("group.share.partition.max.record.locks"),
        key!("group.share.max.partition.max.record.locks"),
    ),
    (
        key!("group.streams.min.session.timeout.ms"),
        key!("group.streams.session.timeout.ms"),
    ),
    (
        key!("group.streams.session.timeout.ms"),
        key!("group.streams.max.session.timeout.ms"),
    ),
    (
        key!("group.streams.min.heartbeat.interval.ms"),
        key!("group.streams.heartbeat.interval.ms"),
    ),
    (
        key!("group.streams.heartbeat.interval.ms"),
        key!("group.streams.max.heartbeat.interval.ms"),
    ),
    (
        key!("group.streams.min.assignment.interval.ms"),
        key!("group.streams.assignment.interval.ms"),
    ),
    (
        key!("group.streams.assignment.interval.ms"),
        key!("group.streams.max.assignment.interval.ms"),
    ),
    (
        key!("group.streams.num.standby.replicas"),
        key!("group.streams.max.standby.replicas"),
    ),
];

/// Rejects values that conflict with each other.
pub(super) fn reject_conflicts(values: &StaticValues) -> Result<(), ConfigError> {
    for &(less, more) in ORDERED {
        let low: i64 = values.number(less)?;
        let high: i64 = values.number(more)?;
        let is_none = high < 0 || (high == 0 && more == key!("queued.max.request.bytes"));
        if !is_none && low > high {
            return Err(ConfigError::combination(format!(
                "{less}={low} is above {more}={high}; lower the first or raise the second"
            )));
        }
    }
    check_log_defaults(|name| values.number(name).ok())
        .map_err(|error| ConfigError::combination(error.0))?;
    let idle: i64 = values.number(key!("connections.max.idle.ms"))?;
    let delay: i64 = values.number(key!("connection.failed.authentication.delay.ms"))?;
    if idle >= 0 && delay >= idle {
        return Err(ConfigError::combination(format!(
            "connection.failed.authentication.delay.ms={delay} is not below connections.max.idle.ms={idle}; lower the first or raise the second"
        )));
    }
    let overrides = values
        .text(&key!("max.connections.per.ip.overrides"))
        .unwrap_or_default();
    if values.number::<i64>(key!("max.connections.per.ip"))? == 0 && overrides.is_empty() {
        return Err(ConfigError::combination(
            "max.connections.per.ip=0 rejects all connections; raise it, or list addresses in max.connections.per.ip.overrides",
        ));
    }
    Ok(())
}

/// Returns the startup notices for a valid configuration.
pub(super) fn startup_notices(listeners: &Listeners, values: &StaticValues) -> Vec<Notice> {
    let mut notices = Vec::new();
    let is_explicit = values.get_set(&key!("advertised.listeners")).is_some();
    for listener in &listeners.open {
        if !listener.is_advertised() {
            notices.push(Notice::Warned(format!(
                "listener {listener} is not in advertised.listeners, so its clients receive no broker address; advertise it, or remove it from listeners"
            )));
        } else if listener.bind.is_wildcard() && (!is_explicit || listener.advertised.is_loopback())
        {
            notices.push(Notice::Told(format!(
                "listener {listener} binds all interfaces and is advertised as {}; set advertised.listeners if clients cannot reach that address",
                listener.advertised
            )));
        }
    }
    // A dedicated controller cannot know how many brokers will join it.
    if Roles::of(values).broker && is_one_node(values, listeners) {
        notices.extend(factors_above_one_node(values));
    }
    notices
}

/// Returns a warning for each replication factor that a single node cannot satisfy.
fn factors_above_one_node(values: &StaticValues) -> Vec<Notice> {
    [
        key!("default.replication.factor"),
        key!("offsets.topic.replication.factor"),
        key!("transaction.state.log.replication.factor"),
        key!("share.coordinator.state.topic.replication.factor"),
    ]
    .into_iter()
    .filter(|name| values.number::<i64>(*name).is_ok_and(|factor| factor > 1))
    .map(|name| {
        Notice::Warned(format!(
            "{} cannot be satisfied by a single broker, so topics that use it cannot be created; set it to 1",
values.named(&name)
        ))
    })
    .collect()
}
