//! Converts options between their source form and the binary form of descriptors.
//!
//! An option that matches no declaration has no binary form. It stays in the text, and is omitted
//! from descriptors.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DescriptorPool, ExtensionDescriptor, Kind, MessageDescriptor};

use super::limits::{self, Memory};
use super::options::{self, Value};
use super::wire::{self, Options, Payload};
use super::{builtin, names};
use crate::format::SchemaError;

const VALUE_BYTES: usize = 400;

/// The converter for one pass over a file.
pub(super) struct OptionCodec {
    by_name: HashMap<String, ExtensionDescriptor>,
    by_number: HashMap<(String, u32), ExtensionDescriptor>,
    memory: Memory,
}

/// A field or extension of an option's message.
struct Member {
    key: String,
    kind: Kind,
    is_repeated: bool,
    /// Whether a zero value is equivalent to no value.
    omits_zero: bool,
}

impl OptionCodec {
    pub(super) fn new(pool: &DescriptorPool) -> OptionCodec {
        let mut by_name = HashMap::new();
        let mut by_number = HashMap::new();
        for extension in builtin::options()
            .all_extensions()
            .chain(pool.all_extensions())
        {
            let extendee = extension.containing_message().full_name().to_owned();
            by_name.insert(extension.full_name().to_owned(), extension.clone());
            by_number.insert((extendee, extension.number()), extension);
        }
        OptionCodec {
            by_name,
            by_number,
            memory: Memory::default(),
        }
    }

    /// Appends the declared parts of an option, and returns whether it has no other parts.
    pub(super) fn encode(
        &self,
        site: &Options<'_>,
        option: &UninterpretedOption,
        out: &mut Vec<u8>,
    ) -> Result<bool, SchemaError> {
        let value = option.name.iter().rfold(Value::of(option)?, |value, part| {
            let name = &part.name_part;
            let key = if part.is_extension {
                format!("[{name}]")
            } else {
                name.clone()
            };
            Value::Message(vec![(key, value)])
        });
        Ok(self.encode_message(&options_message(site), &value, site.scope, out))
    }

    fn encode_message(
        &self,
        message: &MessageDescriptor,
        value: &Value,
        scope: &str,
        out: &mut Vec<u8>,
    ) -> bool {
        let Value::Message(entries) = value else {
            return false;
        };
        let mut is_complete = true;
        for (key, value) in entries {
            let number = self.number(message, key, scope);
            let member = number.and_then(|number| self.member(message, number, scope));
            let Some((number, member)) = number.zip(member) else {
                is_complete = false;
                continue;
            };
            let items = match value {
                Value::List(items) if member.is_repeated => items,
                single => std::slice::from_ref(single),
            };
            for item in items {
                if let Kind::Message(child) = &member.kind {
                    let mut bytes = Vec::new();
                    is_complete &= self.encode_message(child, item, scope, &mut bytes);
                    Payload::Delimited(&bytes).write(number, out);
                } else if let Some(payload) = encode_scalar(&member.kind, item) {
                    payload.write(number, out);
                } else {
                    is_complete = false;
                }
            }
        }
        is_complete
    }

    /// Resolves a key. An extension is searched from the innermost scope outwards.
    fn number(&self, message: &MessageDescriptor, key: &str, scope: &str) -> Option<u32> {
        if !key.starts_with('[') {
            return message.get_field_by_name(key).map(|field| field.number());
        }
        let name = key.trim_matches(['[', ']']);
        let (scope, name) = name
            .strip_prefix('.')
            .map_or((scope, name), |name| ("", name));
        let extension = std::iter::successors(Some(scope), |scope| Some(scope.rsplit_once('.')?.0))
            .chain([""])
            .find_map(|scope| self.by_name.get(&names::join(scope, name)))?;
        let owner = self
            .by_number
            .get(&(message.full_name().to_owned(), extension.number()))?;
        (owner == extension).then(|| extension.number())
    }

