//! Alters the configuration of topics, brokers, groups and client-metrics subscriptions (Kafka's
//! `ConfigurationControlManager`, plus the validation that Kafka's brokers do before forwarding).
//!
//! The changes to one resource are atomic. As in Kafka, invalid values of topics and groups are
//! rejected with INVALID_CONFIG, and those of brokers and subscriptions with INVALID_REQUEST.

use std::collections::BTreeSet;

use super::Planner;
use super::requests::{ConfigOperation, Operation};
use super::topics::invalid_name;
use crate::access_rules;
use crate::client_metrics::Subscription;
use crate::config_check::{
    CORDONED_LOG_DIRS, VALUE_BYTES_MAX, VALUES_PER_RESOURCE_MAX, check_amount, check_broker,
    check_cordoned, check_group, check_known, check_topic, check_value,
};
use crate::config_layers::ConfigLayers;
use crate::config_layers::ConfigTables;
use crate::deletion_hold::{self, HOLD};
use crate::dynamic_limits;
use crate::effective_config::entries;
use crate::image::ConfigValues;
use crate::min_isr::{self, MIN_ISR};
use crate::records::{ConfigResource, MetadataRecord, ResourceKind};
use crate::refusal::Refusal;
use crate::schema_ids::ID_SKIP;
use crate::topic_settings::is_tiered;
use milena_settings::ProviderReference;
use milena_settings::config_key::{ConfigKey, ConfigType, UpdateMode};
use milena_wire::model::{BrokerId, shown, validate_topic_name};

impl Planner<'_, '_> {
    pub(super) fn alter_configs(
        &mut self,
        resources: Vec<(ConfigResource, Vec<ConfigOperation>)>,
        replace: bool,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        resources
            .into_iter()
            .map(|(resource, operations)| {
                let after = self.validate_alteration(&resource, &operations, replace)?;
                if !validate_only {
                    let was_tiered = self.is_tiered_topic(&resource);
                    self.write_values(&resource, after);
                    if was_tiered && !self.is_tiered_topic(&resource) {
                        self.discard_remote_logs(&resource.name);
                    }
                    self.reevaluate_partitions(&resource);
                }
                Ok(())
            })
            .collect()
    }

    fn is_tiered_topic(&self, resource: &ConfigResource) -> bool {
        resource.kind == ResourceKind::Topic && is_tiered(self.image(), &resource.name)
    }

    /// Writes the records that change the resource's values to `after`.
    fn write_values(&mut self, resource: &ConfigResource, after: ConfigValues) {
        let before = self.values_of(resource);
        let removed = before
            .keys()
            .filter(|key| !after.contains_key(*key))
            .map(|key| (key.clone(), None));
        let set = after
            .iter()
            .filter(|(key, value)| before.get(*key) != Some(value))
            .map(|(key, value)| (key.clone(), Some(value.clone())));
        for (key, value) in removed.chain(set) {
            self.write(MetadataRecord::Config {
                resource: resource.clone(),
                key,
                value,
            });
        }
    }

    fn values_of(&self, resource: &ConfigResource) -> ConfigValues {
        let values = self.image().configs.get(resource);
        values.map(|values| (**values).clone()).unwrap_or_default()
    }

