//! The bincode encoding of Milena's own stored and inter-node values. It is never used for data
//! that Kafka's clients or tools read.
//!
//! bincode is not self-describing, so each stored value is wrapped in a frame with a schema
//! version, and each version has its own Rust types. Decoding rejects trailing bytes, and rejects a
//! length above the limit before allocating.

use bincode::config::{self, Config};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The maximum size of an encoded value.
pub const VALUE_LENGTH_MAX: usize = 256 << 20;

/// An error from encoding or decoding a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value is too large, or bincode does not support its type.
    #[error("it cannot be encoded: {0}")]
    Encode(String),
    /// The bytes are not a valid encoding of the type.
    #[error("it cannot be decoded: {0}")]
    Decode(String),
    /// There are trailing bytes after the value.
    #[error("{0} bytes are left over after the value")]
    LeftOver(usize),
}

fn format() -> impl Config {
    config::standard().with_limit::<VALUE_LENGTH_MAX>()
}

/// Encodes a value.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let bytes = bincode::serde::encode_to_vec(value, format())
        .map_err(|error| CodecError::Encode(error.to_string()))?;
    if bytes.len() > VALUE_LENGTH_MAX {
        let length = bytes.len();
        return Err(CodecError::Encode(format!(
            "{length} bytes exceed the size limit"
        )));
    }
    Ok(bytes)
}

/// Decodes a value that must span all of `bytes`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, consumed) = bincode::serde::decode_from_slice(bytes, format())
        .map_err(|error| CodecError::Decode(error.to_string()))?;
    match bytes.len().saturating_sub(consumed) {
        0 => Ok(value),
        left_over => Err(CodecError::LeftOver(left_over)),
    }
}

/// Returns a fingerprint of `bytes`: their length in the high half and their CRC-32C in the low.
#[doc(hidden)]
pub fn digest(bytes: &[u8]) -> u64 {
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes);
    let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    (length << 32) | (crc & u64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_length_prefix_is_rejected_without_allocating() {
        // The tag 253 introduces an eight-byte length, here 2^60.
        let mut hostile = vec![253];
        hostile.extend_from_slice(&(1u64 << 60).to_le_bytes());
        assert!(matches!(
            decode::<String>(&hostile),
            Err(CodecError::Decode(_))
        ));
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        let mut bytes = encode(&(7u32, "seven")).unwrap();
        assert_eq!(decode(&bytes), Ok((7u32, "seven".to_owned())));
        bytes.push(0);
        let longer = decode::<(u32, String)>(&bytes);
        assert_eq!(longer, Err(CodecError::LeftOver(1)));
    }
}
