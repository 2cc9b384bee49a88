//! A minimal client on the simulated network. Each call is a single request without retries.

use std::time::Duration;

use bytes::Bytes;

use super::routing::{Router, Target};
use crate::simulation::Simulation;
use milena_net::connector::CallError;
use milena_quorum::node_request::Refused;
use milena_wire::message;
use milena_wire::model::deleted_topics::Undeletion;
use milena_wire::model::health::StatusRequest;
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp, Uuid};
use milena_wire::protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FetchRequest,
    FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest, RequestResponsePair, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, wire_uuid,
};
use milena_wire::record::{BatchBuilder, Scratch, batches, records, verify_crc};

/// How long a leader waits for its followers.
pub(super) const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A record of a trial: an optional key and a unique value.
pub(super) type Written = (Option<u64>, u64);

/// A topic's name and id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) id: Uuid,
}

/// A group member's own view of its id and epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) id: String,
    pub(super) epoch: i32,
}

/// Builds requests and routes them to the right broker.
pub(super) struct Client(Router);

impl Client {
    /// Creates a client of `broker-1` and the other brokers of its cluster.
    pub(super) fn new(simulation: &Simulation, name: &str, brokers: usize) -> Client {
        // A fourth broker may join later.
        let hosts = ["broker-1", "broker-2", "broker-3", "broker-4"].map(|host| (host, 9092));
        let count = if brokers == 1 { 1 } else { 4 };
        Client(Router::new(simulation, name, &hosts[..count]))
    }

    /// Creates a client of the cluster with these hosts, in the order of their broker ids.
    pub(super) fn of_cluster(simulation: &Simulation, name: &str, hosts: &[String]) -> Client {
        let hosts: Vec<_> = hosts.iter().map(|host| (host.as_str(), 9092)).collect();
        Client(Router::new(simulation, name, &hosts))
    }

    /// Creates a client that talks to one broker only.
    pub(super) fn of(simulation: &Simulation, name: &str, broker: &str, port: u16) -> Client {
        Client(Router::new(simulation, name, &[(broker, port)]))
    }

