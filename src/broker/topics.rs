//! Topics from inside: created, listed, described, altered and deleted by the program that has the
//! broker.
//!
//! Everything is asked of the controller, as for Kafka's `Admin` clients. Invariant: what was answered
//! is what the handle's next call sees, and nothing is called refused that may have happened.

use std::ops::Range;

use tokio::sync::oneshot;

use super::BrokerHandle;
use super::running::Order;
use milena_actors::partition::messages::{GetView, View};
use milena_actors::quorum::controller::ControllerUnavailable;
use milena_metadata::controller::{
    ConfigOperation, NewPartitions, NewTopic, Operation, Reply, Request, TopicRef,
};
use milena_metadata::topic_defaults::TopicDefaults;
use milena_metadata::{
    ConfigLayers, ConfigResource, ConfigSource, EffectiveConfig, Image, Refusal, ResourceKind,
    TopicImage,
};
use milena_wire::model::{Offset, TopicId, is_internal};

/// Why a topic was not created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CreateTopicError {
    /// There is one of this name.
    #[error("topic {0} exists already")]
    Exists(String),
    /// Its name, its settings or the cluster's rules do not allow it.
    #[error("topic {name} is refused: {refusal}")]
    Refused {
        /// The topic.
        name: String,
        /// Why.
        refusal: Refusal,
    },
    /// The controller did not answer: it may come to be, or not.
    #[error("it is not known whether topic {name} was created: {reason}")]
    Undecided {
        /// The topic.
        name: String,
        /// Why.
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
    /// There is none of this name.
    #[error("there is no topic {0}")]
    NotFound(String),
    /// What was asked for breaks a rule. Nothing was changed.
    #[error("topic {topic} was not changed: {refusal}")]
    Refused {
        /// The topic.
        topic: String,
        /// Which rule.
        refusal: Refusal,
    },
    /// The controller cannot change anything now. Nothing was changed; later it may work.
    #[error("topic {topic} was not changed: {reason}")]
    Unavailable {
        /// The topic.
        topic: String,
        /// Why.
        reason: ControllerUnavailable,
    },
    /// The controller did not answer: the change may take effect, or not.
    #[error("it is not known whether topic {0} was changed; describe it to find out")]
    Undecided(String),
    /// The broker has stopped. Nothing was changed.
    #[error("the broker has stopped")]
    Stopped,
}

/// A topic, as [`BrokerHandle::describe_topic`] finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    /// Its name.
    pub name: String,
    /// Its identity, which a topic that is made anew under the same name does not share.
    pub id: TopicId,
    /// Its partitions; the index is the partition's number.
    pub partitions: Vec<PartitionDescription>,
    /// Every setting in order of name, with the value that is in effect.
    pub configs: Vec<ConfigEntry>,
}

impl TopicDescription {
    /// The value of a setting that is in effect; `None` when no setting is called so.
    pub fn config(&self, name: &str) -> Option<&str> {
        let found = self.configs.iter().find(|entry| entry.name == name);
        found.map(|entry| entry.value.as_str())
    }
}

/// A partition of a [`TopicDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The first offset that can be read, and the one behind the last; `None` while the partition is
    /// offline.
    pub offsets: Option<Range<Offset>>,
    /// How many bytes its segments have; `None` while it is offline.
    pub size_bytes: Option<u64>,
}

/// A setting of a [`TopicDescription`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// Its name, for example `retention.ms`.
    pub name: &'static str,
    /// Its value.
    pub value: String,
    /// Where it was set.
    pub source: ConfigSource,
}

/// Why the controller has not answered.
enum Unanswered {
    /// It was not asked.
    Stopped,
    Unavailable(ControllerUnavailable),
}

