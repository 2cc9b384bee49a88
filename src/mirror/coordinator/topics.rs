//! Creates the selected topics of the source, and follows their partitions and configurations.
//!
//! A topic gets the source's effective values, because the brokers' defaults differ. Invariant: no
//! topic is created before its configuration is known, so a local retention deletes nothing.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Coordinator, copying};
use crate::node::{Node, some_of};
use crate::settings::Settings;
use crate::source::{SourceTopic, SourceView};
use crate::status::Note;
use crate::{MirrorError, Source};
use milena_client::{AlterConfigOp, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use milena_metadata::config_check::check_value;
use milena_metadata::controller::{MirrorChange, NewMirrorTopic, NewTopic};
use milena_metadata::mirrors::Selection;
use milena_metadata::{ConfigLayers, ConfigValues, EffectiveConfig, Image, ResourceKind};
use milena_settings::key;
use milena_telemetry::audit::{Event, EventType, Outcome};
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::TopicMode;
use milena_wire::model::{ErrorCode, LeaderEpoch, shown};

pub(crate) const TOPICS_PER_REQUEST_MAX: usize = 100;
/// A request of this size delays no heartbeat of the controller.
const PARTITIONS_PER_REQUEST_MAX: usize = 1_000;

/// The prefixes of the keys that describe how a cluster stores and replicates, and not the data.
const LOCAL_KEYS: [&str; 7] = [
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "leader.replication.",
    "follower.replication.",
    "remote.",
    "local.retention.",
    "internal.",
];
/// The keys that decide which records are deleted. They are set even if they equal the local default.
const DELETION_KEYS: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The prefix of the keys whose defaults are copied only if they are lower than the local value,
/// because a cluster that flushes must also flush the topics that it has taken over.
const FLUSH_KEYS: &str = "flush.";

/// The configuration of a source's topic, as far as this cluster can use it.
#[derive(Default)]
pub(crate) struct CopiedConfig {
    /// Each value, with whether the topic must set it even if it is the default.
    values: BTreeMap<String, (String, bool)>,
    /// The keys that are not copied, with the reasons.
    pub(crate) skipped: Vec<String>,
    pub(crate) is_tiered: bool,
}

impl CopiedConfig {
    fn of(entries: &[ConfigEntry], node: &Node, settings: &Settings) -> CopiedConfig {
        let mut config = CopiedConfig::default();
        for entry in entries {
            let name = &*entry.name;
            let Some(value) = &entry.value else {
                continue;
            };
            config.is_tiered |= name == "remote.storage.enable" && value == "true";
            if LOCAL_KEYS.iter().any(|it| name.starts_with(it))
                || settings.excluded_topic_keys.matches(name)
            {
                continue;
            }
            let is_set = entry.source == ConfigSource::DynamicTopicConfig;
            // Confluent's keys depend on its own services.
            let key = node
                .parts
                .tables
                .topic
                .get(name)
                .filter(|_| !name.starts_with("confluent."));
            match key.map(|key| check_value(key, value)) {
                Some(Ok(())) => {
                    let is_required = is_set || DELETION_KEYS.contains(&name);
                    config
                        .values
                        .insert(name.to_owned(), (value.clone(), is_required));
                }
                Some(Err(_)) => config.skipped.push(format!(
                    "{name}={}, which is invalid here",
                    shown(value).up_to(40)
                )),
                None if is_set => config.skipped.push(shown(name).up_to(100).to_string()),
                None => {}
            }
        }
        let policy = config.values.get("cleanup.policy");
        let is_compacted = policy.is_some_and(|(value, _)| value.contains("compact"));
        let is_tiering = |key: &str| key.starts_with("remote.") || key.starts_with("local.");
        for (key, value) in &settings.topic_configs {
            if !(is_compacted && is_tiering(key)) {
                config.values.insert(key.clone(), (value.clone(), true));
            }
        }
        config
    }

    pub(crate) fn batch_bytes_max(&self) -> usize {
        let value = self.values.get("max.message.bytes");
        value.and_then(|(value, _)| value.parse().ok()).unwrap_or(0)
    }

    /// Returns the values that a topic must set to have this configuration.
    pub(crate) fn changes(&self, node: &Node, image: &Image, topic: &str) -> ConfigValues {
        let tables = &node.parts.tables;
        let layers = ConfigLayers::of_topic(image, tables, node.parts.broker, topic);
        let own = image.config(ResourceKind::Topic, topic);
        let is_missing = |(name, (value, is_required)): &(&String, &(String, bool))| {
            if *is_required {
                return own.and_then(|it| it.get(*name)) != Some(value);
            }
            let Some(key) = tables.topic.get(name) else {
                return false;
            };
            let local = layers.topic_value(key).value;
            if name.starts_with(FLUSH_KEYS) {
                let number = |text: &String| text.parse().unwrap_or(i64::MAX);
                return number(value) < local.as_ref().map_or(i64::MAX, number);
            }
            local.as_ref() != Some(value)
        };
        let missing = self.values.iter().filter(is_missing);
        missing
            .map(|(name, (value, _))| (name.clone(), value.clone()))
            .collect_tree()
    }
}

/// Reads the configurations of some topics. An error is the reason for one topic.
pub(crate) async fn read_configs(
    node: &Node,
    source: &Source,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<CopiedConfig, String>>, MirrorError> {
    let mut configs = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST_MAX) {
        let resource = |name: &str| ConfigResource::new(ConfigResourceType::Topic, name);
        let described = source
            .admin
            .describe_configs(topics.iter().map(|it| resource(it)).collect());
        let described = described.await.map_err(MirrorError::Source)?;
        for topic in topics {
            let config = match described.get(&resource(topic)) {
                Some(Ok(entries)) if !entries.is_empty() => {
                    Ok(CopiedConfig::of(entries, node, &source.settings))
                }
                Some(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    Err("the source does not grant DescribeConfigs".to_owned())
                }
                Some(Err(error)) => Err(format!(
                    "the configuration cannot be read: {}",
                    shown(error).up_to(200)
                )),
                _ => Err("the source reports no configuration".to_owned()),
            };
            configs.insert((*topic).to_owned(), config);
        }
    }
    Ok(configs)
}

/// Returns the replication factor of a new topic: the source's as far as there are brokers, and at
/// least this cluster's default.
pub(crate) fn replication_factor(
    node: &Node,
    image: &Image,
    source: &Source,
    topic: &SourceTopic,
) -> i16 {
    let config = EffectiveConfig::of_broker(image, &node.parts.tables, node.parts.broker);
    let possible = i16::try_from(topic.replication_factor.min(image.brokers.len())).unwrap_or(1);
    let factor = source.settings.replication_factor;
    factor.unwrap_or_else(|| possible.max(config.read(key!("default.replication.factor"))))
}

/// The topics that are not followed, by reason.
#[derive(Default)]
pub(crate) struct Omissions {
    pub(crate) failed: BTreeMap<String, Vec<String>>,
    pub(crate) skipped_keys: BTreeMap<String, Vec<String>>,
}

impl Omissions {
    pub(crate) fn fail(&mut self, topic: &str, reason: impl ToString) {
        self.failed
            .entry(reason.to_string())
            .or_default()
            .push(topic.to_owned());
    }

    pub(crate) fn skip_keys(&mut self, topic: &str, config: &CopiedConfig) {
        for key in &config.skipped {
            self.skipped_keys
                .entry(key.clone())
                .or_default()
                .push(topic.to_owned());
        }
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        const NOTES_MAX: usize = 10;
        let failed = self.failed.iter().take(NOTES_MAX).map(|(reason, topics)| {
            Note::problem(format!("{} cannot be mirrored: {reason}", some_of(topics)))
        });
        let skipped = self
            .skipped_keys
            .iter()
            .take(NOTES_MAX)
            .map(|(key, topics)| {
                Note::remark(format!(
                    "the configuration of {} is copied without {key}",
                    some_of(topics)
                ))
            });
        failed.chain(skipped).collect()
    }
}

pub(crate) const NAME_TAKEN: &str =
    "this cluster has another topic of that name; delete that one, or use --exclude";

impl Coordinator {
    /// Returns the source's topics that this mirror has or should have.
    fn wanted<'a>(
        &self,
        image: &Image,
        view: &'a SourceView,
        omitted: &mut Omissions,
    ) -> Result<Vec<&'a str>, MirrorError> {
        let selection = Selection::new(&self.definition(image).rules)?;
        let mut wanted = Vec::new();
        for (name, topic) in view
            .topics
            .iter()
            .filter(|(_, it)| it.error == ErrorCode::None)
        {
            let local = image.topic(name);
            let origin = local.and_then(|it| image.mirrors.topics.get(&it.id));
            match (local, origin.filter(|it| it.mirror == self.mirror)) {
                (Some(local), Some(origin)) => {
                    let is_unsealed = copying(local).count() == local.partitions.len();
                    if is_unsealed
                        && origin.mode != TopicMode::Paused
                        && topic.may_be(origin.source_id)
                    {
                        wanted.push(&**name);
                    }
                }
                _ if !selection.includes(name) => {}
                (Some(_), None) => omitted.fail(name, NAME_TAKEN),
                (None, _) => wanted.push(name),
            }
        }
        Ok(wanted)
    }

    pub(super) async fn follow_topics(&self) -> Result<Omissions, MirrorError> {
        let _running = self.topics.lock().await;
        let mut omitted = Omissions::default();
        let image = self.node.image();
        let rules = &self.definition(&image).rules;
        let is_ended = rules
            .last()
            .is_none_or(|last| *last == (".*".to_owned(), false));
        let selects = !is_ended && rules.iter().any(|(_, includes)| *includes);
        let is_following = self.followed(&image).next().is_some();
        if !is_following && !selects {
            return Ok(omitted);
        }
        let view = match self.source.view(None).await {
            // After a migration, the source is shut down.
            Err(_) if !is_following && rules.last().is_some_and(|(_, includes)| !includes) => {
                return Ok(omitted);
            }
            view => view?,
        };
        let wanted = self.wanted(&self.node.image(), &view, &mut omitted)?;
        for names in wanted.chunks(TOPICS_PER_REQUEST_MAX) {
            self.follow_some(names, &view, &mut omitted).await?;
        }
        Ok(omitted)
    }

    async fn follow_some(
        &self,
        names: &[&str],
        view: &SourceView,
        omitted: &mut Omissions,
    ) -> Result<(), MirrorError> {
        let node = &*self.node;
        let configs = read_configs(node, &self.source, names).await?;
        let image = node.image();
        let mut new_topics = Vec::new();
        let mut alterations = BTreeMap::new();
        for (name, config) in configs {
            let (Some(topic), Ok(config)) = (
                view.topics.get(&name),
                config.inspect_err(|it| omitted.fail(&name, it)),
            ) else {
                continue;
            };
            omitted.skip_keys(&name, &config);
            let changes = config.changes(node, &image, &name);
            let local = image.topic(&name);
            let origin = local.and_then(|it| image.mirrors.topics.get(&it.id));
            if local.is_none_or(|it| it.partitions.len() < topic.leaders.len()) {
                new_topics.push(NewMirrorTopic {
                    topic: NewTopic {
                        name: name.clone(),
                        partitions: i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX),
                        replication_factor: replication_factor(node, &image, &self.source, topic),
                        assignments: Vec::new(),
                        configs: changes
                            .iter()
                            .map(|(key, value)| (key.clone(), Some(value.clone())))
                            .collect(),
                    },
                    source_id: origin.map_or(topic.id, |it| it.source_id),
                    source_epoch: topic
                        .leaders
                        .values()
                        .map(|(_, epoch)| *epoch)
                        .max()
                        .unwrap_or(LeaderEpoch::NONE),
                });
            }
            if local.is_some_and(|it| image.is_mirrored(&it.id)) && !changes.is_empty() {
                let operations = changes
                    .into_iter()
                    .map(|(key, value)| (key, AlterConfigOp::Set(value)));
                alterations.insert(
                    ConfigResource::new(ConfigResourceType::Topic, name),
                    operations.collect_tree(),
                );
            }
        }
        if !alterations.is_empty() {
            let altered = node
                .admin
                .incremental_alter_configs(alterations, false)
                .await;
            for (resource, result) in altered.map_err(MirrorError::Local)? {
                result.unwrap_or_else(|error| omitted.fail(&resource.name, error));
            }
        }
        self.create(new_topics, omitted).await
    }

    async fn create(
        &self,
        mut topics: Vec<NewMirrorTopic>,
        omitted: &mut Omissions,
    ) -> Result<(), MirrorError> {
        while !topics.is_empty() {
            let mut partitions = 0;
            let fitting = topics.iter().take_while(|it| {
                partitions += it.topic.partitions.unsigned_abs() as usize;
                partitions <= PARTITIONS_PER_REQUEST_MAX
            });
            let batch: Vec<_> = topics.drain(..fitting.count().max(1)).collect();
            let results = match self
                .node
                .change(&self.mirror, MirrorChange::FollowTopics(batch.clone()))
                .await
            {
                Err(MirrorError::Refused(refusal)) => vec![Err(refusal); batch.len()],
                results => results?,
            };
            for (NewMirrorTopic { topic, .. }, result) in batch.iter().zip(results) {
                match result {
                    Ok(()) => self.report_created(topic),
                    Err(refusal) => omitted.fail(&topic.name, shown(refusal).up_to(300)),
                }
            }
        }
        Ok(())
    }

    /// Logs and audits the creation of a topic, or the addition of partitions.
    fn report_created(&self, topic: &NewTopic) {
        let NewTopic {
            name, partitions, ..
        } = topic;
        let mirror = &self.mirror;
        log::info!("the mirror {mirror} copies {partitions} partitions of {name}");
        let (audit, principal) = &self.node.parts.audit;
        audit.record(&Event {
            kind: EventType::Change,
            principal: principal.clone(),
            listener: "in-process".to_owned(),
            request: "MirrorTopic".to_owned(),
            resource: format!("Topic:{name}"),
            outcome: Outcome::Success,
            details: json!({ "mirror": mirror, "partitions": partitions }),
            ..Event::default()
        });
    }
}
