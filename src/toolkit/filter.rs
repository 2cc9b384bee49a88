//! The filter of `milena consume`, the console's record browser and its exports: a text to find, and
//! conditions on [fields](crate::field). A record must match all parts that are given.
//!
//! Invariant: the memory of a filter does not depend on the number of records that it has tested.

mod condition;
mod expression;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};

use self::condition::Condition;
use self::expression::{CONDITIONS_MAX, DEPTH_MAX, Expression};
use crate::field::{Field, Observations};
use crate::json_path::{InvalidPath, unquote};
use crate::record_view::RecordView;
use crate::text_search::TextSearch;
use crate::time::InvalidTime;
use milena_wire::model::{Timestamp, shown};
use milena_wire::record::schema_id::Part;

/// Why a text is not a filter.
#[derive(Debug, thiserror::Error)]
pub enum InvalidFilter {
    #[error(
        "“{}” is not a condition. Enter a field, one of = != < <= > >= ~, and a value. Put text with special characters in double quotes.",
        shown(.0)
    )]
    Condition(String),
    #[error("A condition is missing beside “and”, “or” or a parenthesis.")]
    Missing,
    #[error("A parenthesis is not closed.")]
    Unclosed,
    #[error("Expected “and”, “or” or the end of the filter before “{}”.", shown(.0))]
    Unexpected(String),
    #[error("A filter can have {CONDITIONS_MAX} conditions, nested {DEPTH_MAX} deep.")]
    TooComplex,
    #[error(transparent)]
    Field(#[from] InvalidPath),
    #[error(transparent)]
    Time(#[from] InvalidTime),
}

/// The texts of a filter. An empty one matches every record.
#[derive(Debug, Default, Clone, Copy)]
pub struct FilterText<'a> {
    /// The text to find, in any case.
    pub search: &'a str,
    /// Where to find it: in `key`, `value` or `headers`, or in all if this is empty.
    pub search_in: &'a str,
    /// Conditions on fields, such as `total > 5 and not key = a`.
    pub conditions: &'a str,
    /// One condition on a header, such as `source = web`.
    pub header: &'a str,
}

/// A compiled filter, which also notes the fields that it never finds.
pub struct Filter {
    search: TextSearch,
    search_in: String,
    /// All of these must hold. Their leaves are indexes into `conditions`.
    expressions: Vec<Expression>,
    conditions: Vec<(Field, Condition)>,
    observations: RefCell<Observations>,
    has_matches: Cell<bool>,
}

impl Filter {
    /// Compiles a filter. Ages such as `1h` count back from `now`.
    pub fn new(text: FilterText<'_>, now: Timestamp) -> Result<Filter, InvalidFilter> {
        let mut expressions = Vec::new();
        let mut conditions = Vec::new();
        if !text.conditions.trim().is_empty() {
            let (expression, texts) = Expression::parse(text.conditions)?;
            expressions.push(expression);
            for text in texts {
                let (name, condition) = Condition::parse(text, now)?;
                let mut field = Field::parse(name)?;
                if condition.is_existence() {
                    field = field.for_existence();
                } else if field.is_always_time() {
                    condition.check_time()?;
                }
                conditions.push((field, condition));
            }
        }
        if !text.header.trim().is_empty() {
            let (name, condition) = Condition::parse(text.header, now)?;
            if Expression::parse(text.header)?.1.len() > 1 {
                return Err(InvalidFilter::Condition(text.header.to_owned()));
            }
            expressions.push(Expression::Condition(conditions.len()));
            conditions.push((Field::header(unquote(name)), condition));
        }
        Ok(Filter {
            search: TextSearch::new(text.search),
            search_in: text.search_in.to_owned(),
            expressions,
            conditions,
            observations: RefCell::default(),
            has_matches: Cell::new(false),
        })
    }

    /// Whether the result can depend on the key or the value, which must then be decoded.
    pub fn reads_content(&self) -> bool {
        !self.search.is_empty()
            || self
                .conditions
                .iter()
                .any(|(field, _)| field.reads_content())
    }

    pub fn matches(&self, view: &RecordView<'_>) -> bool {
        if !self.conditions.is_empty() {
            self.observations.borrow_mut().add(view);
        }
        const { assert!(CONDITIONS_MAX < u128::BITS as usize) };
        let tested = Cell::new(0_u128);
        let test = |index: usize| {
            tested.update(|bits| bits | 1 << index);
            let (field, condition) = &self.conditions[index];
            field.any(view, &mut |datum| condition.holds(datum))
        };
        let mut expressions = self.expressions.iter();
        let matches = expressions.all(|expression| expression.holds(&test)) && self.has_text(view);
        for (index, (field, _)) in self.conditions.iter().enumerate() {
            if tested.get() & 1 << index == 0 {
                field.observe(view);
            }
        }
        self.has_matches.update(|earlier| earlier || matches);
        matches
    }

    fn has_text(&self, view: &RecordView<'_>) -> bool {
        let contains = |place: &str, bytes: Option<&[u8]>| {
            (self.search_in.is_empty() || self.search_in == place)
                && self.search.is_in(bytes.unwrap_or_default())
        };
        self.search.is_empty()
            || Part::BOTH
                .iter()
                .any(|part| contains(part.name(), view.bytes(*part)))
            || view.record.headers.iter().any(|(name, value)| {
                contains("headers", Some(name.as_bytes())) || contains("headers", value.as_deref())
            })
    }

    /// Returns sentences that explain a surprising result, such as a field that no record has.
    pub fn notes(&self) -> Vec<String> {
        let fields = self.conditions.iter().map(|(field, _)| field);
        let mut notes = self.observations.borrow().notes(fields);
        let conditions = self.conditions.iter().map(|(_, condition)| condition);
        notes.extend(conditions.filter_map(|condition| condition.note(self.has_matches.get())));
        notes
    }
}
