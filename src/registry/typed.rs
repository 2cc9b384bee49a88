//! Decoded records as typed values, for columnar formats.
//!
//! A [`Shape`] is the type of a schema's records, and a [`Tape`] has one value of it. Invariant: the
//! tokens of a tape follow its shape, and any value but a map's key can be null.

mod json;

use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;

use crate::payload::{BYTES_MAX, PayloadError, Result, TOO_LARGE, mismatch};

/// The nesting beyond which a value is JSON text.
pub(crate) const DEPTH_MAX: usize = 16;
pub const DECIMAL_DIGITS_MAX: u8 = 38;
/// Named types can make a shape exponentially larger than its schema.
const MEMBERS_MAX: usize = 20_000;
const SHAPES_MAX: usize = 32;
const TOKENS_MAX: usize = 500_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since 1970, in UTC.
    Instant,
    /// The same without a time zone.
    LocalTime,
    String,
    /// The JSON of a value that has no other shape, such as a recursive one.
    Json,
    Binary,
    List(Box<Shape>),
    Map(Box<[Shape; 2]>),
    /// It has at least one member.
    Struct(Vec<Member>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// What identifies it in other versions of the schema, the strongest first.
    pub identities: Vec<String>,
    pub shape: Shape,
}

impl Member {
    /// Returns a member that its name identifies.
    pub fn new(name: &str, shape: Shape) -> Member {
        Member {
            name: name.to_owned(),
            identities: vec![name.to_owned()],
            shape,
        }
    }
}

/// The shapes of one schema that were used last, by the names of their Protobuf messages.
#[derive(Default)]
pub(crate) struct Shapes(RefCell<Vec<(String, Result<Rc<Shape>>)>>);

impl Shapes {
    pub(crate) fn get(
        &self,
        name: &str,
        build: impl FnOnce() -> Result<Shape>,
    ) -> Result<Rc<Shape>> {
        let mut shapes = self.0.borrow_mut();
        if let Some((_, shape)) = shapes.iter().find(|(known, _)| known == name) {
            return shape.clone();
        }
        let shape = build().map(Rc::new);
        shapes.truncate(SHAPES_MAX - 1);
        shapes.insert(0, (name.to_owned(), shape.clone()));
        shape
    }
}

/// The path to the type whose shape is being built.
pub(crate) struct Nesting<T> {
    enclosing: Vec<T>,
    members: usize,
}

impl<T: PartialEq> Nesting<T> {
    pub(crate) fn new() -> Nesting<T> {
        Nesting {
            enclosing: Vec::new(),
            members: 0,
        }
    }

