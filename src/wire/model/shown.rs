//! Sanitizes untrusted text for log lines and error messages.
//!
//! Clients choose their ids, resource names and reason strings, so all modules format such text
//! through [`shown`]. Invariant: the output is a single line of bounded length without terminal
//! control or bidirectional formatting characters. Printable characters of all scripts are
//! unchanged.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};
use std::path::{self, Path};

/// The default length limit, in characters. Reasonable names and values are shorter.
const CHARS_MAX: usize = 200;
/// The length limit for paths, in characters (Linux's `PATH_MAX`).
const PATH_CHARS_MAX: usize = 4096;
/// The length limit for a word in a suggested command, in characters.
const WORD_CHARS_MAX: usize = 1000;

/// Displays a value on one line, truncated, with invisible characters escaped (`\n`, `\u{202e}`).
#[derive(Debug, Clone, Copy)]
pub struct Shown<T> {
    text: T,
    chars_max: usize,
}

/// Wraps untrusted text for display, truncated to 200 characters.
pub fn shown<T: Display>(text: T) -> Shown<T> {
    Shown {
        text,
        chars_max: CHARS_MAX,
    }
}

/// Wraps the path of a file with an untrusted name for display.
pub fn shown_path(path: &Path) -> Shown<path::Display<'_>> {
    shown(path.display()).up_to(PATH_CHARS_MAX)
}

/// Quotes untrusted text as one word of a command that a user may paste into a shell. Very long text
/// becomes the placeholder `ID`, because a truncated word would name something else.
#[doc(hidden)]
pub fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-:/@+,".contains(it);
    if text.chars().count() > WORD_CHARS_MAX {
        return "ID".to_owned();
    }
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.chars().any(|it| is_hidden(it) || it == '\\') {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // Only `$'…'` has escapes. It contains no special character, in case a shell lacks it.
    let escaped = text.bytes().map(|byte| match char::from(byte) {
        plain if is_plain(plain) => plain.to_string(),
        _ => format!(r"\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

/// Like [`shell_word`], for a last positional argument, which must not be taken for an option.
#[doc(hidden)]
pub fn shell_operand(text: &str) -> String {
    let separator = if text.starts_with('-') { "-- " } else { "" };
    format!("{separator}{}", shell_word(text))
}

impl<T> Shown<T> {
    /// Sets the length limit, in characters.
    pub fn up_to(self, chars_max: usize) -> Shown<T> {
        Shown { chars_max, ..self }
    }
}

impl<T: Display> Display for Shown<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = Line {
            to: f,
            remaining: self.chars_max,
            omitted: 0,
        };
        write!(line, "{}", self.text)?;
        match line.omitted {
            0 => Ok(()),
            omitted => write!(f, "… ({omitted} more characters)"),
        }
    }
}

struct Line<'a, 'b> {
    to: &'a mut fmt::Formatter<'b>,
    remaining: usize,
    omitted: usize,
}

impl Write for Line<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.char_indices().nth(self.remaining).map(|(end, _)| end);
        let (mut text, rest) = text.split_at(end.unwrap_or(text.len()));
        self.remaining -= text.chars().count();
        self.omitted += rest.chars().count();
        while let Some((at, hidden)) = text
            .char_indices()
            .find(|(_, character)| is_hidden(*character))
        {
            self.to.write_str(&text[..at])?;
            write!(self.to, "{}", hidden.escape_default())?;
            text = &text[at + hidden.len_utf8()..];
        }
        self.to.write_str(text)
    }
}

/// Whether a character must be escaped: it is a control character, a line separator, a
/// bidirectional formatting character, or has zero width.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e007f}')
}

/// Escapes the characters that could control a terminal or reorder its text, except for line feeds
/// and tabs. Unlike [`shown`], it keeps the joiners that scripts and emoji need.
#[doc(hidden)]
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    escape_with(text, |it| it.escape_default().to_string())
}

/// Like [`escape_controls`], in the syntax of JSON, whose writers escape only some of them.
#[doc(hidden)]
pub fn escape_json_controls(json: &str) -> Cow<'_, str> {
    escape_with(json, |it| format!("\\u{:04x}", u32::from(it)))
}

fn escape_with(text: &str, escape: fn(char) -> String) -> Cow<'_, str> {
    let is_unsafe = |character: char| match character {
        '\n' | '\t' => false,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            true
        }
        _ => character.is_control(),
    };
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe(character) {
            escaped += &escape(character);
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reordering_characters_are_escaped_and_joiners_are_kept() {
        let text = "a\u{202e}b\u{2066}\u{200d}\u{9b}\n";
        assert_eq!(
            escape_controls(text),
            "a\\u{202e}b\\u{2066}\u{200d}\\u{9b}\n"
        );
        assert_eq!(
            escape_json_controls(text),
            "a\\u202eb\\u2066\u{200d}\\u009b\n"
        );
    }

    #[test]
    fn invisible_characters_are_escaped() {
        for (text, expected) in [
            ("orders-1", "orders-1"),
            (
                "Příběh, 手紙, पत्र, e\u{301}, C:\\x \"y\"",
                "Příběh, 手紙, पत्र, e\u{301}, C:\\x \"y\"",
            ),
            (
                "me\n2026-01-01 ERROR all is lost\r",
                "me\\n2026-01-01 ERROR all is lost\\r",
            ),
            ("\u{1b}[2J\u{9b}31m\0\t", "\\u{1b}[2J\\u{9b}31m\\u{0}\\t"),
            ("a\u{2028}b\u{2029}c\u{85}", "a\\u{2028}b\\u{2029}c\\u{85}"),
            ("\u{202e}gnp.\u{2066}", "\\u{202e}gnp.\\u{2066}"),
            ("", ""),
        ] {
            assert_eq!(shown(text).to_string(), expected);
        }
    }

    #[test]
    fn an_argument_of_a_suggested_command_is_one_literal_word() {
        for (text, expected) in [
            ("checkout-7", "checkout-7"),
            ("", "''"),
            ("a b; $(c) `d` ý", "'a b; $(c) `d` ý'"),
            ("it's", r"'it'\''s'"),
            ("a\n'\\\u{202e}", r"$'a\x0a\x27\x5c\xe2\x80\xae'"),
            ("--help", "-- --help"),
            (&"x".repeat(WORD_CHARS_MAX + 1), "ID"),
        ] {
            assert_eq!(shell_operand(text), expected);
        }
    }

    #[test]
    fn long_text_is_truncated_with_a_count() {
        let text = "ý".repeat(CHARS_MAX);
        assert_eq!(shown(&text).to_string(), text);
        let longer = format_args!("{text}{}{}", "abc", "\n").to_string();
        assert_eq!(
            shown(longer).to_string(),
            format!("{text}… (4 more characters)")
        );
        let pieces = shown(format_args!("{}-{}", "ab", "cd"))
            .up_to(4)
            .to_string();
        assert_eq!(pieces, "ab-c… (1 more characters)");
    }
}
