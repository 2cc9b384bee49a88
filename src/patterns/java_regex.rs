//! Translates a Java regular expression into the syntax of the `regex` crate.
//!
//! The two dialects look alike but differ: in Java `\w`, `\s`, `\d`, `\b` and `(?i)` cover ASCII only, and `\<` is a
//! literal. The output spells out every class and literal, so it needs no Unicode tables. Invariant: a construct
//! without an equivalent is an error and is never given another meaning.

use std::fmt::Write as _;
use std::iter::Peekable;
use std::str::Chars;

/// A pattern that cannot be translated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// Valid in Java, but without an equivalent in a linear-time engine or without Unicode tables.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// Not valid in Java either.
    #[error("{0}")]
    Syntax(&'static str),
}

const TRUNCATED: PatternError = PatternError::Syntax("a group, class or escape is not closed");

#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    dot_all: bool,
    multiline: bool,
    comments: bool,
}

/// The meaning of an escape sequence.
enum Escape {
    Literal(char),
    /// A bracketed class, valid inside and outside another class.
    Class(String),
    Assertion(&'static str),
    /// The text between `\Q` and `\E`.
    Quoted(String),
}

struct Translator<'a> {
    input: Peekable<Chars<'a>>,
    output: String,
    flags: Flags,
    /// The flags to restore at the end of each open group.
    groups: Vec<Flags>,
}

/// Translates `pattern`. The result has the same groups, with the same numbers and names.
pub fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut translator = Translator {
        input: pattern.chars().peekable(),
        output: String::new(),
        flags: Flags::default(),
        groups: Vec::new(),
    };
    while let Some(next) = translator.next_significant() {
        translator.item(next)?;
    }
    if !translator.groups.is_empty() {
        return Err(TRUNCATED);
    }
    Ok(translator.output)
}

fn unsupported<T>(construct: impl Into<String>) -> Result<T, PatternError> {
    Err(PatternError::Unsupported(construct.into()))
}

