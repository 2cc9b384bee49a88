//! Reads the committed records of a log in the form that a snapshot stores.
//!
//! Invariant: the result has no aborted batch, no marker and no producer id, so a log that is
//! restored from it has no open transaction, wherever it ends.

use bytes::BytesMut;

use milena_storage::{LogReader, ReadError};
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::record::{
    AbortedTransactions, BatchHeader, append_without_producer, batches, verify_crc,
};

/// Why a log cannot be copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the local batch at offset {0} is damaged")]
    Damaged(Offset),
}

/// The batches up to an offset.
pub(super) struct Committed {
    pub(super) batches: Vec<u8>,
    pub(super) end: Offset,
    /// The leader epoch of the offset before `end`.
    pub(super) last_epoch: LeaderEpoch,
    /// The checksum of the last batch that was read, whether or not it is in `batches`.
    pub(super) last_checksum: u32,
}

/// Reads about `bytes_max` bytes from `from` on, below the last stable offset `bound`. It blocks.
pub(super) fn read(
    log: &LogReader,
    (from, bound): (Offset, Offset),
    bytes_max: usize,
) -> Result<Committed, CopyError> {
    let mut output = Vec::new();
    let mut end = from;
    let mut bytes_read = 0;
    let mut last_checksum = 0;
    while end < bound && bytes_read < bytes_max {
        let plan = log.plan(end, bytes_max - bytes_read, bound, true)?;
        if plan.is_empty() {
            end = bound;
            break;
        }
        let mut bytes = BytesMut::new();
        plan.read(&mut bytes).map_err(ReadError::from)?;
        let aborted = log.aborted_transactions(end, plan.next_offset());
        let aborted = aborted.map_err(ReadError::from)?;
        // Retention may have deleted the segment meanwhile, with its transaction index.
        log.plan(end, 0, end, false)?;
        let aborted = aborted.iter().map(|it| (it.producer_id, it.first_offset));
        let mut aborted = AbortedTransactions::new(aborted.collect());
        let mut batches = batches(&bytes);
        for batch in &mut batches {
            let intact = batch.ok().filter(|(_, batch)| verify_crc(batch));
            let (header, batch) = intact.ok_or(CopyError::Damaged(end))?;
            if !aborted.is_aborted(&header) && !header.is_control() && header.records_count > 0 {
                append_without_producer(header, batch, &mut output);
            }
            (end, last_checksum) = (header.next_offset(), header.crc);
        }
        if !batches.rest().is_empty() {
            return Err(CopyError::Damaged(end));
        }
        bytes_read += bytes.len();
    }
    Ok(Committed {
        batches: output,
        end,
        last_epoch: log.epoch_for(end + -1).unwrap_or(LeaderEpoch::NONE),
        last_checksum,
    })
}

/// Returns the checksum of the batch that ends at `end`, if there is one. It blocks.
pub(super) fn checksum_before(log: &LogReader, end: Offset) -> Option<u32> {
    let mut bytes = BytesMut::new();
    let plan = log.plan(end + -1, 0, end, true).ok()?;
    plan.read(&mut bytes).ok()?;
    let header = BatchHeader::parse(&bytes).ok()?;
    (header.next_offset() == end).then_some(header.crc)
}
