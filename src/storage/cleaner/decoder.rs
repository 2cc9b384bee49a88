//! Reads and rewrites the records of the batches that compaction visits.
//!
//! Invariant: a compressed batch is never in memory as a whole, only one of its records.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use crate::StorageError;
use crate::segment::scan::Located;
use milena_wire::model::Timestamp;
use milena_wire::record::{
    BatchHeader, BuildError, ControlType, FilterError, RecordFault, RecordView, Scratch,
    filter_batch, records,
};

use super::CleaningError;
use super::batch_reader::BATCH_BYTES_MAX;

/// A batch whose CRC is valid, and its place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InputBatch<'a> {
    pub(crate) located: &'a Located,
    pub(crate) bytes: &'a [u8],
    pub(crate) path: &'a Path,
}

/// The buffers for decoding batches.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    scratch: Scratch,
}

impl Decoder {
    /// Creates a decoder that fails at a record or a codec's window of more than `bytes_max`.
    pub(crate) fn with_limit(bytes_max: usize) -> Decoder {
        Decoder {
            scratch: Scratch::with_window_limit(bytes_max),
        }
    }

    /// Visits the records of a batch, and returns the value with which `visit` stopped, if any.
    pub(crate) fn visit<T>(
        &mut self,
        batch: InputBatch<'_>,
        mut visit: impl FnMut(&RecordView<'_>) -> ControlFlow<T>,
    ) -> Result<Option<T>, CleaningError> {
        self.scratch.trim();
        let header = &batch.located.header;
        let reader = records(header, batch.bytes, BATCH_BYTES_MAX, &mut self.scratch);
        let visited = reader.and_then(|mut reader| {
            while let Some(record) = reader.next()? {
                if let ControlFlow::Break(value) = visit(&record) {
                    return Ok(Some(value));
                }
            }
            Ok(None)
        });
        visited.map_err(|fault| self.read_error(batch, fault))
    }

    /// Returns the type of a control batch's record, or `None` if the batch is empty.
    pub(crate) fn control_type(
        &mut self,
        batch: InputBatch<'_>,
    ) -> Result<Option<ControlType>, CleaningError> {
        // An unparsable control record ends no transaction and is retained.
        let unreadable = ControlType::Unknown(-1);
        if !batch.located.header.is_transactional() {
            return Ok(Some(unreadable));
        }
        self.visit(batch, |record| {
            ControlFlow::Break(ControlType::parse(record.key).unwrap_or(unreadable))
        })
    }

    /// Appends a batch of the selected records to `out`, and returns its header.
    pub(crate) fn filter(
        &mut self,
        batch: InputBatch<'_>,
        is_kept: impl Fn(&RecordView<'_>) -> bool,
        delete_horizon: Option<Timestamp>,
        out: &mut Vec<u8>,
    ) -> Result<BatchHeader, CleaningError> {
        let header = &batch.located.header;
        let filtered = records(header, batch.bytes, BATCH_BYTES_MAX, &mut self.scratch)
            .map_err(FilterError::Read)
            .and_then(|reader| filter_batch(header, reader, is_kept, delete_horizon, out));
        filtered.map_err(|error| match error {
            FilterError::Read(fault) => self.read_error(batch, fault),
            FilterError::Build(BuildError::TooLarge { .. }) => too_large(batch, BATCH_BYTES_MAX),
            FilterError::Build(error) => {
                StorageError::from_io("rewrite", batch.path, io::Error::other(error)).into()
            }
        })
    }

    fn read_error(&self, batch: InputBatch<'_>, fault: RecordFault) -> CleaningError {
        match (fault, self.scratch.exceeded_window_limit()) {
            (RecordFault::DecompressedTooLarge { bytes_max }, _)
            | (RecordFault::Decompression { .. }, Some(bytes_max)) => too_large(batch, bytes_max),
            (fault, _) => CleaningError::Damaged {
                path: batch.path.to_owned(),
                position: batch.located.position,
                offset: batch.located.header.base_offset,
                detail: fault.to_string(),
            },
        }
    }
}

fn too_large(batch: InputBatch<'_>, bytes_max: usize) -> CleaningError {
    CleaningError::TooLarge {
        path: batch.path.to_owned(),
        position: batch.located.position,
        bytes: bytes_max as u64 + 1,
        bytes_max: bytes_max as u64,
    }
}
