//! Finds the records that a replica has lost with a whole segment, or with the end of one.
//!
//! Such a loss looks like a gap that compaction or retention has left. Invariant: it counts as
//! damage only if another in-sync replica has an offset in the gap.

use std::ops::Range;

use super::error::FollowError;
use super::parts::RepairerParts;
use super::requests;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use milena_net::connector::Connector;
use milena_storage::{LogReader, StorageError};
use milena_wire::model::{ErrorCode, Offset, TopicPartition};
use milena_wire::record::batches;

/// The size of a read from a range, which may begin with batches that compaction has emptied.
const RANGE_READ_BYTES: u64 = 64 << 10;

/// Returns whether a log lacks records that another replica has, or `None` if that is unknown.
pub(super) async fn lacks_records(
    dir: &LogDir,
    parts: &RepairerParts,
    name: &TopicPartition,
    log: &OpenLog,
) -> Option<bool> {
    let Some((key, partition)) = parts.partition(name).filter(|it| it.1.replicas.len() > 1) else {
        return Some(false);
    };
    let gaps = last_offsets_of_gaps(dir, &log.reader).await.ok()?;
    let start = log.reader.log_start_offset();
    let lost_start = Some(log.gauges.gaps().confirmed_start(start)..start)
        .filter(|it| !it.is_empty() && partition.remote().is_none());
    if gaps.is_empty() && lost_start.is_none() {
        return Some(false);
    }
    // A new copy would come from the leader.
    let mut others = partition.isr.to_vec();
    others.sort_by_key(|id| *id != partition.leader);
    let sources = Vec::from_iter(others.into_iter().filter_map(|id| parts.connect(id)));
    if sources.is_empty() {
        return None;
    }
    // Every follower would delete these offsets, so all of them are asked.
    if let Some(lost) = lost_start {
        for source in &sources {
            let first = requests::local_start(source, (&name.topic, name.partition));
            let range = first.await.ok()?.max(lost.start)..lost.end;
            if !range.is_empty() && has_records(source, parts, key, range).await.ok()? {
                return Some(true);
            }
        }
    }
    for offset in gaps {
        match any_has_offset(&sources, parts, key, offset).await.ok()? {
            Some(true) => return Some(true),
            None if log.gauges.gaps().is_lost() => return None,
            Some(false) | None => {}
        }
    }
    Some(false)
}

/// Returns the result of the first replica that can read at `offset`, or `None` if all of them are
/// damaged there or withhold the same gap. They may be waiting for this replica's result.
async fn any_has_offset(
    sources: &[Connector],
    parts: &RepairerParts,
    key: PartitionKey,
    offset: Offset,
) -> Result<Option<bool>, FollowError> {
    for source in sources {
        match has_records(source, parts, key, offset..offset + 1).await {
            Err(FollowError::Rejected(ErrorCode::OffsetOutOfRange)) => return Ok(Some(false)),
            Err(FollowError::Rejected(
                ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage,
            )) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

/// Returns whether a replica has a record in `range`. Fails if its high watermark hides that.
async fn has_records(
    source: &Connector,
    parts: &RepairerParts,
    key: PartitionKey,
    range: Range<Offset>,
) -> Result<bool, FollowError> {
    let bytes = if range.end - range.start > 1 {
        RANGE_READ_BYTES
    } else {
        1
    };
    let request = requests::read(key, range.start, bytes);
    let response = source.send_encoded(request, parts.timeout).await;
    let (found, high_watermark) = requests::batches_and_high_watermark(response)?;
    let has_any = batches(&found)
        .map_while(Result::ok)
        .any(|(header, _)| header.base_offset < range.end && header.records_count > 0);
    if !has_any && high_watermark < range.end {
        return Err(FollowError::Rejected(ErrorCode::OffsetNotAvailable));
    }
    Ok(has_any)
}

/// Checks the last offset of each closed segment, with one disk job each.
async fn last_offsets_of_gaps(dir: &LogDir, log: &LogReader) -> Result<Vec<Offset>, StorageError> {
    let [active] = log.segments_of([log.log_end_offset()]);
    let bases = std::iter::successors(log.segment_behind(None), |it| log.segment_behind(Some(*it)));
    let mut gaps = Vec::new();
    for last in bases
        .take_while(|it| *it < active)
        .chain([active])
        .map(|it| it + -1)
    {
        if last < log.log_start_offset() {
            continue;
        }
        let reader = log.clone();
        match dir.device.run(move || reader.batch_header(last)).await {
            Ok(None) | Err(StorageError::NotFound { .. }) => gaps.push(last),
            // An inspection finds the extent of that damage.
            Err(StorageError::Corrupt { .. }) => log.suspect(last),
            Ok(Some(_)) => {}
            Err(error) => return Err(error),
        }
    }
    gaps.retain(|it| *it >= log.log_start_offset());
    Ok(gaps)
}
