//! Reads and rewrites encoded file descriptors.
//!
//! The generated descriptor types discard custom options, so options are converted in the encoded
//! form. The same pass checks names, depth and size before a descriptor is decoded.

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::prost_types::{OneofOptions, UninterpretedOption};

use super::limits::{self, Memory};
use super::names;
use crate::format::SchemaError;

pub(super) const VARINT: u64 = 0;
pub(super) const FIXED64: u64 = 1;
pub(super) const DELIMITED: u64 = 2;
pub(super) const FIXED32: u64 = 5;
/// The number of `uninterpreted_option` in every options message.
pub(super) const UNINTERPRETED: u32 = 999;

/// The encoded value of one field.
#[derive(Clone, Copy)]
pub(super) enum Payload<'a> {
    Varint(u64),
    Fixed64(u64),
    Delimited(&'a [u8]),
    Fixed32(u32),
}

impl<'a> Payload<'a> {
    pub(super) fn read(wire_type: u64, input: &mut &'a [u8]) -> Option<Payload<'a>> {
        Some(match wire_type {
            VARINT => Payload::Varint(decode_varint(input).ok()?),
            FIXED64 => Payload::Fixed64(u64::from_le_bytes(input.split_off(..8)?.try_into().ok()?)),
            FIXED32 => Payload::Fixed32(u32::from_le_bytes(input.split_off(..4)?.try_into().ok()?)),
            DELIMITED => {
                let length = usize::try_from(decode_varint(input).ok()?).ok()?;
                Payload::Delimited(input.split_off(..length)?)
            }
            _ => return None,
        })
    }

    pub(super) fn wire_type(self) -> u64 {
        match self {
            Payload::Varint(_) => VARINT,
            Payload::Fixed64(_) => FIXED64,
            Payload::Delimited(_) => DELIMITED,
            Payload::Fixed32(_) => FIXED32,
        }
    }

    pub(super) fn write(self, number: u32, out: &mut Vec<u8>) {
        encode_varint(u64::from(number) << 3 | self.wire_type(), out);
        match self {
            Payload::Varint(value) => encode_varint(value, out),
            Payload::Fixed64(value) => out.extend(value.to_le_bytes()),
            Payload::Fixed32(value) => out.extend(value.to_le_bytes()),
            Payload::Delimited(bytes) => {
                encode_varint(bytes.len() as u64, out);
                out.extend(bytes);
            }
        }
    }
}

/// Returns the numbers and values of a message's fields. The caller stops at the first error.
pub(super) fn fields(
    mut input: &[u8],
) -> impl Iterator<Item = Result<(u32, Payload<'_>), SchemaError>> {
    std::iter::from_fn(move || {
        (!input.is_empty()).then(|| read_field(&mut input).ok_or_else(malformed))
    })
}

fn read_field<'a>(input: &mut &'a [u8]) -> Option<(u32, Payload<'a>)> {
    let key = decode_varint(input).ok()?;
    Some((
        u32::try_from(key >> 3).ok()?,
        Payload::read(key & 7, input)?,
    ))
}

pub(super) fn malformed() -> SchemaError {
    SchemaError::Invalid(
        "the schema is neither .proto text nor a valid FileDescriptorProto in base64".into(),
    )
}

pub(super) fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, SchemaError> {
    T::decode(bytes).map_err(|_| malformed())
}

/// The options of one declaration.
pub(super) struct Options<'a> {
    /// The name of their message in `descriptor.proto`, such as `FieldOptions`.
    pub message: &'static str,
    /// The full name of the declaration.
    pub scope: &'a str,
    pub bytes: &'a [u8],
}

impl Options<'_> {
    /// Returns the options that are in binary form, and those that are in source form.
    pub(super) fn split(&self) -> Result<(Vec<u8>, Vec<UninterpretedOption>), SchemaError> {
        let mut binary = Vec::new();
        let mut source = Vec::new();
        for field in fields(self.bytes) {
            match field? {
                (UNINTERPRETED, Payload::Delimited(bytes)) => source.push(decode(bytes)?),
                (number, payload) => payload.write(number, &mut binary),
            }
        }
        Ok((binary, source))
    }
}

/// Encodes options in source form, which is the same for every kind of declaration.
pub(super) fn encode_source(uninterpreted_option: Vec<UninterpretedOption>) -> Vec<u8> {
    OneofOptions {
        uninterpreted_option,
    }
    .encode_to_vec()
}

/// The messages of `descriptor.proto` that can have options.
#[derive(Clone, Copy, PartialEq)]
enum Element {
    File,
    Message,
    Field,
    Oneof,
    Range,
    Enum,
    Value,
    Service,
    Method,
}

