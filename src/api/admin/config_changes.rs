//! The shared implementation of AlterConfigs and IncrementalAlterConfigs.
//!
//! The request is validated here as in `ConfigAdminManager.preprocess`: no duplicate resources or
//! keys, no null values, and broker resources must name this broker. Log levels are changed
//! locally; all other changes go to the controller. Invariant: the changes to each resource are
//! atomic.

use std::collections::HashSet;

use log::Level;

use super::config_resource::{ResourceType, own_broker_id};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{REQUEST_TIMEOUT, repeated};
use crate::request_context::{self, RequestContext, authorize};
use milena_metadata::access_rules::admit_keys;
use milena_metadata::controller::{ConfigOperation, Operation, Reply, Request};
use milena_metadata::{ConfigResource, ResourceKind};
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::StrBytes;

const ROOT_LOGGER: &str = "root";
const DEAD_LETTER_TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";

/// The operation code that removes a key.
pub(crate) const DELETE: i8 = 1;

/// An unvalidated change to one key.
#[derive(Debug)]
pub(crate) struct RequestedConfig {
    pub(crate) name: StrBytes,
    /// 0 set, 1 delete, 2 append, 3 subtract.
    pub(crate) operation: i8,
    pub(crate) value: Option<StrBytes>,
}

/// The unvalidated changes to one resource.
#[derive(Debug)]
pub(crate) struct RequestedResource {
    /// The wire code of the resource type.
    pub(crate) resource_type: i8,
    pub(crate) name: StrBytes,
    pub(crate) configs: Vec<RequestedConfig>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    /// Keys that are omitted revert to their defaults, as in the legacy AlterConfigs.
    pub(crate) replace: bool,
    /// Validates the changes without applying them.
    pub(crate) validate_only: bool,
}

/// Applies the changes. Returns one result per resource, in order.
pub(crate) async fn alter(
    gateway: &Gateway,
    resources: Vec<RequestedResource>,
    options: Options,
    context: &RequestContext,
) -> Vec<ApiError> {
    let identity = |resource: &RequestedResource| (resource.resource_type, resource.name.clone());
    let identities: Vec<_> = resources.iter().map(identity).collect();
    let repeated = repeated(identities.iter());
    let mut outcomes = Vec::with_capacity(resources.len());
    let mut pending = Vec::new();
    let nodes = addressable_nodes(gateway, context).await;
    for (resource, identity) in resources.into_iter().zip(&identities) {
        let validated = if repeated.contains(identity) {
            Err(ApiError::invalid_request(
                "Each resource must appear at most once.",
            ))
        } else {
            validate(gateway, resource, options, context, &nodes)
        };
        match validated {
            Ok(Some(change)) => {
                // A placeholder for the controller's result.
                pending.push((outcomes.len(), change));
                outcomes.push(ErrorCode::UnknownServerError.into());
            }
            Ok(None) => outcomes.push(ApiError::NONE),
            Err(error) => outcomes.push(error),
        }
    }
    let (places, changes): (Vec<usize>, Vec<_>) = pending.into_iter().unzip();
    let results = submit(gateway, changes, options).await;
    for (place, result) in places.into_iter().zip(results) {
        if let Some(outcome) = outcomes.get_mut(place) {
            *outcome = result;
        }
    }
    outcomes
}

type ConfigChange = (ConfigResource, Vec<ConfigOperation>);

/// Returns the nodes whose settings a controller listener accepts: the registered brokers and the
/// members of the quorum. A broker listener accepts only its own.
async fn addressable_nodes(gateway: &Gateway, context: &RequestContext) -> HashSet<BrokerId> {
    if !context.connection.is_to_controller {
        return HashSet::new();
    }
    let quorum = gateway.quorum.status().await;
    let members = quorum.voters.iter().chain(&quorum.observers);
    let image = gateway.image.load();
    let brokers = image.brokers.keys().copied();
    members.map(|member| member.id).chain(brokers).collect()
}

