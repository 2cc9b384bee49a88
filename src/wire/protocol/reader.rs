//! Reads the protocol's primitive types, for the hand-written decoders of frames and of the records
//! in internal topics.
//!
//! Invariant: every length and count is checked against the remaining bytes before it is used.

use bytes::Bytes;

use super::error::ProtocolError;
use super::messages::StrBytes;
use crate::model::Uuid;

/// The maximum number of elements in one array of a request. Kafka 4.4 has the same limit.
pub const ARRAY_ELEMENTS_MAX: usize = 1_000_000;
/// The maximum number of tagged fields in one structure. Kafka 4.4 has the same limit.
pub const TAGGED_FIELDS_MAX: usize = 10_000;
/// The maximum length of a string in a request or response. Flexible versions can encode more, but
/// Kafka's brokers and Java clients reject it.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

type Result<T> = std::result::Result<T, ProtocolError>;

/// A forward-only reader over borrowed bytes.
#[derive(Debug)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    /// The initial length of `rest`, from which errors compute their position.
    length: usize,
    /// The frame that contains `rest`, or `None` for a stored record.
    frame: Option<&'a Bytes>,
}

impl<'a> Reader<'a> {
    /// Creates a reader over a frame from the network.
    ///
    /// Owned fields are slices of the frame. Arrays and strings are limited, and
    /// tagged fields are checked strictly; see [`Self::tagged_fields`].
    pub(super) fn for_frame(frame: &'a Bytes) -> Reader<'a> {
        Reader {
            rest: frame,
            length: frame.len(),
            frame: Some(frame),
        }
    }

    /// Creates a reader over the key or value of a record, or over embedded consumer metadata.
    ///
    /// Owned fields are copies, so that they do not keep a whole batch in memory.
    pub(super) fn for_record(bytes: &'a [u8]) -> Reader<'a> {
        Reader {
            rest: bytes,
            length: bytes.len(),
            frame: None,
        }
    }

    fn position(&self) -> usize {
        self.length - self.rest.len()
    }

    /// Returns an error for a problem at the current position.
    #[cold]
    pub(super) fn malformed(&self, problem: &str) -> ProtocolError {
        ProtocolError::Malformed(format!("{problem} at byte {}", self.position()))
    }

    /// Returns the unread bytes.
    pub(super) fn into_rest(self) -> Bytes {
        self.owned(self.rest)
    }

    /// Checks that all bytes have been read.
    pub(super) fn finish(self) -> Result<()> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.malformed("trailing bytes"))
        }
    }

    fn owned(&self, field: &'a [u8]) -> Bytes {
        match self.frame {
            Some(frame) => frame.slice_ref(field),
            None => Bytes::copy_from_slice(field),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self
            .rest
            .split_first_chunk()
            .ok_or_else(|| self.malformed("truncated"))?;
        self.rest = rest;
        Ok(*bytes)
    }

    pub(super) fn slice(&mut self, length: usize) -> Result<&'a [u8]> {
        let (bytes, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(|| self.malformed("a length beyond the end"))?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(super) fn i8(&mut self) -> Result<i8> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    pub(super) fn i16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub(super) fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub(super) fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    pub(super) fn uuid(&mut self) -> Result<Uuid> {
        Ok(Uuid(self.array()?))
    }

    /// Reads an unsigned varint of at most five bytes, like Kafka's `ByteUtils`.
    pub(super) fn varint(&mut self) -> Result<u32> {
        let mut value = 0u32;
        for index in 0..5 {
            let [byte] = self.array()?;
            if index == 4 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.malformed("a varint of more than 32 bits"))
    }

    /// Reads a compact length, which is stored plus one; zero is null.
    fn compact_length(&mut self) -> Result<Option<usize>> {
        Ok(self.varint()?.checked_sub(1).map(|length| length as usize))
    }

    /// Converts a non-compact length; -1 is null.
    fn signed_length(&self, length: i32) -> Result<Option<usize>> {
        match length {
            -1 => Ok(None),
            _ => usize::try_from(length)
                .map(Some)
                .map_err(|_| self.malformed("a negative length")),
        }
    }

    /// Reads the length of an array or a byte field.
    pub(super) fn nullable_length(&mut self, flexible: bool) -> Result<Option<usize>> {
        if flexible {
            return self.compact_length();
        }
        let length = self.i32()?;
        self.signed_length(length)
    }

    /// Reads the bytes of a string without checking that they are UTF-8.
    pub(super) fn raw_string(&mut self, flexible: bool) -> Result<Option<&'a [u8]>> {
        let length = if flexible {
            self.compact_length()?
        } else {
            let length = self.i16()?;
            self.signed_length(length.into())?
        };
        if self.frame.is_some() && length.is_some_and(|length| length > STRING_BYTES_MAX) {
            return Err(self.malformed("a string of more than 32767 bytes"));
        }
        length.map(|length| self.slice(length)).transpose()
    }

    /// Reads a nullable string as a borrowed `str`.
    pub(super) fn nullable_str(&mut self, flexible: bool) -> Result<Option<&'a str>> {
        self.raw_string(flexible)?
            .map(std::str::from_utf8)
            .transpose()
            .map_err(|_| self.malformed("a string that is not UTF-8"))
    }

    pub(super) fn str(&mut self, flexible: bool) -> Result<&'a str> {
        self.nullable_str(flexible)?
            .ok_or_else(|| self.malformed("null for a string"))
    }

    /// Reads a nullable string as an owned value.
    pub(super) fn nullable_string(&mut self, flexible: bool) -> Result<Option<StrBytes>> {
        self.raw_string(flexible)?
            .map(|bytes| StrBytes::try_from(self.owned(bytes)))
            .transpose()
            .map_err(|_| self.malformed("a string that is not UTF-8"))
    }

    pub(super) fn string(&mut self, flexible: bool) -> Result<StrBytes> {
        self.nullable_string(flexible)?
            .ok_or_else(|| self.malformed("null for a string"))
    }

    pub(super) fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>> {
        let Some(length) = self.nullable_length(flexible)? else {
            return Ok(None);
        };
        let bytes = self.slice(length)?;
        Ok(Some(self.owned(bytes)))
    }

    pub(super) fn bytes(&mut self, flexible: bool) -> Result<Bytes> {
        self.nullable_bytes(flexible)?
            .ok_or_else(|| self.malformed("null for bytes"))
    }

    /// Reads the element count of a nullable array. Each element takes at least
    /// `element_bytes_min`, so an impossible count is rejected before the caller allocates for it.
    pub(super) fn nullable_count(
        &mut self,
        flexible: bool,
        element_bytes_min: usize,
    ) -> Result<Option<usize>> {
        let Some(count) = self.nullable_length(flexible)? else {
            return Ok(None);
        };
        let exceeds_limit = self.frame.is_some() && count > ARRAY_ELEMENTS_MAX;
        if exceeds_limit || count > self.rest.len() / element_bytes_min.max(1) {
            return Err(self.malformed("too many array elements"));
        }
        Ok(Some(count))
    }

    /// Like [`Self::nullable_count`], for an array that must not be null.
    pub(super) fn count(&mut self, flexible: bool, element_bytes_min: usize) -> Result<usize> {
        self.nullable_count(flexible, element_bytes_min)?
            .ok_or_else(|| self.malformed("null for an array"))
    }

    pub(super) fn i32_array(&mut self, flexible: bool) -> Result<Vec<i32>> {
        let count = self.count(flexible, 4)?;
        let mut numbers = Vec::with_capacity(count);
        for _ in 0..count {
            numbers.push(self.i32()?);
        }
        Ok(numbers)
    }

    pub(super) fn skip_tagged_fields(&mut self) -> Result<()> {
        self.tagged_fields(|_, _| Ok(()))
    }

    /// Calls `read` with the tag and the contents of each tagged field. `read` skips an unknown
    /// field by not reading from it.
    ///
    /// In a frame, tags must ascend and a field that is read must be read completely, as in the
    /// generated decoder. Records are exempt, so that such a field cannot fail a coordinator load.
    pub(super) fn tagged_fields(
        &mut self,
        mut read: impl FnMut(u32, &mut Reader<'a>) -> Result<()>,
    ) -> Result<()> {
        let count = self.varint()? as usize;
        if count > TAGGED_FIELDS_MAX {
            return Err(self.malformed("too many tagged fields"));
        }
        let is_strict = self.frame.is_some();
        let mut previous = None;
        for _ in 0..count {
            let tag = self.varint()?;
            if is_strict && previous.is_some_and(|previous| previous >= tag) {
                return Err(self.malformed("tagged fields out of order"));
            }
            previous = Some(tag);
            let length = self.varint()? as usize;
            let mut field = Reader {
                rest: self.slice(length)?,
                length,
                frame: self.frame,
            };
            read(tag, &mut field)?;
            if is_strict && field.position() > 0 {
                field.finish()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owned_fields_share_a_frame_and_are_copied_from_a_record() {
        let input = Bytes::from_static(b"\x04abc");
        let shared = Reader::for_frame(&input).bytes(true).unwrap();
        let copied = Reader::for_record(&input).bytes(true).unwrap();
        assert_eq!(shared, copied);
        assert_eq!(shared.as_ptr(), input[1..].as_ptr());
        assert_ne!(copied.as_ptr(), shared.as_ptr());
    }

    #[test]
    fn tagged_fields_are_strict_only_in_frames() {
        let read = |mut reader: Reader<'_>| {
            reader.tagged_fields(|tag, field| match tag {
                0 => field.i8().map(drop),
                _ => Ok(()),
            })
        };
        let valid = Bytes::from_static(&[2, 0, 1, 7, 5, 2, 7, 7]);
        assert_eq!(read(Reader::for_frame(&valid)), Ok(()));
        let unordered = Bytes::from_static(&[2, 5, 0, 0, 1, 7]);
        let overlong = Bytes::from_static(&[1, 0, 2, 7, 7]);
        for input in [unordered, overlong] {
            assert!(read(Reader::for_frame(&input)).is_err());
            assert_eq!(read(Reader::for_record(&input)), Ok(()));
        }
    }
}
