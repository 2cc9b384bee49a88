//! The binary format of all objects except parts, which contain only record batches.
//!
//! An object is the magic `MLTR`, a kind byte, a version byte, the big-endian fields, and the
//! CRC-32C of everything before it. A list is a 32-bit count followed by its elements.

use bytes::{Buf as _, BufMut as _, Bytes};

use milena_storage::leader_epochs::LeaderEpochs;
use milena_storage::transaction_index::{AbortedTransaction, ENTRY_SIZE};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

use crate::{ObjectId, TierError};

const MAGIC: &[u8; 4] = b"MLTR";
const VERSION: u8 = 1;

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Owner = 1,
    Backup = 2,
    Manifest = 3,
    Page = 4,
    SegmentMetadata = 5,
    Producers = 6,
    Snapshot = 7,
}

/// A value with a stored form.
pub(crate) trait Field: Sized {
    fn write(&self, output: &mut Vec<u8>);

    /// Returns `None` if the input is too short or invalid.
    fn read(input: &mut &[u8]) -> Option<Self>;
}

/// Implements [`Field`] for a struct, with the fields in the given order.
macro_rules! stored_fields {
    ($name:ident { $($field:tt),+ $(,)? }) => {
        impl $crate::codec::Field for $name {
            fn write(&self, output: &mut Vec<u8>) {
                $($crate::codec::Field::write(&self.$field, output);)+
            }

            fn read(input: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::codec::Field::read(input)?),+ })
            }
        }
    };
}
pub(crate) use stored_fields;

macro_rules! stored_integer {
    ($name:ty, $get:ident) => {
        impl Field for $name {
            fn write(&self, output: &mut Vec<u8>) {
                output.extend_from_slice(&self.to_be_bytes());
            }

            fn read(input: &mut &[u8]) -> Option<Self> {
                input.$get().ok()
            }
        }
    };
}

stored_integer!(u8, try_get_u8);
stored_integer!(u32, try_get_u32);
stored_integer!(u64, try_get_u64);
stored_integer!(i32, try_get_i32);
stored_integer!(i64, try_get_i64);
stored_fields!(Offset { 0 });
stored_fields!(Timestamp { 0 });
stored_fields!(LeaderEpoch { 0 });
stored_fields!(ObjectId {
    leader_epoch,
    sequence,
    nonce
});

impl<T: Field> Field for Vec<T> {
    fn write(&self, output: &mut Vec<u8>) {
        output.put_u32(u32::try_from(self.len()).unwrap_or(u32::MAX));
        for element in self {
            element.write(output);
        }
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        (0..u32::read(input)?).map(|_| T::read(input)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, output: &mut Vec<u8>) {
        output.put_u8(self.is_some().into());
        if let Some(value) = self {
            value.write(output);
        }
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        match u8::read(input)? {
            0 => Some(None),
            1 => T::read(input).map(Some),
            _ => None,
        }
    }
}

impl Field for AbortedTransaction {
    fn write(&self, output: &mut Vec<u8>) {
        output.extend_from_slice(&self.encode());
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        let (entry, rest) = input.split_first_chunk::<ENTRY_SIZE>()?;
        *input = rest;
        AbortedTransaction::decode(entry)
    }
}

impl Field for LeaderEpochs {
    fn write(&self, output: &mut Vec<u8>) {
        output.put_u32(u32::try_from(self.entries().len()).unwrap_or(u32::MAX));
        for entry in self.entries() {
            entry.epoch.write(output);
            entry.start_offset.write(output);
        }
    }

    fn read(input: &mut &[u8]) -> Option<Self> {
        let mut epochs = LeaderEpochs::default();
        for _ in 0..u32::read(input)? {
            epochs.assign(LeaderEpoch::read(input)?, Offset::read(input)?);
        }
        Some(epochs)
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Encodes an object, and returns it with its checksum.
pub(crate) fn encode(kind: Kind, value: &impl Field) -> (Bytes, u32) {
    let mut output = MAGIC.to_vec();
    output.extend([kind as u8, VERSION]);
    value.write(&mut output);
    let crc = checksum(&output);
    output.put_u32(crc);
    (output.into(), crc)
}

/// Decodes the object at `location`, and returns it with its checksum. `expected` is the checksum
/// that the referring object recorded.
pub(crate) fn decode<T: Field>(
    kind: Kind,
    bytes: &[u8],
    expected: Option<u32>,
    location: &str,
) -> Result<(T, u32), TierError> {
    let corrupt = |detail: &str| TierError::Corrupt {
        key: location.to_owned(),
        detail: detail.to_owned(),
    };
    let (covered, crc) = bytes
        .split_last_chunk()
        .ok_or_else(|| corrupt("it is truncated"))?;
    let crc = u32::from_be_bytes(*crc);
    if checksum(covered) != crc {
        return Err(corrupt("it is truncated or does not match its checksum"));
    }
    if expected.is_some_and(|expected| expected != crc) {
        return Err(corrupt("it was replaced by another object"));
    }
    let Some([stored_kind, version, fields @ ..]) = covered.strip_prefix(MAGIC) else {
        return Err(corrupt("it is not an object of Milena"));
    };
    if *version != VERSION {
        return Err(TierError::UnknownVersion {
            key: location.to_owned(),
            version: *version,
        });
    }
    let mut input = fields;
    match T::read(&mut input) {
        Some(value) if input.is_empty() && *stored_kind == kind as u8 => Ok((value, crc)),
        _ => Err(corrupt("its fields are invalid")),
    }
}
