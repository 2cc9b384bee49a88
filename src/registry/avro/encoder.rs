//! Converts JSON to Avro's binary encoding. It accepts the output of `decoder`, and unions with or
//! without the name of their branch.
//!
//! Invariants: no field is dropped, and only floating-point numbers are rounded. A value that is
//! outside the range of its logical type is rejected, because deserializers would fail on it.

use std::collections::BTreeMap;

use super::logical::{self, Time};
use super::model::{
    Body, Field, Members, Model, Primitive, Properties, Type, list, needs_branch_name,
};
use crate::decimal::Decimal;
use crate::format::Budget;
use crate::json::Json;
use crate::payload::{BYTES_MAX, PayloadError, Result, TOO_LARGE, deeper, mismatch, write_zigzag};
use crate::records::parse_uuid;

const UUID: &str = "a UUID such as \"00000000-0000-0000-0000-000000000000\"";

pub(super) fn encode(model: &Model, text: &str, budget: &Budget, out: &mut Vec<u8>) -> Result<()> {
    // Keys are often plain strings, which need no quotes.
    let json = match model.root {
        Type::Primitive(Primitive::String, _) if !text.starts_with('"') => {
            Json::String(text.to_owned())
        }
        _ => Json::parse(text)?,
    };
    let mut encoder = Encoder {
        model,
        budget,
        out,
        is_default: false,
    };
    match &model.root {
        // It has no length, as `decoder` explains.
        Type::Primitive(Primitive::Bytes, properties) => encoder
            .bytes(&json, properties, None)
            .map(|bytes| out.extend(bytes)),
        root => encoder.value(root, &json, 0),
    }
}

struct Encoder<'a> {
    model: &'a Model,
    budget: &'a Budget,
    out: &'a mut Vec<u8>,
    /// Whether the value is a default, in which a decimal is written as its bytes.
    is_default: bool,
}

