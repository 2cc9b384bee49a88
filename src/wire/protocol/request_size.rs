//! Measures a request without decoding it, so that limits apply before anything is allocated.
//!
//! An element of an array can be one byte on the wire, and hundreds in the decoded request, the
//! handler and the response. The decoders limit each array, but not the sum of nested ones.
//! Invariant: measuring allocates nothing, and takes time in proportion to the request's bytes.

mod layouts;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use self::layouts::LAYOUTS;
use super::error::ProtocolError;
use super::frame::flexibility;
use super::reader::Reader;

/// The memory that one array element of a request is assumed to take in the decoded request, the
/// handler and the response together.
pub const ELEMENT_BYTES: usize = 512;

/// Returns the number of array elements and tagged fields in a request body, or 0 if the request is
/// not one of Kafka's that a broker serves. Arrays of single bytes do not count.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the body is truncated, or has a string that is too long.
pub fn count_elements(
    api_key: i16,
    api_version: i16,
    body: &Bytes,
) -> Result<usize, ProtocolError> {
    let (Some(layout), Some(flexible)) = (
        layout(api_key, api_version),
        flexibility(api_key, api_version),
    ) else {
        return Ok(0);
    };
    let mut walk = Walk {
        reader: Reader::for_frame(body),
        flexible,
        elements: 0,
    };
    walk.structure(layout.as_bytes())?;
    Ok(walk.elements)
}

fn layout(api_key: i16, api_version: i16) -> Option<&'static str> {
    let end = LAYOUTS.partition_point(|(key, first, _)| (*key, *first) <= (api_key, api_version));
    let (key, _, layout) = LAYOUTS.get(end.checked_sub(1)?)?;
    (*key == api_key).then_some(layout)
}

/// One field of a layout.
#[derive(Debug, Clone, Copy)]
enum Field<'a> {
    Fixed(usize),
    String,
    Bytes,
    Structures(&'a [u8]),
    Values(&'a [u8]),
    Structure(&'a [u8]),
    NullableStructure(&'a [u8]),
}

/// Removes the first field from a layout.
fn take_field<'a>(layout: &mut &'a [u8]) -> Option<Field<'a>> {
    let text = layout.trim_ascii_start();
    let mut depth = 0;
    let length = text.iter().position(|symbol| {
        match symbol {
            b'[' | b'(' | b'<' | b'{' => depth += 1,
            b']' | b')' | b'>' | b'}' => depth -= 1,
            _ => {}
        }
        depth == 0 && *symbol == b' '
    });
    let (field, rest) = text.split_at(length.unwrap_or(text.len()));
    *layout = rest;
    Some(match field {
        [] => return None,
        b"s" => Field::String,
        b"b" => Field::Bytes,
        [b'[', inner @ .., _] => Field::Structures(inner),
        [b'(', inner @ .., _] => Field::Values(inner),
        [b'<', inner @ .., _] => Field::Structure(inner),
        [b'{', inner @ .., _] => Field::NullableStructure(inner),
        digits => {
            let add = |number, digit: &u8| number * 10 + usize::from(digit - b'0');
            Field::Fixed(digits.iter().fold(0, add))
        }
    })
}

struct Walk<'a> {
    reader: Reader<'a>,
    flexible: bool,
    elements: usize,
}

impl Walk<'_> {
    fn structure(&mut self, mut layout: &[u8]) -> Result<(), ProtocolError> {
        while let Some(field) = take_field(&mut layout) {
            self.field(field)?;
        }
        if !self.flexible {
            return Ok(());
        }
        self.reader.tagged_fields(|_, _| {
            self.elements += 1;
            Ok(())
        })
    }

    fn field(&mut self, field: Field<'_>) -> Result<(), ProtocolError> {
        match field {
            Field::Fixed(bytes) => self.reader.slice(bytes).map(drop),
            Field::String => self.reader.raw_string(self.flexible).map(drop),
            Field::Bytes => {
                let length = self.reader.nullable_length(self.flexible)?;
                self.reader.slice(length.unwrap_or(0)).map(drop)
            }
            Field::Values(b"1") => self.field(Field::Bytes),
            Field::Values(mut layout) => {
                let value = take_field(&mut layout).unwrap_or(Field::Fixed(1));
                (0..self.count()?).try_for_each(|_| self.field(value))
            }
            Field::Structures(layout) => {
                (0..self.count()?).try_for_each(|_| self.structure(layout))
            }
            Field::NullableStructure(_) if self.reader.i8()? < 0 => Ok(()),
            Field::Structure(layout) | Field::NullableStructure(layout) => self.structure(layout),
        }
    }

    /// Reads the length of an array, and counts its elements.
    fn count(&mut self) -> Result<usize, ProtocolError> {
        let count = self.reader.nullable_count(self.flexible, 1)?.unwrap_or(0);
        self.elements += count;
        Ok(count)
    }
}
