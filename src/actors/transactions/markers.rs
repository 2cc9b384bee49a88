//! Writes the commit or abort markers of a transaction to its partitions (Kafka's
//! `TransactionMarkerChannelManager`).
//!
//! A shard submits a `Job` once the prepare record is committed, and is notified when every
//! partition has its marker. Local partitions are written directly, and remote ones through their
//! leaders (`marker_requests`). Deleted partitions need no marker.
//!
//! Invariant: an unacknowledged marker is retried until the shard stops, and then by the next
//! coordinator.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::marker_requests::{Partition, QueuedMarkers, send_requests};
use super::messages::MarkersWritten;
use crate::coordinator::peers::{PeerSettings, Peers};
use crate::partition::host::PartitionRouter;
use crate::partition::messages::{AppendReply, Marker, WriteError, WriteMarker};
use crate::runtime::clock::Clock;
use crate::runtime::gather::gather;
use crate::runtime::probe::{self, Point};
use milena_coordination::transaction::{MissingMarker, PendingMarkers};
use milena_metadata::Image;
use milena_storage::AppendError;
use milena_storage::producer_state::SequenceError;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, LeaderEpoch, shown};

/// The initial retry backoff. It doubles up to [`RETRY_BACKOFF_MAX`].
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The dependencies of the marker writer.
#[derive(Clone)]
pub struct MarkerParts {
    pub broker: BrokerId,
    pub partitions: PartitionRouter,
    pub clock: Clock,
    /// Its timeout also applies to markers for local partitions.
    pub peers: PeerSettings,
    /// Rate-limits the warnings about retried markers.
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
        ending: &PendingMarkers<'_>,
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
        let left = ending
            .partitions
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(|index| (Arc::clone(topic), *index)));
        Job {
            id: Arc::clone(id),
            marker,
            left: left.collect(),
            shard,
        }
    }
}

/// The marker writer of one arbiter.
#[derive(Clone)]
pub(super) struct Markers(Rc<Inner>);

struct Inner {
    parts: MarkerParts,
    image: RefCell<Arc<Image>>,
    leaders: Peers<QueuedMarkers>,
    /// The partitions that failed in the last attempt, by transactional id.
    missing: RefCell<BTreeMap<Arc<str>, Vec<Partition>>>,
}

impl Markers {
    pub(super) fn new(parts: MarkerParts) -> Markers {
        let leaders = Peers::new(
            parts.peers.clone(),
            format!("transactions-{}", parts.broker),
        );
        Markers(Rc::new(Inner {
            parts,
            image: RefCell::default(),
            leaders,
            missing: RefCell::default(),
        }))
    }

    /// Updates the metadata and closes the connections to brokers that are gone.
    pub(super) fn set_image(&self, image: &Arc<Image>) {
        self.0.image.replace(Arc::clone(image));
        self.0.leaders.retain_alive(image);
    }

    /// Spawns a task that retries the job until all markers are written or its shard stops.
    pub(super) fn write(&self, mut job: Job) {
        probe::reach(Point::TransactionDecided);
        let markers = self.clone();
        milena_net::spawn(async move {
            probe::stall(Point::TransactionDecided).await;
            let mut backoff = RETRY_BACKOFF;
            loop {
                let left = std::mem::take(&mut job.left);
                job.left = markers.write_once(job.marker, left).await;
                markers.record_missing(&job);
                if job.left.is_empty() {
                    return job.shard.do_send(MarkersWritten(job.id));
                }
                tokio::time::sleep(backoff).await;
                if !job.shard.connected() {
                    job.left.clear();
                    return markers.record_missing(&job);
                }
                markers.warn(&job);
                backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
            }
        });
    }

    fn record_missing(&self, job: &Job) {
        let mut missing = self.0.missing.borrow_mut();
        if job.left.is_empty() {
            missing.remove(&job.id);
        } else {
            missing.insert(Arc::clone(&job.id), job.left.clone());
        }
    }

