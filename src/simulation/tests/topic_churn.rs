//! A topic that is repeatedly created, written to, read to its end and deleted under the same name.

use std::collections::BTreeSet;
use std::time::Duration;

use super::client::{Client, Topic, read};
use super::trial::Trial;
use milena_wire::message;
use milena_wire::model::Timestamp;
use milena_wire::protocol::messages::create_topics_request::CreatableTopic;
use milena_wire::protocol::messages::delete_topics_request::DeleteTopicState;
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest, model_uuid, wire_uuid,
};

/// How long a consumer waits for more before it believes that it is at the end.
const WAIT: Duration = Duration::from_millis(500);
/// No troubles last longer, in which the network holds a request back.
const HELD_MS_MAX: i64 = 10 * 60_000;

/// Creates, uses and deletes a topic of this name until the trial ends.
pub(super) async fn churn_topic(trial: &Trial, name: &'static str) {
    let client = trial.client(name);
    let partitions = 1 + trial.simulation.below(3) as i32;
    let mut undecided = Timestamp(0);
    while trial.goes_on() {
        trial.breathe(4000).await;
        let topic = create(trial, &client, name, partitions, &mut undecided).await;
        let mut written = BTreeSet::new();
        let mut tried = BTreeSet::new();
        for value in trial.new_values(trial.simulation.below(10)) {
            let partition = (value % partitions as u64) as i32;
            let now = trial.now();
            tried.insert(value);
            let record = [(None, value)];
            let told = client.produce(topic, partition, &record, now, None);
            if let Ok((0, _)) = told.await {
                written.insert(value);
            }
        }
        trial.breathe(10_000).await;
        let mut found = BTreeSet::new();
        for partition in 0..partitions {
            found.extend(read_to_the_end(trial, &client, topic, partition).await);
        }
        let lost = written.difference(&found).next();
        assert_eq!(lost, None, "{:?}: {topic:?} lacks it", trial.now());
        let foreign = found.difference(&tried).next();
        assert_eq!(foreign, None, "{:?}: {topic:?} has it", trial.now());
        delete(trial, &client, topic).await;
    }
}

/// `undecided` is when a request was left without an outcome last.
async fn create(
    trial: &Trial,
    client: &Client,
    name: &'static str,
    partitions: i32,
    undecided: &mut Timestamp,
) -> Topic {
    loop {
        if trial.cluster.is_converging.get() {
            trial.breathe(2000).await;
            continue;
        }
        let topic = message!(CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: trial.draw_replication_factor(),
        });
        let ask = message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
        });
        match client.send(ask).await {
            Ok(told) => match told.topics[0].error_code {
                0 => {
                    let id = model_uuid(told.topics[0].topic_id);
                    return Topic { name, id };
                }
                36 => {
                    assert!(trial.now().0 - undecided.0 < HELD_MS_MAX, "{name} exists");
                    if let Some(topic) = find(client, name).await {
                        return topic;
                    }
                }
                7 => *undecided = trial.now(),
                // Too few brokers are there, or the disk of the metadata is full.
                38 | 56 => {}
                error => panic!("{name}: error {error}"),
            },
            Err(_) => *undecided = trial.now(),
        }
        trial.breathe(2000).await;
    }
}

async fn find(client: &Client, name: &'static str) -> Option<Topic> {
    let topic = message!(MetadataRequestTopic {
        name: Some(name.into()),
    });
    let ask = message!(MetadataRequest {
        topics: Some(vec![topic]),
    });
    let told = client.send(ask).await.ok()?;
    let found = told.topics.first().filter(|topic| topic.error_code == 0)?;
    let id = model_uuid(found.topic_id);
    Some(Topic { name, id })
}

async fn delete(trial: &Trial, client: &Client, topic: Topic) {
    let mut may_be_gone = false;
    loop {
        let ask = message!(DeleteTopicsRequest {
            topics: vec![message!(DeleteTopicState {
                topic_id: wire_uuid(topic.id),
            })],
            timeout_ms: 10_000,
        });
        match client.send(ask).await {
            Ok(told) => match told.responses[0].error_code {
                0 => return,
                // Unknown topic id.
                100 => {
                    assert!(may_be_gone, "{topic:?} is gone");
                    return;
                }
                7 => may_be_gone = true,
                error => panic!("{topic:?}: error {error}"),
            },
            Err(_) => may_be_gone = true,
        }
        trial.breathe(2000).await;
    }
}

/// What a consumer finds that reads until it is told that it has everything.
async fn read_to_the_end(trial: &Trial, client: &Client, topic: Topic, partition: i32) -> Vec<u64> {
    let (mut found, mut next) = (Vec::new(), 0);
    loop {
        let fetched = client.fetch(topic, partition, next, WAIT).await;
        let Some(fetched) = fetched.ok().filter(|fetched| fetched.error_code == 0) else {
            trial.breathe(1000).await;
            continue;
        };
        let (records, behind) = read(fetched.records.as_ref(), next);
        found.extend(records.into_iter().map(|(_, (_, value))| value));
        if behind == next && next >= fetched.high_watermark {
            return found;
        }
        next = behind;
    }
}
