//! Turns a record into a row: the fields of its value, and then the columns that every table has.
//!
//! Invariant: a value that its typed columns do not show completely is also stored as it is.

use std::rc::Rc;

use crate::columns::{Binding, Layout};
use crate::error::{Result, TableError};
use milena_registry::client::{Decoder, Error as RegistryError, Transport};
use milena_registry::typed::{Member, Shape, Tape, Token};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

/// The version of the mapping from records to columns.
pub(crate) const VERSION: i64 = 1;
/// The most levels that the lists and maps of one record may add to the columns.
const LEVELS_MAX: usize = 8 << 20;
const BINDINGS_MAX: usize = 64;
/// The start of the year 10000, in milliseconds. Some engines cannot read later times.
const TIME_END: i64 = 253_402_300_800_000;
const DAY_MS: i64 = 86_400_000;

/// Returns a column that every table has. No field of a value can have its identity.
pub(crate) fn own_column(name: &str, shape: Shape) -> Member {
    Member {
        name: format!("kafka_{name}"),
        identities: vec![format!("record.{name}#")],
        shape,
    }
}

pub(crate) fn own_columns() -> Vec<Member> {
    let header = [
        ("key", Shape::String),
        ("value", Shape::String),
        ("value_bytes", Shape::Binary),
    ];
    let header = Shape::Struct(header.map(|(name, shape)| Member::new(name, shape)).into());
    let columns = [
        ("partition", Shape::Int),
        ("offset", Shape::Long),
        ("timestamp", Shape::Instant),
        ("key", Shape::String),
        ("key_bytes", Shape::Binary),
        ("value", Shape::String),
        ("value_bytes", Shape::Binary),
        ("is_tombstone", Shape::Boolean),
        ("headers", Shape::List(Box::new(header))),
        ("error", Shape::String),
    ];
    columns.map(|(name, shape)| own_column(name, shape)).into()
}

/// Returns the members of the rows whose values have a shape.
pub(crate) fn members(shape: Option<&Shape>) -> Vec<Member> {
    let mut members = match shape {
        None => Vec::new(),
        Some(Shape::Struct(members)) => members.clone(),
        Some(other) => vec![Member::new("value", other.clone())],
    };
    members.extend(own_columns());
    members
}

/// The failure if a row cannot be bound although the table has been extended for it.
pub(crate) fn unbound() -> TableError {
    TableError::Invalid("the table's schema has a column that Milena cannot write".to_owned())
}

/// Returns the timestamp of a record, if it has a valid one.
pub(crate) fn millis(record: &ConsumerRecord) -> Option<i64> {
    Some(record.timestamp.0).filter(|millis| (0..TIME_END).contains(millis))
}

/// Returns the table partition of a record.
pub(crate) fn day(record: &ConsumerRecord) -> Option<i32> {
    millis(record).map(|millis| (millis / DAY_MS) as i32)
}

/// The latest row, and how the shapes of earlier ones are split into columns.
pub(crate) struct RowBuilder<'a, T> {
    /// `None` for a raw table.
    decoder: Option<&'a Decoder<T>>,
    lacks_registry: bool,
    declared: Option<Rc<Shape>>,
    pub tape: Tape,
    /// The shape of its value, if that has typed columns.
    pub shape: Option<Rc<Shape>>,
    bindings: Vec<(Option<Rc<Shape>>, Binding)>,
}

/// The part of a value that is stored as it is, and the reason if that is a failure.
type Rest<'a> = (Option<&'a [u8]>, Option<String>);

impl<'a, T: Transport> RowBuilder<'a, T> {
    pub(crate) fn new(decoder: Option<&'a Decoder<T>>, declared: Option<Shape>) -> Self {
        RowBuilder {
            decoder,
            declared: declared.map(Rc::new),
            lacks_registry: false,
            tape: Tape::default(),
            shape: None,
            bindings: Vec::new(),
        }
    }

