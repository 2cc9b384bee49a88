//! The topic administration methods of `BrokerHandle`.
//!
//! Changes go through the controller, like those of Kafka's `Admin` client. Invariants: a
//! successful change is visible to the handle's next call, and a change that may have taken effect
//! is never reported as refused.

use std::ops::Range;

use tokio::sync::oneshot;

use super::BrokerHandle;
use super::commands::Command;
use milena_actors::control_plane::ControllerUnavailable;
use milena_actors::partition::messages::{GetView, View};
use milena_metadata::controller::{
    ConfigOperation, NewPartitions, NewTopic, Operation, Reply, Request, TopicRef,
};
use milena_metadata::internal_topics::{OWNED_BY_REGISTRY, is_owned_by_registry};
use milena_metadata::topic_defaults::TopicDefaults;
use milena_metadata::{
    ConfigLayers, ConfigResource, ConfigSource, EffectiveConfig, Image, Refusal, ResourceKind,
    TopicImage,
};
use milena_settings::key;
use milena_wire::model::{Offset, TopicId, is_internal};

/// Why a topic was not created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CreateTopicError {
    /// A topic with this name exists.
    #[error("topic {0} exists already")]
    Exists(String),
    /// The name or the settings are invalid, or the cluster cannot host the topic.
    #[error("topic {name} is refused: {refusal}")]
    Refused {
        /// The topic's name.
        name: String,
        /// The controller's error.
        refusal: Refusal,
    },
    /// The controller did not reply. The topic may or may not be created.
    #[error("it is not known whether topic {name} was created: {reason}")]
    Undecided {
        /// The topic's name.
        name: String,
        /// Why there was no reply.
        reason: ControllerUnavailable,
    },
    /// The broker has stopped.
    #[error("the broker has stopped")]
    Stopped,
}

/// Why a topic was not described, altered or deleted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// No topic has this name.
    #[error("there is no topic {0}")]
    NotFound(String),
    /// The change is invalid. Nothing was changed.
    #[error("topic {topic} was not changed: {refusal}")]
    Refused {
        /// The topic's name.
        topic: String,
        /// The controller's error.
        refusal: Refusal,
    },
    /// The controller is temporarily unavailable. Nothing was changed, and a retry can succeed.
    #[error("topic {topic} was not changed: {reason}")]
    Unavailable {
        /// The topic's name.
        topic: String,
        /// Why the controller is unavailable.
        reason: ControllerUnavailable,
    },
    /// The controller did not reply. The change may or may not take effect.
    #[error("it is not known whether topic {0} was changed; describe it to find out")]
    Undecided(String),
    /// The broker has stopped. Nothing was changed.
    #[error("the broker has stopped")]
    Stopped,
}

/// The result of [`BrokerHandle::describe_topic`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// The topic's name.
    pub name: String,
    /// The topic id. A recreated topic with the same name has a different id.
    pub id: TopicId,
    /// The partitions, indexed by partition number.
    pub partitions: Vec<PartitionDescription>,
    /// The effective value of every setting, sorted by name.
    pub configs: Vec<ConfigEntry>,
}

impl TopicDescription {
    /// Returns the effective value of a setting, or `None` if there is no such key.
    pub fn config(&self, name: &str) -> Option<&str> {
        self.configs
            .iter()
            .find(|entry| entry.name == name)
            .map(|entry| entry.value.as_str())
    }
}

/// A partition of a [`TopicDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The range from the log start offset to the high watermark; `None` while the partition is
    /// offline.
    pub offsets: Option<Range<Offset>>,
    /// The total size of the segments; `None` while the partition is offline.
    pub size_bytes: Option<u64>,
}

/// A setting of a [`TopicDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// The key, for example `retention.ms`.
    pub name: &'static str,
    /// The effective value.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
}

/// Why a controller request got no reply.
enum NoReply {
    /// The request was not sent, because the broker has stopped.
    Stopped,
    Unavailable(ControllerUnavailable),
}

