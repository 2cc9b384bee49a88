//! Reads partitions without a consumer's state: one Fetch for each call, with `read_committed`.
//!
//! It runs on the caller's thread, so dropping a call cancels it. Invariant: a wait for records has a
//! connection of its own, and receives no records from a Milena broker of the same cluster.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{Cluster, Node, Purpose, Topics, send_with_versions};
use crate::{Client, ClientError};
use milena_net::connector::OVERSIZED_RESPONSE;
use milena_net::connector::{CallError, Connector};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, ProducerId, TopicPartition};
use milena_wire::protocol::fetch::WITHOUT_RECORDS;
use milena_wire::protocol::messages::FetchRequest;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::record::{ConsumerRecords, batches};

/// The last version that names topics.
const VERSIONS: (i16, i16) = (12, 12);
/// How long a leader may take beyond the wait that it was asked for.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_CONNECTIONS_MAX: usize = 16;

pub struct PartitionReader {
    cluster: Cluster,
    decompressed_bytes_max: usize,
    /// The connections of finished waits.
    idle: RefCell<Vec<(Node, Connector)>>,
    throttled_until: Cell<Instant>,
}

/// An offset of a partition, and the broker that leads it.
pub struct Position<'a> {
    partition: &'a TopicPartition,
    offset: Offset,
    leader: (BrokerId, LeaderEpoch),
}

/// What follows a position.
pub struct Read {
    pub records: ConsumerRecords,
    /// The last stable offset.
    pub end: Offset,
}

impl Client {
    /// Creates a reader on the current thread, which must have a `LocalSet`. The limits apply to one
    /// response, and to the records of one batch.
    #[doc(hidden)]
    pub fn partition_reader(
        &self,
        response_bytes_max: usize,
        decompressed_bytes_max: usize,
    ) -> Result<PartitionReader, ClientError> {
        let mut settings = self.settings.common()?;
        settings.response_bytes_max = response_bytes_max;
        Ok(PartitionReader {
            cluster: Cluster::new(self.context.clone(), settings),
            decompressed_bytes_max,
            idle: RefCell::default(),
            throttled_until: Cell::new(Instant::now()),
        })
    }
}

impl PartitionReader {
    /// Returns for how long a broker will still ignore requests because of a quota.
    pub fn throttle_time(&self) -> Duration {
        self.throttled_until
            .get()
            .saturating_duration_since(Instant::now())
    }

    /// Requests a topic as a producer does, which creates it if the brokers allow that. A failure that
    /// a producer would retry is not reported.
    pub async fn auto_create(&self, topic: &str, deadline: Instant) -> Result<(), ClientError> {
        let names = vec![topic.to_owned()];
        let topics = Topics::Named {
            names,
            create: true,
        };
        self.cluster.update_metadata(topics, deadline).await?;
        let described = self.cluster.update_view(|view| view.topics.remove(topic));
        let code = described.map_or(ErrorCode::None, |described| described.error);
        match ClientError::check_response(code.code(), None) {
            Err(error) if error.is_retriable() => Ok(()),
            result => result,
        }
    }

