//! Tells damage from an interrupted write.
//!
//! A killed process leaves at most one incomplete batch. Anything else was once intact, and may
//! have been committed. A power loss can also destroy batches, but changes no field of a valid one.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::scan::{Located, Torn};
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::record::{BatchHeader, HEADER_SIZE, verify_crc};

use super::context::{DamagedTail, RecoveryContext};

/// How much of an incomplete batch is searched for its real end.
const SEARCHED_BYTES_MAX: u64 = 16 << 20;
/// The number of possible ends whose checksum is computed.
const CANDIDATES_MAX: usize = 64;

/// The expectations for the fields of a segment's batches that no checksum covers.
pub(super) struct Plausibility {
    /// The checkpoint, which is written before the first batch of each epoch.
    pub(super) epochs: LeaderEpochs,
    pub(super) file: Arc<dyn DiskFile>,
    /// The base offset of the next segment, or else the recovery point.
    pub(super) known_end: Offset,
    /// Whether a power loss is excluded. One can take the newest epochs from the checkpoint.
    pub(super) is_complete: bool,
    /// The batches of lower epochs were copied from a source that may omit offsets, as Redpanda does.
    pub(super) first_own_epoch: Option<LeaderEpoch>,
}

impl Plausibility {
    /// Whether a batch with a valid checksum may follow offset `expected`.
    pub(super) fn accepts(&mut self, batch: &Located, expected: Offset) -> bool {
        let header = &batch.header;
        let successor = || {
            let mut bytes = [0; HEADER_SIZE];
            self.file.read_exact_at(&mut bytes, batch.end()).ok()?;
            BatchHeader::parse(&bytes).ok()
        };
        let epoch = header.partition_leader_epoch;
        let is_copied = Some(epoch) < self.first_own_epoch;
        let has_jumped = header.base_offset > expected
            && match successor() {
                // In a complete log, the overlap becomes a damaged range.
                Some(next) => !self.is_complete && next.base_offset < header.next_offset(),
                None => !is_copied && header.next_offset() > self.known_end,
            };
        if !self.is_complete
            && self.epochs.latest().is_some_and(|it| it.epoch < epoch)
            && successor().is_some_and(|next| next.partition_leader_epoch >= epoch)
        {
            self.epochs.note_batch(epoch, header.base_offset);
        }
        !has_jumped
            && self
                .epochs
                .epoch_for(header.base_offset)
                .is_none_or(|it| it == epoch)
    }
}

/// Corrects the reason for which a scan has stopped at `position`, if only a field of an otherwise
/// intact batch is wrong.
pub(super) fn classify(
    torn: Torn,
    file: &dyn DiskFile,
    position: u64,
) -> Result<Torn, StorageError> {
    const MAGIC_POSITION: usize = 16;
    let length = (file.length()? - position).min(SEARCHED_BYTES_MAX) as usize;
    if !matches!(torn, Torn::Partial | Torn::Format(_)) || length < HEADER_SIZE {
        return Ok(torn);
    }
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, position)?;
    bytes[MAGIC_POSITION] = 2;
    let Ok(header) = BatchHeader::parse(&bytes) else {
        return Ok(torn);
    };
    let next = header.next_offset().0.to_be_bytes();
    let ends = (HEADER_SIZE..length).filter(|end| bytes[*end..].starts_with(&next));
    let mut ends = ends.take(CANDIDATES_MAX).chain([header.size().min(length)]);
    let is_whole = ends.any(|end| verify_crc(&bytes[..end]));
    Ok(if is_whole {
        Torn::Checksum(header.base_offset)
    } else {
        torn
    })
}

/// Fails if the log must not be shortened.
pub(super) fn permit_cut(context: &RecoveryContext<'_>, why: &str) -> Result<(), StorageError> {
    if context.options.damaged_tail != DamagedTail::Refuse {
        return Ok(());
    }
    let detail = format!("{why}; its end will be replicated again once another replica leads");
    Err(StorageError::corrupt(context.directory, detail))
}
