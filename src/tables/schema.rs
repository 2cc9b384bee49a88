//! Iceberg's schemas, in the JSON form of the table specification.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use milena_registry::typed::Shape;
use milena_settings::table_columns::decimal;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "struct", rename_all = "kebab-case")]
pub(crate) struct Schema {
    pub schema_id: i32,
    pub fields: Vec<Field>,
    #[serde(default)]
    pub identifier_field_ids: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    pub id: i32,
    pub name: String,
    pub required: bool,
    #[serde(rename = "type")]
    pub kind: Type,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doc: Option<String>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Type {
    Primitive(String),
    Nested(Box<Nested>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    tag = "type",
    rename_all = "lowercase",
    rename_all_fields = "kebab-case"
)]
pub(crate) enum Nested {
    Struct {
        fields: Vec<Field>,
    },
    List {
        element_id: i32,
        element_required: bool,
        element: Type,
    },
    Map {
        key_id: i32,
        key: Type,
        value_id: i32,
        value_required: bool,
        value: Type,
    },
}

/// The primitive types that a worker writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Primitive {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal { precision: u8, scale: u8 },
    Date,
    Timestamp,
    Timestamptz,
    String,
    Binary,
}

const NAMES: [(Primitive, &str); 10] = [
    (Primitive::Boolean, "boolean"),
    (Primitive::Int, "int"),
    (Primitive::Long, "long"),
    (Primitive::Float, "float"),
    (Primitive::Double, "double"),
    (Primitive::Date, "date"),
    (Primitive::Timestamp, "timestamp"),
    (Primitive::Timestamptz, "timestamptz"),
    (Primitive::String, "string"),
    (Primitive::Binary, "binary"),
];

impl Primitive {
    pub(crate) fn parse(name: &str) -> Option<Primitive> {
        let named = NAMES
            .iter()
            .find(|(_, known)| *known == name)
            .map(|(primitive, _)| *primitive);
        named.or_else(|| {
            decimal(name).map(|(precision, scale)| Primitive::Decimal { precision, scale })
        })
    }

    pub(crate) fn name(self) -> String {
        match self {
            Primitive::Decimal { precision, scale } => format!("decimal({precision}, {scale})"),
            _ => NAMES
                .iter()
                .filter(|(known, _)| *known == self)
                .map(|(_, name)| *name)
                .collect(),
        }
    }

    /// Returns `None` for a nested shape.
    pub(crate) fn of(shape: &Shape) -> Option<Primitive> {
        Some(match *shape {
            Shape::Boolean => Primitive::Boolean,
            Shape::Int => Primitive::Int,
            Shape::Long => Primitive::Long,
            Shape::Float => Primitive::Float,
            Shape::Double => Primitive::Double,
            Shape::Decimal { precision, scale } => Primitive::Decimal { precision, scale },
            Shape::Date => Primitive::Date,
            Shape::Instant => Primitive::Timestamptz,
            Shape::LocalTime => Primitive::Timestamp,
            Shape::String | Shape::Json => Primitive::String,
            Shape::Binary => Primitive::Binary,
            Shape::List(_) | Shape::Map(_) | Shape::Struct(_) => return None,
        })
    }

    /// Whether this type is `other`, or one to which Iceberg can promote that.
    pub(crate) fn covers(self, other: Primitive) -> bool {
        match (self, other) {
            (Primitive::Long, Primitive::Int) | (Primitive::Double, Primitive::Float) => true,
            (
                Primitive::Decimal { precision, scale },
                Primitive::Decimal {
                    precision: narrow,
                    scale: same,
                },
            ) => precision >= narrow && scale == same,
            _ => self == other,
        }
    }

    pub(crate) fn is_bytes(self) -> bool {
        matches!(
            self,
            Primitive::Decimal { .. } | Primitive::String | Primitive::Binary
        )
    }
}
