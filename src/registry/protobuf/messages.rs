//! Decodes and encodes records, whose id is followed by the indexes of their message in the file.

use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Number, Value};

use super::{ProtobufSchema, decoder};
use crate::json::{Json, elements};
use crate::payload::{Output, PayloadError, Result, mismatch, read_zigzag, write_zigzag};

/// The library takes up to 800 bytes for each.
const ELEMENTS_MAX: usize = 30_000;
/// The memory of a declaration in the pool, besides its names.
const DECLARATION_BYTES: usize = 1_000;
const ANY: &str = "google.protobuf.Any";

/// Parses a number as the nearest value of its type. Parsing a float as a double would round it
/// twice, and put the largest one out of range.
fn exact_number(digits: &str, kind: Option<&Kind>) -> Option<Number> {
    let kind = match kind {
        Some(Kind::Message(it)) if it.parent_file().name() == "google/protobuf/wrappers.proto" => {
            member_kind(it, "value")
        }
        other => other.cloned(),
    };
    match kind {
        Some(Kind::Float) => Number::from_f64(digits.parse::<f32>().ok()?.into()),
        // The library would round a double, or clamp one that is just out of range.
        Some(
            Kind::Int32
            | Kind::Sint32
            | Kind::Sfixed32
            | Kind::Uint32
            | Kind::Fixed32
            | Kind::Int64
            | Kind::Sint64
            | Kind::Sfixed64
            | Kind::Uint64
            | Kind::Fixed64,
        ) => Number::from_i128(exact_integer(digits)?),
        _ => digits
            .parse()
            .ok()
            .and_then(Number::from_i128)
            .or_else(|| Number::from_f64(digits.parse().ok()?)),
    }
}

/// Parses a JSON number, which may have a decimal point and an exponent, if it is an integer.
fn exact_integer(number: &str) -> Option<i128> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let significant = digits.trim_end_matches('0');
    if matches!(significant, "" | "-") {
        return Some(0);
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(significant.len()).ok()?;
    let zeros = u32::try_from(exponent.parse::<i64>().ok()?.checked_add(shift)?).ok()?;
    let significant: i128 = significant.parse().ok()?;
    significant.checked_mul(10_i128.checked_pow(zeros)?)
}

/// Returns the message that describes the members of an object. An `Any` names it in `@type`.
fn object_type(members: &[(String, Json)], kind: Option<&Kind>) -> Option<MessageDescriptor> {
    let message = kind?.as_message()?;
    if message.full_name() != ANY {
        return Some(message.clone());
    }
    let (_, url) = members.iter().find(|(name, _)| name == "@type")?;
    message
        .parent_pool()
        .get_message_by_name(url.as_str()?.rsplit('/').next()?)
}

fn member_kind(message: &MessageDescriptor, name: &str) -> Option<Kind> {
    // An `Any` that holds another one has it as its member `value`.
    if message.full_name() == ANY {
        return Some(Kind::Message(message.clone()));
    }
    let field = if message.is_map_entry() {
        message.get_field(2)
    } else {
        message
            .get_field_by_json_name(name)
            .or_else(|| message.get_field_by_name(name))
    };
    let extension = || Some(message.get_extension_by_json_name(name)?.kind());
    field.map(|it| it.kind()).or_else(extension)
}

/// Converts each number to the nearest value of its type, which `serde_json`'s parser can miss.
fn exact_value(json: Json, kind: Option<&Kind>) -> Result<Value> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(value) => value.into(),
        Json::String(text) => text.into(),
        Json::Number(digits) => exact_number(&digits, kind)
            .ok_or_else(|| mismatch(format_args!("{digits} is not a value of its field's type")))?
            .into(),
        Json::Array(elements) => elements
            .into_iter()
            .map(|it| exact_value(it, kind))
            .collect::<Result<_>>()?,
        Json::Object(members) => {
            let message = object_type(&members, kind);
            members
                .into_iter()
                .map(|(name, member)| {
                    let kind = message.as_ref().and_then(|it| member_kind(it, &name));
                    Ok((name, exact_value(member, kind.as_ref())?))
                })
                .collect::<Result<_>>()?
        }
    })
}

