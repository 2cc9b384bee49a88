//! `__consumer_offsets` and `__transaction_state`, created when a client first asks for a coordinator or for
//! their metadata (`DefaultAutoTopicCreationManager`).

use std::time::Duration;

use super::gateway::{BrokerFacts, Gateway};
use crate::metadata::controller::{NewTopic, Reply, Request};
use crate::metadata::{EffectiveConfig, Refusal};
use crate::model::TRANSACTION_STATE;

/// How long the first question may wait for the topic.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes the topic if it is not there. What goes wrong shows as no coordinator, for which clients
/// ask again, and in the log.
pub(super) async fn see_to(gateway: &Gateway, topic: &str) {
    if gateway.image.load().topic(topic).is_some() {
        return;
    }
    if let Err(error) = create(gateway, topic).await {
        gateway.warnings.warn(format_args!(
            "{topic} could not be created, so that there is no coordinator: {error}"
        ));
    }
}

/// Makes the topic; that somebody else just did is as good. It is there, with its shards, when this
/// returns without an error.
async fn create(gateway: &Gateway, topic: &str) -> Result<(), String> {
    let request = Request::CreateTopics {
        topics: vec![definition(topic, &gateway.facts)],
        validate_only: false,
    };
    let asked = gateway.controller.ask(request, CREATION_TIMEOUT).await;
    let Reply::CreateTopics(results) = asked.map_err(|unavailable| unavailable.to_string())? else {
        return Err("the controller gave another answer".to_owned());
    };
    match results.into_iter().next() {
        Some(Ok(_)) | Some(Err(Refusal::TopicAlreadyExists(_))) => Ok(()),
        Some(Err(refusal)) => Err(refusal.to_string()),
        None => Err("the controller gave no answer".to_owned()),
    }
}

/// The partition count, replication factor and configuration of an internal topic.
pub(super) fn definition(topic: &str, facts: &BrokerFacts) -> NewTopic {
    match topic {
        TRANSACTION_STATE => transactions(facts),
        topic => offsets(topic, facts),
    }
}

fn config(key: &str, value: impl Into<String>) -> (String, Option<String>) {
    (key.to_owned(), Some(value.into()))
}

/// The topic as `GroupCoordinatorService.groupMetadataTopicConfigs` has it.
fn offsets(name: &str, facts: &BrokerFacts) -> NewTopic {
    let file = EffectiveConfig::of_file(&facts.tables);
    NewTopic {
        name: name.to_owned(),
        partitions: file.read("offsets.topic.num.partitions"),
        replication_factor: file.read("offsets.topic.replication.factor"),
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

/// The topic as `TransactionStateManager.transactionStateTopicConfigs` has it.
fn transactions(facts: &BrokerFacts) -> NewTopic {
    let file = EffectiveConfig::of_file(&facts.tables);
    let text = |key| file.read::<String>(key);
    NewTopic {
        name: TRANSACTION_STATE.to_owned(),
        partitions: file.read("transaction.state.log.num.partitions"),
        replication_factor: file.read("transaction.state.log.replication.factor"),
        configs: vec![
            config("cleanup.policy", "compact"),
            config("compression.type", "uncompressed"),
            config("unclean.leader.election.enable", "false"),
            config("min.insync.replicas", text("transaction.state.log.min.isr")),
            config("segment.bytes", text("transaction.state.log.segment.bytes")),
        ],
        ..NewTopic::default()
    }
}
