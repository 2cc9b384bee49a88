//! The reader's state: what is cached, what is being downloaded, and what to download next.
//!
//! A read needs a manifest, the segment's entry in it, the segment's index, and a chunk. Each is
//! cached separately, and the first one that is missing becomes a job. Nothing here performs I/O.
//! Invariant: at most one job exists per object, however many reads need it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use milena_telemetry::tier_metrics::PartitionTierMetrics;
use milena_wire::model::{Offset, TopicId};

use super::chunk::{CachedChunk, weight_on_disk};
use super::lru::Lru;
use super::{CacheSettings, TieredLog};
use crate::{ChunkInfo, Manifest, ObjectId, SegmentInfo, SegmentMetadata, TierError};

/// How long a failure is returned to readers before the store is tried again.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long a chunk that was read ahead counts against the read-ahead budget if it is not read.
const UNREAD_EXPIRY: Duration = Duration::from_secs(30);
/// The maximum number of chunks that are read ahead of one position.
const READ_AHEAD_CHUNKS_MAX: usize = 16;
const MANIFESTS_MAX: u64 = 1024;
const LOCATIONS_MAX: u64 = 16 << 10;
const FAILURES_MAX: u64 = 4096;

/// A manifest or a segment of a partition.
type ObjectKey = (TopicId, i32, ObjectId);

/// What a job loads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum JobKey {
    Manifest(ObjectKey),
    Location(ObjectKey, Offset),
    Index(ObjectKey),
    Chunk(ObjectKey, Offset),
}

/// The inputs of a job.
#[derive(Debug, Clone)]
pub(super) enum Task {
    Manifest,
    /// Finds the segment of an offset, which may require a page of the manifest.
    Locate(Manifest, Offset),
    Index(SegmentInfo),
    Chunk(SegmentInfo, ChunkInfo),
}

/// The result of a job.
pub(super) enum Loaded {
    Manifest(Manifest),
    Location(Offset, Option<SegmentInfo>),
    Index(SegmentInfo, SegmentMetadata),
    Chunk(CachedChunk),
}

/// The reason for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A request needs only the manifest.
    Manifest,
    /// A fetch needs the records at this offset.
    Fetch(Offset),
    /// A fetch will probably need the records at this offset.
    ReadAhead(Offset),
}

/// A download that is queued or running.
#[derive(Debug)]
pub(super) struct Job {
    key: JobKey,
    pub(super) log: TieredLog,
    pub(super) task: Task,
    purpose: Purpose,
}

impl Job {
    /// Returns the base offset of the segment that the job reads, if it reads one.
    pub(super) fn segment(&self) -> Option<Offset> {
        match &self.task {
            Task::Index(segment) | Task::Chunk(segment, _) => Some(segment.base_offset),
            Task::Manifest | Task::Locate(..) => None,
        }
    }

    pub(super) fn chunk_length(&self) -> Option<u32> {
        match &self.task {
            Task::Chunk(_, chunk) => Some(chunk.length),
            _ => None,
        }
    }
}

/// The reason why a lookup has no result.
#[derive(Debug)]
pub(super) enum Miss {
    /// Look again when a job has finished.
    Pending,
    Failed(TierError),
}

/// The chunk that contains an offset, or the next one.
pub(super) struct Position {
    segment: SegmentInfo,
    pub(super) index: Arc<SegmentMetadata>,
    pub(super) chunk: ChunkInfo,
}

struct Failure {
    at: Instant,
    error: TierError,
    /// Keeps the failure visible in the partition's status.
    _metrics: PartitionTierMetrics,
}

pub(super) struct Cache {
    settings: CacheSettings,
    /// `remote.log.reader.threads`.
    pub(super) concurrency: usize,
    manifests: Lru<ObjectKey, Manifest>,
    /// By manifest and end offset: the lowest offset known to lead to a segment, and that segment.
    locations: Lru<(ObjectKey, Offset), (Offset, Option<SegmentInfo>)>,
    indexes: Lru<ObjectKey, Arc<SegmentMetadata>>,
    chunks: Lru<JobKey, Arc<CachedChunk>>,
    failures: Lru<JobKey, Failure>,
    /// The start time and weight of each chunk that was read ahead and not used yet.
    unread: BTreeMap<JobKey, (Instant, u64)>,
    /// The jobs that are queued or running.
    jobs: BTreeSet<JobKey>,
    queue: VecDeque<Job>,
}

