//! Caches the log and replication configuration of topics for one metadata image.
//!
//! The host resolves it for many partitions at once. All topics without overrides share one value,
//! so 100,000 of them cost the time and memory of one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::settings::{BrokerRules, SettingsSource, log_config, tier_settings};
use milena_metadata::{Image, ResourceKind, TopicImage};
use milena_replication::PartitionConfig;
use milena_replication::tiering::TierSettings;
use milena_storage::LogConfig;
use milena_wire::model::TopicId;

/// The configuration that all partitions of a topic share.
#[derive(Clone)]
pub struct TopicConfig {
    pub(super) log: Arc<LogConfig>,
    pub(super) partition: PartitionConfig,
    /// `None` if the topic is not tiered.
    pub(super) tier: Option<TierSettings>,
    /// Whether a lost metadata change may have enabled tiering.
    pub(super) may_have_lost_tier: bool,
    /// `remote.log.delete.on.disable`.
    pub(super) discards_tier: bool,
}

/// The resolved configurations of topics under one image.
pub struct ConfigCache<'a> {
    settings: &'a SettingsSource,
    of_broker: BrokerRules,
    image: &'a Image,
    /// Whether the metadata may lack changes that enabled tiering.
    pub(super) may_have_lost_tiers: bool,
    /// The configuration of all topics without overrides.
    plain: Option<TopicConfig>,
    own: BTreeMap<TopicId, TopicConfig>,
}

impl<'a> ConfigCache<'a> {
    pub(super) fn new(
        settings: &'a SettingsSource,
        of_broker: BrokerRules,
        image: &'a Image,
    ) -> ConfigCache<'a> {
        ConfigCache {
            settings,
            of_broker,
            image,
            may_have_lost_tiers: false,
            plain: None,
            own: BTreeMap::new(),
        }
    }

    /// Returns a topic's configuration, resolving it on first use.
    pub fn of(&mut self, topic: &TopicImage) -> &TopicConfig {
        let settings = self.settings;
        let image = self.image;
        let of_broker = self.of_broker;
        let may_have_lost_tier = self.may_have_lost_tiers && !topic.is_internal();
        let read = || {
            let settings = settings(image, &topic.name);
            TopicConfig {
                log: Arc::new(log_config(&settings, &of_broker)),
                tier: tier_settings(&settings),
                may_have_lost_tier: may_have_lost_tier
                    && !settings.remote_storage_enable
                    && !settings.compacts,
                discards_tier: settings.remote_log_delete_on_disable,
                partition: PartitionConfig {
                    min_insync_replicas: usize::try_from(settings.min_insync_replicas).unwrap_or(1),
                    replica_lag_time_max: of_broker.replica_lag_time_max,
                },
            }
        };
        match image.config(ResourceKind::Topic, &topic.name) {
            None if !topic.is_internal() => self.plain.get_or_insert_with(read),
            _ => self.own.entry(topic.id).or_insert_with(read),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use milena_metadata::{ConfigResource, ConfigTables, MetadataRecord, TopicSettings};
    use milena_wire::model::{BrokerId, Uuid};

    #[test]
    fn topics_without_settings_of_their_own_share_rules_that_are_read_once() {
        let mut image = Image::default();
        for (number, name) in [(1, "a"), (2, "b"), (3, "c")] {
            image.replay(&MetadataRecord::Topic {
                name: name.to_owned(),
                id: Uuid([number; 16]),
            });
        }
        image.replay(&MetadataRecord::Config {
            resource: ConfigResource {
                kind: ResourceKind::Topic,
                name: "b".to_owned(),
            },
            key: "min.insync.replicas".to_owned(),
            value: Some("2".to_owned()),
        });
        let resolved: Arc<std::sync::Mutex<Vec<String>>> = Arc::default();
        let recorded = Arc::clone(&resolved);
        let tables = ConfigTables {
            topic: Arc::new(milena_settings::keys::topic_table()),
            ..ConfigTables::default()
        };
        let settings: SettingsSource = Arc::new(move |image, topic| {
            recorded.lock().unwrap().push(topic.to_owned());
            TopicSettings::resolve(image, &tables, BrokerId(1), topic)
        });
        let of_broker = BrokerRules {
            producer_id_expiration_ms: 1,
            transaction_timeout_max_ms: 1,
            replica_lag_time_max: Duration::ZERO,
        };
        let mut book = ConfigCache::new(&settings, of_broker, &image);
        let mut logs = Vec::new();
        for name in ["a", "b", "c", "b"] {
            logs.push(Arc::clone(&book.of(image.topic(name).unwrap()).log));
        }
        assert_eq!(*resolved.lock().unwrap(), ["a", "b"]);
        assert!(Arc::ptr_eq(&logs[0], &logs[2]) && Arc::ptr_eq(&logs[1], &logs[3]));
        assert!(!Arc::ptr_eq(&logs[0], &logs[1]));
    }
}
