//! Looks up timestamps and leader epochs below the local start offset, for ListOffsets and
//! OffsetForLeaderEpoch.
//!
//! The lookups wait for the store without occupying a thread, and all of a request's lookups share
//! one deadline.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::errors::tier_code;
use crate::gateway::Gateway;
use milena_actors::partition::lookup::{find, tiered_log};
use milena_actors::partition::messages::{PartitionKey, View};
use milena_storage::TimestampedOffset;
use milena_tier::reader::{ReadLimits, TierReader, TieredLog};
use milena_tier::{Manifest, TierError};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

/// The cap on the configured timeouts, which keeps deadlines representable.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The part of a partition's log that is only in the remote tier.
pub(super) struct ColdRange<'a> {
    reader: Option<&'a TierReader>,
    log: TieredLog,
    log_start_offset: Offset,
    /// An upper bound of the timestamps in the range.
    newest: Timestamp,
    /// When the request began.
    started: Instant,
}

impl<'a> ColdRange<'a> {
    /// Returns the current cold range of a partition, if it has one. Records only move from the
    /// local log to the tier, so searching the local log first and this range second misses none.
    pub(super) fn of(
        gateway: &'a Gateway,
        key: PartitionKey,
        view: &View,
        started: Instant,
    ) -> Option<ColdRange<'a>> {
        view.remote?;
        // The image is read second, so that it covers all deleted local segments.
        let local_start = view.log.log_start_offset();
        let image = gateway.data.router.newest(&gateway.image);
        let (topic, partition) = find(&image, &key)?;
        let remote = partition.remote()?;
        let name = TopicPartition::new(topic.name.clone(), key.1);
        Some(ColdRange {
            reader: gateway.data.router.tier_reader(),
            log: tiered_log(key.0, name, remote, local_start)?,
            log_start_offset: remote.log_start,
            newest: remote.newest,
            started,
        })
    }

    /// Whether a record may have a timestamp of at least `target`. The store is not contacted, so
    /// lookups of recent timestamps work while it is unavailable.
    pub(super) fn may_reach(&self, target: Timestamp) -> bool {
        target <= self.newest
    }

    /// Returns the manifest, waiting for up to `remote.list.offsets.request.timeout.ms`.
    pub(super) async fn manifest(&self) -> Result<Manifest, ErrorCode> {
        let timeout = |limits: ReadLimits| limits.list_offsets_timeout;
        self.run(timeout, |reader| reader.manifest(&self.log)).await
    }

    /// Returns the manifest if it arrives within `remote.fetch.max.wait.ms`.
    pub(super) async fn manifest_if_available(&self) -> Option<Manifest> {
        let timeout = |limits: ReadLimits| limits.fetch_wait;
        let manifest = self.run(timeout, |reader| reader.manifest(&self.log));
        manifest.await.ok()
    }

    /// Returns the first record with a timestamp of at least `target`.
    pub(super) async fn search(
        &self,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let timeout = |limits: ReadLimits| limits.list_offsets_timeout;
        self.run(timeout, |reader| {
            reader.offset_for_timestamp(&self.log, self.log_start_offset, target)
        })
        .await
    }

    async fn run<T, F: Future<Output = Result<T, TierError>>>(
        &self,
        timeout: impl FnOnce(ReadLimits) -> Duration,
        lookup: impl FnOnce(&'a TierReader) -> F,
    ) -> Result<T, ErrorCode> {
        let reader = self.reader.ok_or(ErrorCode::KafkaStorageError)?;
        let deadline = self.started + timeout(reader.limits()).min(TIMEOUT_MAX);
        match timeout_at(deadline, lookup(reader)).await {
            Ok(result) => result.map_err(|error| tier_code(&error)),
            Err(_) => Err(ErrorCode::RequestTimedOut),
        }
    }
}
