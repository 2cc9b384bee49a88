//! The metadata of a single-node Kafka cluster, rebuilt from its KRaft snapshot and log.
//!
//! Invariant: metadata that Milena cannot represent is reported to the user, never dropped
//! silently.

use std::collections::BTreeMap;

use super::kafka_users::KafkaUsers;
use milena_metadata::config_check::check_value;
use milena_metadata::{ConfigResource, ConfigTables, MetadataRecord, ResourceKind};
use milena_wire::model::{BrokerId, TopicId, TopicPartition, UNASSIGNED_DIRECTORY};
use milena_wire::protocol::kafka_metadata::KafkaRecord;

/// The state built by replaying Kafka's metadata records.
#[derive(Debug, Default)]
pub(super) struct KafkaCluster {
    topics: BTreeMap<TopicId, KafkaTopic>,
    configs: BTreeMap<(ConfigResource, String), String>,
    next_producer_id: i64,
    users: KafkaUsers,
    others: BTreeMap<&'static str, i64>,
    /// The records of the open metadata transaction, if any.
    open: Option<Vec<KafkaRecord>>,
}

#[derive(Debug)]
struct KafkaTopic {
    name: String,
    partitions: BTreeMap<i32, KafkaPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct KafkaPartition {
    replicas: Vec<BrokerId>,
    leader_epoch: i32,
    partition_epoch: i32,
}

impl KafkaCluster {
    /// Replays the next record.
    pub(super) fn replay(&mut self, record: KafkaRecord) {
        match (record, &mut self.open) {
            (KafkaRecord::BeginTransaction, _) => self.open = Some(Vec::new()),
            (KafkaRecord::AbortTransaction, _) => self.open = None,
            (KafkaRecord::EndTransaction, _) => {
                let records = self.open.take().unwrap_or_default();
                records.into_iter().for_each(|record| self.apply(record));
            }
            (record, Some(open)) => open.push(record),
            (record, None) => self.apply(record),
        }
    }

    fn apply(&mut self, record: KafkaRecord) {
        match record {
            KafkaRecord::Topic { name, id } => {
                let partitions = BTreeMap::new();
                self.topics.insert(id, KafkaTopic { name, partitions });
            }
            KafkaRecord::RemoveTopic { id } => {
                if let Some(topic) = self.topics.remove(&id) {
                    let is_of_topic = |resource: &ConfigResource| {
                        resource.kind == ResourceKind::Topic && resource.name == topic.name
                    };
                    self.configs
                        .retain(|(resource, _), _| !is_of_topic(resource));
                }
            }
            KafkaRecord::Partition {
                topic,
                partition,
                replicas,
                leader_epoch,
                partition_epoch,
            } => {
                if let Some(topic) = self.topics.get_mut(&topic) {
                    let state = KafkaPartition {
                        replicas,
                        leader_epoch,
                        partition_epoch,
                    };
                    topic.partitions.insert(partition, state);
                }
            }
            KafkaRecord::PartitionChange {
                topic,
                partition,
                replicas,
                has_new_leader,
            } => {
                let topic = self.topics.get_mut(&topic);
                let found = topic.and_then(|topic| topic.partitions.get_mut(&partition));
                if let Some(found) = found {
                    found.partition_epoch += 1;
                    found.leader_epoch += i32::from(has_new_leader);
                    found.replicas = replicas.unwrap_or(std::mem::take(&mut found.replicas));
                }
            }
            KafkaRecord::Config {
                resource_type,
                resource,
                key,
                value,
            } => self.apply_config(resource_type, resource, key, value),
            KafkaRecord::ProducerIds { next } => self.next_producer_id = next,
            KafkaRecord::Other { what, change } => *self.others.entry(what).or_default() += change,
            KafkaRecord::Acl { .. }
            | KafkaRecord::ScramCredential { .. }
            | KafkaRecord::ClientQuota { .. } => self.users.replay(record),
            KafkaRecord::OfTheCluster
            | KafkaRecord::BeginTransaction
            | KafkaRecord::EndTransaction
            | KafkaRecord::AbortTransaction => {}
        }
    }

    fn apply_config(
        &mut self,
        resource_type: i8,
        name: String,
        key: String,
        value: Option<String>,
    ) {
        let kind = match resource_type {
            2 => ResourceKind::Topic,
            4 => ResourceKind::Broker,
            16 => ResourceKind::ClientMetrics,
            32 => ResourceKind::Group,
            _ => return,
        };
        let place = (ConfigResource { kind, name }, key);
        match value {
            Some(value) => self.configs.insert(place, value),
            None => self.configs.remove(&place),
        };
    }

    /// Returns all partitions, each of which must have a directory.
    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.values().flat_map(|topic| {
            topic
                .partitions
                .keys()
                .map(|index| TopicPartition::new(topic.name.as_str(), *index))
        })
    }

    pub(super) fn topics_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns a partition whose replicas are not exactly this node, if any. Its local log may be
    /// incomplete.
    pub(super) fn elsewhere(&self, node: BrokerId) -> Option<TopicPartition> {
        self.topics.values().find_map(|topic| {
            topic
                .partitions
                .iter()
                .find(|(_, partition)| partition.replicas != [node])
                .map(|(index, _)| TopicPartition::new(topic.name.as_str(), *index))
        })
    }

