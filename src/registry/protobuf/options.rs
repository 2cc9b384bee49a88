//! The syntax of options and literals, independent of their declarations.
//!
//! Confluent accepts options that are declared nowhere, so they are kept as untyped values.

use std::fmt;
use std::iter::Peekable;

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FieldDescriptorProto, UninterpretedOption};

use super::text::{self, WRAPPER_KEY};
use super::{limits, names};
use crate::format::SchemaError;

/// The value of an option, in Protobuf's text format.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    /// A number or an identifier.
    Word(String),
    Bytes(Vec<u8>),
    List(Vec<Value>),
    /// The key of an extension is in square brackets.
    Message(Vec<(String, Value)>),
}

impl Value {
    pub(super) fn of(option: &UninterpretedOption) -> Result<Value, SchemaError> {
        limits::check_depth(option.name.len())?;
        let value = if let Some(aggregate) = &option.aggregate_value {
            parse_aggregate(aggregate)
        } else if let Some(bytes) = &option.string_value {
            Some(Value::Bytes(bytes.clone()))
        } else {
            option
                .identifier_value
                .clone()
                .or(option.positive_int_value.map(|number| number.to_string()))
                .or(option.negative_int_value.map(|number| number.to_string()))
                .or(option.double_value.map(|number| format!("{number:?}")))
                .map(Value::Word)
        };
        value.ok_or_else(|| {
            SchemaError::Invalid(format!(
                "the value of option {:.300} is malformed",
                name(option)
            ))
        })
    }

    /// Returns the options that assign this value to a key, one for each item of a list.
    pub(super) fn into_options(self, key: &str) -> Vec<UninterpretedOption> {
        if let Value::List(items) = self {
            return items
                .into_iter()
                .flat_map(|item| item.into_options(key))
                .collect();
        }
        vec![UninterpretedOption {
            name: vec![NamePart {
                name_part: key.trim_matches(['[', ']']).to_owned(),
                is_extension: key.starts_with('['),
            }],
            aggregate_value: Some(format!("{WRAPPER_KEY}: {self}")),
            ..UninterpretedOption::default()
        }]
    }
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Word(word) => out.write_str(word),
            Value::Bytes(bytes) => out.write_str(&quote(bytes)),
            Value::List(items) => write!(out, "[\n{}]", list(items.iter().map(Value::to_string))),
            Value::Message(entries) => {
                let lines = entries.iter().map(|(key, value)| format!("{key}: {value}"));
                write!(out, "{{\n{}}}", list(lines))
            }
        }
    }
}

/// Returns an option's name as it is written, such as `(acme.limits).max`.
pub(super) fn name(option: &UninterpretedOption) -> String {
    let part = |part: &NamePart| {
        if part.is_extension {
            format!("({})", part.name_part)
        } else {
            part.name_part.clone()
        }
    };
    option.name.iter().map(part).collect::<Vec<_>>().join(".")
}

/// Indents every line, including empty ones, as Confluent does.
pub(super) fn indent(text: &str) -> String {
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}

/// Returns indented lines that are separated by commas.
pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    indent(&items.collect::<Vec<_>>().join(",\n"))
}

fn parse_aggregate(aggregate: &str) -> Option<Value> {
    let tokens = text::tokens(aggregate).filter(|token| !text::is_blank(token));
    let mut entries = Parser(tokens.chain(["}"]).peekable()).entries("}")?;
    match &entries[..] {
        [(key, _)] if key == WRAPPER_KEY => entries.pop().map(|(_, value)| value),
        _ => Some(Value::Message(entries)),
    }
}

/// Parses values whose depth was limited when they were scanned or decoded.
struct Parser<Tokens: Iterator>(Peekable<Tokens>);

impl<'a, Tokens: Iterator<Item = &'a str>> Parser<Tokens> {
    fn accept(&mut self, expected: &str) -> bool {
        self.0.next_if(|&token| token == expected).is_some()
    }

    fn entries(&mut self, end: &str) -> Option<Vec<(String, Value)>> {
        let mut entries = Vec::new();
        while !self.accept(end) {
            let key = self.key()?;
            self.accept(":");
            entries.push((key, self.value()?));
            self.0.next_if(|&token| matches!(token, "," | ";"));
        }
        Some(entries)
    }

