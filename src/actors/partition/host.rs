//! The actor that owns the partitions of one arbiter, and the router in front of all hosts.
//!
//! A request handler sends one message per host, and the host forwards each part to its partition.
//! The submodules apply metadata changes and route requests. Invariant: a request for an offline or
//! deleted partition is dropped, which its reply slot reports to the caller.

mod gauges;
mod metadata;
mod removal;
pub mod requests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::mpsc;

use self::gauges::HostGauges;
use self::metadata::PendingPartition;
use self::requests::{AwaitOpen, ToPartitions};
use super::PartitionActor;
use super::handover::{AtRisk, PrepareHandover, prepare_all};
use super::leader_lease::LeaderLease;
use super::messages::{GetView, PartitionKey, PartitionRequest, View};
use super::opener::{HostedPartition, PartitionOpener};
use super::replica_gauges::{ReplicaGauges, ReplicaState};
use super::shutdown::close_all;
use crate::log::device::DirectoryFailed;
use crate::runtime::gather::gather;
use crate::runtime::gather::{Slot, reply_to};
use crate::runtime::unfinished::unfinished;
use milena_metadata::Image;
use milena_random::SplitMix64;
use milena_storage::StorageError;
use milena_telemetry::problems::Problems;
use milena_tier::reader::TierReader;
use milena_wire::model::{DirectoryId, LeaderEpoch};

/// Opens, updates and closes the partitions of one arbiter, and forwards requests to them.
pub struct PartitionHost {
    partitions: HashMap<PartitionKey, HostedPartition>,
    /// The partitions whose logs are being opened.
    pending: HashMap<PartitionKey, PendingPartition>,
    /// The number of deletion batches in progress.
    deletions: usize,
    /// The offline partitions for which another attempt to open the log is scheduled.
    retries: HashSet<PartitionKey>,
    opener: PartitionOpener,
    host_index: HostIndex,
    /// The newest image that this host has received.
    image: Arc<Image>,
    /// Set during a clean shutdown. Logs that finish opening are then closed immediately.
    closing: Option<Closing>,
    gauges: HostGauges,
    replicas: ReplicaGauges,
}

/// The state of a clean shutdown.
struct Closing {
    /// Receives the partitions that finish opening. Dropped when none is left.
    late: Option<mpsc::UnboundedSender<HostedPartition>>,
}

/// The partitions of one host: those whose [owner](HostIndex::owner) is `index`.
#[derive(Debug, Clone, Copy)]
pub struct HostIndex {
    pub index: usize,
    /// The number of hosts.
    pub count: usize,
}

impl HostIndex {
    /// Returns the index of the host that owns a partition.
    ///
    /// Each run of `count` consecutive partitions uses every host. Runs start at unrelated hosts,
    /// because a broker leads every n-th partition of a topic, and n may divide `count`.
    pub fn owner((topic, partition): &PartitionKey, count: usize) -> usize {
        if count <= 1 {
            return 0;
        }
        let count = count as u64;
        let partition = u64::from(partition.unsigned_abs());
        let id = u128::from_le_bytes(topic.0);
        let run = (id ^ (id >> 64)) as u64 ^ (partition / count);
        let first = SplitMix64::new(run).next_u64() % count;
        ((first + partition) % count) as usize
    }

    pub(crate) fn has(&self, key: &PartitionKey) -> bool {
        HostIndex::owner(key, self.count) == self.index
    }
}

impl PartitionHost {
    /// Creates a host without partitions.
    pub fn new(opener: PartitionOpener, host_index: HostIndex) -> PartitionHost {
        PartitionHost {
            partitions: HashMap::new(),
            pending: HashMap::new(),
            deletions: 0,
            retries: HashSet::new(),
            gauges: HostGauges::new(&opener.metrics),
            replicas: ReplicaGauges::new(&opener.metrics.replication),
            opener,
            host_index,
            image: Arc::default(),
            closing: None,
        }
    }

    fn remove_failed_directory(&mut self, id: DirectoryId) {
        let mut gone: Vec<_> = self
            .partitions
            .iter()
            .filter(|(_, hosted)| hosted.dir().device.id() == id)
            .map(|(key, _)| *key)
            .collect();
        gone.sort_unstable();
        for mut hosted in gone.iter().filter_map(|key| self.partitions.remove(key)) {
            self.replicas
                .change(&mut hosted.counted, ReplicaState::default());
            hosted.abandon();
        }
        self.gauges.add_offline(gone);
        self.gauges.publish(self.partitions.len());
    }

    /// Lets a clean shutdown finish once no log is being opened or deleted.
    fn maybe_finish_closing(&mut self) {
        if let Some(closing) = &mut self.closing
            && self.pending.is_empty()
            && self.deletions == 0
        {
            closing.late = None;
        }
    }
}

impl Actor for PartitionHost {
    type Context = Context<Self>;
}

impl Handler<PrepareHandover> for PartitionHost {
    type Result = ResponseFuture<Vec<AtRisk>>;

    fn handle(&mut self, _: PrepareHandover, _: &mut Context<Self>) -> Self::Result {
        let mut partitions = Vec::from_iter(&self.partitions);
        partitions.sort_unstable_by_key(|(key, _)| **key);
        let actors = partitions
            .iter()
            .map(|(_, hosted)| hosted.partition.clone());
        Box::pin(prepare_all(actors.collect()))
    }
}

/// Flushes and closes all logs of this host for a clean shutdown. Logs that are being opened are
/// closed afterwards, and no further log is opened.
#[derive(Message)]
#[rtype(result = "Result<(), StorageError>")]
pub struct CloseAll;

