//! Reads JSON for the Avro parser as Java does: comments are allowed, and a number with a fraction
//! or an exponent becomes a `double`, which changes its spelling.

use std::fmt::LowerExp;

use crate::format::SchemaError;
use crate::json::Json;

pub(super) fn parse(text: &str) -> Result<Json, SchemaError> {
    let mut json = Json::parse(&blank_comments(text)?)?;
    respell_numbers(&mut json);
    Ok(json)
}

/// Replaces comments with spaces, so that a syntax error keeps its line and column.
fn blank_comments(mut rest: &str) -> Result<String, SchemaError> {
    let mut output = String::with_capacity(rest.len());
    while let Some(start) = rest.find(['"', '/']) {
        output.push_str(&rest[..start]);
        rest = &rest[start..];
        let length = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find(['\r', '\n']).unwrap_or(rest.len()),
            [b'/', b'*', ..] => rest[2..].find("*/").map(|end| end + 4).ok_or_else(|| {
                SchemaError::Invalid("invalid JSON: a comment has no closing */".to_owned())
            })?,
            [b'/', ..] => break,
            _ => string_length(rest),
        };
        let token;
        (token, rest) = rest.split_at(length);
        if token.starts_with('"') {
            output.push_str(token);
        } else {
            output.extend(token.bytes().map(|it| if it == b'\n' { '\n' } else { ' ' }));
        }
    }
    Ok(output + rest)
}

/// Returns the length in bytes of the string that starts `text`, including its quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return position + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

fn respell_numbers(json: &mut Json) {
    match json {
        Json::Number(digits) if digits == "-0" => *digits = "0".to_owned(),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            if let Ok(value) = digits.parse::<f64>() {
                *json = floating(value);
            }
        }
        Json::Array(elements) => elements.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().for_each(|(_, it)| respell_numbers(it)),
        _ => {}
    }
}

/// Spells a number like Java's `Double.toString` or `Float.toString`. The result is a string if
/// the number is not finite.
pub(super) fn floating<T: LowerExp + ToString>(value: T) -> Json {
    let scientific = format!("{value:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return Json::String(scientific.replace("inf", "Infinity"));
    };
    Json::Number(if matches!(exponent.parse(), Ok(-3..=6)) {
        let plain = value.to_string();
        if plain.contains('.') {
            plain
        } else {
            plain + ".0"
        }
    } else if mantissa.contains('.') {
        format!("{mantissa}E{exponent}")
    } else {
        // Java prints at least two digits, and the second is not zero for the smallest numbers.
        format!("{value:.1e}").replace('e', "E")
    })
}

/// Reads a decimal number in a string like Java's `Double.valueOf`.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim_ascii();
    let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_decimal = number.contains(|it: char| it.is_ascii_digit());
    let is_special = matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity");
    number.parse().ok().filter(|_| is_decimal || is_special)
}