impl Encoder<'_> {
    fn count(&mut self, count: usize) {
        write_zigzag(count as i64, self.out);
    }

    fn delimited(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.out.extend(bytes);
    }

    fn unexpected(&self, schema: &Type, json: &Json) -> PayloadError {
        let expected = match schema {
            Type::Primitive(Primitive::String, properties) if logical::is_uuid(properties) => {
                Some(UUID.to_owned())
            }
            Type::Primitive(primitive, properties) => {
                Time::of(*primitive, properties).map(Time::expectation)
            }
            _ => None,
        };
        let expected = expected.unwrap_or_else(|| self.model.describe(schema));
        mismatch(format_args!(
            "expected {expected}, but found {}",
            json.summary()
        ))
    }

    fn value(&mut self, schema: &Type, json: &Json, depth: usize) -> Result<()> {
        self.budget.spend(json.steps())?;
        if self.out.len() > BYTES_MAX {
            return Err(TOO_LARGE);
        }
        match (schema, json) {
            (Type::Union(_), _) => self.union(schema, json, depth)?,
            (Type::Primitive(Primitive::Bytes, properties), _) => {
                let bytes = self.bytes(json, properties, None)?;
                self.delimited(&bytes);
            }
            (Type::Primitive(primitive, properties), _) => {
                self.primitive(*primitive, properties, json)
                    .ok_or_else(|| self.unexpected(schema, json))?;
            }
            (Type::Array(items, _), Json::Array(elements)) => {
                self.count(elements.len());
                for (index, element) in elements.iter().enumerate() {
                    self.value(items, element, deeper(depth)?)
                        .map_err(|it| it.at_index(index))?;
                }
                self.out.extend((!elements.is_empty()).then_some(0));
            }
            (Type::Map(values, _), Json::Object(members)) => {
                self.count(members.len());
                for (key, value) in members {
                    self.delimited(key.as_bytes());
                    self.value(values, value, deeper(depth)?)
                        .map_err(|it| it.in_field(key))?;
                }
                self.out.extend((!members.is_empty()).then_some(0));
            }
            (Type::Named(id), _) => {
                let definition = &self.model.definitions[*id];
                match (&definition.body, json) {
                    (Body::Record { fields, .. }, Json::Object(members)) => {
                        self.record(fields, members, deeper(depth)?)?
                    }
                    (Body::Enum { symbols, .. }, Json::String(symbol)) => {
                        let unknown = || {
                            mismatch(format_args!(
                                "{} is not one of {}",
                                json.summary(),
                                list(symbols.all().iter())
                            ))
                        };
                        self.count(symbols.position(symbol).ok_or_else(unknown)?);
                    }
                    (Body::Fixed { size }, _) => {
                        let bytes =
                            self.bytes(json, &definition.properties, Some(*size as usize))?;
                        self.out.extend(bytes);
                    }
                    _ => return Err(self.unexpected(schema, json)),
                }
            }
            _ => return Err(self.unexpected(schema, json)),
        }
        Ok(())
    }

    fn record(
        &mut self,
        fields: &Members<Field>,
        members: &[(String, Json)],
        depth: usize,
    ) -> Result<()> {
        if let Some((name, _)) = members
            .iter()
            .find(|(name, _)| !self.is_default && fields.get(name).is_none())
        {
            let known = list(fields.all().iter());
            return Err(
                mismatch(format_args!("the schema has no such field, but {known}")).in_field(name),
            );
        }
        let given = BTreeMap::from_iter(members.iter().map(|(name, value)| (&**name, value)));
        for field in fields.all() {
            let result = match (given.get(&*field.name), &field.default) {
                (Some(value), _) => self.value(&field.schema, value, depth),
                (None, Some(default)) => {
                    self.budget.spend(default.len())?;
                    Encoder {
                        out: self.out,
                        is_default: true,
                        ..*self
                    }
                    .value(&field.schema, &Json::parse(default)?, depth)
                }
                (None, None) => Err(mismatch("the field is missing, and has no default")),
            };
            result.map_err(|it| it.in_field(&field.name))?;
        }
        Ok(())
    }

    /// Writes the branch that the value names, or else the first one that accepts it. Those that can
    /// round a number come last.
    fn union(&mut self, schema: &Type, json: &Json, depth: usize) -> Result<()> {
        let branches = schema.branches();
        self.budget.spend(3 * branches.len())?;
        let plain =
            (0..branches.len()).filter(|it| branches[*it].is_null() == (*json == Json::Null));
        let mut attempts = Vec::from_iter(plain.map(|index| (index, json)));
        if !self.is_default {
            attempts.sort_by_key(|(index, _)| match branches[*index] {
                Type::Primitive(Primitive::Float, _) => 2,
                Type::Primitive(Primitive::Double, _) => 1,
                _ => 0,
            });
        }
        if let Some([(name, inner)]) = json.as_object()
            && let Some(index) = branches
                .iter()
                .position(|it| self.model.branch_name(it) == *name)
        {
            if needs_branch_name(branches) && !self.is_default {
                attempts.clear();
            }
            attempts.push((index, inner));
        }
        let start = self.out.len();
        let mut failure = None;
        for &(index, value) in &attempts {
            self.count(index);
            match self.value(&branches[index], value, depth) {
                Err(error @ PayloadError::Mismatch { .. }) => failure = Some(error),
                result => return result,
            }
            self.budget.spend(50)?;
            self.out.truncate(start);
        }
        let is_specific = attempts.len() == 1 || !needs_branch_name(branches);
        Err(failure
            .filter(|_| is_specific)
            .unwrap_or_else(|| self.unexpected(schema, json)))
    }

    fn primitive(
        &mut self,
        primitive: Primitive,
        properties: &Properties,
        json: &Json,
    ) -> Option<()> {
        let is_number = matches!(json, Json::Number(_));
        match (primitive, json) {
            (Primitive::Null, Json::Null) => {}
            (Primitive::Boolean, Json::Bool(value)) => self.out.push((*value).into()),
            (Primitive::String, Json::String(text)) => {
                if logical::is_uuid(properties) {
                    parse_uuid(text)?;
                }
                self.delimited(text.as_bytes());
            }
            (Primitive::Int | Primitive::Long, Json::Number(text) | Json::String(text)) => {
                let time = Time::of(primitive, properties);
                let number = if is_number {
                    text.parse().ok()
                } else {
                    time?.parse(text)
                };
                let is_valid = |number: &i64| {
                    (primitive == Primitive::Long || i32::try_from(*number).is_ok())
                        && time.is_none_or(|it| self.is_default || it.print(*number).is_some())
                };
                write_zigzag(number.filter(is_valid)?, self.out);
            }
            (_, Json::String(text))
                if !self.is_default && !["NaN", "Infinity", "-Infinity"].contains(&&**text) =>
            {
                return None;
            }
            (Primitive::Float, Json::Number(text) | Json::String(text)) => {
                self.out.extend(
                    text.parse::<f32>()
                        .ok()
                        .filter(|it| it.is_finite() || !is_number)?
                        .to_le_bytes(),
                );
            }
            (Primitive::Double, Json::Number(text) | Json::String(text)) => {
                self.out.extend(
                    text.parse::<f64>()
                        .ok()
                        .filter(|it| it.is_finite() || !is_number)?
                        .to_le_bytes(),
                );
            }
            _ => return None,
        }
        Some(())
    }

    fn bytes(&self, json: &Json, properties: &Properties, size: Option<usize>) -> Result<Vec<u8>> {
        let decimal = logical::decimal(properties).filter(|_| !self.is_default);
        let is_uuid = size == Some(16) && logical::is_uuid(properties);
        let bytes = match (decimal, json) {
            (Some(decimal), Json::Number(text) | Json::String(text)) => {
                self.budget.spend(decimal.precision.pow(2) / 100)?;
                decimal.parse(text, size)
            }
            (None, Json::String(text)) if is_uuid && text.len() == 36 => {
                parse_uuid(text).map(Vec::from)
            }
            (None, Json::String(text)) => text.chars().map(|it| u8::try_from(it).ok()).collect(),
            _ => None,
        };
        bytes
            .filter(|it| size.is_none_or(|size| it.len() == size))
            .ok_or_else(|| {
                let expected = match (decimal, size) {
                    (Some(Decimal { precision, scale }), _) => format!(
                        "a decimal of at most {precision} digits, {scale} of them after the point"
                    ),
                    _ if is_uuid => UUID.to_owned(),
                    (None, Some(size)) => format!(r"a string of {size} characters up to \u00FF"),
                    (None, None) => r"a string of characters up to \u00FF".to_owned(),
                };
                mismatch(format_args!(
                    "expected {expected}, but found {}",
                    json.summary()
                ))
            })
    }
}