impl ProtobufSchema {
    /// Frees the source, which records do not need, and returns an estimate of the memory that stays.
    pub(crate) fn shrink(&mut self) -> usize {
        self.source = Default::default();
        let pool = self.linked.parent_pool();
        // Each member has its qualified name twice.
        let bytes =
            |name: &str, members: usize| (1 + members) * (DECLARATION_BYTES + 2 * name.len());
        pool.all_messages()
            .map(|it| bytes(it.full_name(), it.fields().len() + it.oneofs().len()))
            .chain(
                pool.all_enums()
                    .map(|it| bytes(it.full_name(), it.values().len())),
            )
            .chain(
                pool.services()
                    .map(|it| bytes(it.full_name(), it.methods().len())),
            )
            .chain(pool.all_extensions().map(|it| bytes(it.full_name(), 0)))
            .sum()
    }

    fn message_at(&self, indexes: &mut &[u8]) -> Result<MessageDescriptor> {
        let missing = || mismatch("the schema has no message at the record's indexes");
        let count = read_zigzag(indexes)?;
        let mut next = || usize::try_from(read_zigzag(indexes)?).map_err(|_| missing());
        let first = match count {
            ..0 => return Err(missing()),
            0 => 0,
            _ => next()?,
        };
        let outermost = self.linked.messages().nth(first).ok_or_else(missing)?;
        (1..count).try_fold(outermost, |parent, _| {
            let index = next()?;
            // A map entry is never a record's type, so such a writer has not counted them.
            let counted = parent
                .child_messages()
                .nth(index)
                .filter(|it| !it.is_map_entry());
            counted
                .or_else(|| {
                    parent
                        .child_messages()
                        .filter(|it| !it.is_map_entry())
                        .nth(index)
                })
                .ok_or_else(missing)
        })
    }

    fn message_named(&self, name: Option<&str>) -> Result<MessageDescriptor> {
        let Some(name) = name else {
            return self
                .linked
                .messages()
                .next()
                .ok_or_else(|| mismatch("the schema has no message"));
        };
        [name, &format!("{}.{name}", self.linked.package_name())]
            .into_iter()
            .filter_map(|it| self.linked.parent_pool().get_message_by_name(it))
            .find(|it| it.parent_file() == self.linked && !it.is_map_entry())
            .ok_or_else(|| {
                let names = Vec::from_iter(
                    self.linked
                        .messages()
                        .take(20)
                        .map(|it| it.name().to_owned()),
                );
                mismatch(format_args!(
                    "the schema has no message {name}, but {}",
                    names.join(", ")
                ))
            })
    }

    pub(crate) fn decode<'a>(
        &self,
        mut header: Option<&'a [u8]>,
        mut payload: &'a [u8],
        out: &mut Output,
    ) -> Result<()> {
        let message = self.message_at(header.as_mut().unwrap_or(&mut payload))?;
        decoder::decode(&message, payload, out)
    }

    pub(crate) fn encode(&self, json: &str, name: Option<&str>, out: &mut Vec<u8>) -> Result<()> {
        if elements(json.as_bytes()) > ELEMENTS_MAX {
            return Err(PayloadError::Limit(
                "its JSON has more than 30,000 elements",
            ));
        }
        let message = self.message_named(name)?;
        let exact = exact_value(Json::parse(json)?, Some(&Kind::Message(message.clone())))?;
        let bytes = DynamicMessage::deserialize(message.clone(), exact)
            .map(|value| value.encode_to_vec())
            .map_err(|error| mismatch(format_args!("message {}: {error}", message.full_name())))?;
        // The library does not check required fields.
        decoder::decode(&message, &bytes, &mut Output::for_payload(&bytes))?;
        // A path has a field number of `descriptor.proto` before each index.
        let path = if matches!(message.path(), [_, 0]) {
            &[]
        } else {
            message.path()
        };
        write_zigzag(path.len() as i64 / 2, out);
        for index in path.iter().skip(1).step_by(2) {
            write_zigzag((*index).into(), out);
        }
        out.extend(bytes);
        Ok(())
    }
}
