//! Topics: listed, described, made, changed, deleted.

use std::collections::BTreeMap;

use super::asking::Call;
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::{TopicView, Topics};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, TopicId};
use milena_wire::protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use milena_wire::protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use milena_wire::protocol::messages::delete_topics_request::DeleteTopicState;
use milena_wire::protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use milena_wire::protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use milena_wire::protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest, model_uuid,
};

/// From this version on DeleteTopics can name ids as well.
const DELETE_BY_ID_FROM: i16 = 6;
/// Partitions in one answer.
const PARTITIONS_AT_ONCE: i32 = 2000;

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicListing {
    /// Its name.
    pub name: String,
    /// Its identity; zero where the broker knows none.
    pub id: TopicId,
    /// Whether Kafka uses it itself.
    pub is_internal: bool,
}

/// A topic to be made. What is not said is the cluster's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// How many partitions it has.
    pub partitions: Option<i32>,
    /// How many replicas each has.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, instead of both numbers; the preferred leader first.
    pub assignments: Vec<Vec<BrokerId>>,
    /// Its own configuration.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic with every default.
    pub fn new(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            ..NewTopic::default()
        }
    }

    /// With this many partitions.
    #[must_use]
    pub fn partitions(mut self, partitions: i32) -> NewTopic {
        self.partitions = Some(partitions);
        self
    }

    /// With this many replicas of each partition.
    #[must_use]
    pub fn replication_factor(mut self, replicas: i16) -> NewTopic {
        self.replication_factor = Some(replicas);
        self
    }

    /// With a value of its own for a configuration key.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(key.into(), value.into());
        self
    }
}

/// What a new topic is like.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreatedTopic {
    /// Its identity; zero where the broker does not say.
    pub id: TopicId,
    /// How many partitions it has; -1 where the broker does not say.
    pub partitions: i32,
    /// How many replicas each has; -1 where the broker does not say.
    pub replication_factor: i16,
}

/// How many partitions a topic is to have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewPartitions {
    /// All, with those there are.
    pub total: i32,
    /// The replicas of each new one, if the cluster is not to choose.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// A topic with its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// Its name.
    pub name: String,
    /// Its identity; zero where the broker knows none.
    pub id: TopicId,
    /// Whether Kafka uses it itself.
    pub is_internal: bool,
    /// Its partitions, in order.
    pub partitions: Vec<TopicPartitionInfo>,
}

/// A partition, and who has it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicPartitionInfo {
    /// Its number.
    pub partition: i32,
    /// Who leads it; `None` while nobody does.
    pub leader: Option<BrokerId>,
    /// Since which epoch.
    pub leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// Those in sync.
    pub isr: Vec<BrokerId>,
    /// Those that may lead although they are not in sync (KIP-966); `None` where the broker does not say.
    pub elr: Option<Vec<BrokerId>>,
    /// Those that could before the last one failed; `None` where the broker does not say.
    pub last_known_elr: Option<Vec<BrokerId>>,
}

