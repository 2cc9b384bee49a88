//! Serves reads of offsets that are only in the remote tier.
//!
//! Chunks are downloaded into a bounded cache of local files, and a read returns an ordinary
//! [`ReadPlan`] of such a file. A [`TierReader`] only looks into the cache and queues jobs, so it
//! can be called on a data thread. The [`Downloader`] runs the jobs.
//!
//! Invariants: dropping a read cancels no download; an object that cannot be read is reported as an
//! error and never skipped.

mod cache;
mod chunk;
mod downloader;
mod lru;
mod search;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, watch};

use crate::locks::lock;
use milena_storage::ReadPlan;
use milena_storage::disk::Disk;
use milena_telemetry::tier_metrics::{PartitionTierMetrics, TierMetrics};
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{Offset, TopicId, TopicPartition};
use milena_wire::protocol::fetch::AbortedTransaction;

use self::cache::{Cache, Miss, Purpose};
use self::chunk::ChunkFiles;
pub use self::downloader::Downloader;
use crate::{Manifest, ManifestRef, Tier, TierError};

/// The number of timestamp searches that run at the same time.
const SEARCHES_MAX: usize = 8;

/// The settings of a reader that are fixed at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheSettings {
    /// `milena.tier.cache.dir`.
    pub directory: PathBuf,
    /// `milena.tier.cache.bytes`.
    pub bytes: u64,
    /// `milena.tier.read.ahead.bytes`.
    pub read_ahead_bytes: u64,
    /// `remote.log.reader.max.pending.tasks`.
    pub pending_max: usize,
    /// The memory for the indexes of remote segments.
    pub index_bytes: u64,
}

/// The settings of a reader that can change while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimits {
    /// `remote.log.reader.threads`: the number of concurrent chunk downloads.
    pub concurrency: usize,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub bytes_per_second: u64,
    /// `remote.fetch.max.wait.ms`.
    pub fetch_wait: Duration,
    /// `remote.list.offsets.request.timeout.ms`.
    pub list_offsets_timeout: Duration,
}

/// Returns the current limits.
pub type LimitsSource = Arc<dyn Fn() -> ReadLimits + Send + Sync>;

/// The remote part of a partition's log at one moment.
#[derive(Debug, Clone)]
pub struct TieredLog {
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The name of the partition.
    pub name: TopicPartition,
    /// The committed manifest.
    pub manifest: ManifestRef,
    /// The first offset of the local log. Records from there on are never read from the tier.
    pub local_start_offset: Offset,
}

/// A read below the local start offset.
#[derive(Debug, Clone)]
pub struct TieredRead {
    /// The partition.
    pub log: TieredLog,
    /// The first offset to read.
    pub offset: Offset,
    /// The end of the records that the reader may see.
    pub bound: Offset,
    /// The size limit, which the first batch may exceed (KIP-74).
    pub bytes_max: usize,
    /// Whether the isolation level is `read_committed`.
    pub committed_only: bool,
}

/// The result of a [`TieredRead`].
#[derive(Debug, Clone)]
pub enum TieredRecords {
    /// Whole batches of one chunk.
    Batches {
        /// Their location in a cache file.
        plan: ReadPlan,
        /// For `read_committed`: the aborted transactions that overlap them.
        aborted: Vec<AbortedTransaction>,
    },
    /// The next batch is not below the bound.
    NotVisible,
    /// The tier has no batch from the offset on. The read continues at the local start offset.
    Gap,
}

/// The parts that are released when the reader stops.
struct Running {
    tier: Tier,
    cache: Cache,
}

struct Shared {
    running: Mutex<Option<Running>>,
    limits: LimitsSource,
    searches: Semaphore,
    metrics: TierMetrics,
    warnings: RateLimitedWarnings,
}

impl Shared {
    fn report_failure(
        &self,
        log: &TieredLog,
        segment: Option<Offset>,
        metrics: &PartitionTierMetrics,
        error: &TierError,
    ) {
        metrics.read_failed(segment, error);
        self.warnings.warn(format_args!(
            "cannot read {} from tiered storage: {error}",
            log.name
        ));
    }
}

/// A broker's reader of the remote tier. It is cheap to clone and usable on any thread.
#[derive(Clone)]
pub struct TierReader {
    shared: Arc<Shared>,
    wakeups: mpsc::Sender<()>,
    progress: watch::Receiver<()>,
}

impl fmt::Debug for TierReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TierReader").finish_non_exhaustive()
    }
}