impl BrokerHandle {
    /// Creates a topic; `configs` are Kafka's topic settings. When this returns, the topic can be
    /// used.
    ///
    /// ```
    /// # use milena_server as milena;
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// broker.create_topic("letters", 3, &[("cleanup.policy", "compact")]).await?;
    /// assert_eq!(broker.list_topics(), ["letters"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the topic exists, the request is invalid, or the outcome is unknown.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<TopicId, CreateTopicError> {
        self.create_replicated_topic(name, partitions, -1, configs)
            .await
    }

    /// Like [`BrokerHandle::create_topic`], with a replication factor, or -1 for the default.
    #[doc(hidden)]
    pub async fn create_replicated_topic(
        &self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Result<TopicId, CreateTopicError> {
        let name = name.to_owned();
        let configs = configs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        let topic = NewTopic {
            name: name.clone(),
            partitions,
            replication_factor,
            assignments: Vec::new(),
            configs: configs.collect(),
        };
        let defaults = TopicDefaults::of_file(&self.tables).left_open_by(&topic);
        let request = Request::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let created = match self.send_to_controller(request).await {
            Ok(Reply::CreateTopics(mut topics)) => topics.pop(),
            Ok(_) => None,
            Err(NoReply::Stopped) => return Err(CreateTopicError::Stopped),
            Err(NoReply::Unavailable(reason)) => {
                return Err(CreateTopicError::Undecided { name, reason });
            }
        };
        match created {
            Some(Ok(topic)) => {
                for warning in defaults.disagreements(&name, &topic) {
                    log::warn!("{warning}");
                }
                Ok(topic.id)
            }
            Some(Err(Refusal::TopicAlreadyExists(_))) => Err(CreateTopicError::Exists(name)),
            Some(Err(refusal)) => Err(CreateTopicError::Refused { name, refusal }),
            None => {
                let reason = ControllerUnavailable::Undecided;
                Err(CreateTopicError::Undecided { name, reason })
            }
        }
    }

    /// Returns the sorted names of all topics, without internal ones such as `__consumer_offsets`.
    pub fn list_topics(&self) -> Vec<String> {
        self.image
            .load()
            .topic_ids
            .keys()
            .filter(|name| !is_internal(name))
            .map(|name| name.to_string())
            .collect()
    }

    /// Returns a topic's partitions with their offsets and sizes, and its settings.
    ///
    /// ```
    /// # use milena_server as milena;
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// # use milena::model::Offset;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # broker.create_topic("letters", 1, &[]).await?;
    /// broker.partition("letters", 0).send("dear Milena").await?;
    /// let letters = broker.describe_topic("letters").await?;
    /// assert_eq!(letters.partitions[0].offsets, Some(Offset(0)..Offset(1)));
    /// assert_eq!(letters.config("cleanup.policy"), Some("delete"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the topic does not exist or the broker has stopped.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, TopicError> {
        if self.shutdown.is_begun() {
            return Err(TopicError::Stopped);
        }
        let image = self.image.load_full();
        let topic = image
            .topic(name)
            .ok_or_else(|| TopicError::NotFound(name.to_owned()))?;
        Ok(TopicDescription {
            name: name.to_owned(),
            id: topic.id,
            partitions: self.describe_partitions(topic).await,
            configs: self.describe_configs(&image, name),
        })
    }

    async fn describe_partitions(&self, topic: &TopicImage) -> Vec<PartitionDescription> {
        let look = |partition| {
            self.context.ask((topic.id, partition), |slot| GetView {
                current_epoch: None,
                any_replica: true,
                slot,
            })
        };
        // Send all requests before awaiting the first response.
        let pending: Vec<_> = (0..)
            .zip(&topic.partitions)
            .map(|(partition, _)| look(partition))
            .collect();
        let mut described = Vec::with_capacity(pending.len());
        for view in pending {
            let view = view.await.and_then(Result::ok);
            let offsets = |view: &View| view.log_start_offset..view.high_watermark;
            described.push(PartitionDescription {
                offsets: view.as_ref().map(offsets),
                size_bytes: view.map(|view| view.log.size()),
            });
        }
        described
    }

    fn describe_configs(&self, image: &Image, topic: &str) -> Vec<ConfigEntry> {
        let tables = &self.tables;
        let layers = ConfigLayers::of_topic(image, tables, self.context.broker, topic);
        layers
            .described_topic_keys()
            .map(|key| {
                let value = layers.topic_value(key);
                ConfigEntry {
                    name: key.name,
                    value: value.value.unwrap_or_default(),
                    source: value.source,
                }
            })
            .collect()
    }

    /// Atomically changes settings of a topic. A value of `None` resets its key to the default;
    /// keys that are not listed are unchanged.
    ///
    /// ```
    /// # use milena_server as milena;
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # broker.create_topic("letters", 1, &[]).await?;
    /// let configs = [("retention.ms", Some("3600000")), ("segment.ms", None)];
    /// broker.alter_topic("letters", &configs).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the topic does not exist, a value is invalid, or the outcome is unknown.
    pub async fn alter_topic(
        &self,
        name: &str,
        configs: &[(&str, Option<&str>)],
    ) -> Result<(), TopicError> {
        let resource = ConfigResource {
            kind: ResourceKind::Topic,
            name: name.to_owned(),
        };
        let operations = configs.iter().map(|(key, value)| ConfigOperation {
            key: (*key).to_owned(),
            operation: value.map_or(Operation::Delete, |_| Operation::Set),
            value: value.map(str::to_owned),
        });
        let request = Request::AlterConfigs {
            resources: vec![(resource, operations.collect())],
            replace: false,
            validate_only: false,
        };
        self.change_topic(name, request).await
    }

    /// Increases a topic's partition count to `count`. This can change the partition to which a key
    /// is assigned.
    ///
    /// # Errors
    /// Fails if the topic does not exist, `count` is not an increase, or the outcome is unknown.
    pub async fn create_partitions(&self, topic: &str, count: i32) -> Result<(), TopicError> {
        let request = Request::CreatePartitions {
            topics: vec![NewPartitions {
                topic: topic.to_owned(),
                count,
                assignments: None,
            }],
            validate_only: false,
        };
        self.change_topic(topic, request).await
    }

    /// Deletes a topic and its data. When this returns, the name can be reused.
    ///
    /// # Errors
    /// Fails if the topic does not exist, `delete.topic.enable` is false, or the outcome is
    /// unknown.
    pub async fn delete_topic(&self, name: &str) -> Result<(), TopicError> {
        let refused = |why: &str| TopicError::Refused {
            topic: name.to_owned(),
            refusal: Refusal::PolicyViolation(why.to_owned()),
        };
        if !EffectiveConfig::of_file(&self.tables).read::<bool>(key!("delete.topic.enable")) {
            return Err(refused(
                "delete.topic.enable is false in the broker's configuration",
            ));
        }
        if is_owned_by_registry(&self.image.load(), name) {
            return Err(refused(OWNED_BY_REGISTRY));
        }
        let topics = vec![TopicRef::Name(name.to_owned())];
        self.change_topic(name, Request::DeleteTopics { topics })
            .await
    }

    /// Sends a request that changes one topic, and converts the reply.
    async fn change_topic(&self, name: &str, request: Request) -> Result<(), TopicError> {
        let topic = name.to_owned();
        let changed = match self.send_to_controller(request).await {
            Ok(Reply::AlterConfigs(mut changed) | Reply::CreatePartitions(mut changed)) => {
                changed.pop()
            }
            Ok(Reply::DeleteTopics(mut deleted)) => {
                deleted.pop().map(|deleted| deleted.map(|_| ()))
            }
            Ok(_) | Err(NoReply::Unavailable(ControllerUnavailable::Undecided)) => None,
            Err(NoReply::Unavailable(reason)) => {
                return Err(TopicError::Unavailable { topic, reason });
            }
            Err(NoReply::Stopped) => return Err(TopicError::Stopped),
        };
        match changed {
            Some(Ok(())) => Ok(()),
            Some(Err(Refusal::UnknownTopicOrPartition(_))) => Err(TopicError::NotFound(topic)),
            Some(Err(refusal)) => Err(TopicError::Refused { topic, refusal }),
            None => Err(TopicError::Undecided(topic)),
        }
    }

    async fn send_to_controller(&self, request: Request) -> Result<Reply, NoReply> {
        let (reply_tx, reply) = oneshot::channel();
        let command = Command::Controller { request, reply_tx };
        if self.shutdown.is_begun() || self.commands.send(command).is_err() {
            return Err(NoReply::Stopped);
        }
        // If the broker stops meanwhile, the request may still have taken effect.
        reply
            .await
            .unwrap_or(Err(ControllerUnavailable::Undecided))
            .map_err(NoReply::Unavailable)
    }
}
