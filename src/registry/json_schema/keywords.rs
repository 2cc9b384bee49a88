//! The keywords of each draft and the types of their values.
//!
//! A new schema is rejected if a keyword has the wrong type. In a stored schema that keyword is
//! ignored, as unknown keywords always are.

use super::model::quote;
use super::{numbers, patterns};
use crate::json::Json;

pub(super) const TYPES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// Returns the draft that `$schema` names, if it is a known one.
    pub(super) fn of(schema: &Json) -> Option<Draft> {
        let (_, path) = schema
            .get("$schema")?
            .as_str()?
            .split_once("://json-schema.org/")?;
        match path.trim_end_matches('#') {
            "draft-04/schema" => Some(Draft::V4),
            "draft-06/schema" => Some(Draft::V6),
            "draft-07/schema" => Some(Draft::V7),
            "draft/2019-09/schema" => Some(Draft::V2019),
            "draft/2020-12/schema" => Some(Draft::V2020),
            _ => None,
        }
    }

    /// Returns a keyword's value if this draft defines the keyword and the value has its type.
    pub(super) fn get<'a>(self, schema: &'a Json, keyword: &str) -> Option<&'a Json> {
        let value = schema.get(keyword)?;
        self.shape(keyword)?.accepts(value).then_some(value)
    }

    fn shape(self, keyword: &str) -> Option<Shape> {
        use Draft::{V4, V6, V7, V2019, V2020};
        let (since, shape) = match keyword {
            "type" => (V4, Shape::Types),
            "$ref" | "$schema" | "title" | "description" | "format" | "pattern" => {
                (V4, Shape::Text)
            }
            "id" if self == V4 => (V4, Shape::Text),
            "$id" => (V6, Shape::Text),
            "$anchor" | "$dynamicAnchor" | "$dynamicRef" | "$recursiveRef" => (V2019, Shape::Text),
            "enum" => (V4, Shape::List),
            "const" => (V6, Shape::Value),
            "exclusiveMaximum" | "exclusiveMinimum" if self == V4 => (V4, Shape::Flag),
            "maximum" | "minimum" | "exclusiveMaximum" | "exclusiveMinimum" => (V4, Shape::Number),
            "multipleOf" => (V4, Shape::Positive),
            "maxLength" | "minLength" | "maxItems" | "minItems" => (V4, Shape::Count),
            "maxProperties" | "minProperties" => (V4, Shape::Count),
            "maxContains" | "minContains" => (V2019, Shape::Count),
            "uniqueItems" => (V4, Shape::Flag),
            "readOnly" | "writeOnly" => (V7, Shape::Flag),
            "required" => (V4, Shape::Names),
            "items" if self < V2020 => (V4, Shape::SchemaOrList),
            "items" | "additionalItems" | "additionalProperties" | "not" => (V4, Shape::Schema),
            "contains" | "propertyNames" => (V6, Shape::Schema),
            "if" | "then" | "else" => (V7, Shape::Schema),
            "unevaluatedItems" | "unevaluatedProperties" => (V2019, Shape::Schema),
            "allOf" | "anyOf" | "oneOf" => (V4, Shape::SchemaList),
            "prefixItems" => (V2020, Shape::SchemaList),
            "properties" | "patternProperties" => (V4, Shape::SchemaMap),
            "definitions" | "$defs" => (V4, Shape::Definitions),
            "dependencies" => (V4, Shape::Dependencies),
            "dependentSchemas" => (V2019, Shape::SchemaMap),
            "dependentRequired" => (V2019, Shape::NamesMap),
            _ => return None,
        };
        (self >= since).then_some(shape)
    }

    /// Returns the direct subschemas, without data such as `default` or `examples`.
    pub(super) fn subschemas(self, schema: &Json) -> Vec<&Json> {
        let mut found = Vec::new();
        for (keyword, value) in members(Some(schema)) {
            match self.shape(keyword) {
                Some(Shape::Schema | Shape::SchemaOrList | Shape::SchemaList) => {
                    found.extend(as_list(value))
                }
                Some(Shape::SchemaMap | Shape::Definitions | Shape::Dependencies) => {
                    found.extend(members(Some(value)).map(|member| member.1));
                }
                _ => {}
            }
        }
        found
    }

    /// Returns the first invalid value among the keywords of one schema, with the cause.
    pub(super) fn find_error(self, schema: &Json) -> Option<(&Json, String)> {
        members(Some(schema)).find_map(|(keyword, value)| {
            let shape = self.shape(keyword)?;
            if shape == Shape::SchemaMap
                && let Some((_, member)) = members(Some(value)).find(|it| !is_schema(it.1))
            {
                return Some((member, format!("expected {}", Shape::Schema.description())));
            }
            if !shape.accepts(value) {
                return Some((value, format!("expected {}", shape.description())));
            }
            let cause = match keyword {
                "pattern" => pattern_error(value.as_str()?),
                "patternProperties" => members(Some(value)).find_map(|it| pattern_error(it.0)),
                _ => None,
            };
            Some((value, cause?))
        })
    }
}

