//! Requests read plans from the partitions of a fetch, and collects their results. A partition that a
//! consumer has read to the end is not asked again until its published bounds change.

use std::sync::Arc;

use crate::cold_read_limits::LoadedBytes;
use crate::data::leader_hints::new_leader;
use crate::data::partition_queries::{Target, count_traffic, find_permitted, send, target};
use crate::data_path::find_topic;
use crate::errors;
use crate::fetch_session::{FetchContext, FetchParams, PartitionKey};
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::cold_read::ColdRead;
use milena_actors::partition::delayed_fetch::{DelayedFetch, FetchWaker};
use milena_actors::partition::lookup::find;
use milena_actors::partition::messages::{
    FetchingReplica, PartitionKey as ReplicaKey, Read, ReadReply,
};
use milena_actors::partition::published_bounds::Position;
use milena_actors::partition::session_watch::{SessionWatch, WatchedBy};
use milena_actors::partition::throttles::Throttles;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::gather::Slot;
use milena_metadata::Image;
use milena_storage::ReadPlan;
use milena_telemetry::topic_metrics::{TopicCount, TopicCounters};
use milena_tier::reader::TieredRead;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::CurrentLeader;
use milena_wire::protocol::fetch::{AbortedTransaction, EpochEndOffset};

/// The parameters of one fetch that apply to all of its partitions.
pub(super) struct FetchReader<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) context: &'a RequestContext,
    /// The fetching replica; `None` for a consumer.
    pub(super) replica: Option<FetchingReplica>,
    pub(super) committed_only: bool,
    /// Whether a follower may serve the fetch.
    pub(super) any_replica: bool,
    /// The consumer's rack, if rack-aware replica selection is enabled.
    pub(super) rack: Option<&'a str>,
    /// The size limit of the whole response.
    pub(super) bytes_max: usize,
}

/// The result of reading one partition.
#[derive(Debug)]
pub(super) struct PartitionRead {
    pub(super) error: ErrorCode,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    pub(super) log_start_offset: Offset,
    pub(super) diverging: Option<EpochEndOffset>,
    /// The preferred read replica.
    pub(super) nearest: Option<BrokerId>,
    pub(super) current_leader: Option<CurrentLeader>,
    pub(super) aborted: Option<Vec<AbortedTransaction>>,
    pub(super) plan: Option<ReadPlan>,
    /// The read from the remote tier, if the fetch offset is below the local start offset.
    pub(super) tiered: Option<Box<TieredRead>>,
    /// The read that has to be loaded before there is a plan.
    pub(super) cold: Option<Box<ColdRead>>,
    /// The reservation for the records of a cold read.
    pub(super) loaded: Option<LoadedBytes>,
    /// Whether the reader is a follower outside the partition's ISR.
    pub(super) is_catching_up: bool,
    /// The bytes available up to the partition limit, regardless of the response limit.
    pub(super) available: usize,
    /// Whether later appends cannot increase `available`.
    pub(super) is_complete: bool,
    /// The part of the response limit that is left for this partition.
    pub(super) bytes_max: usize,
    /// The disk threads for cold reads.
    pub(super) threads: Option<DiskThreads>,
    /// The topic's metrics.
    pub(super) counters: Option<Arc<TopicCounters>>,
    /// The replication throttles and the bytes charged, if the leader throttle limits the reader.
    pub(super) throttled: Option<(Arc<Throttles>, usize)>,
    /// Whether the partition notifies the session of changes.
    pub(super) is_watched: bool,
    /// Whether a new leader has not established its high watermark yet.
    pub(super) has_stale_high_watermark: bool,
    /// Whether the partition is in the metadata image and the client may read it.
    pub(super) is_known: bool,
}

impl PartitionRead {
    pub(super) fn failed(error: ErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            log_start_offset: Offset::NONE,
            diverging: None,
            nearest: None,
            current_leader: None,
            // Empty and not null, as Kafka returns for partitions that it did not read.
            aborted: Some(Vec::new()),
            plan: None,
            tiered: None,
            available: 0,
            is_complete: false,
            bytes_max: usize::MAX,
            threads: None,
            counters: None,
            throttled: None,
            cold: None,
            loaded: None,
            is_catching_up: false,
            is_watched: false,
            has_stale_high_watermark: false,
            is_known: true,
        }
    }

    /// Whether the client must truncate its log or switch to another replica.
    pub(super) fn redirects(&self) -> bool {
        self.diverging.is_some() || self.nearest.is_some()
    }

    /// Whether a consumer would mistake the result for the end of the log, although committed
    /// records may follow.
    fn only_looks_like_the_end(&self) -> bool {
        self.has_stale_high_watermark && self.available == 0 && !self.redirects()
    }

    /// Adds the returned bytes to a topic metric.
    pub(super) fn count(&self, given: TopicCount) {
        let bytes = self.bytes();
        if let (Some(counters), 1..) = (&self.counters, bytes) {
            counters.add(given, bytes as u64);
        }
    }

    /// The upper bound of the record bytes in the response.
    pub(super) fn bytes(&self) -> usize {
        self.plan
            .as_ref()
            .map_or(0, |plan| plan.length().min(self.bytes_max))
    }
}

