//! A topic that is repeatedly created, written to, read to its end and deleted under the same name.
//! Some of the deleted topics are restored, under that name or beside a new topic, and some are purged.
//!
//! Invariant: a restored partition has every acknowledged record at its offset, or has no leader.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::client::{Client, Membership, Topic, read};
use super::delete_records::delete_before;
use super::faults::Fault;
use super::tiering::TOPIC_SETTINGS;
use super::trial::Trial;
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::model::{ErrorCode, Timestamp};
use milena_wire::protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};
use milena_wire::protocol::messages::delete_topics_request::DeleteTopicState;
use milena_wire::protocol::messages::elect_leaders_request::TopicPartitions;
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, ElectLeadersRequest, MetadataRequest, model_uuid,
    wire_uuid,
};

/// How long a fetch waits for records before the consumer assumes that it has reached the end.
const WAIT: Duration = Duration::from_millis(500);
/// An upper bound on how long a network fault can hold back a request.
const HELD_MS_MAX: i64 = 10 * 60_000;
/// An upper bound on the offsets of these topics.
const OFFSET_MAX: i64 = 1_000;
/// How long a restored topic may be unreadable before it is given up, where faults can cause that.
const OFFLINE_TIME: Duration = Duration::from_secs(20);
/// How long an operator waits for the first leader of a restored partition without records.
const ELECTION_DELAY: Duration = Duration::from_secs(5);
/// How long a follower may take to learn the high watermark, across a round of faults.
const FOLLOWER_LAG_MAX: Duration = Duration::from_secs(120);

/// What the client knows about one partition.
#[derive(Default)]
struct Contents {
    /// The acknowledged values, by offset.
    written: BTreeMap<i64, u64>,
    tried: BTreeSet<u64>,
    /// The offset before which DeleteRecords has certainly removed all records.
    removed: i64,
    /// The offset before which it may have.
    maybe_removed: i64,
    /// The offset that the group has committed.
    committed: Option<i64>,
}

/// One topic id, with all that was done to it.
struct Life {
    topic: Topic,
    partitions: Vec<Contents>,
    /// Whether a request that deletes or restores it may still be in the network.
    has_stray_request: bool,
}

struct Churn<'a> {
    trial: &'a Trial,
    client: Client,
    name: &'static str,
    partitions: i32,
    last_unknown: Cell<Timestamp>,
    /// The highest offset of a DeleteRecords request that may still be in the network. It names the
    /// topic, and so can hit a successor.
    stray_removal: Cell<i64>,
    /// The values that were not acknowledged. Their requests can name the topic too, and so be delayed
    /// until a successor has that name, or reach a broker that still serves a predecessor.
    stray_values: RefCell<BTreeSet<u64>>,
}

/// Creates, uses and deletes topics with the first of these names until the trial ends. Topics are
/// restored under both.
pub(super) async fn churn_topic(trial: &Trial, (name, other_name): (&'static str, &'static str)) {
    let churn = Churn {
        trial,
        client: trial.client(name),
        name,
        partitions: 1 + trial.simulation.below(3) as i32,
        last_unknown: Cell::new(Timestamp(0)),
        stray_removal: Cell::new(0),
        stray_values: RefCell::default(),
    };
    while trial.is_running() {
        trial.sleep_random(4000).await;
        let mut life = churn.begin().await;
        if trial.simulation.below(3) == 0 {
            trial.sleep_random(10_000).await;
            churn.verify(&life).await;
        }
        churn.delete(&mut life).await;
        let mut was_restored = false;
        while trial.is_running() && trial.simulation.below(3) > 0 {
            was_restored = true;
            if !churn.restore_once(&mut life, other_name).await {
                break;
            }
        }
        if was_restored || trial.simulation.below(2) == 0 {
            churn.erase(&mut life).await;
        }
    }
}

