//! Asking the partitions of a fetch for plans, and what each has found.

use std::sync::Arc;

use super::data_path::find_topic;
use super::errors;
use super::fetch_session::{FetchContext, PartitionAsk, PartitionKey};
use super::gateway::Gateway;
use super::leaders::new_leader;
use super::partition_queries::{Target, find_permitted, send};
use super::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::delayed_fetch::{DelayedFetch, FetchWaker};
use milena_actors::partition::messages::{FetchingReplica, Read, ReadReply};
use milena_actors::partition::opening::find;
use milena_actors::partition::replica_watch::{ReplicaWatch, WatchedBy};
use milena_actors::partition::throttles::Throttles;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::gather::Slot;
use milena_metadata::Image;
use milena_storage::ReadPlan;
use milena_telemetry::topic_metrics::{TopicCount, TopicCounters};
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicId};
use milena_wire::protocol::CurrentLeader;
use milena_wire::protocol::fetch::{AbortedTransaction, EpochEndOffset};

/// What one fetch asks of every partition.
pub(super) struct Reading<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) context: &'a RequestContext,
    /// The replica that fetches, when it is one.
    pub(super) replica: Option<FetchingReplica>,
    pub(super) committed_only: bool,
    /// Whether followers may answer.
    pub(super) any_replica: bool,
    /// The rack in which the consumer would rather read.
    pub(super) rack: Option<&'a str>,
    /// The limit of the whole answer.
    pub(super) bytes_max: usize,
}

/// What was found in one partition.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) error: ErrorCode,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    pub(super) log_start_offset: Offset,
    pub(super) diverging: Option<EpochEndOffset>,
    /// The replica to read from instead.
    pub(super) nearest: Option<BrokerId>,
    pub(super) current_leader: Option<CurrentLeader>,
    pub(super) aborted: Option<Vec<AbortedTransaction>>,
    pub(super) plan: Option<ReadPlan>,
    /// How many bytes there are up to the limit of the partition, whatever the answer has room for.
    pub(super) available: usize,
    /// Whether no append will ever add to them.
    pub(super) is_complete: bool,
    /// How many bytes of the plan the limit of the whole answer leaves.
    pub(super) bytes_max: usize,
    /// Where to read what may be cold.
    pub(super) threads: Option<DiskThreads>,
    /// Where to count what is given.
    pub(super) counters: Option<Arc<TopicCounters>>,
    /// Whose leaders' throttle has counted the whole plan.
    pub(super) throttles: Option<Arc<Throttles>>,
    /// Whether the partition tells the follower's session of more.
    pub(super) is_watched: bool,
    /// Whether nobody knows yet where the committed records end.
    pub(super) is_settling: bool,
    /// Whether the metadata has the partition and its reader may read it.
    pub(super) is_known: bool,
}

impl Found {
    pub(super) fn failed(error: ErrorCode) -> Found {
        Found {
            error,
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            log_start_offset: Offset::NONE,
            diverging: None,
            nearest: None,
            current_leader: None,
            // Empty, not null: what Kafka tells of partitions it did not even ask.
            aborted: Some(Vec::new()),
            plan: None,
            available: 0,
            is_complete: false,
            bytes_max: usize::MAX,
            threads: None,
            counters: None,
            throttles: None,
            is_watched: false,
            is_settling: false,
            is_known: true,
        }
    }

    /// Whether the reader must go on elsewhere.
    pub(super) fn redirects(&self) -> bool {
        self.diverging.is_some() || self.nearest.is_some()
    }

    /// Whether a consumer would take it for the end, though there may be committed records behind it.
    fn only_looks_like_the_end(&self) -> bool {
        self.is_settling && self.available == 0 && !self.redirects()
    }

    /// Counts its records as given.
    pub(super) fn count(&self, given: TopicCount) {
        let bytes = self.bytes();
        if let (Some(counters), 1..) = (&self.counters, bytes) {
            counters.add(given, bytes as u64);
        }
    }

    /// How many bytes of records, at the most.
    pub(super) fn bytes(&self) -> usize {
        self.plan
            .as_ref()
            .map_or(0, |plan| plan.length().min(self.bytes_max))
    }
}

