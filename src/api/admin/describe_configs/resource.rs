//! Resolves the keys, values and synonyms of one resource for DescribeConfigs.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::admin::config_resource::{ResourceType, own_broker_id};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::access_rules::group_of_key;
use milena_metadata::listener_keys::LISTENER_PREFIX;
use milena_metadata::{
    ConfigLayers, ConfigSource, ConfigSynonym, ConfigValues, Image, ResourceKind,
};
use milena_settings::config_key::{ConfigKey, ConfigTable, ConfigType, UpdateMode};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, validate_topic_name};

/// `ConfigSource.DYNAMIC_BROKER_LOGGER_CONFIG` on the wire.
const SOURCE_LOGGER: i8 = 6;
/// `ConfigType.UNKNOWN` on the wire.
const TYPE_UNKNOWN: i8 = 0;

/// The description of one key.
#[derive(Debug)]
pub(super) struct Described {
    pub(super) name: String,
    pub(super) value: Option<String>,
    pub(super) read_only: bool,
    pub(super) sensitive: bool,
    pub(super) source: i8,
    pub(super) config_type: i8,
    pub(super) synonyms: Vec<Synonym>,
    pub(super) documentation: &'static str,
}

/// A [`ConfigSynonym`] whose name may have a listener prefix.
#[derive(Debug)]
pub(super) struct Synonym {
    pub(super) name: Cow<'static, str>,
    pub(super) value: String,
    pub(super) source: ConfigSource,
}

impl From<ConfigSynonym> for Synonym {
    fn from(synonym: ConfigSynonym) -> Synonym {
        Synonym {
            name: synonym.name.into(),
            value: synonym.value,
            source: synonym.source,
        }
    }
}

/// Describes all keys of a resource, ordered by name.
pub(super) fn describe_resource(
    gateway: &Gateway,
    resource_type: i8,
    name: &str,
    context: &RequestContext,
) -> Result<Vec<Described>, ApiError> {
    let resource_type =
        ResourceType::parse(resource_type).ok_or(ApiError::from(ErrorCode::InvalidRequest))?;
    check_access(resource_type, name, context)?;
    let image = gateway.image.load();
    match resource_type {
        ResourceType::Topic => describe_topic(gateway, &image, name),
        ResourceType::Broker if name.is_empty() => Ok(describe_all_brokers(gateway, &image)),
        ResourceType::Broker => describe_broker(gateway, &image, name),
        ResourceType::BrokerLogger => describe_loggers(gateway, name),
        ResourceType::ClientMetrics if name.is_empty() => Err(ApiError::invalid_request(
            "Client metrics subscription name must not be empty",
        )),
        ResourceType::ClientMetrics => Ok(describe_flat(
            &gateway.config.tables.client_metrics,
            image
                .config(ResourceKind::ClientMetrics, name)
                .map(|v| &**v),
            ConfigSource::ClientMetrics,
        )),
        ResourceType::Group if name.is_empty() => {
            Err(ApiError::invalid_request("Group name must not be empty"))
        }
        ResourceType::Group => Ok(describe_group(gateway, &image, name)),
    }
}

fn check_access(
    resource_type: ResourceType,
    name: &str,
    context: &RequestContext,
) -> Result<(), ApiError> {
    let (resource, refusal) = match resource_type {
        ResourceType::Topic => (Resource::Topic(name), ErrorCode::TopicAuthorizationFailed),
        ResourceType::Group => (Resource::Group(name), ErrorCode::GroupAuthorizationFailed),
        _ => (Resource::Cluster, ErrorCode::ClusterAuthorizationFailed),
    };
    if authorize(context, Operation::DescribeConfigs, resource) {
        Ok(())
    } else {
        Err(refusal.into())
    }
}

fn describe_topic(
    gateway: &Gateway,
    image: &Image,
    name: &str,
) -> Result<Vec<Described>, ApiError> {
    validate_topic_name(name)
        .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))?;
    if image.topic(name).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition.into());
    }
    let tables = &gateway.config.tables;
    let layers = ConfigLayers::of_topic(image, tables, gateway.config.broker_id, name);
    let describe = |key: &'static ConfigKey| {
        let effective = layers.topic_value(key);
        let primary = key.broker_synonym.unwrap_or(key.name);
        let (mut synonyms, below): (Vec<_>, Vec<_>) = effective
            .synonyms
            .into_iter()
            .partition(|synonym| synonym.source == ConfigSource::DynamicTopic);
        synonyms.extend(from_primary(below, primary));
        described(key, effective.value, synonyms, false)
    };
    Ok(layers.described_topic_keys().map(describe).collect())
}