impl Churn<'_> {
    async fn begin(&self) -> Life {
        let topic = create(
            self.trial,
            &self.client,
            self.name,
            self.partitions,
            &self.last_unknown,
        )
        .await;
        let mut life = Life {
            topic,
            partitions: (0..self.partitions).map(|_| Contents::default()).collect(),
            has_stray_request: false,
        };
        self.write(&mut life).await;
        life
    }

    /// Produces records, and sometimes commits an offset and deletes the oldest ones.
    async fn write(&self, life: &mut Life) {
        let Churn { trial, client, .. } = self;
        for value in trial.new_values(trial.simulation.below(10)) {
            let index = (value % self.partitions as u64) as i32;
            let contents = &mut life.partitions[index as usize];
            // While a renamed topic exists, writes name their topic. A broker that is behind would take
            // them for its predecessor, as in Kafka before topic ids, so reads by id rule that out.
            let probe = client.fetch(life.topic, index, 0, Duration::ZERO).await;
            if !probe.is_ok_and(|fetched| fetched.error_code <= 1) {
                trial.sleep_random(500).await;
                continue;
            }
            contents.tried.insert(value);
            let produced = client
                .produce(life.topic, index, &[(None, value)], trial.now(), None)
                .await;
            let Ok((0, offset)) = produced else {
                self.stray_values.borrow_mut().insert(value);
                trial.sleep_random(500).await;
                continue;
            };
            assert_eq!(
                contents.written.insert(offset, value),
                None,
                "{:?}",
                life.topic
            );
            if contents.committed.is_none()
                && client.find_coordinator(self.name).await == Ok(0)
                && client.committed(self.name, life.topic, index).await.is_ok()
            {
                // A second commit could be overtaken by the first.
                let no_member = Membership {
                    id: String::new(),
                    epoch: -1,
                };
                let committed = client
                    .commit(self.name, &no_member, (life.topic, index), value as i64)
                    .await;
                contents.committed = Some(if committed == Ok(0) { value as i64 } else { -1 });
            }
            if trial.simulation.below(8) == 0 {
                contents.maybe_removed = contents.maybe_removed.max(offset);
                match delete_before(client, (life.topic.name, index), offset).await {
                    Ok((0, _)) => contents.removed = contents.removed.max(offset),
                    Ok(_) | Err(CallError::NotSent(_)) => {}
                    Err(_) => self.stray_removal.set(self.stray_removal.get().max(offset)),
                }
            }
        }
    }

    /// Restores a deleted topic, checks it, writes to it and deletes it again. Returns whether all
    /// that has worked.
    async fn restore_once(&self, life: &mut Life, other_name: &'static str) -> bool {
        let trial = self.trial;
        trial
            .sleep_random(1 + 5000 * trial.simulation.below(2))
            .await;
        let mut successor = None;
        // A stray restoration could take the name.
        if !life.has_stray_request && trial.simulation.below(2) == 0 {
            successor = Some(self.begin().await);
        }
        life.topic.name = if successor.is_some() {
            other_name
        } else {
            self.name
        };
        let is_restored = self.undelete(life).await;
        let mut has_worked = is_restored;
        if has_worked && (life.has_stray_request || trial.plan.may_lose_copies()) {
            has_worked = tokio::time::timeout(OFFLINE_TIME, self.verify_restored(life))
                .await
                .is_ok();
        } else if has_worked {
            self.verify_restored(life).await;
        }
        if has_worked {
            self.write(life).await;
        }
        if is_restored {
            self.delete(life).await;
        }
        if let Some(mut successor) = successor {
            self.verify(&successor).await;
            self.delete(&mut successor).await;
        }
        has_worked && !life.has_stray_request
    }

    /// Returns whether the topic was restored.
    async fn undelete(&self, life: &mut Life) -> bool {
        loop {
            while self.trial.cluster.is_converging.get() {
                self.trial.sleep_random(2000).await;
            }
            match self.client.undelete(life.topic).await {
                Ok(()) => return true,
                Err(None) => life.has_stray_request = true,
                Err(Some(refused)) => match refused.code {
                    ErrorCode::UnknownTopicId if refused.reason.contains("is not deleted") => {
                        assert!(life.has_stray_request, "{refused:?}");
                        return true;
                    }
                    // Wrong clocks have expired it.
                    ErrorCode::UnknownTopicId
                        if self.trial.plan.faults.contains(&Fault::WrongClock) =>
                    {
                        return false;
                    }
                    // A delayed request has created a topic.
                    ErrorCode::TopicAlreadyExists => return false,
                    // The metadata disk is full.
                    ErrorCode::KafkaStorageError => {}
                    _ => panic!("{:?}: {refused:?}", life.topic),
                },
            }
            self.trial.sleep_random(2000).await;
        }
    }

    async fn verify_restored(&self, life: &Life) {
        tokio::select! {
            biased;
            () = self.verify(life) => {}
            () = self.elect_unwritten(life) => {}
        }
    }

    /// Holds unclean elections for the partitions that were never written, while the cluster should
    /// converge. Such a log has no directory, so a broker that has missed the deletion has no copy.
    async fn elect_unwritten(&self, life: &Life) {
        let unwritten = (0..)
            .zip(&life.partitions)
            .filter(|(_, contents)| contents.tried.is_empty());
        let partitions = Vec::from_iter(unwritten.map(|(index, _)| index));
        let is_converging = &self.trial.cluster.is_converging;
        loop {
            let was_converging = is_converging.get();
            tokio::time::sleep(ELECTION_DELAY).await;
            if was_converging && is_converging.get() && !partitions.is_empty() {
                let topic = message!(TopicPartitions {
                    topic: life.topic.name.into(),
                    partitions: partitions.clone(),
                });
                let request = message!(ElectLeadersRequest {
                    election_type: 1i8,
                    topic_partitions: Some(vec![topic]),
                    timeout_ms: 10_000,
                });
                let _ = self.client.send(request).await;
            }
        }
    }

    async fn verify(&self, life: &Life) {
        let topic = life.topic;
        for (contents, index) in life.partitions.iter().zip(0..) {
            let last_written = contents.written.keys().next_back().copied();
            let found =
                read_to_the_end(self.trial, &self.client, (topic, index), last_written).await;
            let at = format!("{:?}: partition {index} of {topic:?}", self.trial.now());
            for (offset, value) in contents
                .written
                .range(contents.maybe_removed.max(self.stray_removal.get())..)
            {
                assert_eq!(found.get(offset), Some(value), "{at} lost offset {offset}");
            }
            let foreign = found.values().find(|value| {
                !contents.tried.contains(value) && !self.stray_values.borrow().contains(value)
            });
            assert_eq!(foreign, None, "{at} has a value that was not written to it");
            assert_eq!(
                found.range(..contents.removed).next(),
                None,
                "{at} has a deleted record"
            );
            if let Some(expected @ 0..) = contents.committed {
                let committed = loop {
                    match self.client.committed(self.name, topic, index).await {
                        Ok(offset) => break offset,
                        Err(_) => self.trial.sleep_random(1000).await,
                    }
                };
                assert_eq!(committed, expected, "{at} lost its committed offset");
            }
        }
    }

    async fn delete(&self, life: &mut Life) {
        life.has_stray_request |=
            delete(self.trial, &self.client, life.topic, life.has_stray_request).await;
        self.client.note_deleted(life.topic);
    }

    /// Purges the topic, so that no stray request can restore it.
    async fn erase(&self, life: &mut Life) {
        loop {
            match self.client.purge(life.topic).await {
                Ok(()) => return,
                Err(None) => self.trial.sleep_random(2000).await,
                Err(Some(refused)) if refused.reason.contains("is not deleted") => {
                    self.delete(life).await
                }
                Err(Some(refused)) => return assert_eq!(refused.code, ErrorCode::UnknownTopicId),
            }
        }
    }
}

