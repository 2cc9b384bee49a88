//! The partitions of one arbiter: `api` sends one message per arbiter, the host hands out the parts.
//!
//! How it follows the metadata stands in [`following`], what is asked of partitions that are not here
//! in [`questions`]. Invariant: a question about a partition that is offline or deleted is dropped,
//! and its slot tells the asker so.

mod following;
mod gauges;
pub mod questions;
pub(super) mod replica_gauges;

use std::collections::HashMap;
use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::mpsc;

use self::following::ToCome;
use self::gauges::HostGauges;
use self::questions::{AwaitOpen, Question, ToPartitions};
use self::replica_gauges::{Counted, ReplicaGauges};
use super::PartitionActor;
use super::closing::close_all;
use super::leader_lease::LeaderLease;
use super::messages::PartitionKey;
use super::opening::{HostedPartition, Opening};
use crate::log_dir::device::DirectoryFailed;
use crate::runtime::unfinished::unfinished;
use milena_metadata::Image;
use milena_storage::StorageError;
use milena_wire::model::DirectoryId;

/// See the module.
pub struct PartitionHost {
    partitions: HashMap<PartitionKey, HostedPartition>,
    /// Those whose logs are being opened, or wait for that.
    to_come: HashMap<PartitionKey, ToCome>,
    /// How many runs of deletions are under way.
    deletions: usize,
    opening: Opening,
    share: Share,
    /// The newest metadata that it was told.
    image: Arc<Image>,
    /// Set by a clean stop, which closes what is still being opened as soon as it is.
    closing: Option<Closing>,
    gauges: HostGauges,
    replicas: ReplicaGauges,
}

/// A clean stop.
struct Closing {
    /// Takes partitions whose logs were being opened; dropped when there are no more.
    late: Option<mpsc::UnboundedSender<HostedPartition>>,
}

/// Which partitions a host has: those whose key falls on `index` of `count`.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// The host's number.
    pub index: usize,
    /// How many hosts there are.
    pub count: usize,
}

impl Share {
    /// The number of the host that has this partition.
    pub fn owner(key: &PartitionKey, count: usize) -> usize {
        let (topic, partition) = key;
        let spread = topic.0.iter().fold(0usize, |sum, byte| {
            sum.wrapping_mul(31) + usize::from(*byte)
        });
        // Neighbouring partitions of a topic go to different hosts, so that one topic uses them all.
        spread.wrapping_add(usize::try_from(*partition).unwrap_or(0)) % count.max(1)
    }

    pub(crate) fn has(&self, key: &PartitionKey) -> bool {
        Share::owner(key, self.count) == self.index
    }
}

impl PartitionHost {
    /// A host with nobody in it yet.
    pub fn new(opening: Opening, share: Share) -> PartitionHost {
        PartitionHost {
            partitions: HashMap::new(),
            to_come: HashMap::new(),
            deletions: 0,
            gauges: HostGauges::new(&opening.metrics),
            replicas: ReplicaGauges::new(&opening.metrics.replication),
            opening,
            share,
            image: Arc::default(),
            closing: None,
        }
    }

    fn leave_directory(&mut self, id: DirectoryId) {
        let gone = self.partitions.iter();
        let gone = gone.filter(|(_, hosted)| hosted.dir().device.id() == id);
        let mut gone: Vec<_> = gone.map(|(key, _)| *key).collect();
        gone.sort_unstable();
        for mut hosted in gone.iter().filter_map(|key| self.partitions.remove(key)) {
            self.replicas
                .change(&mut hosted.counted, Counted::default());
            hosted.leave_failed();
        }
        self.gauges.lost(gone);
        self.gauges.show(self.partitions.len());
    }

    /// A clean stop ends when nothing is being opened or deleted any more.
    fn go_on_closing(&mut self) {
        if let Some(closing) = &mut self.closing
            && self.to_come.is_empty()
            && self.deletions == 0
        {
            closing.late = None;
        }
    }
}

impl Actor for PartitionHost {
    type Context = Context<Self>;
}