    /// Finds the leader of a partition.
    pub async fn locate<'a>(
        &self,
        partition: &'a TopicPartition,
        offset: Offset,
        deadline: Instant,
    ) -> Result<Position<'a>, ClientError> {
        let leader = self
            .cluster
            .leader(&partition.topic, partition.partition, deadline)
            .await?;
        Ok(Position {
            partition,
            offset,
            leader,
        })
    }

    /// Returns the batches at a position without waiting. The first may exceed `bytes_max`. If it
    /// exceeds the limit for a response, the error is RECORD_LIST_TOO_LARGE.
    pub async fn read(&self, at: &Position<'_>, bytes_max: i32) -> Result<Read, ClientError> {
        debug_assert!(bytes_max > 0);
        let connector = self.cluster.connector_for(at.leader.0, Purpose::Fetch);
        let connector = connector.map_err(|error| self.fail(at, error.into()))?;
        let is_oversized = |result: &Result<_, _>| matches!(result, Err(ClientError::Unreachable(why)) if why.contains(OVERSIZED_RESPONSE));
        let mut found = self.fetch(&connector, at, bytes_max, Duration::ZERO).await;
        // The response may have been that of another read on the shared connection.
        if is_oversized(&found) {
            let node = self.cluster.view().brokers.get(&at.leader.0).cloned();
            if let Some(node) = node {
                let own = self.cluster.new_connector(&node.host, node.port);
                found = self.fetch(&own, at, bytes_max, Duration::ZERO).await;
                if is_oversized(&found) {
                    ClientError::check_response(ErrorCode::RecordListTooLarge.code(), None)?;
                }
            }
        }
        let found = found?;
        let bytes = found.records.unwrap_or_default();
        let last = batches(&bytes).map_while(Result::ok).last();
        let next = last.map_or(at.offset, |(header, _)| header.next_offset().max(at.offset));
        let aborted = found.aborted_transactions.into_iter().flatten();
        let aborted = aborted.map(|txn| (ProducerId(txn.producer_id), Offset(txn.first_offset)));
        let records = ConsumerRecords::new(
            at.partition,
            bytes,
            at.offset..next,
            self.decompressed_bytes_max,
        );
        Ok(Read {
            records: records.without_aborted(aborted.collect()),
            end: Offset(found.last_stable_offset),
        })
    }

    /// Returns when the position has a batch, or after `time`.
    pub async fn wait(&self, at: &Position<'_>, time: Duration) -> Result<(), ClientError> {
        let node = self.cluster.view().brokers.get(&at.leader.0).cloned();
        let Some(node) = node else {
            return Ok(());
        };
        let idle = self
            .idle
            .borrow_mut()
            .extract_if(.., |(known, _)| *known == node)
            .next();
        let connector = idle.map_or_else(
            || self.cluster.new_connector(&node.host, node.port),
            |(_, connector)| connector,
        );
        self.fetch(&connector, at, WITHOUT_RECORDS, time).await?;
        let mut idle = self.idle.borrow_mut();
        if idle.len() >= IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.push((node, connector));
        Ok(())
    }

    async fn fetch(
        &self,
        connector: &Connector,
        at: &Position<'_>,
        bytes_max: i32,
        wait: Duration,
    ) -> Result<PartitionData, ClientError> {
        let partition = message!(FetchPartition {
            partition: at.partition.partition,
            current_leader_epoch: at.leader.1.0,
            fetch_offset: at.offset.0,
            partition_max_bytes: bytes_max.max(1),
        });
        let topic = message!(FetchTopic {
            topic: (&*at.partition.topic).into(),
            partitions: vec![partition],
        });
        let request = message!(FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: bytes_max,
            isolation_level: 1,
            topics: vec![topic],
        });
        let response =
            send_with_versions(connector, VERSIONS, wait + RESPONSE_TIMEOUT, |_| request);
        let response = response.await.map_err(|error| match error {
            CallError::OutcomeUnknown(why) => self.fail(at, ClientError::Unreachable(why)),
            error => self.fail(at, error.into()),
        })?;
        let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        self.throttled_until
            .update(|until| until.max(Instant::now() + throttle));
        ClientError::check_response(response.error_code, None)?;
        let found = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next();
        let omitted =
            || ClientError::Unreachable("the Fetch response omits the partition".to_owned());
        let found = found.ok_or_else(omitted)?;
        ClientError::check_response(found.error_code, None)
            .map_err(|error| self.fail(at, error))?;
        Ok(found)
    }

    /// Makes the next call look up the leader again.
    fn fail(&self, at: &Position<'_>, error: ClientError) -> ClientError {
        let TopicPartition { topic, partition } = at.partition;
        self.cluster
            .update_view(|view| view.forget_leader(topic, *partition));
        error
    }
}