fn pattern_error(pattern: &str) -> Option<String> {
    let cause = patterns::syntax_error(pattern)?;
    Some(format!("invalid pattern {}: {cause}", quote(pattern)))
}

/// The type of a keyword's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Value,
    Text,
    Flag,
    Number,
    Positive,
    Count,
    List,
    Types,
    Names,
    NamesMap,
    Schema,
    SchemaList,
    SchemaOrList,
    SchemaMap,
    Definitions,
    Dependencies,
}

impl Shape {
    fn accepts(self, value: &Json) -> bool {
        match (self, value) {
            (Shape::Value, _)
            | (Shape::Text, Json::String(_))
            | (Shape::Flag, Json::Bool(_))
            | (Shape::Number, Json::Number(_))
            | (Shape::List, Json::Array(_))
            | (Shape::Definitions, Json::Object(_)) => true,
            (Shape::Positive, Json::Number(text)) => numbers::approximate(text) > 0.0,
            (Shape::Count, Json::Number(text)) => {
                let count = numbers::approximate(text);
                count >= 0.0 && count.fract() == 0.0
            }
            (Shape::Types, _) => as_list(value)
                .iter()
                .all(|it| it.as_str().is_some_and(|name| TYPES.contains(&name))),
            (Shape::Names, Json::Array(names)) => names.iter().all(|it| it.as_str().is_some()),
            (Shape::Schema, _) => is_schema(value),
            (Shape::SchemaOrList, _) | (Shape::SchemaList, Json::Array(_)) => {
                as_list(value).iter().all(is_schema)
            }
            (Shape::SchemaMap, Json::Object(_)) => true,
            (Shape::NamesMap, Json::Object(map)) => {
                map.iter().all(|it| Shape::Names.accepts(&it.1))
            }
            (Shape::Dependencies, Json::Object(map)) => map
                .iter()
                .all(|it| is_schema(&it.1) || Shape::Names.accepts(&it.1)),
            _ => false,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Shape::Value => "a value",
            Shape::Text => "a string",
            Shape::Flag => "true or false",
            Shape::Number => "a number",
            Shape::Positive => "a number greater than 0",
            Shape::Count => "a non-negative integer",
            Shape::List => "an array",
            Shape::Types => {
                "the name of a type: null, boolean, integer, number, string, array or object"
            }
            Shape::Names => "an array of property names",
            Shape::NamesMap => "an object of arrays of property names",
            Shape::Schema => "a schema, which is an object or a boolean",
            Shape::SchemaList => "an array of schemas",
            Shape::SchemaOrList => "a schema or an array of schemas",
            Shape::SchemaMap | Shape::Definitions => "an object of schemas",
            Shape::Dependencies => "an object of schemas or arrays of property names",
        }
    }
}

pub(super) fn is_schema(value: &Json) -> bool {
    matches!(value, Json::Object(_) | Json::Bool(_))
}

/// Returns the elements of an array, or another value as the only element.
pub(super) fn as_list(value: &Json) -> &[Json] {
    value.as_array().unwrap_or(std::slice::from_ref(value))
}

/// Returns the members of an object, and none for another value.
pub(super) fn members(value: Option<&Json>) -> impl Iterator<Item = (&str, &Json)> {
    value
        .and_then(Json::as_object)
        .unwrap_or_default()
        .iter()
        .map(|(name, value)| (name.as_str(), value))
}
