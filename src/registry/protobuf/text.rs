//! Parses `.proto` text with `protox-parse`, after a scan that enforces the limits.
//!
//! The scan also adapts text that Confluent accepts and the library does not. It removes comments,
//! which may contain `/*`, and wraps the option values `[…]` and `-inf` as `{_: value}`. `editions`
//! rewrites the tokens of an edition.

use prost_reflect::prost_types::FileDescriptorProto;

use super::editions::Rewriter;
use super::limits::{self, Memory};
use crate::format::{Budget, SchemaError};

/// The key under which an option's value is wrapped.
pub(super) const WRAPPER_KEY: &str = "_";
const TOKEN_BYTES: usize = 250;
const TOKEN_STEPS: usize = 10;
const LITERAL_NON_ASCII_MAX: usize = 32;

pub(super) fn parse(text: &str, budget: &Budget) -> Result<FileDescriptorProto, SchemaError> {
    let (prepared, edition) = prepare(text, budget)?;
    let mut file = protox_parse::parse("", &prepared).map_err(|error| {
        let position = error.span().map_or(prepared.len(), |span| span.start);
        syntax_error(
            prepared.get(..position).unwrap_or(&prepared),
            &error.to_string(),
        )
    })?;
    file.source_code_info = None;
    file.syntax = edition.map(str::to_owned).or(file.syntax);
    Ok(file)
}

fn syntax_error(before: &str, cause: &str) -> SchemaError {
    let line = before.split('\n').count();
    let column = before
        .chars()
        .rev()
        .take_while(|&letter| letter != '\n')
        .count()
        + 1;
    SchemaError::Invalid(format!("line {line}, column {column}: {cause:.300}"))
}

/// Checks the limits, and returns the text for the library with the same line numbers, and its
/// edition.
pub(super) fn prepare(
    text: &str,
    budget: &Budget,
) -> Result<(String, Option<&'static str>), SchemaError> {
    limits::check_size(text)?;
    budget.spend(text.len() / 8)?;
    // Beside line feeds, a carriage return is only white space, as for protoc.
    let has_line_feeds = text.trim_end().contains('\n');
    let text = text.replace('\r', if has_line_feeds { "\r" } else { "\n" });
    let mut scan = Scan::default();
    for token in tokens(text.trim_start_matches('\u{feff}')) {
        if token.starts_with("/*") && !token[2..].ends_with("*/") {
            return Err(syntax_error(&scan.output, "the comment is not closed"));
        }
        if is_blank(token) {
            scan.output.extend(
                token
                    .chars()
                    .map(|letter| if letter == '\n' { '\n' } else { ' ' }),
            );
        } else {
            budget.spend(TOKEN_STEPS)?;
            scan.measure(token)?;
            scan.append(token)?;
        }
    }
    if scan.previous[0].is_empty() {
        return Err(SchemaError::Invalid("the schema is empty".into()));
    }
    Ok((scan.output, scan.editions.edition))
}

