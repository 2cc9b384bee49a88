//! Describes the problems that the Avro compatibility check finds.
//!
//! The check works with a reader and a writer, but the user can change only the new schema. That
//! is the reader in a backward check and the writer in a forward check, so the remedies differ.

use super::model::{Body, Field, Model, Name, Primitive, Type, list};
use crate::format::{Direction, Incompatibility};
use crate::json::Quoted;

pub(super) enum Problem<'a> {
    /// `reader` cannot read `branch`, which is `writer` or one of its branches.
    Type {
        reader: &'a Type,
        writer: &'a Type,
        branch: &'a Type,
    },
    Name {
        reader: &'a Name,
        writer: &'a Name,
    },
    Size {
        reader: u32,
        writer: u32,
    },
    /// Only the writer has these symbols.
    Symbols(&'a [&'a str]),
    /// Only the reader has this field.
    NoDefault(&'a Field),
    /// A field of the reader matches two of the writer. The second match is by an alias.
    AmbiguousAlias {
        first: &'a str,
        second: &'a str,
    },
}

/// The two schemas of a check.
pub(super) struct Roles<'a> {
    pub reader: &'a Model,
    pub writer: &'a Model,
    pub direction: Direction,
}

/// A reason and a remedy.
type Texts = (String, String);

impl Roles<'_> {
    /// Returns the argument that belongs to the new schema.
    pub(super) fn newer<T>(&self, reader: T, writer: T) -> T {
        match self.direction {
            Direction::Backward => reader,
            Direction::Forward => writer,
        }
    }

    pub(super) fn explain(&self, problem: Problem<'_>, path: String) -> Incompatibility {
        let (kind, (reason, remedy)) = match problem {
            Problem::Type {
                reader,
                writer,
                branch,
            } => {
                let kind = match reader {
                    Type::Union(_) => "MISSING_UNION_BRANCH",
                    _ => "TYPE_MISMATCH",
                };
                (kind, self.wrong_type(reader, writer, branch))
            }
            Problem::Name { reader, writer } => ("NAME_MISMATCH", self.renamed(reader, writer)),
            Problem::Size { reader, writer } => {
                ("FIXED_SIZE_MISMATCH", self.resized(reader, writer))
            }
            Problem::Symbols(symbols) => ("MISSING_ENUM_SYMBOLS", self.missing_symbols(symbols)),
            Problem::NoDefault(field) => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                self.missing_default(field),
            ),
            // Java throws an exception, so Confluent has no error type for this problem.
            Problem::AmbiguousAlias { first, second } => {
                ("NAME_MISMATCH", self.ambiguous_alias(first, second))
            }
        };
        Incompatibility {
            kind,
            path,
            reason,
            remedy,
        }
    }

    fn wrong_type(&self, reader: &Type, writer: &Type, branch: &Type) -> Texts {
        let read = self.reader.describe(reader);
        let written = self.writer.describe(branch);
        let reason = match self.direction {
            Direction::Backward => {
                format!("the new type {read} cannot read old values of type {written}")
            }
            Direction::Forward => {
                format!("the old type {read} cannot read new values of type {written}")
            }
        };
        let remedy = match (self.direction, reader, writer) {
            (Direction::Backward, Type::Union(_), _) => format!("add {written} to the union"),
            (Direction::Backward, ..) => {
                format!("change the type back to {}", self.writer.describe(writer))
            }
            (Direction::Forward, _, Type::Union(_)) => {
                format!("remove {written} from the union, or change the type back to {read}")
            }
            (Direction::Forward, ..) => format!("change the type back to {read}"),
        };
        (reason, remedy)
    }

    fn renamed(&self, reader: &Name, writer: &Name) -> Texts {
        match self.direction {
            Direction::Backward => (
                format!("the type was renamed from {writer} to {reader}"),
                format!(
                    "add {} to the \"aliases\" of {reader}, or restore the old name",
                    Quoted(&writer.relative_to(&reader.namespace))
                ),
            ),
            Direction::Forward => (
                format!("the type was renamed to {writer}, and the old schema has no such alias"),
                format!("change the name back to {reader}"),
            ),
        }
    }

    fn resized(&self, reader: u32, writer: u32) -> Texts {
        let (old, new) = match self.direction {
            Direction::Backward => (writer, reader),
            Direction::Forward => (reader, writer),
        };
        (
            format!("the fixed size changed from {old} to {new} bytes"),
            format!("change the size back to {old}"),
        )
    }

    fn missing_symbols(&self, symbols: &[&str]) -> Texts {
        let symbols = list(symbols.iter());
        match self.direction {
            Direction::Backward => (
                format!("old data can contain {symbols}, which the new enum lacks"),
                format!("add {symbols} to the symbols, or give the enum a \"default\" symbol"),
            ),
            Direction::Forward => (
                format!("the old enum lacks {symbols} and has no default symbol"),
                format!("remove {symbols} from the symbols"),
            ),
        }
    }

    fn missing_default(&self, field: &Field) -> Texts {
        let name = &field.name;
        match self.direction {
            Direction::Backward => (
                format!("old data lacks the field '{name}', which has no default"),
                format!(
                    "give the field a default{}, or list its former name in its \"aliases\"",
                    self.example(&field.schema)
                        .map(|value| format!(", such as \"default\": {value}"))
                        .unwrap_or_default()
                ),
            ),
            Direction::Forward => (
                format!("the field '{name}' was removed, but has no default in the old schema"),
                format!(
                    "restore the field '{name}' with the type {}",
                    self.reader.describe(&field.schema)
                ),
            ),
        }
    }

    /// Returns a valid default for a type of the reader, if there is a short one.
    fn example(&self, schema: &Type) -> Option<String> {
        let value = match schema {
            Type::Primitive(Primitive::Null, _) => "null",
            Type::Primitive(Primitive::Boolean, _) => "false",
            Type::Primitive(Primitive::Bytes | Primitive::String, _) => "\"\"",
            Type::Primitive(..) => "0",
            Type::Array(..) => "[]",
            Type::Map(..) => "{}",
            Type::Union(branches) => return self.example(branches.first()?),
            Type::Named(id) => match &self.reader.definitions[*id].body {
                Body::Enum { symbols, .. } => &Quoted(symbols.all().first()?).to_string(),
                _ => return None,
            },
        };
        Some(value.to_owned())
    }

    fn ambiguous_alias(&self, first: &str, second: &str) -> Texts {
        match self.direction {
            Direction::Backward => (
                format!(
                    "the field matches the old field '{first}', and by an alias also '{second}'"
                ),
                format!("remove '{second}' from the \"aliases\" of the field"),
            ),
            Direction::Forward if first == second => (
                format!("the old field has its own name '{first}' as an alias, which is ambiguous"),
                "remove the alias, and register that version under BACKWARD compatibility"
                    .to_owned(),
            ),
            Direction::Forward => (
                format!(
                    "the old field matches the new field '{first}', and by an alias also '{second}'"
                ),
                format!("rename or remove the field '{second}'"),
            ),
        }
    }
}
