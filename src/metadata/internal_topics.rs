//! The replication settings with which the coordinators' internal topics are created.
//!
//! A cluster that has grown from one broker has weaker ones. The health check reports that, and
//! `milena replicate` corrects it.

use super::config_layers::ConfigTables;
use crate::image::ConfigValues;
use crate::{Image, ResourceKind};
use milena_wire::model::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

/// Kafka's default replication factor of internal topics.
const REPLICAS: usize = 3;
/// The log of the schema registry. To clients it is an ordinary topic, which another registry may own.
pub const SCHEMAS: &str = "_schemas";
/// The topic key that hands [`SCHEMAS`] to Milena's registry.
pub const REGISTRY_OWNS: &str = "internal.schema.registry";
/// Why such a topic cannot be deleted.
pub const OWNED_BY_REGISTRY: &str = "the schema registry owns this topic; to delete it with all schemas, first remove its key internal.schema.registry";

/// Whether only the schema registry may change the records of a topic.
pub fn is_owned_by_registry(image: &Image, topic: &str) -> bool {
    topic == SCHEMAS
        && image
            .config(ResourceKind::Topic, topic)
            .is_some_and(|values| hands_over_to_registry(values))
}

pub(crate) fn hands_over_to_registry(values: &ConfigValues) -> bool {
    values
        .get(REGISTRY_OWNS)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the internal topics, with [`SCHEMAS`] if the registry owns it.
pub fn names(image: &Image) -> impl Iterator<Item = &'static str> + use<> {
    let schemas = is_owned_by_registry(image, SCHEMAS).then_some(SCHEMAS);
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE]
        .into_iter()
        .chain(schemas)
}

/// Returns the replication factor of an internal topic in a cluster with this many brokers.
pub fn replication_factor(tables: &ConfigTables, topic: &str, brokers: usize) -> usize {
    configured(tables, factor_key(topic)).unwrap_or(brokers.clamp(1, REPLICAS))
}

/// Returns the key that sets the replication factor of an internal topic.
pub fn factor_key(topic: &str) -> &'static str {
    match topic {
        TRANSACTION_STATE => "transaction.state.log.replication.factor",
        SHARE_GROUP_STATE => "share.coordinator.state.topic.replication.factor",
        _ => "offsets.topic.replication.factor",
    }
}

/// Returns the `min.insync.replicas` of an internal topic with this replication factor, or `None`
/// if the topic follows the cluster's default.
pub fn min_isr(tables: &ConfigTables, topic: &str, factor: usize) -> Option<usize> {
    let default = if factor >= REPLICAS { 2 } else { 1 };
    let key = match topic {
        SCHEMAS => return Some(default),
        TRANSACTION_STATE => "transaction.state.log.min.isr",
        SHARE_GROUP_STATE => "share.coordinator.state.topic.min.isr",
        _ => return None,
    };
    Some(configured(tables, key).unwrap_or(default))
}

/// Returns the value in this node's file. A node that names only itself as a voter has none by
/// default, although other brokers may have joined it.
fn configured(tables: &ConfigTables, key: &str) -> Option<usize> {
    tables.static_broker.load().get(key)?.trim().parse().ok()
}
