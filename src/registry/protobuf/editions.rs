//! Reads the editions 2023 and 2024 with libraries that know only proto2 and proto3.
//!
//! The text is parsed as proto2, and the source has the edition as its `syntax`. The features that
//! affect records are then expressed in proto2 for the linker.

use std::collections::HashSet;

use prost_reflect::FieldDescriptor;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::names::is_identifier;
use super::options::{self, Value};
use super::printer::options_of;
use crate::format::SchemaError;

/// The editions with their numbers in descriptors.
pub(super) const EDITIONS: [(&str, u64); 2] = [("2023", 1000), ("2024", 1001)];
/// The number of `edition` in `FileDescriptorProto`.
pub(super) const EDITION_FIELD: u32 = 14;

pub(super) fn of(source: &FileDescriptorProto) -> Option<(&'static str, u64)> {
    EDITIONS.into_iter().find(|it| it.0 == source.syntax())
}

/// Rewrites the tokens of an edition as those of proto2.
#[derive(Default)]
pub(super) struct Rewriter<'a> {
    pub edition: Option<&'static str>,
    /// The first token of the statement of each enclosing block.
    blocks: Vec<&'a str>,
    /// The first token of the current statement.
    statement: Option<&'a str>,
}

impl<'a> Rewriter<'a> {
    /// Returns the replacement of a token, if it needs one. `is_first` marks the start of the file.
    pub(super) fn rewrite(
        &mut self,
        token: &'a str,
        is_first: bool,
    ) -> Result<Option<String>, &'static str> {
        if self.statement == Some("edition") && self.edition.is_none() && token != "=" {
            let known = EDITIONS
                .iter()
                .find(|it| it.0 == token.trim_matches(['"', '\'']));
            self.edition = Some(known.ok_or("the edition must be \"2023\" or \"2024\"")?.0);
            return Ok(Some("'proto2'".to_owned()));
        }
        if is_first && token == "edition" {
            self.statement = Some(token);
            return Ok(Some("syntax".to_owned()));
        }
        if self.edition.is_none() {
            return Ok(None);
        }
        let is_start = self.statement.is_none();
        let statement = *self.statement.get_or_insert(token);
        match token {
            "{" => {
                self.blocks.push(statement);
                self.statement = None;
            }
            // The value of an option is followed by the rest of its statement.
            "}" => self.statement = self.blocks.pop().filter(|it| !is_declaration(it)),
            ";" => self.statement = None,
            "optional" | "required" if is_start && self.has_fields() => {
                return Err("an edition has no such label; use features.field_presence");
            }
            "export" | "local"
                if is_start
                    && self.edition != Some("2023")
                    && (self.blocks.is_empty() || self.has_fields()) =>
            {
                return Err("the modifiers export and local are not supported");
            }
            "repeated" | "map" | "option" | "reserved" | "extensions" => {}
            _ if is_start && self.has_fields() && !is_declaration(token) => {
                return Ok(Some(format!("optional {token}")));
            }
            "to" | "max" => {}
            _ if statement == "reserved" && !self.is_in_option() && is_identifier(token) => {
                return Ok(Some(format!("'{token}'")));
            }
            _ => {}
        }
        Ok(None)
    }

    fn has_fields(&self) -> bool {
        matches!(self.blocks.last(), Some(&("message" | "extend"))) && !self.is_in_option()
    }

    fn is_in_option(&self) -> bool {
        !self.blocks.iter().all(|it| is_declaration(it))
    }
}

fn is_declaration(keyword: &str) -> bool {
    matches!(
        keyword,
        "message" | "enum" | "oneof" | "extend" | "service" | "rpc"
    )
}

/// Whether an option is a feature that generated code omits from its descriptor.
pub(super) fn is_only_for_protoc(option: &UninterpretedOption) -> bool {
    matches!(
        options::name(option).strip_prefix("features."),
        Some("enforce_naming_style" | "default_symbol_visibility" | "enforce_proto_limits")
    )
}

