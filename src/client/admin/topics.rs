//! Admin operations on topics: list, describe, create, delete and add partitions.

use std::collections::BTreeMap;

use super::call::Call;
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::{TopicView, Topics};
use milena_wire::CollectTree as _;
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

/// The first DeleteTopics version that can identify topics by id, and so has a different layout.
const DELETE_BY_ID_FROM: i16 = 6;
/// The maximum number of partitions in one DescribeTopicPartitions response.
const PARTITIONS_PER_PAGE: i32 = 2000;

/// A topic as returned by [`Admin::list_topics`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicListing {
    /// The topic name.
    pub name: String,
    /// The topic id, or zero if the broker does not support topic ids.
    pub id: TopicId,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
}

/// A topic to create. Unset properties take the cluster's defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The number of partitions.
    pub partitions: Option<i32>,
    /// The number of replicas of each partition.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, preferred leader first. An alternative to `partitions` and
    /// `replication_factor`.
    pub assignments: Vec<Vec<BrokerId>>,
    /// Topic-level configuration overrides.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Describes a topic that uses the cluster's defaults.
    pub fn new(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            ..NewTopic::default()
        }
    }

    /// Sets the number of partitions.
    #[must_use]
    pub fn partitions(mut self, partitions: i32) -> NewTopic {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the number of replicas of each partition.
    #[must_use]
    pub fn replication_factor(mut self, replicas: i16) -> NewTopic {
        self.replication_factor = Some(replicas);
        self
    }

    /// Adds a topic-level configuration override.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(key.into(), value.into());
        self
    }
}

/// Options for [`Admin::create_topics_with`]. The default creates the topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CreateTopicsOptions {
    validate_only: bool,
}

impl CreateTopicsOptions {
    /// Returns the default options.
    pub fn new() -> CreateTopicsOptions {
        CreateTopicsOptions::default()
    }

    /// Checks whether the topics could be created, without creating them.
    #[must_use]
    pub fn validate_only(mut self) -> CreateTopicsOptions {
        self.validate_only = true;
        self
    }
}

/// The properties of a newly created topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreatedTopic {
    /// The topic id, or zero if the broker does not report it.
    pub id: TopicId,
    /// The number of partitions, or -1 if the broker does not report it.
    pub partitions: i32,
    /// The replication factor, or -1 if the broker does not report it.
    pub replication_factor: i16,
}

/// A request to increase a topic's partition count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewPartitions {
    /// The new partition count, including the existing partitions.
    pub total: i32,
    /// The replicas of each new partition, or `None` to let the controller choose.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// A topic with its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// The topic name.
    pub name: String,
    /// The topic id, or zero if the broker does not support topic ids.
    pub id: TopicId,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<TopicPartitionInfo>,
}

/// The leader and replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicPartitionInfo {
    /// The partition index.
    pub partition: i32,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas, which are outside the ISR but safe to elect (KIP-966). `None`
    /// if the broker does not report them.
    pub elr: Option<Vec<BrokerId>>,
    /// The last known eligible leader replicas, or `None` if the broker does not report them.
    pub last_known_elr: Option<Vec<BrokerId>>,
}

impl Admin {
    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn list_topics(&self) -> impl Future<Output = Result<Vec<TopicListing>, ClientError>> {
        self.call(async |call| {
            call.cluster()
                .update_metadata(Topics::All, call.deadline())
                .await?;
            let view = call.cluster().view();
            let topics = view.topics.iter().map(|(name, topic)| TopicListing {
                name: name.clone(),
                id: topic.id,
                is_internal: topic.is_internal,
            });
            Ok(topics.collect())
        })
    }

    /// Describes topics and their partitions.
    ///
    /// # Errors
    /// The call fails if no broker responds. A topic fails if it does not exist.
    pub fn describe_topics(
        &self,
        names: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, TopicDescription>, ClientError>> {
        self.call(async |call| {
            // A broker would describe all topics for an empty list.
            if names.is_empty() {
                return Ok(Each::new());
            }
            match describe(&call, &names).await {
                // Brokers before Kafka 3.8 do not support DescribeTopicPartitions.
                Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
                    describe_by_metadata(&call, names).await
                }
                described => described,
            }
        })
    }

