//! Validates the topic keys that concern the schema registry.
//!
//! Invariant: retention cannot delete the schemas of a registry that owns its topic.

use super::Planner;
use crate::effective_config::EffectiveConfig;
use crate::image::ConfigValues;
use crate::internal_topics::{SCHEMAS, hands_over_to_registry};
use crate::refusal::Refusal;
use crate::topic_settings::TopicSettings;
use milena_settings::key;
use milena_wire::model::is_internal;

impl Planner<'_, '_> {
    pub(super) fn validate_registry_keys(
        &self,
        name: &str,
        values: &ConfigValues,
    ) -> Result<(), Refusal> {
        let invalid = |message: &str| Err(Refusal::InvalidConfig(message.to_owned()));
        // An inherited policy could change later.
        let is_compacted = values
            .get("cleanup.policy")
            .is_some_and(|it| it.trim() == "compact");
        if name == SCHEMAS && hands_over_to_registry(values) && !is_compacted {
            return invalid(
                "While the schema registry owns _schemas, the topic needs cleanup.policy=compact, because retention would delete schemas.",
            );
        }
        if !values.keys().any(|key| key.starts_with("confluent.")) {
            return Ok(());
        }
        let tables = &self.config().tables;
        let layers = self.topic_layers(name);
        let was_validated = TopicSettings::from_layers(&layers, tables).validates_schemas();
        let settings = TopicSettings::from_layers(&layers.with_topic_values(values), tables);
        if !settings.validates_schemas() {
            return Ok(());
        }
        if settings.errors_deadletterqueue_group_enable || is_internal(name) || name == SCHEMAS {
            return invalid(
                "Internal topics and dead-letter topics cannot validate schema ids, because the brokers write to them.",
            );
        }
        if !was_validated
            && !EffectiveConfig::of_file(tables).read::<bool>(key!("milena.registry.enable"))
        {
            return invalid(
                "Schema validation needs the schema registry. Set milena.registry.enable=true on every node, including the controllers.",
            );
        }
        Ok(())
    }
}
