//! What the formats share when they decode and encode records: errors with a path, and limited output.

use std::fmt::{self, Display, Write as _};

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

use crate::format::SchemaError;
use crate::json::{DEPTH_MAX, Quoted};
use milena_wire::model::shown;

pub(crate) type Result<T> = std::result::Result<T, PayloadError>;

/// The size limit of a decoded or encoded payload.
pub(crate) const BYTES_MAX: usize = 8 << 20;
pub(crate) const TOO_LARGE: PayloadError = PayloadError::Limit("it expands too much");

/// Why a key or value cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// The path is empty, or has the form `.items[0].price`.
    #[error("{}{}{reason}", path.trim_start_matches('.'), if path.is_empty() { "" } else { ": " })]
    Mismatch { path: String, reason: String },
    #[error("it is too large or too complex: {0}")]
    Limit(&'static str),
}

impl PayloadError {
    pub(crate) fn in_field(self, name: &str) -> PayloadError {
        self.within(&format!(".{}", shown(name).up_to(60)))
    }

    pub(crate) fn at_index(self, index: usize) -> PayloadError {
        self.within(&format!("[{index}]"))
    }

    fn within(mut self, step: &str) -> PayloadError {
        if let PayloadError::Mismatch { path, .. } = &mut self {
            path.insert_str(0, step);
        }
        self
    }
}

impl From<SchemaError> for PayloadError {
    fn from(error: SchemaError) -> PayloadError {
        match error {
            SchemaError::Invalid(reason) => mismatch(reason),
            SchemaError::TooComplex(limit) => PayloadError::Limit(limit),
        }
    }
}

pub(crate) fn mismatch(reason: impl Display) -> PayloadError {
    PayloadError::Mismatch {
        path: String::new(),
        reason: shown(reason).up_to(400).to_string(),
    }
}

pub(crate) fn truncated() -> PayloadError {
    mismatch("the data is truncated or malformed")
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| mismatch("the text is not UTF-8"))
}

/// Returns the next level of nesting.
pub(crate) fn deeper(depth: usize) -> Result<usize> {
    (depth < DEPTH_MAX)
        .then_some(depth + 1)
        .ok_or(PayloadError::Limit("it has more than 128 levels"))
}

/// Reads a zigzag varint, as Avro's numbers and the indexes of Protobuf messages are written.
pub(crate) fn read_zigzag(input: &mut &[u8]) -> Result<i64> {
    decode_varint(input)
        .map(from_zigzag)
        .map_err(|_| truncated())
}

pub(crate) fn from_zigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

pub(crate) fn write_zigzag(number: i64, out: &mut Vec<u8>) {
    encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}

/// The JSON of a record. Its limit also bounds the time, because every value adds to it.
pub(crate) struct Output {
    text: String,
    bytes_max: usize,
}

impl fmt::Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.text.len() + text.len() > self.bytes_max {
            return Err(fmt::Error);
        }
        self.text.write_str(text)
    }
}

impl Output {
    pub(crate) fn for_payload(payload: &[u8]) -> Output {
        Output {
            text: String::new(),
            bytes_max: payload
                .len()
                .saturating_mul(500)
                .clamp(256 << 10, BYTES_MAX),
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }

    pub(crate) fn take_text(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    pub(crate) fn write(&mut self, json: impl Display) -> Result<()> {
        write!(self, "{json}").map_err(|_| TOO_LARGE)
    }

    /// Begins the next element of an array.
    pub(crate) fn element(&mut self) -> Result<()> {
        self.write(if self.text.ends_with(['[', '{']) {
            ""
        } else {
            ","
        })
    }

    /// Begins the next member of an object.
    pub(crate) fn member(&mut self, name: &str) -> Result<()> {
        self.element()?;
        self.write(format_args!("{}:", Quoted(name)))
    }

    /// Adds a member to the text, if that is an object.
    pub(crate) fn extend_object(&mut self, name: &str, json: impl Display) -> Result<()> {
        if !self.text.ends_with('}') {
            return Ok(());
        }
        self.text.pop();
        self.member(name)?;
        self.write(format_args!("{json}}}"))
    }

    pub(crate) fn float(&mut self, number: impl Into<f64> + fmt::Debug + Copy) -> Result<()> {
        match number.into() {
            f64::INFINITY => self.write(r#""Infinity""#),
            f64::NEG_INFINITY => self.write(r#""-Infinity""#),
            other if other.is_nan() => self.write(r#""NaN""#),
            _ => self.write(format_args!("{number:?}")),
        }
    }
}
