//! The requests of a share group's member and of its administrator, for scenarios.
//!
//! Except for acknowledgements, each is repeated until it succeeds.

use std::collections::BTreeMap;
use std::time::Duration;

use super::client::{Client, Topic, read};
use milena_wire::message;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_wire::protocol::messages::create_partitions_request::CreatePartitionsTopic;
use milena_wire::protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_wire::protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterShareGroupOffsetsRequest, CreatePartitionsRequest,
    DeleteGroupsRequest, DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, model_uuid,
    share_acknowledge_request as acknowledge, share_fetch_request as fetch, wire_uuid,
};

pub(super) const GROUP: &str = "workers";
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;

/// Repeats an attempt for up to three minutes, until it has a result.
pub(super) async fn retry<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..360 {
        if let Some(result) = attempt().await {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("cannot {what}");
}

/// A share consumer with a session for one partition at a time.
pub(super) struct Member {
    client: Client,
    id: String,
    topic: Topic,
    session_epoch: i32,
}

impl Member {
    /// Joins the group, and waits until it has all `partitions`.
    pub(super) async fn join(client: Client, id: String, topic: Topic, partitions: i32) -> Member {
        let member = Member {
            client,
            id,
            topic,
            session_epoch: 0,
        };
        retry("get all partitions", async || {
            (member.heartbeat(0).await? == usize::try_from(partitions).unwrap()).then_some(())
        })
        .await;
        member
    }

    /// Leaves the group without closing the session, so that the locks remain.
    pub(super) async fn leave(&self) {
        retry("leave", async || {
            self.heartbeat(0).await?;
            self.heartbeat(-1).await
        })
        .await;
    }

    /// Returns the number of assigned partitions.
    async fn heartbeat(&self, member_epoch: i32) -> Option<usize> {
        let request = message!(ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.as_str().into(),
            member_epoch: member_epoch,
            subscribed_topic_names: Some(vec![self.topic.name.into()]),
        });
        let response = self.client.share_heartbeat(request).await.ok()?;
        let topics = response
            .assignment
            .iter()
            .flat_map(|it| &it.topic_partitions);
        let topics = topics.filter(|it| model_uuid(it.topic_id) == self.topic.id);
        (response.error_code == 0).then(|| topics.map(|it| it.partitions.len()).sum())
    }

    /// Opens a session, and returns the values of the records that it acquires, by offset.
    pub(super) async fn acquire(&mut self, partition: i32) -> BTreeMap<i64, u64> {
        let target = (self.topic.name, partition);
        let request = message!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            // Longer than a leader may wait for the share coordinator after a restart.
            max_wait_ms: 3_000,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 500,
            batch_size: 500,
            topics: vec![message!(fetch::FetchTopic {
                topic_id: wire_uuid(self.topic.id),
                partitions: vec![message!(fetch::FetchPartition {
                    partition_index: partition
                })],
            })],
        });
        let data = retry("fetch", async || {
            self.heartbeat(0).await;
            self.client.invalidate_leader_on_error(target, -1);
            let response = self
                .client
                .send_to_leader(target, request.clone())
                .await
                .ok()?;
            let data = response
                .responses
                .into_iter()
                .flat_map(|it| it.partitions)
                .next()?;
            (data.error_code == 0).then_some(data)
        })
        .await;
        self.session_epoch = 1;
        let is_acquired = |offset: &i64| {
            data.acquired_records
                .iter()
                .any(|it| (it.first_offset..=it.last_offset).contains(offset))
        };
        let (records, _) = read(Some(&data.records), 0);
        let records = records
            .into_iter()
            .map(|(offset, (_, value))| (offset, value));
        records.filter(|(offset, _)| is_acquired(offset)).collect()
    }

    /// Accepts records of the latest [`Member::acquire`], and returns whether that was confirmed.
    pub(super) async fn accept(
        &mut self,
        partition: i32,
        offsets: impl Iterator<Item = i64>,
    ) -> bool {
        self.acknowledge(partition, offsets, ACCEPT).await
    }

    /// Like [`Member::accept`], with any type of acknowledgement.
    pub(super) async fn acknowledge(
        &mut self,
        partition: i32,
        offsets: impl Iterator<Item = i64>,
        kind: i8,
    ) -> bool {
        let batches = offsets.map(|offset| {
            message!(acknowledge::AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind],
            })
        });
        let request = message!(ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.session_epoch,
            topics: vec![message!(acknowledge::AcknowledgeTopic {
                topic_id: wire_uuid(self.topic.id),
                partitions: vec![message!(acknowledge::AcknowledgePartition {
                    partition_index: partition,
                    acknowledgement_batches: batches.collect(),
                })],
            })],
        });
        self.session_epoch += 1;
        let response = self
            .client
            .send_to_leader((self.topic.name, partition), request)
            .await;
        log::debug!(
            "{} acknowledged records of partition {partition}: {response:?}",
            self.id
        );
        response.is_ok_and(|it| it.error_code == 0 && it.responses[0].partitions[0].error_code == 0)
    }
}

