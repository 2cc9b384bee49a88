//! The limits that are checked before the Protobuf libraries receive a schema.

use crate::format::{SCHEMA_BYTES_MAX, SchemaError};

const DEPTH_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 512;
const NAME_PARTS_MAX: usize = 64;

pub(super) fn check_size(text: &str) -> Result<(), SchemaError> {
    require(
        text.len() <= SCHEMA_BYTES_MAX,
        "its text exceeds 1,000,000 bytes",
    )
}

pub(super) fn check_depth(depth: usize) -> Result<(), SchemaError> {
    require(depth <= DEPTH_MAX, "it is nested more than 32 levels deep")
}

pub(super) fn check_name(name: &str) -> Result<(), SchemaError> {
    let name = name.strip_prefix('.').unwrap_or(name);
    require(
        name.len() <= NAME_BYTES_MAX && name.split('.').count() <= NAME_PARTS_MAX,
        "a qualified name has more than 512 bytes or 64 parts",
    )
}

pub(super) fn require(is_within: bool, limit: &'static str) -> Result<(), SchemaError> {
    is_within
        .then_some(())
        .ok_or(SchemaError::TooComplex(limit))
}

/// An estimate of the bytes that one stage may still allocate. The libraries need up to several
/// hundred times the size of their input, so the size of the text is not a sufficient limit.
pub(super) struct Memory(usize);

impl Default for Memory {
    fn default() -> Memory {
        Memory(18_000_000)
    }
}

impl Memory {
    /// Returns the limit for linking a stored schema, whose names normalization may have extended.
    pub(super) fn for_stored() -> Memory {
        Memory(25_000_000)
    }

    /// Returns no limit, for a file that has already been linked.
    pub(super) fn unlimited() -> Memory {
        Memory(usize::MAX)
    }

    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), SchemaError> {
        require(
            bytes <= self.0,
            "it has too many declarations and options; the limit is about 10,000, including imports",
        )?;
        self.0 -= bytes;
        Ok(())
    }
}