/// Drops the synonyms that precede the key's primary name, as Kafka does.
fn from_primary(
    synonyms: Vec<ConfigSynonym>,
    primary: &str,
) -> impl Iterator<Item = ConfigSynonym> {
    synonyms
        .into_iter()
        .skip_while(move |synonym| synonym.name != primary)
}

fn describe_broker(
    gateway: &Gateway,
    image: &Image,
    name: &str,
) -> Result<Vec<Described>, ApiError> {
    own_broker_id(gateway, name, "Broker", |me, id| {
        format!("Unexpected broker id, expected {me} or empty string, but received {id}")
    })?;
    let me = gateway.config.broker_id;
    let tables = &gateway.config.tables;
    let layers = ConfigLayers::of_broker(image, tables, me);
    let describe = |key: &'static ConfigKey| {
        let all = layers.broker_value(key).synonyms;
        let synonyms: Vec<_> = from_primary(all, key.name).collect();
        let value = synonyms
            .first()
            .map(|first| first.value.clone())
            .or_else(|| key.default.map(str::to_owned));
        // Kafka does not mark a key as read-only if it can change for one listener.
        let read_only = key.update_mode.is_fixed() && key.update_mode != UpdateMode::PerListener;
        described(key, value, synonyms, read_only)
    };
    let mut entries: Vec<Described> = tables.broker.iter().map(describe).collect();
    // As in Kafka, keys outside the static table are described only if they are set.
    let dynamic = [name, ""].map(|name| image.config(ResourceKind::Broker, name));
    let file = tables.static_broker.load();
    let others: BTreeSet<&String> = dynamic
        .into_iter()
        .flatten()
        .flat_map(|values| values.keys())
        .chain(file.keys().filter(|key| key.starts_with(LISTENER_PREFIX)))
        .filter(|key| tables.broker.get(key).is_none())
        .collect_tree();
    entries.extend(others.into_iter().map(|name| {
        match (tables.broker_key(name), tables.listener_key(name)) {
            (Some(key), _) => describe(key),
            (None, Some(key)) => for_listener(name, &layers, describe(key)),
            (None, None) => other_key(image, name),
        }
    }));
    Ok(entries)
}

/// Describes a key with a listener prefix. It has the type of the key `general` that it overrides,
/// and that key's values follow its own as synonyms. Kafka marks all such names as read-only.
fn for_listener(name: &str, layers: &ConfigLayers<'_>, general: Described) -> Described {
    let own = layers.values_named(name);
    let (value, source) = own.first().cloned().unzip();
    let own = own.into_iter().map(|(value, source)| Synonym {
        name: name.to_owned().into(),
        value,
        source,
    });
    Described {
        name: name.to_owned(),
        value,
        read_only: true,
        source: source.map_or(general.source, ConfigSource::wire),
        synonyms: own.chain(general.synonyms).collect(),
        ..general
    }
}

/// Describes the cluster-wide broker defaults. Only keys that are set are included.
fn describe_all_brokers(gateway: &Gateway, image: &Image) -> Vec<Described> {
    let Some(values) = image.config(ResourceKind::Broker, "") else {
        return Vec::new();
    };
    values
        .iter()
        .map(
            |(name, value)| match gateway.config.tables.broker_key(name) {
                None => other_key(image, name),
                Some(key) => {
                    let synonym = ConfigSynonym {
                        name: key.name,
                        value: value.clone(),
                        source: ConfigSource::DynamicDefaultBroker,
                    };
                    let read_only = key.update_mode.is_fixed();
                    described(key, Some(value.clone()), vec![synonym], read_only)
                }
            },
        )
        .collect()
}

