//! Builds the offset map from the dirty segments of a log (Kafka's `Cleaner.buildOffsetMap`).

use std::ops::ControlFlow;

use milena_wire::model::Offset;

use super::batch_reader::BatchReader;
use super::decoder::{Decoder, InputBatch};
use super::offset_map::Put;
use super::transactions::Transactions;
use super::{CleaningError, CleaningStats, OffsetMap, Pace};

/// Adds the keys of dirty segments to an [`OffsetMap`], one segment at a time.
#[derive(Debug)]
pub(crate) struct OffsetMapBuilder<'a> {
    pub(crate) map: &'a mut OffsetMap,
    pub(crate) first_dirty_offset: Offset,
    pub(crate) transactions: Transactions,
    /// The last offset that the map fully covers.
    pub(crate) until: Offset,
    pub(crate) decoder: &'a mut Decoder,
    pub(crate) stats: &'a mut CleaningStats,
}

impl OffsetMapBuilder<'_> {
    /// Adds one segment. Returns `false` if the map is full, in which case it covers the batches
    /// before the one that did not fit.
    pub(crate) fn add_segment(
        &mut self,
        source: &mut BatchReader<'_>,
        pace: &mut dyn Pace,
    ) -> Result<bool, CleaningError> {
        let path = source.path();
        while let Some((located, bytes)) = source.next(pace)? {
            let header = &located.header;
            self.stats.map_bytes_read += bytes.len() as u64;
            let records = u64::try_from(header.records_count).unwrap_or(0);
            self.stats.map_records_read += records;
            let batch = InputBatch {
                located: &located,
                bytes,
                path: &path,
            };
            if header.is_control() {
                let control = self.decoder.control_type(batch)?;
                self.transactions.on_control(header, control);
            } else if !self.transactions.on_records(header) && !self.add_records(batch)? {
                return if self.until < self.first_dirty_offset {
                    Err(CleaningError::MapTooSmall {
                        offset: header.base_offset,
                        keys_max: self.map.keys_max() as u64,
                    })
                } else {
                    Ok(false)
                };
            }
            self.until = self.until.max(header.last_offset());
        }
        Ok(true)
    }

    fn add_records(&mut self, batch: InputBatch<'_>) -> Result<bool, CleaningError> {
        let base_offset = batch.located.header.base_offset;
        let full = self.decoder.visit(batch, |record| {
            let offset = base_offset + i64::from(record.offset_delta);
            if let Some(key) = record.key
                && offset >= self.first_dirty_offset
                && self.map.put(key, offset) == Put::Full
            {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        Ok(full.is_none())
    }
}
