//! Converts between a schema's source and the `FileDescriptorProto` that clients exchange.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto};

use super::editions::{self, EDITION_FIELD, EDITIONS};
use super::limits::Memory;
use super::option_codec::{OptionCodec, Order};
use super::wire::Payload;
use super::{names, options, printer, wire};
use crate::format::SchemaError;

/// Decodes base64. Every `.proto` statement contains a character outside that alphabet.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD
        .decode(text.trim().trim_end_matches('='))
        .ok()
        .filter(|bytes| !bytes.is_empty())
}

/// Prints a descriptor, with the custom options that `pool` declares.
///
/// Map entries are printed as messages, as Confluent does. Java clients count only the messages in
/// the text, and must arrive at the same indexes as the client that sent the descriptor.
pub(super) fn to_text(bytes: &[u8], pool: &DescriptorPool) -> Result<String, SchemaError> {
    let mut codec = OptionCodec::new(pool);
    let rewritten = wire::rewrite(bytes, &mut Memory::for_stored(), &mut |site| {
        Ok(wire::encode_source(codec.decode(site, Order::Number)?))
    })?;
    let mut file: FileDescriptorProto = wire::decode(&rewritten)?;
    // A word can be valid base64 that contains only unknown fields.
    if file == FileDescriptorProto::default() {
        return Err(wire::malformed());
    }
    for field in wire::fields(&rewritten) {
        if let (EDITION_FIELD, Payload::Varint(number)) = field?
            && let Some((edition, _)) = EDITIONS.iter().find(|it| it.1 == number)
        {
            file.syntax = Some((*edition).to_owned());
        }
    }
    if !matches!(file.syntax(), "" | "proto2" | "proto3") && editions::of(&file).is_none() {
        return Err(SchemaError::Invalid(format!(
            "the syntax '{:.50}' is not supported; use proto2, proto3, or the edition 2023 or 2024",
            file.syntax()
        )));
    }
    for_each_field(&mut file, remove_default_json_name);
    printer::print(&file)
}

/// Encodes a file whose type names are qualified.
pub(super) fn serialize(
    mut file: FileDescriptorProto,
    pool: &DescriptorPool,
) -> Result<Vec<u8>, SchemaError> {
    file.name = Some("default".into());
    for_each_field(&mut file, |field| {
        // The JavaScript runtime does not derive a missing JSON name.
        if field.json_name.is_none() {
            field.json_name = Some(names::json_name(field.name()));
        }
        field.default_value = field
            .default_value
            .take()
            .map(|value| match field.r#type() {
                Type::Bytes => options::escape(&options::unescape(&value)),
                Type::Float | Type::Double => options::default_literal(field, &value),
                _ => value,
            });
    });
    let edition = editions::of(&file);
    file.syntax = edition.map(|_| "editions".to_owned()).or(file.syntax);
    let mut bytes = file.encode_to_vec();
    if let Some((_, number)) = edition {
        Payload::Varint(number).write(EDITION_FIELD, &mut bytes);
    }
    let codec = OptionCodec::new(pool);
    wire::rewrite(&bytes, &mut Memory::unlimited(), &mut |site| {
        let (mut binary, source) = site.split()?;
        for option in &source {
            codec.encode(site, option, &mut binary)?;
        }
        Ok(binary)
    })
}

/// Removes a JSON name that equals the derived one, which only some clients send.
pub(super) fn remove_default_json_name(field: &mut FieldDescriptorProto) {
    if field.json_name() == names::json_name(field.name()) {
        field.json_name = None;
    }
}

pub(super) fn for_each_field(
    file: &mut FileDescriptorProto,
    change: fn(&mut FieldDescriptorProto),
) {
    file.extension.iter_mut().for_each(change);
    let mut pending: Vec<_> = file.message_type.iter_mut().collect();
    while let Some(message) = pending.pop() {
        message
            .field
            .iter_mut()
            .chain(&mut message.extension)
            .for_each(change);
        pending.extend(&mut message.nested_type);
    }
}
