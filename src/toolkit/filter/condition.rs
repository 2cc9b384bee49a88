//! A comparison such as `total>=100`, for a JSON field or a header.

use std::cmp::Ordering;

use super::instant::Instant;
use crate::error::{PageError, Result};
use crate::text_search::TextSearch;
use milena_client::record_json;
use milena_wire::model::shown;

const OPERATOR_CHARS: [char; 5] = ['=', '!', '<', '>', '~'];

pub(super) enum Condition {
    Exists,
    Contains(TextSearch),
    Equals(String),
    Differs(String),
    Ordered(fn(Ordering) -> bool, String),
}

impl Condition {
    /// Returns the name and the condition that follows it, or `None` if `text` is blank.
    pub(super) fn parse(text: &str) -> Result<Option<(&str, Condition)>> {
        let text = text.trim();
        if text.is_empty() {
            return Ok(None);
        }
        let invalid = || {
            PageError::invalid(format!(
                "“{}” is not a condition. Enter one name, one of = != < <= > >= ~, and one value. Put text with special characters in double quotes.",
                shown(text)
            ))
        };
        let (name, rest) = split_unquoted(text, &OPERATOR_CHARS);
        let operand = rest.trim_start_matches(OPERATOR_CHARS);
        let operator = &rest[..rest.len() - operand.len()];
        let [name, operand] = [name, operand].map(str::trim);
        let value = unquote(operand);
        // These would be taken for text, and silently match nothing.
        let is_compound = value == operand
            && operand.contains(OPERATOR_CHARS)
            && ["&&", "||", " and ", " or "]
                .iter()
                .any(|it| value.to_lowercase().contains(it));
        let condition = match operator {
            _ if name.is_empty() || is_compound => return Err(invalid()),
            "" if split_unquoted(name, &[' ', ':']).1.is_empty() => Condition::Exists,
            "=" | "==" => Condition::Equals(value),
            "!=" => Condition::Differs(value),
            _ if operand.is_empty() => return Err(invalid()),
            "~" => Condition::Contains(TextSearch::new(&value)),
            "<" => Condition::Ordered(Ordering::is_lt, value),
            "<=" => Condition::Ordered(Ordering::is_le, value),
            ">" => Condition::Ordered(Ordering::is_gt, value),
            ">=" => Condition::Ordered(Ordering::is_ge, value),
            _ => return Err(invalid()),
        };
        Ok(Some((name, condition)))
    }

    /// Tests a valid JSON value. An array matches if one element does, or for `!=` if all do.
    pub(super) fn holds_for_json(&self, json: &[u8]) -> bool {
        let holds = |json: &[u8]| match json.first() {
            Some(b'"') => serde_json::from_slice(json)
                .is_ok_and(|text: String| self.holds_for_text(text.as_bytes())),
            Some(b'{' | b'[' | b'n') if matches!(self, Condition::Ordered(..)) => false,
            _ => self.holds(json, true),
        };
        match self {
            Condition::Exists => true,
            _ if !json.starts_with(b"[") => holds(json),
            Condition::Differs(_) => record_json::parts(json).all(holds),
            _ => record_json::parts(json).any(holds),
        }
    }

    pub(super) fn holds_for_text(&self, text: &[u8]) -> bool {
        self.holds(text, false)
    }

    /// Only a JSON literal equals a number with other digits, so `"01067"` differs from `1067`.
    fn holds(&self, actual: &[u8], is_literal: bool) -> bool {
        let numeric = |operand: &Decimal| {
            Some(Decimal::parse(str::from_utf8(actual).ok()?)?.compare(operand))
        };
        let temporal = |operand: &str| {
            let operand = Instant::parse(operand)?;
            Instant::parse(str::from_utf8(actual).ok()?)?.compare(&operand)
        };
        let equals = |operand: &str| {
            actual == operand.as_bytes()
                || temporal(operand) == Some(Ordering::Equal)
                || (is_literal
                    && Decimal::parse(operand).and_then(|it| numeric(&it)) == Some(Ordering::Equal))
        };
        match self {
            Condition::Exists => true,
            Condition::Contains(search) => search.is_in(actual),
            Condition::Equals(operand) => equals(operand),
            Condition::Differs(operand) => !equals(operand),
            Condition::Ordered(accepts, operand) => match Decimal::parse(operand) {
                Some(number) => numeric(&number).is_some_and(accepts),
                // The unit of a number is unknown.
                None if is_literal && Instant::parse(operand).is_some() => false,
                None => {
                    accepts(temporal(operand).unwrap_or_else(|| actual.cmp(operand.as_bytes())))
                }
            },
        }
    }
}

/// Splits before the first of `separators` that is outside double quotes.
pub(super) fn split_unquoted<'a>(text: &'a str, separators: &[char]) -> (&'a str, &'a str) {
    let mut is_quoted = false;
    let end = text.find(|character| {
        is_quoted ^= character == '"';
        !is_quoted && separators.contains(&character)
    });
    text.split_at(end.unwrap_or(text.len()))
}

/// Removes the quotes of a JSON string, or single quotes.
pub(super) fn unquote(text: &str) -> String {
    let single = text.strip_prefix('\'').and_then(|it| it.strip_suffix('\''));
    serde_json::from_str(text).unwrap_or_else(|_| single.unwrap_or(text).to_owned())
}

/// The number `sign × 0.digits × 10^exponent`. An `f64` would confuse neighbouring 64-bit ids.
struct Decimal {
    sign: i8,
    exponent: i64,
    /// Without leading or trailing zeros.
    digits: String,
}

impl Decimal {
    fn parse(text: &str) -> Option<Decimal> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut bytes = whole.bytes().chain(fraction.bytes()).peekable();
        if bytes.peek().is_none() || !bytes.all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches('0');
        Some(Decimal {
            sign: if digits.is_empty() { 0 } else { sign },
            exponent: i64::from(exponent.parse::<i32>().ok()?) + digits.len() as i64
                - fraction.len() as i64,
            digits: digits.trim_end_matches('0').to_owned(),
        })
    }

    fn compare(&self, other: &Decimal) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        match (self.sign, other.sign) {
            (1, 1) => magnitude,
            (-1, -1) => magnitude.reverse(),
            (own, other) => own.cmp(&other),
        }
    }
}
