//! A topic that is repeatedly created, written to, read to its end and deleted under the same name.

use std::collections::BTreeSet;
use std::time::Duration;

use super::client::{Client, Topic, read};
use super::tiering::TOPIC_SETTINGS;
use super::trial::Trial;
use milena_wire::message;
use milena_wire::model::Timestamp;
use milena_wire::protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};
use milena_wire::protocol::messages::delete_topics_request::DeleteTopicState;
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest, model_uuid, wire_uuid,
};

/// How long a fetch waits for records before the consumer assumes that it has reached the end.
const WAIT: Duration = Duration::from_millis(500);
/// An upper bound on how long a network fault can hold back a request.
const HELD_MS_MAX: i64 = 10 * 60_000;

/// Creates, uses and deletes a topic of this name until the trial ends.
pub(super) async fn churn_topic(trial: &Trial, name: &'static str) {
    let client = trial.client(name);
    let partitions = 1 + trial.simulation.below(3) as i32;
    let mut last_unknown = Timestamp(0);
    while trial.is_running() {
        trial.sleep_random(4000).await;
        let topic = create(trial, &client, name, partitions, &mut last_unknown).await;
        let mut written = BTreeSet::new();
        let mut tried = BTreeSet::new();
        for value in trial.new_values(trial.simulation.below(10)) {
            let partition = (value % partitions as u64) as i32;
            let now = trial.now();
            tried.insert(value);
            let record = [(None, value)];
            let response = client.produce(topic, partition, &record, now, None);
            if let Ok((0, _)) = response.await {
                written.insert(value);
            }
        }
        trial.sleep_random(10_000).await;
        let mut found = BTreeSet::new();
        for partition in 0..partitions {
            found.extend(read_to_the_end(trial, &client, topic, partition).await);
        }
        let lost = written.difference(&found).next();
        assert_eq!(
            lost,
            None,
            "{:?}: {topic:?} lost an acknowledged value",
            trial.now()
        );
        let foreign = found.difference(&tried).next();
        assert_eq!(
            foreign,
            None,
            "{:?}: {topic:?} has a value that was not written to it",
            trial.now()
        );
        delete(trial, &client, topic).await;
        client.note_deleted(topic);
    }
}

/// Creates the topic, with retries. `last_unknown` is the time of the latest CreateTopics request
/// whose outcome is unknown.
async fn create(
    trial: &Trial,
    client: &Client,
    name: &'static str,
    partitions: i32,
    last_unknown: &mut Timestamp,
) -> Topic {
    loop {
        if trial.cluster.is_converging.get() {
            trial.sleep_random(2000).await;
            continue;
        }
        let configs = TOPIC_SETTINGS
            .into_iter()
            .filter(|_| trial.plan.is_tiered())
            .map(|(key, value)| {
                message!(CreatableTopicConfig {
                    name: key.into(),
                    value: Some(value.into()),
                })
            });
        let topic = message!(CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: trial.draw_replication_factor(),
            configs: configs.collect(),
        });
        let request = message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
        });
        match client.send(request).await {
            Ok(response) => match response.topics[0].error_code {
                0 => {
                    let id = model_uuid(response.topics[0].topic_id);
                    return Topic { name, id };
                }
                36 => {
                    assert!(
                        trial.now().0 - last_unknown.0 < HELD_MS_MAX,
                        "{name} exists"
                    );
                    if let Some(topic) = find(client, name).await {
                        return topic;
                    }
                }
                7 => *last_unknown = trial.now(),
                // Too few brokers are available, or the metadata disk is full.
                38 | 56 => {}
                error => panic!("{name}: error {error}"),
            },
            Err(_) => *last_unknown = trial.now(),
        }
        trial.sleep_random(2000).await;
    }
}

async fn find(client: &Client, name: &'static str) -> Option<Topic> {
    let topic = message!(MetadataRequestTopic {
        name: Some(name.into()),
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
    });
    let response = client.send(request).await.ok()?;
    let found = response
        .topics
        .first()
        .filter(|topic| topic.error_code == 0)?;
    let id = model_uuid(found.topic_id);
    Some(Topic { name, id })
}

async fn delete(trial: &Trial, client: &Client, topic: Topic) {
    let mut may_be_gone = false;
    loop {
        let request = message!(DeleteTopicsRequest {
            topics: vec![message!(DeleteTopicState {
                topic_id: wire_uuid(topic.id),
            })],
            timeout_ms: 10_000,
        });
        match client.send(request).await {
            Ok(response) => match response.responses[0].error_code {
                0 => return,
                // UNKNOWN_TOPIC_ID.
                100 => {
                    assert!(may_be_gone, "{topic:?} is gone");
                    return;
                }
                7 => may_be_gone = true,
                error => panic!("{topic:?}: error {error}"),
            },
            Err(_) => may_be_gone = true,
        }
        trial.sleep_random(2000).await;
    }
}

/// Reads a partition up to its high watermark and returns the values.
async fn read_to_the_end(trial: &Trial, client: &Client, topic: Topic, partition: i32) -> Vec<u64> {
    let mut found = Vec::new();
    let mut next = 0;
    loop {
        let fetched = client.fetch(topic, partition, next, WAIT).await;
        let Some(fetched) = fetched.ok().filter(|fetched| fetched.error_code == 0) else {
            trial.sleep_random(1000).await;
            continue;
        };
        let (records, next_offset) = read(fetched.records.as_ref(), next);
        found.extend(records.into_iter().map(|(_, (_, value))| value));
        if next_offset == next && next >= fetched.high_watermark {
            return found;
        }
        next = next_offset;
    }
}