enum Role {
    Child(Element),
    Options(&'static str),
    Name,
    TypeName,
    Comments,
    Other,
}

impl Element {
    fn role(self, number: u32) -> Role {
        use Element::{Enum, Field, File, Message, Method, Oneof, Range, Service, Value};
        match (self, number) {
            (File, 4) | (Message, 3) => Role::Child(Message),
            (File, 5) | (Message, 4) => Role::Child(Enum),
            (File, 6) => Role::Child(Service),
            (File, 7) | (Message, 2 | 6) => Role::Child(Field),
            (Message, 5) => Role::Child(Range),
            (Message, 8) => Role::Child(Oneof),
            (Enum, 2) => Role::Child(Value),
            (Service, 2) => Role::Child(Method),
            (File, 8) => Role::Options("FileOptions"),
            (Message, 7) => Role::Options("MessageOptions"),
            (Field, 8) => Role::Options("FieldOptions"),
            (Oneof, 2) => Role::Options("OneofOptions"),
            (Range, 3) => Role::Options("ExtensionRangeOptions"),
            (Enum, 3) => Role::Options("EnumOptions"),
            (Value, 3) => Role::Options("EnumValueOptions"),
            (Service, 3) => Role::Options("ServiceOptions"),
            (Method, 4) => Role::Options("MethodOptions"),
            (File, 9) => Role::Comments,
            (File | Range, 1) => Role::Other,
            (File, 2) | (_, 1) => Role::Name,
            (Field, 2 | 6) | (Method, 2 | 3) => Role::TypeName,
            _ => Role::Other,
        }
    }

    fn full_name(self, bytes: &[u8], scope: &str) -> Result<String, SchemaError> {
        let mut name = "";
        for field in fields(bytes) {
            if let (number, Payload::Delimited(text)) = field?
                && matches!(self.role(number), Role::Name)
            {
                name = str::from_utf8(text).map_err(|_| malformed())?;
            }
        }
        let is_valid = match self {
            Element::Range => return Ok(scope.to_owned()),
            Element::File => name.is_empty() || names::is_type_name(name),
            _ => names::is_identifier(name),
        };
        let full_name = names::join(scope, name);
        check_name(&full_name, is_valid)?;
        Ok(full_name)
    }

    /// Estimates the memory that linking needs for one element, without its strings.
    fn linked_bytes(self) -> usize {
        match self {
            Element::File => 10_000,
            Element::Message | Element::Enum | Element::Service => 2_500,
            Element::Field | Element::Method => 1_400,
            Element::Oneof | Element::Range | Element::Value => 800,
        }
    }
}

fn check_name(name: &str, is_valid: bool) -> Result<(), SchemaError> {
    limits::check_name(name)?;
    is_valid
        .then_some(())
        .ok_or_else(|| SchemaError::Invalid(format!("{name:?} is not a valid name")))
}

type Convert<'a> = dyn FnMut(&Options<'_>) -> Result<Vec<u8>, SchemaError> + 'a;

/// Copies an encoded file without its comments, and converts the options of each declaration.
pub(super) fn rewrite(
    file: &[u8],
    memory: &mut Memory,
    convert: &mut Convert<'_>,
) -> Result<Vec<u8>, SchemaError> {
    rewrite_element(Element::File, file, "", 0, memory, convert)
}

fn rewrite_element(
    element: Element,
    input: &[u8],
    scope: &str,
    depth: usize,
    memory: &mut Memory,
    convert: &mut Convert<'_>,
) -> Result<Vec<u8>, SchemaError> {
    // A map entry and its fields add two levels to the nesting of the text.
    limits::check_depth(depth.saturating_sub(2))?;
    let scope = &element.full_name(input, scope)?;
    memory.reserve(element.linked_bytes() + 12 * scope.len())?;
    let mut out = Vec::new();
    for field in fields(input) {
        let (number, payload) = field?;
        let Payload::Delimited(bytes) = payload else {
            payload.write(number, &mut out);
            continue;
        };
        let rewritten = match element.role(number) {
            Role::Comments => continue,
            Role::Child(child) => rewrite_element(child, bytes, scope, depth + 1, memory, convert)?,
            Role::Options(message) => match convert(&Options {
                message,
                scope,
                bytes,
            })? {
                converted if converted.is_empty() => continue,
                converted => converted,
            },
            role => {
                if matches!(role, Role::TypeName) && !bytes.is_empty() {
                    let name = String::from_utf8_lossy(bytes);
                    check_name(&name, names::is_type_name(&name))?;
                }
                memory.reserve(100 + 4 * bytes.len())?;
                bytes.to_vec()
            }
        };
        Payload::Delimited(&rewritten).write(number, &mut out);
    }
    Ok(out)
}
