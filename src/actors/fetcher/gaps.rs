//! Finds the records that a replica has lost with a whole segment, or with the end of one.
//!
//! Such a loss looks like a gap that compaction or retention has left. Invariant: it counts as
//! damage only if another in-sync replica has an offset in the gap.

use super::error::FollowError;
use super::parts::RepairerParts;
use super::requests;
use crate::log_dir::LogDir;
use milena_storage::{LogReader, StorageError};
use milena_wire::model::{ErrorCode, Offset, TopicPartition};
use milena_wire::record::BatchHeader;

/// Returns whether a log lacks records that another replica has, or `None` if none responds.
/// `lost_start` is an offset that the log has lost at its start since the previous run.
pub(super) async fn lacks_records(
    dir: &LogDir,
    parts: &RepairerParts,
    (name, log): (&TopicPartition, &LogReader),
    lost_start: Option<Offset>,
) -> Option<bool> {
    let Some((key, partition)) = parts.partition(name).filter(|it| it.1.replicas.len() > 1) else {
        return Some(false);
    };
    let mut gaps = last_offsets_of_gaps(dir, log).await.ok()?;
    gaps.extend(
        lost_start.filter(|it| *it < log.log_start_offset() && partition.remote().is_none()),
    );
    if gaps.is_empty() {
        return Some(false);
    }
    // A new copy would come from the leader.
    let mut sources = [partition.leader]
        .into_iter()
        .chain(partition.isr.iter().copied());
    let source = sources.find_map(|id| parts.connect(id))?;
    for offset in gaps {
        let response = source
            .send_encoded(requests::read(key, offset, 1), parts.timeout)
            .await;
        match requests::batches(response).map(|bytes| BatchHeader::parse(&bytes)) {
            Ok(Ok(first)) if first.base_offset <= offset && first.records_count > 0 => {
                return Some(true);
            }
            Ok(_) | Err(FollowError::Rejected(ErrorCode::OffsetOutOfRange)) => {}
            Err(_) => return None,
        }
    }
    Some(false)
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
