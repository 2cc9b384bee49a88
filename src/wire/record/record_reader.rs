//! Reading the records of a batch one by one, compressed or not, without an allocation per record.
//!
//! Used by compaction, timestamp lookups, coordinator loading, dumps and tests. Invariant: the
//! reader yields exactly the header's record count or fails, and never decompresses more than the
//! caller's limit.

use super::attributes::Codec;
use super::batch_header::{BatchHeader, HEADER_SIZE};
use super::compression::{CodecScratch, Decompressor};
use super::fast_path::parse_head_fast;
use super::record_view::{RecordFault, RecordView};
use super::varint::take_varint;
use super::window::{RecordHead, WINDOW_BYTES, Window};

/// A window larger than this is released between batches.
const WINDOW_BYTES_KEPT_MAX: usize = 1 << 20;

/// Decompression buffers that are reused across batches; one per thread is enough. Nothing is
/// allocated until the first compressed batch.
#[derive(Default)]
pub struct Scratch {
    window: Vec<u8>,
    codecs: CodecScratch,
}

impl std::fmt::Debug for Scratch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scratch")
            .field("window_bytes", &self.window.len())
            .finish_non_exhaustive()
    }
}

impl Scratch {
    /// Empty buffers.
    pub fn new() -> Scratch {
        Scratch::default()
    }

    /// Empty buffers that reject a batch whose codec, or the reading of one of whose records,
    /// needs a window of more than `bytes_max`.
    #[doc(hidden)]
    pub fn with_window_limit(bytes_max: usize) -> Scratch {
        let mut scratch = Scratch::new();
        scratch.codecs.window_bytes_max = Some(bytes_max);
        scratch
    }

    /// Returns the limit if the codec's window has exceeded it, which explains a failure.
    #[doc(hidden)]
    pub fn exceeded_window_limit(&self) -> Option<usize> {
        self.codecs.exceeded_window_limit()
    }

    /// Releases buffers that have grown unusually large. Validation calls this itself; other
    /// readers may call it between batches.
    pub fn trim(&mut self) {
        if self.window.len() > WINDOW_BYTES_KEPT_MAX {
            self.window = vec![0; WINDOW_BYTES];
        }
        self.codecs.trim();
    }
}

/// The records of a batch: a slice if they are uncompressed, otherwise a decompression window.
#[allow(
    clippy::large_enum_variant,
    reason = "one per batch, on the caller's stack"
)]
pub(super) enum RecordBytes<'a> {
    /// Uncompressed.
    Plain(&'a [u8]),
    /// Compressed.
    Stream(Window<'a>),
}

/// Opens the records of a complete `batch`. Compressed records may expand to at most `bytes_max`
/// bytes.
pub(super) fn open<'a>(
    codec: Codec,
    batch: &'a [u8],
    bytes_max: usize,
    scratch: &'a mut Scratch,
) -> RecordBytes<'a> {
    let bytes = batch.get(HEADER_SIZE..).unwrap_or_default();
    match Decompressor::new(codec, bytes, bytes_max, &mut scratch.codecs) {
        None => RecordBytes::Plain(bytes),
        Some(source) => RecordBytes::Stream(Window::new(source, bytes_max, &mut scratch.window)),
    }
}

/// Returns a reader over the records of `batch`, whose header is `header`. Compressed records may
/// expand to at most `decompressed_bytes_max` bytes. The checksum is not verified.
pub fn records<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    decompressed_bytes_max: usize,
    scratch: &'a mut Scratch,
) -> Result<RecordReader<'a>, RecordFault> {
    let codec = header.codec().map_err(RecordFault::UnknownCodec)?;
    if header.records_count < 0 {
        return Err(RecordFault::Malformed("negative count of records"));
    }
    let record_bytes_max = scratch.codecs.window_bytes_max.unwrap_or(usize::MAX);
    let bytes = if header.records_count == 0 {
        // A batch that compaction emptied keeps its codec and has no stream.
        RecordBytes::Plain(batch.get(HEADER_SIZE..).unwrap_or_default())
    } else {
        open(codec, batch, decompressed_bytes_max, scratch)
    };
    Ok(RecordReader {
        left: header.records_count,
        record_bytes_max,
        bytes,
    })
}