    fn key(&mut self) -> Option<String> {
        if !self.accept("[") {
            return self
                .0
                .next()
                .filter(|key| names::is_identifier(key))
                .map(str::to_owned);
        }
        let name: String = self.0.by_ref().take_while(|&token| token != "]").collect();
        name.split('/')
            .all(names::is_type_name)
            .then(|| format!("[{name}]"))
    }

    fn value(&mut self) -> Option<Value> {
        match self.0.next()? {
            "{" => self.entries("}").map(Value::Message),
            "<" => self.entries(">").map(Value::Message),
            "[" => {
                let mut items = Vec::new();
                while !self.accept("]") {
                    items.push(self.value()?);
                    self.accept(",");
                }
                Some(Value::List(items))
            }
            "-" => Some(Value::Word(format!("-{}", word(self.0.next()?)?))),
            first if first.starts_with('"') => {
                let mut bytes = unescape(first.get(1..first.len() - 1)?);
                while let Some(next) = self.0.next_if(|token| token.starts_with('"')) {
                    bytes.extend(unescape(next.get(1..next.len() - 1)?));
                }
                Some(Value::Bytes(bytes))
            }
            token => word(token).map(Value::Word),
        }
    }
}

fn word(token: &str) -> Option<String> {
    if token.contains('.') {
        return token
            .parse::<f64>()
            .ok()
            .map(|number| format!("{number:?}"));
    }
    token.starts_with(text::is_word).then(|| token.to_owned())
}

/// Returns the literal for a default. An invalid one becomes a string, which the parser rejects.
pub(super) fn default_literal(field: &FieldDescriptorProto, value: &str) -> String {
    let literal = match field.r#type() {
        Type::String => None,
        Type::Bytes => Some(quote(&unescape(value))),
        Type::Float => value.parse::<f32>().ok().map(float),
        Type::Double if field.r#type.is_some() => value.parse::<f64>().ok().map(float),
        _ => value
            .trim_start_matches('-')
            .chars()
            .all(text::is_word)
            .then(|| value.to_owned()),
    };
    literal.unwrap_or_else(|| quote(value.as_bytes()))
}

/// Returns the shortest literal of an `f32` or `f64`.
pub(super) fn float(number: impl fmt::Debug) -> String {
    let literal = format!("{number:?}").to_ascii_lowercase();
    match literal.strip_suffix(".0") {
        Some("-0") | None => literal,
        Some(integer) => integer.to_owned(),
    }
}

/// Returns a string literal, in which valid UTF-8 stays readable.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut literal = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_ascii() {
                push_escaped(letter as u8, &mut literal);
            } else {
                literal.push(letter);
            }
        }
        literal.push_str(&escape(chunk.invalid()));
    }
    literal + "\""
}

/// Escapes bytes as in C. It avoids hexadecimal escapes, whose length differs between parsers.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut escaped = String::new();
    for &byte in bytes {
        push_escaped(byte, &mut escaped);
    }
    escaped
}

fn push_escaped(byte: u8, out: &mut String) {
    match byte {
        b' '..=b'~' | b'\n' | b'\r' | b'\t' => out.extend(byte.escape_ascii().map(char::from)),
        _ => out.push_str(&format!("\\{byte:03o}")),
    }
}

pub(super) fn unescape(escaped: &str) -> Vec<u8> {
    let mut input = escaped.bytes().peekable();
    let mut bytes = Vec::new();
    while let Some(byte) = input.next() {
        let Some(code) = input.next_if(|_| byte == b'\\') else {
            bytes.push(byte);
            continue;
        };
        let (radix, mut number) = match code {
            b'x' | b'X' => (16, 0),
            b'0'..=b'7' => (8, u32::from(code - b'0')),
            _ => {
                // These letters stand for the consecutive control characters 7 to 13.
                let control = b"abtnvfr".iter().position(|&letter| letter == code);
                bytes.push(control.map_or(code, |index| 7 + index as u8));
                continue;
            }
        };
        for _ in 0..2 {
            if let Some(digit) = input
                .peek()
                .and_then(|&next| char::from(next).to_digit(radix))
            {
                number = number * radix + digit;
                input.next();
            }
        }
        bytes.push(number as u8);
    }
    bytes
}
