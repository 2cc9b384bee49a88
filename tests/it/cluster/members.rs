//! The consumer group workload of the cluster test: members read their partitions and commit
//! offsets.
//!
//! A partition's new owner must find the last acknowledged commit, or a later one of unknown
//! outcome. No member may be evicted because its coordinator failed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use milena::message;
use milena::protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena::protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, Uuid,
};

use super::client::{Client, TOPIC, Target};
use super::load::{Load, REQUEST_PAUSE, fetch};
use crate::binary::wait_until;
use crate::history::{Key, Process};
use crate::kill::PARTITIONS;

const GROUP: &str = "readers";
const COORDINATOR: Target = Target::Group(GROUP);

/// For each partition, the last acknowledged commit and the later commits of unknown outcome.
#[derive(Default)]
pub(super) struct Commits {
    known: Mutex<BTreeMap<Key, (i64, Vec<i64>)>>,
    count: AtomicU64,
}

impl Commits {
    /// Returns the number of acknowledged commits.
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Returns the last acknowledged offset and the later ones that may have been committed.
    fn expected(&self, key: Key) -> (i64, Vec<i64>) {
        let known = self.known.lock().expect("lock is not poisoned");
        known.get(&key).cloned().unwrap_or((-1, Vec::new()))
    }

    fn record(&self, key: Key, offset: i64, is_acknowledged: bool) {
        let mut known = self.known.lock().expect("lock is not poisoned");
        let (last, unknown) = known.entry(key).or_insert((-1, Vec::new()));
        if is_acknowledged {
            (*last, *unknown) = (offset, Vec::new());
            self.count.fetch_add(1, Ordering::SeqCst);
        } else {
            unknown.push(offset);
        }
    }
}

/// A group member, with its position and its history process for each assigned partition.
struct Member<'a> {
    load: &'a Load,
    client: Client,
    topic_id: Uuid,
    id: String,
    epoch: i32,
    held: BTreeMap<Key, (i64, Process)>,
}

/// Consumes and commits the assigned partitions until the load stops.
pub(super) fn consume_in_group(load: &Load, number: u32) {
    let mut client = Client::new(load.addresses);
    let topic_id = wait_until("the topic", || client.topic_id().ok());
    let mut member = Member {
        load,
        client,
        topic_id,
        id: format!("member-{number}"),
        epoch: 0,
        held: BTreeMap::new(),
    };
    while load.is_running() {
        if member.heartbeat().is_err() {
            member.client.invalidate(COORDINATOR);
        }
        for key in member.held.keys().copied().collect::<Vec<_>>() {
            member.fetch_and_commit(key);
        }
        thread::sleep(REQUEST_PAUSE * 10);
    }
}