impl BrokerHandle {
    /// Creates a topic; `configs` are Kafka's topic settings. When this returns, the topic can be
    /// used.
    ///
    /// ```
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
    /// When it exists, is refused, or nobody knows.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<TopicId, CreateTopicError> {
        let name = name.to_owned();
        let configs = configs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        let topic = NewTopic {
            name: name.clone(),
            partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.collect(),
        };
        let defaults = TopicDefaults::of_file(&self.tables).left_open_by(&topic);
        let request = Request::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let created = match self.ask_controller(request).await {
            Ok(Reply::CreateTopics(mut topics)) => topics.pop(),
            Ok(_) => None,
            Err(Unanswered::Stopped) => return Err(CreateTopicError::Stopped),
            Err(Unanswered::Unavailable(reason)) => {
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

    /// The names of all topics in their order, without those that the broker keeps for itself
    /// (`__consumer_offsets`).
    pub fn list_topics(&self) -> Vec<String> {
        let image = self.image.load();
        let names = image.topic_ids.keys().filter(|name| !is_internal(name));
        names.map(|name| name.to_string()).collect()
    }

    /// What there is of a topic: partitions with their offsets and sizes, and its settings.
    ///
    /// ```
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
    /// When there is no such topic, or the broker has stopped.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, TopicError> {
        if self.shutdown.is_begun() {
            return Err(TopicError::Stopped);
        }
        let image = self.image.load_full();
        let topic = image.topic(name);
        let topic = topic.ok_or_else(|| TopicError::NotFound(name.to_owned()))?;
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
        // All are asked before the first answer is waited for.
        let asked: Vec<_> = (0..)
            .zip(&topic.partitions)
            .map(|(partition, _)| look(partition))
            .collect();
        let mut described = Vec::with_capacity(asked.len());
        for view in asked {
            let view = view.await.and_then(Result::ok);
            let offsets = |view: &View| view.log.log_start_offset()..view.high_watermark;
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
        let keys = layers.described_topic_keys();
        let entries = keys.map(|key| {
            let value = layers.topic_value(key);
            ConfigEntry {
                name: key.name,
                value: value.value.unwrap_or_default(),
                source: value.source,
            }
        });
        entries.collect()
    }

    /// Changes settings of a topic: each named one gets its new value, or with `None` the default
    /// again. The others stay as they are. All are changed, or none.
    ///
    /// ```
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
    /// When there is no such topic, a value is refused, or nobody knows.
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

    /// Gives a topic more partitions: `count` in all. New records of a key may go to another partition
    /// from then on.
    ///
    /// # Errors
    /// When there is no such topic, it has as many already, or nobody knows.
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

    /// Deletes a topic with everything in it. When this returns, its name is free again.
    ///
    /// # Errors
    /// When there is no such topic, `delete.topic.enable` is false, or nobody knows.
    pub async fn delete_topic(&self, name: &str) -> Result<(), TopicError> {
        if !EffectiveConfig::of_file(&self.tables).read::<bool>("delete.topic.enable") {
            let why = "delete.topic.enable is false in the broker's configuration";
            return Err(TopicError::Refused {
                topic: name.to_owned(),
                refusal: Refusal::PolicyViolation(why.to_owned()),
            });
        }
        let topics = vec![TopicRef::Name(name.to_owned())];
        self.change_topic(name, Request::DeleteTopics { topics })
            .await
    }

    /// Asks for one change of one topic.
    async fn change_topic(&self, name: &str, request: Request) -> Result<(), TopicError> {
        let topic = name.to_owned();
        let changed = match self.ask_controller(request).await {
            Ok(Reply::AlterConfigs(mut changed) | Reply::CreatePartitions(mut changed)) => {
                changed.pop()
            }
            Ok(Reply::DeleteTopics(mut deleted)) => {
                deleted.pop().map(|deleted| deleted.map(|_| ()))
            }
            Ok(_) | Err(Unanswered::Unavailable(ControllerUnavailable::Undecided)) => None,
            Err(Unanswered::Unavailable(reason)) => {
                return Err(TopicError::Unavailable { topic, reason });
            }
            Err(Unanswered::Stopped) => return Err(TopicError::Stopped),
        };
        match changed {
            Some(Ok(())) => Ok(()),
            Some(Err(Refusal::UnknownTopicOrPartition(_))) => Err(TopicError::NotFound(topic)),
            Some(Err(refusal)) => Err(TopicError::Refused { topic, refusal }),
            None => Err(TopicError::Undecided(topic)),
        }
    }

    async fn ask_controller(&self, request: Request) -> Result<Reply, Unanswered> {
        let (told, reply) = oneshot::channel();
        let order = Order::Ask { request, told };
        if self.shutdown.is_begun() || self.orders.send(order).is_err() {
            return Err(Unanswered::Stopped);
        }
        // A broker that stops meanwhile may have carried it out.
        let reply = reply.await;
        reply
            .unwrap_or(Err(ControllerUnavailable::Undecided))
            .map_err(Unanswered::Unavailable)
    }
}
