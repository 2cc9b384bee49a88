//! The syntax in which users declare a table's columns for JSON without a schema.
//!
//! The controller validates `milena.table.columns` with it, and `milena-tables` builds the columns.

use crate::config_key::InvalidConfigValue;

/// The types, apart from `decimal(P,S)` and `list<TYPE>`.
const TYPES: [&str; 9] = [
    "boolean",
    "int",
    "long",
    "double",
    "date",
    "timestamptz",
    "timestamp",
    "string",
    "json",
];
const DEPTH_MAX: usize = 8;
const COLUMNS_MAX: usize = 1_000;

/// One declaration, such as `customer.id:long`.
#[derive(Debug, PartialEq, Eq)]
pub struct Column<'a> {
    /// The whole declaration.
    pub text: &'a str,
    /// The names of the enclosing objects, and then of the field.
    pub path: Vec<&'a str>,
    /// The type of the field, or of its elements.
    pub kind: &'a str,
    /// Whether the field is an array.
    pub is_list: bool,
}

impl Column<'_> {
    /// Whether both declare the same field, or one declares a field inside the other's.
    pub fn overlaps(&self, other: &Column<'_>) -> bool {
        let mut names = self.path.iter().zip(&other.path);
        names.all(|(own, other)| own == other)
    }
}

/// Returns the precision and the scale of `decimal(P,S)`.
pub fn decimal(kind: &str) -> Option<(u8, u8)> {
    let (precision, scale) = kind
        .strip_prefix("decimal(")?
        .strip_suffix(')')?
        .split_once(',')?;
    let precision = precision
        .trim()
        .parse()
        .ok()
        .filter(|digits| (1..=38).contains(digits))?;
    Some((
        precision,
        scale
            .trim()
            .parse()
            .ok()
            .filter(|scale| *scale <= precision)?,
    ))
}

/// Parses comma-separated declarations.
///
/// # Errors
/// Fails for an unknown type, and for a field that is declared twice.
pub fn parse(text: &str) -> Result<Vec<Column<'_>>, InvalidConfigValue> {
    let mut is_in_parentheses = false;
    let is_separator = |letter| {
        is_in_parentheses = letter == '(' || is_in_parentheses && letter != ')';
        letter == ',' && !is_in_parentheses
    };
    let mut columns: Vec<Column<'_>> = Vec::new();
    for declaration in text
        .split(is_separator)
        .map(str::trim)
        .filter(|text| !text.is_empty())
    {
        let invalid =
            |reason: &str| InvalidConfigValue(format!("the column `{declaration}` {reason}"));
        let column = parse_one(declaration).map_err(|reason| invalid(&reason))?;
        if columns.iter().any(|other| other.overlaps(&column)) {
            return Err(invalid("is declared twice"));
        }
        if columns.len() == COLUMNS_MAX {
            return Err(invalid("exceeds the limit of 1,000 declarations"));
        }
        columns.push(column);
    }
    Ok(columns)
}

fn parse_one(declaration: &str) -> Result<Column<'_>, String> {
    let (path, kind) = declaration
        .rsplit_once(':')
        .ok_or("is not of the form NAME:TYPE")?;
    let element = kind
        .trim()
        .strip_prefix("list<")
        .and_then(|rest| rest.strip_suffix('>'));
    let kind = element.unwrap_or(kind).trim();
    if !TYPES.contains(&kind) && decimal(kind).is_none() {
        return Err(format!(
            "has an unknown type; use {}, decimal(P,S) or list<TYPE>",
            TYPES.join(", ")
        ));
    }
    let path = Vec::from_iter(path.trim().split('.'));
    if path.len() > DEPTH_MAX || path.contains(&"") {
        return Err("has an empty name, or more than eight levels".to_owned());
    }
    Ok(Column {
        text: declaration,
        path,
        kind,
        is_list: element.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comma_of_a_decimal_separates_no_columns() {
        let columns = parse("a.b:decimal(9, 2), tags:list<string>,").unwrap();
        let described = Vec::from_iter(
            columns
                .iter()
                .map(|column| (column.path.len(), column.kind, column.is_list)),
        );
        assert_eq!(
            described,
            [(2, "decimal(9, 2)", false), (1, "string", true)]
        );
    }

    #[test]
    fn invalid_declarations_are_named() {
        for text in [
            "a",
            "a:text",
            "a:decimal(2,3)",
            "a..b:int",
            "a:list<list<int>>",
            "a:int,a.b:int",
            "a.b:int,a:json",
        ] {
            let InvalidConfigValue(message) = parse(text).unwrap_err();
            assert!(message.starts_with("the column `a"), "{message}");
        }
    }
}
