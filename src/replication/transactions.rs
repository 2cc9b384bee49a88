//! Computes the last stable offset from a partition's transactions.
//!
//! The log reports them whenever one begins or ends. Invariant: a transaction blocks
//! `read_committed` consumers until its marker is below the high watermark (Kafka's
//! `ProducerStateManager.firstUnstableOffset`).

use milena_wire::model::Offset;

/// A transaction whose marker is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedTransaction {
    pub first_offset: Offset,
    /// The offset of the commit or abort marker.
    pub marker: Offset,
}

/// The transactions that can hold back the last stable offset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    /// The first offset of the oldest open transaction.
    pub first_open: Option<Offset>,
    /// Ended transactions, including at least all whose markers are not committed yet.
    pub ended: Vec<EndedTransaction>,
}

impl Transactions {
    /// Returns the first offset of the earliest open or uncommitted transaction, or else the high
    /// watermark.
    pub(super) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.ended
            .iter()
            .filter(|ended| ended.marker >= high_watermark)
            .map(|ended| ended.first_offset)
            .chain(self.first_open)
            .fold(high_watermark, Offset::min)
    }
}
