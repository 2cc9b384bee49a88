//! Finds the first record at or after a timestamp in the remote tier, for ListOffsets.
//!
//! A search downloads one chunk, bypasses the chunk cache, and has its own concurrency limit, so
//! that searches and fetches do not starve each other.

use std::ops::Range;

use crate::locks::lock;
use milena_storage::TimestampedOffset;
use milena_telemetry::tier_metrics::{PartitionTierMetrics, TierCount};
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::{RecordFault, Scratch, batches, records};

use super::{TierReader, TieredLog};
use crate::{Manifest, Tier, TierError};

/// A safety limit for corrupt data. The real decompression limit was enforced on append.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

impl TierReader {
    /// Returns the first record from `log_start_offset` up to the local start offset whose
    /// timestamp is at least `target`.
    pub async fn offset_for_timestamp(
        &self,
        log: &TieredLog,
        log_start_offset: Offset,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, TierError> {
        let manifest = self.manifest(log).await?;
        if manifest.max_timestamp() < target {
            return Ok(None);
        }
        let shared = &self.shared;
        let _permit = shared.searches.acquire().await;
        let tier = lock(&shared.running).as_ref().map(|it| it.tier.clone());
        let tier = tier.ok_or(TierError::Stopped)?;
        let metrics = shared.metrics.partition(&log.name);
        let offsets = log_start_offset..log.local_start_offset;
        search(&tier, log, &manifest, offsets, target, &metrics)
            .await
            .inspect_err(|error| shared.report_failure(log, None, &metrics, error))
    }
}

async fn search(
    tier: &Tier,
    log: &TieredLog,
    manifest: &Manifest,
    mut offsets: Range<Offset>,
    target: Timestamp,
    metrics: &PartitionTierMetrics,
) -> Result<Option<TimestampedOffset>, TierError> {
    let partition = tier.partition(log.topic_id, log.name.partition);
    while !offsets.is_empty()
        && let Some(segment) = partition
            .segment_for_timestamp(manifest, target, offsets.start)
            .await?
        && segment.base_offset < offsets.end
    {
        metrics.add(TierCount::FetchRequests, 1);
        let index = partition.load_segment(&segment).await?;
        // A chunk has no match if its matching records are below the log start offset.
        while let Some(at) = index.chunk_for_timestamp(target, offsets.start) {
            let chunk = &index.chunks[at];
            metrics.add(TierCount::FetchRequests, 1);
            let bytes = partition.read_chunk(&segment, chunk).await?;
            metrics.add(TierCount::FetchBytes, chunk.length.into());
            metrics.read_succeeded(Some(segment.base_offset));
            let from = offsets.start;
            let scan = move || find_in_batches(&bytes, from, target);
            let found = tier.blocking().run(scan).await?;
            let found = found.map_err(|fault| TierError::Corrupt {
                key: format!("the remote segment at offset {}", segment.base_offset),
                detail: fault.to_string(),
            })?;
            if let Some(found) = found {
                return Ok((found.offset < offsets.end).then_some(found));
            }
            offsets.start = chunk.end_offset;
        }
        offsets.start = segment.end_offset;
    }
    Ok(None)
}

fn find_in_batches(
    bytes: &[u8],
    from: Offset,
    target: Timestamp,
) -> Result<Option<TimestampedOffset>, RecordFault> {
    let mut scratch = Scratch::new();
    for (header, batch) in batches(bytes).map_while(Result::ok) {
        if header.max_timestamp < target || header.next_offset() <= from {
            continue;
        }
        let mut reader = records(&header, batch, DECOMPRESSED_BYTES_MAX, &mut scratch)?;
        while let Some(record) = reader.next()? {
            let found = TimestampedOffset {
                timestamp: header.record_timestamp(record.timestamp_delta),
                offset: header.base_offset + i64::from(record.offset_delta),
                leader_epoch: header.partition_leader_epoch,
            };
            if found.timestamp >= target && found.offset >= from {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}