impl Reading<'_> {
    /// A consumer that has to wait until a new leader knows what is committed is told so (KIP-207 has it for
    /// ListOffsets): from an empty answer it would learn a high watermark that went back.
    pub(super) fn be_honest(&self, found: &mut [Found]) {
        // Who does not know that followers may answer does not know the error, either.
        if !self.any_replica {
            return;
        }
        for found in found.iter_mut().filter(|it| it.only_looks_like_the_end()) {
            *found = Found::failed(ErrorCode::OffsetNotAvailable);
        }
    }

    /// The partitions to ask. They are looked up once, so that a fetch that waits while its topic is
    /// deleted is told so by its partitions.
    pub(super) fn targets(&self, context: &FetchContext) -> Vec<Target> {
        let image = self.gateway.image.load();
        let may = match self.replica {
            Some(_) => authorize(self.context, Operation::ClusterAction, Resource::Cluster),
            None => true,
        };
        let target = |(key, _): &(PartitionKey, PartitionAsk)| match may {
            true => self.target(&image, key),
            false => Err(ErrorCode::TopicAuthorizationFailed),
        };
        context.partitions.iter().map(target).collect()
    }

    /// Asks every partition at once; what they offer is in the order of the session.
    pub(super) async fn read(
        &self,
        context: &FetchContext,
        targets: &[Target],
        waiter: Option<&DelayedFetch>,
    ) -> Vec<Found> {
        let asks = context.partitions.iter().map(|(_, ask)| ask);
        let asked = targets
            .iter()
            .zip(asks)
            .filter_map(|(target, ask)| target.ok().map(|key| (key, (key, ask))));
        let count = targets.iter().flatten().count();
        let gathered = send(self.gateway, count, asked, |(key, ask), slot| {
            let waker = waiter.map(DelayedFetch::waker);
            let watch = context.watch.as_ref().map(ReplicaWatch::partition);
            Read {
                nearer: self.nearer(&key),
                ..self.question(ask, waker, watch, slot)
            }
        });
        let mut replies = gathered.all().await.into_iter();
        let image = self.gateway.data.router.newest(&self.gateway.image);
        targets
            .iter()
            .zip(&context.partitions)
            .map(|(target, (key, _))| match target {
                Err(error) => Found {
                    // A follower comes again in a moment; who is wrong is known then.
                    is_known: self.replica.is_some(),
                    ..Found::failed(*error)
                },
                Ok(_) => self.found(&image, key, replies.next().flatten()),
            })
            .collect()
    }

    /// The partition a session names, if a consumer may read it; brokers have been let in.
    fn target(&self, image: &Image, key: &PartitionKey) -> Target {
        let topic = match self.replica {
            Some(_) => find_topic(image, &key.topic)?,
            None => find_permitted(image, self.context, Operation::Read, &key.topic)?,
        };
        topic
            .partition(key.partition)
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((topic.id, key.partition))
    }

    /// The most bytes wanted of a partition.
    pub(super) fn bytes_max_of(&self, ask: &PartitionAsk) -> usize {
        let bytes_max = usize::try_from(ask.max_bytes).unwrap_or(0);
        bytes_max.min(self.bytes_max)
    }

    /// Replicas in the rack of a consumer whose leader is in another one (`RackAwareReplicaSelector`).
    fn nearer(&self, key: &(TopicId, i32)) -> Vec<BrokerId> {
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

    fn question(
        &self,
        ask: &PartitionAsk,
        waker: Option<FetchWaker>,
        watch: Option<WatchedBy>,
        slot: Slot<ReadReply>,
    ) -> Read {
        let named = |epoch: LeaderEpoch| (epoch != LeaderEpoch::NONE).then_some(epoch);
        Read {
            offset: ask.fetch_offset,
            bytes_max: self.bytes_max_of(ask),
            whole_first_batch: true,
            committed_only: self.committed_only,
            any_replica: self.any_replica,
            nearer: Vec::new(),
            replica: self.replica,
            replica_log_start: ask.log_start_offset,
            watch,
            current_epoch: named(ask.current_leader_epoch),
            last_fetched_epoch: named(ask.last_fetched_epoch),
            waker,
            slot,
        }
    }

    fn found(&self, image: &Image, key: &PartitionKey, reply: Option<ReadReply>) -> Found {
        let answer = match reply {
            Some(Ok(answer)) => answer,
            Some(Err(failure)) => return refused(image, key, errors::read_code(&failure)),
            None => {
                let error = errors::absent_partition_code(image, &key.topic, key.partition);
                return Found::failed(error);
            }
        };
        let diverging = answer
            .diverging
            .map(|(epoch, end_offset)| EpochEndOffset { epoch, end_offset });
        let aborted = self.committed_only.then_some(answer.aborted);
        Found {
            error: ErrorCode::None,
            high_watermark: answer.high_watermark,
            last_stable_offset: answer.last_stable_offset,
            log_start_offset: answer.log_start_offset,
            diverging,
            nearest: answer.nearest,
            current_leader: None,
            aborted,
            available: answer.plan.available(),
            is_complete: answer.plan.is_complete(),
            plan: Some(answer.plan).filter(|plan| !plan.is_empty()),
            bytes_max: usize::MAX,
            threads: Some(answer.threads),
            counters: Some(answer.counters),
            throttles: answer.throttles,
            is_watched: answer.is_watched,
            is_settling: answer.is_settling,
            is_known: true,
        }
    }
}

/// A refusal, with the leader to go to when this broker is not it.
fn refused(image: &Image, key: &PartitionKey, error: ErrorCode) -> Found {
    Found {
        current_leader: new_leader(image, &key.topic, key.partition, error),
        aborted: None,
        ..Found::failed(error)
    }
}