impl TierReader {
    /// Creates a reader, and the downloader that the caller must run.
    pub fn new(
        tier: Tier,
        disk: Arc<dyn Disk>,
        settings: CacheSettings,
        limits: LimitsSource,
        metrics: TierMetrics,
    ) -> (TierReader, Downloader) {
        let files = Arc::new(ChunkFiles::new(disk, &settings));
        let running = Running {
            tier: tier.clone(),
            cache: Cache::new(settings, limits().concurrency),
        };
        let shared = Arc::new(Shared {
            running: Mutex::new(Some(running)),
            limits,
            searches: Semaphore::new(SEARCHES_MAX),
            metrics,
            warnings: RateLimitedWarnings::new("milena::tier", Duration::from_secs(60)),
        });
        let (wakeups_tx, wakeups_rx) = mpsc::channel(1);
        let (progress_tx, progress_rx) = watch::channel(());
        let downloader = Downloader {
            shared: Arc::clone(&shared),
            tier,
            files,
            wakeups: wakeups_rx,
            progress: progress_tx,
        };
        let reader = TierReader {
            shared,
            wakeups: wakeups_tx,
            progress: progress_rx,
        };
        (reader, downloader)
    }

    /// Returns the current limits.
    pub fn limits(&self) -> ReadLimits {
        (self.shared.limits)()
    }

    /// Returns the tiered storage metrics of the broker.
    pub fn metrics(&self) -> &TierMetrics {
        &self.shared.metrics
    }

    /// Ends the downloader and releases the cache. All reads then fail.
    pub fn stop(&self) {
        lock(&self.shared.running).take();
        self.wake_downloader();
    }

    /// Reads from the cache. On a miss, starts the download and returns `None`.
    pub fn try_read(&self, read: &TieredRead) -> Option<Result<TieredRecords, TierError>> {
        let found = self.look_up(|cache| cache.fetch(&read.log, read.offset))?;
        Some(found.map(|found| {
            let Some((position, chunk)) = found else {
                return TieredRecords::Gap;
            };
            let local_start = read.log.local_start_offset;
            let upper = read.bound.min(local_start);
            let Some(plan) = chunk.plan(read.offset, upper, read.bytes_max) else {
                return if read.bound < local_start {
                    TieredRecords::NotVisible
                } else {
                    TieredRecords::Gap
                };
            };
            let candidates = if read.committed_only {
                &position.index.aborted[..]
            } else {
                &[]
            };
            let aborted = candidates
                .iter()
                .filter(|it| it.overlaps(read.offset, plan.next_offset()))
                .map(|it| AbortedTransaction {
                    producer_id: it.producer_id,
                    first_offset: it.first_offset,
                })
                .collect();
            TieredRecords::Batches { plan, aborted }
        }))
    }

    /// Like [`TierReader::try_read`], but waits for the download. The caller sets the deadline.
    pub async fn read(&self, read: &TieredRead) -> Result<TieredRecords, TierError> {
        self.wait_for(|| self.try_read(read)).await
    }

    /// Returns a partition's manifest, from the cache if possible. The caller sets the deadline.
    pub async fn manifest(&self, log: &TieredLog) -> Result<Manifest, TierError> {
        self.wait_for(|| self.look_up(|cache| cache.manifest(log, Purpose::Manifest)))
            .await
    }

    fn look_up<T>(
        &self,
        lookup: impl FnOnce(&mut Cache) -> Result<T, Miss>,
    ) -> Option<Result<T, TierError>> {
        let mut running = lock(&self.shared.running);
        let Some(Running { cache, .. }) = running.as_mut() else {
            return Some(Err(TierError::Stopped));
        };
        let jobs_before = cache.job_count();
        let result = lookup(cache);
        let has_new_jobs = cache.job_count() > jobs_before;
        drop(running);
        if has_new_jobs {
            self.wake_downloader();
        }
        match result {
            Ok(found) => Some(Ok(found)),
            Err(Miss::Failed(error)) => Some(Err(error)),
            Err(Miss::Pending) => None,
        }
    }

    /// Repeats an attempt whenever a job has finished, until it has a result.
    async fn wait_for<T>(
        &self,
        attempt: impl Fn() -> Option<Result<T, TierError>>,
    ) -> Result<T, TierError> {
        let mut progress = self.progress.clone();
        loop {
            progress.mark_unchanged();
            if let Some(result) = attempt() {
                return result;
            }
            progress.changed().await.map_err(|_| TierError::Stopped)?;
        }
    }

    fn wake_downloader(&self) {
        // A full channel already holds a wakeup, and a closed one needs none.
        let _ = self.wakeups.try_send(());
    }
}