    fn member(&self, message: &MessageDescriptor, number: u32, scope: &str) -> Option<Member> {
        if let Some(field) = message.get_field(number) {
            let is_repeated = field.is_list() || field.is_map();
            return (!field.is_group() && field.name() != "uninterpreted_option").then(|| Member {
                key: field.name().to_owned(),
                kind: field.kind(),
                is_repeated,
                omits_zero: !is_repeated && !field.supports_presence() && !message.is_map_entry(),
            });
        }
        let extension = self
            .by_number
            .get(&(message.full_name().to_owned(), number))?;
        let mut key = format!("[{}]", extension.full_name());
        if self.number(message, &key, scope) != Some(number) {
            key.insert(1, '.');
        }
        (!extension.is_group()).then(|| Member {
            key,
            kind: extension.kind(),
            is_repeated: extension.is_list(),
            omits_zero: false,
        })
    }

    /// Returns the source form of binary options, ordered by name or by number.
    pub(super) fn decode(
        &mut self,
        site: &Options<'_>,
        order: Order,
    ) -> Result<Vec<UninterpretedOption>, SchemaError> {
        let entries =
            self.decode_message(&options_message(site), &[site.bytes], site.scope, order, 0)?;
        Ok(entries
            .into_iter()
            .flat_map(|(key, value)| value.into_options(&key))
            .collect())
    }

    /// Decodes a message that is the merger of `parts`.
    fn decode_message(
        &mut self,
        message: &MessageDescriptor,
        parts: &[&[u8]],
        scope: &str,
        order: Order,
        depth: usize,
    ) -> Result<Vec<(String, Value)>, SchemaError> {
        limits::check_depth(depth)?;
        let mut fields = BTreeMap::<u32, Vec<Payload<'_>>>::new();
        for field in parts.iter().flat_map(|part| wire::fields(part)) {
            let (number, payload) = field?;
            self.memory.reserve(VALUE_BYTES / 2 + 20 * depth)?;
            fields.entry(number).or_default().push(payload);
        }
        let mut entries = Vec::new();
        for (number, payloads) in fields {
            let Some(member) = self.member(message, number, scope) else {
                continue;
            };
            let mut items = Vec::new();
            if let Kind::Message(child) = &member.kind {
                let parts: Vec<_> = payloads
                    .into_iter()
                    .map(delimited)
                    .collect::<Result<_, _>>()?;
                for parts in parts.chunks(if member.is_repeated { 1 } else { parts.len() }) {
                    self.memory.reserve(VALUE_BYTES + 6 * member.key.len())?;
                    items.push(Value::Message(self.decode_message(
                        child,
                        parts,
                        scope,
                        order,
                        depth + 1,
                    )?));
                }
                if child.is_map_entry() && order == Order::Name {
                    items.sort();
                }
            } else {
                for payload in payloads {
                    self.decode_scalars(&member, payload, &mut items)?;
                }
            }
            if items.len() > 1 || (member.is_repeated && order == Order::Number) {
                entries.push((member.key, Value::List(items)));
            } else {
                entries.extend(items.pop().map(|item| (member.key, item)));
            }
        }
        if order == Order::Name {
            entries.sort();
        }
        Ok(entries)
    }

    /// Decodes one scalar, or a packed list of them.
    fn decode_scalars(
        &mut self,
        member: &Member,
        payload: Payload<'_>,
        items: &mut Vec<Value>,
    ) -> Result<(), SchemaError> {
        let wire_type = member.kind.wire_type() as u64;
        if payload.wire_type() != wire_type {
            let mut packed = delimited(payload)?;
            while !packed.is_empty() {
                let item = Payload::read(wire_type, &mut packed).ok_or_else(wire::malformed)?;
                self.decode_scalars(member, item, items)?;
            }
            return Ok(());
        }
        let value = decode_scalar(&member.kind, payload);
        self.memory
            .reserve(VALUE_BYTES + 6 * (member.key.len() + value.to_string().len()))?;
        if !member.is_repeated {
            items.clear();
        }
        let is_zero = matches!(
            payload,
            Payload::Varint(0) | Payload::Fixed32(0) | Payload::Fixed64(0) | Payload::Delimited([])
        );
        if !(is_zero && member.omits_zero) {
            items.push(value);
        }
        Ok(())
    }
}