impl TieredLog {
    fn key_of(&self, id: ObjectId) -> ObjectKey {
        (self.topic_id, self.name.partition, id)
    }
}

impl Cache {
    pub(super) fn new(settings: CacheSettings, concurrency: usize) -> Cache {
        Cache {
            manifests: Lru::new(MANIFESTS_MAX),
            locations: Lru::new(LOCATIONS_MAX),
            indexes: Lru::new(settings.index_bytes),
            chunks: Lru::new(settings.bytes),
            failures: Lru::new(FAILURES_MAX),
            unread: BTreeMap::new(),
            jobs: BTreeSet::new(),
            queue: VecDeque::new(),
            settings,
            concurrency,
        }
    }

    pub(super) fn job_count(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn manifest(&mut self, log: &TieredLog, purpose: Purpose) -> Result<Manifest, Miss> {
        let key = log.key_of(log.manifest.id);
        let cached = self.manifests.get(&key).cloned();
        cached.ok_or_else(|| self.request(JobKey::Manifest(key), log, Task::Manifest, purpose))
    }

    /// Returns the chunk with the first batch at or after `offset`, or `None` if there is no such
    /// batch below the local start offset. A hit starts the read-ahead.
    pub(super) fn fetch(
        &mut self,
        log: &TieredLog,
        offset: Offset,
    ) -> Result<Option<(Position, Arc<CachedChunk>)>, Miss> {
        let purpose = Purpose::Fetch(offset);
        let Some(position) = self.position(log, offset, purpose)? else {
            return Ok(None);
        };
        let chunk = self.chunk(log, &position, purpose)?;
        self.unread.remove(&chunk_key(log, &position));
        self.read_ahead(log, position.chunk.end_offset);
        Ok(Some((position, chunk)))
    }

    fn read_ahead(&mut self, log: &TieredLog, mut offset: Offset) {
        let mut ahead = 0;
        for _ in 0..READ_AHEAD_CHUNKS_MAX {
            let purpose = Purpose::ReadAhead(offset);
            if ahead >= self.settings.read_ahead_bytes {
                return;
            }
            let Ok(Some(position)) = self.position(log, offset, purpose) else {
                return;
            };
            // This queues a missing chunk and protects a cached one from eviction.
            let _ = self.chunk(log, &position, purpose);
            ahead += u64::from(position.chunk.length);
            offset = position.chunk.end_offset;
        }
    }

    fn position(
        &mut self,
        log: &TieredLog,
        mut offset: Offset,
        purpose: Purpose,
    ) -> Result<Option<Position>, Miss> {
        while offset < log.local_start_offset {
            let Some(segment) = self.segment(log, offset, purpose)? else {
                break;
            };
            let key = log.key_of(segment.id);
            let Some(index) = self.indexes.get(&key).cloned() else {
                return Err(self.request(JobKey::Index(key), log, Task::Index(segment), purpose));
            };
            if let Some(at) = index.chunk_for_offset(offset) {
                let chunk = index.chunks[at];
                let position = Position {
                    segment,
                    index,
                    chunk,
                };
                return Ok((chunk.base_offset < log.local_start_offset).then_some(position));
            }
            // Compaction removed the last batches of this segment before it was uploaded.
            offset = segment.end_offset;
        }
        Ok(None)
    }

    fn segment(
        &mut self,
        log: &TieredLog,
        offset: Offset,
        purpose: Purpose,
    ) -> Result<Option<SegmentInfo>, Miss> {
        let key = log.key_of(log.manifest.id);
        if let Some(next) = self.locations.next_key((key, offset + 1))
            && next.0 == key
            && let Some((from, segment)) = self.locations.get(&next)
            && *from <= offset
        {
            return Ok(*segment);
        }
        let task = Task::Locate(self.manifest(log, purpose)?, offset);
        Err(self.request(JobKey::Location(key, offset), log, task, purpose))
    }

    fn chunk(
        &mut self,
        log: &TieredLog,
        position: &Position,
        purpose: Purpose,
    ) -> Result<Arc<CachedChunk>, Miss> {
        let key = chunk_key(log, position);
        let cached = self.chunks.get(&key).cloned();
        let task = Task::Chunk(position.segment, position.chunk);
        cached.ok_or_else(|| self.request(key, log, task, purpose))
    }

    /// Queues a job, unless it exists, has just failed, or exceeds a limit.
    fn request(&mut self, key: JobKey, log: &TieredLog, task: Task, purpose: Purpose) -> Miss {
        if let Some(failure) = self.failures.get(&key)
            && failure.at.elapsed() < RETRY_BACKOFF
        {
            return Miss::Failed(failure.error.clone());
        }
        let is_read_ahead = matches!(purpose, Purpose::ReadAhead(_));
        if self.jobs.contains(&key) {
            if !is_read_ahead && let Some(job) = self.queue.iter_mut().find(|job| job.key == key) {
                job.purpose = purpose;
            }
            return Miss::Pending;
        }
        let is_admitted = match &task {
            _ if is_read_ahead && self.jobs.len() >= self.concurrency => false,
            Task::Chunk(_, chunk) if is_read_ahead => self.reserve_read_ahead(key, chunk),
            _ => self.queue.len() < self.settings.pending_max,
        };
        if is_admitted {
            self.jobs.insert(key);
            self.queue.push_back(Job {
                key,
                log: log.clone(),
                task,
                purpose,
            });
        }
        Miss::Pending
    }

    /// Limits unread chunks to half of the cache, so that they do not evict each other.
    fn reserve_read_ahead(&mut self, key: JobKey, chunk: &ChunkInfo) -> bool {
        self.unread
            .retain(|_, (since, _)| since.elapsed() < UNREAD_EXPIRY);
        let unread: u64 = self.unread.values().map(|(_, weight)| weight).sum();
        let weight = weight_on_disk(chunk.length.into(), self.settings.bytes);
        let fits = unread + weight <= self.settings.bytes / 2;
        if fits {
            self.unread.insert(key, (Instant::now(), weight));
        }
        fits
    }

    /// Removes the oldest eligible job from the queue. Read-ahead comes after all other jobs.
    pub(super) fn next_job(&mut self, is_eligible: impl Fn(&Job) -> bool) -> Option<Job> {
        let (at, _) = self
            .queue
            .iter()
            .enumerate()
            .filter(|(_, job)| is_eligible(job))
            .min_by_key(|(_, job)| matches!(job.purpose, Purpose::ReadAhead(_)))?;
        self.queue.remove(at)
    }

    pub(super) fn has_queued_jobs(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn fail(&mut self, job: &Job, error: TierError, metrics: PartitionTierMetrics) {
        self.jobs.remove(&job.key);
        self.unread.remove(&job.key);
        let failure = Failure {
            at: Instant::now(),
            error,
            _metrics: metrics,
        };
        self.failures.insert(job.key, failure, 1);
    }

    /// Caches the result of a job, and queues the next step towards its offset, so that a read
    /// makes progress after its fetch has ended. Returns the evicted chunks.
    pub(super) fn finish(&mut self, job: &Job, loaded: Loaded) -> Vec<Arc<CachedChunk>> {
        self.jobs.remove(&job.key);
        self.failures.remove(&job.key);
        let manifest_key = job.log.key_of(job.log.manifest.id);
        match loaded {
            Loaded::Manifest(manifest) => {
                self.manifests.insert(manifest_key, manifest, 1);
            }
            Loaded::Location(offset, segment) => {
                let end = segment.map_or(Offset(i64::MAX), |segment| segment.end_offset);
                let key = (manifest_key, end);
                let base = segment.map_or(offset, |segment| segment.base_offset);
                let known = self.locations.get(&key).map_or(base, |(from, _)| *from);
                self.locations.insert(key, (offset.min(known), segment), 1);
            }
            Loaded::Index(segment, index) => {
                let weight = index.memory_bytes().max(1024) as u64;
                let key = job.log.key_of(segment.id);
                self.indexes.insert(key, Arc::new(index), weight);
            }
            Loaded::Chunk(chunk) => {
                let weight = chunk.weight;
                return self.chunks.insert(job.key, Arc::new(chunk), weight);
            }
        }
        if let Purpose::Fetch(offset) | Purpose::ReadAhead(offset) = job.purpose
            && let Ok(Some(position)) = self.position(&job.log, offset, job.purpose)
        {
            // The result is for the next fetch.
            let _ = self.chunk(&job.log, &position, job.purpose);
        }
        Vec::new()
    }

    #[cfg(test)]
    pub(super) fn chunk_bytes(&self) -> u64 {
        self.chunks.weight()
    }
}

fn chunk_key(log: &TieredLog, position: &Position) -> JobKey {
    JobKey::Chunk(log.key_of(position.segment.id), position.chunk.base_offset)
}
