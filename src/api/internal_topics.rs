//! Creates the coordinators' internal topics when a request first needs them
//! (`DefaultAutoTopicCreationManager`).

use std::time::Duration;

use super::gateway::{ControllerClient, Gateway};
use milena_metadata::controller::{NewTopic, Reply, Request};
use milena_metadata::{ConfigTables, EffectiveConfig, Image, Refusal, internal_topics};
use milena_settings::key;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{SHARE_GROUP_STATE, TRANSACTION_STATE};

/// How long a request waits for the topic to be created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a failed creation is a problem. Clients retry sooner.
pub(crate) const PROBLEM_DURATION: Duration = Duration::from_secs(15);

/// Creates the topic if it is missing. A failure is reported; the client then sees
/// COORDINATOR_NOT_AVAILABLE and retries.
pub(super) async fn ensure_exists(gateway: &Gateway, topic: &str) {
    if gateway.image.load().topic(topic).is_some() {
        return;
    }
    let definition = definition(topic, &gateway.config.tables, &gateway.image.load());
    let Err(error) = create(&*gateway.controller, definition).await else {
        return;
    };
    let message =
        format!("no coordinator is available because {topic} could not be created: {error}");
    gateway.warnings.warn(format_args!("{message}"));
    let advice = format!(
        "start the missing brokers, or lower {}",
        internal_topics::factor_key(topic)
    );
    let problem = Problem::new(
        Severity::Critical,
        Kind::CoordinatorUnavailable,
        message,
        &advice,
    );
    let problems = gateway.data.router.problems();
    problems.raise_for(PROBLEM_DURATION, problem.about(topic));
}

/// Creates the topic. On success, including a concurrent creation, the topic and its shards exist.
///
/// # Errors
/// Returns the reason for the log.
pub async fn create(controller: &dyn ControllerClient, topic: NewTopic) -> Result<(), String> {
    let request = Request::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    };
    let reply = controller
        .send(request, CREATION_TIMEOUT)
        .await
        .map_err(|unavailable| unavailable.to_string())?;
    let Reply::CreateTopics(results) = reply else {
        return Err("the controller sent an unexpected reply".to_owned());
    };
    match results.into_iter().next() {
        Some(Ok(_)) | Some(Err(Refusal::TopicAlreadyExists(_))) => Ok(()),
        Some(Err(refusal)) => Err(refusal.to_string()),
        None => Err("the controller returned no result".to_owned()),
    }
}

/// The partition count, replication factor and configuration of an internal topic.
pub fn definition(topic: &str, tables: &ConfigTables, image: &Image) -> NewTopic {
    let brokers = image.alive_brokers().count();
    let factor = internal_topics::replication_factor(tables, topic, brokers);
    let file = EffectiveConfig::of_file(tables);
    let (partitions, mut configs) = match topic {
        TRANSACTION_STATE => transactions(&file),
        SHARE_GROUP_STATE => share_state(&file),
        internal_topics::SCHEMAS => schemas(),
        _ => offsets(&file),
    };
    let min_isr = internal_topics::min_isr(tables, topic, factor);
    configs.extend(min_isr.map(|value| config("min.insync.replicas", value.to_string())));
    NewTopic {
        name: topic.to_owned(),
        partitions,
        replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        configs,
        ..NewTopic::default()
    }
}

/// The partition count and the configuration of a topic.
type Layout = (i32, Vec<(String, Option<String>)>);

fn config(key: &str, value: impl Into<String>) -> (String, Option<String>) {
    (key.to_owned(), Some(value.into()))
}

/// Defines the offsets topic as in `GroupCoordinatorService.groupMetadataTopicConfigs`.
fn offsets(file: &EffectiveConfig<'_>) -> Layout {
    let text = |key| file.read::<String>(key);
    let configs = vec![
        config("cleanup.policy", "compact"),
        config("compression.type", "producer"),
        config("segment.bytes", text(key!("offsets.topic.segment.bytes"))),
    ];
    (file.read(key!("offsets.topic.num.partitions")), configs)
}

/// Defines the transaction topic as in `TransactionStateManager.transactionStateTopicConfigs`.
fn transactions(file: &EffectiveConfig<'_>) -> Layout {
    let text = |key| file.read::<String>(key);
    let configs = vec![
        config("cleanup.policy", "compact"),
        config("compression.type", "uncompressed"),
        config("unclean.leader.election.enable", "false"),
        config(
            "segment.bytes",
            text(key!("transaction.state.log.segment.bytes")),
        ),
    ];
    (
        file.read(key!("transaction.state.log.num.partitions")),
        configs,
    )
}

/// Defines the share state topic as in `ShareCoordinatorService.shareGroupStateTopicConfigs`. It has
/// no retention, because the coordinator deletes obsolete records itself.
fn share_state(file: &EffectiveConfig<'_>) -> Layout {
    let configs = vec![
        config("cleanup.policy", "delete"),
        config("compression.type", "producer"),
        config("retention.ms", "-1"),
        config(
            "segment.bytes",
            file.read::<String>(key!("share.coordinator.state.topic.segment.bytes")),
        ),
        // Kafka leaves these two to the broker's defaults, which could discard live state.
        config("retention.bytes", "-1"),
        config("unclean.leader.election.enable", "false"),
    ];
    (
        file.read(key!("share.coordinator.state.topic.num.partitions")),
        configs,
    )
}

/// Defines the registry's topic. A lost schema makes records unreadable, so each write is flushed.
fn schemas() -> Layout {
    let configs = vec![
        config(internal_topics::REGISTRY_OWNS, "true"),
        config("cleanup.policy", "compact"),
        config("compression.type", "producer"),
        config("flush.messages", "1"),
        config("max.message.bytes", "4194304"),
        config("retention.bytes", "-1"),
        config("retention.ms", "-1"),
        config("segment.bytes", "16777216"),
        config("unclean.leader.election.enable", "false"),
    ];
    (1, configs)
}
