//! A minimal DER parser for certificates and keystores.
//!
//! Invariant: every length is checked against the input, and elements borrow from the input.

/// Tags by their names in X.690.
pub mod tag {
    /// A boolean.
    pub const BOOLEAN: u8 = 0x01;
    /// An integer.
    pub const INTEGER: u8 = 0x02;
    /// A bit string; its first byte is the number of unused bits.
    pub const BIT_STRING: u8 = 0x03;
    /// An octet string.
    pub const OCTET_STRING: u8 = 0x04;
    /// An object identifier (OID).
    pub const OBJECT_IDENTIFIER: u8 = 0x06;
    /// A sequence.
    pub const SEQUENCE: u8 = 0x30;
    /// A set.
    pub const SET: u8 = 0x31;
    /// A time with a year of two digits.
    pub const UTC_TIME: u8 = 0x17;
    /// A time with a year of four digits.
    pub const GENERALIZED_TIME: u8 = 0x18;

    /// Returns the constructed context-specific tag `[number]`.
    pub const fn context(number: u8) -> u8 {
        0xa0 | number
    }

    /// Returns the primitive context-specific tag `[number]`.
    pub const fn implicit(number: u8) -> u8 {
        0x80 | number
    }
}

/// The input is not valid DER, or does not have the expected structure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the data is corrupt or not in DER format")]
pub struct InvalidDer;

/// A DER element: a tag, a length and contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Element<'a> {
    /// The element's [`tag`].
    pub tag: u8,
    /// The contents, without tag and length.
    pub content: &'a [u8],
    /// The complete encoding, including tag and length.
    pub whole: &'a [u8],
}

impl<'a> Element<'a> {
    /// Returns a reader over the nested elements.
    pub fn elements(&self) -> Der<'a> {
        Der::new(self.content)
    }

    /// Returns the element if it has this tag.
    pub fn is(self, tag: u8) -> Result<Element<'a>, InvalidDer> {
        if self.tag == tag {
            Ok(self)
        } else {
            Err(InvalidDer)
        }
    }

    /// Returns the value of a non-negative integer that fits into 32 bits.
    pub fn number(&self) -> Result<u32, InvalidDer> {
        let digits = self.is(tag::INTEGER)?.content;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        if digits.len() > 4 {
            return Err(InvalidDer);
        }
        Ok(digits
            .iter()
            .fold(0, |number, digit| number << 8 | u32::from(*digit)))
    }
}

/// A reader over consecutive DER elements.
#[derive(Debug, Clone, Copy)]
pub struct Der<'a> {
    rest: &'a [u8],
}

impl<'a> Der<'a> {
    /// Creates a reader over `bytes`.
    pub fn new(bytes: &'a [u8]) -> Der<'a> {
        Der { rest: bytes }
    }

    /// Whether all elements have been read.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next element.
    pub fn read(&mut self) -> Result<Element<'a>, InvalidDer> {
        let bytes = self.rest;
        let [tag, first, ..] = *bytes else {
            return Err(InvalidDer);
        };
        // Multi-byte tags do not occur in the supported structures.
        if tag & 0x1f == 0x1f {
            return Err(InvalidDer);
        }
        let (begin, length) = match first {
            0..=0x7f => (2, usize::from(first)),
            0x81..=0x84 => {
                let digits = usize::from(first & 0x7f);
                let digits = bytes.get(2..2 + digits).ok_or(InvalidDer)?;
                let length = digits
                    .iter()
                    .fold(0, |length, digit| length << 8 | usize::from(*digit));
                (2 + digits.len(), length)
            }
            _ => return Err(InvalidDer),
        };
        let end = begin.checked_add(length).ok_or(InvalidDer)?;
        let whole = bytes.get(..end).ok_or(InvalidDer)?;
        self.rest = &bytes[end..];
        Ok(Element {
            tag,
            content: &whole[begin..],
            whole,
        })
    }

    /// Reads the next element, which must have this tag.
    pub fn expect(&mut self, tag: u8) -> Result<Element<'a>, InvalidDer> {
        self.read()?.is(tag)
    }

    /// Reads the next element only if it has this tag.
    pub fn optional(&mut self, tag: u8) -> Result<Option<Element<'a>>, InvalidDer> {
        match self.rest.first() {
            Some(first) if *first == tag => self.read().map(Some),
            _ => Ok(None),
        }
    }
}

/// Encodes one element.
#[doc(hidden)]
pub fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut element = vec![tag];
    match u8::try_from(content.len()) {
        Ok(length @ 0..=0x7f) => element.push(length),
        _ => {
            let length = content.len().to_be_bytes();
            let digits = &length[content.len().leading_zeros() as usize / 8..];
            element.push(0x80 | digits.len() as u8);
            element.extend_from_slice(digits);
        }
    }
    element.extend_from_slice(content);
    element
}

// The names of earlier releases.
#[doc(hidden)]
pub use self::InvalidDer as NoDer;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lengths_and_tags_are_rejected() {
        let mut two = Der::new(&[0x02, 0x01, 0x07, 0x04, 0x81, 0x01, 0xff]);
        assert_eq!(two.read().unwrap().number(), Ok(7));
        assert_eq!(two.expect(tag::OCTET_STRING).unwrap().content, [0xff]);
        assert!(two.is_empty());
        for wrong in [
            &[0x04][..],
            &[0x04, 0x02, 0x01],
            &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff, 0x00],
            &[0x04, 0x80, 0x00, 0x00],
            &[0x1f, 0x81, 0x01, 0x00],
        ] {
            assert_eq!(Der::new(wrong).read(), Err(InvalidDer), "{wrong:x?}");
        }
    }
}
