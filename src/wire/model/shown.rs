//! Text from outside, as people may be shown it: in a line of the log or a message of an answer.
//!
//! Clients choose their ids, the names they ask for and the reasons they give. Every module that
//! writes such text for people writes it through [`shown`]. Invariant: what comes out is one line
//! that has an end, in which nothing moves a cursor or turns text around; letters of all languages
//! stay as they are.

use std::fmt::{self, Display, Write};
use std::path::{self, Path};

/// Letters of one name or value: more than sensible ones have.
const LETTERS_MAX: usize = 200;
/// Letters of a path: more than a system opens.
const PATH_LETTERS_MAX: usize = 4096;

/// Text that is written in one line, what cannot be seen as its escape (`\n`, `\u{202e}`).
#[derive(Debug, Clone, Copy)]
pub struct Shown<T> {
    text: T,
    letters_max: usize,
}

/// Text from outside for a line that people read, 200 letters of it.
pub fn shown<T: Display>(text: T) -> Shown<T> {
    Shown {
        text,
        letters_max: LETTERS_MAX,
    }
}

/// The path of a file that anybody may have put there.
pub fn shown_path(path: &Path) -> Shown<path::Display<'_>> {
    shown(path.display()).up_to(PATH_LETTERS_MAX)
}

impl<T> Shown<T> {
    /// The same with so many letters.
    pub fn up_to(self, letters_max: usize) -> Shown<T> {
        Shown {
            letters_max,
            ..self
        }
    }
}

impl<T: Display> Display for Shown<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = Line {
            to: f,
            room: self.letters_max,
            left_out: 0,
        };
        write!(line, "{}", self.text)?;
        match line.left_out {
            0 => Ok(()),
            left_out => write!(f, "… ({left_out} more letters)"),
        }
    }
}

struct Line<'a, 'b> {
    to: &'a mut fmt::Formatter<'b>,
    room: usize,
    left_out: usize,
}

impl Write for Line<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.char_indices().nth(self.room).map(|(end, _)| end);
        let (mut text, rest) = text.split_at(end.unwrap_or(text.len()));
        self.room -= text.chars().count();
        self.left_out += rest.chars().count();
        while let Some((at, hidden)) = text.char_indices().find(|(_, letter)| is_hidden(*letter)) {
            self.to.write_str(&text[..at])?;
            write!(self.to, "{}", hidden.escape_default())?;
            text = &text[at + hidden.len_utf8()..];
        }
        self.to.write_str(text)
    }
}

/// Whether a letter is no letter: it controls a terminal, ends a line, sets the direction of what
/// follows, or takes no room at all.
pub fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(letter,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_seen_is_escaped_and_letters_stay() {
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
    fn long_text_ends_and_says_so_however_it_is_written() {
        let text = "ý".repeat(LETTERS_MAX);
        assert_eq!(shown(&text).to_string(), text);
        let longer = format_args!("{text}{}{}", "abc", "\n").to_string();
        assert_eq!(
            shown(longer).to_string(),
            format!("{text}… (4 more letters)")
        );
        let pieces = shown(format_args!("{}-{}", "ab", "cd"))
            .up_to(4)
            .to_string();
        assert_eq!(pieces, "ab-c… (1 more letters)");
    }
}
