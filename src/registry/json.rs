//! A JSON value that keeps the order of members and the digits of numbers, on which the canonical
//! text of a schema depends. In `serde_json`, those features would apply to the whole workspace.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use serde::de::IgnoredAny;

use crate::format::SchemaError;
use milena_wire::model::truncate_utf8;

pub const DEPTH_MAX: usize = 128;
/// This bounds the memory of a tree, in which `0,` takes about 50 bytes.
const ELEMENTS_MAX: usize = 200_000;
/// A value up to this size is printed on one line.
const LINE_BYTES_MAX: usize = 80;
const INDENT_DEPTH_MAX: usize = 16;

/// `Display` prints compact JSON.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// The names are unique. A repeated one has its first position and its last value.
    Object(Vec<(String, Json)>),
}

fn invalid(error: serde_json::Error) -> SchemaError {
    SchemaError::Invalid(format!("invalid JSON: {error}"))
}

/// Counts the commas and opening brackets outside strings.
pub(crate) fn elements(json: &[u8]) -> usize {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let counts = |byte: &&u8| {
        is_in_string ^= **byte == b'"' && !is_escaped;
        is_escaped = **byte == b'\\' && !is_escaped;
        !is_in_string && b",[{".contains(byte)
    };
    json.iter().filter(counts).count()
}

impl Json {
    pub fn parse(text: &str) -> Result<Json, SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        serde_json::from_str::<IgnoredAny>(text).map_err(invalid)?;
        if elements(text.as_bytes()) > ELEMENTS_MAX {
            return Err(SchemaError::TooComplex(
                "its JSON has more than 200,000 elements",
            ));
        }
        Reader(text).value(0)
    }

    /// Returns a member of an object, by linear search.
    pub fn get(&self, name: &str) -> Option<&Json> {
        let mut members = self.as_object()?.iter();
        members.find_map(|(key, value)| (key == name).then_some(value))
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&[Json]> {
        match self {
            Json::Array(elements) => Some(elements),
            _ => None,
        }
    }

    pub fn as_object(&self) -> Option<&[(String, Json)]> {
        match self {
            Json::Object(members) => Some(members),
            _ => None,
        }
    }

    /// Returns the budget steps for one pass over this value, without its children.
    pub(crate) fn steps(&self) -> usize {
        1 + match self {
            Json::Null | Json::Bool(_) => 0,
            Json::Number(text) | Json::String(text) => text.len() / 16,
            Json::Array(elements) => elements.len(),
            Json::Object(members) => members.iter().map(|(name, _)| 1 + name.len() / 16).sum(),
        }
    }

    /// Returns the compact text, or as an error its beginning if it is longer than a line.
    fn line(&self) -> Result<String, String> {
        let mut line = Line(String::new());
        match write!(line, "{self}") {
            Ok(()) => Ok(line.0),
            Err(_) => Err(line.0),
        }
    }

    /// Returns the beginning of the text, for a message.
    pub(crate) fn summary(&self) -> String {
        self.line().unwrap_or_else(|start| start + "…")
    }

    /// Appends the text with one line for each short value, such as a field of a schema.
    pub(crate) fn indent(&self, depth: usize, out: &mut String) {
        let (brackets, children): (_, Vec<_>) = match self {
            _ if depth >= INDENT_DEPTH_MAX || (depth > 1 && self.line().is_ok()) => {
                return *out += &self.to_string();
            }
            Json::Array(elements) => (['[', ']'], elements.iter().map(|it| (None, it)).collect()),
            Json::Object(members) => (
                ['{', '}'],
                members.iter().map(|(name, it)| (Some(name), it)).collect(),
            ),
            _ => return *out += &self.to_string(),
        };
        let margin = format!("\n{}", "  ".repeat(depth));
        out.push(brackets[0]);
        for (index, (name, child)) in children.iter().enumerate() {
            out.extend([if index == 0 { "" } else { "," }, &margin, "  "]);
            out.extend(name.map(|it| format!("{}: ", Quoted(it))));
            child.indent(depth + 1, out);
        }
        out.extend((!children.is_empty()).then_some(margin));
        out.push(brackets[1]);
    }

    /// Sorts the members of all objects, in the order of Java's strings.
    pub fn sort_members(&mut self) {
        match self {
            Json::Array(elements) => elements.iter_mut().for_each(Json::sort_members),
            Json::Object(members) => {
                members.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
                members.iter_mut().for_each(|(_, it)| it.sort_members());
            }
            _ => {}
        }
    }
}