impl Handler<CloseAll> for PartitionHost {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(&mut self, _: CloseAll, _: &mut Context<Self>) -> Self::Result {
        let (late, mut pending) = mpsc::unbounded_channel();
        self.closing = Some(Closing { late: Some(late) });
        self.maybe_finish_closing();
        let mut partitions: Vec<_> = self.partitions.drain().collect();
        partitions.sort_unstable_by_key(|(key, _)| *key);
        let partitions = partitions.into_iter().map(|(_, hosted)| hosted).collect();
        Box::pin(async move {
            let mut closed = close_all(partitions).await;
            while let Some(hosted) = pending.recv().await {
                closed = closed.and(close_all(vec![hosted]).await);
            }
            closed
        })
    }
}

/// Takes the partitions of a failed log directory offline.
impl Handler<DirectoryFailed> for PartitionHost {
    type Result = ();

    fn handle(&mut self, DirectoryFailed(id): DirectoryFailed, _: &mut Context<Self>) {
        self.remove_failed_directory(id);
    }
}

/// Splits a request by host and sends each host its part.
#[derive(Clone)]
pub struct PartitionRouter {
    hosts: Arc<[Addr<PartitionHost>]>,
    pub(super) latest_image: Arc<ArcSwap<Image>>,
    lease: Arc<LeaderLease>,
    tier_reader: Option<TierReader>,
    problems: Problems,
}

impl PartitionRouter {
    /// Creates a router over `hosts`, ordered by host index, and the newest image that they have
    /// received.
    pub fn new(
        hosts: Vec<Addr<PartitionHost>>,
        latest_image: Arc<ArcSwap<Image>>,
    ) -> PartitionRouter {
        PartitionRouter {
            hosts: hosts.into(),
            latest_image,
            lease: Arc::default(),
            tier_reader: None,
            problems: Problems::default(),
        }
    }

    /// Makes the router reject client requests for the partitions that `lease` suspends.
    pub fn with_lease(self, lease: LeaderLease) -> PartitionRouter {
        let lease = Arc::new(lease);
        PartitionRouter { lease, ..self }
    }

    /// Sets the reader with which callers execute reads below the local start offset.
    pub fn with_tier_reader(self, tier_reader: Option<TierReader>) -> PartitionRouter {
        PartitionRouter {
            tier_reader,
            ..self
        }
    }

    /// Sets the table in which callers report that they cannot use a partition.
    pub fn with_problems(self, problems: Problems) -> PartitionRouter {
        PartitionRouter { problems, ..self }
    }

    /// The broker's table of problems.
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// The reader of the remote tier, if this broker has tiered storage.
    pub fn tier_reader(&self) -> Option<&TierReader> {
        self.tier_reader.as_ref()
    }

    /// The lease under which this broker leads its partitions.
    pub fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    /// Returns the newer of `published` and the image that the hosts are already applying. A
    /// handler whose request was dropped uses it to find out whether the partition was deleted.
    pub fn newest(&self, published: &ArcSwap<Image>) -> Arc<Image> {
        let published = published.load_full();
        let latest_image = self.latest_image.load();
        if latest_image.version > published.version {
            Arc::clone(&latest_image)
        } else {
            published
        }
    }

    /// Sends requests with one message per host. Order is preserved per partition.
    pub fn send<M>(&self, mut requests: Vec<(PartitionKey, M)>)
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        if self.lease.is_expired() {
            let image = self.latest_image.load();
            requests
                .extract_if(.., |(key, request)| {
                    request.needs_lease() && self.lease.suspends_key(&image, key)
                })
                .for_each(|(_, request)| request.refuse());
        }
        let count = self.hosts.len();
        if let [only] = &*self.hosts {
            return only.do_send(ToPartitions(requests));
        }
        let mut parts: Vec<Vec<(PartitionKey, M)>> = (0..count).map(|_| Vec::new()).collect();
        for (key, request) in requests {
            if let Some(part) = parts.get_mut(HostIndex::owner(&key, count)) {
                part.push((key, request));
            }
        }
        for (host, part) in self.hosts.iter().zip(parts) {
            if !part.is_empty() {
                host.do_send(ToPartitions(part));
            }
        }
    }

    /// Returns a view of the partition, if this broker leads it in `epoch`.
    pub(crate) async fn leader_view(&self, key: PartitionKey, epoch: LeaderEpoch) -> Option<View> {
        let (mut slots, views) = gather(1);
        let request = GetView {
            current_epoch: Some(epoch),
            any_replica: false,
            slot: slots.pop()?,
        };
        self.send(vec![(key, request)]);
        views.all().await.pop()??.ok()
    }

    /// Sends one request and returns its reply, or `None` if the partition is offline or deleted.
    pub async fn call<M, A>(
        &self,
        key: PartitionKey,
        request: impl FnOnce(Slot<A>) -> M,
    ) -> Option<A>
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        reply_to(|slot| self.send(vec![(key, request(slot))])).await
    }

    /// Returns a future that completes when the partition is no longer being opened.
    pub fn opened(&self, key: PartitionKey) -> impl Future<Output = ()> + use<> {
        let (until, opened) = unfinished();
        if let Some(host) = self.hosts.get(HostIndex::owner(&key, self.hosts.len())) {
            host.do_send(AwaitOpen { key, until });
        }
        opened.wait()
    }

    pub fn hosts(&self) -> &[Addr<PartitionHost>] {
        &self.hosts
    }
}

#[cfg(test)]
pub(crate) mod tests;