/// Validates the changes to a resource. Returns the change for the controller, or `None` if it was
/// handled locally.
fn validate(
    gateway: &Gateway,
    resource: RequestedResource,
    options: Options,
    context: &RequestContext,
    nodes: &HashSet<BrokerId>,
) -> Result<Option<ConfigChange>, ApiError> {
    let name = resource.name.as_str();
    let unknown = || {
        let number = resource.resource_type;
        ApiError::invalid_request(format!("Unknown resource type {number}"))
    };
    let resource_type = ResourceType::parse(resource.resource_type).ok_or_else(unknown)?;
    if options.replace && resource_type == ResourceType::BrokerLogger {
        return Err(unknown());
    }
    check_access(resource_type, name, context)?;
    if !repeated(resource.configs.iter().map(|config| &config.name)).is_empty() {
        return Err(ApiError::invalid_request(
            "Error due to duplicate config keys",
        ));
    }
    let operations = operations(&resource.configs)?;
    let set = resource.configs.iter().filter(|it| it.operation != DELETE);
    admit_keys(&gateway.image.load(), set.map(|it| &*it.name)).map_err(|it| ApiError::from(&it))?;
    match resource_type {
        ResourceType::Group => check_dead_letter_topic(&operations, context)?,
        ResourceType::Topic => {
            let set = operations
                .iter()
                .filter(|change| change.operation != Operation::Delete);
            let set = set.filter_map(|change| Some((&*change.key, change.value.as_deref()?)));
            super::table_keys::check(gateway, name, set, context)?;
        }
        ResourceType::BrokerLogger => {
            own_broker_id(gateway, name, "Node", |me, id| {
                format!("Unexpected node id. Expected {me}, but received {id}")
            })?;
            alter_loggers(gateway, &operations, options.validate_only)?;
            return Ok(None);
        }
        // Clients of a controller listener send the changes of every node to the active controller.
        ResourceType::Broker if context.connection.is_to_controller => {
            if let Some(id) = name
                .parse()
                .ok()
                .filter(|id| !nodes.contains(&BrokerId(*id)))
            {
                let message = format!("No node with id {id} is in the cluster.");
                return Err(ApiError::invalid_request(message));
            }
        }
        ResourceType::Broker if !name.is_empty() => {
            own_broker_id(gateway, name, "Node", |me, id| {
                format!("Unexpected broker id, expected {me}, but received {id}")
            })?;
        }
        _ => {}
    }
    if resource_type == ResourceType::Broker {
        validate_listener_keys(gateway, name, &operations)?;
    }
    let kind = resource_type.kept_as().unwrap_or(ResourceKind::Broker);
    let resource = ConfigResource {
        kind,
        name: name.to_owned(),
    };
    Ok(Some((resource, operations)))
}

/// Validates `listener.name.*` keys. They must target this broker, which checks that its listeners
/// can use them.
fn validate_listener_keys(
    gateway: &Gateway,
    broker: &str,
    operations: &[ConfigOperation],
) -> Result<(), ApiError> {
    let changes: Vec<(&str, Option<&str>)> = operations
        .iter()
        .filter_map(|operation| {
            let key = operation.key.as_str();
            let value = operation
                .value
                .as_deref()
                .filter(|_| operation.operation != Operation::Delete);
            key.starts_with("listener.name.").then_some((key, value))
        })
        .collect();
    if changes.is_empty() {
        return Ok(());
    }
    if broker.is_empty() {
        let keys: Vec<&str> = changes.iter().map(|(key, _)| *key).collect();
        return Err(ApiError::invalid_request(format!(
            "Cannot update these configs at default cluster level, broker id must be specified: [{}]",
            keys.join(", ")
        )));
    }
    own_broker_id(gateway, broker, "Node", |_, id| {
        format!(
            "Only node {id} can validate its listener settings; send the change to one of its broker listeners."
        )
    })?;
    let validated = gateway.listeners.check(&changes);
    validated.map_err(ApiError::invalid_request)
}

fn check_access(
    resource_type: ResourceType,
    name: &str,
    context: &RequestContext,
) -> Result<(), ApiError> {
    let (resource, refusal) = match resource_type {
        ResourceType::Topic => (
            request_context::Resource::Topic(name),
            ErrorCode::TopicAuthorizationFailed,
        ),
        ResourceType::Group => (
            request_context::Resource::Group(name),
            ErrorCode::GroupAuthorizationFailed,
        ),
        _ => (
            request_context::Resource::Cluster,
            ErrorCode::ClusterAuthorizationFailed,
        ),
    };
    if authorize(context, request_context::Operation::AlterConfigs, resource) {
        Ok(())
    } else {
        Err(refusal.into())
    }
}

/// Requires Write on a group's new dead-letter topic, because the brokers write to it with their own
/// permissions.
fn check_dead_letter_topic(
    operations: &[ConfigOperation],
    context: &RequestContext,
) -> Result<(), ApiError> {
    let may_write = |topic| {
        let topic = request_context::Resource::Topic(topic);
        authorize(context, request_context::Operation::Write, topic)
    };
    let is_allowed = operations
        .iter()
        .filter(|it| it.key == DEAD_LETTER_TOPIC_KEY && it.operation != Operation::Delete)
        .filter_map(|it| it.value.as_deref().map(str::trim))
        .all(|topic| topic.is_empty() || may_write(topic));
    if is_allowed {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::TopicAuthorizationFailed,
        format!("Setting {DEAD_LETTER_TOPIC_KEY} requires Write on that topic."),
    ))
}

