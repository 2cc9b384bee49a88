//! Converts Avro's binary encoding to typed values.

use std::ptr;

use super::Decoder;
use crate::avro::logical::{self, Time};
use crate::avro::model::{Body, Definition, Model, Primitive, Properties, Type, needs_branch_name};
use crate::payload::{Output, Result, mismatch, utf8};
use crate::typed::{DECIMAL_DIGITS_MAX, Member, Nesting, Shape, Tape, Token, foreign_shape};

/// A type or a definition, by its address.
type Path = Nesting<*const ()>;

pub(in crate::avro) fn shape(model: &Model, schema: &Type, path: &mut Path) -> Result<Shape> {
    let key = ptr::from_ref(schema).cast();
    match schema {
        Type::Primitive(primitive, properties) => Ok(primitive_shape(*primitive, properties)),
        Type::Array(items, _) => path.enter(key, |path| {
            Ok(Shape::List(Box::new(shape(model, items, path)?)))
        }),
        Type::Map(values, _) => path.enter(key, |path| {
            Ok(Shape::Map(Box::new([
                Shape::String,
                shape(model, values, path)?,
            ])))
        }),
        Type::Union(branches) if needs_branch_name(branches) => path.enter(key, |path| {
            let members = branches
                .iter()
                .filter(|branch| !branch.is_null())
                .map(|branch| {
                    let identity = model.branch_name(branch).into_owned();
                    let name = identity.rsplit('.').next().unwrap_or_default().to_owned();
                    Ok(Member {
                        name,
                        identities: vec![identity],
                        shape: shape(model, branch, path)?,
                    })
                });
            members.collect::<Result<_>>().map(Shape::Struct)
        }),
        Type::Union(branches) => {
            let branch = branches.iter().find(|branch| !branch.is_null());
            branch.map_or(Ok(Shape::String), |branch| shape(model, branch, path))
        }
        Type::Named(id) => named_shape(model, &model.definitions[*id], path),
    }
}

fn named_shape(model: &Model, definition: &Definition, path: &mut Path) -> Result<Shape> {
    match &definition.body {
        Body::Enum { .. } => Ok(Shape::String),
        Body::Fixed { size: 16 } if logical::is_uuid(&definition.properties) => Ok(Shape::String),
        Body::Fixed { .. } => Ok(primitive_shape(Primitive::Bytes, &definition.properties)),
        Body::Record { fields, .. } => path.enter(ptr::from_ref(definition).cast(), |path| {
            let members = fields.all().iter().map(|field| {
                let mut member = Member::new(&field.name, shape(model, &field.schema, path)?);
                member
                    .identities
                    .extend(field.aliases.iter().map(ToString::to_string));
                Ok(member)
            });
            members.collect::<Result<_>>().map(Shape::Struct)
        }),
    }
}

fn primitive_shape(primitive: Primitive, properties: &Properties) -> Shape {
    if let Some(time) = Time::of(primitive, properties) {
        return time.shape();
    }
    match primitive {
        Primitive::Boolean => Shape::Boolean,
        Primitive::Int => Shape::Int,
        Primitive::Long => Shape::Long,
        Primitive::Float => Shape::Float,
        Primitive::Double => Shape::Double,
        Primitive::Null | Primitive::String => Shape::String,
        Primitive::Bytes => match logical::decimal(properties) {
            Some(decimal) if (1..=DECIMAL_DIGITS_MAX.into()).contains(&decimal.precision) => {
                Shape::Decimal {
                    precision: decimal.precision as u8,
                    scale: decimal.scale as u8,
                }
            }
            Some(_) => Shape::String,
            None => Shape::Binary,
        },
    }
}

pub(in crate::avro) fn decode(
    model: &Model,
    shape: &Shape,
    input: &[u8],
    tape: &mut Tape,
) -> Result<()> {
    if let Type::Primitive(Primitive::Bytes, properties) = &model.root {
        return bytes(input, properties, shape, tape);
    }
    let out = &mut Output::for_payload(input);
    let mut decoder = Decoder { model, input, out };
    decoder.typed(&model.root, shape, tape)?;
    decoder.finish()
}

