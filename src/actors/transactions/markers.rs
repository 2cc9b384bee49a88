//! Telling the partitions of a transaction how it ended: a marker in each (Kafka's
//! `TransactionMarkerChannelManager`).
//!
//! A shard hands over a [`Job`] when the end is committed, and is told when every partition has its
//! marker. Those that this broker leads are written at once, the others through their leaders
//! ([`marker_requests`](super::marker_requests)). Invariant: what is not known to be written is written
//! again, until the shard is gone; then the next coordinator does it. A partition that was deleted needs
//! none.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::marker_requests::{Leader, LeaderAddress};
use super::messages::MarkersWritten;
use crate::partition::host::PartitionRouter;
use crate::partition::messages::{AppendReply, Marker, WriteError, WriteMarker};
use crate::runtime::clock::Clock;
use crate::runtime::gather::gather;
use crate::runtime::probe::{self, Point};
use milena_coordination::transaction::{Ending, MissingMarker};
use milena_metadata::Image;
use milena_net::Network;
use milena_net::connector::Random;
use milena_storage::AppendError;
use milena_storage::producer_state::SequenceError;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ClusterId, LeaderEpoch, shown};

/// The pause before markers are written again that were not; each time twice as long.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A partition: topic and index.
pub(super) type Partition = (Arc<str>, i32);

/// What markers are written with.
#[derive(Clone)]
pub struct MarkerParts {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The way to its partitions.
    pub partitions: PartitionRouter,
    /// The time.
    pub clock: Clock,
    /// Over which other leaders are reached.
    pub network: Arc<dyn Network>,
    /// For the pauses between attempts to connect.
    pub random: Random,
    /// The listener through which brokers reach each other.
    pub listener: Arc<str>,
    /// `request.timeout.ms`: how long a partition may take.
    pub timeout: Duration,
    /// About markers that cannot be written.
    pub warnings: Arc<RateLimitedWarnings>,
}

/// The markers of one transaction.
pub(super) struct Job {
    id: Arc<str>,
    marker: Marker,
    left: Vec<Partition>,
    shard: Recipient<MarkersWritten>,
}

impl Job {
    pub(super) fn new(
        id: &Arc<str>,
        ending: &Ending<'_>,
        coordinator_epoch: LeaderEpoch,
        shard: Recipient<MarkersWritten>,
    ) -> Job {
        let marker = Marker {
            producer_id: ending.producer_id,
            producer_epoch: ending.producer_epoch,
            coordinator_epoch: coordinator_epoch.0,
            committed: ending.committed,
            // 0 or 2.
            transaction_version: i8::try_from(ending.version.level()).unwrap_or(0),
        };
        let left = ending.partitions.iter().flat_map(|(topic, indexes)| {
            let indexes = indexes.iter();
            indexes.map(|index| (Arc::clone(topic), *index))
        });
        Job {
            id: Arc::clone(id),
            marker,
            left: left.collect(),
            shard,
        }
    }
}

/// See the module. Lives on one arbiter.
#[derive(Clone)]
pub(super) struct Markers(Rc<Shared>);

struct Shared {
    parts: MarkerParts,
    image: RefCell<Arc<Image>>,
    leaders: RefCell<BTreeMap<BrokerId, Leader>>,
    /// What was not written at the last attempt, by transactional id.
    missing: RefCell<BTreeMap<Arc<str>, Vec<Partition>>>,
}

impl Markers {
    pub(super) fn new(parts: MarkerParts) -> Markers {
        Markers(Rc::new(Shared {
            parts,
            image: RefCell::default(),
            leaders: RefCell::default(),
            missing: RefCell::default(),
        }))
    }

    /// The metadata changed.
    pub(super) fn set_image(&self, image: &Arc<Image>) {
        self.0.image.replace(Arc::clone(image));
        let mut leaders = self.0.leaders.borrow_mut();
        leaders.retain(|broker, _| image.brokers.contains_key(broker));
    }

    /// Writes markers until all are there, or the shard is gone.
    pub(super) fn write(&self, mut job: Job) {
        probe::reach(Point::TransactionDecided);
        let markers = self.clone();
        actix_rt::spawn(async move {
            probe::stall(Point::TransactionDecided).await;
            let mut pause = PAUSE;
            loop {
                let left = std::mem::take(&mut job.left);
                job.left = markers.write_once(job.marker, left).await;
                markers.note_missing(&job);
                if job.left.is_empty() {
                    return job.shard.do_send(MarkersWritten(job.id));
                }
                tokio::time::sleep(pause).await;
                if !job.shard.connected() {
                    job.left.clear();
                    return markers.note_missing(&job);
                }
                markers.warn(&job);
                pause = (pause * 2).min(PAUSE_MAX);
            }
        });
    }

