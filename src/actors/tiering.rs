//! The write side of tiered storage: copying segments to the object store, retention of the whole
//! log, and deleting obsolete objects.
//!
//! Each replica of a tiered partition runs background tasks on its partition actor.
//! [`milena_replication::tiering`] makes their decisions. A change takes effect when the controller
//! commits it, and reaches all replicas, including the leader, through the metadata image.
//!
//! Invariants: a segment is uploaded before its manifest, and the manifest before the commit. An
//! object is deleted only after a committed manifest has omitted it for
//! `milena.tier.delete.delay.ms`, unless it has expired and the store is full.

mod adoption;
mod held_survey;
mod leader;
pub(crate) mod replica;
mod surveys;
mod topic_deletion;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::WeakRecipient;
use tokio::sync::Semaphore;

pub(crate) use self::leader::Leader;
pub use self::surveys::Surveys;
pub use self::topic_deletion::delete_topics;
use crate::control_plane::ControllerRequest;
use crate::deletion_hold::{Cause, DeletionHold, Permit, Wait};
use crate::runtime::byte_throttle::{ByteThrottle, RateSource};
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::JobFailure;
use milena_metadata::Refusal;
use milena_metadata::controller::{Reply, Request};
use milena_storage::StorageError;
use milena_telemetry::problems::Problems;
use milena_telemetry::tier_metrics::TierMetrics;
use milena_tier::{BoxFuture, Manifest, ManifestRef, ObjectId, Throttle, Tier, TierError};
use milena_wire::model::{ManifestId, Moment, RemoteLog, Timestamp};

/// The delay before a request is sent again when no controller has responded.
const CONTROLLER_BACKOFF: Duration = Duration::from_millis(200);

/// The dependencies and settings of [`Tiering`].
pub struct TieringParts {
    /// `None` if tiered storage is disabled on this broker.
    pub tier: Option<Tier>,
    pub clock: Clock,
    /// `remote.log.manager.task.interval.ms`.
    pub interval: Duration,
    /// The time after startup during which retention deletes no records.
    pub retention_delay: Duration,
    /// `milena.tier.delete.delay.ms`.
    pub delete_delay: Duration,
    pub surveys: Arc<Surveys>,
    pub hold: DeletionHold,
    pub problems: Problems,
    /// `remote.log.manager.copier.thread.pool.size`: the maximum number of concurrent uploads.
    pub copiers: usize,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub copy_rate: RateSource,
    pub metrics: TierMetrics,
}

/// The resources that all tiered partitions of a broker share. The default has no object store.
pub struct Tiering {
    tier: Option<Tier>,
    clock: Clock,
    interval: Duration,
    started: Moment,
    retention_delay: Duration,
    delete_delay: Duration,
    pub(crate) surveys: Arc<Surveys>,
    hold: DeletionHold,
    problems: Problems,
    copiers: Semaphore,
    throttle: ByteThrottle,
    metrics: TierMetrics,
    controller: OnceLock<WeakRecipient<ControllerRequest>>,
}

