//! Creates the selected topics of the source, and follows their partitions and configurations.
//!
//! Invariant: no topic is created before its configuration is known, so a local retention deletes
//! nothing.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Coordinator, copying};
use crate::MirrorError;
use crate::inventory::{Items, NAME_TAKEN};
use crate::source::SourceView;
use crate::topic_config::{TOPICS_PER_REQUEST_MAX, read_configs, replication_factor};
use milena_client::{AlterConfigOp, ConfigResource, ConfigResourceType};
use milena_metadata::Image;
use milena_metadata::controller::{MirrorChange, NewMirrorTopic, NewTopic};
use milena_metadata::mirrors::Selection;
use milena_telemetry::audit::{Event, EventType, Outcome};
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::TopicMode;
use milena_wire::model::{ErrorCode, LeaderEpoch, shown};

/// A request of this size delays no heartbeat of the controller.
const PARTITIONS_PER_REQUEST_MAX: usize = 1_000;

impl Coordinator {
    /// Returns the source's topics that this mirror has or should have.
    fn wanted<'a>(
        &self,
        image: &Image,
        view: &'a SourceView,
        omitted: &mut Items,
    ) -> Result<Vec<&'a str>, MirrorError> {
        let selection = Selection::new(&self.definition(image).rules)?;
        let excluded = &self.source.settings.excluded_topics;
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
                _ if !selection.includes(name) || excluded.matches(name) => {}
                (Some(_), None) => omitted.fail_topic(name, NAME_TAKEN),
                (None, _) => wanted.push(name),
            }
        }
        Ok(wanted)
    }

    /// Returns the topics that cannot be followed.
    pub(super) async fn follow_topics(&self) -> Result<Items, MirrorError> {
        let _running = self.topics.lock().await;
        let mut omitted = Items::default();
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
        omitted: &mut Items,
    ) -> Result<(), MirrorError> {
        let node = &*self.node;
        let configs = read_configs(node, &self.source, names).await?;
        let image = node.image();
        let mut new_topics = Vec::new();
        let mut alterations = BTreeMap::new();
        for (name, config) in configs {
            let (Some(topic), Ok(config)) = (
                view.topics.get(&name),
                config.inspect_err(|it| omitted.fail_topic(&name, it)),
            ) else {
                continue;
            };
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
                        configs: changes.clone().into_iter().collect(),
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
                let operations = changes.into_iter().map(|(key, value)| {
                    (key, value.map_or(AlterConfigOp::Delete, AlterConfigOp::Set))
                });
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
                result.unwrap_or_else(|error| omitted.fail_topic(&resource.name, error));
            }
        }
        self.create(new_topics, omitted).await
    }

    async fn create(
        &self,
        mut topics: Vec<NewMirrorTopic>,
        omitted: &mut Items,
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
                    Err(refusal) => omitted.fail_topic(&topic.name, shown(refusal).up_to(300)),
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
