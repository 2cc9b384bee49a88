//! Decides what a replica of a tiered partition copies, deletes and takes from the remote tier
//! (KIP-405).
//!
//! Each decision is a function of the committed [`RemoteLog`] and of the local log. There is no
//! other state, so a new leader has nothing to rebuild. `actors::tiering` runs the steps.
//!
//! Invariants:
//! - Only records below the last stable offset are copied.
//! - A local segment is deleted only if the committed state covers it: it is copied, or it is below
//!   the committed log start offset.
//! - Total retention counts every record at most once.
//! - The tier has only committed records. A replica that contradicts it discards its local log.

use std::ops::Range;

use milena_wire::model::{LeaderEpoch, Offset, RemoteLog, RemoteLogChange, Timestamp};

/// A limit by age and by size. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Limits {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

/// The settings of a tiered topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TierSettings {
    /// The retention of the whole log.
    pub retention: Limits,
    /// The retention of local segments that are copied.
    pub local_retention: Limits,
    /// A segment is copied once it reaches this age, or once this many bytes follow it (KIP-1241).
    pub copy_lag: Limits,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
}

/// A closed local segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalSegment {
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
    pub size: u64,
    /// The timestamp by which the segment expires.
    pub timestamp: Timestamp,
}

/// The part of the leader's local log that is neither copied nor deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalLog {
    /// The local log start offset.
    pub start: Offset,
    /// The oldest closed segments that end above [`RemoteLog::resume_offset`].
    pub segments: Vec<LocalSegment>,
    /// The size of all segments that end above that offset, including the active one.
    pub bytes: u64,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
}

/// The next step of copying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyStep {
    /// Remove all segments, because tiering was disabled after they were copied.
    Discard,
    /// Remove the segments below this log start offset.
    Trim(Offset),
    /// Continue the tier at the local log start offset, because the records before it are not here.
    Skip(Offset),
    /// Copy this segment, without the batches that the tier already has.
    Copy(LocalSegment),
}

/// The next step of total retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionStep {
    /// Commit this change. It needs no access to the object store.
    Commit(RemoteLogChange),
    /// Advance the log start offset past the leading remote segments that have expired or fit into
    /// the excess.
    SearchManifest {
        expired_before: Option<Timestamp>,
        excess_bytes: u64,
    },
}

/// The offsets of a replica's local log, for comparison with the tier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaLog {
    pub offsets: Range<Offset>,
    /// The local leader epoch of the record before [`RemoteLog::end`], if it is known.
    pub epoch_at_remote_end: Option<LeaderEpoch>,
}

/// Returns the next step of copying. The manifest covers the offsets `manifest`. `settings` is
/// `None` if the topic is no longer tiered.
pub fn next_copy_step(
    settings: Option<&TierSettings>,
    remote: &RemoteLog,
    manifest: Range<Offset>,
    local: &LocalLog,
    now: Timestamp,
) -> Option<CopyStep> {
    if remote.end == Offset::ZERO && manifest.end > Offset::ZERO {
        return Some(CopyStep::Discard);
    }
    let settings = settings?;
    // Trim first, so that a segment that cannot be copied does not block deletion.
    if remote.segments > 0 && remote.log_start > manifest.start {
        return Some(CopyStep::Trim(remote.log_start));
    }
    if local.start > remote.resume_offset() {
        return Some(CopyStep::Skip(local.start));
    }
    let segment = local.segments.first()?;
    debug_assert!(segment.end_offset > remote.resume_offset());
    let may_copy = !settings.is_copy_disabled
        && segment.end_offset <= local.last_stable_offset
        && has_reached_lag(settings.copy_lag, segment, local, now);
    may_copy.then_some(CopyStep::Copy(*segment))
}

fn has_reached_lag(lag: Limits, segment: &LocalSegment, local: &LocalLog, now: Timestamp) -> bool {
    let age_ms = now.0.saturating_sub(segment.timestamp.0);
    let bytes_after = local.bytes.saturating_sub(segment.size);
    // A timestamp in the future must not hold back the copy, and with it the local deletion.
    lag == Limits::default()
        || lag.ms.is_some_and(|ms| age_ms >= ms || age_ms < 0)
        || lag.bytes.is_some_and(|bytes| bytes_after >= bytes)
}

