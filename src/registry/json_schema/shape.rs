//! Derives the shape of the records of a JSON Schema. A schema that allows several types gives JSON text.

use std::ptr;

use super::references::{Location, Resolver};
use crate::json::Json;
use crate::payload::Result;
use crate::typed::{Member, Nesting, Shape};

type Path = Nesting<*const Json>;

pub(super) fn shape<'a>(
    resolver: &mut Resolver<'a>,
    at: Location<'a>,
    path: &mut Path,
) -> Result<Shape> {
    let inner = match at.text("$ref") {
        Some(reference) => resolver.resolve(at, reference)?,
        None => only_branch(at).map(|branch| resolver.enter(at, branch)),
    };
    let key = ptr::from_ref(at.json);
    if let Some(inner) = inner.filter(|_| at.get("properties").is_none()) {
        return path.enter(key, |path| shape(resolver, inner, path));
    }
    let mut child =
        |json: &'a Json, path: &mut Path| shape(resolver, resolver.enter(at, json), path);
    Ok(match (only_type(at), at.text("format")) {
        (Some("boolean"), _) => Shape::Boolean,
        (Some("integer"), _) => Shape::Long,
        (Some("number"), _) => Shape::Double,
        (Some("string"), Some("date-time")) => Shape::Instant,
        (Some("string"), Some("date")) => Shape::Date,
        (Some("string"), _) => Shape::String,
        (Some("array"), _) => match at.get("items").filter(|_| at.get("prefixItems").is_none()) {
            Some(items @ Json::Object(_)) => {
                path.enter(key, |path| Ok(Shape::List(Box::new(child(items, path)?))))?
            }
            _ => Shape::Json,
        },
        (Some("object"), _) => match (at.get("properties"), at.get("additionalProperties")) {
            (Some(Json::Object(properties)), _) if !properties.is_empty() => {
                path.enter(key, |path| {
                    let members = properties
                        .iter()
                        .map(|(name, json)| Ok(Member::new(name, child(json, path)?)));
                    members.collect::<Result<_>>().map(Shape::Struct)
                })?
            }
            (_, Some(values @ Json::Object(_))) => path.enter(key, |path| {
                Ok(Shape::Map(Box::new([Shape::String, child(values, path)?])))
            })?,
            _ => Shape::Json,
        },
        _ => Shape::Json,
    })
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Returns the only subschema of a combination, apart from null.
fn only_branch(at: Location<'_>) -> Option<&Json> {
    let branches = ["oneOf", "anyOf", "allOf"]
        .iter()
        .filter_map(|keyword| at.get(keyword)?.as_array());
    only(
        branches
            .flatten()
            .filter(|branch| branch.get("type").and_then(Json::as_str) != Some("null")),
    )
}

/// Returns the only type that a schema allows, apart from null.
fn only_type(at: Location<'_>) -> Option<&str> {
    let is_text = |values: &[Json]| {
        values
            .iter()
            .all(|value| matches!(value, Json::String(_) | Json::Null))
    };
    match at.get("type") {
        Some(Json::Array(names)) => only(
            names
                .iter()
                .filter_map(Json::as_str)
                .filter(|name| *name != "null"),
        ),
        Some(name) => name.as_str(),
        None if at.get("properties").is_some() => Some("object"),
        None => at
            .get("enum")?
            .as_array()
            .is_some_and(is_text)
            .then_some("string"),
    }
}