/// The features that affect records. Every parser reads both encodings of repeated fields.
#[derive(Clone, Default)]
struct Features {
    presence: String,
    encoding: String,
}

impl Features {
    fn with(&self, options: &[UninterpretedOption]) -> Result<Features, SchemaError> {
        let mut features = self.clone();
        for option in options {
            let name = options::name(option);
            let entries = match (name.strip_prefix("features."), Value::of(option)?) {
                (Some(key), value) => vec![(key.to_owned(), value)],
                (None, Value::Message(entries)) if name == "features" => entries,
                _ => continue,
            };
            for (key, value) in entries {
                let Value::Word(word) = value else { continue };
                match (&*key, &*word) {
                    ("field_presence", "EXPLICIT" | "IMPLICIT" | "LEGACY_REQUIRED") => {
                        features.presence = word
                    }
                    ("message_encoding", "LENGTH_PREFIXED" | "DELIMITED") => {
                        features.encoding = word
                    }
                    ("field_presence" | "message_encoding", _) => {
                        return Err(SchemaError::Invalid(format!(
                            "the feature {key} has no value {word:.50}"
                        )));
                    }
                    _ => {}
                }
            }
        }
        Ok(features)
    }

    fn apply(
        &self,
        fields: &mut [FieldDescriptorProto],
        sources: &[FieldDescriptorProto],
    ) -> Result<(), SchemaError> {
        for (field, source) in fields.iter_mut().zip(sources) {
            let features = self.with(options_of!(source))?;
            let is_plain = field.label() == Label::Optional
                && field.oneof_index.is_none()
                && field.extendee.is_none();
            match &*features.presence {
                "LEGACY_REQUIRED" if is_plain => field.set_label(Label::Required),
                "IMPLICIT" if is_plain => field.proto3_optional = Some(false),
                _ => {}
            }
            // The linker ignores this type if the name is that of an enum.
            if features.encoding == "DELIMITED" && field.r#type.is_none() {
                field.set_type(Type::Group);
            }
        }
        Ok(())
    }

    fn apply_within(
        &self,
        messages: &mut [DescriptorProto],
        sources: &[DescriptorProto],
    ) -> Result<(), SchemaError> {
        for (message, source) in messages.iter_mut().zip(sources) {
            if message.options.as_ref().is_some_and(|it| it.map_entry()) {
                continue;
            }
            let features = self.with(options_of!(source))?;
            features.apply(&mut message.field, &source.field)?;
            features.apply(&mut message.extension, &source.extension)?;
            features.apply_within(&mut message.nested_type, &source.nested_type)?;
            keep_maps_length_prefixed(message);
        }
        Ok(())
    }
}

/// The text of a descriptor refers to a map entry like to any other message.
fn keep_maps_length_prefixed(message: &mut DescriptorProto) {
    let entries = message.nested_type.iter();
    let entries = entries.filter(|it| it.options.as_ref().is_some_and(|it| it.map_entry()));
    let entries: HashSet<_> = entries.map(|it| it.name()).collect();
    for field in &mut message.field {
        if field
            .type_name()
            .rsplit('.')
            .next()
            .is_some_and(|it| entries.contains(it))
        {
            field.set_type(Type::Message);
        }
    }
}

/// Makes the linkable copy of an edition a proto2 file with the same records.
pub(super) fn lower(
    file: &mut FileDescriptorProto,
    source: &FileDescriptorProto,
) -> Result<(), SchemaError> {
    file.syntax = None;
    let features = Features::default().with(options_of!(source))?;
    features.apply(&mut file.extension, &source.extension)?;
    features.apply_within(&mut file.message_type, &source.message_type)
}

/// Whether a record can tell a field's default from its absence. Proto2 cannot deny that, so `lower`
/// marks such a field.
pub(super) fn has_presence(field: &FieldDescriptor) -> bool {
    field.supports_presence()
        && (field.field_descriptor_proto().proto3_optional != Some(false)
            || field.kind().as_message().is_some())
}
