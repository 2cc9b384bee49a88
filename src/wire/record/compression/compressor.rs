//! Compresses records into a buffer that already has space for the batch header.
//!
//! Called by the builder and by recompression. Invariant: Kafka's Java client can read the output:
//! gzip, xerial snappy, LZ4 frames of independent 64 KiB blocks, or zstd frames.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use zstd::zstd_safe::CParameter;

use super::super::attributes::Codec;
use super::snappy::SnappyWriter;

/// The highest zstd level whose own parameters are within [`ZSTD_MEMORY_LIMITS`].
const ZSTD_SMALL_LEVEL_MAX: i32 = 8;
/// A window of 2 MiB, and two tables of 4 MiB.
const ZSTD_MEMORY_LIMITS: [CParameter; 3] = [
    CParameter::WindowLog(21),
    CParameter::HashLog(20),
    CParameter::ChainLog(20),
];

/// A streaming compressor that appends to a buffer.
#[allow(
    clippy::large_enum_variant,
    reason = "one at a time, on the stack of the one function that uses it"
)]
pub(crate) enum Compressor {
    /// No compression.
    None(Vec<u8>),
    /// One gzip member.
    Gzip(GzEncoder<Vec<u8>>),
    /// Xerial frames.
    Snappy(SnappyWriter),
    /// One LZ4 frame.
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    /// One Zstandard frame.
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl Compressor {
    /// Creates a compressor that appends to `out`. A `level` of `None` selects the codec's default.
    /// gzip accepts -1 (default) and 1 to 9, and zstd accepts the library's range. Snappy and LZ4
    /// ignore it; the LZ4 library has only one level.
    pub(crate) fn new(codec: Codec, level: Option<i32>, out: Vec<u8>) -> Result<Self, String> {
        Ok(match codec {
            Codec::None => Compressor::None(out),
            Codec::Gzip => {
                let level = level
                    .and_then(|level| u32::try_from(level).ok())
                    .map_or(Compression::default(), |level| {
                        Compression::new(level.clamp(1, 9))
                    });
                Compressor::Gzip(GzEncoder::new(out, level))
            }
            Codec::Snappy => Compressor::Snappy(SnappyWriter::new(out)),
            Codec::Lz4 => {
                let frame = FrameInfo::new()
                    .block_size(BlockSize::Max64KB)
                    .block_mode(BlockMode::Independent);
                Compressor::Lz4(Box::new(FrameEncoder::with_frame_info(frame, out)))
            }
            Codec::Zstd => {
                let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
                let encoder = zstd::stream::write::Encoder::new(out, level);
                Compressor::Zstd(encoder.map_err(describe)?)
            }
        })
    }

    /// Like [`Compressor::new`], but uses at most about 12 MiB. The highest zstd level otherwise
    /// takes 700 MiB, even for one small record.
    pub(crate) fn bounded(codec: Codec, level: Option<i32>, out: Vec<u8>) -> Result<Self, String> {
        let mut compressor = Compressor::new(codec, level, out)?;
        if let Compressor::Zstd(encoder) = &mut compressor
            && level.is_some_and(|level| level > ZSTD_SMALL_LEVEL_MAX)
        {
            for limit in ZSTD_MEMORY_LIMITS {
                encoder.set_parameter(limit).map_err(describe)?;
            }
        }
        Ok(compressor)
    }

    /// Returns the current length of the buffer. The codec may still hold unflushed output.
    pub(crate) fn written(&self) -> usize {
        match self {
            Compressor::None(out) => out.len(),
            Compressor::Gzip(gzip) => gzip.get_ref().len(),
            Compressor::Snappy(snappy) => snappy.written(),
            Compressor::Lz4(lz4) => lz4.get_ref().len(),
            Compressor::Zstd(zstd) => zstd.get_ref().len(),
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        match self {
            Compressor::None(out) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            Compressor::Gzip(gzip) => gzip.write_all(bytes).map_err(describe),
            Compressor::Snappy(snappy) => snappy.write(bytes),
            Compressor::Lz4(lz4) => lz4.write_all(bytes).map_err(describe),
            Compressor::Zstd(zstd) => zstd.write_all(bytes).map_err(describe),
        }
    }

    /// Ends the stream and returns the buffer.
    pub(crate) fn finish(self) -> Result<Vec<u8>, String> {
        match self {
            Compressor::None(out) => Ok(out),
            Compressor::Gzip(gzip) => gzip.finish().map_err(describe),
            Compressor::Snappy(snappy) => snappy.finish(),
            Compressor::Lz4(lz4) => lz4.finish().map_err(describe),
            Compressor::Zstd(zstd) => zstd.finish().map_err(describe),
        }
    }
}

fn describe(error: impl ToString) -> String {
    error.to_string()
}
