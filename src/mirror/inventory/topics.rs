//! The part of an inventory that covers topics and their settings.

use std::collections::BTreeSet;

use super::items::TOPIC;
use super::{SETTING, Scope, Stocktake, set_of};
use crate::MirrorError;
use crate::settings::{EXCLUDED_KEYS, EXCLUDED_TOPICS, SKIPS_DELETED, TOPIC_CONFIG};
use crate::source::SourceTopic;
use crate::topic_config::{
    CopiedConfig, Omission, TOPICS_PER_REQUEST_MAX, read_configs, replication_factor,
};
use milena_metadata::Image;
use milena_metadata::internal_topics::SCHEMAS;
use milena_metadata::min_isr::MIN_ISR;
use milena_metadata::mirrors::Choice;
use milena_security::acl::AclOperation;
use milena_wire::model::mirror::REGISTRY_URL;
use milena_wire::model::shown;

pub(crate) const NAME_TAKEN: &str =
    "this cluster has another topic of that name; delete that one, or use --exclude";
pub(crate) const NO_READ: &str = "the source does not grant Read";
pub(crate) const ENDED: &str = "the source has it since the promotion; stop its producers, and name it in --start and --promote, or add it to mirror.topics.exclude with --alter";
const RESERVED: &str = "only a pattern that starts with an underscore selects it; name it in --start --topics, or add it to mirror.topics.exclude with --alter";

impl<'a> Stocktake<'a> {
    /// Returns the topics that are copied.
    pub(super) async fn topics(
        &mut self,
        scope: &Scope<'_>,
    ) -> Result<BTreeSet<&'a str>, MirrorError> {
        let image = self.node.image();
        let names: Vec<&str> = self.view.topics.keys().map(String::as_str).collect();
        for (position, (list, includes)) in scope.rules.iter().enumerate() {
            let option = if *includes { "--topics" } else { "--exclude" };
            let is_promotion = scope.selection.is_promotion(position)
                || !includes && scope.rules.contains(&(list.clone(), true));
            if !is_promotion {
                self.warn_unmatched((option, list), TOPIC, &names);
            }
        }
        self.warn_unmatched_in(&[EXCLUDED_TOPICS, SKIPS_DELETED], TOPIC, &names);
        let mut copied = Vec::new();
        for (name, topic) in &self.view.topics {
            if scope.topics.matches(name) && self.is_copied(&image, scope, (name, topic)) {
                copied.push(name.as_str());
            }
        }
        let mut keys = BTreeSet::new();
        for topics in copied.chunks(TOPICS_PER_REQUEST_MAX) {
            for (name, config) in read_configs(self.node, self.source, topics).await? {
                match config {
                    Ok(mut config) => {
                        keys.extend(std::mem::take(&mut config.source_keys));
                        keys.extend(config.omitted.keys().cloned());
                        self.add_topic(&image, name, config);
                    }
                    Err(reason) => self.items.fail_topic(&name, reason),
                }
            }
        }
        let keys: Vec<_> = keys.iter().map(String::as_str).collect();
        if !keys.is_empty() {
            self.warn_unmatched_in(&[EXCLUDED_KEYS], SETTING, &keys);
        }
        Ok(set_of(copied))
    }

    /// Returns whether the mirror copies a topic, and otherwise records why it does not.
    fn is_copied(
        &mut self,
        image: &Image,
        scope: &Scope<'_>,
        (name, topic): (&str, &SourceTopic),
    ) -> bool {
        let local = image.topic(name);
        let origin = local.and_then(|local| image.mirrors.topics.get(&local.id));
        let origin = origin.filter(|origin| Some(&*origin.mirror) == scope.mirror);
        // A deletion ends the mirroring of a promoted topic.
        let is_restored = local.is_some_and(|local| image.deleted.restoration(&local.id).is_some());
        let is_readable = topic
            .permissions
            .is_none_or(|bits| bits & 1 << AclOperation::Read as i8 != 0);
        let has_schemas = self.source.properties.get(REGISTRY_URL).is_some();
        let items = &mut self.items;
        match (origin, scope.selection.choose(name)) {
            (Some(origin), _) if topic.may_be(origin.source_id) => return true,
            (None, Choice::Internal) if name != SCHEMAS || has_schemas => {}
            _ if self.source.settings.excluded_topics.matches(name) => {
                items.exclude(TOPIC, name, format!("by {EXCLUDED_TOPICS}"));
            }
            (Some(_), _) => items.leave(TOPIC, name, "it was recreated in the source"),
            (None, Choice::Internal) => {
                let reason = format!(
                    "the source has a schema registry, whose schemas are not copied; set {REGISTRY_URL}, or add the topic to {EXCLUDED_TOPICS}, with --alter"
                );
                items.leave(TOPIC, name, reason);
            }
            (None, Choice::Unselected) => items.exclude(TOPIC, name, "not in --topics"),
            (None, Choice::Excluded) => items.exclude(TOPIC, name, "by --exclude"),
            (None, Choice::Reserved) => items.leave(TOPIC, name, RESERVED),
            (None, Choice::Ended) if is_restored => {
                items.exclude(TOPIC, name, "it was deleted and restored here");
            }
            (None, Choice::Ended) => items.leave(TOPIC, name, ENDED),
            (None, Choice::Selected) if local.is_some() => items.fail_topic(name, NAME_TAKEN),
            (None, Choice::Selected) if !is_readable => items.fail_topic(name, NO_READ),
            (None, Choice::Selected) if scope.is_plan => return true,
            (None, Choice::Selected) => {
                items.leave(TOPIC, name, "it is selected, but not mirrored yet");
            }
        }
        false
    }

    fn add_topic(&mut self, image: &Image, topic: String, config: CopiedConfig) {
        self.items.copy(TOPIC, &topic);
        let item = |key: &str| format!("{} of {topic}", shown(key).up_to(100));
        for key in config.own_keys() {
            self.items.copy(SETTING, &item(key));
        }
        for (key, omission) in &config.omitted {
            let cause = match omission {
                Omission::Requested => {
                    let reason = format!("by {EXCLUDED_KEYS} or {TOPIC_CONFIG}KEY");
                    self.items.exclude(SETTING, &item(key), reason);
                    continue;
                }
                Omission::Unknown => "this cluster has no such key".to_owned(),
                Omission::InvalidValue(value) => {
                    format!("the value {} is invalid here", shown(value).up_to(40))
                }
                Omission::NoSchemas => format!("it needs the schemas of {REGISTRY_URL}"),
                Omission::Table => {
                    "the table continues only if you move the key to this cluster".to_owned()
                }
            };
            self.leave_setting(&item(key), key, &cause);
        }
        let local = image.topic(&topic);
        if let Some(source) = self.view.topics.get(&topic) {
            let planned = || replication_factor(self.node, image, self.source, source) as usize;
            let first = local.and_then(|local| local.partitions.first());
            let replicas = first.map_or_else(planned, |first| first.replication_factor());
            let required = config.number(MIN_ISR).min(source.replication_factor);
            if replicas < required {
                let cause =
                    format!("writes need {required} replicas there, and have {replicas} here");
                self.leave_setting(&item(MIN_ISR), MIN_ISR, &cause);
            }
        }
        if local.is_none() {
            self.new_topics.push((topic, config));
        }
    }

    fn leave_setting(&mut self, item: &str, key: &str, cause: &str) {
        let key = shown(key).up_to(100);
        let reason = format!("{cause}; to accept that, add {key} to {EXCLUDED_KEYS} with --alter");
        self.items.leave(SETTING, item, reason);
    }
}
