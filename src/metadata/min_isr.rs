//! The cluster-wide default of `min.insync.replicas`.
//!
//! Leaders and the controller must agree on this value, so a cluster stores it in the metadata as
//! the dynamic default of all brokers (KIP-966). Configuration files only provide its initial
//! value.

use super::config_layers::{ConfigLayers, ConfigTables};
use super::effective_config::EffectiveConfig;
use super::image::Image;
use super::records::ResourceKind;
use milena_settings::key;
use milena_wire::model::BrokerId;

pub const MIN_ISR: &str = "min.insync.replicas";

/// Returns the dynamic value of the broker with this id, or the cluster-wide one for `""`.
pub fn dynamic_value(image: &Image, broker: &str) -> Option<i32> {
    let values = image.config(ResourceKind::Broker, broker)?;
    values.get(MIN_ISR)?.trim().parse().ok()
}

/// Returns the value that applies to a topic on `broker`.
pub fn of_topic(image: &Image, tables: &ConfigTables, broker: BrokerId, topic: &str) -> usize {
    let layers = ConfigLayers::of_topic(image, tables, broker, topic);
    EffectiveConfig::of_topic(&layers, tables).read(key!(MIN_ISR))
}

/// Returns the value in this node's configuration file.
pub fn file_value(tables: &ConfigTables) -> Option<i32> {
    tables
        .static_broker
        .load()
        .get(MIN_ISR)?
        .trim()
        .parse()
        .ok()
}

/// Returns the cluster-wide value to store for a node's own value. The default, 1, is not stored:
/// it would override a stricter value in the file of a node that starts later.
pub fn initial_value(of_node: Option<i32>) -> Option<i32> {
    of_node.filter(|value| *value > 1)
}
