//! Reads the records of a batch as slices of shared [`Bytes`], for callers that keep them.
//!
//! Used by `ConsumerRecords`. Fields are not copied, so each one keeps its batch, or the
//! decompressed buffer, in memory.

use bytes::Bytes;

use super::attributes::Codec;
use super::batch_header::{BatchHeader, HEADER_SIZE};
use super::record_reader::{Scratch, finish_plain, take_body};
use super::record_view::{RecordFault, RecordView};
use super::rewrite::plain_records;

/// A lending iterator over the records of one batch.
#[derive(Debug, Clone, Default)]
pub struct SharedRecords {
    bytes: Bytes,
    position: usize,
    left: i32,
}

impl SharedRecords {
    /// Opens the records of `batch`, whose header is `header`. Compressed records may expand to at
    /// most `decompressed_bytes_max` bytes.
    ///
    /// # Errors
    /// If the records cannot be decompressed.
    pub fn new(
        header: &BatchHeader,
        batch: &Bytes,
        decompressed_bytes_max: usize,
        scratch: &mut Scratch,
    ) -> Result<SharedRecords, RecordFault> {
        let mut plain = Vec::new();
        plain_records(header, batch, decompressed_bytes_max, scratch, &mut plain)?;
        let bytes = match header.codec() {
            Ok(Codec::None) => batch.slice(HEADER_SIZE.min(batch.len())..),
            _ => plain.into(),
        };
        Ok(SharedRecords {
            bytes,
            position: 0,
            left: header.records_count,
        })
    }

    /// Returns the next record and the buffer that its fields point into (see
    /// [`Bytes::slice_ref`]), or `None` after the last one.
    #[allow(
        clippy::should_implement_trait,
        reason = "the item borrows from the reader, which Iterator cannot express"
    )]
    pub fn next(&mut self) -> Result<Option<(RecordView<'_>, &Bytes)>, RecordFault> {
        let mut rest = self.bytes.get(self.position..).unwrap_or_default();
        if self.left == 0 {
            return finish_plain(rest).map(|()| None);
        }
        self.left -= 1;
        let body = take_body(&mut rest)?;
        let record = RecordView::parse(body).map_err(RecordFault::Malformed)?;
        self.position = self.bytes.len() - rest.len();
        Ok(Some((record, &self.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BatchBuilder, batches};
    use super::*;
    use crate::model::Timestamp;

    #[test]
    fn fields_are_slices_of_the_returned_buffer() {
        for codec in [Codec::None, Codec::Lz4] {
            let mut builder = BatchBuilder::new().codec(codec);
            builder.append(Timestamp(1), None, Some(b"a"), &[]);
            builder.append(Timestamp(1), Some(b"k"), None, &[]);
            let batch = builder.build().unwrap();
            let (header, _) = batches(&batch).next().unwrap().unwrap();
            let mut records =
                SharedRecords::new(&header, &batch, 100, &mut Scratch::new()).unwrap();
            let (record, bytes) = records.next().unwrap().unwrap();
            assert_eq!(bytes.slice_ref(record.value.unwrap()), "a");
            let (record, bytes) = records.next().unwrap().unwrap();
            assert_eq!(bytes.slice_ref(record.key.unwrap()), "k");
            assert_eq!(record.value, None);
            assert!(records.next().unwrap().is_none());
        }
    }
}
