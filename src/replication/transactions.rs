//! The transactions that keep readers of committed data back.
//!
//! The log tells of them whenever one begins or ends. Invariant: a transaction holds readers back
//! until its marker is below the high watermark (`ProducerStateManager.firstUnstableOffset`).

use milena_wire::model::Offset;

/// A transaction whose marker is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedTransaction {
    /// Its first record.
    pub first_offset: Offset,
    /// Its marker.
    pub marker: Offset,
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    /// Where the oldest open one begins.
    pub first_open: Option<Offset>,
    /// Those that ended, at least all whose markers are not committed.
    pub ended: Vec<EndedTransaction>,
}

impl Transactions {
    /// The first offset of a transaction of which readers must not know the end yet, or the high
    /// watermark.
    pub(super) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let ended = self.ended.iter();
        let unstable = ended.filter(|ended| ended.marker >= high_watermark);
        unstable
            .map(|ended| ended.first_offset)
            .chain(self.first_open)
            .fold(high_watermark, Offset::min)
    }
}
