//! Converts a Protobuf message to typed values.

use prost_reflect::prost::encoding::WireType;
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::{
    Decoder, Fields, STEPS_MAX, TEXTUAL, decimal_text, delimited, is_among, is_decimal,
    is_well_known, last_or_zero, wrong_type,
};
use crate::format::Budget;
use crate::payload::{Output, Result, from_zigzag, mismatch, truncated, utf8};
use crate::protobuf::editions;
use crate::protobuf::wire::Payload;
use crate::typed::{Member, Nesting, Shape, Tape, Token};

const SCALAR_WRAPPERS: &str = "BoolValue BytesValue StringValue FloatValue DoubleValue Int32Value Int64Value UInt32Value UInt64Value";

type Path = Nesting<MessageDescriptor>;

pub(in crate::protobuf) fn shape(message: &MessageDescriptor, path: &mut Path) -> Result<Shape> {
    if is_among("Timestamp", message) {
        Ok(Shape::Instant)
    } else if is_among(SCALAR_WRAPPERS, message) {
        kind_shape(&kind_of(message, 1)?, path)
    } else if is_decimal(message) || is_among(TEXTUAL, message) {
        // Each decimal has a scale of its own.
        Ok(Shape::String)
    } else if is_well_known(message) {
        Ok(Shape::Json)
    } else {
        path.enter(message.clone(), |path| {
            let members = message.fields().map(|field| {
                let mut member = Member::new(field.name(), field_shape(&field, path)?);
                member
                    .identities
                    .insert(0, format!("{}#{}", message.full_name(), field.number()));
                Ok(member)
            });
            members.collect::<Result<_>>().map(Shape::Struct)
        })
    }
}

fn kind_of(message: &MessageDescriptor, number: u32) -> Result<Kind> {
    Ok(message.get_field(number).ok_or_else(wrong_type)?.kind())
}

fn field_shape(field: &FieldDescriptor, path: &mut Path) -> Result<Shape> {
    Ok(match field.kind() {
        Kind::Message(entry) if field.is_map() => Shape::Map(Box::new([
            kind_shape(&kind_of(&entry, 1)?, path)?,
            kind_shape(&kind_of(&entry, 2)?, path)?,
        ])),
        kind if field.is_list() => Shape::List(Box::new(kind_shape(&kind, path)?)),
        kind => kind_shape(&kind, path)?,
    })
}

fn kind_shape(kind: &Kind, path: &mut Path) -> Result<Shape> {
    Ok(match kind {
        Kind::Message(message) => shape(message, path)?,
        Kind::Bool => Shape::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Shape::Int,
        Kind::Uint32 | Kind::Fixed32 | Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Shape::Long,
        Kind::Uint64 | Kind::Fixed64 => Shape::Decimal {
            precision: 20,
            scale: 0,
        },
        Kind::Float => Shape::Float,
        Kind::Double => Shape::Double,
        Kind::String | Kind::Enum(_) => Shape::String,
        Kind::Bytes => Shape::Binary,
    })
}

pub(in crate::protobuf) fn decode(
    message: &MessageDescriptor,
    shape: &Shape,
    bytes: &[u8],
    tape: &mut Tape,
) -> Result<()> {
    let mut decoder = Decoder {
        out: &mut Output::for_payload(bytes),
        budget: Budget::new(STEPS_MAX),
        has_unknown_fields: false,
    };
    decoder.typed_message(message, shape, bytes, tape)
}

