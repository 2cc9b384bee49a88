//! Converts a Protobuf message to JSON.
//!
//! The result is Protobuf's JSON mapping with the declared field names, 64-bit integers and
//! Confluent's decimals as numbers, and the fields that have their implicit default. The library's decoder is used only for times and
//! field masks: its tree can take 200 times the input, and nested `Any` escapes its depth limit.

pub(super) mod typed;

use std::collections::BTreeMap;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{DecodeContext, WireType, decode_key, key_len, skip_field};
use prost_reflect::prost_types::Any;
use prost_reflect::{Cardinality, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};

use super::editions;
use super::wire::Payload;
use crate::decimal::{DIGITS_MAX, Decimal};
use crate::format::Budget;
use crate::json::Quoted;
use crate::payload::{
    Output, PayloadError, Result, deeper, from_zigzag, mismatch, truncated, utf8,
};

/// The limit on the work, which also bounds the memory: a step is charged for every 2 bytes or less.
const STEPS_MAX: usize = 8_000_000;
const FIELD_STEPS: usize = 24;
const TEXTUAL_BYTES_MAX: usize = 128 << 10;
/// The well-known types whose JSON is a string.
const TEXTUAL: &str = "Timestamp Duration FieldMask";
/// Those whose JSON is that of one of their fields.
const WRAPPERS: &str = "Struct Value ListValue BoolValue BytesValue StringValue FloatValue DoubleValue \
    Int32Value Int64Value UInt32Value UInt64Value";

/// The occurrences of each field, by its number.
type Fields<'a> = BTreeMap<u32, Vec<Payload<'a>>>;

/// Returns whether the schema declares all fields of the record.
pub(super) fn decode(message: &MessageDescriptor, bytes: &[u8], out: &mut Output) -> Result<bool> {
    let mut decoder = Decoder {
        out,
        budget: Budget::new(STEPS_MAX),
        has_unknown_fields: false,
    };
    decoder.message(message, bytes, 0)?;
    Ok(!decoder.has_unknown_fields)
}

pub(super) fn is_decimal(message: &MessageDescriptor) -> bool {
    message.full_name() == "confluent.type.Decimal"
}

/// Returns `None` if Confluent's decimal is malformed or too long.
fn decimal_text(fields: &Fields<'_>) -> Option<String> {
    let last = |number| fields.get(&number).and_then(|it| it.last());
    let (bytes, scale) = match (last(1), last(3).unwrap_or(&Payload::Varint(0))) {
        (None | Some(Payload::Delimited([])), Payload::Varint(scale)) => (&[0][..], *scale as i32),
        (Some(Payload::Delimited(bytes)), Payload::Varint(scale)) => (*bytes, *scale as i32),
        _ => return None,
    };
    match usize::try_from(scale) {
        Ok(places) => Decimal::new(DIGITS_MAX, places)?.print(bytes),
        Err(_) => Some(format!(
            "{}e{}",
            Decimal::new(DIGITS_MAX, 0)?.print(bytes)?,
            scale.unsigned_abs()
        )),
    }
}

fn is_among(names: &str, message: &MessageDescriptor) -> bool {
    let name = message.full_name().strip_prefix("google.protobuf.");
    name.is_some_and(|name| names.split(' ').any(|it| it == name))
}

fn is_well_known(message: &MessageDescriptor) -> bool {
    [TEXTUAL, WRAPPERS, "Any Empty"]
        .iter()
        .any(|names| is_among(names, message))
}

fn wrong_type() -> PayloadError {
    mismatch("the data has another type than the schema")
}

struct Decoder<'a> {
    out: &'a mut Output,
    budget: Budget,
    has_unknown_fields: bool,
}

