//! Reads the envelope of a request, and leaves the JSON inside it as text.
//!
//! Keys and values therefore keep their digits and the order of their members, and an error has the
//! path of its field. `serde_json` validates and decodes each value.

use std::borrow::Cow;
use std::io::Write as _;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use serde::de::IgnoredAny;

use crate::error::{ApiError, Code};
use milena_wire::model::shown;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(crate) type Parsed<T> = Result<T, ApiError>;

/// A position in a JSON text.
pub(crate) struct Json<'a> {
    rest: &'a str,
    /// The path of the field that has failed, built while its error returns.
    failed_at: String,
}

pub(crate) fn invalid(reason: impl Into<String>) -> ApiError {
    Code::InvalidPayload.because(reason)
}

pub(crate) fn repeated() -> ApiError {
    invalid("this field appears twice")
}

pub(crate) fn unknown_field<T>(fields: &str) -> Parsed<T> {
    Err(invalid(format!(
        "this field is unknown; the fields are {fields}"
    )))
}

impl<'a> Json<'a> {
    /// Reads a whole body.
    pub(crate) fn read<T>(
        body: &'a [u8],
        parse: impl FnOnce(&mut Json<'a>) -> Parsed<T>,
    ) -> Parsed<T> {
        let text = str::from_utf8(body)
            .map_err(|error| invalid(format!("the body is not UTF-8: {error}")))?;
        let mut json = Json {
            rest: text.trim_start_matches('\u{feff}'),
            failed_at: String::new(),
        };
        match parse(&mut json) {
            Ok(_) if !json.is_at_end() => Err(json.expected("the end of the body")),
            Err(error) if !json.failed_at.is_empty() => {
                Err(error.at(json.failed_at.trim_start_matches('.')))
            }
            result => result,
        }
    }

    pub(crate) fn is_at_end(&mut self) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.is_empty()
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_next = !self.is_at_end() && self.rest.as_bytes()[0] == byte;
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    fn expected(&self, what: &str) -> ApiError {
        match self.rest.trim_ascii() {
            "" => invalid(format!("expected {what}, but the body has ended")),
            rest => invalid(format!(
                "expected {what}, but found {}",
                shown(first_token(rest)).up_to(24)
            )),
        }
    }

    /// Adds a step to the path of an error.
    pub(crate) fn within<T>(
        &mut self,
        step: impl FnOnce() -> String,
        result: Parsed<T>,
    ) -> Parsed<T> {
        if result.is_err() {
            self.failed_at.insert_str(0, &step());
        }
        result
    }

    /// Visits what stands between `open` and `close`, separated by commas.
    fn sequence(
        &mut self,
        (open, close): (u8, u8),
        noun: &str,
        mut visit: impl FnMut(&mut Self) -> Parsed<()>,
    ) -> Parsed<()> {
        if !self.skip(open) {
            return Err(self.expected(noun));
        }
        let mut has_more = !self.skip(close);
        while has_more {
            visit(self)?;
            has_more = self.skip(b',');
            if !has_more && !self.skip(close) {
                return Err(self.expected(&format!("a comma or {}", char::from(close))));
            }
        }
        Ok(())
    }

    /// `member` must read the value that follows its name.
    pub(crate) fn object(
        &mut self,
        mut member: impl FnMut(&str, &mut Self) -> Parsed<()>,
    ) -> Parsed<()> {
        self.sequence((b'{', b'}'), "an object", |json| {
            let name = json.string()?;
            if !json.skip(b':') {
                return Err(json.expected("a colon"));
            }
            let result = member(&name, json);
            json.within(|| format!(".{}", shown(&name).up_to(60)), result)
        })
    }

    /// Reads an array of at most `count_max` items.
    pub(crate) fn array<T>(
        &mut self,
        count_max: usize,
        mut item: impl FnMut(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        self.sequence((b'[', b']'), "an array", |json| {
            if items.len() >= count_max {
                return Err(Code::TooLarge.because(format!("the limit is {count_max} items")));
            }
            let result = item(json);
            items.push(json.within(|| format!("[{}]", items.len()), result)?);
            Ok(())
        })?;
        Ok(items)
    }

    /// Returns the text of the next value.
    pub(crate) fn value(&mut self) -> Parsed<&'a str> {
        if self.is_at_end() {
            return Err(self.expected("a value"));
        }
        let mut values =
            serde_json::Deserializer::from_slice(self.rest.as_bytes()).into_iter::<IgnoredAny>();
        if let Some(Err(error)) = values.next() {
            return Err(invalid(format!("invalid JSON: {error} of this value")));
        }
        let value;
        (value, self.rest) = self.rest.split_at(values.byte_offset());
        Ok(value)
    }

    /// Returns `None` for null.
    pub(crate) fn nullable<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Parsed<T>,
    ) -> Parsed<Option<T>> {
        if !self.is_at_end()
            && let Some(rest) = self.rest.strip_prefix("null")
        {
            self.rest = rest;
            return Ok(None);
        }
        read(self).map(Some)
    }

