//! The options that decide how values become columns, and their history in a table.
//!
//! A comparison needs that history, because a row keeps the columns with which it was written.

use serde::{Deserialize, Serialize};

use crate::error::{Result, TableError, unreadable};
use crate::metadata::{Properties, Update};
use crate::rows::{self, RowBuilder};
use crate::table::Table;
use milena_registry::client::{Decoder, Transport};
use milena_registry::typed::{Member, Shape};
use milena_settings::table_columns::{Column, decimal, parse};

const HISTORY: &str = "milena.mappings";
const HISTORY_MAX: usize = 32;

/// How values become columns.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Mapping {
    /// Whether schema ids are ignored.
    #[serde(rename = "raw")]
    pub is_raw: bool,
    /// The declarations of columns for JSON without a schema. They add to those that the table has.
    pub columns: Option<String>,
}

impl Mapping {
    fn declared(&self) -> Result<Option<Shape>> {
        shape(self.columns.as_deref().unwrap_or_default())
    }

    pub(crate) fn builder<'a, T: Transport>(
        &self,
        decoder: &'a Decoder<T>,
    ) -> Result<RowBuilder<'a, T>> {
        Ok(RowBuilder::new(
            (!self.is_raw).then_some(decoder),
            self.declared()?,
        ))
    }
}

impl Table<'_> {
    /// Returns the mappings with which rows have been written, the current one last.
    pub(crate) fn mappings(&self) -> Result<Vec<Mapping>> {
        let json = self
            .metadata()
            .properties
            .get(HISTORY)
            .map_or("[]", String::as_str);
        serde_json::from_str(json).map_err(|error| unreadable(HISTORY, error))
    }

    /// Makes a mapping the current one, and adds its declared columns.
    pub(crate) async fn adopt_mapping(&mut self, wanted: &Mapping) -> Result<Mapping> {
        let mut history = self.mappings()?;
        let earlier = history.last().and_then(|last| last.columns.as_deref());
        let columns = match (earlier, wanted.columns.as_deref()) {
            (Some(earlier), Some(new)) => Some(merge(earlier, new)?),
            (earlier, new) => earlier.or(new).map(str::to_owned),
        };
        let mapping = Mapping {
            is_raw: wanted.is_raw,
            columns,
        };
        self.evolve(&rows::members(mapping.declared()?.as_ref()))
            .await?;
        if history.last() != Some(&mapping) {
            history.retain(|earlier| *earlier != mapping);
            history.push(mapping.clone());
            let json = serde_json::json!(history[history.len().saturating_sub(HISTORY_MAX)..]);
            let updates = Properties::from([(HISTORY.to_owned(), json.to_string())]);
            if !self.commit(vec![Update::SetProperties { updates }]).await? {
                return Err(TableError::Overtaken);
            }
        }
        Ok(mapping)
    }
}

fn columns(declarations: &str) -> Result<Vec<Column<'_>>> {
    parse(declarations).map_err(|error| TableError::Invalid(error.0))
}

/// Returns the `earlier` declarations that the `new` ones do not replace, followed by those.
fn merge(earlier: &str, new: &str) -> Result<String> {
    let new = columns(new)?;
    let mut kept = columns(earlier)?;
    kept.retain(|column| !new.iter().any(|other| other.overlaps(column)));
    Ok(Vec::from_iter(kept.iter().chain(&new).map(|column| column.text)).join(","))
}

/// Returns `None` if there are no declarations.
fn shape(declarations: &str) -> Result<Option<Shape>> {
    let mut members = Vec::new();
    for column in columns(declarations)? {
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