/// Creates the topic, with retries. `last_unknown` is the time of the latest CreateTopics request
/// whose outcome is unknown.
async fn create(
    trial: &Trial,
    client: &Client,
    name: &'static str,
    partitions: i32,
    last_unknown: &Cell<Timestamp>,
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
                        trial.now().0 - last_unknown.get().0 < HELD_MS_MAX,
                        "{name} exists"
                    );
                    if let Some(topic) = find(client, name).await {
                        return topic;
                    }
                }
                7 => last_unknown.set(trial.now()),
                // Too few brokers are available, or the metadata disk is full.
                38 | 56 => {}
                error => panic!("{name}: error {error}"),
            },
            Err(_) => last_unknown.set(trial.now()),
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

/// Returns whether a request had an unknown outcome.
async fn delete(trial: &Trial, client: &Client, topic: Topic, may_be_gone: bool) -> bool {
    let mut is_uncertain = false;
    loop {
        let request = message!(DeleteTopicsRequest {
            topics: vec![message!(DeleteTopicState {
                topic_id: wire_uuid(topic.id),
            })],
            timeout_ms: 10_000,
        });
        match client.send(request).await {
            Ok(response) => match response.responses[0].error_code {
                0 => return is_uncertain,
                // UNKNOWN_TOPIC_ID.
                100 => {
                    assert!(may_be_gone || is_uncertain, "{topic:?} is gone");
                    return is_uncertain;
                }
                7 => is_uncertain = true,
                error => panic!("{topic:?}: error {error}"),
            },
            Err(_) => is_uncertain = true,
        }
        trial.sleep_random(2000).await;
    }
}

/// Reads a partition up to its high watermark and returns the values by offset.
async fn read_to_the_end(
    trial: &Trial,
    client: &Client,
    (topic, partition): (Topic, i32),
    last_written: Option<i64>,
) -> BTreeMap<i64, u64> {
    // At a swapped address, a follower responds in place of the leader, with its own high watermark.
    let may_reach_follower = trial.plan.faults.contains(&Fault::SwapAddresses);
    let deadline = tokio::time::Instant::now() + FOLLOWER_LAG_MAX;
    let mut found = BTreeMap::new();
    let mut next = 0;
    loop {
        let fetched = match client.fetch(topic, partition, next, WAIT).await {
            Ok(fetched) if fetched.error_code == 0 => fetched,
            // OFFSET_OUT_OF_RANGE, which does not say where the short log starts.
            Ok(fetched) if fetched.error_code == 1 => {
                next = (next + 1) % OFFSET_MAX;
                continue;
            }
            _ => {
                trial.sleep_random(1000).await;
                continue;
            }
        };
        let (records, next_offset) = read(fetched.records.as_ref(), next);
        found.extend(
            records
                .into_iter()
                .map(|(offset, (_, value))| (offset, value)),
        );
        let is_behind = may_reach_follower
            && last_written >= Some(next)
            && tokio::time::Instant::now() < deadline;
        if next_offset == next && next >= fetched.high_watermark && !is_behind {
            return found;
        }
        next = next_offset;
    }
}