/// Flush and close every log of this host for a clean stop. Logs that are still being opened are
/// closed when they are; no other one is opened any more.
#[derive(Message)]
#[rtype(result = "Result<(), StorageError>")]
pub struct CloseAll;

impl Handler<CloseAll> for PartitionHost {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(&mut self, _: CloseAll, _: &mut Context<Self>) -> Self::Result {
        let (late, mut to_come) = mpsc::unbounded_channel();
        self.closing = Some(Closing { late: Some(late) });
        self.go_on_closing();
        let mut partitions: Vec<_> = self.partitions.drain().collect();
        partitions.sort_unstable_by_key(|(key, _)| *key);
        let partitions = partitions.into_iter().map(|(_, hosted)| hosted).collect();
        Box::pin(async move {
            let mut closed = close_all(partitions).await;
            while let Some(hosted) = to_come.recv().await {
                closed = closed.and(close_all(vec![hosted]).await);
            }
            closed
        })
    }
}

/// A log directory has failed: its partitions are not here any more.
impl Handler<DirectoryFailed> for PartitionHost {
    type Result = ();

    fn handle(&mut self, DirectoryFailed(id): DirectoryFailed, _: &mut Context<Self>) {
        self.leave_directory(id);
    }
}

/// All hosts: sends each its part of a request.
#[derive(Clone)]
pub struct PartitionRouter {
    hosts: Arc<[Addr<PartitionHost>]>,
    told: Arc<ArcSwap<Image>>,
    lease: Arc<LeaderLease>,
}

impl PartitionRouter {
    /// A router over the hosts, in the order of their shares, and the metadata that they were told
    /// last.
    pub fn new(hosts: Vec<Addr<PartitionHost>>, told: Arc<ArcSwap<Image>>) -> PartitionRouter {
        PartitionRouter {
            hosts: hosts.into(),
            told,
            lease: Arc::default(),
        }
    }

    /// Makes the router refuse client requests for the partitions that `lease` suspends.
    pub fn with_lease(self, lease: LeaderLease) -> PartitionRouter {
        let lease = Arc::new(lease);
        PartitionRouter { lease, ..self }
    }

    /// The lease under which this broker leads its partitions.
    pub fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    /// The newest metadata there is: `published`, or what the hosts are acting on before that is
    /// published. Who asked a partition that did not answer learns from it whether it is deleted.
    pub fn newest(&self, published: &ArcSwap<Image>) -> Arc<Image> {
        let (published, told) = (published.load_full(), self.told.load());
        if told.version > published.version {
            Arc::clone(&told)
        } else {
            published
        }
    }

    /// Sends questions, one message per host. Order is kept per partition.
    pub fn send<M>(&self, mut questions: Vec<(PartitionKey, M)>)
    where
        M: Question,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        if self.lease.is_expired() {
            let image = self.told.load();
            let suspended = questions.extract_if(.., |(key, question)| {
                question.needs_lease() && self.lease.suspends_key(&image, key)
            });
            suspended.for_each(|(_, question)| question.refuse());
        }
        let count = self.hosts.len();
        if let [only] = &*self.hosts {
            return only.do_send(ToPartitions(questions));
        }
        let mut parts: Vec<Vec<(PartitionKey, M)>> = (0..count).map(|_| Vec::new()).collect();
        for (key, question) in questions {
            if let Some(part) = parts.get_mut(Share::owner(&key, count)) {
                part.push((key, question));
            }
        }
        for (host, part) in self.hosts.iter().zip(parts) {
            if !part.is_empty() {
                host.do_send(ToPartitions(part));
            }
        }
    }

    /// Returns when a partition is open, if it is being opened or is about to be.
    pub fn opened(&self, key: PartitionKey) -> impl Future<Output = ()> + use<> {
        let (until, opened) = unfinished();
        if let Some(host) = self.hosts.get(Share::owner(&key, self.hosts.len())) {
            host.do_send(AwaitOpen { key, until });
        }
        opened.wait()
    }

    /// Every host.
    pub fn hosts(&self) -> &[Addr<PartitionHost>] {
        &self.hosts
    }
}

#[cfg(test)]
pub(crate) mod tests;