impl Decoder<'_> {
    fn typed(&mut self, schema: &Type, shape: &Shape, tape: &mut Tape) -> Result<()> {
        match (schema, shape) {
            (Type::Primitive(primitive, properties), _) => {
                self.typed_primitive(*primitive, properties, shape, tape)
            }
            (Type::Union(branches), _) if !needs_branch_name(branches) => {
                let branch = self.choice(branches, "branch of the union")?;
                self.typed(branch, shape, tape)
            }
            (_, Shape::Json) => {
                self.value(schema, 0)?;
                tape.push_bytes(self.out.take_text().as_bytes())
            }
            (Type::Named(id), _) => self.typed_named(&self.model.definitions[*id], shape, tape),
            (Type::Array(items, _), Shape::List(element)) => {
                let entries = tape.begin_entries()?;
                self.each_item(|this, index| {
                    tape.count(&entries);
                    this.typed(items, element, tape)
                        .map_err(|error| error.at_index(index))
                })
            }
            (Type::Map(values, _), Shape::Map(shapes)) => {
                let mut entries = tape.begin_entries()?;
                self.each_item(|this, _| {
                    let key = utf8(this.delimited()?)?;
                    tape.count_key(&mut entries);
                    tape.push_bytes(key.as_bytes())?;
                    this.typed(values, &shapes[1], tape)
                        .map_err(|error| error.in_field(key))
                })?;
                tape.end_map(entries)
            }
            (Type::Union(branches), Shape::Struct(members)) => {
                let chosen = self.choice(branches, "branch of the union")?;
                if chosen.is_null() {
                    return tape.push(Token::Null);
                }
                tape.push(Token::Struct)?;
                let mut pairs = branches
                    .iter()
                    .filter(|branch| !branch.is_null())
                    .zip(members);
                pairs.try_for_each(|(branch, member)| {
                    if ptr::eq(branch, chosen) {
                        self.typed(branch, &member.shape, tape)
                    } else {
                        tape.push(Token::Null)
                    }
                })
            }
            _ => Err(foreign_shape()),
        }
    }

    fn typed_named(
        &mut self,
        definition: &Definition,
        shape: &Shape,
        tape: &mut Tape,
    ) -> Result<()> {
        match (&definition.body, shape) {
            (Body::Record { fields, .. }, Shape::Struct(members)) => {
                tape.push(Token::Struct)?;
                fields
                    .all()
                    .iter()
                    .zip(members)
                    .try_for_each(|(field, member)| {
                        self.typed(&field.schema, &member.shape, tape)
                            .map_err(|error| error.in_field(&field.name))
                    })
            }
            (Body::Enum { symbols, .. }, _) => {
                tape.push_bytes(self.choice(symbols.all(), "symbol")?.as_bytes())
            }
            (Body::Fixed { size }, _) => {
                let found = self.take((*size).into())?;
                match logical::is_uuid(&definition.properties).then(|| logical::print_uuid(found)) {
                    Some(Some(uuid)) => tape.push_bytes(uuid.as_bytes()),
                    _ => bytes(found, &definition.properties, shape, tape),
                }
            }
            _ => Err(foreign_shape()),
        }
    }

    fn typed_primitive(
        &mut self,
        primitive: Primitive,
        properties: &Properties,
        shape: &Shape,
        tape: &mut Tape,
    ) -> Result<()> {
        let token = match primitive {
            Primitive::Null => Token::Null,
            Primitive::Boolean => Token::Integer(self.boolean()?.into()),
            Primitive::Int | Primitive::Long => {
                let number = self.integer(primitive)?;
                let time = Time::of(primitive, properties);
                match time.map_or(Some(number), |time| time.typed(number)) {
                    Some(number) => Token::Integer(number),
                    None => {
                        tape.omit(|| mismatch(format_args!("the time {number} is out of range")))
                    }
                }
            }
            Primitive::Float => Token::Float(f32::from_le_bytes(self.array()?).into()),
            Primitive::Double => Token::Float(f64::from_le_bytes(self.array()?)),
            Primitive::Bytes => return bytes(self.delimited()?, properties, shape, tape),
            Primitive::String => return tape.push_bytes(utf8(self.delimited()?)?.as_bytes()),
        };
        tape.push(token)
    }
}

fn bytes(bytes: &[u8], properties: &Properties, shape: &Shape, tape: &mut Tape) -> Result<()> {
    match shape {
        Shape::Decimal { precision, .. } => tape.push_decimal(bytes, *precision),
        Shape::String => {
            let text = logical::decimal(properties).and_then(|decimal| decimal.print(bytes));
            tape.push_text(text.ok_or_else(foreign_shape)?)
        }
        _ => tape.push_bytes(bytes),
    }
}
