//! Decides whether one schema can read the records of another, with Confluent's verdicts.
//!
//! Messages are matched by name and fields by number. The kind of an incompatibility describes the
//! change from the writer to the reader, as in Confluent. Its reason and remedy describe the change
//! from the old schema to the new one.

use std::collections::{HashMap, HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::fields::{declaration, label, map_types, oneof, oneofs, type_name};
use super::{limits, names};
use crate::format::{Budget, Direction, INCOMPATIBILITIES_MAX, Incompatibility, SchemaError};

const DECLARATION_STEPS: usize = 20;
/// A longer path through imported messages is replaced with the name of the last one.
const PATH_BYTES_MAX: usize = 200;
const MESSAGE_PAIRS_MAX: usize = 10_000;

pub(super) fn check(
    old: &FileDescriptor,
    new: &FileDescriptor,
    direction: Direction,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut checker = Checker {
        is_backward: direction == Direction::Backward,
        roots: [old, new],
        pending: VecDeque::new(),
        seen: HashSet::new(),
        import: None,
        found: Vec::new(),
    };
    checker.package(old.package_name(), new.package_name());
    let (writer, reader) = checker.orient(old, new);
    budget.spend(DECLARATION_STEPS * (writer.messages().len() + reader.messages().len()))?;
    checker.declarations("", writer.messages(), reader.messages());
    while checker.found.len() < INCOMPATIBILITIES_MAX
        && let Some((path, writer, reader)) = checker.pending.pop_front()
    {
        limits::require(
            checker.seen.len() <= MESSAGE_PAIRS_MAX,
            "the check compares more than 10,000 messages",
        )?;
        for message in [&writer, &reader] {
            budget.spend(
                DECLARATION_STEPS * (1 + message.fields().len() + message.child_messages().len()),
            )?;
        }
        let file = checker.orient(&writer, &reader).1.parent_file();
        checker.import = (file != *new).then_some(file);
        checker.fields(&path, &writer, &reader);
        checker.lost_alternatives(&path, &writer, &reader);
        checker.exclusive_fields(&path, &writer, &reader);
        checker.declarations(&path, writer.child_messages(), reader.child_messages());
    }
    Ok(checker.found)
}

struct Checker<'a> {
    is_backward: bool,
    roots: [&'a FileDescriptor; 2],
    /// The path, writer and reader of the messages to compare. A queue bounds the stack.
    pending: VecDeque<(String, MessageDescriptor, MessageDescriptor)>,
    seen: HashSet<(String, String)>,
    /// The import of the new schema that declares the current message.
    import: Option<FileDescriptor>,
    found: Vec<Incompatibility>,
}

impl Checker<'_> {
    /// Converts old and new to writer and reader, or the reverse.
    fn orient<T>(&self, first: T, second: T) -> (T, T) {
        if self.is_backward {
            (first, second)
        } else {
            (second, first)
        }
    }

    fn report(&mut self, kind: &'static str, path: String, reason: String, mut remedy: String) {
        if let Some(file) = &self.import {
            remedy = format!("in the referenced schema {}, {remedy}", file.name());
        }
        if self.found.len() < INCOMPATIBILITIES_MAX {
            self.found.push(Incompatibility {
                kind,
                path,
                reason,
                remedy,
            });
        }
    }

    fn enqueue(&mut self, mut path: String, writer: MessageDescriptor, reader: MessageDescriptor) {
        if path.len() > PATH_BYTES_MAX {
            path = local_name(&writer).to_owned();
        }
        if self
            .seen
            .insert((writer.full_name().to_owned(), reader.full_name().to_owned()))
        {
            self.pending.push_back((path, writer, reader));
        }
    }

    fn package(&mut self, old: &str, new: &str) {
        if old == new {
            return;
        }
        let remedy = if old.is_empty() {
            "remove the package statement".into()
        } else {
            format!("declare 'package {old};'")
        };
        let reason =
            format!("the package changed from '{old}' to '{new}', which renames every message");
        self.report("PACKAGE_CHANGED", "package".into(), reason, remedy);
    }

    fn declarations(
        &mut self,
        path: &str,
        written: impl Iterator<Item = MessageDescriptor>,
        read: impl Iterator<Item = MessageDescriptor>,
    ) {
        let mut readers: HashMap<_, _> = read
            .map(|message| (message.name().to_owned(), message))
            .collect();
        for writer in written.filter(|message| !message.is_map_entry()) {
            let name = writer.name();
            let path = names::join(path, name);
            if let Some(reader) = readers.remove(name) {
                self.enqueue(path, writer, reader);
                continue;
            }
            let (reason, remedy) = if self.is_backward {
                (
                    "the message was removed, but old records can have this type",
                    format!(
                        "keep the message {name}, and mark it with 'option deprecated = true;'"
                    ),
                )
            } else {
                (
                    "the message was added, so the old schema cannot read records of this type",
                    format!("remove the message {name}, or import it from a separate schema"),
                )
            };
            self.report("MESSAGE_REMOVED", path, reason.into(), remedy);
        }
    }

    fn fields(&mut self, path: &str, writer: &MessageDescriptor, reader: &MessageDescriptor) {
        let (old, new) = self.orient(writer, reader);
        let (removed, added) = self.orient("REQUIRED_FIELD_REMOVED", "REQUIRED_FIELD_ADDED");
        for field in old.fields() {
            if let Some(successor) = new.get_field(field.number()) {
                self.field(names::join(path, successor.name()), &field, &successor);
            } else if field.cardinality() == Cardinality::Required {
                let reason = format!("the required field {} was removed", field.number());
                let remedy = format!("keep '{}'", declaration(&field));
                self.report(removed, names::join(path, field.name()), reason, remedy);
            }
        }
        for field in new.fields() {
            if field.cardinality() == Cardinality::Required
                && old.get_field(field.number()).is_none()
            {
                let reason = format!(
                    "field {} is required, but the old schema lacks it",
                    field.number()
                );
                self.report(
                    added,
                    names::join(path, field.name()),
                    reason,
                    "make the field optional".into(),
                );
            }
        }
    }

    fn field(&mut self, path: String, old: &FieldDescriptor, new: &FieldDescriptor) {
        let element = if new.cardinality() == Cardinality::Repeated {
            format!("{path}[]")
        } else {
            path.clone()
        };
        let conflict = match (map_types(old), map_types(new)) {
            (Some([old_key, old_value]), Some([new_key, new_value])) => self
                .types(&element, old_key, new_key)
                .or(self.types(&element, old_value, new_value)),
            (None, None) if old.is_group() == new.is_group() => {
                self.types(&element, old.kind(), new.kind())
            }
            _ => Some("FIELD_KIND_CHANGED"),
        };
        let is_numeric = !matches!(old.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
        let (kind, aspect, before, after) = match (conflict, label(old), label(new)) {
            (Some(kind), ..) => (kind, "type", type_name(old), type_name(new)),
            (None, Some(before), Some(after)) if is_numeric && before != after => (
                "FIELD_NUMERIC_LABEL_CHANGED",
                "label",
                before.into(),
                after.into(),
            ),
            _ => return,
        };
        let reason = format!(
            "the {aspect} of field {} changed from {before} to {after}",
            old.number()
        );
        let mut remedy = format!("keep '{}'", declaration(old));
        if [old, new]
            .iter()
            .all(|field| field.cardinality() != Cardinality::Required && oneof(field).is_none())
        {
            remedy += &format!(
                ", or give the field an unused number and reserve {}",
                old.number()
            );
        }
        self.report(kind, path, reason, remedy);
    }

    /// Returns the kind of conflict between two types, and enqueues imported messages.
    fn types(&mut self, path: &str, old: Kind, new: Kind) -> Option<&'static str> {
        match (old, new) {
            (Kind::Message(old), Kind::Message(new)) => {
                if local_name(&old) != local_name(&new) {
                    return Some("FIELD_NAMED_TYPE_CHANGED");
                }
                if [&old.parent_file(), &new.parent_file()] != self.roots {
                    let (writer, reader) = self.orient(old, new);
                    self.enqueue(path.to_owned(), writer, reader);
                }
                None
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (old, new) => (encoding(old) != encoding(new)).then_some("FIELD_SCALAR_KIND_CHANGED"),
        }
    }

    /// Reports the fields of a writer's oneof that the reader lacks, unless it lacks the whole oneof.
    fn lost_alternatives(
        &mut self,
        path: &str,
        writer: &MessageDescriptor,
        reader: &MessageDescriptor,
    ) {
        let known: HashSet<_> = oneofs(reader)
            .map(|oneof| oneof.name().to_owned())
            .collect();
        for oneof in oneofs(writer) {
            let name = oneof.name();
            let lost: Vec<_> = oneof
                .fields()
                .filter(|field| reader.get_field(field.number()).is_none())
                .collect();
            if lost.len() == oneof.fields().len() && !known.contains(name) {
                continue;
            }
            for field in lost {
                let (reason, remedy) = if self.is_backward {
                    (
                        format!(
                            "the field was removed from oneof {name}, so old records can appear unset"
                        ),
                        format!("keep '{}' in the oneof", declaration(&field)),
                    )
                } else {
                    (
                        format!(
                            "the field was added to oneof {name}, which the old schema reads as unset"
                        ),
                        "declare the field outside the oneof".into(),
                    )
                };
                self.report(
                    "ONEOF_FIELD_REMOVED",
                    names::join(path, field.name()),
                    reason,
                    remedy,
                );
            }
        }
    }

    /// Reports each oneof of the reader that contains two fields that the writer can set together.
    fn exclusive_fields(
        &mut self,
        path: &str,
        writer: &MessageDescriptor,
        reader: &MessageDescriptor,
    ) {
        for exclusive in oneofs(reader) {
            let mut written: Vec<_> = exclusive
                .fields()
                .filter_map(|field| writer.get_field(field.number()))
                .collect();
            // The first field is the one that can stay, preferably a member of the same oneof.
            written.sort_by_cached_key(|field| match oneof(field) {
                Some(oneof) => u8::from(oneof.name() != exclusive.name()),
                None => 2,
            });
            let Some((first, others)) = written.split_first() else {
                continue;
            };
            let kind = if written
                .iter()
                .filter(|field| oneof(field).is_none())
                .count()
                > 1
            {
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
            } else {
                "FIELD_MOVED_TO_EXISTING_ONEOF"
            };
            let new = self.orient(writer, reader).1;
            let new_name = |field: &FieldDescriptor| {
                new.get_field(field.number())
                    .as_ref()
                    .unwrap_or(field)
                    .name()
                    .to_owned()
            };
            let other = new_name(first);
            let name = exclusive.name();
            for field in others
                .iter()
                .filter(|field| oneof(field).is_none() || oneof(field) != oneof(first))
            {
                let (reason, remedy) = if self.is_backward {
                    (
                        format!(
                            "the field now shares oneof {name} with {other}, but old records can set both"
                        ),
                        format!("move the field out of oneof {name}"),
                    )
                } else {
                    (
                        format!(
                            "the field can now be set with {other}, but the old schema reads only one"
                        ),
                        format!("keep the field and {other} together in oneof {name}"),
                    )
                };
                self.report(kind, names::join(path, &new_name(field)), reason, remedy);
            }
        }
    }
}

fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

/// Returns one representative of each group of interchangeable scalar types.
fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other,
    }
}
