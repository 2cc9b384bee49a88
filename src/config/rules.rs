//! Rules between values: contradictions, and what nothing stands behind yet.
//!
//! Called by `config::server_config`. Sources: Kafka's `KafkaConfig.validateValues` and
//! `GroupCoordinatorConfig`. Invariant: a rule either refuses with key, value and way out, or adds
//! a notice; none changes what was asked for.

use std::sync::Arc;

use super::cluster::is_one_node;
use super::error::ConfigError;
use super::keys;
use super::listeners::Listeners;
use super::notice::Notice;
use super::values::{Place, StaticValues};
use milena_metadata::config_check::check_log_defaults;

/// `broker.id` and `node.id` are one thing; whichever is set, both have its value.
pub(super) fn settle_node_id(values: &mut StaticValues) -> Result<(), ConfigError> {
    let set = |values: &StaticValues, name| values.get_set(name).map(|set| set.text.clone());
    let (node, broker) = (set(values, "node.id"), set(values, "broker.id"));
    if let (Some(node), Some(broker)) = (&node, &broker)
        && node != broker
    {
        return Err(ConfigError::combination(format!(
            "node.id={node} and broker.id={broker} are the same thing with two values; leave broker.id out"
        )));
    }
    let id: i64 = values.number("node.id")?;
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

/// The memory for all requests holds the largest one, unless somebody said how much it is.
pub(super) fn make_room_for_a_request(values: &mut StaticValues) -> Result<(), ConfigError> {
    const LARGEST: &str = "socket.request.max.bytes";
    const ALL: &str = "queued.max.request.bytes";
    let (largest, all): (i64, i64) = (values.number(LARGEST)?, values.number(ALL)?);
    let table = Arc::clone(values.table());
    if let (None, Some(key)) = (values.get_set(ALL), table.get(ALL))
        && largest > all
    {
        values.set(key, largest.to_string(), Place::Derived(LARGEST));
    }
    Ok(())
}

/// Pairs of which the first must not be above the second.
const ORDERED: &[(&str, &str)] = &[
    ("socket.request.max.bytes", "queued.max.request.bytes"),
    ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
    ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
    (
        "group.min.session.timeout.ms",
        "group.max.session.timeout.ms",
    ),
    (
        "group.consumer.min.session.timeout.ms",
        "group.consumer.session.timeout.ms",
    ),
    (
        "group.consumer.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ),
    (
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.heartbeat.interval.ms",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    (
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.assignment.interval.ms",
    ),
    (
        "group.consumer.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
    (
        "group.share.min.session.timeout.ms",
        "group.share.session.timeout.ms",
    ),
    (
        "group.share.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    (
        "group.share.min.heartbeat.interval.ms",
        "group.share.heartbeat.interval.ms",
    ),
    (
        "group.share.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    (
        "group.share.min.assignment.interval.ms",
        "group.share.assignment.interval.ms",
    ),
    (
        "group.share.assignment.interval.ms",
        "group.share.max.assignment.interval.ms",
    ),
    (
        "group.share.min.delivery.count.limit",
        "group.share.delivery.count.limit",
    ),
    (
        "group.share.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    (
        "group.share.min.record.lock.duration.ms",
        "group.share.record.lock.duration.ms",
    ),
    (
        "group.share.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    (
        "group.share.min.partition.max.record.locks",
        "group.share.partition.max.record.locks",
    ),
    (
        "group.share.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    (
        "group.streams.min.session.timeout.ms",
        "group.streams.session.timeout.ms",
    ),
    (
        "group.streams.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    (
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.heartbeat.interval.ms",
    ),
    (
        "group.streams.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    (
        "group.streams.min.assignment.interval.ms",
        "group.streams.assignment.interval.ms",
    ),
    (
        "group.streams.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
    (
        "group.streams.num.standby.replicas",
        "group.streams.max.standby.replicas",
    ),
];

/// Values that do not go together.
pub(super) fn refuse_contradictions(values: &StaticValues) -> Result<(), ConfigError> {
    for (less, more) in ORDERED {
        let (low, high): (i64, i64) = (values.number(less)?, values.number(more)?);
        let is_none = high < 0 || (high == 0 && *more == "queued.max.request.bytes");
        if !is_none && low > high {
            return Err(ConfigError::combination(format!(
                "{less}={low} is above {more}={high}; lower the first or raise the second"
            )));
        }
    }
    check_log_defaults(|name| values.number(name).ok())
        .map_err(|error| ConfigError::combination(error.0))?;
    let idle: i64 = values.number("connections.max.idle.ms")?;
    let delay: i64 = values.number("connection.failed.authentication.delay.ms")?;
    if idle >= 0 && delay >= idle {
        return Err(ConfigError::combination(format!(
            "connection.failed.authentication.delay.ms={delay} is not below connections.max.idle.ms={idle}; lower the first or raise the second"
        )));
    }
    let overrides = values
        .text("max.connections.per.ip.overrides")
        .unwrap_or_default();
    if values.number::<i64>("max.connections.per.ip")? == 0 && overrides.is_empty() {
        return Err(ConfigError::combination(
            "max.connections.per.ip=0 lets nobody in; raise it, or name addresses in max.connections.per.ip.overrides",
        ));
    }
    Ok(())
}

/// What the log should say about a configuration that can be run.
pub(super) fn remarks(listeners: &Listeners, values: &StaticValues) -> Vec<Notice> {
    let mut told = Vec::new();
    let is_chosen = values.get_set("advertised.listeners").is_some();
    for listener in &listeners.open {
        if !listener.is_advertised() {
            told.push(Notice::Warned(format!(
                "listener {listener} is not in advertised.listeners, so clients that connect there are told of no broker; add it there, or take it out of listeners"
            )));
        } else if listener.bind.is_everywhere()
            && (!is_chosen || listener.advertised.is_this_machine())
        {
            told.push(Notice::Told(format!(
                "listener {listener} listens on every address, and clients are told {}; set advertised.listeners if they do not reach that",
                listener.advertised
            )));
        }
    }
    if is_one_node(values, listeners) {
        told.extend(factors_above_one_node(values));
    }
    told
}

/// Replication factors that one node cannot satisfy.
fn factors_above_one_node(values: &StaticValues) -> Vec<Notice> {
    [
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
        "share.coordinator.state.topic.replication.factor",
    ]
    .into_iter()
    .filter(|name| values.number::<i64>(name).is_ok_and(|factor| factor > 1))
    .map(|name| {
        Notice::Warned(format!(
            "{} asks for more brokers than this one, so topics that need it cannot be created; set it to 1",
            values.named(name)
        ))
    })
    .collect()
}
