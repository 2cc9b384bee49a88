//! Validates the topic keys that concern the schema registry, and protects its ids.
//!
//! Invariant: retention cannot delete the schemas of a registry that owns its topic.

use super::{Planner, UncleanElection};
use crate::effective_config::EffectiveConfig;
use crate::image::ConfigValues;
use crate::internal_topics::{SCHEMAS, hands_over_to_registry};
use crate::refusal::Refusal;
use crate::schema_ids::{self, ELECTION_GAP};
use crate::topic_settings::TopicSettings;
use crate::{Image, MetadataRecord};
use milena_settings::key;
use milena_wire::model::is_internal;

/// Whether `record` lets `_schemas` continue from a log that may lack acknowledged records.
fn may_lose_schemas(image: &Image, record: &MetadataRecord) -> bool {
    let schemas = |id| {
        image
            .topic_by_id(id)
            .filter(|it| &*it.name == SCHEMAS)?
            .partition(0)
    };
    match record {
        // Every write is flushed, so a sole replica loses records only with its disk.
        MetadataRecord::PartitionChange {
            topic_id,
            leader: Some(_),
            ..
        } => {
            schemas(topic_id).is_some_and(|it| it.replicas.len() > 1)
                && UncleanElection::of(image, record).is_some()
        }
        MetadataRecord::AssignDirectory {
            broker,
            directory,
            partitions,
        } => {
            image
                .brokers
                .get(broker)
                .is_some_and(|it| it.has_online(*directory))
                && partitions
                    .iter()
                    .filter_map(|(id, _)| schemas(id))
                    .any(|it| *it.isr == [*broker] && image.is_in_offline_directory(it, *broker))
        }
        _ => false,
    }
}

impl Planner<'_, '_> {
    /// Skips schema ids ahead of a record with which the newest schemas may be lost.
    pub(super) fn protect_schema_ids(&mut self, record: &MetadataRecord) {
        if may_lose_schemas(self.image(), record) {
            let total = schema_ids::skipped(self.image()).saturating_add(ELECTION_GAP);
            self.write(schema_ids::record(total));
        }
    }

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
