//! The Protobuf schema format.
//!
//! A schema has two representations. The source is a file descriptor whose type names and options
//! are as they were written, and is used for printing. The linked file has resolved types and only
//! the options that affect records, and is used for compatibility checks.
//!
//! Invariants: a submitted descriptor is printed and parsed as text, so the linker sees only the
//! parser's output. Printing keeps the indexes of messages, as described in `printer`.

mod builtin;
mod compatibility;
mod decoder;
mod descriptor;
mod editions;
mod encoder;
mod fields;
mod indexes;
mod limits;
mod linker;
mod messages;
mod names;
mod normalization;
mod option_codec;
mod options;
mod printer;
#[cfg(test)]
mod tests;
mod text;
mod validation;
mod wire;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::FileDescriptorProto;

pub(crate) use self::linker::Imports;
use crate::format::{Budget, Check, Dependency, Format, Incompatibility, SchemaError, Validation};

/// A `.proto` file, linked with its imports.
#[derive(Debug)]
pub struct ProtobufSchema {
    source: FileDescriptorProto,
    linked: FileDescriptor,
    /// Whether the text declares map entries as messages, as that of a descriptor does.
    declares_map_entries: bool,
}

impl<'a> Imports<'a> {
    /// Parses a schema. Its imports are linked only if they differ from those of the previous one.
    pub(crate) fn parse(
        &mut self,
        text: &str,
        dependencies: &[Dependency<'a>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<ProtobufSchema, SchemaError> {
        linker::load(text, dependencies, Some(self), validation, budget).map(ProtobufSchema::new)
    }
}

impl ProtobufSchema {
    fn new((source, linked): (FileDescriptorProto, FileDescriptor)) -> ProtobufSchema {
        ProtobufSchema {
            declares_map_entries: indexes::declares_map_entries(&source.message_type),
            source,
            linked,
        }
    }

    /// Returns the linked file. Its messages, including map entries, are in the order of the wire
    /// format's indexes.
    pub fn file(&self) -> &FileDescriptor {
        &self.linked
    }

    fn qualified(&self) -> FileDescriptorProto {
        normalization::qualify(&self.source, &self.linked)
    }
}

impl Format for ProtobufSchema {
    fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<ProtobufSchema, SchemaError> {
        linker::load(text, dependencies, None, validation, budget).map(ProtobufSchema::new)
    }

    fn canonical(&self) -> Result<String, SchemaError> {
        storable_text(&self.source)
    }

    fn normalized(&self) -> Result<String, SchemaError> {
        storable_text(&normalization::normalize(
            self.qualified(),
            self.linked.parent_pool(),
        )?)
    }

    fn formatted(&self, format: &str) -> Result<Option<String>, SchemaError> {
        if !format.eq_ignore_ascii_case("serialized") {
            return Ok(None);
        }
        let bytes = descriptor::serialize(self.qualified(), self.linked.parent_pool())?;
        Ok(Some(STANDARD.encode(bytes)))
    }

    fn check(
        &self,
        old: &ProtobufSchema,
        check: Check,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compatibility::check(&old.linked, &self.linked, check.direction, budget)
    }
}

/// Prints a file. Printing can enlarge it, so this rejects text that exceeds the parser's limits.
fn storable_text(file: &FileDescriptorProto) -> Result<String, SchemaError> {
    let printed = printer::print(file)?;
    text::prepare(&printed, &Budget::default())?;
    Ok(printed)
}