    pub(crate) fn string(&mut self) -> Parsed<Cow<'a, str>> {
        if self.is_at_end() || !self.rest.starts_with('"') {
            return Err(self.expected("a string"));
        }
        string(self.value()?)
    }

    /// Reads an integer that is not negative.
    pub(crate) fn count<T: FromStr>(&mut self) -> Parsed<T> {
        let text = self.value()?;
        let digits = text
            .split_once('.')
            .filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
        let number = digits
            .map_or(text, |(digits, _)| digits)
            .parse()
            .ok()
            .filter(|_| !text.starts_with('-'));
        let bits = size_of::<T>() * 8 - 1;
        number.ok_or_else(|| {
            invalid(format!(
                "expected an integer from 0 to 2^{bits}-1, but found {}",
                shown(text).up_to(24)
            ))
        })
    }
}

/// Returns a number or a word without what follows it, and any other text unchanged.
fn first_token(text: &str) -> &str {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '-');
    text.split([',', '}', ']'])
        .next()
        .filter(|_| is_word)
        .unwrap_or(text)
}

/// Decodes a valid value that must be a string.
pub(crate) fn string(value: &str) -> Parsed<Cow<'_, str>> {
    let inside = value
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    match inside {
        None => Err(invalid(format!(
            "expected a string, but found {}",
            shown(value).up_to(24)
        ))),
        Some(text) if !text.contains('\\') => Ok(text.into()),
        Some(_) => serde_json::from_str(value)
            .map(Cow::Owned)
            .map_err(|error| invalid(format!("invalid string: {error}"))),
    }
}

/// Decodes a valid value that must be a string in Base64.
pub(crate) fn base64(value: &str) -> Parsed<Vec<u8>> {
    let decoded = BASE64.decode(&*string(value)?);
    decoded.map_err(|_| {
        invalid(format!(
            "expected Base64, but found {}",
            shown(value).up_to(24)
        ))
    })
}

/// Removes the whitespace and the needless escapes of a valid value, as a JSON serializer would. Equal
/// keys then have equal bytes, whichever library has written them.
pub(crate) fn normalize(value: &str) -> Cow<'_, str> {
    // Without an early exit, this loop is vectorized.
    let may_change = value.bytes().fold(false, |found, byte| {
        found | (byte <= b' ') | (byte == b'\\')
    });
    if !may_change {
        return value.into();
    }
    let mut normal = String::with_capacity(value.len());
    let mut json = Json {
        rest: value,
        failed_at: String::new(),
    };
    loop {
        let quote = json.rest.find('"').unwrap_or(json.rest.len());
        normal.extend(json.rest[..quote].split_ascii_whitespace());
        json.rest = &json.rest[quote..];
        let Some(text) = Some(&mut json)
            .filter(|json| !json.rest.is_empty())
            .and_then(|json| json.value().ok())
        else {
            return normal.into();
        };
        match string(text) {
            Ok(Cow::Owned(decoded)) => normal += &serde_json::Value::from(decoded).to_string(),
            // Half of a surrogate pair can only be written as an escape.
            _ => normal += text,
        }
    }
}

pub(crate) fn write_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("a vector accepts every write");
}

pub(crate) fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let mut encoder = base64::write::EncoderWriter::new(&mut *out, &STANDARD);
    encoder
        .write_all(bytes)
        .expect("a vector accepts every write");
    drop(encoder);
    out.push(b'"');
}

/// Appends the text before a number, and the number.
pub(crate) fn write_number(out: &mut Vec<u8>, before: &str, number: impl Into<i64>) {
    out.extend(before.as_bytes());
    serde_json::to_writer(out, &number.into()).expect("a vector accepts every write");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizing_keeps_digits_order_and_the_spaces_in_strings() {
        for (given, expected) in [
            ("1.50", "1.50"),
            (
                r#"{ "z" : 12345678901234567890123, "a": [ "x y", 1e2 ] }"#,
                r#"{"z":12345678901234567890123,"a":["x y",1e2]}"#,
            ),
            (r#""caf\u00e9 \/ \" \\""#, r#""café / \" \\""#),
            (r#"[ "\ud800", "\n" ]"#, r#"["\ud800","\n"]"#),
        ] {
            assert_eq!(normalize(given), expected);
        }
    }

    #[test]
    fn an_error_has_the_path_of_its_field() {
        let read = |body: &str| {
            let numbers = |json: &mut Json<'_>| {
                json.object(|_, json| json.array(2, Json::count::<i32>).map(drop))
            };
            Json::read(body.as_bytes(), numbers).map_err(|error| error.message)
        };
        assert_eq!(read("\u{feff} {\"a\": [1, 2.0], \"b\": []}\r\n"), Ok(()));
        for (body, expected) in [
            (
                r#"{"a":[1,-1]}"#,
                "a[1]: expected an integer from 0 to 2^31-1, but found -1",
            ),
            (r#"{"a":[1,2,3]}"#, "a: the limit is 2 items"),
            (
                r#"{"a":[1,]}"#,
                "a[1]: invalid JSON: expected value at line 1 column 1 of this value",
            ),
            (r#"{"a":[1 2]}"#, "a: expected a comma or ], but found 2"),
            (r#"{"a":[],}"#, "expected a string, but found }"),
            (
                r#"{"a":[]"#,
                "expected a comma or }, but the body has ended",
            ),
            ("{} {}", "expected the end of the body, but found {}"),
        ] {
            assert_eq!(read(body).unwrap_err(), expected);
        }
    }
}
