//! Converts the bytes of a record to text: previews, indented JSON and hex dumps.

use std::fmt::Write as _;

use milena_wire::model::{is_hidden, truncate_utf8};

const INDENT_DEPTH_MAX: usize = 16;

/// Returns the bytes as text, unless they are invalid UTF-8 or contain a zero byte.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}

/// Escapes invisible characters other than line feeds and tabs.
pub(crate) fn visible(text: &str) -> String {
    let mut visible = String::with_capacity(text.len());
    for character in text.chars() {
        if is_hidden(character) && !matches!(character, '\n' | '\t') {
            visible.extend(character.escape_default());
        } else {
            visible.push(character);
        }
    }
    visible
}

/// Returns the beginning of a text as a single line.
pub(crate) fn preview(text: &str, bytes_max: usize) -> String {
    let start = truncate_utf8(text, bytes_max);
    let ellipsis = if start.len() < text.len() { "…" } else { "" };
    visible(start).replace('\n', "\\n") + ellipsis
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 3);
    for byte in bytes {
        let _ = write!(text, "{byte:02x} ");
    }
    text.pop();
    text
}

pub(crate) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(16).enumerate() {
        let printable = |byte: &u8| {
            if (b' '..=b'~').contains(byte) {
                char::from(*byte)
            } else {
                '.'
            }
        };
        let text: String = line.iter().map(printable).collect();
        let _ = writeln!(dump, "{:08x}  {:47}  {text}", index * 16, hex(line));
    }
    dump
}

/// The syntactic role of a piece of JSON, for highlighting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token {
    Key,
    String,
    Literal,
    Punctuation,
}

/// Indents JSON without interpreting it, so that numbers, the order of keys and duplicate keys are
/// preserved. Returns `None` if `text` is not JSON.
pub(crate) fn indent_json(text: &str) -> Option<Vec<(Token, String)>> {
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
    let line_break = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_DEPTH_MAX)));
    let mut tokens = Vec::new();
    let mut depth = 0;
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        rest = after.trim_start();
        let punctuation = |text| (Token::Punctuation, text);
        tokens.push(match token {
            "{" | "[" if rest.starts_with(['}', ']']) => {
                let (close, after) = rest.split_at(1);
                rest = after.trim_start();
                punctuation(format!("{token}{close}"))
            }
            "{" | "[" => {
                depth += 1;
                punctuation(format!("{token}{}", line_break(depth)))
            }
            "}" | "]" => {
                depth -= 1;
                punctuation(line_break(depth) + token)
            }
            "," => punctuation(format!(",{}", line_break(depth))),
            ":" => punctuation(": ".to_owned()),
            _ if rest.starts_with(':') => (Token::Key, visible(token)),
            _ if token.starts_with('"') => {
                (Token::String, break_lines(token, &line_break(depth + 1)))
            }
            _ => (Token::Literal, token.to_owned()),
        });
    }
    Some(tokens)
}

/// Breaks a JSON string after each `\n` if it has several, as a stack trace does. The escapes stay.
fn break_lines(string: &str, line_break: &str) -> String {
    let string = visible(string);
    // An escaped backslash cannot start an escape.
    let pieces = || string.split(r"\\");
    if pieces().flat_map(|piece| piece.matches(r"\n")).count() < 2 {
        return string;
    }
    let broken = pieces().map(|piece| piece.replace(r"\n", &format!(r"\n{line_break}")));
    Vec::from_iter(broken).join(r"\\")
}

/// Returns the length of the first token of valid JSON.
fn token_len(json: &str) -> usize {
    if !json.starts_with('"') {
        let end = json.find(|character: char| "{}[],: \t\r\n".contains(character));
        return end.unwrap_or(json.len()).max(1);
    }
    let mut is_escaped = false;
    for (index, byte) in json.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return index + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indented(json: &str) -> Option<String> {
        Some(
            indent_json(json)?
                .into_iter()
                .map(|(_, text)| text)
                .collect(),
        )
    }

    #[test]
    fn indenting_preserves_numbers_order_and_duplicates() {
        let json = r#" {"z":12345678901234567890123,"a":[1.10,{ }],"z":"\\\",ý\\"} "#;
        let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [\n    1.10,\n    {}\n  ],\n  \"z\": \"\\\\\\\",ý\\\\\"\n}";
        assert_eq!(indented(json).as_deref(), Some(expected));
        for invalid in ["", "}", "{\"a\":", "plain", "[1] 2"] {
            assert_eq!(indented(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_string_with_several_lines_is_shown_as_lines() {
        let json = r#"["Error\n\tat a\n\tat C:\\new"]"#;
        let expected = "[\n  \"Error\\n\n    \\tat a\\n\n    \\tat C:\\\\new\"\n]";
        assert_eq!(indented(json).as_deref(), Some(expected));
    }

    #[test]
    fn a_preview_is_one_line_without_invisible_characters() {
        assert_eq!(preview("a\r\n\u{202e}býz", 8), "a\\r\\n\\u{202e}b…");
    }
}
