//! Extends a table's schema so that it can hold the values of a shape.
//!
//! A column's comment lists the fields of the source that it receives, so its name does not matter.
//! Invariants: no column is dropped or renamed, and a field goes to the first column that fits it, so
//! its column never changes.

use serde_json::Map;

use crate::schema::{Field, Nested, Primitive, Type};
use milena_registry::typed::{Member, Shape};

const SOURCES: &str = "Kafka source: ";

fn sources(field: &Field) -> Vec<String> {
    let list = field
        .doc
        .as_deref()
        .and_then(|doc| doc.strip_prefix(SOURCES));
    list.and_then(|list| serde_json::from_str(list).ok())
        .unwrap_or_default()
}

/// Whether a column can hold a shape, if necessary after promotions and with further fields.
fn fits(kind: &Type, shape: &Shape, may_promote: bool) -> bool {
    match (kind, shape) {
        (Type::Primitive(name), _) => Primitive::parse(name)
            .zip(Primitive::of(shape))
            .is_some_and(|(column, value)| {
                column.covers(value) || may_promote && value.covers(column)
            }),
        (Type::Nested(nested), _) => match (&**nested, shape) {
            (Nested::Struct { .. }, Shape::Struct(_)) => true,
            (Nested::List { element, .. }, Shape::List(shape)) => fits(element, shape, true),
            (Nested::Map { key, value, .. }, Shape::Map(shapes)) => {
                fits(key, &shapes[0], false) && fits(value, &shapes[1], true)
            }
            _ => false,
        },
    }
}

/// Returns the position of each member's column. No two members get the same one.
pub(crate) fn match_members(fields: &[Field], members: &[Member]) -> Vec<Option<usize>> {
    let mut unused = Vec::from_iter(fields.iter().map(sources));
    let mut positions = vec![None; members.len()];
    // All the strongest identities come first, so that an alias cannot take another member's column.
    let ranks = members.iter().map(|member| member.identities.len()).max();
    for rank in 0..ranks.unwrap_or(0) {
        for (member, position) in members.iter().zip(&mut positions) {
            if let (None, Some(identity)) = (*position, member.identities.get(rank)) {
                let mut columns = fields.iter().zip(&unused);
                *position = columns.position(|(field, sources)| {
                    sources.contains(identity) && fits(&field.kind, &member.shape, true)
                });
                position.inspect(|position| unused[*position].clear());
            }
        }
    }
    // Catalogs replace comments. The columns that every table has come last, and have the first choice.
    for (index, member) in members.iter().enumerate().rev() {
        if positions[index].is_none() {
            let name = plain_name(&member.name);
            let is_named = |field: &Field| {
                field.name == name
                    && sources(field).is_empty()
                    && fits(&field.kind, &member.shape, true)
            };
            positions[index] = fields
                .iter()
                .position(is_named)
                .filter(|position| !positions.contains(&Some(*position)));
        }
    }
    positions
}

/// Adds and promotes columns. `last_id` is the highest field id that the table has ever used.
pub(crate) fn extend(fields: &mut Vec<Field>, members: &[Member], last_id: &mut i32) {
    for (member, position) in members.iter().zip(match_members(fields, members)) {
        let has_foreign_comment =
            position.is_some_and(|position| sources(&fields[position]).is_empty());
        let position = position.unwrap_or_else(|| {
            *last_id += 1;
            fields.push(Field {
                id: *last_id,
                name: free_name(fields, &member.name),
                required: false,
                kind: empty_type(&member.shape, last_id),
                doc: None,
                other: Map::new(),
            });
            fields.len() - 1
        });
        let field = &mut fields[position];
        let mut known = sources(field);
        // Later versions may lack the alias, or have only the number or only the name of this one.
        let count = known.len();
        let own = member
            .identities
            .iter()
            .filter(|identity| **identity == member.name || **identity == member.identities[0]);
        known.extend(
            own.filter(|identity| !sources(field).contains(identity))
                .cloned(),
        );
        if known.len() > count && !has_foreign_comment {
            field.doc = Some(format!("{SOURCES}{}", serde_json::Value::from(known)));
        }
        widen(&mut field.kind, &member.shape, last_id);
    }
}