    fn note_missing(&self, job: &Job) {
        let mut missing = self.0.missing.borrow_mut();
        match job.left.is_empty() {
            true => missing.remove(&job.id),
            false => missing.insert(Arc::clone(&job.id), job.left.clone()),
        };
    }

    /// The partitions that do not know yet how the transaction of an id ended, after an attempt.
    pub(super) fn missing(&self, id: &str) -> Vec<MissingMarker> {
        let (missing, image) = (self.0.missing.borrow(), self.0.image.borrow());
        let missing = missing.get(id).into_iter().flatten();
        let missing = missing.map(|(topic, index)| {
            let known = image.topic(topic).and_then(|known| known.partition(*index));
            MissingMarker {
                topic: Arc::clone(topic),
                partition: *index,
                leader: known.map_or(BrokerId::NONE, |known| known.leader),
            }
        });
        missing.collect()
    }

    fn warn(&self, job: &Job) {
        if let Some((topic, index)) = job.left.first() {
            let (count, id) = (job.left.len(), shown(&*job.id));
            self.0.parts.warnings.warn(format_args!(
                "{count} partitions, {topic}-{index} among them, do not know yet how the transaction of {id} ended; their leaders are asked again"
            ));
        }
    }

    /// Gives the partitions that are not known to have the marker.
    async fn write_once(&self, marker: Marker, partitions: Vec<Partition>) -> Vec<Partition> {
        let image = Arc::clone(&self.0.image.borrow());
        let (mut here, mut left) = (Vec::new(), Vec::new());
        let mut elsewhere: BTreeMap<BrokerId, Vec<Partition>> = BTreeMap::new();
        for partition in partitions {
            let (name, index) = &partition;
            let topic = image.topic(name);
            // One that is not there any more needs no marker.
            let Some((topic, known)) = topic.and_then(|it| Some((it, it.partition(*index)?)))
            else {
                continue;
            };
            match known.leader {
                leader if leader == self.0.parts.broker => {
                    here.push(((topic.id, *index), partition));
                }
                BrokerId::NONE => left.push(partition),
                leader => elsewhere.entry(leader).or_default().push(partition),
            }
        }
        let elsewhere: Vec<_> = elsewhere
            .into_iter()
            .map(|(leader, partitions)| self.tell(&image, leader, marker, partitions))
            .collect();
        left.extend(self.write_here(marker, here).await);
        for not_written in elsewhere {
            left.extend(not_written.await);
        }
        left
    }

    async fn write_here(
        &self,
        marker: Marker,
        partitions: Vec<((milena_wire::model::TopicId, i32), Partition)>,
    ) -> Vec<Partition> {
        let (slots, answers) = gather(partitions.len());
        let deadline = self.0.parts.clock.now() + self.0.parts.timeout;
        let questions = partitions.iter().zip(slots).map(|((key, _), slot)| {
            let write = WriteMarker {
                marker,
                deadline,
                slot,
            };
            (*key, write)
        });
        self.0.parts.partitions.send(questions.collect());
        let answers = answers.all().await;
        let partitions = partitions.into_iter().zip(answers);
        let left = partitions.filter(|(_, answer)| !answer.as_ref().is_some_and(is_settled));
        left.map(|((_, partition), _)| partition).collect()
    }

    /// Has another leader write markers.
    fn tell(
        &self,
        image: &Image,
        leader: BrokerId,
        marker: Marker,
        partitions: Vec<Partition>,
    ) -> impl Future<Output = Vec<Partition>> + use<> {
        let parts = &self.0.parts;
        let address = LeaderAddress::find(image, leader, &parts.listener);
        let asked = address.map(|address| {
            let mut leaders = self.0.leaders.borrow_mut();
            let known = leaders.get(&leader).filter(|known| known.is_at(&address));
            if known.is_none() {
                leaders.insert(leader, Leader::start(parts, leader, address));
            }
            match leaders.get(&leader) {
                Some(leader) => leader.write(marker, partitions.clone()),
                None => tokio::sync::oneshot::channel().1,
            }
        });
        async move {
            match asked {
                // Who did not answer may have written them or not.
                Some(left) => left.await.unwrap_or(partitions),
                None => partitions,
            }
        }
    }
}

/// Whether the partition needs the marker no more: it has it, or has seen a newer epoch or transaction of
/// the producer, so that nothing of this one is open there. Whoever is told of a newer coordinator is
/// replaced, and ends with his shard; everything else may pass.
fn is_settled(answer: &AppendReply) -> bool {
    let is_newer = |error: &WriteError| {
        matches!(
            error,
            WriteError::Log(AppendError::Sequence(
                SequenceError::StaleEpoch { .. } | SequenceError::LateMarker { .. }
            ))
        )
    };
    let Err(error) = answer else { return true };
    log::debug!("a partition did not take a marker: {error}");
    is_newer(error)
}
