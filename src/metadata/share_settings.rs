//! The rules for the keys that delay the records of share groups, and for their dead-letter topics.
//!
//! Invariant: no delay is set below [`DELAYS_LEVEL`], at which every node applies it.

use crate::config_layers::{ConfigLayers, ConfigTables};
use crate::effective_config::EffectiveConfig;
use crate::image::Image;
use crate::records::ResourceKind;
use milena_settings::config_key::InvalidConfigValue;
use milena_settings::key;
use milena_wire::model::BrokerId;

/// The level of `milena.metadata.version` that delays require.
pub const DELAYS_LEVEL: i16 = 7;
/// The level of `share.version` with dead-letter topics.
pub const DEAD_LETTERS_LEVEL: i16 = 2;
/// The topic key that permits dead letters.
pub const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";

/// Whether a key of a group or a topic delays records.
pub fn is_delay_key(key: &str) -> bool {
    key == &*key!("milena.share.scheduled") || key.starts_with("milena.share.retry.backoff.")
}

pub(crate) fn are_delays_in_use(image: &Image) -> bool {
    let mut keys = image.configs.values().flat_map(|values| values.keys());
    keys.any(|key| is_delay_key(key))
}

/// Whether a topic has `milena.share.scheduled=true`. The key has no broker default.
pub fn is_scheduled(image: &Image, topic: &str) -> bool {
    image
        .config(ResourceKind::Topic, topic)
        .and_then(|values| values.get(&*key!("milena.share.scheduled")))
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Rejects a schedule on a topic that would lose its waiting records or their times.
pub(crate) fn check_schedule(
    tables: &ConfigTables,
    layers: &ConfigLayers<'_>,
) -> Result<(), InvalidConfigValue> {
    let config = EffectiveConfig::of_topic(layers, tables);
    let reason = if config.get(key!("milena.share.scheduled")) != Some(true) {
        return Ok(());
    } else if config
        .list(key!("cleanup.policy"))
        .iter()
        .any(|policy| policy == "compact")
    {
        "cleanup.policy=delete, because compaction would remove records that are not due yet"
    } else if config.read::<String>(key!("message.timestamp.type")) == "LogAppendTime" {
        "message.timestamp.type=CreateTime, because the producer's timestamp is the time of delivery"
    } else {
        return Ok(());
    };
    Err(InvalidConfigValue(format!(
        "milena.share.scheduled=true needs {reason}"
    )))
}

/// Why a topic cannot take dead letters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnusableTopic {
    #[error(
        "its name must start with “{0}” (errors.deadletterqueue.topic.name.prefix), and not with __"
    )]
    InvalidName(String),
    #[error("it does not exist")]
    Missing,
    #[error("it does not have {ENABLE_KEY}=true")]
    NotEnabled,
}

/// Checks the dead-letter topic of a group. A missing topic passes if `broker` would create it.
///
/// # Errors
/// If the letters would be dropped.
pub fn check_dead_letter_topic(
    image: &Image,
    tables: &ConfigTables,
    broker: BrokerId,
    name: &str,
) -> Result<(), UnusableTopic> {
    let config = EffectiveConfig::of_broker(image, tables, broker);
    let prefix: String = config.read(key!("errors.deadletterqueue.topic.name.prefix"));
    if name.starts_with("__") || !name.starts_with(&prefix) {
        return Err(UnusableTopic::InvalidName(prefix));
    }
    if image.topic(name).is_none() {
        let is_created: bool =
            config.read(key!("errors.deadletterqueue.auto.create.topics.enable"));
        return is_created.then_some(()).ok_or(UnusableTopic::Missing);
    }
    let layers = ConfigLayers::of_topic(image, tables, broker, name);
    let is_enabled: bool = EffectiveConfig::of_topic(&layers, tables)
        .read(key!("errors.deadletterqueue.group.enable"));
    is_enabled.then_some(()).ok_or(UnusableTopic::NotEnabled)
}