/// The order of decoded keys.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Order {
    Number,
    /// The normalized form, which also replaces a list of one item with that item.
    Name,
}

fn options_message(site: &Options<'_>) -> MessageDescriptor {
    builtin::options()
        .get_message_by_name(&names::join("google.protobuf", site.message))
        .expect("descriptor.proto declares every options message")
}

fn delimited(payload: Payload<'_>) -> Result<&[u8], SchemaError> {
    match payload {
        Payload::Delimited(bytes) => Ok(bytes),
        _ => Err(wire::malformed()),
    }
}

fn encode_scalar<'a>(kind: &Kind, value: &'a Value) -> Option<Payload<'a>> {
    let word = match (kind, value) {
        (Kind::String, Value::Bytes(bytes)) if str::from_utf8(bytes).is_err() => return None,
        (Kind::String | Kind::Bytes, Value::Bytes(bytes)) => {
            return Some(Payload::Delimited(bytes));
        }
        (_, Value::Word(word)) => word.as_str(),
        _ => return None,
    };
    let zigzag = |number: i64| Payload::Varint(((number << 1) ^ (number >> 63)) as u64);
    Some(match kind {
        Kind::Double => Payload::Fixed64(word.parse::<f64>().ok()?.to_bits()),
        Kind::Float => Payload::Fixed32(word.parse::<f32>().ok()?.to_bits()),
        Kind::Int32 => Payload::Varint(word.parse::<i32>().ok()? as u64),
        Kind::Int64 => Payload::Varint(word.parse::<i64>().ok()? as u64),
        Kind::Uint32 => Payload::Varint(word.parse::<u32>().ok()?.into()),
        Kind::Uint64 => Payload::Varint(word.parse().ok()?),
        Kind::Sint32 => zigzag(word.parse::<i32>().ok()?.into()),
        Kind::Sint64 => zigzag(word.parse().ok()?),
        Kind::Fixed32 => Payload::Fixed32(word.parse().ok()?),
        Kind::Fixed64 => Payload::Fixed64(word.parse().ok()?),
        Kind::Sfixed32 => Payload::Fixed32(word.parse::<i32>().ok()? as u32),
        Kind::Sfixed64 => Payload::Fixed64(word.parse::<i64>().ok()? as u64),
        Kind::Bool if matches!(word, "true" | "True" | "t" | "1") => Payload::Varint(1),
        Kind::Bool if matches!(word, "false" | "False" | "f" | "0") => Payload::Varint(0),
        Kind::Enum(values) => {
            let named = values.get_value_by_name(word).map(|value| value.number());
            Payload::Varint(named.or(word.parse().ok())? as u64)
        }
        Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    })
}

fn decode_scalar(kind: &Kind, payload: Payload<'_>) -> Value {
    let bits = match payload {
        Payload::Delimited(bytes) => return Value::Bytes(bytes.to_vec()),
        Payload::Varint(bits) | Payload::Fixed64(bits) => bits,
        Payload::Fixed32(bits) => bits.into(),
    };
    Value::Word(match kind {
        Kind::Double => options::float(f64::from_bits(bits)),
        Kind::Float => options::float(f32::from_bits(bits as u32)),
        Kind::Int32 | Kind::Sfixed32 => (bits as i32).to_string(),
        Kind::Int64 | Kind::Sfixed64 => (bits as i64).to_string(),
        Kind::Sint32 | Kind::Sint64 => ((bits >> 1) as i64 ^ -((bits & 1) as i64)).to_string(),
        Kind::Bool => (bits != 0).to_string(),
        Kind::Enum(values) => match values.get_value(bits as i32) {
            Some(value) => value.name().to_owned(),
            None => (bits as i32).to_string(),
        },
        _ => bits.to_string(),
    })
}
