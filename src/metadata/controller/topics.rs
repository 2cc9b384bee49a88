//! Creates and deletes topics (Kafka's `ReplicationControlManager`).

use std::collections::BTreeMap;

use super::PARTITIONS_PER_REQUEST_MAX;
use super::Planner;
use super::partitions::{Replicas, too_many_partitions};
use super::requests::{CreatedTopic, CreatedTopicConfig, DeletedTopic, NewTopic, TopicRef};
use crate::access_rules;
use crate::config_check::{check_amount, check_topic};
use crate::image::ConfigValues;
use crate::records::{ConfigResource, MetadataRecord};
use crate::refusal::Refusal;
use crate::topic_policy::{NameRule, PARTITIONS, PROTECTION, REPLICATION_FACTOR, is_protected};
use milena_wire::model::{BrokerId, InvalidTopicName, Uuid, validate_topic_name};

/// The name of Kafka's metadata topic, which is reserved.
const CLUSTER_METADATA: &str = "__cluster_metadata";

impl Planner<'_, '_> {
    pub(super) fn create_topics(
        &mut self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Vec<Result<CreatedTopic, Refusal>> {
        // An invalid topic counts as one partition, because checking it takes time too.
        let requested = topics
            .iter()
            .map(|topic| self.requested_partitions(topic).max(1))
            .fold(0usize, usize::saturating_add);
        if requested > PARTITIONS_PER_REQUEST_MAX {
            return topics.iter().map(|_| Err(too_many_partitions())).collect();
        }
        let name_rule = self.topic_policy().name_rule();
        topics
            .into_iter()
            .map(|topic| self.create_topic(topic, &name_rule, validate_only))
            .collect()
    }

    pub(super) fn requested_partitions(&self, topic: &NewTopic) -> usize {
        if !topic.assignments.is_empty() {
            return topic.assignments.len();
        }
        let count = match topic.partitions {
            -1 => self.config().num_partitions,
            count => count,
        };
        usize::try_from(count).unwrap_or(0)
    }

    pub(super) fn create_topic(
        &mut self,
        topic: NewTopic,
        name_rule: &NameRule,
        validate_only: bool,
    ) -> Result<CreatedTopic, Refusal> {
        self.validate_name(&topic.name)?;
        name_rule.check(&topic.name)?;
        let values = self.validate_configs(&topic)?;
        let placed = self.place_topic(&topic)?;
        self.enforce_policy(&topic.name, &values, &placed)?;
        self.require_room_for_topic(&topic.name, &values, &placed)?;
        let created = CreatedTopic {
            id: Uuid::from_random((self.random)()),
            partitions: i32::try_from(placed.len()).unwrap_or(i32::MAX),
            replication_factor: placed
                .first()
                .and_then(|replicas| i16::try_from(replicas.len()).ok())
                .unwrap_or(-1),
            configs: self.effective_configs(&values),
        };
        if !validate_only {
            self.write_topic(topic.name, created.id, values);
            self.write_partitions(created.id, 0, placed);
        }
        Ok(created)
    }

    pub(super) fn enforce_policy(
        &self,
        name: &str,
        values: &ConfigValues,
        placed: &[Replicas],
    ) -> Result<(), Refusal> {
        access_rules::admit_keys(self.image(), values.keys().map(String::as_str))?;
        let policy = self.topic_policy();
        policy.check_count(name, PARTITIONS, None, placed.len())?;
        policy.check_count(
            name,
            REPLICATION_FACTOR,
            None,
            placed.first().map_or(0, Vec::len),
        )?;
        policy.check_settings(name, None, &self.topic_layers("").with_topic_values(values))
    }

    /// Writes a topic and its configuration, without its partitions.
    pub(super) fn write_topic(&mut self, name: String, id: Uuid, values: ConfigValues) {
        self.write(MetadataRecord::Topic {
            name: name.clone(),
            id,
        });
        for (key, value) in values {
            self.write(MetadataRecord::Config {
                resource: ConfigResource::topic(&name),
                key,
                value: Some(value),
            });
        }
    }

    pub(super) fn validate_name(&self, name: &str) -> Result<(), Refusal> {
        if name == CLUSTER_METADATA {
            return Err(Refusal::InvalidRequest(format!(
                "Creation of internal topic {CLUSTER_METADATA} is prohibited."
            )));
        }
        validate_topic_name(name).map_err(|error| invalid_name(name, &error))?;
        if self.image().topic(name).is_some() {
            return Err(Refusal::TopicAlreadyExists(format!(
                "Topic '{name}' already exists."
            )));
        }
        match self.controller.names.find(name) {
            Some(other) => Err(Refusal::InvalidTopic(format!(
                "Topic '{name}' collides with existing topic: {other}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn validate_configs(&self, topic: &NewTopic) -> Result<ConfigValues, Refusal> {
        let nulls: Vec<&str> = topic
            .configs
            .iter()
            .filter(|(_, value)| value.is_none())
            .map(|(key, _)| key.as_str())
            .collect();
        if !nulls.is_empty() {
            return Err(Refusal::InvalidConfig(format!(
                "Null value not supported for topic configs: {}",
                nulls.join(",")
            )));
        }
        let values: ConfigValues = topic
            .configs
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
            .collect();
        let layers = self.topic_layers(&topic.name);
        check_amount(&values)
            .and_then(|()| check_topic(&self.config().tables, &layers, &values))
            .map_err(|error| Refusal::InvalidConfig(error.0))?;
        self.validate_registry_keys(&topic.name, &values)?;
        self.validate_tiering(&topic.name, &values)?;
        Ok(values)
    }

    fn place_topic(&mut self, topic: &NewTopic) -> Result<Vec<Replicas>, Refusal> {
        if !topic.assignments.is_empty() {
            return self.validate_manual_assignment(topic);
        }
        let factor = match topic.replication_factor {
            -1 => self.config().default_replication_factor,
            factor => factor,
        };
        let factor = usize::try_from(factor).unwrap_or(0);
        if factor == 0 {
            return Err(Refusal::InvalidReplicationFactor(
                "Replication factor must be larger than 0, or -1 to use the default value."
                    .to_owned(),
            ));
        }
        match self.requested_partitions(topic) {
            0 => Err(Refusal::InvalidPartitions(
                "Number of partitions was set to an invalid non-positive value.".to_owned(),
            )),
            partitions => self.place(partitions, factor),
        }
    }

    fn validate_manual_assignment(&self, topic: &NewTopic) -> Result<Vec<Replicas>, Refusal> {
        let contradiction = |what: &str| {
            Err(Refusal::InvalidRequest(format!(
                "A manual partition assignment was specified, but {what} was not set to -1."
            )))
        };
        if topic.replication_factor != -1 {
            return contradiction("replication factor");
        }
        if topic.partitions != -1 {
            return contradiction("numPartitions");
        }
        let mut placed = BTreeMap::<usize, &[BrokerId]>::new();
        let mut factor = None;
        for (partition, replicas) in &topic.assignments {
            let Ok(index) = usize::try_from(*partition) else {
                return Err(non_consecutive_partitions());
            };
            if placed.insert(index, replicas).is_some() {
                return Err(Refusal::InvalidReplicaAssignment(format!(
                    "Found multiple manual partition assignments for partition {partition}"
                )));
            }
            self.validate_assignment(index, replicas, factor)?;
            factor = Some(replicas.len());
        }
        if placed.keys().copied().ne(0..placed.len()) {
            return Err(non_consecutive_partitions());
        }
        Ok(placed.into_values().map(<[BrokerId]>::to_vec).collect())
    }

    fn effective_configs(&self, values: &ConfigValues) -> Vec<CreatedTopicConfig> {
        let layers = self.topic_layers("").with_topic_values(values);
        layers
            .described_topic_keys()
            .map(|key| {
                let effective = layers.topic_value(key);
                CreatedTopicConfig {
                    name: key.name.into(),
                    value: effective.value,
                    source: effective.source,
                }
            })
            .collect()
    }

    pub(super) fn delete_topics(
        &mut self,
        topics: Vec<TopicRef>,
    ) -> Vec<Result<DeletedTopic, Refusal>> {
        topics
            .iter()
            .map(|topic| {
                let (found, refusal) = match topic {
                    TopicRef::Name(name) => (
                        self.image().topic(name),
                        Refusal::UnknownTopicOrPartition(
                            "This server does not host this topic-partition.".to_owned(),
                        ),
                    ),
                    TopicRef::Id(id) => (
                        self.image().topic_by_id(id),
                        Refusal::UnknownTopicId(
                            "This server does not host this topic ID.".to_owned(),
                        ),
                    ),
                };
                let topic = found.cloned().ok_or(refusal)?;
                if is_protected(self.image(), &topic.name) {
                    return Err(Refusal::PolicyViolation(format!(
                        "Topic {} has {PROTECTION}=true. Remove that key before you delete the topic.",
                        topic.name
                    )));
                }
                self.remove_topic(&topic);
                Ok(DeletedTopic {
                    name: topic.name.to_string(),
                    id: topic.id,
                })
            })
            .collect()
    }
}

/// The error for an invalid topic name, with Kafka's message.
pub(super) fn invalid_name(name: &str, error: &InvalidTopicName) -> Refusal {
    Refusal::InvalidTopic(match error {
        InvalidTopicName::Dots => format!("Topic name is invalid: '{name}' is not allowed"),
        error => error.to_string(),
    })
}

fn non_consecutive_partitions() -> Refusal {
    Refusal::InvalidReplicaAssignment(
        "partitions should be a consecutive 0-based integer sequence".to_owned(),
    )
}
