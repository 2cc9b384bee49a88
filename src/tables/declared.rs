//! The shape of the columns that a user declares for JSON without a schema.

use crate::error::{Result, TableError};
use milena_registry::typed::{Member, Shape};
use milena_settings::table_columns::{decimal, parse};

/// Returns `None` if there are no declarations.
pub(crate) fn shape(declarations: &str) -> Result<Option<Shape>> {
    let mut members = Vec::new();
    for column in parse(declarations).map_err(|error| TableError::Invalid(error.0))? {
        let shape = primitive(column.kind);
        insert(
            &mut members,
            &column.path,
            if column.is_list {
                Shape::List(Box::new(shape))
            } else {
                shape
            },
        );
    }
    Ok((!members.is_empty()).then_some(Shape::Struct(members)))
}

fn primitive(kind: &str) -> Shape {
    match kind {
        "boolean" => Shape::Boolean,
        "int" => Shape::Int,
        "long" => Shape::Long,
        "double" => Shape::Double,
        "date" => Shape::Date,
        "timestamptz" => Shape::Instant,
        "timestamp" => Shape::LocalTime,
        "string" => Shape::String,
        _ => decimal(kind).map_or(Shape::Json, |(precision, scale)| Shape::Decimal {
            precision,
            scale,
        }),
    }
}

fn insert(members: &mut Vec<Member>, path: &[&str], shape: Shape) {
    match path {
        [] => {}
        [name] => members.push(Member::new(name, shape)),
        [name, rest @ ..] => {
            if members.iter().all(|member| member.name != *name) {
                members.push(Member::new(name, Shape::Struct(Vec::new())));
            }
            if let Some(Member {
                shape: Shape::Struct(inner),
                ..
            }) = members.iter_mut().find(|member| member.name == *name)
            {
                insert(inner, rest, shape);
            }
        }
    }
}