/// Returns the next step that enforces the retention of the whole log.
pub fn next_retention_step(
    settings: &TierSettings,
    remote: &RemoteLog,
    local: &LocalLog,
    now: Timestamp,
) -> Option<RetentionStep> {
    let limits = settings.retention;
    let expired_before = limits.ms.map(|ms| Timestamp(now.0.saturating_sub(ms)));
    let is_expired = |timestamp| expired_before.is_some_and(|before| timestamp < before);
    let mut excess_bytes = limits
        .bytes
        .map_or(0, |bytes| total_bytes(remote, local).saturating_sub(bytes));
    let mut start = remote.log_start;
    if remote.has_records() {
        let is_obsolete = remote.segments == 0
            || is_expired(remote.newest)
            || fits(remote.size_bytes, excess_bytes);
        if !is_obsolete {
            let search = RetentionStep::SearchManifest {
                expired_before,
                excess_bytes,
            };
            return (expired_before.is_some() || excess_bytes > 0).then_some(search);
        }
        start = remote.end;
        excess_bytes = excess_bytes.saturating_sub(remote.size_bytes);
    }
    for segment in &local.segments {
        let is_obsolete = is_expired(segment.timestamp) || fits(segment.size, excess_bytes);
        if !is_obsolete || segment.end_offset > local.high_watermark {
            break;
        }
        start = segment.end_offset;
        excess_bytes = excess_bytes.saturating_sub(segment.size);
    }
    let advance = RetentionStep::Commit(RemoteLogChange::AdvanceStart(start));
    (start > remote.log_start).then_some(advance)
}

fn fits(size: u64, excess_bytes: u64) -> bool {
    excess_bytes > 0 && size <= excess_bytes
}

/// Returns a lower bound of the size of the whole log. Replicas roll at different offsets, so the
/// first local segment may be copied in part. It then counts only with that part.
fn total_bytes(remote: &RemoteLog, local: &LocalLog) -> u64 {
    if !remote.has_records() {
        return local.bytes;
    }
    let uncopied = match local.segments.first() {
        Some(first) if first.base_offset < remote.end => local.bytes.saturating_sub(first.size),
        Some(_) => local.bytes,
        // The active segment may be copied in part too.
        None => 0,
    };
    remote.size_bytes.saturating_add(uncopied)
}

impl ReplicaLog {
    /// Whether the log has another record than the tier at the tier's last offset.
    fn diverges_from(&self, remote: &RemoteLog) -> bool {
        let epochs = self.epoch_at_remote_end.zip(remote.last_epoch);
        remote.has_records()
            && self.offsets.contains(&(remote.end + -1))
            && epochs.is_some_and(|(local, remote)| local != remote)
    }

    /// Whether a leader may append to this log. If not, it was elected uncleanly or has lost
    /// records, and must restart its log at [`RemoteLog::resume_offset`].
    pub fn continues(&self, remote: &RemoteLog) -> bool {
        self.offsets.end >= remote.resume_offset() && !self.diverges_from(remote)
    }

    /// Returns the offset below which local retention may delete segments.
    pub fn deletable_end(&self, remote: &RemoteLog) -> Offset {
        // A diverging log keeps the record that proves the divergence.
        if self.diverges_from(remote) {
            remote.log_start
        } else {
            remote.resume_offset()
        }
    }
}

/// Whether a follower must restart at the end of the tier instead of fetching at `offset`.
/// `first_epoch` is the leader epoch at the leader's `local_start`.
pub fn has_moved_to_tier(
    remote: &RemoteLog,
    (local_start, first_epoch): (Offset, Option<LeaderEpoch>),
    (offset, last_fetched_epoch): (Offset, Option<LeaderEpoch>),
) -> bool {
    if offset > local_start || local_start > remote.resume_offset() {
        return false;
    }
    if offset < local_start {
        return true;
    }
    // The leader has no epochs below its local log, so it cannot check an older one for divergence.
    let is_older = last_fetched_epoch.is_some() && last_fetched_epoch < first_epoch;
    let matches_tier = offset == remote.end && last_fetched_epoch == remote.last_epoch;
    remote.has_records() && is_older && !matches_tier
}

#[cfg(test)]
mod tests;
