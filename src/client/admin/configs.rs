//! Configurations of topics, brokers, their loggers, groups and client metrics.

use std::collections::BTreeMap;
use std::fmt;

use super::asking::{Call, Intent};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::BrokerId;
use milena_wire::protocol::messages::describe_configs_request::DescribeConfigsResource;
use milena_wire::protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

/// What kind of thing has a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigResourceType {
    /// A topic.
    Topic = 2,
    /// A broker, or all of them.
    Broker = 4,
    /// The levels at which a broker logs.
    BrokerLogger = 8,
    /// A subscription of client metrics (KIP-714).
    ClientMetrics = 16,
    /// A group (KIP-848).
    Group = 32,
}

impl ConfigResourceType {
    /// All of them.
    pub const ALL: [ConfigResourceType; 5] = [
        ConfigResourceType::Topic,
        ConfigResourceType::Broker,
        ConfigResourceType::BrokerLogger,
        ConfigResourceType::ClientMetrics,
        ConfigResourceType::Group,
    ];
}

/// Something that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// What it is.
    pub resource_type: ConfigResourceType,
    /// Its name; a broker's is its number, and that of the default of all brokers is empty.
    pub name: String,
}

impl ConfigResource {
    /// Names one.
    pub fn new(resource_type: ConfigResourceType, name: impl Into<String>) -> ConfigResource {
        let name = name.into();
        ConfigResource {
            resource_type,
            name,
        }
    }

    /// Who has to be asked, if not anybody can answer.
    fn broker(&self) -> Result<Option<BrokerId>, ClientError> {
        let is_of_broker = matches!(
            self.resource_type,
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger
        );
        if !is_of_broker || self.name.is_empty() {
            return Ok(None);
        }
        let id = self.name.parse().map_err(|_| {
            ClientError::Invalid(format!("`{}` is no broker: name its number", self.name))
        })?;
        Ok(Some(BrokerId(id)))
    }
}

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConfigSource {
    /// Set for this topic.
    DynamicTopicConfig,
    /// Set for this broker while it runs.
    DynamicBrokerConfig,
    /// Set for all brokers while they run.
    DynamicDefaultBrokerConfig,
    /// From the broker's file.
    StaticBrokerConfig,
    /// Nobody has set it.
    DefaultConfig,
    /// A level set while the broker runs.
    DynamicBrokerLoggerConfig,
    /// Set for this subscription of client metrics.
    DynamicClientMetricsConfig,
    /// Set for this group.
    DynamicGroupConfig,
    /// Something newer than this client.
    Unknown,
}

impl ConfigSource {
    fn of(number: i8) -> ConfigSource {
        match number {
            1 => ConfigSource::DynamicTopicConfig,
            2 => ConfigSource::DynamicBrokerConfig,
            3 => ConfigSource::DynamicDefaultBrokerConfig,
            4 => ConfigSource::StaticBrokerConfig,
            5 => ConfigSource::DefaultConfig,
            6 => ConfigSource::DynamicBrokerLoggerConfig,
            7 => ConfigSource::DynamicClientMetricsConfig,
            8 => ConfigSource::DynamicGroupConfig,
            _ => ConfigSource::Unknown,
        }
    }
}

/// As Kafka's tools name it.
impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ConfigSource::DynamicTopicConfig => "DYNAMIC_TOPIC_CONFIG",
            ConfigSource::DynamicBrokerConfig => "DYNAMIC_BROKER_CONFIG",
            ConfigSource::DynamicDefaultBrokerConfig => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            ConfigSource::StaticBrokerConfig => "STATIC_BROKER_CONFIG",
            ConfigSource::DefaultConfig => "DEFAULT_CONFIG",
            ConfigSource::DynamicBrokerLoggerConfig => "DYNAMIC_BROKER_LOGGER_CONFIG",
            ConfigSource::DynamicClientMetricsConfig => "DYNAMIC_CLIENT_METRICS_CONFIG",
            ConfigSource::DynamicGroupConfig => "DYNAMIC_GROUP_CONFIG",
            ConfigSource::Unknown => "UNKNOWN",
        })
    }
}

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// The key.
    pub name: String,
    /// Its value; `None` for a secret.
    pub value: Option<String>,
    /// Where it comes from.
    pub source: ConfigSource,
    /// Whether it is a secret.
    pub is_sensitive: bool,
    /// Whether it can only be changed by a restart.
    pub is_read_only: bool,
    /// Everything that was set, from what counts most to what counts least.
    pub synonyms: Vec<ConfigSynonym>,
}

/// A value that was set somewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key there.
    pub name: String,
    /// The value; `None` for a secret.
    pub value: Option<String>,
    /// Where it was set.
    pub source: ConfigSource,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterConfigOp {
    /// It gets this value.
    Set(String),
    /// It gets its default.
    Delete,
    /// These are added to the list it has.
    Append(String),
    /// These are taken from the list it has.
    Subtract(String),
}

impl Admin {
    /// The configurations of things: every key with its value.
    ///
    /// # Errors
    /// When no broker answers; of a thing, when there is none.
    pub async fn describe_configs(
        &self,
        resources: Vec<ConfigResource>,
    ) -> Result<Each<ConfigResource, Vec<ConfigEntry>>, ClientError> {
        let describe = async |call: Call| {
            let answers = call.each(by_broker(resources)?, describe).await;
            let mut told = Each::new();
            for ((_, resources), answer) in answers {
                match answer {
                    Ok(answer) => told.extend(answer),
                    Err(error) => {
                        told.extend(resources.into_iter().map(|one| (one, Err(error.clone()))));
                    }
                }
            }
            Ok(told)
        };
        self.call(describe).await
    }

