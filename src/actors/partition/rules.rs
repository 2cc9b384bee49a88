//! What the settings of topics mean to their partitions, worked out as seldom as can be.
//!
//! Used by `partition/opening` and `partition/host`, which ask for many partitions under one image.
//! Invariant: topics without settings of their own share one value, so that 100,000 of them cost
//! neither the time nor the memory of as many.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::settings::{BrokerRules, SettingsSource, log_config};
use milena_metadata::{Image, ResourceKind, TopicImage};
use milena_replication::PartitionConfig;
use milena_storage::LogConfig;
use milena_wire::model::TopicId;

/// What the settings of a topic mean to its partitions: the same for all of them.
#[derive(Clone)]
pub struct Rules {
    pub(super) log: Arc<LogConfig>,
    pub(super) partition: PartitionConfig,
}

/// The rules of topics under one image.
pub struct RuleBook<'a> {
    settings: &'a SettingsSource,
    of_broker: BrokerRules,
    image: &'a Image,
    /// Those of every topic without settings of its own.
    plain: Option<Rules>,
    own: BTreeMap<TopicId, Rules>,
}

impl<'a> RuleBook<'a> {
    /// An empty book.
    pub(super) fn new(
        settings: &'a SettingsSource,
        of_broker: BrokerRules,
        image: &'a Image,
    ) -> RuleBook<'a> {
        RuleBook {
            settings,
            of_broker,
            image,
            plain: None,
            own: BTreeMap::new(),
        }
    }

    /// What the settings of a topic of the image mean to its partitions.
    pub fn of(&mut self, topic: &TopicImage) -> &Rules {
        let (settings, image) = (self.settings, self.image);
        let of_broker = self.of_broker;
        let read = || {
            let settings = settings(image, &topic.name);
            Rules {
                log: Arc::new(log_config(&settings, &of_broker)),
                partition: PartitionConfig {
                    min_insync_replicas: usize::try_from(settings.min_insync_replicas).unwrap_or(1),
                    replica_lag_time_max: of_broker.replica_lag_time_max,
                },
            }
        };
        match image.config(ResourceKind::Topic, &topic.name) {
            None => self.plain.get_or_insert_with(read),
            Some(_) => self.own.entry(topic.id).or_insert_with(read),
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
        let asked: Arc<std::sync::Mutex<Vec<String>>> = Arc::default();
        let asking = Arc::clone(&asked);
        let tables = ConfigTables {
            topic: Arc::new(milena_wire::keys::topic_table()),
            ..ConfigTables::default()
        };
        let settings: SettingsSource = Arc::new(move |image, topic| {
            asking.lock().unwrap().push(topic.to_owned());
            TopicSettings::resolve(image, &tables, BrokerId(1), topic)
        });
        let of_broker = BrokerRules {
            producer_id_expiration_ms: 1,
            transaction_timeout_max_ms: 1,
            replica_lag_time_max: Duration::ZERO,
        };
        let mut book = RuleBook::new(&settings, of_broker, &image);
        let mut logs = Vec::new();
        for name in ["a", "b", "c", "b"] {
            logs.push(Arc::clone(&book.of(image.topic(name).unwrap()).log));
        }
        assert_eq!(*asked.lock().unwrap(), ["a", "b"]);
        assert!(Arc::ptr_eq(&logs[0], &logs[2]) && Arc::ptr_eq(&logs[1], &logs[3]));
        assert!(!Arc::ptr_eq(&logs[0], &logs[1]));
    }
}
