//! Validates the field defaults of a new Avro schema, and normalizes defaults for the printer.
//!
//! Both traversals follow the value, so the depth limit of JSON bounds their recursion.

use super::java_json;
use super::model::{Body, Field, Members, Model, Primitive, Type, abbreviate};
use crate::format::{Budget, SchemaError};
use crate::json::Json;

/// Checks the defaults of the schema's own records.
pub(super) fn validate(model: &Model, budget: &Budget) -> Result<(), SchemaError> {
    let validator = Validator { model, budget };
    for definition in &model.definitions[model.referenced_count..] {
        let Body::Record { fields, .. } = &definition.body else {
            continue;
        };
        for field in fields.all() {
            if let Some(default) = &field.default
                && !validator.is_default(&Json::parse(default)?, &field.schema)?
            {
                return Err(SchemaError::Invalid(format!(
                    "{}.{}: the default {} does not match the type {}",
                    definition.name.simple,
                    field.name,
                    abbreviate(default),
                    model.describe(&field.schema)
                )));
            }
        }
    }
    Ok(())
}

struct Validator<'a> {
    model: &'a Model,
    budget: &'a Budget,
}

impl Validator<'_> {
    fn is_default(&self, value: &Json, schema: &Type) -> Result<bool, SchemaError> {
        match (schema, value) {
            (Type::Primitive(Primitive::Float | Primitive::Double, _), Json::String(text)) => {
                Ok(java_json::parse_double(text).is_some())
            }
            _ => self.matches(value, schema),
        }
    }

    fn matches(&self, value: &Json, schema: &Type) -> Result<bool, SchemaError> {
        self.budget.spend(1)?;
        match (schema, value) {
            (Type::Primitive(primitive, _), _) => Ok(matches_primitive(value, *primitive)),
            (Type::Array(items, _), Json::Array(elements)) => {
                self.all_match(elements.iter(), items)
            }
            (Type::Map(values, _), Json::Object(members)) => {
                self.all_match(members.iter().map(|(_, it)| it), values)
            }
            // Since Avro 1.12, the default can belong to any branch.
            (Type::Union(branches), _) => {
                for branch in branches {
                    if self.matches(value, branch)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            (Type::Named(id), _) => match (&self.model.definitions[*id].body, value) {
                (Body::Record { fields, .. }, Json::Object(members)) => {
                    self.matches_record(members, fields)
                }
                // Java checks neither the symbol nor the length.
                (Body::Enum { .. } | Body::Fixed { .. }, Json::String(_)) => Ok(true),
                _ => Ok(false),
            },
            _ => Ok(false),
        }
    }

    fn all_match<'j>(
        &self,
        values: impl Iterator<Item = &'j Json>,
        schema: &Type,
    ) -> Result<bool, SchemaError> {
        for value in values {
            if !self.matches(value, schema)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn matches_record(
        &self,
        members: &[(String, Json)],
        fields: &Members<Field>,
    ) -> Result<bool, SchemaError> {
        self.budget.spend(members.len() + fields.all().len())?;
        let mut missing = fields
            .all()
            .iter()
            .filter(|it| it.default.is_none())
            .count();
        for (name, value) in members {
            if let Some(field) = fields.get(name) {
                if !self.matches(value, &field.schema)? {
                    return Ok(false);
                }
                missing -= usize::from(field.default.is_none());
            }
        }
        Ok(missing == 0)
    }
}

fn matches_primitive(value: &Json, primitive: Primitive) -> bool {
    match (primitive, value) {
        (Primitive::Int, Json::Number(digits)) => digits.parse::<i32>().is_ok(),
        (Primitive::Long, Json::Number(digits)) => digits.parse::<i64>().is_ok(),
        (Primitive::Null, Json::Null)
        | (Primitive::Boolean, Json::Bool(_))
        | (Primitive::Float | Primitive::Double, Json::Number(_))
        | (Primitive::Bytes | Primitive::String, Json::String(_)) => true,
        _ => false,
    }
}

/// Converts the numbers in a default to their declared type, so that `1` and `1.0` are equal.
/// A part that does not match its type, or the first branch of its union, is left unchanged.
pub(super) fn normalize(model: &Model, value: &mut Json, schema: &Type) {
    match (schema.branches().first(), &mut *value) {
        (Some(Type::Primitive(primitive, _)), Json::Number(digits)) => {
            let converted = match (primitive, digits.parse::<f64>()) {
                (Primitive::Float, Ok(number)) => java_json::floating(number as f32),
                (Primitive::Double, Ok(number)) => java_json::floating(number),
                _ => return,
            };
            if let Json::Number(converted) = converted
                && let Ok(number) = converted.parse::<f64>()
            {
                *value = java_json::floating(number);
            }
        }
        (Some(Type::Array(items, _)), Json::Array(elements)) => {
            elements
                .iter_mut()
                .for_each(|it| normalize(model, it, items));
        }
        (Some(Type::Map(values, _)), Json::Object(members)) => {
            members
                .iter_mut()
                .for_each(|(_, it)| normalize(model, it, values));
        }
        (Some(Type::Named(id)), Json::Object(members)) => {
            for (name, value) in members {
                if let Body::Record { fields, .. } = &model.definitions[*id].body
                    && let Some(field) = fields.get(name)
                {
                    normalize(model, value, &field.schema);
                }
            }
        }
        _ => {}
    }
}