pub(super) async fn delete_group(client: &Client) {
    let request = message!(DeleteGroupsRequest {
        groups_names: vec![GROUP.into()]
    });
    retry("delete the group", async || {
        let response = client
            .send_to_coordinator(GROUP, request.clone())
            .await
            .ok()?;
        // GROUP_ID_NOT_FOUND follows an attempt whose outcome was unknown.
        matches!(response.results[0].error_code, 0 | 69).then_some(())
    })
    .await;
}

/// Sets the start offset of each partition, and creates the group if it does not exist.
pub(super) async fn reset_offsets(client: &Client, topic: Topic, offsets: &[i64]) {
    let partitions = (0..).zip(offsets).map(|(index, offset)| {
        message!(AlterShareGroupOffsetsRequestPartition {
            partition_index: index,
            start_offset: *offset
        })
    });
    let request = message!(AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![message!(AlterShareGroupOffsetsRequestTopic {
            topic_name: topic.name.into(),
            partitions: partitions.collect(),
        })],
    });
    retry("reset the offsets", async || {
        let response = client
            .send_to_coordinator(GROUP, request.clone())
            .await
            .ok()?;
        let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
        (response.error_code == 0 && partitions.all(|it| it.error_code == 0)).then_some(())
    })
    .await;
}

/// Returns the lag of the partitions for which it is known.
pub(super) async fn lag(client: &Client) -> BTreeMap<i32, i64> {
    let request = message!(DescribeShareGroupOffsetsRequest {
        groups: vec![message!(DescribeShareGroupOffsetsRequestGroup {
            group_id: GROUP.into(),
            topics: None
        })],
    });
    retry("describe the offsets", async || {
        let response = client
            .send_to_coordinator(GROUP, request.clone())
            .await
            .ok()?;
        let group = response.groups.first().filter(|it| it.error_code == 0)?;
        let partitions = group.topics.iter().flat_map(|it| &it.partitions);
        let known = partitions.filter(|it| it.error_code == 0 && it.lag >= 0);
        Some(known.map(|it| (it.partition_index, it.lag)).collect())
    })
    .await
}

pub(super) async fn add_partitions(client: &Client, topic: Topic, count: i32) {
    let request = message!(CreatePartitionsRequest {
        topics: vec![message!(CreatePartitionsTopic {
            name: topic.name.into(),
            count: count,
            assignments: None
        })],
        timeout_ms: 10_000,
    });
    retry("add partitions", async || {
        let response = client.send(request.clone()).await.ok()?;
        // INVALID_PARTITIONS follows an attempt whose outcome was unknown.
        matches!(response.results[0].error_code, 0 | 37).then_some(())
    })
    .await;
}

pub(super) async fn reassign(client: &Client, topic: Topic, partition: i32, replicas: Vec<i32>) {
    let request = message!(AlterPartitionReassignmentsRequest {
        timeout_ms: 10_000,
        allow_replication_factor_change: true,
        topics: vec![message!(ReassignableTopic {
            name: topic.name.into(),
            partitions: vec![message!(ReassignablePartition {
                partition_index: partition,
                replicas: Some(replicas)
            })],
        })],
    });
    retry("reassign the partition", async || {
        let response = client.send(request.clone()).await.ok()?;
        (response.error_code == 0 && response.responses[0].partitions[0].error_code == 0)
            .then_some(())
    })
    .await;
}