    /// Returns the partitions whose marker for `id` failed in the last attempt.
    pub(super) fn missing(&self, id: &str) -> Vec<MissingMarker> {
        let image = self.0.image.borrow();
        let missing = self.0.missing.borrow();
        missing
            .get(id)
            .into_iter()
            .flatten()
            .map(|(topic, index)| {
                let known = image.topic(topic).and_then(|known| known.partition(*index));
                MissingMarker {
                    topic: Arc::clone(topic),
                    partition: *index,
                    leader: known.map_or(BrokerId::NONE, |known| known.leader),
                }
            })
            .collect()
    }

    fn warn(&self, job: &Job) {
        if let Some((topic, index)) = job.left.first() {
            let count = job.left.len();
            let id = shown(&*job.id);
            self.0.parts.warnings.warn(format_args!(
                "transactional id {id}: markers are not yet written to {count} partitions, including {topic}-{index}; retrying"
            ));
        }
    }

    /// Makes one attempt, and returns the partitions whose marker was not acknowledged.
    async fn write_once(&self, marker: Marker, partitions: Vec<Partition>) -> Vec<Partition> {
        let image = Arc::clone(&self.0.image.borrow());
        let mut local = Vec::new();
        let mut left = Vec::new();
        let mut remote: BTreeMap<BrokerId, Vec<Partition>> = BTreeMap::new();
        for partition in partitions {
            let (name, index) = &partition;
            let topic = image.topic(name);
            // A deleted partition needs no marker.
            let Some((topic, known)) = topic.and_then(|it| Some((it, it.partition(*index)?)))
            else {
                continue;
            };
            match known.leader {
                leader if leader == self.0.parts.broker => {
                    local.push(((topic.id, *index), partition));
                }
                BrokerId::NONE => left.push(partition),
                leader => remote.entry(leader).or_default().push(partition),
            }
        }
        let remote: Vec<_> = remote
            .into_iter()
            .map(|(leader, partitions)| self.write_remote(&image, leader, marker, partitions))
            .collect();
        left.extend(self.write_local(marker, local).await);
        for not_written in remote {
            left.extend(not_written.await);
        }
        left
    }

    async fn write_local(
        &self,
        marker: Marker,
        partitions: Vec<((milena_wire::model::TopicId, i32), Partition)>,
    ) -> Vec<Partition> {
        let (slots, answers) = gather(partitions.len());
        let deadline = self.0.parts.clock.now() + self.0.parts.peers.timeout;
        let writes = partitions.iter().zip(slots).map(|((key, _), slot)| {
            let write = WriteMarker {
                marker,
                deadline,
                slot,
            };
            (*key, write)
        });
        self.0.parts.partitions.send(writes.collect());
        let answers = answers.all().await;
        partitions
            .into_iter()
            .zip(answers)
            .filter(|(_, answer)| !answer.as_ref().is_some_and(is_settled))
            .map(|((_, partition), _)| partition)
            .collect()
    }

    /// Sends markers to a remote leader, and returns the partitions that were not acknowledged.
    fn write_remote(
        &self,
        image: &Image,
        leader: BrokerId,
        marker: Marker,
        partitions: Vec<Partition>,
    ) -> impl Future<Output = Vec<Partition>> + use<> {
        let (left, response) = oneshot::channel();
        let markers = QueuedMarkers {
            marker,
            partitions: partitions.clone(),
            left,
        };
        self.0.leaders.send(image, leader, markers, send_requests);
        // Without a response, the markers may or may not have been written.
        async move { response.await.unwrap_or(partitions) }
    }
}

/// Whether the partition no longer needs the marker: it has it, or has seen a newer epoch or
/// transaction of the producer, so this transaction is not open there. All other errors are
/// retried. That includes coordinator fencing, where the retries end when the shard resigns.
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
    log::debug!("failed to write a transaction marker: {error}");
    is_newer(error)
}
