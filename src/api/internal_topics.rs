//! Creates the coordinators' internal topics when a request first needs them
//! (`DefaultAutoTopicCreationManager`).

use std::time::Duration;

use super::gateway::{ControllerClient, Gateway};
use milena_metadata::controller::{NewTopic, Reply, Request};
use milena_metadata::{ConfigTables, EffectiveConfig, Image, Refusal};
use milena_wire::model::{SHARE_GROUP_STATE, TRANSACTION_STATE};

/// How long a request waits for the topic to be created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Kafka's default replication factor of internal topics.
const REPLICAS: i16 = 3;

/// Creates the topic if it is missing. A failure is logged; the client then sees
/// COORDINATOR_NOT_AVAILABLE and retries.
pub(super) async fn ensure_exists(gateway: &Gateway, topic: &str) {
    if gateway.image.load().topic(topic).is_some() {
        return;
    }
    let definition = definition(topic, &gateway.config.tables, &gateway.image.load());
    if let Err(error) = create(&*gateway.controller, definition).await {
        gateway.warnings.warn(format_args!(
            "no coordinator is available because {topic} could not be created: {error}"
        ));
    }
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
    let replicas = i16::try_from(brokers)
        .unwrap_or(i16::MAX)
        .clamp(1, REPLICAS);
    match topic {
        TRANSACTION_STATE => transactions(tables, replicas),
        SHARE_GROUP_STATE => share_state(tables, replicas),
        topic => offsets(topic, tables, replicas),
    }
}

/// Returns the configured value of a key. A node that names only itself as a voter has none by
/// default, although other brokers may have joined it, so `fallback` must depend on the size of the
/// cluster.
fn configured_or(tables: &ConfigTables, key: &str, fallback: i16) -> i16 {
    let file = tables.static_broker.load();
    file.get(key)
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(fallback)
}

fn config(key: &str, value: impl Into<String>) -> (String, Option<String>) {
    (key.to_owned(), Some(value.into()))
}

/// Defines the offsets topic as in `GroupCoordinatorService.groupMetadataTopicConfigs`.
fn offsets(name: &str, tables: &ConfigTables, replicas: i16) -> NewTopic {
    let file = EffectiveConfig::of_file(tables);
    NewTopic {
        name: name.to_owned(),
        partitions: file.read("offsets.topic.num.partitions"),
        replication_factor: configured_or(tables, "offsets.topic.replication.factor", replicas),
        configs: vec![
            config("cleanup.policy", "compact"),
            config("compression.type", "producer"),
            config(
                "segment.bytes",
                file.read::<String>("offsets.topic.segment.bytes"),
            ),
        ],
        ..NewTopic::default()
    }
}

/// Defines the transaction topic as in `TransactionStateManager.transactionStateTopicConfigs`.
fn transactions(tables: &ConfigTables, replicas: i16) -> NewTopic {
    let file = EffectiveConfig::of_file(tables);
    let text = |key| file.read::<String>(key);
    let replication_factor =
        configured_or(tables, "transaction.state.log.replication.factor", replicas);
    let min_isr = if replication_factor >= REPLICAS { 2 } else { 1 };
    let min_isr = configured_or(tables, "transaction.state.log.min.isr", min_isr);
    NewTopic {
        name: TRANSACTION_STATE.to_owned(),
        partitions: file.read("transaction.state.log.num.partitions"),
        replication_factor,
        configs: vec![
            config("cleanup.policy", "compact"),
            config("compression.type", "uncompressed"),
            config("unclean.leader.election.enable", "false"),
            config("min.insync.replicas", min_isr.to_string()),
            config("segment.bytes", text("transaction.state.log.segment.bytes")),
        ],
        ..NewTopic::default()
    }
}

/// Defines the share state topic as in `ShareCoordinatorService.shareGroupStateTopicConfigs`. It has
/// no retention, because the coordinator deletes obsolete records itself.
fn share_state(tables: &ConfigTables, replicas: i16) -> NewTopic {
    let file = EffectiveConfig::of_file(tables);
    let key = |name| format!("share.coordinator.state.topic.{name}");
    let replication_factor = configured_or(tables, &key("replication.factor"), replicas);
    let min_isr = if replication_factor >= REPLICAS { 2 } else { 1 };
    let min_isr = configured_or(tables, &key("min.isr"), min_isr);
    NewTopic {
        name: SHARE_GROUP_STATE.to_owned(),
        partitions: file.read(&key("num.partitions")),
        replication_factor,
        configs: vec![
            config("cleanup.policy", "delete"),
            config("compression.type", "producer"),
            config("min.insync.replicas", min_isr.to_string()),
            config("retention.ms", "-1"),
            config("segment.bytes", file.read::<String>(&key("segment.bytes"))),
            // Kafka leaves these two to the broker's defaults, which could discard live state.
            config("retention.bytes", "-1"),
            config("unclean.leader.election.enable", "false"),
        ],
        ..NewTopic::default()
    }
}
