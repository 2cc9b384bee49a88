//! Writes cells so that a spreadsheet neither evaluates nor changes them, and reads them back.
//!
//! Text that could be taken for a formula, a number, a date or JSON follows an apostrophe. A number
//! with more digits than a spreadsheet keeps follows a `#`.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::decimal::Decimal;
use crate::json_text;

/// The number of significant digits that spreadsheets keep.
const DIGITS_MAX: usize = 15;
const MONTHS: &str =
    "january february march april may june july august september october november december";

/// Whether a spreadsheet could evaluate the text.
pub fn starts_like_formula(text: &str) -> bool {
    let start = text.trim_start_matches(|first: char| first == '\'' || first.is_whitespace());
    start.starts_with(['=', '+', '-', '@'])
}

fn needs_guard(text: &str) -> bool {
    let plain = text.trim_start_matches('\'').trim();
    let is_numeric = plain.contains(|character: char| character.is_ascii_digit())
        && plain
            .split(|character| "0123456789 .,:/-+%()$€£#".contains(character))
            .all(is_word_of_number);
    plain.is_empty()
        || is_numeric
        || starts_like_formula(text)
        || ["true", "false", "null"].contains(&&*plain.to_ascii_lowercase())
        || is_structured(plain)
}

/// Whether letters can be part of a number, a date or a time of day.
fn is_word_of_number(word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    let is_month = word.len() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(&word));
    is_month || ["", "e", "am", "pm"].contains(&&*word)
}

pub(crate) fn is_structured(text: &str) -> bool {
    text.starts_with(['[', '{']) && json_text::is_valid(text.as_bytes())
}

pub(crate) fn is_number(text: &str) -> bool {
    text.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && json_text::is_valid(text.as_bytes())
}

/// Whether a program that reads this number as a `double`, as spreadsheets and JavaScript do, gets
/// another value.
pub(crate) fn loses_digits(number: &str) -> bool {
    let digits = number.trim_start_matches('-');
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return digits.len() > DIGITS_MAX;
    }
    let read = number
        .parse::<f64>()
        .ok()
        .and_then(|read| Decimal::parse(&format!("{read:e}")));
    let order = read
        .zip(Decimal::parse(number))
        .map(|(read, exact)| read.compare(&exact));
    order != Some(Ordering::Equal)
}

/// Whether a spreadsheet would save this number as another one.
fn is_long(number: &str) -> bool {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let significant = mantissa.trim_matches(['-', '0', '.']).replace('.', "");
    significant.len() > DIGITS_MAX || loses_digits(number)
}

/// Returns the cell for a text.
pub fn guard(text: &str) -> Cow<'_, str> {
    if needs_guard(text) {
        Cow::Owned(format!("'{text}"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Returns the text of a cell that is marked as text, by [`guard`] or as in `="007"`.
pub(crate) fn unguard(cell: &str) -> Option<&str> {
    let formula = || {
        cell.strip_prefix("=\"")?
            .strip_suffix('"')
            .filter(|text| !text.contains('"'))
    };
    cell.strip_prefix('\'')
        .filter(|text| needs_guard(text))
        .or_else(formula)
}

/// Returns the digits of a cell that is marked as a long number.
pub(crate) fn long_number(cell: &str) -> Option<&str> {
    cell.strip_prefix('#')
        .filter(|number| is_number(number) && is_long(number))
}

/// Returns the cell for a JSON value.
pub(crate) fn from_json(json: &str) -> String {
    match serde_json::from_str::<String>(json) {
        // A zero byte would make the file binary.
        Ok(text) if !text.contains('\0') => guard(&text).into_owned(),
        _ if is_number(json) && is_long(json) => format!("#{json}"),
        _ => json.to_owned(),
    }
}

/// Returns one line, with quotes where a cell needs them under any of the usual delimiters.
pub fn line(cells: &[impl AsRef<str>]) -> String {
    let cells = || cells.iter().map(AsRef::as_ref);
    let quotes = if cells().any(|cell| cell.contains([';', '\t'])) {
        csv::QuoteStyle::NonNumeric
    } else {
        csv::QuoteStyle::Necessary
    };
    let mut writer = csv::WriterBuilder::new()
        .quote_style(quotes)
        .buffer_capacity(1024)
        .from_writer(Vec::new());
    writer
        .write_record(cells())
        .expect("a Vec accepts any write");
    let bytes = writer.into_inner().expect("a Vec accepts any write");
    String::from_utf8_lossy(&bytes).into_owned()
}
