//! The compression codecs of record batches.
//!
//! Used by the record reader, validation and the builder. Invariant: decompression is streamed, and
//! a size declared in a frame never causes a larger allocation than the compressed bytes could
//! fill.

mod compressor;
mod lz4;
mod snappy;
mod zstd_stream;

pub(super) use compressor::Compressor;

use std::borrow::Cow;
use std::io::Read;

use flate2::bufread::MultiGzDecoder;
use zstd::zstd_safe::DCtx;

use super::attributes::Codec;
use super::record_view::RecordFault;
use lz4::Lz4Reader;
use snappy::SnappyReader;
use zstd_stream::ZstdReader;

/// A snappy block buffer larger than this is released between batches.
const BLOCK_BYTES_KEPT_MAX: usize = 1 << 20;
/// A zstd context larger than this is released between batches. The common levels need windows of
/// up to 8 MiB.
const ZSTD_BYTES_KEPT_MAX: usize = 16 << 20;

/// Codec buffers that are reused across batches.
#[derive(Default)]
pub(super) struct CodecScratch {
    /// The current decompressed snappy block.
    block: Vec<u8>,
    zstd: Option<DCtx<'static>>,
    /// The most memory that a zstd window may fill. `None` is the library's limit.
    pub(super) window_bytes_max: Option<usize>,
}

impl CodecScratch {
    pub(super) fn exceeded_window_limit(&self) -> Option<usize> {
        let bytes = self.zstd.as_ref()?.sizeof();
        self.window_bytes_max.filter(|max| bytes > *max)
    }

    /// Releases buffers that have grown unusually large.
    pub(super) fn trim(&mut self) {
        if self.block.capacity() > BLOCK_BYTES_KEPT_MAX {
            self.block = Vec::new();
        }
        if self
            .zstd
            .as_ref()
            .is_some_and(|zstd| zstd.sizeof() > ZSTD_BYTES_KEPT_MAX)
        {
            self.zstd = None;
        }
    }
}

/// A stream of decompressed bytes.
pub(super) enum Decompressor<'a> {
    /// One gzip member or several.
    Gzip(MultiGzDecoder<&'a [u8]>),
    /// Xerial frames or one raw block.
    Snappy(SnappyReader<'a>),
    /// One LZ4 frame.
    Lz4(Lz4Reader<'a>),
    /// Zstandard frames.
    Zstd(ZstdReader<'a>),
}

impl<'a> Decompressor<'a> {
    /// Creates a stream over `input`, or returns `None` for `Codec::None`. `bytes_max` limits the
    /// declared size of a block.
    pub(super) fn new(
        codec: Codec,
        input: &'a [u8],
        bytes_max: usize,
        scratch: &'a mut CodecScratch,
    ) -> Option<Decompressor<'a>> {
        Some(match codec {
            Codec::None => return None,
            Codec::Gzip => Decompressor::Gzip(MultiGzDecoder::new(input)),
            Codec::Snappy => {
                Decompressor::Snappy(SnappyReader::new(input, bytes_max, &mut scratch.block))
            }
            Codec::Lz4 => Decompressor::Lz4(Lz4Reader::new(input)),
            Codec::Zstd => Decompressor::Zstd(ZstdReader::new(
                input,
                scratch.zstd.get_or_insert_with(DCtx::create),
                scratch.window_bytes_max.unwrap_or(usize::MAX),
            )),
        })
    }

    /// Decompresses the next bytes into `out`, which must not be empty. Returns 0 only when the
    /// stream has ended and all input is consumed.
    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<usize, RecordFault> {
        match self {
            Decompressor::Gzip(gzip) => gzip.read(out).map_err(|error| fault(Codec::Gzip, error)),
            Decompressor::Snappy(snappy) => snappy
                .read(out)
                .map_err(|error| fault(Codec::Snappy, error)),
            Decompressor::Lz4(lz4) => lz4.read(out).map_err(|error| fault(Codec::Lz4, error)),
            Decompressor::Zstd(zstd) => zstd.read(out).map_err(|error| fault(Codec::Zstd, error)),
        }
    }
}

/// Why [`decompress`] failed.
#[derive(Debug, thiserror::Error)]
#[doc(hidden)]
pub enum DecompressError {
    #[error("the decompressed data exceeds the limit")]
    TooLarge,
    #[error(transparent)]
    Corrupt(#[from] RecordFault),
}

/// Decompresses data that is not a record batch, such as client metrics.
///
/// # Errors
/// Fails if the input is corrupt, or as soon as the output exceeds `bytes_max`.
#[doc(hidden)]
pub fn decompress(
    codec: Codec,
    input: &[u8],
    bytes_max: usize,
) -> Result<Cow<'_, [u8]>, DecompressError> {
    let mut scratch = CodecScratch::default();
    let Some(mut stream) = Decompressor::new(codec, input, bytes_max, &mut scratch) else {
        let is_within_limit = input.len() <= bytes_max;
        return is_within_limit
            .then_some(Cow::Borrowed(input))
            .ok_or(DecompressError::TooLarge);
    };
    let mut output = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        let length = stream.read(&mut chunk)?;
        if length == 0 {
            return Ok(Cow::Owned(output));
        }
        if length > bytes_max - output.len() {
            return Err(DecompressError::TooLarge);
        }
        output.extend_from_slice(&chunk[..length]);
    }
}

fn fault(codec: Codec, reason: impl ToString) -> RecordFault {
    RecordFault::Decompression {
        codec: codec.name(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests;