impl Decoder<'_> {
    fn split<'b>(&self, message: &MessageDescriptor, mut input: &'b [u8]) -> Result<Fields<'b>> {
        let mut fields = Fields::new();
        let mut chosen = BTreeMap::new();
        while !input.is_empty() {
            let (number, wire_type) = decode_key(&mut input).map_err(|_| truncated())?;
            let start = input;
            let payload = if wire_type == WireType::StartGroup {
                skip_field(wire_type, number, &mut input, DecodeContext::default())
                    .map_err(|_| truncated())?;
                let length = start.len() - input.len() - key_len(number);
                self.budget.spend(length / 8)?;
                Payload::Delimited(&start[..length])
            } else {
                Payload::read(wire_type as u64, &mut input).ok_or_else(truncated)?
            };
            let field = message.get_field(number);
            self.budget
                .spend(FIELD_STEPS * if field.is_some() { 1 } else { 4 })?;
            // Of the members of a oneof, the last one counts.
            let oneof = field.and_then(|it| it.field_descriptor_proto().oneof_index);
            if let Some(previous) = oneof
                .and_then(|it| chosen.insert(it, number))
                .filter(|it| *it != number)
            {
                fields.remove(&previous);
            }
            fields.entry(number).or_default().push(payload);
        }
        Ok(fields)
    }

    fn message(&mut self, message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Result<()> {
        if is_among(WRAPPERS, message) {
            return self.wrapped(message, bytes, deeper(depth)?);
        }
        if is_among(TEXTUAL, message) && bytes.len() <= TEXTUAL_BYTES_MAX {
            self.budget.spend(4 * bytes.len())?;
            let value = DynamicMessage::decode(message.clone(), bytes).map_err(mismatch)?;
            // A value without a text, such as a time after the year 9999, shows its fields.
            if let Ok(text) = serde_json::to_value(value) {
                return self.out.write(text);
            }
        }
        if is_decimal(message) {
            self.budget.spend(bytes.len().min(DIGITS_MAX).pow(2) / 20)?;
            if let Some(number) = decimal_text(&self.split(message, bytes)?) {
                return self.out.write(number);
            }
        }
        self.out.write('{')?;
        if is_among("Any", message) {
            self.any(message, bytes, deeper(depth)?)?;
        } else {
            self.members(message, bytes, deeper(depth)?)?;
        }
        self.out.write('}')
    }

    /// Writes the field that is set, or else the default of the first.
    fn wrapped(&mut self, message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Result<()> {
        let (number, values) = self
            .split(message, bytes)?
            .pop_first()
            .unwrap_or((1, Vec::new()));
        let field = message.get_field(number).ok_or_else(wrong_type)?;
        match field.kind() {
            // The only enumeration in these types is `NullValue`.
            Kind::Enum(_) => self.out.write("null"),
            _ => self.contents(&field, &values, depth),
        }
    }

    /// A type that the schema does not import stays in Base64.
    fn any(&mut self, message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Result<()> {
        self.budget.spend(bytes.len() / 2)?;
        let Any { type_url, value } = Any::decode(bytes).map_err(mismatch)?;
        self.out.member("@type")?;
        self.out.write(Quoted(&type_url))?;
        let name = type_url.rsplit('/').next().unwrap_or_default();
        match message.parent_pool().get_message_by_name(name) {
            Some(inner) if !is_well_known(&inner) => self.members(&inner, &value, depth),
            inner => {
                self.out.member("value")?;
                self.value(
                    &inner.map_or(Kind::Bytes, Kind::Message),
                    Payload::Delimited(&value),
                    depth,
                )
            }
        }
    }

    fn members(&mut self, message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Result<()> {
        let mut fields = self.split(message, bytes)?;
        self.budget.spend(message.fields().len())?;
        for field in message.fields() {
            let values = fields.remove(&field.number()).unwrap_or_default();
            self.field(&field, &values, depth)
                .map_err(|it| it.in_field(field.name()))?;
        }
        // The writer may have had a newer schema than the id says.
        if !fields.is_empty() {
            self.has_unknown_fields = true;
            self.out.member("@unknownFields")?;
            self.out
                .write(serde_json::Value::from_iter(fields.into_keys()))?;
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &FieldDescriptor,
        values: &[Payload<'_>],
        depth: usize,
    ) -> Result<()> {
        if values.is_empty() && field.cardinality() == Cardinality::Required {
            return Err(mismatch("the required field is missing"));
        }
        if values.is_empty() && editions::has_presence(field) {
            return Ok(());
        }
        self.out.member(field.name())?;
        self.contents(field, values, depth)
    }

    fn contents(
        &mut self,
        field: &FieldDescriptor,
        values: &[Payload<'_>],
        depth: usize,
    ) -> Result<()> {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => self.map(&entry, values, deeper(depth)?),
            kind if field.is_list() => self.list(&kind, values, deeper(depth)?),
            kind => self.singular(&kind, values, depth),
        }
    }

    fn map(
        &mut self,
        entry: &MessageDescriptor,
        values: &[Payload<'_>],
        depth: usize,
    ) -> Result<()> {
        let kind = |number| {
            entry
                .get_field(number)
                .map(|it| it.kind())
                .ok_or_else(wrong_type)
        };
        let quote = match kind(1)? {
            Kind::String => "",
            Kind::Message(_) | Kind::Enum(_) | Kind::Bytes | Kind::Float | Kind::Double => {
                return Err(wrong_type());
            }
            _ => "\"",
        };
        self.out.write('{')?;
        for value in values {
            let mut fields = self.split(entry, delimited(value)?)?;
            self.out.element()?;
            self.out.write(quote)?;
            self.singular(&kind(1)?, fields.entry(1).or_default(), depth)?;
            self.out.write(format_args!("{quote}:"))?;
            self.singular(&kind(2)?, fields.entry(2).or_default(), depth)?;
        }
        self.out.write('}')
    }

    fn list(&mut self, kind: &Kind, values: &[Payload<'_>], depth: usize) -> Result<()> {
        self.out.write('[')?;
        for (index, value) in values.iter().enumerate() {
            if let Payload::Delimited(mut packed) = *value
                && kind.wire_type() != WireType::LengthDelimited
            {
                while !packed.is_empty() {
                    self.out.element()?;
                    self.value(
                        kind,
                        Payload::read(kind.wire_type() as u64, &mut packed)
                            .ok_or_else(truncated)?,
                        depth,
                    )?;
                }
            } else {
                self.out.element()?;
                self.value(kind, *value, depth)
                    .map_err(|it| it.at_index(index))?;
            }
        }
        self.out.write(']')
    }

    /// Several occurrences of a message are merged. Of other values, the last one counts.
    fn singular(&mut self, kind: &Kind, values: &[Payload<'_>], depth: usize) -> Result<()> {
        if let (Kind::Message(message), [_, _, ..]) = (kind, values) {
            return self.message(message, &self.merge(values)?, depth);
        }
        self.value(kind, last_or_zero(kind, values)?, depth)
    }

    fn merge(&self, values: &[Payload<'_>]) -> Result<Vec<u8>> {
        let merged = values
            .iter()
            .map(delimited)
            .collect::<Result<Vec<_>>>()?
            .concat();
        self.budget.spend(merged.len() / 2)?;
        Ok(merged)
    }

    fn value(&mut self, kind: &Kind, payload: Payload<'_>, depth: usize) -> Result<()> {
        match (kind, payload) {
            (Kind::Message(message), Payload::Delimited(bytes)) => {
                self.message(message, bytes, depth)
            }
            _ => scalar(kind, payload, self.out),
        }
    }
}

fn last_or_zero<'a>(kind: &Kind, values: &[Payload<'a>]) -> Result<Payload<'a>> {
    let zero = || Payload::read(kind.wire_type() as u64, &mut [0; 8].as_slice());
    values.last().copied().or_else(zero).ok_or_else(wrong_type)
}

fn delimited<'a>(payload: &Payload<'a>) -> Result<&'a [u8]> {
    match payload {
        Payload::Delimited(bytes) => Ok(bytes),
        _ => Err(wrong_type()),
    }
}

fn scalar(kind: &Kind, payload: Payload<'_>, out: &mut Output) -> Result<()> {
    use Payload::{Delimited, Fixed32, Fixed64, Varint};
    match (kind, payload) {
        (Kind::String, Delimited(bytes)) => out.write(Quoted(utf8(bytes)?)),
        (Kind::Bytes, Delimited(bytes)) => {
            out.write(format_args!("\"{}\"", Base64Display::new(bytes, &STANDARD)))
        }
        (Kind::Enum(values), Varint(bits)) => match values.get_value(bits as i32) {
            Some(value) => out.write(Quoted(value.name())),
            None => out.write(bits as i32),
        },
        (Kind::Bool, Varint(bits)) => out.write(bits != 0),
        (Kind::Int32, Varint(bits)) => out.write(bits as i32),
        (Kind::Uint32, Varint(bits)) => out.write(bits as u32),
        (Kind::Sint32, Varint(bits)) => out.write(from_zigzag((bits as u32).into())),
        (Kind::Sint64, Varint(bits)) => out.write(from_zigzag(bits)),
        (Kind::Int64, Varint(bits)) | (Kind::Sfixed64, Fixed64(bits)) => {
            out.write(bits.cast_signed())
        }
        (Kind::Uint64, Varint(bits)) | (Kind::Fixed64, Fixed64(bits)) => out.write(bits),
        (Kind::Fixed32, Fixed32(bits)) => out.write(bits),
        (Kind::Sfixed32, Fixed32(bits)) => out.write(bits.cast_signed()),
        (Kind::Float, Fixed32(bits)) => out.float(f32::from_bits(bits)),
        (Kind::Double, Fixed64(bits)) => out.float(f64::from_bits(bits)),
        _ => Err(wrong_type()),
    }
}
