//! Converts JSON to a Protobuf message. It accepts the output of `decoder` and the standard mapping.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Number, Value, json};
use serde_path_to_error::{Deserializer, Segment, Track};

use super::decoder;
use crate::decimal::{DIGITS_MAX, Decimal};
use crate::json::{Json, elements};
use crate::payload::{Output, PayloadError, Result, mismatch};

/// The library takes up to 800 bytes for each.
const ELEMENTS_MAX: usize = 30_000;
const ANY: &str = "google.protobuf.Any";

pub(super) fn encode(message: &MessageDescriptor, json: &str) -> Result<Vec<u8>> {
    if elements(json.as_bytes()) > ELEMENTS_MAX {
        return Err(PayloadError::Limit(
            "its JSON has more than 30,000 elements",
        ));
    }
    let exact = exact_value(Json::parse(json)?, Some(&Kind::Message(message.clone())))?;
    let mut track = Track::new();
    let parsed = DynamicMessage::deserialize(message.clone(), Deserializer::new(exact, &mut track));
    let bytes = parsed.map(|it| it.encode_to_vec()).map_err(|error| {
        let path = track.path();
        if path.iter().all(|it| matches!(it, Segment::Unknown)) {
            return mismatch(format_args!("message {}: {error}", message.full_name()));
        }
        path.iter()
            .rfold(mismatch(error), |error, segment| match segment {
                Segment::Seq { index } => error.at_index(*index),
                Segment::Map { key } => error.in_field(key),
                _ => error,
            })
    })?;
    // The library does not check required fields.
    decoder::decode(message, &bytes, &mut Output::for_payload(&bytes))?;
    Ok(bytes)
}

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

/// Returns the fields of Confluent's decimal, with the scale at which the number is written.
fn decimal_fields(number: &str) -> Option<Value> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let places = mantissa.split_once('.').map_or(0, |it| it.1.len());
    let bytes = Decimal::new(DIGITS_MAX, places)?.parse(mantissa, None)?;
    let scale = i32::try_from(places)
        .ok()?
        .checked_sub(exponent.parse().ok()?)?;
    let digits = mantissa
        .trim_start_matches(['-', '0', '.'])
        .replace('.', "");
    Some(
        json!({ "value": STANDARD.encode(bytes), "precision": digits.len().max(1), "scale": scale }),
    )
}

/// Converts each number to the nearest value of its type, which `serde_json`'s parser can miss.
fn exact_value(json: Json, kind: Option<&Kind>) -> Result<Value> {
    let is_decimal = kind
        .and_then(Kind::as_message)
        .is_some_and(decoder::is_decimal);
    Ok(match json {
        Json::Number(text) | Json::String(text) if is_decimal => decimal_fields(&text)
            .ok_or_else(|| mismatch("expected a decimal of at most 1,000 digits"))?,
        Json::Null => Value::Null,
        Json::Bool(value) => value.into(),
        Json::String(text) => text.into(),
        Json::Number(digits) => exact_number(&digits, kind)
            .ok_or_else(|| mismatch(format_args!("{digits} is not a value of its field's type")))?
            .into(),
        Json::Array(elements) => elements
            .into_iter()
            .enumerate()
            .map(|(index, it)| exact_value(it, kind).map_err(|it| it.at_index(index)))
            .collect::<Result<_>>()?,
        Json::Object(members) => {
            let message = object_type(&members, kind);
            members
                .into_iter()
                .map(|(name, member)| {
                    let kind = message.as_ref().and_then(|it| member_kind(it, &name));
                    let value =
                        exact_value(member, kind.as_ref()).map_err(|it| it.in_field(&name))?;
                    Ok((name, value))
                })
                .collect::<Result<_>>()?
        }
    })
}