    /// Validates the operations and returns the resource's resulting values.
    fn validate_alteration(
        &self,
        resource: &ConfigResource,
        operations: &[ConfigOperation],
        replace: bool,
    ) -> Result<ConfigValues, Refusal> {
        validate_operations(operations)?;
        self.validate_resource_name(resource)?;
        let before = self.values_of(resource);
        let mut after = if replace {
            ConfigValues::new()
        } else {
            before.clone()
        };
        for operation in operations {
            match self.value_after(resource, &before, operation)? {
                Some(value) => after.insert(operation.key.clone(), value),
                None => after.remove(&operation.key),
            };
        }
        if replace {
            // A tool that does not know these keys would otherwise lift a deny or a protection, or
            // release all waiting records.
            let is_kept = |key: &str| {
                access_rules::is_rule_key(key)
                    || crate::share_settings::is_delay_key(key)
                    || crate::deleted_topics::is_retention_key(key)
            };
            for (key, value) in before.iter().filter(|(key, _)| is_kept(key)) {
                after.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        if resource.kind == ResourceKind::Broker {
            keep_recovery_keys(resource, operations, replace.then_some(&before), &mut after)?;
            self.keep_min_isr_cluster_wide(&resource.name, &before, &mut after)?;
        }
        self.validate_resource_values(resource, &before, &after)?;
        if resource.kind == ResourceKind::Topic && self.image().topic(&resource.name).is_none() {
            return Err(Refusal::UnknownTopicOrPartition(format!(
                "The topic '{}' does not exist.",
                resource.name
            )));
        }
        if !deletion_hold::is_change(resource, operations) {
            self.require_room_for_values(resource, &after)?;
        }
        Ok(after)
    }

    /// Rejects `min.insync.replicas` for a single broker. Replaces a deleted cluster-wide value
    /// with the one in this node's file, so that a broker without the key never falls back to 1.
    fn keep_min_isr_cluster_wide(
        &self,
        broker: &str,
        before: &ConfigValues,
        after: &mut ConfigValues,
    ) -> Result<(), Refusal> {
        let value = after.get(MIN_ISR);
        if value == before.get(MIN_ISR) {
            return Ok(());
        }
        if value.is_some() && !broker.is_empty() {
            return Err(Refusal::InvalidConfig(format!(
                "{MIN_ISR} cannot be set for a single broker. Set it on a topic, or as the \
                 default of all brokers."
            )));
        }
        if value.is_none()
            && broker.is_empty()
            && self.controller.can_be_replaced()
            && let Some(initial) =
                min_isr::initial_value(min_isr::file_value(&self.config().tables))
        {
            after.insert(MIN_ISR.to_owned(), initial.to_string());
        }
        Ok(())
    }

    /// Returns the key's value after the operation; `None` resets it to the default.
    fn value_after(
        &self,
        resource: &ConfigResource,
        before: &ConfigValues,
        operation: &ConfigOperation,
    ) -> Result<Option<String>, Refusal> {
        let key = &operation.key;
        let operand = operation.value.as_deref().unwrap_or_default();
        let verb = match operation.operation {
            Operation::Set => return Ok(Some(operand.to_owned())),
            Operation::Delete => return Ok(None),
            Operation::Append => "APPEND",
            Operation::Subtract => "SUBTRACT",
        };
        let known = self.key_of(resource.kind, key);
        let Some(known) = known.filter(|key| key.config_type == ConfigType::List) else {
            return Err(Refusal::InvalidConfig(format!(
                "Can't {verb} to key {key} because its type is not LIST."
            )));
        };
        let current = match before.get(key) {
            Some(value) => value.clone(),
            None => self.inherited_value(resource, known),
        };
        let mut list: Vec<&str> = entries(&current).collect();
        if operation.operation == Operation::Append {
            let mut present: BTreeSet<&str> = list.iter().copied().collect();
            list.extend(entries(operand).filter(|entry| present.insert(entry)));
        } else {
            let removed: BTreeSet<&str> = entries(operand).collect();
            list.retain(|entry| !removed.contains(entry));
        }
        Ok(Some(list.join(",")))
    }

    /// Returns the value that a key inherits when the resource does not set it. APPEND and SUBTRACT
    /// start from this value.
    fn inherited_value(&self, resource: &ConfigResource, key: &'static ConfigKey) -> String {
        let effective = match resource.kind {
            ResourceKind::Topic => self.topic_layers("").topic_value(key).value,
            ResourceKind::Broker => self.topic_layers("").broker_value(key).value,
            ResourceKind::Group | ResourceKind::ClientMetrics => key.default.map(str::to_owned),
        };
        effective.unwrap_or_default()
    }

    fn key_of(&self, kind: ResourceKind, name: &str) -> Option<&'static ConfigKey> {
        let tables = &self.config().tables;
        match kind {
            ResourceKind::Topic => tables.topic.get(name),
            ResourceKind::Broker => tables.broker_key(name),
            ResourceKind::Group => tables.group.get(name),
            ResourceKind::ClientMetrics => tables.client_metrics.get(name),
        }
    }

    fn validate_resource_name(&self, resource: &ConfigResource) -> Result<(), Refusal> {
        let name = &resource.name;
        let reject = |why: &str| Err(Refusal::InvalidRequest(why.to_owned()));
        match resource.kind {
            ResourceKind::Topic if name.is_empty() => {
                reject("Default topic resources are not allowed.")
            }
            ResourceKind::Topic => {
                validate_topic_name(name).map_err(|error| invalid_name(name, &error))
            }
            ResourceKind::Broker if name.is_empty() => Ok(()),
            ResourceKind::Broker => match name.parse::<i32>() {
                // The image lacks dedicated controllers, so the handler checks that the node exists.
                Ok(_) => Ok(()),
                Err(_) => reject(&format!("Node id must be an integer, but it is: {name}")),
            },
            ResourceKind::Group if name.is_empty() => {
                reject("Default group resources are not allowed.")
            }
            ResourceKind::ClientMetrics if name.is_empty() => {
                reject("Subscription name can't be empty")
            }
            ResourceKind::Group | ResourceKind::ClientMetrics => Ok(()),
        }
    }

    fn validate_resource_values(
        &self,
        resource: &ConfigResource,
        before: &ConfigValues,
        after: &ConfigValues,
    ) -> Result<(), Refusal> {
        check_amount(after).map_err(|error| Refusal::InvalidConfig(error.0))?;
        let changed = after
            .iter()
            .filter(|(key, value)| before.get(*key) != Some(value));
        access_rules::admit_keys(self.image(), changed.map(|(key, _)| key.as_str()))?;
        let tables = &self.config().tables;
        match resource.kind {
            ResourceKind::Topic => {
                let layers = self.topic_layers(&resource.name);
                check_topic(tables, &layers, after)
                    .map_err(|error| Refusal::InvalidConfig(error.0))?;
                let proposed = layers.clone().with_topic_values(after);
                self.topic_policy()
                    .check_settings(&resource.name, Some(&layers), &proposed)?;
                self.validate_registry_keys(&resource.name, after)?;
                self.validate_tiering(&resource.name, after)
            }
            ResourceKind::Group => check_group(tables, &self.topic_layers(""), after)
                .map_err(|error| Refusal::InvalidConfig(error.0)),
            ResourceKind::ClientMetrics => validate_subscription(after).and_then(|()| {
                let unknown = "Unknown client metrics configuration";
                check_known(&tables.client_metrics, unknown, after)
                    .map_err(|error| Refusal::InvalidRequest(error.0))
            }),
            ResourceKind::Broker => self.validate_broker_values(&resource.name, before, after),
        }
    }

    /// Validates the changed values of a broker. Unknown keys are accepted, because in Kafka they
    /// may belong to a plugin.
    fn validate_broker_values(
        &self,
        broker: &str,
        before: &ConfigValues,
        after: &ConfigValues,
    ) -> Result<(), Refusal> {
        reject_provider_references(before, after)?;
        let tables = &self.config().tables;
        validate_own_keys(tables, broker, before, after)?;
        let new = || {
            after
                .iter()
                .filter(|(key, value)| before.get(*key) != Some(value))
                .filter_map(|(key, value)| Some((tables.broker_key(key)?, value)))
        };
        let names = |which: fn(UpdateMode) -> bool| {
            new()
                .filter(|(key, _)| which(key.update_mode))
                .map(|(key, _)| key.name)
                .collect::<Vec<_>>()
                .join(", ")
        };
        // A listener's users are read from the file, and only at startup.
        let of_listener = after.keys().filter(|key| {
            key.starts_with("listener.name.")
                && dynamic_limits::is_fixed_for_listener(tables, key)
                && !before.contains_key(*key)
        });
        let fixed = of_listener.map(String::as_str);
        let general = names(UpdateMode::is_fixed);
        let general = Some(&*general).filter(|names| !names.is_empty());
        let fixed = fixed.chain(general).collect::<Vec<_>>().join(", ");
        if !fixed.is_empty() {
            return Err(Refusal::InvalidRequest(format!(
                "Cannot update these configs dynamically: [{fixed}]"
            )));
        }
        let per_broker = names(|mode| mode == UpdateMode::PerBroker);
        if broker.is_empty() && !per_broker.is_empty() {
            return Err(Refusal::InvalidRequest(format!(
                "Cannot update these configs at default cluster level, broker id must be \
                 specified: [{per_broker}]"
            )));
        }
        let is_local = broker.is_empty() || broker == self.config().node.to_string();
        for (key, value) in new() {
            check_value(key, value).map_err(|error| Refusal::InvalidRequest(error.0))?;
            if key.name == CORDONED_LOG_DIRS && is_local {
                check_cordoned(value, &self.config().log_dirs)
                    .map_err(|error| Refusal::InvalidRequest(error.0))?;
            }
        }
        let id = broker.parse().map_or(self.config().node, BrokerId);
        let now = ConfigLayers::of_broker(self.image(), tables, id);
        let proposed = if broker.is_empty() {
            now.clone().with_values_of_all_brokers(after)
        } else {
            now.clone().with_broker_values(after)
        };
        dynamic_limits::check_changed_values(tables, before, after)
            .and_then(|()| dynamic_limits::check_effective_values(tables, &now, &proposed))
            .map_err(|error| Refusal::InvalidRequest(error.0))?;
        check_broker(tables, &now, &proposed).map_err(|error| Refusal::InvalidRequest(error.0))
    }
}

/// Rejects the keys of a recovery for a single broker. Keeps their `replaced` values, because a tool
/// that replaces all defaults would otherwise lift the hold unknowingly.
fn keep_recovery_keys(
    resource: &ConfigResource,
    operations: &[ConfigOperation],
    replaced: Option<&ConfigValues>,
    after: &mut ConfigValues,
) -> Result<(), Refusal> {
    for key in [HOLD, ID_SKIP] {
        let is_set = |it: &ConfigOperation| it.key == key && it.operation == Operation::Set;
        if !resource.name.is_empty() && operations.iter().any(is_set) {
            return Err(Refusal::InvalidConfig(format!(
                "{key} cannot be set for a single broker. Set it as the default of all brokers."
            )));
        }
        if let Some(value) = replaced.and_then(|values| values.get(key)) {
            after.entry(key.to_owned()).or_insert_with(|| value.clone());
        }
    }
    Ok(())
}

/// Rejects a rule that would not be enforced: one for a single broker, or with a mistyped key.
fn validate_own_keys(
    tables: &ConfigTables,
    broker: &str,
    before: &ConfigValues,
    after: &ConfigValues,
) -> Result<(), Refusal> {
    for (key, value) in after
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
    {
        access_rules::validate_members(key, value)?;
        let is_known =
            tables.broker_key(key).is_some() || access_rules::group_of_key(key).is_some();
        let reason = if key.starts_with("milena.") && !is_known {
            "is not a key of a broker"
        } else if access_rules::is_rule_key(key) && !broker.is_empty() {
            "cannot be set for a single broker. Set it as the default of all brokers"
        } else {
            continue;
        };
        return Err(Refusal::InvalidConfig(format!("{} {reason}.", shown(key))));
    }
    Ok(())
}

/// Rejects new references to config providers. Resolving one would let a client read the broker's
/// files and environment through DescribeConfigs, and storing it unresolved would make its text the
/// value.
fn reject_provider_references(before: &ConfigValues, after: &ConfigValues) -> Result<(), Refusal> {
    for (key, value) in after {
        if before.get(key) != Some(value) && ProviderReference::find(value).is_some() {
            return Err(Refusal::InvalidRequest(format!(
                "The value of {key} refers to a config provider, which only the broker's static configuration can do; send the value itself."
            )));
        }
    }
    Ok(())
}

/// Validates the operations on one resource, independently of its kind.
fn validate_operations(operations: &[ConfigOperation]) -> Result<(), Refusal> {
    // These bound the work for one resource. A request may delete every key and set as many others.
    if operations.len() > 2 * VALUES_PER_RESOURCE_MAX {
        return Err(Refusal::InvalidConfig(format!(
            "{} keys are more than the {VALUES_PER_RESOURCE_MAX} that may be set on one resource",
            operations.len()
        )));
    }
    let is_long_list = |one: &&ConfigOperation| {
        matches!(one.operation, Operation::Append | Operation::Subtract)
            && one.value.as_ref().map_or(0, String::len) > VALUE_BYTES_MAX
    };
    if let Some(one) = operations.iter().find(is_long_list) {
        return Err(Refusal::InvalidConfig(format!(
            "The list for {} exceeds the maximum of {VALUE_BYTES_MAX} bytes",
            shown(&one.key)
        )));
    }
    let keys: BTreeSet<&str> = operations.iter().map(|one| one.key.as_str()).collect();
    if keys.len() != operations.len() {
        return Err(Refusal::InvalidRequest(
            "Error due to duplicate config keys".to_owned(),
        ));
    }
    let nulls: Vec<&str> = operations
        .iter()
        .filter(|one| one.operation != Operation::Delete && one.value.is_none())
        .map(|one| one.key.as_str())
        .collect();
    if nulls.is_empty() {
        return Ok(());
    }
    Err(Refusal::InvalidRequest(format!(
        "Null value not supported for : {}",
        nulls.join(",")
    )))
}

/// Validates a subscription's `match` and `interval.ms`, for which Kafka has specific errors
/// (KIP-714).
fn validate_subscription(values: &ConfigValues) -> Result<(), Refusal> {
    Subscription::parse(values).map_err(|error| Refusal::InvalidConfig(error.to_string()))?;
    let Some(text) = values.get("interval.ms") else {
        return Ok(());
    };
    match text.trim().parse::<i32>() {
        Ok(interval) if !(100..=3_600_000).contains(&interval) => {
            Err(Refusal::InvalidRequest(format!(
                "Invalid value {interval} for interval.ms, interval must be between 100 and \
                 3600000 (1 hour)"
            )))
        }
        Ok(_) => Ok(()),
        Err(_) => Err(Refusal::InvalidConfig(format!(
            "Invalid value {text} for configuration interval.ms: Not a number of type INT"
        ))),
    }
}