/// The reason why a background operation failed. All operations are retried.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error("remote.log.storage.system.enable is false on this broker")]
    Disabled,
    #[error(transparent)]
    Store(#[from] TierError),
    #[error(transparent)]
    Log(#[from] StorageError),
    #[error("the controller rejected the change: {0}")]
    Rejected(#[from] Refusal),
    #[error("remote storage has records beyond this log, which the next leader epoch adopts")]
    StoreIsAhead,
    /// The controller's description of records that the leader lacks.
    #[error("{0}")]
    Gap(String),
    #[error("the local log was not restarted: {0}")]
    NotRestarted(#[from] crate::log::messages::NotFollowed),
    #[error("the partition or the broker is stopping")]
    Stopped,
}

impl TieringError {
    /// Whether an object is missing or damaged.
    fn is_lost(&self) -> bool {
        matches!(self, TieringError::Store(error) if error.is_lost())
    }
}

impl From<JobFailure> for TieringError {
    fn from(_: JobFailure) -> TieringError {
        TieringError::Stopped
    }
}

impl Tiering {
    pub(crate) fn hold(&self) -> &DeletionHold {
        &self.hold
    }

    fn permit(&self, cause: Cause) -> Result<Permit, Wait> {
        self.hold.permit(cause, self.clock)
    }

    pub fn new(parts: TieringParts) -> Tiering {
        Tiering {
            tier: parts.tier,
            clock: parts.clock,
            interval: parts.interval,
            started: parts.clock.now(),
            retention_delay: parts.retention_delay,
            delete_delay: parts.delete_delay,
            surveys: parts.surveys,
            hold: parts.hold,
            problems: parts.problems,
            copiers: Semaphore::new(parts.copiers.clamp(1, Semaphore::MAX_PERMITS)),
            throttle: ByteThrottle::new(parts.clock, parts.copy_rate),
            metrics: parts.metrics,
            controller: OnceLock::new(),
        }
    }

    /// Returns the remote tier, or `None` if tiered storage is disabled on this broker.
    pub fn tier(&self) -> Option<&Tier> {
        self.tier.as_ref()
    }

    /// Sets the recipient of commits. Call this once, before the broker registers.
    pub fn connect(&self, controller: WeakRecipient<ControllerRequest>) {
        self.controller.get_or_init(|| controller);
    }

    /// Whether `milena.tier.read.only` is set.
    fn is_read_only(&self) -> bool {
        self.tier().is_some_and(Tier::is_read_only)
    }

    /// Whether the metadata may lack the change that enabled tiering for a topic.
    pub(crate) fn may_have_lost_tiers(&self) -> bool {
        self.tier.is_some() && self.hold.is_since_start()
    }

    /// Whether the broker has been running long enough to apply retention.
    fn applies_retention(&self) -> bool {
        self.clock.now().since(self.started) >= self.retention_delay
    }

    /// Sends an idempotent request until a controller accepts or rejects it.
    async fn request(&self, request: Request) -> Result<(), TieringError> {
        loop {
            let controller = self.controller.get().and_then(WeakRecipient::upgrade);
            let sent = controller.map(|it| it.send(ControllerRequest(request.clone())));
            if let Ok(Ok(Reply::AlterRemoteLog(result))) = sent.ok_or(TieringError::Stopped)?.await
            {
                return Ok(result?);
            }
            tokio::time::sleep(CONTROLLER_BACKOFF).await;
        }
    }
}

impl Default for Tiering {
    fn default() -> Tiering {
        Tiering::new(TieringParts {
            tier: None,
            clock: Clock::system(),
            interval: Duration::from_secs(30),
            retention_delay: Duration::ZERO,
            delete_delay: Duration::ZERO,
            surveys: Arc::default(),
            hold: DeletionHold::default(),
            problems: Problems::default(),
            copiers: 1,
            copy_rate: Arc::new(|| u64::MAX),
            metrics: TierMetrics::default(),
        })
    }
}

impl Throttle for Tiering {
    fn acquire(&self, bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            while let Some(wait) = self.throttle.wait() {
                tokio::time::sleep(wait).await;
            }
            self.throttle
                .record(usize::try_from(bytes).unwrap_or(usize::MAX));
        })
    }
}

/// Converts the manifest id in the metadata to the reference that the object store resolves.
pub fn manifest_ref(id: ManifestId) -> ManifestRef {
    ManifestRef {
        id: ObjectId {
            leader_epoch: id.leader_epoch,
            sequence: id.sequence,
            nonce: id.nonce,
        },
        checksum: id.checksum,
    }
}

fn manifest_id(manifest: &Manifest) -> Option<ManifestId> {
    manifest.reference().map(|reference| ManifestId {
        leader_epoch: reference.id.leader_epoch,
        sequence: reference.id.sequence,
        nonce: reference.id.nonce,
        checksum: reference.checksum,
    })
}

/// Returns the state of a remote log that is restored from `manifest`.
pub fn remote_log_of(manifest: &Manifest) -> RemoteLog {
    let end = manifest.end_offset();
    let last = manifest.last_segment();
    let last_timestamp = last.map_or(Timestamp::NONE, |last| last.retention_timestamp);
    RemoteLog {
        generation: 0,
        manifest: manifest_id(manifest),
        log_start: manifest.log_start_offset(),
        end,
        last_epoch: manifest.leader_epochs().epoch_for(end + -1),
        size_bytes: manifest.size_bytes(),
        segments: manifest.segment_count(),
        newest: manifest.max_timestamp().max(last_timestamp),
    }
}
