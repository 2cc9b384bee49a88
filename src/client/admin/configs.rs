//! Admin operations on the configuration of topics, brokers, broker loggers, groups and client
//! metrics subscriptions.

use std::collections::BTreeMap;
use std::fmt;

use super::call::{Call, Intent};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::CollectTree as _;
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

/// The type of a [`ConfigResource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigResourceType {
    /// A topic.
    Topic = 2,
    /// One broker, or the cluster-wide broker defaults.
    Broker = 4,
    /// The log levels of a broker.
    BrokerLogger = 8,
    /// A client metrics subscription (KIP-714).
    ClientMetrics = 16,
    /// A group (KIP-848).
    Group = 32,
}

impl ConfigResourceType {
    /// All resource types.
    pub const ALL: [ConfigResourceType; 5] = [
        ConfigResourceType::Topic,
        ConfigResourceType::Broker,
        ConfigResourceType::BrokerLogger,
        ConfigResourceType::ClientMetrics,
        ConfigResourceType::Group,
    ];
}

/// A resource that has a configuration, such as a topic or a broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// The type of the resource.
    pub resource_type: ConfigResourceType,
    /// The resource name. For a broker this is its id, or empty for the cluster-wide defaults.
    pub name: String,
}

impl ConfigResource {
    /// Creates a reference to the resource with this type and name.
    pub fn new(resource_type: ConfigResourceType, name: impl Into<String>) -> ConfigResource {
        let name = name.into();
        ConfigResource {
            resource_type,
            name,
        }
    }

    /// Returns the broker that must handle requests for this resource, or `None` if any broker can.
    fn broker(&self) -> Result<Option<BrokerId>, ClientError> {
        let is_of_broker = matches!(
            self.resource_type,
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger
        );
        if !is_of_broker || self.name.is_empty() {
            return Ok(None);
        }
        let id = self.name.parse().map_err(|_| {
            ClientError::Invalid(format!(
                "invalid broker id `{}`: expected a number",
                self.name
            ))
        })?;
        Ok(Some(BrokerId(id)))
    }
}

/// The source of a configuration value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConfigSource {
    /// A topic-level override.
    DynamicTopicConfig,
    /// A dynamic setting for this broker.
    DynamicBrokerConfig,
    /// A dynamic cluster-wide default for all brokers.
    DynamicDefaultBrokerConfig,
    /// The broker's static configuration (`server.properties`).
    StaticBrokerConfig,
    /// The built-in default.
    DefaultConfig,
    /// A log level set at runtime.
    DynamicBrokerLoggerConfig,
    /// A setting of this client metrics subscription.
    DynamicClientMetricsConfig,
    /// A group-level override.
    DynamicGroupConfig,
    /// A source that this client does not know.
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

/// Uses the names that Kafka's tools print.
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

/// A configuration key with its effective value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// The configuration key.
    pub name: String,
    /// The effective value, or `None` if it is sensitive.
    pub value: Option<String>,
    /// The source of the effective value.
    pub source: ConfigSource,
    /// Whether the value is a secret, such as a password.
    pub is_sensitive: bool,
    /// Whether changing the value requires a restart.
    pub is_read_only: bool,
    /// All values that apply to this key, from highest to lowest precedence.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The value of a configuration key in one [`ConfigSource`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name of the key in that source.
    pub name: String,
    /// The value, or `None` if it is sensitive.
    pub value: Option<String>,
    /// The source that sets the value.
    pub source: ConfigSource,
}

/// An operation on one configuration key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlterConfigOp {
    /// Sets the value.
    Set(String),
    /// Removes the override, restoring the default.
    Delete,
    /// Adds comma-separated items to a list value.
    Append(String),
    /// Removes comma-separated items from a list value.
    Subtract(String),
}

impl Admin {
    /// Returns all configuration entries of each resource.
    ///
    /// # Errors
    /// The call fails if a broker id is not a number. A resource fails if it does not exist or its
    /// broker does not respond.
    pub fn describe_configs(
        &self,
        resources: Vec<ConfigResource>,
    ) -> impl Future<Output = Result<Each<ConfigResource, Vec<ConfigEntry>>, ClientError>> {
        let describe = async |call: Call| {
            let responses = call.each(by_broker(resources)?, describe).await;
            let mut results = Each::new();
            for ((_, resources), response) in responses {
                match response {
                    Ok(response) => results.extend(response),
                    Err(error) => {
                        results
                            .extend(resources.into_iter().map(|item| (item, Err(error.clone()))));
                    }
                }
            }
            Ok(results)
        };
        self.call(describe)
    }