/// Returns the type of a new column, whose structs have no fields yet.
fn empty_type(shape: &Shape, last_id: &mut i32) -> Type {
    let mut child = |shape| {
        *last_id += 1;
        (*last_id, empty_type(shape, last_id))
    };
    Type::Nested(Box::new(match shape {
        Shape::Struct(_) => Nested::Struct { fields: Vec::new() },
        Shape::List(element) => {
            let (element_id, element) = child(element);
            Nested::List {
                element_id,
                element_required: false,
                element,
            }
        }
        Shape::Map(shapes) => {
            let [(key_id, key), (value_id, value)] = shapes.each_ref().map(child);
            Nested::Map {
                key_id,
                key,
                value_id,
                value_required: false,
                value,
            }
        }
        _ => {
            return Type::Primitive(
                Primitive::of(shape)
                    .map(Primitive::name)
                    .unwrap_or_default(),
            );
        }
    }))
}

fn widen(kind: &mut Type, shape: &Shape, last_id: &mut i32) {
    match kind {
        Type::Primitive(name) => {
            if let Some((column, value)) = Primitive::parse(name).zip(Primitive::of(shape))
                && !column.covers(value)
            {
                debug_assert!(value.covers(column), "the column fits");
                *name = value.name();
            }
        }
        Type::Nested(nested) => match (&mut **nested, shape) {
            (Nested::Struct { fields }, Shape::Struct(members)) => extend(fields, members, last_id),
            (Nested::List { element, .. }, Shape::List(shape)) => widen(element, shape, last_id),
            (Nested::Map { value, .. }, Shape::Map(shapes)) => widen(value, &shapes[1], last_id),
            _ => debug_assert!(false, "the column fits"),
        },
    }
}

/// Returns a name that every engine accepts.
fn plain_name(wanted: &str) -> String {
    let name = wanted.replace(|letter: char| !letter.is_alphanumeric(), "_");
    // Spark has metadata columns such as `_file` and `_partition`.
    if name.starts_with(char::is_alphabetic) {
        name
    } else {
        format!("f{name}")
    }
}

/// Most engines ignore case.
fn free_name(fields: &[Field], wanted: &str) -> String {
    let base = plain_name(wanted);
    let numbered = (2..).map(|number| format!("{base}_{number}"));
    let mut names = std::iter::once(base.clone()).chain(numbered);
    names
        .find(|name| {
            fields
                .iter()
                .all(|field| field.name.to_lowercase() != name.to_lowercase())
        })
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies versions of a struct in turn, and returns the columns.
    fn evolve(versions: &[&[Member]]) -> Vec<String> {
        let mut fields = Vec::new();
        let mut last_id = 0;
        for members in versions {
            extend(&mut fields, members, &mut last_id);
        }
        let settled = fields.clone();
        for members in versions {
            extend(&mut fields, members, &mut last_id);
        }
        assert_eq!(fields, settled, "an earlier version changes nothing");
        let describe = |field: &Field| {
            format!(
                "{} {} {}",
                field.id,
                field.name,
                serde_json::json!(field.kind)
            )
        };
        fields.iter().map(describe).collect()
    }

    #[test]
    fn only_iceberg_promotions_keep_a_column() {
        let [int, long, text] =
            [Shape::Int, Shape::Long, Shape::String].map(|shape| [Member::new("a", shape)]);
        assert_eq!(
            evolve(&[&int, &long, &text]),
            [r#"1 a "long""#, r#"2 a_2 "string""#]
        );
    }

    #[test]
    fn a_renamed_field_keeps_its_column_after_the_alias_is_gone() {
        let mut renamed = Member::new("b", Shape::Int);
        renamed.identities.push("a".to_owned());
        let [first, last] = ["a", "b"].map(|name| [Member::new(name, Shape::Int)]);
        assert_eq!(evolve(&[&first, &[renamed], &last]), [r#"1 a "int""#]);
    }

    #[test]
    fn a_column_with_another_comment_is_found_by_its_name() {
        let members = [Member::new("a b", Shape::Int)];
        let mut fields = Vec::new();
        extend(&mut fields, &members, &mut 0);
        fields[0].doc = Some("A user's comment".to_owned());
        let before = fields.clone();
        extend(&mut fields, &members, &mut 1);
        assert_eq!(fields, before);
    }

    #[test]
    fn names_differ_in_more_than_case_and_are_plain() {
        let members = ["id", "ID", "_file", "a.b"].map(|name| Member::new(name, Shape::Int));
        assert_eq!(
            evolve(&[&members]),
            [
                r#"1 id "int""#,
                r#"2 ID_2 "int""#,
                r#"3 f_file "int""#,
                r#"4 a_b "int""#
            ]
        );
    }
}
