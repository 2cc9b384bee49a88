//! Converts a produced batch to the codec that its topic requires.
//!
//! Called by validation after the batch has passed. Invariant: the uncompressed record bytes are
//! unchanged.

use super::attributes::Codec;
use super::batch_header::HEADER_SIZE;
use super::compression::Compressor;
use super::record_reader::{RecordBytes, Scratch, open};
use super::rules::{InvalidBatch, ProduceRules, TopicCompression};

/// Returns space for a header followed by the records of `batch`, compressed with `target`.
pub(super) fn recompress(
    batch: &[u8],
    source: Codec,
    target: Codec,
    rules: &ProduceRules,
    scratch: &mut Scratch,
) -> Result<Vec<u8>, InvalidBatch> {
    let level = match rules.compression {
        TopicCompression::Codec { level, .. } => Some(level),
        TopicCompression::Producer | TopicCompression::Uncompressed => None,
    };
    let failed = |reason: String| InvalidBatch::UnsupportedCompression {
        message: format!("the batch cannot be stored as {}: {reason}", target.name()),
    };
    let mut compressor =
        Compressor::bounded(target, level, vec![0; HEADER_SIZE]).map_err(failed)?;
    match open(source, batch, rules.decompressed_bytes_max, scratch) {
        RecordBytes::Plain(records) => compressor.write(records).map_err(failed)?,
        RecordBytes::Stream(mut window) => {
            while let Some(chunk) = window.next_chunk().map_err(InvalidBatch::from)? {
                compressor.write(chunk).map_err(failed)?;
                check_size(compressor.written(), rules)?;
            }
        }
    }
    let rebuilt = compressor.finish().map_err(failed)?;
    check_size(rebuilt.len(), rules)?;
    Ok(rebuilt)
}

/// Rejects a batch larger than the topic's `max.message.bytes`.
pub(super) fn check_size(size: usize, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    if size > rules.max_message_bytes {
        return Err(InvalidBatch::TooLarge {
            size,
            size_max: rules.max_message_bytes,
        });
    }
    Ok(())
}