impl Translator<'_> {
    /// Returns the next character, skipping whitespace and comments under `(?x)`.
    fn next_significant(&mut self) -> Option<char> {
        loop {
            match self.input.next()? {
                '#' if self.flags.comments => while self.input.next()? != '\n' {},
                blank if self.flags.comments && blank.is_ascii_whitespace() => {}
                next => return Some(next),
            }
        }
    }

    fn eat(&mut self, expected: char) -> bool {
        self.input.next_if_eq(&expected).is_some()
    }

    fn read_until(&mut self, end: char) -> Result<String, PatternError> {
        let mut text = String::new();
        while !self.eat(end) {
            text.push(self.input.next().ok_or(TRUNCATED)?);
        }
        Ok(text)
    }

    fn item(&mut self, first: char) -> Result<(), PatternError> {
        match first {
            '\\' => match self.escape()? {
                Escape::Literal(literal) => self.literal(literal),
                Escape::Class(class) => self.output.push_str(&class),
                Escape::Assertion(assertion) => self.output.push_str(assertion),
                Escape::Quoted(text) => text.chars().for_each(|literal| self.literal(literal)),
            },
            '[' => self.class()?,
            '(' => self.open_group()?,
            ')' => {
                let outer = self.groups.pop();
                self.flags = outer.ok_or(PatternError::Syntax("`)` closes no group"))?;
                self.output.push(')');
            }
            '*' | '+' | '?' | '{' => self.quantifier(first)?,
            '.' if self.flags.dot_all => self.output.push_str("(?s:.)"),
            '.' => self.output.push_str(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
            '^' | '$' if self.flags.multiline => {
                let _ = write!(self.output, "(?m:{first})");
            }
            '^' | '$' | '|' => self.output.push(first),
            literal => self.literal(literal),
        }
        Ok(())
    }

    fn quantifier(&mut self, first: char) -> Result<(), PatternError> {
        self.output.push(first);
        if first == '{' {
            let bounds = self.read_until('}')?;
            if !bounds.chars().all(|c| c.is_ascii_digit() || c == ',') {
                return Err(PatternError::Syntax("`{` starts no repetition count"));
            }
            let _ = write!(self.output, "{bounds}}}");
        }
        if self.eat('+') {
            return unsupported("a possessive quantifier such as `*+`");
        }
        if self.eat('?') {
            self.output.push('?');
        }
        Ok(())
    }

    fn open_group(&mut self) -> Result<(), PatternError> {
        let outer = self.flags;
        if !self.eat('?') {
            self.output.push('(');
        } else if self.eat('<') || (self.eat('P') && self.eat('<')) {
            if self.eat('=') || self.eat('!') {
                return unsupported("lookbehind");
            }
            let name = self.read_until('>')?;
            let _ = write!(self.output, "(?<{name}>");
        } else if self.read_flags()? == ':' {
            self.output.push_str("(?:");
        } else {
            // `(?i)` opens no group; its flags last until the enclosing group ends.
            return Ok(());
        }
        self.groups.push(outer);
        Ok(())
    }

    /// Applies inline flags and returns the `:` or `)` that ends them.
    fn read_flags(&mut self) -> Result<char, PatternError> {
        let mut enable = true;
        loop {
            match self.input.next().ok_or(TRUNCATED)? {
                end @ (':' | ')') => return Ok(end),
                '-' => enable = false,
                'i' => self.flags.ignore_case = enable,
                's' => self.flags.dot_all = enable,
                'm' => self.flags.multiline = enable,
                'x' => self.flags.comments = enable,
                'u' | 'U' if !enable => {}
                '=' | '!' => return unsupported("lookahead"),
                '>' => return unsupported("an atomic group"),
                flag => return unsupported(format!("the flag `(?{flag})`")),
            }
        }
    }

    /// Translates a class, including nested ones, after its `[`.
    fn class(&mut self) -> Result<(), PatternError> {
        self.open_class();
        let mut depth = 1_usize;
        while depth > 0 {
            match self.next_significant().ok_or(TRUNCATED)? {
                '[' if self.input.peek() == Some(&':') => self.posix_class()?,
                '[' => {
                    self.open_class();
                    depth += 1;
                }
                ']' => {
                    self.output.push(']');
                    depth -= 1;
                }
                '&' if self.eat('&') => self.output.push_str("&&"),
                '\\' => match self.escape()? {
                    Escape::Literal(start) => self.class_member(start)?,
                    Escape::Class(class) => self.output.push_str(&class),
                    Escape::Quoted(text) => text.chars().for_each(|c| self.range(c, c)),
                    Escape::Assertion(_) => {
                        return Err(PatternError::Syntax("a class contains a boundary"));
                    }
                },
                start => self.class_member(start)?,
            }
        }
        Ok(())
    }

    fn open_class(&mut self) {
        self.output.push('[');
        if self.eat('^') {
            self.output.push('^');
        }
        if self.eat(']') {
            self.range(']', ']');
        }
    }

    /// `[:alpha:]` has its POSIX meaning. Java reads it as the characters `:alph`, which no author intends.
    fn posix_class(&mut self) -> Result<(), PatternError> {
        let name = self.read_until(']')?;
        let class = self.named_class(name.trim_matches(':'), false)?;
        self.output.push_str(&class);
        Ok(())
    }

    /// Translates a single character of a class, or the range that it starts.
    fn class_member(&mut self, start: char) -> Result<(), PatternError> {
        let mut ahead = self.input.clone();
        let is_range = ahead.next() == Some('-') && !matches!(ahead.next(), Some(']' | '['));
        let mut end = start;
        if is_range {
            self.input.next();
            end = self.input.next().ok_or(TRUNCATED)?;
            if end == '\\' {
                let Escape::Literal(literal) = self.escape()? else {
                    return Err(PatternError::Syntax("a range ends with a class"));
                };
                end = literal;
            }
        }
        if start > end {
            return Err(PatternError::Syntax("a range ends before it starts"));
        }
        self.range(start, end);
        Ok(())
    }

    fn literal(&mut self, literal: char) {
        self.output.push('[');
        self.range(literal, literal);
        self.output.push(']');
    }

    /// Writes a range into an open class. Under `(?i)` it adds the other case of the ASCII letters in it.
    fn range(&mut self, start: char, end: char) {
        let mut write = |start: char, end: char| {
            let _ = write!(
                self.output,
                r"\x{{{:x}}}-\x{{{:x}}}",
                start as u32, end as u32
            );
        };
        write(start, end);
        if !self.flags.ignore_case {
            return;
        }
        let other_case = |letter: char| char::from(letter as u8 ^ 0x20);
        for (first, last) in [('a', 'z'), ('A', 'Z')] {
            if start <= last && end >= first {
                write(other_case(start.max(first)), other_case(end.min(last)));
            }
        }
    }

    /// Reads an escape sequence after its backslash.
    fn escape(&mut self) -> Result<Escape, PatternError> {
        let letter = self.input.next().ok_or(TRUNCATED)?;
        let negated = letter.is_ascii_uppercase();
        Ok(match letter {
            'w' | 'W' => Escape::Class(self.named_class("word", negated)?),
            'd' | 'D' => Escape::Class(self.named_class("digit", negated)?),
            's' | 'S' => Escape::Class(self.named_class("space", negated)?),
            'p' | 'P' if self.eat('{') => {
                let name = self.read_until('}')?;
                Escape::Class(self.named_class(&name.to_ascii_lowercase(), negated)?)
            }
            'b' => Escape::Assertion(r"(?-u:\b)"),
            'B' => Escape::Assertion(r"(?-u:\B)"),
            'A' => Escape::Assertion(r"\A"),
            'z' | 'Z' => Escape::Assertion(r"\z"),
            'Q' => Escape::Quoted(self.quoted()),
            't' => Escape::Literal('\t'),
            'n' => Escape::Literal('\n'),
            'r' => Escape::Literal('\r'),
            'f' => Escape::Literal('\x0c'),
            'a' => Escape::Literal('\x07'),
            'e' => Escape::Literal('\x1b'),
            'x' if self.eat('{') => code_point(&self.read_until('}')?)?,
            'x' => code_point(&self.input.by_ref().take(2).collect::<String>())?,
            'u' => code_point(&self.input.by_ref().take(4).collect::<String>())?,
            '1'..='9' | 'k' => return unsupported("a backreference"),
            other if other.is_ascii_alphanumeric() => return unsupported(format!(r"`\{other}`")),
            literal => Escape::Literal(literal),
        })
    }

    fn quoted(&mut self) -> String {
        let mut text = String::new();
        while let Some(next) = self.input.next() {
            if next == '\\' && self.eat('E') {
                break;
            }
            text.push(next);
        }
        text
    }

    /// Returns one of the ASCII classes that both dialects define in the same way.
    fn named_class(&self, name: &str, negated: bool) -> Result<String, PatternError> {
        let name = match name {
            "lower" | "upper" if self.flags.ignore_case => "alpha",
            "alnum" | "alpha" | "ascii" | "blank" | "cntrl" | "digit" | "graph" | "lower"
            | "print" | "punct" | "space" | "upper" | "word" | "xdigit" => name,
            _ => return unsupported(format!("the character class `{name}`")),
        };
        let negation = if negated { "^" } else { "" };
        Ok(format!("[{negation}[:{name}:]]"))
    }
}

