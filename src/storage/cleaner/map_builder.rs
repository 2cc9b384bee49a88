//! Builds the offset map from the dirty segments of a log (Kafka's `Cleaner.buildOffsetMap`).

use std::path::Path;

use crate::segment::scan::Located;
use milena_wire::model::Offset;
use milena_wire::record::{ControlType, RecordFault, Scratch, plain_records};

use super::batch_reader::{BATCH_BYTES_MAX, BatchReader};
use super::offset_map::Put;
use super::transactions::Transactions;
use super::{CleaningError, CleaningStats, OffsetMap, Pace};

/// Reusable buffers for decoding the records of a batch.
#[derive(Debug)]
pub(crate) struct DecodeBuffers {
    pub(crate) scratch: Scratch,
    pub(crate) plain: Vec<u8>,
    /// The maximum size of a batch after decompression.
    pub(crate) bytes_max: usize,
}

impl Default for DecodeBuffers {
    fn default() -> DecodeBuffers {
        DecodeBuffers {
            scratch: Scratch::new(),
            plain: Vec::new(),
            bytes_max: BATCH_BYTES_MAX,
        }
    }
}

/// Adds the keys of dirty segments to an [`OffsetMap`], one segment at a time.
#[derive(Debug)]
pub(crate) struct OffsetMapBuilder<'a> {
    pub(crate) map: &'a mut OffsetMap,
    pub(crate) first_dirty_offset: Offset,
    pub(crate) transactions: Transactions,
    /// The last offset that the map fully covers.
    pub(crate) until: Offset,
    pub(crate) decode: &'a mut DecodeBuffers,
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
            if header.is_control() {
                let control = control_type(&located, bytes, self.decode, &path)?;
                self.transactions.on_control(header, control);
            } else if !self.transactions.on_records(header)
                && !self.add_records(&located, bytes, &path)?
            {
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

    fn add_records(
        &mut self,
        located: &Located,
        bytes: &[u8],
        path: &Path,
    ) -> Result<bool, CleaningError> {
        let header = &located.header;
        let fault = |fault| record_error(path, located, fault);
        let DecodeBuffers {
            scratch,
            plain,
            bytes_max,
        } = &mut *self.decode;
        let mut walk = plain_records(header, bytes, *bytes_max, scratch, plain).map_err(fault)?;
        while let Some((record, _)) = walk.next().map_err(fault)? {
            let offset = header.base_offset + i64::from(record.offset_delta);
            if let Some(key) = record.key
                && offset >= self.first_dirty_offset
                && self.map.put(key, offset) == Put::Full
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the type of a control batch's record, or `None` if the batch is empty.
pub(crate) fn control_type(
    located: &Located,
    bytes: &[u8],
    decode: &mut DecodeBuffers,
    path: &Path,
) -> Result<Option<ControlType>, CleaningError> {
    let fault = |fault| record_error(path, located, fault);
    let DecodeBuffers {
        scratch,
        plain,
        bytes_max,
    } = decode;
    let walk = plain_records(&located.header, bytes, *bytes_max, scratch, plain);
    let first = walk.map_err(fault)?.next().map_err(fault)?;
    // An unparsable control record ends no transaction and is retained.
    let unreadable = ControlType::Unknown(-1);
    Ok(first.map(|(record, _)| ControlType::parse(record.key).unwrap_or(unreadable)))
}

/// Converts a record decoding error in a batch whose CRC is valid.
pub(crate) fn record_error(path: &Path, located: &Located, fault: RecordFault) -> CleaningError {
    match fault {
        RecordFault::DecompressedTooLarge { bytes_max } => CleaningError::TooLarge {
            path: path.to_owned(),
            position: located.position,
            bytes: bytes_max as u64 + 1,
            bytes_max: bytes_max as u64,
        },
        fault => CleaningError::Damaged {
            path: path.to_owned(),
            position: located.position,
            offset: located.header.base_offset,
            detail: fault.to_string(),
        },
    }
}