fn describe_loggers(gateway: &Gateway, name: &str) -> Result<Vec<Described>, ApiError> {
    if name.is_empty() {
        return Err(ApiError::invalid_request("Broker id must not be empty"));
    }
    own_broker_id(gateway, name, "Broker", |me, id| {
        format!("Unexpected broker id, expected {me} but received {id}")
    })?;
    Ok(gateway
        .loggers
        .levels()
        .into_iter()
        .map(|(name, level)| Described {
            name,
            value: Some(level.as_str().to_owned()),
            read_only: false,
            sensitive: false,
            source: SOURCE_LOGGER,
            config_type: TYPE_UNKNOWN,
            synonyms: Vec::new(),
            documentation: "",
        })
        .collect())
}

/// Describes a group's keys. Its own values override the broker's group defaults.
fn describe_group(gateway: &Gateway, image: &Image, name: &str) -> Vec<Described> {
    let tables = &gateway.config.tables;
    let layers = ConfigLayers::of_broker(image, tables, gateway.config.broker_id);
    let set = image.config(ResourceKind::Group, name);
    let describe = |key: &'static ConfigKey| {
        let mut below = layers.topic_value(key);
        if let (true, Some(default)) = (below.synonyms.is_empty(), key.default) {
            below.synonyms.push(ConfigSynonym {
                name: key.name,
                value: default.to_owned(),
                source: ConfigSource::Default,
            });
        }
        let own = set.and_then(|values| values.get(key.name));
        let mut synonyms: Vec<ConfigSynonym> = own
            .map(|value| ConfigSynonym {
                name: key.name,
                value: value.clone(),
                source: ConfigSource::Group,
            })
            .into_iter()
            .collect();
        synonyms.extend(below.synonyms);
        let value = own.cloned().or(below.value);
        described(key, value, synonyms, false)
    };
    let is_described = |key: &&ConfigKey| {
        key.default.is_some() || set.is_some_and(|values| values.contains_key(key.name))
    };
    tables
        .group
        .iter()
        .filter(is_described)
        .map(describe)
        .collect()
}

/// Describes a resource whose values fall back directly to the defaults.
fn describe_flat(
    table: &ConfigTable,
    values: Option<&ConfigValues>,
    source: ConfigSource,
) -> Vec<Described> {
    table
        .iter()
        .map(|key| {
            let set = values.and_then(|values| values.get(key.name));
            let synonyms = set.map(|value| ConfigSynonym {
                name: key.name,
                value: value.clone(),
                source,
            });
            let value = set.cloned().or_else(|| key.default.map(str::to_owned));
            described(key, value, synonyms.into_iter().collect(), false)
        })
        .collect()
}

fn described(
    key: &'static ConfigKey,
    value: Option<String>,
    synonyms: Vec<ConfigSynonym>,
    read_only: bool,
) -> Described {
    let source = synonyms
        .first()
        .map_or(ConfigSource::Default, |first| first.source);
    Described {
        name: key.name.to_owned(),
        value,
        read_only,
        sensitive: key.config_type == ConfigType::Password,
        source: source.wire(),
        config_type: key.config_type.wire(),
        synonyms: synonyms.into_iter().map(Synonym::from).collect(),
        documentation: key.documentation,
    }
}

/// Describes a key that is in no table: the members of a group, or else an unknown one.
fn other_key(image: &Image, name: &str) -> Described {
    let defaults = group_of_key(name).and(image.config(ResourceKind::Broker, ""));
    let Some(members) = defaults.and_then(|it| it.get(name)) else {
        return unknown_key(name);
    };
    let source = ConfigSource::DynamicDefaultBroker;
    let synonym = Synonym {
        name: name.to_owned().into(),
        value: members.clone(),
        source,
    };
    Described {
        value: Some(members.clone()),
        read_only: false,
        sensitive: false,
        source: source.wire(),
        synonyms: vec![synonym],
        documentation: "The members of a group that ACLs can name.",
        ..unknown_key(name)
    }
}

/// Describes a key that is set but unknown to this broker. Its value is hidden, because it might be
/// a secret.
fn unknown_key(name: &str) -> Described {
    Described {
        name: name.to_owned(),
        value: None,
        read_only: true,
        sensitive: true,
        source: ConfigSource::DynamicBroker.wire(),
        config_type: TYPE_UNKNOWN,
        synonyms: Vec::new(),
        documentation: "",
    }
}
