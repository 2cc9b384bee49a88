//! Admits the topic keys for Iceberg tables, in CreateTopics and in both requests that alter configs.

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::table_settings::{ENABLE, is_table_key, is_true};
use milena_metadata::{EffectiveConfig, ResourceKind};
use milena_settings::key;
use milena_wire::model::ErrorCode;

/// Requires Read on the topic, because the brokers export it with their own permissions. `set` has the
/// keys and values that the request sets.
pub(super) fn check<'a>(
    gateway: &Gateway,
    topic: &str,
    set: impl Iterator<Item = (&'a str, &'a str)>,
    context: &RequestContext,
) -> Result<(), ApiError> {
    for (name, value) in set.filter(|(name, _)| is_table_key(name)) {
        if !authorize(context, Operation::Read, Resource::Topic(topic)) {
            let image = gateway.image.load();
            // Tools repeat all keys of a topic when they change one.
            let current = image
                .config(ResourceKind::Topic, topic)
                .and_then(|values| values.get(name));
            if current.is_none_or(|current| current != value) {
                let message = format!("Setting {name} requires Read on the topic.");
                return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message));
            }
        }
        let warehouse = EffectiveConfig::of_file(&gateway.config.tables)
            .get::<String>(key!("milena.tables.warehouse"));
        if name == ENABLE
            && is_true(value)
            && warehouse.is_none()
            && !context.connection.is_to_controller
        {
            let message = format!(
                "{ENABLE} needs milena.tables.warehouse in the configuration file of each broker."
            );
            return Err(ApiError::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}