    /// Changes single keys, and leaves the others.
    ///
    /// # Errors
    /// When no broker is reached; of a thing, when a value cannot be, and then none of its keys has
    /// changed.
    pub async fn incremental_alter_configs(
        &self,
        changes: BTreeMap<ConfigResource, BTreeMap<String, AlterConfigOp>>,
        validate_only: bool,
    ) -> Result<Each<ConfigResource, ()>, ClientError> {
        let alter = async move |call: Call| {
            let mut told = Each::new();
            for (broker, resources) in by_broker(changes.keys().cloned().collect())? {
                let wanted = resources.iter().filter_map(|one| {
                    let keys = changes.get(one)?;
                    Some(altered(one, keys))
                });
                let wanted: Vec<_> = wanted.collect();
                let build = move |_| {
                    message!(IncrementalAlterConfigsRequest {
                        resources: wanted,
                        validate_only: validate_only,
                    })
                };
                let first =
                    |answer: &milena_wire::protocol::messages::IncrementalAlterConfigsResponse| {
                        answer.responses.first().map(|one| one.error_code)
                    };
                let answer = match broker {
                    Some(broker) => call.ask_broker(broker, Intent::Change, build).await,
                    None => call.change(build, first).await,
                };
                match answer {
                    Ok(answer) => {
                        told.extend(answer.responses.into_iter().filter_map(|one| {
                            let resource = named(one.resource_type, &one.resource_name)?;
                            let message = one.error_message.as_deref();
                            Some((resource, ClientError::of_change(one.error_code, message)))
                        }));
                    }
                    Err(error) => {
                        told.extend(resources.into_iter().map(|one| (one, Err(error.clone()))));
                    }
                }
            }
            Ok(told)
        };
        self.call(alter).await
    }

    /// Things that have a configuration of their own, of these kinds.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn list_config_resources(
        &self,
        types: Vec<ConfigResourceType>,
    ) -> Result<Vec<ConfigResource>, ClientError> {
        let list = async move |call: Call| {
            let types: Vec<i8> = types.into_iter().map(|one| one as i8).collect();
            let build = move |version| match version {
                // It knows client metrics alone.
                0 => ListConfigResourcesRequest::default(),
                _ => message!(ListConfigResourcesRequest {
                    resource_types: types
                }),
            };
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, None)?;
            let found = answer.config_resources.iter();
            let found = found.filter_map(|one| named(one.resource_type, &one.resource_name));
            Ok(found.collect())
        };
        self.call(list).await
    }
}

/// The thing that an answer is about, if it is of a kind that is known.
fn named(resource_type: i8, name: &str) -> Option<ConfigResource> {
    let mut types = ConfigResourceType::ALL.into_iter();
    let resource_type = types.find(|known| *known as i8 == resource_type)?;
    Some(ConfigResource::new(resource_type, name))
}

/// Who has to be asked about what.
type ByBroker = Vec<(Option<BrokerId>, Vec<ConfigResource>)>;

fn by_broker(resources: Vec<ConfigResource>) -> Result<ByBroker, ClientError> {
    let mut brokers = BTreeMap::<_, Vec<_>>::new();
    for resource in resources {
        brokers
            .entry(resource.broker()?)
            .or_default()
            .push(resource);
    }
    Ok(brokers.into_iter().collect())
}

async fn describe(
    call: Call,
    (broker, resources): (Option<BrokerId>, Vec<ConfigResource>),
) -> Result<Each<ConfigResource, Vec<ConfigEntry>>, ClientError> {
    let build = move |_| {
        let resource = |one: ConfigResource| {
            message!(DescribeConfigsResource {
                resource_type: one.resource_type as i8,
                resource_name: one.name.into(),
                configuration_keys: None,
            })
        };
        message!(DescribeConfigsRequest {
            resources: resources.into_iter().map(resource).collect(),
            include_synonyms: true,
        })
    };
    let answer = match broker {
        Some(broker) => call.ask_broker(broker, Intent::Ask, build).await?,
        None => call.ask(build).await?,
    };
    let results = answer.results.into_iter().filter_map(|one| {
        let resource = named(one.resource_type, &one.resource_name)?;
        let told = ClientError::of_answer(one.error_code, one.error_message.as_deref());
        let entries = one.configs.into_iter().map(entry).collect();
        Some((resource, told.map(|()| entries)))
    });
    Ok(results.collect())
}

fn entry(found: DescribeConfigsResourceResult) -> ConfigEntry {
    let synonyms = found.synonyms.into_iter().map(|one| ConfigSynonym {
        name: one.name.to_string(),
        value: one.value.map(|value| value.to_string()),
        source: ConfigSource::of(one.source),
    });
    ConfigEntry {
        name: found.name.to_string(),
        value: found.value.map(|value| value.to_string()),
        source: ConfigSource::of(found.config_source),
        is_sensitive: found.is_sensitive,
        is_read_only: found.read_only,
        synonyms: synonyms.collect(),
    }
}

fn altered(
    resource: &ConfigResource,
    keys: &BTreeMap<String, AlterConfigOp>,
) -> AlterConfigsResource {
    let configs = keys.iter().map(|(name, change)| {
        let (operation, value) = match change {
            AlterConfigOp::Set(value) => (0, Some(value)),
            AlterConfigOp::Delete => (1, None),
            AlterConfigOp::Append(value) => (2, Some(value)),
            AlterConfigOp::Subtract(value) => (3, Some(value)),
        };
        message!(AlterableConfig {
            name: name.as_str().into(),
            config_operation: operation,
            value: value.map(|value| value.as_str().into()),
        })
    });
    message!(AlterConfigsResource {
        resource_type: resource.resource_type as i8,
        resource_name: resource.name.as_str().into(),
        configs: configs.collect(),
    })
}
