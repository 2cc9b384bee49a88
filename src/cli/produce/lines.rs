//! Parses input lines into headers, key and value, with the properties of Kafka's
//! `LineMessageReader`.

use std::borrow::Cow;

/// Header names with their nullable values.
pub(super) type Headers<'a> = Vec<(Cow<'a, str>, Option<&'a [u8]>)>;

/// A parsed line.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Line<'a> {
    /// `None` for a null key.
    pub(super) key: Option<&'a [u8]>,
    /// `None` for a null value.
    pub(super) value: Option<&'a [u8]>,
    /// Empty unless `parse.headers` is set.
    pub(super) headers: Headers<'a>,
}

/// The settings for parsing lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LineReader {
    parses_keys: bool,
    parses_headers: bool,
    ignores_errors: bool,
    key_separator: String,
    headers_delimiter: String,
    headers_separator: String,
    header_key_separator: String,
    null_marker: Option<String>,
}

impl Default for LineReader {
    fn default() -> LineReader {
        LineReader {
            parses_keys: false,
            parses_headers: false,
            ignores_errors: false,
            key_separator: "\t".to_owned(),
            headers_delimiter: "\t".to_owned(),
            headers_separator: ",".to_owned(),
            header_key_separator: ":".to_owned(),
            null_marker: None,
        }
    }
}

impl LineReader {
    /// Creates a reader from `--reader-property` values.
    pub(super) fn new(properties: &[(String, String)]) -> Result<LineReader, String> {
        let mut reader = LineReader::default();
        for (key, value) in properties {
            let is_true = value.trim().eq_ignore_ascii_case("true");
            // Accept \t and \n as escapes, since shells pass them literally.
            let text = || value.replace("\\t", "\t").replace("\\n", "\n");
            match key.as_str() {
                "parse.key" => reader.parses_keys = is_true,
                "parse.headers" => reader.parses_headers = is_true,
                "ignore.error" => reader.ignores_errors = is_true,
                "key.separator" => reader.key_separator = text(),
                "headers.delimiter" => reader.headers_delimiter = text(),
                "headers.separator" => reader.headers_separator = text(),
                "headers.key.separator" => reader.header_key_separator = text(),
                "null.marker" => reader.null_marker = Some(text()),
                _ => {
                    return Err(format!(
                        "unknown --reader-property {key}: expected parse.key, parse.headers, key.separator, headers.delimiter, headers.separator, headers.key.separator, null.marker or ignore.error"
                    ));
                }
            }
        }
        Ok(reader)
    }

    /// Parses a line. The error names the missing separator.
    pub(super) fn read<'a>(&self, line: &'a [u8]) -> Result<Line<'a>, &'static str> {
        let mut rest = line;
        let mut found = Line::default();
        if self.parses_headers {
            match split(rest, &self.headers_delimiter) {
                Some((headers, after)) => {
                    rest = after;
                    found.headers = self.headers(headers)?;
                }
                None if self.ignores_errors => {}
                None => return Err("no headers.delimiter found"),
            }
        }
        if self.parses_keys {
            match split(rest, &self.key_separator) {
                Some((key, after)) => {
                    rest = after;
                    found.key = self.known(key);
                }
                None if self.ignores_errors => {}
                None => return Err("no key.separator found"),
            }
        }
        found.value = self.known(rest);
        Ok(found)
    }

    fn headers<'a>(&self, text: &'a [u8]) -> Result<Headers<'a>, &'static str> {
        let mut headers = Vec::new();
        let mut rest = Some(text);
        if self.known(text).is_none() {
            return Ok(headers);
        }
        while let Some(text) = rest {
            let item = split(text, &self.headers_separator);
            let (header, after) = item.map_or((text, None), |(item, after)| (item, Some(after)));
            rest = after;
            match split(header, &self.header_key_separator) {
                Some((key, value)) => {
                    headers.push((String::from_utf8_lossy(key), self.known(value)));
                }
                None if self.ignores_errors => {}
                None => return Err("a header has no headers.key.separator"),
            }
        }
        Ok(headers)
    }

    /// Returns `bytes` unless they equal the null marker.
    fn known<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let marker = self.null_marker.as_ref().map(String::as_bytes);
        Some(bytes).filter(|bytes| Some(*bytes) != marker)
    }
}

/// Splits at the first occurrence of `separator`.
fn split<'a>(bytes: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let separator = separator.as_bytes();
    let at = bytes
        .windows(separator.len().max(1))
        .position(|window| window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(properties: &[(&str, &str)]) -> LineReader {
        let properties = properties
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        LineReader::new(&properties.collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn whole_line_is_the_value_by_default() {
        let line = reader(&[]).read(b"a\tb").unwrap();
        assert_eq!((line.key, line.value), (None, Some(&b"a\tb"[..])));
    }

    #[test]
    fn headers_and_key_precede_the_value() {
        let reader = reader(&[
            ("parse.key", "true"),
            ("parse.headers", "true"),
            ("null.marker", "NULL"),
        ]);
        let line = reader.read(b"a:1,b:NULL\tk\tNULL").unwrap();
        assert_eq!((line.key, line.value), (Some(&b"k"[..]), None));
        let expected = [("a".into(), Some(&b"1"[..])), ("b".into(), None)];
        assert_eq!(line.headers, expected);
        assert_eq!(reader.read(b"NULL\tk\tv").unwrap().headers, []);
        assert!(reader.read(b"a:1\tk").is_err());
        assert!(reader.read(b"a\tk\tv").is_err());
    }

    #[test]
    fn ignore_error_tolerates_a_missing_separator() {
        let properties = [
            ("parse.key", "true"),
            ("key.separator", "\\t"),
            ("ignore.error", "true"),
        ];
        let line = reader(&properties).read(b"alone").unwrap();
        assert_eq!((line.key, line.value), (None, Some(&b"alone"[..])));
        assert!(LineReader::new(&[("parse.keys".to_owned(), "true".to_owned())]).is_err());
    }
}
