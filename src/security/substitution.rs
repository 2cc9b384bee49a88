//! Patterns and replacements in Java's syntax, for the rules that map names to principals.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Captures, Regex};

use crate::principal_mapping::InvalidRule;
use milena_patterns::java_regex;

/// Replaces the matches of a pattern.
#[derive(Debug, Clone)]
pub(crate) struct Substitution {
    pattern: Regex,
    replacement: Vec<Piece>,
    count: usize,
}

/// A part of a replacement.
#[derive(Debug, Clone, Copy)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl Substitution {
    /// Creates a substitution of the first `count` matches, or with 0 of all.
    pub(crate) fn new(
        pattern: &str,
        replacement: &str,
        count: usize,
    ) -> Result<Substitution, InvalidRule> {
        let pattern = compile(pattern, |translated| translated)?;
        let replacement = parse_replacement(replacement, &pattern).map_err(|why| {
            InvalidRule(format!(
                "`{replacement}` is not a usable replacement: {why}"
            ))
        })?;
        Ok(Substitution {
            pattern,
            replacement,
            count,
        })
    }

    pub(crate) fn apply(&self, name: &str) -> String {
        let replace = |found: &Captures<'_>| fill(&self.replacement, found);
        self.pattern
            .replacen(name, self.count, replace)
            .into_owned()
    }
}

/// The suffix `L` or `U` of a rule.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl Case {
    /// Reads the suffix at the start of `text`, and returns the remaining text.
    pub(crate) fn split_off(text: &str) -> (Case, &str) {
        match text.as_bytes().first() {
            Some(b'L') => (Case::Lower, &text[1..]),
            Some(b'U') => (Case::Upper, &text[1..]),
            _ => (Case::Unchanged, text),
        }
    }

    pub(crate) fn apply(self, name: String) -> String {
        match self {
            Case::Unchanged => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        }
    }
}

/// Compiles a pattern that must match the whole text.
pub(crate) fn whole_pattern(pattern: &str) -> Result<Regex, InvalidRule> {
    compile(pattern, |translated| format!("^(?:{translated})$"))
}

fn compile(pattern: &str, surround: impl Fn(String) -> String) -> Result<Regex, InvalidRule> {
    let invalid = |why: &str| InvalidRule(format!("`{pattern}` is not a usable pattern: {why}"));
    let translated = java_regex::translate(pattern).map_err(|error| invalid(&error.to_string()))?;
    Regex::new(&surround(translated)).map_err(|error| {
        // The other lines quote the translated pattern, which the user did not write.
        let message = error.to_string();
        let summary = message.lines().last().unwrap_or_default();
        invalid(summary.trim_start_matches("error: "))
    })
}

/// Parses a replacement as Java's `Matcher` does. As in Kafka, `$2` is literal text if there is no such group.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Piece>, &'static str> {
    let mut pieces = Vec::new();
    let mut has_reference = false;
    let mut input = text.chars().peekable();
    while let Some(next) = input.next() {
        match next {
            '\\' => pieces.extend(input.next().map(Piece::Literal)),
            '$' => {
                has_reference = true;
                let group = read_group(&mut input, pattern)?;
                pieces.push(group.map_or(Piece::Literal('$'), Piece::Group));
            }
            literal => pieces.push(Piece::Literal(literal)),
        }
    }
    if has_reference && !pieces.iter().any(|piece| matches!(piece, Piece::Group(_))) {
        return Err("the pattern has no group with that number");
    }
    Ok(pieces)
}

/// Reads the group reference after a `$`. A number extends as far as the pattern has such a group.
fn read_group(
    input: &mut Peekable<Chars<'_>>,
    pattern: &Regex,
) -> Result<Option<usize>, &'static str> {
    if input.next_if_eq(&'{').is_some() {
        let name: String = std::iter::from_fn(|| input.next_if(|next| *next != '}')).collect();
        input.next().ok_or("`${` is not closed")?;
        return pattern
            .capture_names()
            .position(|group| group == Some(name.as_str()))
            .map(Some)
            .ok_or("the pattern has no group with that name; define it as (?<name>...)");
    }
    if !input.peek().is_some_and(char::is_ascii_digit) {
        return Err("write a group as $1 or ${name}, and a dollar sign as \\$");
    }
    let mut group = None;
    while let Some(digit) = input.peek().and_then(|next| next.to_digit(10)) {
        let longer = group.unwrap_or(0_usize) * 10 + digit as usize;
        if longer >= pattern.captures_len() {
            break;
        }
        group = Some(longer);
        input.next();
    }
    Ok(group)
}

fn fill(replacement: &[Piece], found: &Captures<'_>) -> String {
    let mut filled = String::new();
    for piece in replacement {
        match *piece {
            Piece::Literal(literal) => filled.push(literal),
            Piece::Group(group) => {
                filled.push_str(found.get(group).map_or("", |text| text.as_str()))
            }
        }
    }
    filled
}
