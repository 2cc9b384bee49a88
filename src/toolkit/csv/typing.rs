//! Chooses the JSON type of each column of CSV.
//!
//! Invariant: a column is only taken for numbers if that changes none of its values. One cell such
//! as `007` makes all of it text, and numbers keep their digits.

use std::fmt;

use super::cell;
use crate::json_text;

/// How the cells of a column become JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    Number,
    Boolean,
    /// Each cell is a number, a boolean, an array or an object if it looks like one, or else text.
    Any,
}

impl ColumnType {
    pub const NAMES: [(&str, ColumnType); 4] = [
        ("text", ColumnType::Text),
        ("number", ColumnType::Number),
        ("boolean", ColumnType::Boolean),
        ("any", ColumnType::Any),
    ];
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(ColumnType::NAMES[*self as usize].0)
    }
}

/// How the cells of a file are written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Notation {
    pub(super) has_decimal_comma: bool,
    /// Whether the file is an export, in which all text that looks like a literal is marked.
    pub(super) is_export: bool,
}

impl Notation {
    /// Returns the type and the JSON of a cell that is not text.
    pub(super) fn literal(self, cell: &str) -> Option<(ColumnType, String)> {
        let cell = cell.trim();
        let lower = (cell.len() <= 5).then(|| cell.to_ascii_lowercase());
        if let Some(boolean) = lower.filter(|lower| lower == "true" || lower == "false") {
            return Some((ColumnType::Boolean, boolean));
        }
        if cell::is_structured(cell) {
            return Some((ColumnType::Any, json_text::compact(cell.as_bytes())));
        }
        let number = match cell::long_number(cell) {
            Some(number) => number.to_owned(),
            None if !self.has_decimal_comma => cell.to_owned(),
            None if cell.contains('.') => return None,
            None => cell.replace(',', "."),
        };
        cell::is_number(&number).then_some((ColumnType::Number, number))
    }

    /// Returns the type that a cell suggests for its column.
    fn vote(self, cell: &str) -> ColumnType {
        match self.literal(cell) {
            // `1E5` may be a code, and a long number is usually an id.
            Some((ColumnType::Number, number)) if !self.is_export && !cell.starts_with('#') => {
                let is_plain = !number.contains(['e', 'E']) && !cell::loses_digits(&number);
                if is_plain {
                    ColumnType::Number
                } else {
                    ColumnType::Text
                }
            }
            literal => literal.map_or(ColumnType::Text, |(kind, _)| kind),
        }
    }

    /// Returns the JSON of a filled cell, or `None` if it does not have the type.
    pub(super) fn json(self, cell: &str, kind: ColumnType) -> Option<String> {
        let marked = cell::unguard(cell);
        if cell == "null" && (self.is_export || kind != ColumnType::Text) {
            return Some(cell.to_owned());
        }
        let literal = || self.literal(marked.unwrap_or(cell));
        match kind {
            ColumnType::Any if marked.is_none() && literal().is_some() => Some(literal()?.1),
            ColumnType::Text | ColumnType::Any => Some(json_text::quote(marked.unwrap_or(cell))),
            _ => literal()
                .filter(|(found, _)| *found == kind)
                .map(|(_, json)| json),
        }
    }
}

/// A line and the cell in it.
pub(super) type Example = (u64, String);

/// Why the type of a column needs a decision.
#[derive(Debug)]
pub(super) enum Doubt {
    /// The cells are numbers if a comma is their decimal separator.
    DecimalComma(Example),
    /// In a file with semicolons, each dot is followed by three digits.
    Thousands(Example),
    /// An export has cells of several types, and this one is not text.
    Mixed(Example),
}

/// What the cells of a column have in common.
#[derive(Default)]
pub(super) struct Evidence {
    /// The first cell that suggests each type.
    votes: [Option<Example>; 4],
    /// The first cell that is a number only with a decimal comma.
    with_comma: Option<Example>,
    /// Whether a cell is not a number, even with a decimal comma.
    has_other_text: bool,
    with_dot: Option<Example>,
    /// Whether a dot cannot separate thousands.
    has_clear_dot: bool,
}

impl Evidence {
    pub(super) fn add(&mut self, notation: Notation, line: u64, cell: &str) {
        if cell.trim().is_empty() || cell == "null" {
            return;
        }
        let example = || (line, cell.to_owned());
        let vote = notation.vote(cell);
        self.votes[vote as usize].get_or_insert_with(example);
        let with_comma = Notation {
            has_decimal_comma: true,
            ..notation
        };
        match (vote, cell.trim().split_once('.')) {
            (ColumnType::Number, Some((_, fraction))) => {
                self.has_clear_dot |= fraction.len() != 3;
                self.with_dot.get_or_insert_with(example);
            }
            (ColumnType::Number, None) => {}
            _ if with_comma.vote(cell) == ColumnType::Number => {
                self.with_comma.get_or_insert_with(example);
            }
            _ => self.has_other_text = true,
        }
    }

    /// Returns the first cell that is text, if others in the column are numbers.
    pub(super) fn text_among_numbers(&self) -> Option<Example> {
        let [text, number, ..] = &self.votes;
        text.clone().filter(|_| number.is_some())
    }

    pub(super) fn decide(self, notation: Notation, delimiter: u8) -> Result<ColumnType, Doubt> {
        if let Some(example) = self.with_comma.filter(|_| !self.has_other_text) {
            return Err(Doubt::DecimalComma(example));
        }
        match self.votes {
            [_, None, None, None] => Ok(ColumnType::Text),
            [None, Some(_), None, None] => match self.with_dot {
                Some(example) if delimiter == b';' && !self.has_clear_dot => {
                    Err(Doubt::Thousands(example))
                }
                _ => Ok(ColumnType::Number),
            },
            [None, None, Some(_), None] => Ok(ColumnType::Boolean),
            [None, None, None, Some(_)] => Ok(ColumnType::Any),
            // The cell may have lost its apostrophe when it was edited.
            [Some(_), Some(example), ..] | [Some(_), _, Some(example), _] if notation.is_export => {
                Err(Doubt::Mixed(example))
            }
            _ if notation.is_export => Ok(ColumnType::Any),
            _ => Ok(ColumnType::Text),
        }
    }
}