#[derive(Default)]
struct Scan<'a> {
    output: String,
    memory: Memory,
    editions: Rewriter<'a>,
    /// The latest tokens, newest first.
    previous: [&'a str; 3],
    /// The expected closing brackets, and whether each also closes a wrapper.
    brackets: Vec<(&'static str, bool)>,
    /// The current dotted name.
    name: String,
    /// The depth of the current `extensions` statement, and its ranges so far. The library copies
    /// the statement's options to each range.
    ranges: Option<(usize, usize)>,
}

impl<'a> Scan<'a> {
    fn measure(&mut self, token: &str) -> Result<(), SchemaError> {
        let depth = self.brackets.len();
        if token != "." && (self.previous[0] != "." || !token.starts_with(is_word)) {
            self.name.clear();
        }
        if token == "." || token.starts_with(is_word) {
            self.name.push_str(token);
            limits::check_name(&self.name)?;
        }
        let is_number = token.starts_with(|first: char| first.is_ascii_digit());
        let mut copies = 1;
        match &mut self.ranges {
            None if is_number && self.previous[0] == "extensions" => self.ranges = Some((depth, 1)),
            Some((start, count)) if depth > *start => copies = *count,
            Some((_, count)) if token == "," => *count += 1,
            Some(_) if token == ";" => self.ranges = None,
            _ => {}
        }
        let bytes = match token {
            "." => 0,
            "map" | "group" => 5 * TOKEN_BYTES,
            // The parser records up to three locations for each element of a list.
            "{" | "," => 3 * TOKEN_BYTES,
            // A letter can cause an error, or be an exponent that is expanded to 308 digits.
            _ if is_number => TOKEN_BYTES * (1 + 3 * token.matches(char::is_alphabetic).count()),
            _ if self.previous[0] == "." && token.starts_with(is_word) => TOKEN_BYTES / 3,
            // Each escape can cause an error, and the library collects them all.
            _ => TOKEN_BYTES * (1 + token.matches(['\\', '\0']).count()),
        };
        self.memory
            .reserve((bytes + 10 * depth + 6 * token.len()).saturating_mul(copies))
    }

    fn append(&mut self, token: &'a str) -> Result<(), SchemaError> {
        let [last, second, third] = self.previous;
        self.previous = [token, last, second];
        let mut closes_wrapper = false;
        match token {
            "{" => self.brackets.push(("}", false)),
            "<" => self.brackets.push((">", false)),
            "[" => {
                self.brackets.push(("]", last == "="));
                if last == "=" {
                    self.output.extend(["{", WRAPPER_KEY, ":"]);
                } else if second != "to"
                    && self
                        .ranges
                        .is_some_and(|(depth, _)| depth + 1 == self.brackets.len())
                {
                    // The library accepts options only after a range that has an end.
                    self.output.extend([" to ", last]);
                }
            }
            "}" | ">" | "]" => match self.brackets.pop() {
                Some((expected, is_wrapped)) if expected == token => closes_wrapper = is_wrapped,
                _ => return Err(syntax_error(&self.output, &format!("unexpected '{token}'"))),
            },
            "inf" if second == "=" && third != "default" && self.output.ends_with('-') => {
                self.output.pop();
                self.output.extend(["{", WRAPPER_KEY, ":-"]);
                closes_wrapper = true;
            }
            "\"" | "'" => return Err(syntax_error(&self.output, "the string is not closed")),
            _ => {}
        }
        match self.editions.rewrite(token, last.is_empty()) {
            Ok(None) => push_token(token, &mut self.output),
            Ok(Some(replacement)) => self.output += &replacement,
            Err(cause) => return Err(syntax_error(&self.output, cause)),
        }
        self.output.extend(closes_wrapper.then_some('}'));
        limits::check_depth(self.brackets.len())
    }
}

/// Appends a token, and splits a long string into adjacent literals. In debug builds, the library's
/// lexer recurses for each non-ASCII character of a literal.
fn push_token(token: &str, output: &mut String) {
    for (index, part) in token
        .split_inclusive(|letter: char| !letter.is_ascii())
        .enumerate()
    {
        if index > 0 && index % LITERAL_NON_ASCII_MAX == 0 {
            let quote = &token[..1];
            output.extend([quote, quote]);
        }
        output.push_str(part);
    }
}

/// Returns whether a token is white space or a comment.
pub(super) fn is_blank(token: &str) -> bool {
    token.starts_with(char::is_whitespace)
        || matches!(token.as_bytes(), [b'#', ..] | [b'/', b'/' | b'*', ..])
}

pub(super) fn is_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Splits text into words, numbers, strings, comments, white space and single characters.
pub(super) fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let length = match text.chars().next()? {
            '"' | '\'' => string_length(text.as_bytes()).or(Some(1)),
            '#' => text.find('\n'),
            '/' if text.starts_with("//") => text.find('\n'),
            '/' if text.starts_with("/*") => text[2..].find("*/").map(|end| end + 4),
            '0'..='9' => number_length(text.as_bytes()),
            first if is_word(first) => text.find(|letter| !is_word(letter)),
            first if first.is_whitespace() => text.find(|letter: char| !letter.is_whitespace()),
            first => Some(first.len_utf8()),
        };
        let (token, rest) = text.split_at(length.unwrap_or(text.len()));
        text = rest;
        Some(token)
    })
}

fn number_length(text: &[u8]) -> Option<usize> {
    text.windows(2)
        .position(|pair| !is_word(pair[1].into()) && !matches!(pair, [_, b'.'] | b"e-"))
        .map(|last| last + 1)
}

fn string_length(text: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    for (position, &byte) in text.iter().enumerate().skip(1) {
        if byte == b'\n' {
            break;
        }
        if byte == text[0] && !is_escaped {
            return Some(position + 1);
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
}
