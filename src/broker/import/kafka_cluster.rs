//! What a Kafka cluster of one node says of itself, added up from its metadata log.
//!
//! Built by `import` from a snapshot and the log behind it. Invariant: what has no place here is counted,
//! and named to whoever imports.

use std::collections::BTreeMap;

use super::kafka_users::KafkaUsers;
use milena_metadata::config_check::check_value;
use milena_metadata::{ConfigResource, ConfigTables, MetadataRecord, ResourceKind};
use milena_wire::model::{BrokerId, TopicId, TopicPartition, UNASSIGNED_DIRECTORY};
use milena_wire::protocol::kafka_metadata::KafkaRecord;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct KafkaCluster {
    topics: BTreeMap<TopicId, KafkaTopic>,
    configs: BTreeMap<(ConfigResource, String), String>,
    next_producer_id: i64,
    users: KafkaUsers,
    others: BTreeMap<&'static str, i64>,
    /// What was written in a transaction that has not ended.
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
    /// Takes the next record.
    pub(crate) fn replay(&mut self, record: KafkaRecord) {
        match (record, &mut self.open) {
            (KafkaRecord::BeginTransaction, _) => self.open = Some(Vec::new()),
            (KafkaRecord::AbortTransaction, _) => self.open = None,
            (KafkaRecord::EndTransaction, _) => {
                let records = self.open.take().unwrap_or_default();
                records.into_iter().for_each(|record| self.take(record));
            }
            (record, Some(open)) => open.push(record),
            (record, None) => self.take(record),
        }
    }

    fn take(&mut self, record: KafkaRecord) {
        match record {
            KafkaRecord::Topic { name, id } => {
                let partitions = BTreeMap::new();
                self.topics.insert(id, KafkaTopic { name, partitions });
            }
            KafkaRecord::RemoveTopic { id } => {
                if let Some(topic) = self.topics.remove(&id) {
                    let of_it = |resource: &ConfigResource| {
                        resource.kind == ResourceKind::Topic && resource.name == topic.name
                    };
                    self.configs.retain(|(resource, _), _| !of_it(resource));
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
            } => self.take_config(resource_type, resource, key, value),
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

    fn take_config(&mut self, resource_type: i8, name: String, key: String, value: Option<String>) {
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

    /// The partitions there must be files of.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.values().flat_map(|topic| {
            let indexes = topic.partitions.keys();
            indexes.map(|index| TopicPartition::new(topic.name.as_str(), *index))
        })
    }

    /// How many topics there are.
    pub(crate) fn topics_count(&self) -> usize {
        self.topics.len()
    }

    /// A partition that is not on this node alone, if there is one: then its files may not be all.
    pub(crate) fn elsewhere(&self, node: BrokerId) -> Option<TopicPartition> {
        self.topics.values().find_map(|topic| {
            let mut partitions = topic.partitions.iter();
            let found = partitions.find(|(_, partition)| partition.replicas != [node]);
            found.map(|(index, _)| TopicPartition::new(topic.name.as_str(), *index))
        })
    }

    /// The same metadata in our records, and what does not come along, a sentence each.
    pub(crate) fn into_records(
        self,
        node: BrokerId,
        tables: &ConfigTables,
    ) -> (Vec<MetadataRecord>, Vec<String>) {
        let mut records = vec![MetadataRecord::ProducerIds {
            next: self.next_producer_id,
        }];
        let others = self.others.into_iter().filter(|(_, count)| *count > 0);
        let mut left: Vec<String> = others.map(|(what, _)| what.to_owned()).collect();
        for (id, topic) in self.topics {
            let name = topic.name;
            records.push(MetadataRecord::Topic { name, id });
            let partitions = topic.partitions.into_iter();
            records.extend(
                partitions.map(|(partition, state)| MetadataRecord::Partition {
                    topic_id: id,
                    partition,
                    replicas: vec![node],
                    directories: vec![UNASSIGNED_DIRECTORY],
                    isr: vec![node],
                    leader: node,
                    leader_epoch: state.leader_epoch,
                    partition_epoch: state.partition_epoch,
                }),
            );
        }
        for ((resource, key), value) in self.configs {
            match judge(tables, &resource, &key, &value) {
                Ok(()) => records.push(MetadataRecord::Config {
                    resource,
                    key,
                    value: Some(value),
                }),
                Err(why) => {
                    let ConfigResource { kind, name } = resource;
                    left.push(format!("{key} of {kind:?} `{name}`: {why}"));
                }
            }
        }
        for ours in self.users.into_records() {
            match ours {
                Ok(record) => records.push(record),
                Err(what) => left.push(what),
            }
        }
        (records, left)
    }
}

fn judge(
    tables: &ConfigTables,
    resource: &ConfigResource,
    key: &str,
    value: &str,
) -> Result<(), String> {
    let table = match resource.kind {
        ResourceKind::Topic => &tables.topic,
        ResourceKind::Broker => &tables.broker,
        ResourceKind::Group => &tables.group,
        ResourceKind::ClientMetrics => return Err("there are no client metrics here".to_owned()),
    };
    let key = table.get(key).ok_or("there is no such key here")?;
    check_value(key, value).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServerConfig;
    use milena_wire::model::Uuid;

    const NODE: BrokerId = BrokerId(1);

    fn topic(id: u8, name: &str) -> [KafkaRecord; 2] {
        let (topic, name) = (Uuid([id; 16]), name.to_owned());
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
    fn a_transaction_counts_once_it_has_ended() {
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
    fn what_has_no_place_here_is_named() {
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
        let (records, left) = cluster(records).into_records(NODE, &tables);
        assert_eq!(
            left,
            [
                "delegation tokens",
                "follower.colour of Topic `letters`: there is no such key here"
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