    /// Creates one topic.
    ///
    /// # Errors
    /// Fails if no broker is reachable, or the topic already exists or is invalid.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, ClientError> {
        let name = topic.name.clone();
        let mut results = self.create_topics(vec![topic], false).await?;
        results.remove(&name).unwrap_or_else(|| {
            let reason = format!("the CreateTopics response omits topic {name}");
            Err(ClientError::Undecided(reason))
        })
    }

    /// Creates several topics in one request, and returns a result for each.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// use milena::client::{CreateTopicsOptions, NewTopic};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # let admin = broker.client(&[])?.admin()?;
    /// let topics = [NewTopic::new("orders").partitions(3), NewTopic::new("payments")];
    /// let options = CreateTopicsOptions::new().validate_only();
    /// for (name, result) in admin.create_topics_with(topics, options).await? {
    ///     println!("{name} would have {} partitions", result?.partitions);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`create_topics`](Admin::create_topics).
    pub async fn create_topics_with(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
        options: CreateTopicsOptions,
    ) -> Result<Each<String, CreatedTopic>, ClientError> {
        let topics = topics.into_iter().collect();
        self.create_topics(topics, options.validate_only).await
    }

    /// Creates topics. With `validate_only` the request is checked but nothing is created.
    /// [`create_topic`](Admin::create_topic) and [`create_topics_with`](Admin::create_topics_with)
    /// do the same without a positional flag.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. A topic fails if it already exists or is invalid.
    pub fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> impl Future<Output = Result<Each<String, CreatedTopic>, ClientError>> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(CreateTopicsRequest {
                    topics: topics.into_iter().map(creatable).collect(),
                    timeout_ms: timeout_ms,
                    validate_only: validate_only,
                })
            };
            let first = |response: &milena_wire::protocol::messages::CreateTopicsResponse| {
                response.topics.first().map(|topic| topic.error_code)
            };
            let response = call.mutate(build, first).await?;
            let results = response.topics.into_iter().map(|topic| {
                let created = CreatedTopic {
                    id: model_uuid(topic.topic_id),
                    partitions: topic.num_partitions,
                    replication_factor: topic.replication_factor,
                };
                let outcome =
                    ClientError::check_mutation(topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), outcome.map(|()| created))
            });
            Ok(results.collect_tree())
        })
    }

    /// Deletes topics and all their records.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. A topic fails if it does not exist or deletion is
    /// not permitted.
    pub fn delete_topics(
        &self,
        names: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, ()>, ClientError>> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |version| {
                if version >= DELETE_BY_ID_FROM {
                    message!(DeleteTopicsRequest {
                        topics: names.iter().map(|name| by_name(name)).collect(),
                        timeout_ms: timeout_ms,
                    })
                } else {
                    message!(DeleteTopicsRequest {
                        topic_names: names.iter().map(|name| name.as_str().into()).collect(),
                        timeout_ms: timeout_ms,
                    })
                }
            };
            let first = |response: &milena_wire::protocol::messages::DeleteTopicsResponse| {
                response.responses.first().map(|topic| topic.error_code)
            };
            let response = call.mutate(build, first).await?;
            let results = response.responses.into_iter().map(|topic| {
                let name = topic.name.as_deref().unwrap_or_default().to_owned();
                let outcome =
                    ClientError::check_mutation(topic.error_code, topic.error_message.as_deref());
                (name, outcome)
            });
            Ok(results.collect_tree())
        })
    }

    /// Increases the partition count of topics. This changes the partition that a record key maps
    /// to. With `validate_only` the request is checked but not applied.
    ///
    /// # Errors
    /// The call fails if no broker is reachable. A topic fails if the new count is not greater than
    /// the current one.
    pub fn create_partitions(
        &self,
        topics: BTreeMap<String, NewPartitions>,
        validate_only: bool,
    ) -> impl Future<Output = Result<Each<String, ()>, ClientError>> {
        self.call(async move |call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(CreatePartitionsRequest {
                    topics: topics.into_iter().map(to_create_partitions).collect(),
                    timeout_ms: timeout_ms,
                    validate_only: validate_only,
                })
            };
            let first = |response: &milena_wire::protocol::messages::CreatePartitionsResponse| {
                response.results.first().map(|topic| topic.error_code)
            };
            let response = call.mutate(build, first).await?;
            let results = response.results.into_iter().map(|topic| {
                let outcome =
                    ClientError::check_mutation(topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), outcome)
            });
            Ok(results.collect_tree())
        })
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

fn to_create_partitions((name, new): (String, NewPartitions)) -> CreatePartitionsTopic {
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

/// Pages through DescribeTopicPartitions until the response has no cursor.
async fn describe(
    call: &Call,
    names: &[String],
) -> Result<Each<String, TopicDescription>, ClientError> {
    let mut outcome = Each::new();
    let mut cursor: Option<Cursor> = None;
    // The cursor advances through the topics in name order.
    let mut names = names.to_vec();
    names.sort();
    loop {
        let requested = names.clone();
        let from = cursor.take();
        let build = move |_| {
            let topic = |name: String| message!(TopicRequest { name: name.into() });
            message!(DescribeTopicPartitionsRequest {
                topics: requested.into_iter().map(topic).collect(),
                response_partition_limit: PARTITIONS_PER_PAGE,
                cursor: from,
            })
        };
        let response = call.query(build).await?;
        for topic in response.topics {
            merge_page(&mut outcome, topic);
        }
        let Some(next) = response.next_cursor else {
            return Ok(outcome);
        };
        names.retain(|name| name.as_str() >= &*next.topic_name);
        let mut from = Cursor::default();
        from.topic_name = next.topic_name;
        from.partition_index = next.partition_index;
        cursor = Some(from);
    }
}

/// Merges one page of a topic's partitions into the results of earlier pages.
fn merge_page(
    outcome: &mut Each<String, TopicDescription>,
    topic: DescribeTopicPartitionsResponseTopic,
) {
    let name = topic.name.as_deref().unwrap_or_default().to_owned();
    if let Err(error) = ClientError::check_response(topic.error_code, None) {
        outcome.insert(name, Err(error));
        return;
    }
    let new = || TopicDescription {
        name: name.clone(),
        id: model_uuid(topic.topic_id),
        is_internal: topic.is_internal,
        partitions: Vec::new(),
    };
    let described = outcome.entry(name.clone()).or_insert_with(|| Ok(new()));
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
    let requested = Topics::Named {
        names: names.clone(),
        create: false,
    };
    call.cluster()
        .update_metadata(requested, call.deadline())
        .await?;
    let view = call.cluster().view();
    let describe = |name: String| {
        let outcome = match view.topics.get(&name) {
            Some(topic) => ClientError::check_response(topic.error.code(), None)
                .map(|()| from_view(name.clone(), topic)),
            None => Err(ClientError::Refused {
                code: ErrorCode::UnknownTopicOrPartition,
                message: None,
            }),
        };
        (name, outcome)
    };
    Ok(names.into_iter().map(describe).collect_tree())
}

fn from_view(name: String, topic: &TopicView) -> TopicDescription {
    let partitions = topic
        .partitions
        .iter()
        .map(|(number, found)| TopicPartitionInfo {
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