/// A lending iterator over the records of a batch.
pub struct RecordReader<'a> {
    left: i32,
    record_bytes_max: usize,
    bytes: RecordBytes<'a>,
}

impl std::fmt::Debug for RecordReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordReader")
            .field("left", &self.left)
            .finish_non_exhaustive()
    }
}

impl RecordReader<'_> {
    /// Returns the next record, or `None` after the last one. Do not call it again after an error.
    #[allow(
        clippy::should_implement_trait,
        reason = "the item borrows from the reader, which Iterator cannot express"
    )]
    pub fn next(&mut self) -> Result<Option<RecordView<'_>>, RecordFault> {
        let record = self.next_body()?.map(RecordView::parse).transpose();
        record.map_err(RecordFault::Malformed)
    }

    /// Returns the unparsed body of the next record.
    #[inline]
    pub(super) fn next_body(&mut self) -> Result<Option<&[u8]>, RecordFault> {
        if self.left == 0 {
            return match &mut self.bytes {
                RecordBytes::Plain(rest) => finish_plain(rest).map(|()| None),
                RecordBytes::Stream(window) => window.finish().map(|()| None),
            };
        }
        self.left -= 1;
        match &mut self.bytes {
            RecordBytes::Plain(rest) => take_body(rest).map(Some),
            RecordBytes::Stream(window) => window.next_body(self.record_bytes_max).map(Some),
        }
    }
}

/// A source of record heads, in order, for validation.
pub(super) trait Heads {
    /// Parses the next record. Called once for each record in the header's count.
    fn next(&mut self) -> Result<RecordHead, RecordFault>;

    /// Checks that no bytes follow the last record.
    fn finish(&mut self) -> Result<(), RecordFault>;
}

impl Heads for &[u8] {
    #[inline(always)]
    fn next(&mut self) -> Result<RecordHead, RecordFault> {
        let bytes: &[u8] = self;
        let (head, rest) = match parse_head_fast(bytes) {
            Some((head, end)) => (head, bytes.get(end..).ok_or(RecordFault::Truncated)?),
            None => take_head(bytes)?,
        };
        *self = rest;
        Ok(head)
    }

    fn finish(&mut self) -> Result<(), RecordFault> {
        finish_plain(self)
    }
}

impl Heads for &mut Window<'_> {
    fn next(&mut self) -> Result<RecordHead, RecordFault> {
        self.next_head()
    }

    fn finish(&mut self) -> Result<(), RecordFault> {
        Window::finish(self)
    }
}

/// Parses the record at the start of `bytes` field by field, and returns the remaining bytes. The
/// slice is passed by value so that the caller's loop can keep its position in registers.
#[inline(never)]
pub(super) fn take_head(mut bytes: &[u8]) -> Result<(RecordHead, &[u8]), RecordFault> {
    let body = take_body(&mut bytes)?;
    Ok((RecordHead::parse(body)?, bytes))
}

/// Takes the body of a record from the front of `rest`.
#[inline(always)]
pub(super) fn take_body<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], RecordFault> {
    if rest.is_empty() {
        return Err(RecordFault::Truncated);
    }
    let size = take_varint(rest)
        .and_then(|size| usize::try_from(size).ok())
        .ok_or(RecordFault::Malformed("length"))?;
    let (body, tail) = rest.split_at_checked(size).ok_or(RecordFault::Truncated)?;
    *rest = tail;
    Ok(body)
}

pub(super) fn finish_plain(rest: &[u8]) -> Result<(), RecordFault> {
    if rest.is_empty() {
        Ok(())
    } else {
        Err(RecordFault::TrailingBytes)
    }
}