impl Admin {
    /// All topics, in order of their names.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>, ClientError> {
        let listed = self.call(async |call| {
            call.cluster().learn(Topics::All, call.deadline()).await?;
            let view = call.cluster().view();
            let topics = view.topics.iter().map(|(name, topic)| TopicListing {
                name: name.clone(),
                id: topic.id,
                is_internal: topic.is_internal,
            });
            Ok(topics.collect())
        });
        listed.await
    }

    /// Topics by name, with their partitions.
    ///
    /// # Errors
    /// When no broker answers; of a topic, when there is none.
    pub async fn describe_topics(
        &self,
        names: Vec<String>,
    ) -> Result<Each<String, TopicDescription>, ClientError> {
        self.call(async |call| match describe(&call, &names).await {
            // A broker before Kafka 3.8.
            Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
                describe_by_metadata(&call, names).await
            }
            described => described,
        })
        .await
    }

    /// Makes topics, or only tells whether it would.
    ///
    /// # Errors
    /// When no broker is reached; of a topic, when it is there already or cannot be.
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<Each<String, CreatedTopic>, ClientError> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(CreateTopicsRequest {
                    topics: topics.into_iter().map(creatable).collect(),
                    timeout_ms: timeout_ms,
                    validate_only: validate_only,
                })
            };
            let first = |answer: &milena_wire::protocol::messages::CreateTopicsResponse| {
                answer.topics.first().map(|topic| topic.error_code)
            };
            let answer = call.change(build, first).await?;
            let results = answer.topics.into_iter().map(|topic| {
                let created = CreatedTopic {
                    id: model_uuid(topic.topic_id),
                    partitions: topic.num_partitions,
                    replication_factor: topic.replication_factor,
                };
                let told = ClientError::of_change(topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), told.map(|()| created))
            });
            Ok(results.collect())
        })
        .await
    }

    /// Deletes topics with everything in them.
    ///
    /// # Errors
    /// When no broker is reached; of a topic, when there is none or it may not be deleted.
    pub async fn delete_topics(&self, names: Vec<String>) -> Result<Each<String, ()>, ClientError> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |version| match version >= DELETE_BY_ID_FROM {
                true => message!(DeleteTopicsRequest {
                    topics: names.iter().map(|name| by_name(name)).collect(),
                    timeout_ms: timeout_ms,
                }),
                false => message!(DeleteTopicsRequest {
                    topic_names: names.iter().map(|name| name.as_str().into()).collect(),
                    timeout_ms: timeout_ms,
                }),
            };
            let first = |answer: &milena_wire::protocol::messages::DeleteTopicsResponse| {
                answer.responses.first().map(|topic| topic.error_code)
            };
            let answer = call.change(build, first).await?;
            let results = answer.responses.into_iter().map(|topic| {
                let name = topic.name.as_deref().unwrap_or_default().to_owned();
                let told = ClientError::of_change(topic.error_code, topic.error_message.as_deref());
                (name, told)
            });
            Ok(results.collect())
        })
        .await
    }

    /// Gives topics more partitions. Records with a key then go elsewhere than before.
    ///
    /// # Errors
    /// When no broker is reached; of a topic, when it would not have more.
    pub async fn create_partitions(
        &self,
        topics: BTreeMap<String, NewPartitions>,
        validate_only: bool,
    ) -> Result<Each<String, ()>, ClientError> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(CreatePartitionsRequest {
                    topics: topics.into_iter().map(enlarged).collect(),
                    timeout_ms: timeout_ms,
                    validate_only: validate_only,
                })
            };
            let first = |answer: &milena_wire::protocol::messages::CreatePartitionsResponse| {
                answer.results.first().map(|topic| topic.error_code)
            };
            let answer = call.change(build, first).await?;
            let results = answer.results.into_iter().map(|topic| {
                let told = ClientError::of_change(topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), told)
            });
            Ok(results.collect())
        })
        .await
    }
}

fn by_name(name: &str) -> DeleteTopicState {
    message!(DeleteTopicState {
        name: Some(name.into())
    })
}

fn ids(brokers: Vec<BrokerId>) -> Vec<i32> {
    brokers.into_iter().map(|broker| broker.0).collect()
}

fn creatable(topic: NewTopic) -> CreatableTopic {
    let assignments = (0..).zip(topic.assignments).map(|(partition, brokers)| {
        message!(CreatableReplicaAssignment {
            partition_index: partition,
            broker_ids: ids(brokers),
        })
    });
    let configs = topic.configs.into_iter().map(|(key, value)| {
        message!(CreatableTopicConfig {
            name: key.into(),
            value: Some(value.into()),
        })
    });
    message!(CreatableTopic {
        name: topic.name.into(),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        assignments: assignments.collect(),
        configs: configs.collect(),
    })
}

fn enlarged((name, new): (String, NewPartitions)) -> CreatePartitionsTopic {
    let assignment = |brokers| {
        message!(CreatePartitionsAssignment {
            broker_ids: ids(brokers)
        })
    };
    let assignments = new.assignments;
    message!(CreatePartitionsTopic {
        name: name.into(),
        count: new.total,
        assignments: assignments.map(|all| all.into_iter().map(assignment).collect()),
    })
}