    /// Converts a record, for a table with this many leaves.
    pub(crate) async fn build(&mut self, record: &ConsumerRecord, leaves: usize) -> Result<()> {
        self.tape.clear();
        self.shape = None;
        let (mut rest, mut error) = self.value(record).await?;
        if self.tape.entries.saturating_mul(leaves) > LEVELS_MAX {
            self.shape = None;
            (rest, error) = (
                record.value.as_deref(),
                Some("its lists are too long for a table with so many columns".to_owned()),
            );
        }
        if self.shape.is_none() || self.tape.tokens.first() == Some(&Token::Null) {
            self.shape = None;
            self.tape.clear();
        }
        let tape = &mut self.tape;
        tape.tokens.push(Token::Integer(record.partition.into()));
        tape.tokens.push(Token::Integer(record.offset.0));
        tape.tokens
            .push(millis(record).map_or(Token::Null, |millis| Token::Integer(millis * 1_000)));
        self.key(record).await?;
        let tape = &mut self.tape;
        text_or_bytes(tape, rest);
        tape.tokens
            .push(Token::Integer(record.value.is_none().into()));
        tape.tokens
            .push(Token::Entries(record.headers.len() as u32));
        for (key, value) in &record.headers {
            tape.tokens.push(Token::Struct);
            tape.append(key.as_bytes());
            text_or_bytes(tape, value.as_deref());
        }
        optional(tape, error.as_ref().map(String::as_bytes));
        Ok(())
    }

    async fn value<'r>(&mut self, record: &'r ConsumerRecord) -> Result<Rest<'r>> {
        let value = record.value.as_deref();
        let typed = match self.decoder {
            Some(decoder) => decoder.decode_typed(record, &mut self.tape).await?,
            None => None,
        };
        let (shape, rest) = match (typed, &self.declared, value) {
            (Some(typed), ..) => (
                typed.shape,
                typed.json.or(value).filter(|_| self.tape.is_partial),
            ),
            (None, Some(shape), Some(bytes)) => {
                let text = str::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned());
                let appended = text.and_then(|text| {
                    self.tape
                        .append_json(text, shape)
                        .map_err(|error| error.to_string())
                });
                (appended.map(|()| Rc::clone(shape)), value)
            }
            _ => return Ok((value, None)),
        };
        Ok(match shape {
            Ok(shape) => {
                self.shape = Some(shape);
                (
                    rest,
                    self.tape.mismatch.take().map(|error| error.to_string()),
                )
            }
            Err(error) => (value, Some(error)),
        })
    }

    /// A key with a schema is JSON, and keeps its bytes too.
    async fn key(&mut self, record: &ConsumerRecord) -> Result<()> {
        let decoded = match self.decoder {
            // Without a registry, the key is probably a number that begins like a schema id.
            Some(decoder) if !self.lacks_registry => {
                match decoder.decode(record, Part::Key).await {
                    Err(RegistryError::Absent(_)) => {
                        self.lacks_registry = true;
                        None
                    }
                    result => result?,
                }
            }
            _ => None,
        };
        match decoded.and_then(|decoded| decoded.json.ok()) {
            Some(json) => {
                self.tape.append(json.as_bytes());
                optional(&mut self.tape, record.key.as_deref());
            }
            None => text_or_bytes(&mut self.tape, record.key.as_deref()),
        }
        Ok(())
    }

    /// Returns the binding of the latest row, and where its members start on the tape. Returns `None`
    /// if the layout lacks its columns.
    pub(crate) fn bind(&mut self, layout: &Layout) -> Option<(&Binding, &Tape, usize)> {
        let shape = self.shape.as_deref();
        let known = self.known_binding();
        if known.is_none() {
            let binding = layout.bind(&members(shape))?;
            self.bindings.truncate(BINDINGS_MAX - 1);
            self.bindings.insert(0, (self.shape.clone(), binding));
        }
        let start = usize::from(matches!(shape, Some(Shape::Struct(_))));
        Some((&self.bindings[known.unwrap_or(0)].1, &self.tape, start))
    }

    /// Returns the position of the latest row's binding, if its shape has been bound before.
    pub(crate) fn known_binding(&self) -> Option<usize> {
        let address = |shape: &Option<Rc<Shape>>| shape.as_ref().map(Rc::as_ptr);
        self.bindings
            .iter()
            .position(|(known, _)| address(known) == address(&self.shape))
    }

    /// Whether the latest row has a `kafka_error`.
    pub(crate) fn has_error(&self) -> bool {
        self.tape.tokens.last() != Some(&Token::Null)
    }

    /// Forgets the bindings, because the layout has changed.
    pub(crate) fn unbind(&mut self) {
        self.bindings.clear();
    }
}

fn optional(tape: &mut Tape, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => tape.append(bytes),
        None => tape.tokens.push(Token::Null),
    }
}

/// Fills a column of text, and then one for bytes that are no text.
fn text_or_bytes(tape: &mut Tape, bytes: Option<&[u8]>) {
    let is_text = bytes.is_some_and(|bytes| !bytes.contains(&0) && str::from_utf8(bytes).is_ok());
    optional(tape, bytes.filter(|_| is_text));
    optional(tape, bytes.filter(|_| !is_text));
}
