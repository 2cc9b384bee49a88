//! Reads the records of a batch that is too large to decompress at once.
//!
//! Used by `ConsumerRecords`. Invariant: only the current record and the codec's window are in
//! memory.

use std::io::{self, BufReader, Cursor, Read};

use bytes::Bytes;

use super::attributes::Codec;
use super::batch_header::{BatchHeader, HEADER_SIZE};
use super::record_reader::finish_plain;
use super::record_view::{RecordFault, RecordView};
use super::varint::{VARINT_BYTES_MAX, take_varint};

/// The most that is allocated for a record before its bytes have been decompressed.
const RESERVED_BYTES_MAX: usize = 4 << 20;

/// A lending iterator over the records of one compressed batch. Each record has its own buffer.
pub(super) struct StreamedRecords {
    codec: Codec,
    source: BufReader<Box<dyn Read + Send + Sync>>,
    record: Bytes,
    left: i32,
    decompressed_bytes: usize,
    bytes_max: usize,
}

impl std::fmt::Debug for StreamedRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StreamedRecords({} left)", self.left)
    }
}

impl StreamedRecords {
    /// Whether batches of a codec can be streamed. Snappy cannot, but expands at most 22 times.
    pub(super) fn supports(codec: Codec) -> bool {
        matches!(codec, Codec::Gzip | Codec::Lz4 | Codec::Zstd)
    }

    /// Opens the records of `batch`, which may expand to at most `bytes_max` bytes.
    pub(super) fn new(
        header: &BatchHeader,
        batch: &Bytes,
        bytes_max: usize,
    ) -> Result<StreamedRecords, RecordFault> {
        let codec = header.codec().map_err(RecordFault::UnknownCodec)?;
        debug_assert!(StreamedRecords::supports(codec));
        let input = Cursor::new(batch.slice(HEADER_SIZE.min(batch.len())..));
        let source: Box<dyn Read + Send + Sync> = match codec {
            Codec::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Codec::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(input)),
            _ => Box::new(zstd::Decoder::with_buffer(input).map_err(|it| fault(codec, &it))?),
        };
        Ok(StreamedRecords {
            codec,
            source: BufReader::new(source),
            record: Bytes::new(),
            left: header.records_count,
            decompressed_bytes: 0,
            bytes_max,
        })
    }

    /// Returns the next record and the buffer that its fields point into, or `None` after the last.
    pub(super) fn next(&mut self) -> Result<Option<(RecordView<'_>, &Bytes)>, RecordFault> {
        self.record = Bytes::new();
        if self.left <= 0 {
            return finish_plain(&self.read(1)?).map(|()| None);
        }
        self.left -= 1;
        let size = self.read_size()?;
        self.decompressed_bytes = self.decompressed_bytes.saturating_add(size);
        if self.decompressed_bytes > self.bytes_max {
            let bytes_max = self.bytes_max;
            return Err(RecordFault::DecompressedTooLarge { bytes_max });
        }
        self.record = self.read(size)?.into();
        if self.record.len() < size {
            return Err(RecordFault::Truncated);
        }
        let record = RecordView::parse(&self.record).map_err(RecordFault::Malformed)?;
        Ok(Some((record, &self.record)))
    }

    fn read_size(&mut self) -> Result<usize, RecordFault> {
        let mut varint = [0; VARINT_BYTES_MAX];
        for byte in &mut varint {
            let read = self.source.read(std::slice::from_mut(byte));
            if read.map_err(|error| fault(self.codec, &error))? == 0 {
                return Err(RecordFault::Truncated);
            }
            if *byte & 0x80 == 0 {
                break;
            }
        }
        take_varint(&mut varint.as_slice())
            .and_then(|size| usize::try_from(size).ok())
            .ok_or(RecordFault::Malformed("length"))
    }

    /// Reads `size` bytes, or fewer at the end of the stream.
    fn read(&mut self, size: usize) -> Result<Vec<u8>, RecordFault> {
        let mut bytes = Vec::with_capacity(size.min(RESERVED_BYTES_MAX));
        let read = (&mut self.source).take(size as u64).read_to_end(&mut bytes);
        read.map_err(|error| fault(self.codec, &error))?;
        Ok(bytes)
    }
}

fn fault(codec: Codec, error: &io::Error) -> RecordFault {
    RecordFault::Decompression {
        codec: codec.name(),
        reason: error.to_string(),
    }
}