/// Stops a `Display` at the end of a line.
struct Line(String);

impl fmt::Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let start = truncate_utf8(text, LINE_BYTES_MAX - self.0.len());
        self.0 += start;
        (start.len() == text.len()).then_some(()).ok_or(fmt::Error)
    }
}

/// The rest of a valid document.
struct Reader<'a>(&'a str);

impl Reader<'_> {
    /// Skips separators, and then `bracket` if that is next.
    fn skip(&mut self, bracket: char) -> bool {
        self.0 = self.0.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        self.0
            .strip_prefix(bracket)
            .map(|rest| self.0 = rest)
            .is_some()
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        let mut strings = serde_json::Deserializer::from_str(self.0).into_iter();
        let text = strings.next().transpose().map_err(invalid)?;
        self.0 = &self.0[strings.byte_offset()..];
        Ok(text.unwrap_or_default())
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        if depth > DEPTH_MAX {
            return Err(SchemaError::TooComplex("its JSON has more than 128 levels"));
        }
        if self.skip('[') {
            let mut elements = Vec::new();
            while !self.skip(']') {
                elements.push(self.value(depth + 1)?);
            }
            elements.shrink_to_fit();
            return Ok(Json::Array(elements));
        }
        if self.skip('{') {
            return self.members(depth).map(Json::Object);
        }
        if self.0.starts_with('"') {
            return self.string().map(Json::String);
        }
        let end = self.0.find([',', ']', '}', ' ', '\t', '\r', '\n']);
        let literal;
        (literal, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
        Ok(match literal {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            number => Json::Number(number.to_owned()),
        })
    }

    fn members(&mut self, depth: usize) -> Result<Vec<(String, Json)>, SchemaError> {
        let mut members: Vec<(String, Json)> = Vec::new();
        let mut positions = BTreeMap::new();
        while !self.skip('}') {
            let name = self.string()?;
            let value = self.value(depth + 1)?;
            let position = *positions.entry(name.clone()).or_insert(members.len());
            match members.get_mut(position) {
                Some(member) => member.1 = value,
                None => members.push((name, value)),
            }
        }
        members.shrink_to_fit();
        Ok(members)
    }
}

/// Displays text as a JSON string, with the escapes that Java's Jackson writes.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        let mut rest = self.0;
        while let Some(at) = rest
            .bytes()
            .position(|it| matches!(it, ..b' ' | b'"' | b'\\'))
        {
            f.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                0x08 => f.write_str(r"\b")?,
                0x0c => f.write_str(r"\f")?,
                byte @ (b'\t' | b'\n' | b'\r' | b'"' | b'\\') => {
                    write!(f, "{}", byte.escape_ascii())?
                }
                byte => write!(f, r"\u{byte:04X}")?,
            }
            rest = &rest[at + 1..];
        }
        write!(f, "{rest}\"")
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { "," };
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => value.fmt(f),
            Json::Number(digits) => f.write_str(digits),
            Json::String(text) => Quoted(text).fmt(f),
            Json::Array(elements) => {
                f.write_str("[")?;
                for (index, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", separator(index))?;
                }
                f.write_str("]")
            }
            Json::Object(members) => {
                f.write_str("{")?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", separator(index), Quoted(name))?;
                }
                f.write_str("}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_digits_are_kept() {
        let text = r#" {"z": 1, "a": [1.50, 1e999, null, {}], "z": "\u001b\n\"\u00fd"} "#;
        let expected = r#"{"z":"\u001B\n\"ý","a":[1.50,1e999,null,{}]}"#;
        assert_eq!(Json::parse(text).unwrap().to_string(), expected);
        for text in [
            "",
            "[1,]",
            r#""\ud800""#,
            &("[".repeat(9_999) + &"]".repeat(9_999)),
        ] {
            assert!(Json::parse(text).is_err());
        }
    }
}