impl Decoder<'_> {
    fn typed_message(
        &mut self,
        message: &MessageDescriptor,
        shape: &Shape,
        bytes: &[u8],
        tape: &mut Tape,
    ) -> Result<()> {
        let is_text = *shape == Shape::String && is_among(TEXTUAL, message);
        if is_text || *shape == Shape::Json {
            self.message(message, bytes, 0)?;
            let json = self.out.take_text();
            return tape.push_bytes(
                if is_text {
                    json.trim_matches('"')
                } else {
                    &json
                }
                .as_bytes(),
            );
        }
        let mut fields = self.split(message, bytes)?;
        match shape {
            Shape::Struct(members) => {
                tape.push(Token::Struct)?;
                for (field, member) in message.fields().zip(members) {
                    let values = fields.remove(&field.number()).unwrap_or_default();
                    self.typed_field(&field, &member.shape, &values, tape)
                        .map_err(|error| error.in_field(field.name()))?;
                }
                tape.is_partial |= !fields.is_empty();
                Ok(())
            }
            Shape::Instant => tape.push(Token::Integer(
                micros(&fields).ok_or_else(|| mismatch("the time is out of range"))?,
            )),
            _ if is_decimal(message) => {
                tape.push_text(decimal_text(&fields).ok_or_else(wrong_type)?)
            }
            _ => self.typed_singular(
                &kind_of(message, 1)?,
                shape,
                fields.entry(1).or_default(),
                tape,
            ),
        }
    }

    fn typed_field(
        &mut self,
        field: &FieldDescriptor,
        shape: &Shape,
        values: &[Payload<'_>],
        tape: &mut Tape,
    ) -> Result<()> {
        match (field.kind(), shape) {
            (Kind::Message(entry), Shape::Map(shapes)) => {
                let mut entries = tape.begin_entries()?;
                for value in values {
                    let mut fields = self.split(&entry, delimited(value)?)?;
                    tape.count_key(&mut entries);
                    for (number, shape) in (1..).zip(&**shapes) {
                        self.typed_singular(
                            &kind_of(&entry, number)?,
                            shape,
                            fields.entry(number).or_default(),
                            tape,
                        )?;
                    }
                }
                tape.end_map(entries)
            }
            (kind, Shape::List(element)) => self.typed_list(&kind, element, values, tape),
            _ if values.is_empty() && field.cardinality() == Cardinality::Required => {
                Err(mismatch("the required field is missing"))
            }
            _ if values.is_empty() && editions::has_presence(field) => tape.push(Token::Null),
            (kind, _) => self.typed_singular(&kind, shape, values, tape),
        }
    }

    fn typed_list(
        &mut self,
        kind: &Kind,
        element: &Shape,
        values: &[Payload<'_>],
        tape: &mut Tape,
    ) -> Result<()> {
        let entries = tape.begin_entries()?;
        for (index, value) in values.iter().enumerate() {
            if let Payload::Delimited(mut packed) = *value
                && kind.wire_type() != WireType::LengthDelimited
            {
                while !packed.is_empty() {
                    tape.count(&entries);
                    scalar(
                        kind,
                        Payload::read(kind.wire_type() as u64, &mut packed)
                            .ok_or_else(truncated)?,
                        tape,
                    )?;
                }
            } else {
                tape.count(&entries);
                self.typed_singular(kind, element, &[*value], tape)
                    .map_err(|error| error.at_index(index))?;
            }
        }
        Ok(())
    }

    fn typed_singular(
        &mut self,
        kind: &Kind,
        shape: &Shape,
        values: &[Payload<'_>],
        tape: &mut Tape,
    ) -> Result<()> {
        match (kind, values) {
            (Kind::Message(message), [only]) => {
                self.typed_message(message, shape, delimited(only)?, tape)
            }
            (Kind::Message(message), _) => {
                self.typed_message(message, shape, &self.merge(values)?, tape)
            }
            _ => scalar(kind, last_or_zero(kind, values)?, tape),
        }
    }
}

/// Returns the microseconds of a `Timestamp`.
fn micros(fields: &Fields<'_>) -> Option<i64> {
    let [seconds, nanos] =
        [1, 2].map(
            |number| match fields.get(&number).and_then(|values| values.last()) {
                None => Some(0),
                Some(Payload::Varint(bits)) => Some(bits.cast_signed()),
                Some(_) => None,
            },
        );
    seconds?
        .checked_mul(1_000_000)?
        .checked_add(nanos?.div_euclid(1_000))
}

fn scalar(kind: &Kind, payload: Payload<'_>, tape: &mut Tape) -> Result<()> {
    use Payload::{Delimited, Fixed32, Fixed64, Varint};
    let number = match (kind, payload) {
        (Kind::String, Delimited(bytes)) => return tape.push_bytes(utf8(bytes)?.as_bytes()),
        (Kind::Bytes, Delimited(bytes)) => return tape.push_bytes(bytes),
        (Kind::Enum(values), Varint(bits)) => {
            return match values.get_value(bits as i32) {
                Some(value) => tape.push_bytes(value.name().as_bytes()),
                None => tape.push_text(bits as i32),
            };
        }
        (Kind::Uint64, Varint(bits)) | (Kind::Fixed64, Fixed64(bits)) => {
            return tape.push_bytes(&i128::from(bits).to_be_bytes());
        }
        (Kind::Float, Fixed32(bits)) => {
            return tape.push(Token::Float(f32::from_bits(bits).into()));
        }
        (Kind::Double, Fixed64(bits)) => return tape.push(Token::Float(f64::from_bits(bits))),
        (Kind::Bool, Varint(bits)) => (bits != 0).into(),
        (Kind::Int32, Varint(bits)) => (bits as i32).into(),
        (Kind::Uint32, Varint(bits)) => (bits as u32).into(),
        (Kind::Sint32, Varint(bits)) => from_zigzag((bits as u32).into()),
        (Kind::Sint64, Varint(bits)) => from_zigzag(bits),
        (Kind::Int64, Varint(bits)) | (Kind::Sfixed64, Fixed64(bits)) => bits.cast_signed(),
        (Kind::Fixed32, Fixed32(bits)) => bits.into(),
        (Kind::Sfixed32, Fixed32(bits)) => bits.cast_signed().into(),
        _ => return Err(wrong_type()),
    };
    tape.push(Token::Integer(number))
}