    /// Applies operations to individual keys and leaves all other keys unchanged. With
    /// `validate_only` the changes are checked but not applied.
    ///
    /// # Errors
    /// The call fails if a broker id is not a number. A resource fails if no broker is reachable,
    /// or if a value is invalid, in which case none of its keys is changed.
    pub fn incremental_alter_configs(
        &self,
        changes: BTreeMap<ConfigResource, BTreeMap<String, AlterConfigOp>>,
        validate_only: bool,
    ) -> impl Future<Output = Result<Each<ConfigResource, ()>, ClientError>> {
        let alter = async move |call: Call| {
            let mut results = Each::new();
            for (broker, resources) in by_broker(changes.keys().cloned().collect())? {
                let altered_resources: Vec<_> = resources
                    .iter()
                    .filter_map(|item| {
                        let keys = changes.get(item)?;
                        Some(altered(item, keys))
                    })
                    .collect();
                let build = move |_| {
                    message!(IncrementalAlterConfigsRequest {
                        resources: altered_resources,
                        validate_only: validate_only,
                    })
                };
                let first =
                    |response: &milena_wire::protocol::messages::IncrementalAlterConfigsResponse| {
                        response.responses.first().map(|item| item.error_code)
                    };
                // The active controller changes the configuration of any broker.
                let is_logger =
                    |item: &ConfigResource| item.resource_type == ConfigResourceType::BrokerLogger;
                let is_local =
                    !call.cluster().settings().is_to_controllers || resources.iter().any(is_logger);
                let response = match broker.filter(|_| is_local) {
                    Some(broker) => call.send_to_broker(broker, Intent::Mutation, build).await,
                    None => call.mutate(build, first).await,
                };
                match response {
                    Ok(response) => {
                        results.extend(response.responses.into_iter().filter_map(|item| {
                            let resource = parse_resource(item.resource_type, &item.resource_name)?;
                            let message = item.error_message.as_deref();
                            Some((
                                resource,
                                ClientError::check_mutation(item.error_code, message),
                            ))
                        }));
                    }
                    Err(error) => {
                        results
                            .extend(resources.into_iter().map(|item| (item, Err(error.clone()))));
                    }
                }
            }
            Ok(results)
        };
        self.call(alter)
    }

    /// Lists the resources of the given types that have their own configuration.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn list_config_resources(
        &self,
        types: Vec<ConfigResourceType>,
    ) -> impl Future<Output = Result<Vec<ConfigResource>, ClientError>> {
        let list = async move |call: Call| {
            let types: Vec<i8> = types.into_iter().map(|item| item as i8).collect();
            let build = move |version| match version {
                // Version 0 lists only client metrics subscriptions.
                0 => ListConfigResourcesRequest::default(),
                _ => message!(ListConfigResourcesRequest {
                    resource_types: types
                }),
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, None)?;
            Ok(response
                .config_resources
                .iter()
                .filter_map(|item| parse_resource(item.resource_type, &item.resource_name))
                .collect())
        };
        self.call(list)
    }
}

/// Returns the resource that a response refers to, or `None` if its type is unknown.
fn parse_resource(resource_type: i8, name: &str) -> Option<ConfigResource> {
    let resource_type = ConfigResourceType::ALL
        .into_iter()
        .find(|known| *known as i8 == resource_type)?;
    Some(ConfigResource::new(resource_type, name))
}

/// Resources grouped by the broker that must handle them; `None` means any broker.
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
        let resource = |item: ConfigResource| {
            message!(DescribeConfigsResource {
                resource_type: item.resource_type as i8,
                resource_name: item.name.into(),
                configuration_keys: None,
            })
        };
        message!(DescribeConfigsRequest {
            resources: resources.into_iter().map(resource).collect(),
            include_synonyms: true,
        })
    };
    let response = match broker {
        Some(broker) => call.send_to_broker(broker, Intent::ReadOnly, build).await?,
        None => call.query(build).await?,
    };
    let results = response.results.into_iter().filter_map(|item| {
        let resource = parse_resource(item.resource_type, &item.resource_name)?;
        let results = ClientError::check_response(item.error_code, item.error_message.as_deref());
        let entries = item.configs.into_iter().map(entry).collect();
        Some((resource, results.map(|()| entries)))
    });
    Ok(results.collect_tree())
}

fn entry(found: DescribeConfigsResourceResult) -> ConfigEntry {
    let synonyms = found.synonyms.into_iter().map(|item| ConfigSynonym {
        name: item.name.to_string(),
        value: item.value.map(|value| value.to_string()),
        source: ConfigSource::of(item.source),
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
