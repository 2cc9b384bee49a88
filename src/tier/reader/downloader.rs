//! The task that runs the reader's jobs within the concurrency and rate limits.
//!
//! Jobs belong to this task and not to a request, so a fetch that times out cancels nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::locks::lock;
use milena_storage::rate_limiter::RateLimiter;
use milena_telemetry::tier_metrics::{TierCount, TierOperation};
use milena_wire::model::Moment;

use super::Shared;
use super::cache::{Job, Loaded, Task};
use super::chunk::ChunkFiles;
use crate::{Tier, TierError};

/// The longest sleep before the rate limit is read again.
const RATE_RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often an unfinished job is reported. Its requests fail only after minutes.
const STALL_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the downloads of a [`TierReader`](super::TierReader). Dropping it stops the reader and
/// releases its cache files.
pub struct Downloader {
    pub(super) shared: Arc<Shared>,
    pub(super) tier: Tier,
    pub(super) files: Arc<ChunkFiles>,
    /// Signals that a job was queued, or that the reader was stopped.
    pub(super) wakeups: mpsc::Receiver<()>,
    /// Notifies waiting reads that a job has finished.
    pub(super) progress: watch::Sender<()>,
}

impl Drop for Downloader {
    fn drop(&mut self) {
        lock(&self.shared.running).take();
    }
}

impl Downloader {
    /// Runs until the reader is stopped or all its clones are dropped.
    pub async fn run(mut self) {
        // Lookups have their own slots, so that slow or throttled chunks do not delay them.
        let mut lookups = FuturesUnordered::new();
        let mut chunks = FuturesUnordered::new();
        let mut limiter = RateLimiter::default();
        let started = Instant::now();
        loop {
            let limits = (self.shared.limits)();
            let now = Moment(0) + started.elapsed();
            limiter.set_rate(limits.bytes_per_second.max(1) as f64, now);
            let throttled_for = {
                let mut running = lock(&self.shared.running);
                let Some(running) = running.as_mut() else {
                    return;
                };
                let cache = &mut running.cache;
                cache.concurrency = limits.concurrency;
                while lookups.len() < limits.concurrency
                    && let Some(job) = cache.next_job(|job| job.chunk_length().is_none())
                {
                    lookups.push(run_job(&self.shared, &self.tier, &self.files, job));
                }
                while chunks.len() < limits.concurrency
                    && limiter.wait(now).is_zero()
                    && let Some(job) = cache.next_job(|job| job.chunk_length().is_some())
                {
                    limiter.record(job.chunk_length().unwrap_or(0).into(), now);
                    chunks.push(run_job(&self.shared, &self.tier, &self.files, job));
                }
                let wait = limiter.wait(now).min(RATE_RECHECK_INTERVAL);
                (!wait.is_zero() && cache.has_queued_jobs()).then_some(wait)
            };
            let throttle = async { tokio::time::sleep(throttled_for.unwrap_or_default()).await };
            tokio::select! {
                biased;
                Some(()) = lookups.next() => self.progress.send_replace(()),
                Some(()) = chunks.next() => self.progress.send_replace(()),
                wakeup = self.wakeups.recv() => if wakeup.is_none() {
                    return;
                },
                () = throttle, if throttled_for.is_some() => {}
            }
        }
    }
}

async fn run_job(shared: &Shared, tier: &Tier, files: &Arc<ChunkFiles>, job: Job) {
    let metrics = shared.metrics.partition(&job.log.name);
    // A lookup in the manifest rarely needs the store.
    let is_download = !matches!(job.task, Task::Locate(..));
    if is_download {
        metrics.add(TierCount::FetchRequests, 1);
    }
    let mut has_stalled = false;
    let mut loading = std::pin::pin!(load(tier, files, &job));
    let result = loop {
        if let Ok(result) = tokio::time::timeout(STALL_INTERVAL, &mut loading).await {
            break result;
        }
        has_stalled = true;
        let reason = format!("{} hangs or is very slow", tier.location());
        metrics.stalled(TierOperation::Fetch, reason);
    };
    let loaded = match result {
        Ok(loaded) => loaded,
        Err(error) => {
            shared.report_failure(&job.log, job.segment(), &metrics, &error);
            if let Some(running) = lock(&shared.running).as_mut() {
                running.cache.fail(&job, error, metrics);
            }
            return;
        }
    };
    if is_download {
        metrics.add(
            TierCount::FetchBytes,
            job.chunk_length().unwrap_or(0).into(),
        );
    }
    if is_download || has_stalled {
        metrics.read_succeeded(job.segment());
    }
    let evicted = lock(&shared.running)
        .as_mut()
        .map(|running| running.cache.finish(&job, loaded));
    if let Some(evicted) = evicted.filter(|evicted| !evicted.is_empty()) {
        // Closing an unlinked file frees its blocks, which can wait for the disk. A pool that has
        // stopped drops the chunks too.
        let _ = tier.blocking().run(move || drop(evicted)).await;
    }
}

async fn load(tier: &Tier, files: &Arc<ChunkFiles>, job: &Job) -> Result<Loaded, TierError> {
    let partition = tier.partition(job.log.topic_id, job.log.name.partition);
    Ok(match &job.task {
        Task::Manifest => Loaded::Manifest(partition.load_manifest(job.log.manifest).await?),
        Task::Locate(manifest, offset) => {
            let segment = partition.segment_for_offset(manifest, *offset).await?;
            Loaded::Location(*offset, segment)
        }
        Task::Index(segment) => Loaded::Index(*segment, partition.load_segment(segment).await?),
        Task::Chunk(segment, chunk) => {
            let bytes = partition.read_chunk(segment, chunk).await?;
            let files = Arc::clone(files);
            let stored = tier.blocking().run(move || files.store(&bytes)).await?;
            Loaded::Chunk(stored.map_err(|error| TierError::Unavailable {
                store: "the local cache".to_owned(),
                detail: error.to_string(),
            })?)
        }
    })
}
