//! A client on the simulated network: each call is one request, and may end in any way.

use std::time::Duration;

use bytes::Bytes;

use super::brokers::{Brokers, Led};
use crate::simulation::Simulation;
use milena_net::connector::CallError;
use milena_wire::message;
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
    ProduceRequest, RequestResponsePair, wire_uuid,
};
use milena_wire::record::{BatchBuilder, Scratch, batches, records, verify_crc};

/// A record as the trial writes it: its key, if it has one, and a number.
pub(super) type Written = (Option<u64>, u64);

/// A topic, by both of its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) id: Uuid,
}

/// A member of a group, as it knows itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) id: String,
    pub(super) epoch: i32,
}

/// See the module.
pub(super) struct Client(Brokers);

impl Client {
    /// A client of `broker-1`, and of those that are in a cluster with it.
    pub(super) fn new(simulation: &Simulation, name: &str, brokers: usize) -> Client {
        // A fourth one may join.
        let hosts = ["broker-1", "broker-2", "broker-3", "broker-4"].map(|host| (host, 9092));
        let count = if brokers == 1 { 1 } else { 4 };
        Client(Brokers::new(simulation, name, &hosts[..count]))
    }

    /// A client of this broker alone.
    pub(super) fn of(simulation: &Simulation, name: &str, broker: &str, port: u16) -> Client {
        Client(Brokers::new(simulation, name, &[(broker, port)]))
    }

    /// Any other request, of any broker.
    pub(super) async fn send<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        self.0.ask_any(request).await
    }

    /// A request of whoever leads a partition.
    pub(super) async fn send_to_leader<R>(
        &self,
        (topic, partition): (&'static str, i32),
        request: R,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let led = Led::Partition(topic, partition);
        self.0.ask(&led, request).await
    }

    /// After an error it looks for who leads a partition now.
    pub(super) fn heed_leader(&self, (topic, partition): (&'static str, i32), error: i16) {
        self.heed(&Led::Partition(topic, partition), error);
    }

    /// A new idempotent producer.
    pub(super) async fn new_producer(&self) -> Result<ProducerId, CallError> {
        let ask = message!(InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let told = self.0.ask_any(ask).await?;
        match told.error_code {
            0 => Ok(ProducerId(told.producer_id)),
            error => Err(CallError::NotSent(format!("error {error}"))),
        }
    }

    /// One batch with acks=all, of a producer and a sequence if it is an idempotent one's: the error
    /// code, and the offset of the first record.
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
        let led = Led::Partition(topic.name, partition);
        let partition = message!(PartitionProduceData {
            index: partition,
            records: Some(builder.build().expect("a small batch")),
        });
        let data = message!(TopicProduceData {
            name: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partition_data: vec![partition],
        });
        let ask = message!(ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![data],
        });
        let told = self.0.ask(&led, ask).await?;
        let partition = &told.responses[0].partition_responses[0];
        self.heed(&led, partition.error_code);
        Ok((partition.error_code, partition.base_offset))
    }

    /// What there is from an offset on; waits so long when there is nothing.
    pub(super) async fn fetch(
        &self,
        topic: Topic,
        partition: i32,
        from: i64,
        wait: Duration,
    ) -> Result<PartitionData, CallError> {
        self.fetch_isolated((topic, partition), from, wait, 0).await
    }

    /// The same; at level 1 only up to the first transaction that is open.
    pub(super) async fn fetch_isolated(
        &self,
        (topic, partition): (Topic, i32),
        from: i64,
        wait: Duration,
        isolation_level: i8,
    ) -> Result<PartitionData, CallError> {
        let led = Led::Partition(topic.name, partition);
        let epoch = self.0.epoch(&led).await?;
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
        let ask = message!(FetchRequest {
            replica_id: -1,
            max_wait_ms: i32::try_from(wait.as_millis()).expect("a short time"),
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: isolation_level,
            session_epoch: -1,
            topics: vec![topic],
        });
        let mut told = self.0.ask(&led, ask).await?;
        let mut topic = told.responses.pop();
        let partition = topic.as_mut().and_then(|topic| topic.partitions.pop());
        let error = partition
            .as_ref()
            .map_or(-1, |partition| partition.error_code);
        self.heed(&led, error);
        partition.ok_or_else(|| CallError::NotSent(format!("error {}", told.error_code)))
    }

    /// Records, or OFFSET_OUT_OF_RANGE. Also when all is well a first replica may just take over.
    pub(super) async fn fetch_in_the_end(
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

    /// Has the coordinator of a group looked for, which makes the topic of offsets the first time; the
    /// error code.
    pub(super) async fn find_coordinator(&self, group: &str) -> Result<i16, CallError> {
        let ask = message!(FindCoordinatorRequest {
            coordinator_keys: vec![group.into()],
        });
        let told = self.0.ask_any(ask).await?;
        Ok(told.coordinators[0].error_code)
    }

    /// A sign of life of a member, and what it holds now, if it says so.
    pub(super) async fn heartbeat(
        &self,
        group: &str,
        member: &Membership,
        topic: Topic,
        held: Option<&[i32]>,
    ) -> Result<ConsumerGroupHeartbeatResponse, CallError> {
        let joins = member.epoch == 0;
        let held = held.map(|partitions| {
            let held = message!(TopicPartitions {
                topic_id: wire_uuid(topic.id),
                partitions: partitions.to_vec(),
            });
            if partitions.is_empty() {
                Vec::new()
            } else {
                vec![held]
            }
        });
        let ask = message!(ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: member.id.as_str().into(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: if joins { 60_000 } else { -1 },
            subscribed_topic_names: joins.then(|| vec![topic.name.into()]),
            topic_partitions: held,
        });
        let led = Led::Group(group.to_owned());
        let told = self.0.ask(&led, ask).await?;
        self.heed(&led, told.error_code);
        Ok(told)
    }

    /// Commits an offset; the error code.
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
        let ask = message!(OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: member.epoch,
            member_id: member.id.as_str().into(),
            topics: vec![topic],
        });
        let led = Led::Group(group.to_owned());
        let told = self.0.ask(&led, ask).await?;
        let error = told.topics[0].partitions[0].error_code;
        self.heed(&led, error);
        Ok(error)
    }

    /// The committed offset of a partition; -1 for none.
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
        let led = Led::Group(group.to_owned());
        let group = message!(OffsetFetchRequestGroup {
            group_id: group.into(),
            member_epoch: -1,
            topics: Some(vec![topic]),
        });
        let ask = message!(OffsetFetchRequest {
            groups: vec![group]
        });
        let told = self.0.ask(&led, ask).await?;
        let group = &told.groups[0];
        self.heed(&led, group.error_code);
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
    /// After an error it looks for who leads now.
    fn heed(&self, led: &Led, error: i16) {
        if error != 0 {
            self.0.look_again(led);
        }
    }
}

/// The records of whole batches from an offset on, and the offset behind the last batch.
pub(super) fn read(bytes: Option<&Bytes>, from: i64) -> (Vec<(i64, Written)>, i64) {
    let (mut found, mut scratch, mut next) = (Vec::new(), Scratch::new(), from);
    for batch in batches(bytes.map_or(&[], |bytes| bytes)) {
        let Ok((header, batch)) = batch else {
            break;
        };
        assert!(verify_crc(batch), "damaged at {}", header.base_offset);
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