    /// Converts the metadata to Milena's records. Also returns a description of each item that is
    /// not imported.
    pub(super) fn into_records(
        self,
        node: BrokerId,
        tables: &ConfigTables,
    ) -> (Vec<MetadataRecord>, Vec<String>) {
        let mut records = vec![MetadataRecord::ProducerIds {
            next: self.next_producer_id,
        }];
        let mut skipped: Vec<String> = self
            .others
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(what, _)| what.to_owned())
            .collect();
        for (id, topic) in self.topics {
            let name = topic.name;
            records.push(MetadataRecord::Topic { name, id });
            records.extend(topic.partitions.into_iter().map(|(partition, state)| {
                MetadataRecord::Partition {
                    topic_id: id,
                    partition,
                    replicas: vec![node],
                    directories: vec![UNASSIGNED_DIRECTORY],
                    isr: vec![node],
                    leader: node,
                    leader_epoch: state.leader_epoch,
                    partition_epoch: state.partition_epoch,
                }
            }));
        }
        for ((resource, key), value) in self.configs {
            match validate_config(tables, &resource, &key, &value) {
                Ok(()) => records.push(MetadataRecord::Config {
                    resource,
                    key,
                    value: Some(value),
                }),
                Err(why) => {
                    let ConfigResource { kind, name } = resource;
                    skipped.push(format!("{key} of {kind:?} `{name}`: {why}"));
                }
            }
        }
        for converted in self.users.into_records() {
            match converted {
                Ok(record) => records.push(record),
                Err(what) => skipped.push(what),
            }
        }
        (records, skipped)
    }
}

fn validate_config(
    tables: &ConfigTables,
    resource: &ConfigResource,
    key: &str,
    value: &str,
) -> Result<(), String> {
    let table = match resource.kind {
        ResourceKind::Topic => &tables.topic,
        ResourceKind::Broker => &tables.broker,
        ResourceKind::Group => &tables.group,
        ResourceKind::ClientMetrics => &tables.client_metrics,
    };
    let key = table.get(key).ok_or("unknown configuration key")?;
    check_value(key, value).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_config::ServerConfig;
    use milena_wire::model::Uuid;

    const NODE: BrokerId = BrokerId(1);

    fn topic(id: u8, name: &str) -> [KafkaRecord; 2] {
        let topic = Uuid([id; 16]);
        let name = name.to_owned();
        let partition = KafkaRecord::Partition {
            topic,
            partition: 0,
            replicas: vec![NODE],
            leader_epoch: 3,
            partition_epoch: 5,
        };
        [KafkaRecord::Topic { name, id: topic }, partition]
    }

    fn config(key: &str, value: Option<&str>) -> KafkaRecord {
        KafkaRecord::Config {
            resource_type: 2,
            resource: "letters".to_owned(),
            key: key.to_owned(),
            value: value.map(str::to_owned),
        }
    }

    fn cluster(records: impl IntoIterator<Item = KafkaRecord>) -> KafkaCluster {
        let mut cluster = KafkaCluster::default();
        records
            .into_iter()
            .for_each(|record| cluster.replay(record));
        cluster
    }

    #[test]
    fn a_metadata_transaction_applies_only_when_it_ends() {
        let begun = || {
            [KafkaRecord::BeginTransaction]
                .into_iter()
                .chain(topic(1, "letters"))
        };
        assert_eq!(cluster(begun()).topics_count(), 0);
        let aborted = begun().chain([KafkaRecord::AbortTransaction]);
        assert_eq!(cluster(aborted).topics_count(), 0);
        let ended = begun().chain([KafkaRecord::EndTransaction]);
        assert_eq!(cluster(ended).topics_count(), 1);
    }

    #[test]
    fn unsupported_metadata_is_reported() {
        let records = topic(1, "letters").into_iter().chain([
            config("cleanup.policy", Some("compact")),
            config("retention.ms", Some("5")),
            config("retention.ms", None),
            config("follower.colour", Some("red")),
            KafkaRecord::Other {
                what: "delegation tokens",
                change: 1,
            },
            KafkaRecord::Other {
                what: "others",
                change: 1,
            },
            KafkaRecord::Other {
                what: "others",
                change: -1,
            },
        ]);
        let tables = ServerConfig::embedded(&[]).unwrap().tables();
        let (records, skipped) = cluster(records).into_records(NODE, &tables);
        assert_eq!(
            skipped,
            [
                "delegation tokens",
                "follower.colour of Topic `letters`: unknown configuration key"
            ]
        );
        let configs = records.iter().filter_map(|record| match record {
            MetadataRecord::Config { key, value, .. } => Some((key.as_str(), value.as_deref())),
            _ => None,
        });
        assert_eq!(
            configs.collect::<Vec<_>>(),
            [("cleanup.policy", Some("compact"))]
        );
        assert_eq!(records.len(), 4);
    }

    #[test]
    fn a_partition_of_several_brokers_is_found() {
        let moved = KafkaRecord::PartitionChange {
            topic: Uuid([2; 16]),
            partition: 0,
            replicas: Some(vec![NODE, BrokerId(2)]),
            has_new_leader: true,
        };
        let records = || topic(1, "letters").into_iter().chain(topic(2, "answers"));
        assert_eq!(cluster(records()).elsewhere(NODE), None);
        let cluster = cluster(records().chain([moved]));
        assert_eq!(
            cluster.elsewhere(NODE),
            Some(TopicPartition::new("answers", 0))
        );
    }
}