/// Asks until no partitions are left.
async fn describe(
    call: &Call,
    names: &[String],
) -> Result<Each<String, TopicDescription>, ClientError> {
    let mut told = Each::new();
    let mut cursor: Option<Cursor> = None;
    // Kafka goes on behind the cursor in the order of names.
    let mut names = names.to_vec();
    names.sort();
    loop {
        let (asked, from) = (names.clone(), cursor.take());
        let build = move |_| {
            let topic = |name: String| message!(TopicRequest { name: name.into() });
            message!(DescribeTopicPartitionsRequest {
                topics: asked.into_iter().map(topic).collect(),
                response_partition_limit: PARTITIONS_AT_ONCE,
                cursor: from,
            })
        };
        let answer = call.ask(build).await?;
        for topic in answer.topics {
            note(&mut told, topic);
        }
        let Some(next) = answer.next_cursor else {
            return Ok(told);
        };
        names.retain(|name| name.as_str() >= &*next.topic_name);
        let mut from = Cursor::default();
        (from.topic_name, from.partition_index) = (next.topic_name, next.partition_index);
        cursor = Some(from);
    }
}

/// Adds what an answer says of a topic to what earlier ones said.
fn note(told: &mut Each<String, TopicDescription>, topic: DescribeTopicPartitionsResponseTopic) {
    let name = topic.name.as_deref().unwrap_or_default().to_owned();
    if let Err(error) = ClientError::of_answer(topic.error_code, None) {
        told.insert(name, Err(error));
        return;
    }
    let new = || TopicDescription {
        name: name.clone(),
        id: model_uuid(topic.topic_id),
        is_internal: topic.is_internal,
        partitions: Vec::new(),
    };
    let described = told.entry(name.clone()).or_insert_with(|| Ok(new()));
    if let Ok(described) = described {
        let partitions = topic.partitions.into_iter().map(partition);
        described.partitions.extend(partitions);
        described.partitions.sort_by_key(|info| info.partition);
    }
}

fn partition(found: DescribeTopicPartitionsResponsePartition) -> TopicPartitionInfo {
    let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect::<Vec<_>>();
    TopicPartitionInfo {
        partition: found.partition_index,
        leader: (found.leader_id >= 0).then_some(BrokerId(found.leader_id)),
        leader_epoch: LeaderEpoch(found.leader_epoch),
        replicas: brokers(found.replica_nodes),
        isr: brokers(found.isr_nodes),
        elr: found.eligible_leader_replicas.map(brokers),
        last_known_elr: found.last_known_elr.map(brokers),
    }
}

async fn describe_by_metadata(
    call: &Call,
    names: Vec<String>,
) -> Result<Each<String, TopicDescription>, ClientError> {
    let asked = Topics::Named {
        names: names.clone(),
        create: false,
    };
    call.cluster().learn(asked, call.deadline()).await?;
    let view = call.cluster().view();
    let describe = |name: String| {
        let told = match view.topics.get(&name) {
            Some(topic) => ClientError::of_answer(topic.error.code(), None)
                .map(|()| of_view(name.clone(), topic)),
            None => Err(ClientError::Refused {
                code: ErrorCode::UnknownTopicOrPartition,
                message: None,
            }),
        };
        (name, told)
    };
    Ok(names.into_iter().map(describe).collect())
}

fn of_view(name: String, topic: &TopicView) -> TopicDescription {
    let partitions = topic.partitions.iter();
    let partitions = partitions.map(|(number, found)| TopicPartitionInfo {
        partition: *number,
        leader: found.leader,
        leader_epoch: found.leader_epoch,
        replicas: found.replicas.clone(),
        isr: found.isr.clone(),
        elr: None,
        last_known_elr: None,
    });
    TopicDescription {
        name,
        id: topic.id,
        is_internal: topic.is_internal,
        partitions: partitions.collect(),
    }
}