fn operations(configs: &[RequestedConfig]) -> Result<Vec<ConfigOperation>, ApiError> {
    const DELETE: i8 = 1;
    let nulls: Vec<&str> = configs
        .iter()
        .filter(|config| config.value.is_none() && config.operation != DELETE)
        .map(|config| config.name.as_str())
        .collect();
    if !nulls.is_empty() {
        return Err(ApiError::invalid_request(format!(
            "Null value not supported for : {}",
            nulls.join(",")
        )));
    }
    configs
        .iter()
        .map(|config| {
            let operation = match config.operation {
                0 => Operation::Set,
                DELETE => Operation::Delete,
                2 => Operation::Append,
                3 => Operation::Subtract,
                other => {
                    return Err(ApiError::invalid_request(format!(
                        "Unknown operation {other} for configuration {}",
                        config.name
                    )));
                }
            };
            Ok(ConfigOperation {
                key: config.name.as_str().to_owned(),
                operation,
                value: config.value.as_deref().map(str::to_owned),
            })
        })
        .collect()
}

fn alter_loggers(
    gateway: &Gateway,
    operations: &[ConfigOperation],
    validate_only: bool,
) -> Result<(), ApiError> {
    let known: HashSet<String> = gateway.loggers.levels().into_keys().collect();
    let changes = operations
        .iter()
        .map(|operation| logger_change(operation, &known))
        .collect::<Result<Vec<_>, _>>()?;
    if !validate_only {
        for (logger, level) in changes {
            gateway.loggers.set(logger, level);
        }
    }
    Ok(())
}

fn logger_change<'a>(
    pending: &'a ConfigOperation,
    known: &HashSet<String>,
) -> Result<(&'a str, Option<Level>), ApiError> {
    let logger = pending.key.as_str();
    if logger == milena_telemetry::audit::LOGGER {
        let message = "The audit log has no level. Select its events with milena.audit.events.";
        return Err(ApiError::new(ErrorCode::InvalidConfig, message));
    }
    let exists = || {
        if known.contains(logger) {
            return Ok(());
        }
        let message = format!("Logger {logger} does not exist!");
        Err(ApiError::new(ErrorCode::InvalidConfig, message))
    };
    let not_allowed = |operation| {
        Err(ApiError::invalid_request(format!(
            "{operation} operation is not allowed for the BROKER_LOGGER resource"
        )))
    };
    match pending.operation {
        Operation::Set => {
            exists()?;
            let text = pending.value.as_deref().unwrap_or_default();
            let level = log_level(text).ok_or_else(|| {
                let message = format!(
                    "Cannot set the log level of {logger} to {text} as it is not a supported log level. Valid log levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
                );
                ApiError::new(ErrorCode::InvalidConfig, message)
            })?;
            Ok((logger, Some(level)))
        }
        Operation::Delete => {
            exists()?;
            if logger == ROOT_LOGGER {
                return Err(ApiError::invalid_request(
                    "Removing the log level of the root logger is not allowed",
                ));
            }
            Ok((logger, None))
        }
        Operation::Append => not_allowed("APPEND"),
        Operation::Subtract => not_allowed("SUBTRACT"),
    }
}

/// Parses a log level. Kafka's `FATAL` maps to `ERROR`.
fn log_level(name: &str) -> Option<Level> {
    Some(match name {
        "FATAL" | "ERROR" => Level::Error,
        "WARN" => Level::Warn,
        "INFO" => Level::Info,
        "DEBUG" => Level::Debug,
        "TRACE" => Level::Trace,
        _ => return None,
    })
}

/// Sends the changes to the controller. Returns one result per resource, in order.
async fn submit(
    gateway: &Gateway,
    resources: Vec<ConfigChange>,
    options: Options,
) -> Vec<ApiError> {
    let count = resources.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::AlterConfigs {
        resources,
        replace: options.replace,
        validate_only: options.validate_only,
    };
    match gateway.controller.send(request, REQUEST_TIMEOUT).await {
        Ok(Reply::AlterConfigs(results)) => results.into_iter().map(ApiError::from).collect(),
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); count],
        Err(unavailable) => vec![unavailable.into(); count],
    }
}