    /// Builds the shape of a type that has others inside it, unless it is recursive, empty or too deep.
    pub(crate) fn enter(
        &mut self,
        key: T,
        build: impl FnOnce(&mut Self) -> Result<Shape>,
    ) -> Result<Shape> {
        if self.enclosing.len() >= DEPTH_MAX || self.enclosing.contains(&key) {
            return Ok(Shape::Json);
        }
        self.enclosing.push(key);
        let shape = build(self)?;
        self.enclosing.pop();
        self.members += match &shape {
            Shape::Struct(members) if members.is_empty() => return Ok(Shape::Json),
            Shape::Struct(members) => members.len(),
            _ => 1,
        };
        if self.members > MEMBERS_MAX {
            return Err(PayloadError::Limit(
                "its schema has more than 20,000 fields",
            ));
        }
        Ok(shape)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Token {
    Null,
    /// Also a boolean, a date or a time.
    Integer(i64),
    Float(f64),
    /// A range of [`Tape::bytes`]. A decimal is its unscaled value, as 16 big-endian bytes.
    Bytes {
        start: u32,
        end: u32,
    },
    /// The values of all members follow.
    Struct,
    /// This many elements follow, or keys with their values.
    Entries(u32),
}

/// One value in depth-first order. It can be reused for the next one.
#[derive(Debug, Default)]
pub struct Tape {
    pub tokens: Vec<Token>,
    pub bytes: Vec<u8>,
    /// The number of elements in all its lists and maps.
    pub entries: usize,
    /// Whether the record has more than the tokens show, such as undeclared fields.
    pub is_partial: bool,
    /// The first value that is null here because it does not fit its column.
    pub mismatch: Option<PayloadError>,
}

impl Tape {
    pub fn clear(&mut self) {
        self.tokens.clear();
        self.bytes.clear();
        self.entries = 0;
        self.is_partial = false;
        self.mismatch = None;
    }

    /// Appends bytes without a limit.
    pub fn append(&mut self, bytes: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(bytes);
        let end = self.bytes.len() as u32;
        self.tokens.push(Token::Bytes { start, end });
    }

    pub(crate) fn push(&mut self, token: Token) -> Result<()> {
        self.tokens.push(token);
        if self.tokens.len() > TOKENS_MAX {
            Err(TOO_LARGE)
        } else {
            Ok(())
        }
    }

    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        if self.bytes.len() + bytes.len() > BYTES_MAX || self.tokens.len() >= TOKENS_MAX {
            return Err(TOO_LARGE);
        }
        self.append(bytes);
        Ok(())
    }

    /// Notes a value that does not fit its column, and returns the token for it.
    pub(crate) fn omit(&mut self, reason: impl FnOnce() -> PayloadError) -> Token {
        self.is_partial = true;
        self.mismatch.get_or_insert_with(reason);
        Token::Null
    }

    pub(crate) fn push_text(&mut self, text: impl Display) -> Result<()> {
        self.push_bytes(text.to_string().as_bytes())
    }

    /// Appends a decimal, from a big-endian integer in two's complement.
    pub(crate) fn push_decimal(&mut self, bytes: &[u8], precision: u8) -> Result<()> {
        let sign = bytes
            .first()
            .map_or(0, |first| i128::from(first.cast_signed() >> 7));
        let shift = |number: i128, byte: &u8| Some(number.checked_mul(256)? | i128::from(*byte));
        let number = bytes.iter().try_fold(sign, shift);
        let number = number.filter(|number| number.unsigned_abs() < 10u128.pow(precision.into()));
        let too_long = || mismatch(format_args!("the decimal has more than {precision} digits"));
        self.push_bytes(&number.ok_or_else(too_long)?.to_be_bytes())
    }

    /// Begins a list or a map.
    pub(crate) fn begin_entries(&mut self) -> Result<Entries> {
        let header = self.tokens.len();
        self.push(Token::Entries(0))?;
        Ok(Entries {
            header,
            keys: Vec::new(),
        })
    }

    /// Counts the entry that is appended next.
    pub(crate) fn count(&mut self, entries: &Entries) {
        self.entries += 1;
        if let Token::Entries(count) = &mut self.tokens[entries.header] {
            *count += 1;
        }
    }

    /// Like [`Self::count`], for an entry of a map.
    pub(crate) fn count_key(&mut self, entries: &mut Entries) {
        self.count(entries);
        entries.keys.push(self.tokens.len());
    }

    /// Rejects a repeated key, on which query engines fail.
    pub(crate) fn end_map(&self, Entries { mut keys, .. }: Entries) -> Result<()> {
        let key = |position: &usize| match self.tokens[*position] {
            Token::Bytes { start, end } => (0, &self.bytes[start as usize..end as usize]),
            Token::Integer(number) => (number, &[][..]),
            _ => (0, &[][..]),
        };
        keys.sort_unstable_by_key(key);
        if keys.windows(2).any(|pair| key(&pair[0]) == key(&pair[1])) {
            return Err(mismatch("the map has a key twice"));
        }
        Ok(())
    }
}

/// A list or a map that is being appended.
pub(crate) struct Entries {
    header: usize,
    keys: Vec<usize>,
}

/// The error for a shape that was built from another schema.
pub(crate) fn foreign_shape() -> PayloadError {
    mismatch("the value has another type than its column")
}
