//! Identifiers of brokers, clusters, log directories and topics.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use serde::{Deserialize, Serialize};

/// The id of a broker in its cluster (`node.id`).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct BrokerId(pub i32);

impl BrokerId {
    /// Kafka's "no broker", for a partition without a leader.
    pub const NONE: BrokerId = BrokerId(-1);
}

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Sixteen bytes, written as 22 characters of base64url without padding, as Kafka's `Uuid` is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Uuid(pub [u8; 16]);

/// A topic id. A topic that is deleted and created again gets a new one (KIP-516).
pub type TopicId = Uuid;
/// The id of a log directory (KIP-858).
pub type DirectoryId = Uuid;
/// The directory of a replica whose broker has not reported its placement yet
/// (`DirectoryId.UNASSIGNED`).
pub const UNASSIGNED_DIRECTORY: DirectoryId = Uuid::ZERO;
/// The directory of a replica whose log directory is offline or missing (`DirectoryId.LOST`).
pub const LOST_DIRECTORY: DirectoryId = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
/// A cluster id. Kafka allows any string, and clients only compare it.
pub type ClusterId = String;

/// Like Java's decoder, this one ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
const TEXT_LENGTH: usize = 22;

impl Uuid {
    /// All zeroes: "no id" on the wire.
    pub const ZERO: Uuid = Uuid([0; 16]);

    /// Whether this is "no id".
    pub fn is_zero(&self) -> bool {
        *self == Uuid::ZERO
    }

    /// Creates a version 4 UUID from sixteen random bytes.
    ///
    /// As in Kafka, the text form never starts with a dash, which command-line tools would parse as
    /// an option. Its first character is always a letter or a digit.
    pub fn from_random(mut bytes: [u8; 16]) -> Uuid {
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        if bytes[0] >> 2 >= 62 {
            bytes[0] &= 0x7f;
        }
        Uuid(bytes)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64.encode(self.0))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The error for a string that is not 22 characters of base64url.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an id of 22 base64url characters")]
pub struct InvalidUuid(pub String);

impl FromStr for Uuid {
    type Err = InvalidUuid;

    fn from_str(text: &str) -> Result<Uuid, InvalidUuid> {
        let invalid = || InvalidUuid(text.to_owned());
        let trimmed = text.trim_end_matches('=');
        if trimmed.len() != TEXT_LENGTH {
            return Err(invalid());
        }
        let bytes = BASE64.decode(trimmed).map_err(|_| invalid())?;
        bytes.try_into().map(Uuid).map_err(|_| invalid())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_text_form_matches_kafka() {
        let id = Uuid([
            0x4d, 0x6b, 0x9a, 0x01, 0x02, 0x03, 0x44, 0x05, 0x86, 0x07, 0x08, 0x09, 0x0a, 0x0b,
            0x0c, 0xff,
        ]);
        assert_eq!(id.to_string(), "TWuaAQIDRAWGBwgJCgsM_w");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
    }

    #[test]
    fn random_uuid_never_starts_with_a_dash() {
        assert!(
            !Uuid::from_random([0xff; 16])
                .to_string()
                .starts_with(['-', '_'])
        );
        assert!("too short".parse::<Uuid>().is_err());
        assert!("!!!!!!!!!!!!!!!!!!!!!!".parse::<Uuid>().is_err());
    }
}