impl FetchReader<'_> {
    /// Replaces empty results with OFFSET_NOT_AVAILABLE while a new leader's high watermark is
    /// stale, as KIP-207 does for ListOffsets. Otherwise the consumer would see the high watermark
    /// decrease.
    pub(super) fn mask_stale_high_watermark(&self, found: &mut [PartitionRead]) {
        // Clients that predate fetching from followers do not handle this error.
        if !self.any_replica {
            return;
        }
        for found in found.iter_mut().filter(|it| it.only_looks_like_the_end()) {
            *found = PartitionRead::failed(ErrorCode::OffsetNotAvailable);
        }
    }

    /// Corrects the charges of the leader throttle to the bytes in the response.
    pub(super) fn correct_throttles(&self, found: &[PartitionRead]) {
        for found in found {
            if let Some((throttles, charged)) = &found.throttled {
                let now = self.gateway.data.clock.now();
                throttles.leader.correct(*charged, found.bytes(), now);
            }
        }
    }

    /// Resolves and authorizes the partitions. A fetch keeps the result while it waits, so if
    /// a topic is deleted meanwhile, the error comes from its partitions.
    pub(super) fn targets(&self, context: &FetchContext) -> Vec<Target> {
        self.targets_from(context, 0)
    }

    /// Like [`Self::targets`], for the partitions from index `first` on.
    pub(super) fn targets_from(&self, context: &FetchContext, first: usize) -> Vec<Target> {
        let image = self.gateway.image.load();
        let may = match self.replica {
            Some(_) => authorize(self.context, Operation::ClusterAction, Resource::Cluster),
            None => true,
        };
        let partitions = context.partitions.get(first..).unwrap_or_default();
        let mut targets = Vec::with_capacity(partitions.len());
        for run in partitions.chunk_by(|a, b| a.0.topic == b.0.topic) {
            let key = &run[0].0.topic;
            let topic = match self.replica {
                Some(_) if may => find_topic(&image, key),
                Some(_) => Err(ErrorCode::TopicAuthorizationFailed),
                None => find_permitted(&image, self.context, Operation::Read, key),
            };
            targets.extend(run.iter().map(|(key, _)| target(topic, key.partition)));
        }
        targets
    }

    /// Reads all partitions concurrently. The results are in session order.
    pub(super) async fn read(
        &self,
        context: &FetchContext,
        targets: &[Target],
        waiter: Option<&DelayedFetch>,
    ) -> Vec<PartitionRead> {
        let watch = context.watch.as_ref();
        // The router decides which partitions an expired lease suspends.
        let may_skip = self.replica.is_none() && !self.gateway.data.router.lease().is_expired();
        let mut found = Vec::with_capacity(targets.len());
        let mut reads = Vec::new();
        for (target, (_, params)) in targets.iter().zip(&context.partitions) {
            let result = match *target {
                Err(error) => Some(PartitionRead {
                    // The error completes a follower's fetch. The follower retries when metadata
                    // has caught up.
                    is_known: self.replica.is_some(),
                    ..PartitionRead::failed(error)
                }),
                Ok(key) if may_skip => self.read_idle(&key, params, waiter, watch),
                Ok(_) => None,
            };
            if let (None, Ok(key)) = (&result, *target) {
                reads.push((key, params));
            }
            found.push(result);
        }
        let mut replies = self.ask_partitions(reads, waiter, watch).await.into_iter();
        let image = self.gateway.data.router.newest(&self.gateway.image);
        found
            .into_iter()
            .zip(&context.partitions)
            .map(|(result, (key, _))| {
                result.unwrap_or_else(|| self.found(&image, key, replies.next().flatten()))
            })
            .collect()
    }

    /// Sends each partition a read, and keeps the bounds of those that were at their end.
    async fn ask_partitions(
        &self,
        reads: Vec<(ReplicaKey, &FetchParams)>,
        waiter: Option<&DelayedFetch>,
        watch: Option<&SessionWatch>,
    ) -> Vec<Option<ReadReply>> {
        if reads.is_empty() {
            return Vec::new();
        }
        count_traffic(self.gateway, self.context, &reads);
        let queries = reads.iter().map(|read| (read.0, read));
        let gathered = send(self.gateway, reads.len(), queries, |(key, params), slot| {
            let waker = waiter.map(DelayedFetch::waker);
            let watch = watch.map(SessionWatch::partition);
            Read {
                nearer: self.nearer(key),
                ..self.read_message(params, waker, watch, slot)
            }
        });
        let mut replies = gathered.all().await;
        for ((key, _), reply) in reads.iter().zip(&mut replies) {
            if let Some(Ok(read)) = reply
                && let Some(published) = read.published.take()
            {
                self.gateway
                    .data
                    .bounds
                    .borrow_mut()
                    .insert(*key, published);
            }
        }
        replies
    }

    /// Answers for a consumer at the end of a log, without a message to the partition.
    fn read_idle(
        &self,
        key: &ReplicaKey,
        params: &FetchParams,
        waiter: Option<&DelayedFetch>,
        watch: Option<&SessionWatch>,
    ) -> Option<PartitionRead> {
        if !self.nearer(key).is_empty() {
            return None;
        }
        let known = self.gateway.data.bounds.borrow();
        let position = self.position(params);
        let bounds = known.get(key)?.wait_if_idle(&position, waiter, watch)?;
        Some(PartitionRead {
            high_watermark: bounds.high_watermark,
            last_stable_offset: bounds.last_stable_offset,
            log_start_offset: bounds.log_start_offset,
            aborted: self.committed_only.then(Vec::new),
            is_watched: watch.is_some(),
            ..PartitionRead::failed(ErrorCode::None)
        })
    }

    fn position(&self, params: &FetchParams) -> Position {
        let named = |epoch: LeaderEpoch| (epoch != LeaderEpoch::NONE).then_some(epoch);
        Position {
            offset: params.fetch_offset,
            bytes_max: self.bytes_max_of(params),
            committed_only: self.committed_only,
            any_replica: self.any_replica,
            current_epoch: named(params.current_leader_epoch),
            last_fetched_epoch: named(params.last_fetched_epoch),
        }
    }

    /// The byte limit for one partition.
    pub(super) fn bytes_max_of(&self, params: &FetchParams) -> usize {
        let bytes_max = usize::try_from(params.max_bytes).unwrap_or(0);
        bytes_max.min(self.bytes_max)
    }

    /// Returns the replicas in the consumer's rack, if the leader is not in it
    /// (`RackAwareReplicaSelector`).
    fn nearer(&self, key: &ReplicaKey) -> Vec<BrokerId> {
        let Some(rack) = self.rack else {
            return Vec::new();
        };
        let image = self.gateway.image.load();
        let partition = find(&image, key).map(|(_, partition)| partition);
        let is_near = |id: &BrokerId| {
            let broker = image.brokers.get(id).filter(|broker| !broker.fenced);
            let listener = &self.context.connection.listener;
            broker.is_some_and(|broker| {
                broker.rack.as_deref() == Some(rack) && broker.endpoint(listener).is_some()
            })
        };
        match partition.filter(|partition| !is_near(&partition.leader)) {
            Some(partition) => partition.replicas.iter().copied().filter(is_near).collect(),
            None => Vec::new(),
        }
    }

    fn read_message(
        &self,
        params: &FetchParams,
        waker: Option<FetchWaker>,
        watch: Option<WatchedBy>,
        slot: Slot<ReadReply>,
    ) -> Read {
        let position = self.position(params);
        Read {
            offset: position.offset,
            bytes_max: position.bytes_max,
            whole_first_batch: true,
            committed_only: position.committed_only,
            any_replica: position.any_replica,
            nearer: Vec::new(),
            replica: self.replica,
            replica_log_start: params.log_start_offset,
            watch,
            current_epoch: position.current_epoch,
            last_fetched_epoch: position.last_fetched_epoch,
            waker,
            slot,
        }
    }

    fn found(&self, image: &Image, key: &PartitionKey, reply: Option<ReadReply>) -> PartitionRead {
        let read = match reply {
            Some(Ok(read)) => read,
            Some(Err(failure)) => return refused(image, key, errors::read_code(&failure)),
            None => {
                let error = errors::absent_partition_code(image, &key.topic, key.partition);
                return PartitionRead::failed(error);
            }
        };
        let diverging = read
            .diverging
            .map(|(epoch, end_offset)| EpochEndOffset { epoch, end_offset });
        let aborted = self.committed_only.then_some(read.aborted);
        PartitionRead {
            error: ErrorCode::None,
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
            diverging,
            nearest: read.nearest,
            current_leader: None,
            aborted,
            available: read.plan.available(),
            is_complete: read.plan.is_complete(),
            plan: Some(read.plan).filter(|plan| !plan.is_empty()),
            tiered: read.tiered,
            bytes_max: usize::MAX,
            threads: Some(read.threads),
            counters: Some(read.counters),
            throttled: read.throttled,
            cold: read.cold,
            loaded: None,
            is_catching_up: read.is_catching_up,
            is_watched: read.is_watched,
            has_stale_high_watermark: read.has_stale_high_watermark,
            is_known: true,
        }
    }
}

/// Returns an error result, with a leader hint if the error calls for one.
fn refused(image: &Image, key: &PartitionKey, error: ErrorCode) -> PartitionRead {
    PartitionRead {
        current_leader: new_leader(image, &key.topic, key.partition, error),
        aborted: None,
        ..PartitionRead::failed(error)
    }
}