impl Member<'_> {
    fn heartbeat(&mut self) -> io::Result<()> {
        let joins = self.epoch == 0;
        let held = self
            .held
            .keys()
            .map(|key| i32::try_from(*key).expect("fits in i32"));
        let held = message!(TopicPartitions {
            topic_id: self.topic_id,
            partitions: held.collect(),
        });
        let request = message!(ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 60_000 } else { -1 },
            subscribed_topic_names: joins.then(|| vec![TOPIC.into()]),
            topic_partitions: Some(if held.partitions.is_empty() {
                Vec::new()
            } else {
                vec![held]
            }),
        });
        let coordinator = self.client.leader(COORDINATOR)?;
        let response: ConsumerGroupHeartbeatResponse =
            self.client.send_to(coordinator.node, 1, &request)?;
        match response.error_code {
            0 => {}
            error => {
                // The coordinator is moving or loading, which must not evict the member.
                assert!([14, 15, 16].contains(&error), "error {error}");
                return Err(io::Error::other("another coordinator"));
            }
        }
        self.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else {
            return Ok(());
        };
        let assigned: Vec<Key> = assignment
            .topic_partitions
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .map(|key| key.try_into().expect("one"))
            .collect();
        self.held.retain(|key, _| assigned.contains(key));
        for key in assigned {
            if !self.held.contains_key(&key) {
                let committed = self.committed(key)?;
                let place = (committed.max(0), self.load.new_process());
                self.held.insert(key, place);
            }
        }
        Ok(())
    }

    /// Fetches the group's committed offset for a partition and checks it.
    fn committed(&mut self, key: Key) -> io::Result<i64> {
        let (last, unknown) = self.load.commits.expected(key);
        let topic = message!(OffsetFetchRequestTopics {
            name: TOPIC.into(),
            partition_indexes: vec![i32::try_from(key).expect("fits in i32")],
        });
        let group = message!(OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            member_id: (self.epoch >= 0).then(|| self.id.as_str().into()),
            member_epoch: self.epoch,
            topics: Some(vec![topic]),
        });
        let request = message!(OffsetFetchRequest {
            groups: vec![group],
        });
        let coordinator = self.client.leader(COORDINATOR)?;
        let response: OffsetFetchResponse = self.client.send_to(coordinator.node, 9, &request)?;
        let group = &response.groups[0];
        let partition = group.topics.first().map(|topic| &topic.partitions[0]);
        match partition {
            Some(found) if group.error_code == 0 && found.error_code == 0 => {
                let found = found.committed_offset;
                assert!(
                    found == last || unknown.contains(&found),
                    "partition {key} is committed at {found}, not at {last} or one of {unknown:?}"
                );
                Ok(found)
            }
            _ => Err(io::Error::other("OffsetFetch failed")),
        }
    }

    fn fetch_and_commit(&mut self, key: Key) {
        let (next, process) = self.held[&key];
        let target = Target::Partition(key);
        let leader = self.client.leader(target);
        let fetched = leader.and_then(|leader| fetch(&mut self.client, leader, key, next));
        let Ok((_, records)) = fetched else {
            return self.client.invalidate(target);
        };
        let Some((last, _)) = records.last() else {
            // Refresh as after `metadata.max.age.ms`: an isolated leader returns nothing new.
            return self.client.invalidate(target);
        };
        let next_offset = last + 1;
        match self.commit(key, next_offset) {
            Ok(Some(0)) => {
                self.load.commits.record(key, next_offset, true);
                self.load.record_reads(process, key, &records);
                self.held.insert(key, (next_offset, process));
            }
            // The coordinator may have changed while the commit was being written.
            Ok(Some(7 | 14..=16 | 56)) | Err(_) => {
                self.load.commits.record(key, next_offset, false);
                self.client.invalidate(COORDINATOR);
            }
            Ok(Some(error)) => {
                // UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH or STALE_MEMBER_EPOCH.
                assert!([25, 110, 113].contains(&error), "error {error}");
            }
            Ok(None) => {}
        }
    }

    /// Commits an offset. Returns the error code, or `None` if no request was sent.
    fn commit(&mut self, key: Key, offset: i64) -> io::Result<Option<i16>> {
        let partition = message!(OffsetCommitRequestPartition {
            partition_index: i32::try_from(key).expect("fits in i32"),
            committed_offset: offset,
            committed_leader_epoch: -1,
        });
        let topic = message!(OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
        });
        let request = message!(OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.as_str().into(),
            topics: vec![topic],
        });
        let Ok(coordinator) = self.client.leader(COORDINATOR) else {
            return Ok(None);
        };
        let response: OffsetCommitResponse = self.client.send_to(coordinator.node, 9, &request)?;
        Ok(Some(response.topics[0].partitions[0].error_code))
    }
}

/// Checks the committed offsets at the end of the test.
pub(super) fn verify(load: &Load) {
    let mut member = Member {
        load,
        client: Client::new(load.addresses),
        topic_id: Uuid::default(),
        id: String::new(),
        epoch: -1,
        held: BTreeMap::new(),
    };
    for key in 0..PARTITIONS {
        wait_until("the committed offset", || {
            let found = member.committed(key);
            if found.is_err() {
                member.client.invalidate(COORDINATOR);
            }
            found.ok()
        });
    }
}