fn code_point(digits: &str) -> Result<Escape, PatternError> {
    u32::from_str_radix(digits, 16)
        .ok()
        .and_then(char::from_u32)
        .map(Escape::Literal)
        .ok_or(PatternError::Syntax("a hexadecimal escape is invalid"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    /// Each result is that of `Pattern.matches` in Java 17.
    #[test]
    fn translated_patterns_match_what_java_matches() {
        for (pattern, text, expected) in [
            (r"\w+\s\d", "a_1 2", true),
            (r"\w+", "Zoë", false),
            (r"\W", "ë", true),
            (r"\d", "٣", false),
            (r"\s", "\u{a0}", false),
            (r"[\w-.]+", "a-b.c", true),
            (r"[^\d\s]+", "Zoë", true),
            (r"(?i)cn=[a-c]+", "CN=aBc", true),
            (r"(?i)[^a]", "A", false),
            (r"(?i)ë", "Ë", false),
            (r"(?i)k", "\u{212a}", false),
            (r"(?i:a)b", "AB", false),
            (r"((?i)a)b", "Ab", true),
            (r"((?i)a)b", "AB", false),
            (r"\<a\>", "<a>", true),
            (r"\Qa.b\E", "a.b", true),
            (r"\Qa.b\E", "axb", false),
            (r"[a-z&&[^b]]+", "abc", false),
            (r"[+--~~]+", ",~", true),
            (r"[]a]+", "]a", true),
            (r"\p{Alpha}{2,3}?\b.", "ab-", true),
            (r".", "\r", false),
            (r"(?s).", "\r", true),
            (r"(?x) a b # comment", "ab", true),
            (r"\x41\u00eb\x{42}", "AëB", true),
        ] {
            let translated = translate(pattern).unwrap();
            let regex = Regex::new(&format!("^(?:{translated})$")).unwrap();
            assert_eq!(regex.is_match(text), expected, "{pattern} on {text}");
        }
    }

    #[test]
    fn constructs_without_an_equivalent_are_named() {
        for (pattern, expected) in [
            ("(?=a)", "lookahead"),
            ("(?<!a)", "lookbehind"),
            (r"(a)\1", "backreference"),
            ("a*+", "possessive"),
            ("(?iu)a", "(?u)"),
            (r"\p{IsLatin}", "character class"),
            ("a)(b", "closes no group"),
            ("[a", "not closed"),
        ] {
            let error = translate(pattern).unwrap_err().to_string();
            assert!(error.contains(expected), "{pattern}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_pattern_panics(pattern in r"[\\\[\](){}?*+^$&:<>#iQExpwaZë1-]{0,16}") {
            let _ = translate(&pattern);
        }
    }
}