    /// Sends a request to any broker.
    pub(super) async fn send<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        self.0.send_any(request).await
    }

    /// Sends a request to the leader of a partition.
    pub(super) async fn send_to_leader<R>(
        &self,
        (topic, partition): (&'static str, i32),
        request: R,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let target = Target::Partition(topic, partition);
        self.0.send_to(&target, request).await
    }

    /// Looks up the coordinator of a group, and sends it a request.
    pub(super) async fn send_to_coordinator<R>(
        &self,
        group: &str,
        request: R,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let target = Target::Group(group.to_owned());
        self.invalidate_on_error(&target, -1);
        self.0.send_to(&target, request).await
    }

    /// Returns the epoch of the leader that receives the partition's next request.
    pub(super) async fn leader_epoch(
        &self,
        (topic, partition): (&'static str, i32),
    ) -> Result<i32, CallError> {
        self.0.epoch(&Target::Partition(topic, partition)).await
    }

    /// Invalidates the cached leader of a partition unless `error` is NONE.
    pub(super) fn invalidate_leader_on_error(
        &self,
        (topic, partition): (&'static str, i32),
        error: i16,
    ) {
        self.invalidate_on_error(&Target::Partition(topic, partition), error);
    }

    /// Treats metadata that still lists this topic as stale.
    pub(super) fn note_deleted(&self, topic: Topic) {
        self.0.note_deleted(topic.id);
    }

    /// Restores a deleted topic under the name of `topic`. An error is a refusal, or `None` if the
    /// outcome is unknown.
    pub(super) async fn undelete(&self, topic: Topic) -> Result<(), Option<Refused>> {
        self.0.note_restored(topic.id);
        let undeletion = Undeletion {
            validate_only: false,
            id: topic.id,
            name: topic.name.to_owned(),
            configs: Vec::new(),
        };
        self.0
            .send_status(&StatusRequest::UndeleteTopic(undeletion))
            .await
            .map(drop)
    }

    /// Purges a deleted topic, with the errors of [`Self::undelete`].
    pub(super) async fn purge(&self, topic: Topic) -> Result<(), Option<Refused>> {
        self.0
            .send_status(&StatusRequest::PurgeTopic(topic.id))
            .await
            .map(drop)
    }

    /// Requests a producer id for an idempotent producer.
    pub(super) async fn new_producer(&self) -> Result<ProducerId, CallError> {
        let request = message!(InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response = self.0.send_any(request).await?;
        match response.error_code {
            0 => Ok(ProducerId(response.producer_id)),
            error => Err(CallError::NotSent(format!("error {error}"))),
        }
    }

    /// Produces one batch with `acks=all`. `producer` holds the id and base sequence of an
    /// idempotent producer. Returns the error code and the base offset.
    pub(super) async fn produce(
        &self,
        topic: Topic,
        partition: i32,
        written: &[Written],
        now: Timestamp,
        producer: Option<(ProducerId, i32)>,
    ) -> Result<(i16, i64), CallError> {
        let mut builder = BatchBuilder::new();
        if let Some((id, sequence)) = producer {
            builder = builder.producer(id, ProducerEpoch(0), sequence);
        }
        for (key, value) in written {
            let key = key.map(u64::to_be_bytes);
            let key = key.as_ref().map(<[u8; 8]>::as_slice);
            builder.append(now, key, Some(&value.to_be_bytes()), &[]);
        }
        let batch = builder.build().expect("a small batch");
        self.produce_batch(topic, partition, batch).await
    }

    /// Like `produce`, for a batch that the caller has built.
    pub(super) async fn produce_batch(
        &self,
        topic: Topic,
        partition: i32,
        batch: Bytes,
    ) -> Result<(i16, i64), CallError> {
        let target = Target::Partition(topic.name, partition);
        let partition = message!(PartitionProduceData {
            index: partition,
            records: Some(batch),
        });
        let data = message!(TopicProduceData {
            name: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partition_data: vec![partition],
        });
        let request = message!(ProduceRequest {
            acks: -1,
            timeout_ms: PRODUCE_TIMEOUT.as_millis() as i32,
            topic_data: vec![data],
        });
        let response = self.0.send_to(&target, request).await?;
        let partition = &response.responses[0].partition_responses[0];
        self.invalidate_on_error(&target, partition.error_code);
        Ok((partition.error_code, partition.base_offset))
    }

    /// Fetches from offset `from`, waiting up to `wait` for records.
    pub(super) async fn fetch(
        &self,
        topic: Topic,
        partition: i32,
        from: i64,
        wait: Duration,
    ) -> Result<PartitionData, CallError> {
        self.fetch_isolated((topic, partition), from, wait, 0).await
    }

    /// Like `fetch`, with an isolation level. Level 1 reads only up to the last stable offset.
    pub(super) async fn fetch_isolated(
        &self,
        (topic, partition): (Topic, i32),
        from: i64,
        wait: Duration,
        isolation_level: i8,
    ) -> Result<PartitionData, CallError> {
        let target = Target::Partition(topic.name, partition);
        let epoch = self.0.epoch(&target).await?;
        let partition = message!(FetchPartition {
            partition: partition,
            current_leader_epoch: epoch,
            last_fetched_epoch: -1,
            fetch_offset: from,
            log_start_offset: -1,
            partition_max_bytes: 1 << 20,
        });
        let topic = message!(FetchTopic {
            topic: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partitions: vec![partition],
        });
        let request = message!(FetchRequest {
            replica_id: -1,
            max_wait_ms: i32::try_from(wait.as_millis()).expect("a short time"),
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: isolation_level,
            session_epoch: -1,
            topics: vec![topic],
        });
        let mut response = self.0.send_to(&target, request).await?;
        let mut topic = response.responses.pop();
        let partition = topic.as_mut().and_then(|topic| topic.partitions.pop());
        let error = partition
            .as_ref()
            .map_or(-1, |partition| partition.error_code);
        self.invalidate_on_error(&target, error);
        partition.ok_or_else(|| CallError::NotSent(format!("error {}", response.error_code)))
    }

    /// Fetches with retries until the result is records or OFFSET_OUT_OF_RANGE. Even in a healthy
    /// cluster, leadership may be moving to the preferred replica.
    pub(super) async fn fetch_with_retries(
        &self,
        topic: Topic,
        partition: i32,
        from: i64,
    ) -> PartitionData {
        for _ in 0..10 {
            match self.fetch(topic, partition, from, Duration::ZERO).await {
                Ok(fetched) if matches!(fetched.error_code, 0 | 1) => return fetched,
                _ => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
        panic!("{}-{partition} cannot be read", topic.name);
    }

    /// Sends FindCoordinator, which creates `__consumer_offsets` on first use. Returns the error
    /// code.
    pub(super) async fn find_coordinator(&self, group: &str) -> Result<i16, CallError> {
        let request = message!(FindCoordinatorRequest {
            coordinator_keys: vec![group.into()],
        });
        let response = self.0.send_any(request).await?;
        Ok(response.coordinators[0].error_code)
    }

    /// Sends StreamsGroupHeartbeat to the group's coordinator.
    pub(super) async fn streams_heartbeat(
        &self,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, CallError> {
        let target = Target::Group(request.group_id.to_string());
        let response = self.0.send_to(&target, request).await?;
        self.invalidate_on_error(&target, response.error_code);
        Ok(response)
    }

    /// Sends ConsumerGroupHeartbeat, optionally with the partitions that the member owns.
    pub(super) async fn heartbeat(
        &self,
        group: &str,
        member: &Membership,
        topic: Topic,
        owned: Option<&[i32]>,
    ) -> Result<ConsumerGroupHeartbeatResponse, CallError> {
        let joins = member.epoch == 0;
        let owned = owned.map(|partitions| {
            let owned = message!(TopicPartitions {
                topic_id: wire_uuid(topic.id),
                partitions: partitions.to_vec(),
            });
            if partitions.is_empty() {
                Vec::new()
            } else {
                vec![owned]
            }
        });
        let request = message!(ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: member.id.as_str().into(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: if joins { 60_000 } else { -1 },
            subscribed_topic_names: joins.then(|| vec![topic.name.into()]),
            topic_partitions: owned,
        });
        let target = Target::Group(group.to_owned());
        let response = self.0.send_to(&target, request).await?;
        self.invalidate_on_error(&target, response.error_code);
        Ok(response)
    }

    /// Sends ShareGroupHeartbeat to the group's coordinator.
    pub(super) async fn share_heartbeat(
        &self,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, CallError> {
        let target = Target::Group(request.group_id.to_string());
        let response = self.0.send_to(&target, request).await?;
        self.invalidate_on_error(&target, response.error_code);
        Ok(response)
    }

    /// Commits an offset and returns the error code.
    pub(super) async fn commit(
        &self,
        group: &str,
        member: &Membership,
        (topic, partition): (Topic, i32),
        offset: i64,
    ) -> Result<i16, CallError> {
        let partition = message!(OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            committed_leader_epoch: -1,
        });
        let topic = message!(OffsetCommitRequestTopic {
            name: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partitions: vec![partition],
        });
        let request = message!(OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: member.epoch,
            member_id: member.id.as_str().into(),
            topics: vec![topic],
        });
        let target = Target::Group(group.to_owned());
        let response = self.0.send_to(&target, request).await?;
        let error = response.topics[0].partitions[0].error_code;
        self.invalidate_on_error(&target, error);
        Ok(error)
    }

    /// Returns the committed offset of a partition, or -1 if there is none.
    pub(super) async fn committed(
        &self,
        group: &str,
        topic: Topic,
        partition: i32,
    ) -> Result<i64, CallError> {
        let topic = message!(OffsetFetchRequestTopics {
            name: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partition_indexes: vec![partition],
        });
        let target = Target::Group(group.to_owned());
        let group = message!(OffsetFetchRequestGroup {
            group_id: group.into(),
            member_epoch: -1,
            topics: Some(vec![topic]),
        });
        let request = message!(OffsetFetchRequest {
            groups: vec![group]
        });
        let response = self.0.send_to(&target, request).await?;
        let group = &response.groups[0];
        self.invalidate_on_error(&target, group.error_code);
        let partition = group.topics.first().map(|topic| &topic.partitions[0]);
        match partition {
            Some(partition) if group.error_code == 0 && partition.error_code == 0 => {
                Ok(partition.committed_offset)
            }
            _ => Err(CallError::NotSent(format!("error {}", group.error_code))),
        }
    }
}

impl Client {
    /// Invalidates the cached leader of `target` unless `error` is NONE.
    fn invalidate_on_error(&self, target: &Target, error: i16) {
        if error != 0 {
            self.0.invalidate(target);
        }
    }
}

/// Decodes the complete batches. Returns the records at or after `from`, and the next fetch offset.
pub(super) fn read(bytes: Option<&Bytes>, from: i64) -> (Vec<(i64, Written)>, i64) {
    let mut found = Vec::new();
    let mut scratch = Scratch::new();
    let mut next = from;
    for batch in batches(bytes.map_or(&[], |bytes| bytes)) {
        let Ok((header, batch)) = batch else {
            break;
        };
        assert!(
            verify_crc(batch),
            "CRC mismatch at offset {}",
            header.base_offset
        );
        let mut reader = records(&header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("a number"));
            let value = number(record.value.expect("a value"));
            found.push((offset, (record.key.map(number), value)));
        }
        next = header.last_offset().0 + 1;
    }
    found.retain(|(offset, _)| *offset >= from);
    (found, next)
}
