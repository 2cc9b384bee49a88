//! The decisions of a mirror partition's leader about what its source has sent.
//!
//! Invariant: none of them discards a record. Whatever would is a [`Failure`] for the operator.

use std::time::Duration;

use crate::fetcher::Position;
use milena_wire::model::mirror::{Failure, PartitionState, Realignment};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchError, batches};

/// The leading batches of a response that a log can store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usable {
    pub bytes: usize,
    /// Whether compaction has removed a record among them or before them.
    pub has_gap: bool,
    /// Their largest timestamp.
    pub newest: Timestamp,
}

/// Why the batch at an offset cannot be copied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnusableBatch {
    #[error(
        "the records at offset {0} have the message format of Kafka 0.10 or older, which cannot be copied; delete them in the source, or wait for its retention"
    )]
    OldFormat(Offset),
    #[error("the batch at offset {0} has no leader epoch, so replicas could diverge unnoticed")]
    NoEpoch(Offset),
    #[error("the source sent the batch at offset {0} before its high watermark had reached it")]
    Early(Offset),
    #[error("the source sent an invalid batch at offset {0}")]
    Invalid(Offset),
}

/// Examines the batches that were fetched `from` an offset. The log verifies their checksums.
///
/// # Errors
/// If the first batch cannot be stored.
pub fn usable_batches(
    records: &[u8],
    from: Offset,
    high_watermark: Offset,
) -> Result<Usable, UnusableBatch> {
    let mut usable = Usable {
        bytes: 0,
        has_gap: false,
        newest: Timestamp::NONE,
    };
    let mut next = from;
    for batch in batches(records) {
        let header = match batch {
            Err(BatchError::Magic(0 | 1)) => Err(UnusableBatch::OldFormat(next)),
            Err(_) => Err(UnusableBatch::Invalid(next)),
            // A source can read its high watermark before the batches, so one may end above it.
            Ok((it, _)) if it.base_offset >= high_watermark => Err(UnusableBatch::Early(next)),
            Ok((it, _)) if it.partition_leader_epoch.0 < 0 => Err(UnusableBatch::NoEpoch(next)),
            Ok((header, _)) => Ok(header),
        };
        let header = match header {
            Ok(header) => header,
            Err(error) if usable.bytes == 0 => return Err(error),
            Err(_) => break,
        };
        usable.bytes += header.size();
        usable.has_gap |=
            header.base_offset > next || header.records_count <= header.last_offset_delta;
        usable.newest = usable.newest.max(header.max_timestamp);
        next = header.next_offset();
    }
    Ok(usable)
}

/// Whether a gap can hide a tombstone or a marker for records that were already copied.
///
/// A source keeps both for `delete_retention` after it has removed what they supersede. That was
/// after `complete_at`: the start of the copy, or a later time whose records the log has.
pub fn may_miss_tombstones(
    complete_at: Timestamp,
    delete_retention: Duration,
    now: Timestamp,
) -> bool {
    u128::try_from(now.0.saturating_sub(complete_at.0))
        .is_ok_and(|ms| ms > delete_retention.as_millis())
}

/// The state of a source that has rejected a fetch offset as out of range.
#[derive(Debug, Clone, Copy)]
pub struct OutOfRange {
    pub source_start: Offset,
    pub source_end: Offset,
    /// Where the source's current leader epoch ends in the local log, if that has later epochs.
    pub end_of_source_epoch: Option<Offset>,
}

impl OutOfRange {
    /// Returns the partition's next state, or `None` if the fetch should be repeated. With
    /// `may_skip`, the operator has accepted that the source deletes records before they are copied.
    pub fn decide(self, position: Position, may_skip: bool) -> Option<PartitionState> {
        let Position {
            log_start, log_end, ..
        } = position;
        let source_start = self.source_start;
        if log_end < source_start {
            return Some(if may_skip || log_start == log_end {
                PartitionState::Realigning(Realignment::SkipTo(source_start))
            } else {
                PartitionState::Failed(Failure::RecordsDeleted {
                    log_end,
                    source_start,
                })
            });
        }
        let offset = self
            .source_end
            .min(self.end_of_source_epoch.unwrap_or(log_end));
        diverged(offset, log_end)
    }
}

/// Returns the state of a log whose records from `offset` on are not the source's.
pub fn diverged(offset: Offset, log_end: Offset) -> Option<PartitionState> {
    let offset = offset.max(Offset::ZERO);
    (offset < log_end).then_some(PartitionState::Failed(Failure::Diverged {
        offset,
        log_end,
    }))
}

/// Returns the diverging epoch that a source without KIP-595 would have sent. `found` is its
/// response to OffsetForLeaderEpoch for the position's last epoch.
pub fn diverging_epoch(
    position: Position,
    found: (LeaderEpoch, Offset),
) -> Option<(LeaderEpoch, Offset)> {
    let is_known = found.0 != LeaderEpoch::NONE && found.1 >= Offset::ZERO;
    crate::diverging_epoch(position.last_epoch?, position.log_end, found).filter(|_| is_known)
}

#[cfg(test)]
mod tests;
