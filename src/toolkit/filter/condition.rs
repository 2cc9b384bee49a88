//! A comparison such as `total>=100`.

use std::cell::Cell;
use std::cmp::Ordering;

use super::InvalidFilter;
use crate::decimal::Decimal;
use crate::field::Datum;
use crate::json_path::{split_unquoted, unquote};
use crate::text_search::TextSearch;
use crate::time::{self, Instant};
use milena_client::record_json;
use milena_wire::model::{Timestamp, shown};

pub(super) const OPERATOR_CHARS: [char; 5] = ['=', '!', '<', '>', '~'];

enum Operator {
    Exists,
    Contains(TextSearch),
    Equals,
    Differs,
    Ordered(fn(Ordering) -> bool),
}

/// An operator, and its operand in each form in which it can be compared.
pub(super) struct Condition {
    operator: Operator,
    text: String,
    number: Option<Decimal>,
    instant: Option<Instant>,
    /// The form for the record's own time, which may also be given as an age.
    time: Option<Timestamp>,
    is_quoted: bool,
    has_met_time: Cell<bool>,
    has_met_equal: Cell<bool>,
    /// Whether a number was ordered by its text, because the operand is not a number.
    has_ordered_number: Cell<bool>,
}

impl Condition {
    /// Returns the name and the condition that follows it. `now` is the end of an age.
    pub(super) fn parse(text: &str, now: Timestamp) -> Result<(&str, Condition), InvalidFilter> {
        let text = text.trim();
        let invalid = || InvalidFilter::Condition(text.to_owned());
        let (name, rest) = split_unquoted(text, &OPERATOR_CHARS);
        let operand = rest.trim_start_matches(OPERATOR_CHARS);
        let operator = &rest[..rest.len() - operand.len()];
        let [name, operand] = [name, operand].map(str::trim);
        let value = unquote(operand);
        let operator = match operator {
            _ if name.is_empty() => return Err(invalid()),
            "" if split_unquoted(name, &[' ', ':', '(', ')']).1.is_empty() => Operator::Exists,
            "=" | "==" => Operator::Equals,
            "!=" => Operator::Differs,
            _ if operand.is_empty() => return Err(invalid()),
            "~" => Operator::Contains(TextSearch::new(&value)),
            "<" => Operator::Ordered(Ordering::is_lt),
            "<=" => Operator::Ordered(Ordering::is_le),
            ">" => Operator::Ordered(Ordering::is_gt),
            ">=" => Operator::Ordered(Ordering::is_ge),
            _ => return Err(invalid()),
        };
        let condition = Condition {
            operator,
            number: Decimal::parse(&value),
            instant: Instant::parse(&value),
            time: time::parse_time(&value, now).ok(),
            is_quoted: value != operand,
            text: value,
            has_met_time: Cell::new(false),
            has_met_equal: Cell::new(false),
            has_ordered_number: Cell::new(false),
        };
        Ok((name, condition))
    }

    pub(super) fn is_existence(&self) -> bool {
        matches!(self.operator, Operator::Exists)
    }

    /// Fails if the condition cannot hold for the time of a record.
    pub(super) fn check_time(&self) -> Result<(), time::InvalidTime> {
        let compares = !matches!(self.operator, Operator::Exists | Operator::Contains(_));
        if compares && self.time.is_none() {
            return Err(time::InvalidTime(self.text.clone()));
        }
        Ok(())
    }

    /// Returns a sentence about an operand that was probably not read as its author meant.
    pub(super) fn note(&self, has_matches: bool) -> Option<String> {
        if self.has_met_time.get() {
            return self.check_time().err().map(|error| error.to_string());
        }
        if self.has_ordered_number.get() {
            return Some(format!(
                "“{}” is not a number, so numbers were compared with it as text.",
                shown(&self.text)
            ));
        }
        let is_confirmed = match self.operator {
            Operator::Equals | Operator::Differs => self.has_met_equal.get(),
            _ => has_matches,
        };
        let is_connective = |word: &str| {
            ["and", "or", "&&", "||"].contains(&&*word.to_lowercase())
                || word.contains(OPERATOR_CHARS)
        };
        let is_suspect = !self.is_quoted && self.text.split(' ').skip(1).any(is_connective);
        (is_suspect && !is_confirmed).then(|| {
            format!(
                "“{}” was compared as one text. Combine whole conditions, as in status = new or status = paid.",
                shown(&self.text)
            )
        })
    }

    pub(super) fn holds(&self, datum: Datum<'_>) -> bool {
        match datum {
            Datum::Json(json) => self.holds_for_json(json),
            Datum::Bytes(bytes) => self.holds_for_text(bytes, false),
            Datum::Null => !self.is_existence() && self.holds_for_json(b"null"),
            Datum::Time(at) | Datum::Timestamp(at) => self.holds_for_time(at),
        }
    }

    fn holds_for_time(&self, at: Timestamp) -> bool {
        self.has_met_time.set(true);
        let order = self.time.map(|operand| at.cmp(&operand));
        match &self.operator {
            Operator::Exists => true,
            Operator::Contains(search) => search.is_in(time::format(at).as_bytes()),
            Operator::Equals => order.is_some_and(Ordering::is_eq),
            Operator::Differs => order.is_some_and(Ordering::is_ne),
            Operator::Ordered(accepts) => order.is_some_and(accepts),
        }
    }

    /// Tests a valid JSON value. An array matches if one element does, or for `!=` if all do.
    fn holds_for_json(&self, json: &[u8]) -> bool {
        let holds = |json: &[u8]| match json.first() {
            Some(b'"') => serde_json::from_slice(json)
                .is_ok_and(|text: String| self.holds_for_text(text.as_bytes(), false)),
            Some(b'{' | b'[' | b'n') if matches!(self.operator, Operator::Ordered(_)) => false,
            _ => self.holds_for_text(json, true),
        };
        match self.operator {
            Operator::Exists => true,
            _ if !json.starts_with(b"[") => holds(json),
            Operator::Differs => record_json::parts(json).all(holds),
            _ => record_json::parts(json).any(holds),
        }
    }

    /// Only a JSON literal equals a number with other digits, so `"01067"` differs from `1067`.
    fn holds_for_text(&self, actual: &[u8], is_literal: bool) -> bool {
        let numeric = || {
            let operand = self.number.as_ref()?;
            Some(Decimal::parse(str::from_utf8(actual).ok()?)?.compare(operand))
        };
        let temporal = || {
            let operand = self.instant.as_ref()?;
            Instant::parse(str::from_utf8(actual).ok()?)?.compare(operand)
        };
        let equals = || {
            let is_equal = actual == self.text.as_bytes()
                || temporal() == Some(Ordering::Equal)
                || (is_literal && numeric() == Some(Ordering::Equal));
            self.has_met_equal.update(|earlier| earlier || is_equal);
            is_equal
        };
        match &self.operator {
            Operator::Exists => true,
            Operator::Contains(search) => search.is_in(actual),
            Operator::Equals => equals(),
            Operator::Differs => !equals(),
            Operator::Ordered(accepts) if self.number.is_some() => numeric().is_some_and(accepts),
            // The unit of a number is unknown.
            Operator::Ordered(_) if is_literal && self.instant.is_some() => false,
            Operator::Ordered(accepts) => {
                let is_number = is_literal && actual.last().is_some_and(u8::is_ascii_digit);
                self.has_ordered_number
                    .update(|earlier| earlier || is_number);
                accepts(temporal().unwrap_or_else(|| actual.cmp(self.text.as_bytes())))
            }
        }
    }
}
