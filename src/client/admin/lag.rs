//! The lookups with which the commands and the console explain a group's lag. They use only Kafka's
//! requests, and omit the partitions for which a request fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::call::{Call, Intent};
use super::records::{listed, to_list};
use super::{Admin, IsolationLevel, OffsetSpec, TransactionFilter};
use crate::ClientError;
use crate::lag::{LogBounds, NextRecord, OpenTransaction};
use milena_net::connector::EncodedRequest;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::protocol::fetch::{FetchResponse, FetchedPartition};
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::{FetchRequest, wire_uuid};
use milena_wire::protocol::{api_key, encode_body};
use milena_wire::record::{AbortedTransactions, batches};

/// How long a lookup of offsets waits for a partition without a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The versions of Fetch that identify topics by id.
const FETCH_VERSIONS: (i16, i16) = (13, 18);
/// The size limit of a fetch, which its first batch may exceed.
const FETCH_BYTES: i32 = 16 << 10;
/// How long a fetch waits for records from tiered storage.
const FETCH_WAIT_MS: i32 = 500;
/// The maximum number of fetches for one partition.
const FETCHES_MAX: usize = 8;

impl Admin {
    /// Returns the bounds of the partitions whose leader responds.
    ///
    /// # Errors
    /// Fails if the client is closed.
    #[doc(hidden)]
    pub fn log_bounds(
        &self,
        partitions: BTreeSet<TopicPartition>,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, LogBounds>, ClientError>> {
        self.call(async move |call: Call| {
            let all = IsolationLevel::ReadUncommitted;
            let committed = IsolationLevel::ReadCommitted;
            // The offsets only grow, so this order keeps them sorted.
            let starts = offsets(&call, partitions.iter(), OffsetSpec::Earliest, all).await;
            let stable = offsets(&call, starts.keys(), OffsetSpec::Latest, committed).await;
            let ends = offsets(&call, stable.keys(), OffsetSpec::Latest, all).await;
            let bounds = ends.into_iter().filter_map(|(partition, end)| {
                let bounds = LogBounds {
                    start: *starts.get(&partition)?,
                    stable_end: *stable.get(&partition)?,
                    end,
                };
                Some((partition, bounds))
            });
            Ok(bounds.collect_tree())
        })
    }

    /// Finds the first record at or after an offset in each partition, by fetching its batch. This
    /// needs Read permission on the topic.
    ///
    /// # Errors
    /// Fails if the client is closed.
    #[doc(hidden)]
    pub fn next_records(
        &self,
        from: BTreeMap<TopicPartition, (Offset, LogBounds)>,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, NextRecord>, ClientError>> {
        self.call(async move |call: Call| {
            let search = |call: Call, partition: TopicPartition| {
                let (offset, bounds) = from[&partition];
                async move { next_record(&call, &partition, offset, bounds).await }
            };
            let found = call.each(from.keys().cloned().collect(), search).await;
            let found = found
                .into_iter()
                .filter_map(|(partition, next)| Some((partition, next.ok()?)));
            Ok(found.collect_tree())
        })
    }

    /// Returns the oldest open transaction of each partition that has one. This needs Read
    /// permission on the topic, and Describe permission on the transactional id to name it.
    ///
    /// # Errors
    /// Fails if the client is closed.
    #[doc(hidden)]
    pub async fn open_transactions(
        &self,
        partitions: BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, OpenTransaction>, ClientError> {
        let mut open = BTreeMap::new();
        for (partition, producers) in self.describe_producers(partitions, None).await? {
            let producers = producers.into_iter().flatten();
            let starts =
                producers.filter_map(|it| Some((it.transaction_start_offset?, it.producer_id)));
            if let Some((start, producer_id)) = starts.min() {
                let transaction = OpenTransaction {
                    partition: partition.clone(),
                    start,
                    producer_id,
                    transactional_id: None,
                };
                open.insert(partition, transaction);
            }
        }
        if open.is_empty() {
            return Ok(open);
        }
        let filter = TransactionFilter {
            producer_ids: open.values().map(|it| it.producer_id).collect(),
            ..TransactionFilter::default()
        };
        let by_broker = self.list_transactions(filter).await.unwrap_or_default();
        let ids: BTreeMap<i64, String> = by_broker
            .into_values()
            .flatten()
            .flatten()
            .map(|listing| (listing.producer_id, listing.transactional_id))
            .collect_tree();
        for transaction in open.values_mut() {
            transaction.transactional_id = ids.get(&transaction.producer_id).cloned();
        }
        Ok(open)
    }
}

async fn offsets(
    call: &Call,
    partitions: impl Iterator<Item = &TopicPartition>,
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> BTreeMap<TopicPartition, Offset> {
    let timeout = call.cluster().settings().request_timeout;
    let call = call.clone().within(timeout.min(LEADER_TIMEOUT));
    let requested = partitions.map(|partition| (partition.clone(), spec));
    let build = move |requested, timeout_ms| to_list(requested, isolation, timeout_ms);
    call.send_to_leaders(requested.collect_tree(), Intent::ReadOnly, build, listed)
        .await
        .into_iter()
        .filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset?)))
        .collect_tree()
}

async fn next_record(
    call: &Call,
    partition: &TopicPartition,
    offset: Offset,
    bounds: LogBounds,
) -> Result<NextRecord, ClientError> {
    let mut next = NextRecord {
        offset,
        timestamp: None,
    };
    for _ in 0..FETCHES_MAX {
        if next.timestamp.is_some() || next.offset >= bounds.end {
            break;
        }
        // Only a `read_committed` fetch lists the aborted transactions.
        let is_stable = next.offset < bounds.stable_end;
        let fetched = fetch(call, partition, next.offset, is_stable).await?;
        let aborted = fetched.aborted_transactions.iter();
        let aborted = aborted.map(|it| (it.producer_id, it.first_offset));
        let headers = batches(&fetched.records).map_while(|batch| Some(batch.ok()?.0));
        let aborted = AbortedTransactions::new(aborted.collect());
        next = NextRecord::find(headers, next.offset, aborted);
    }
    Ok(next)
}

/// Fetches from one partition, because only the first partition of a request may exceed the size
/// limit (KIP-74).
async fn fetch(
    call: &Call,
    partition: &TopicPartition,
    offset: Offset,
    committed_only: bool,
) -> Result<FetchedPartition, ClientError> {
    let cluster = call.cluster();
    let (leader, epoch) = cluster
        .leader(&partition.topic, partition.partition, call.deadline())
        .await?;
    let missing =
        || ClientError::Unreachable(format!("broker {leader} did not return {partition}"));
    let topic_id = cluster.view().topics.get(&*partition.topic).map(|it| it.id);
    let requested = message!(FetchPartition {
        partition: partition.partition,
        current_leader_epoch: epoch.0,
        fetch_offset: offset.0,
        partition_max_bytes: FETCH_BYTES,
    });
    let topic = message!(FetchTopic {
        topic_id: wire_uuid(topic_id.ok_or_else(missing)?),
        partitions: vec![requested],
    });
    let request = message!(FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        isolation_level: i8::from(committed_only),
        topics: vec![topic],
    });
    let request = EncodedRequest {
        api_key: api_key::FETCH,
        versions: FETCH_VERSIONS,
        bytes: 0,
        body: Box::new(move |version| Ok(vec![encode_body(&request, version)?])),
    };
    let connector = cluster.connector(leader)?;
    let response = connector.send_encoded(request, call.timeout()).await?;
    let response = FetchResponse::decode(response.body, response.version)
        .map_err(|error| ClientError::Invalid(error.to_string()))?;
    let fetched = response.partitions.into_iter().next().ok_or_else(missing)?;
    ClientError::check_response(fetched.error_code.code(), None)?;
    Ok(fetched)
}
