//! Translates a regular expression of ECMA-262, as browsers read it, by rewriting it in Java's dialect.

use crate::java_regex::{self, PatternError};

/// Translates `pattern` into the syntax of the `regex` crate.
pub fn translate(mut pattern: &str) -> Result<String, PatternError> {
    let mut java = String::new();
    let mut is_in_class = false;
    while let Some(first) = pattern.chars().next() {
        let rest = &pattern[first.len_utf8()..];
        let (replacement, rest) = match (first, is_in_class) {
            ('\\', _) => escape(rest, is_in_class)?,
            ('[', false) if rest.starts_with(']') => (r"[^\s\S]".to_owned(), &rest[1..]),
            ('[', false) if rest.starts_with("^]") => (r"[\s\S]".to_owned(), &rest[2..]),
            ('[', false) | (']', true) => {
                is_in_class = !is_in_class;
                (first.to_string(), rest)
            }
            ('[' | '&', true) => (format!(r"\{first}"), rest),
            // A class cannot end a range, so the hyphen is a member.
            ('-', true) if starts_with_class(rest) => (r"\-".to_owned(), rest),
            ('{', false) if !starts_with_bounds(rest) => (r"\{".to_owned(), rest),
            _ => (first.to_string(), rest),
        };
        java += &replacement;
        pattern = rest;
    }
    java_regex::translate(&java)
}

fn starts_with_class(text: &str) -> bool {
    matches!(text.as_bytes(), [b'\\', letter, ..] if b"dDsSwW".contains(letter))
}

/// Whether the text after a `{` continues a repetition count.
fn starts_with_bounds(text: &str) -> bool {
    text.starts_with(|it: char| it.is_ascii_digit())
        && text
            .trim_start_matches(|it: char| it.is_ascii_digit() || it == ',')
            .starts_with('}')
}

fn hexadecimal(text: &str, digits: usize) -> Option<(u32, &str)> {
    let (number, rest) = text.split_at_checked(digits)?;
    let is_valid = number.bytes().all(|it| it.is_ascii_hexdigit());
    Some((
        u32::from_str_radix(number, 16).ok().filter(|_| is_valid)?,
        rest,
    ))
}

/// Reads the code point after `\u`, which may be a pair of surrogates.
fn code_point(text: &str) -> Option<(u32, &str)> {
    if let Some(inner) = text.strip_prefix('{') {
        let (code, rest) = hexadecimal(inner, inner.find('}')?)?;
        return Some((code, &rest[1..]));
    }
    let (high, rest) = hexadecimal(text, 4)?;
    match rest.strip_prefix(r"\u").and_then(|it| hexadecimal(it, 4)) {
        Some((low @ 0xdc00..0xe000, rest)) if (0xd800..0xdc00).contains(&high) => {
            Some((0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), rest))
        }
        _ => Some((high, rest)),
    }
}

/// Rewrites the escape sequence after a backslash, and returns it with the text that follows.
fn escape(text: &str, is_in_class: bool) -> Result<(String, &str), PatternError> {
    let Some(letter) = text.chars().next() else {
        return Ok((r"\".to_owned(), text));
    };
    let rest = &text[letter.len_utf8()..];
    let (code, rest) = match letter {
        'u' => code_point(rest).unwrap_or(('u'.into(), rest)),
        'x' => hexadecimal(rest, 2).unwrap_or(('x'.into(), rest)),
        'b' if is_in_class => (8, rest),
        'v' => (11, rest),
        '0' => (0, rest),
        // The braces that follow are no repetition count.
        'p' | 'P' => return Err(PatternError::Unsupported("a Unicode property".to_owned())),
        'd'
        | 'D'
        | 's'
        | 'S'
        | 'w'
        | 'W'
        | 'b'
        | 'B'
        | 't'
        | 'n'
        | 'r'
        | 'f'
        | 'c'
        | 'k'
        | '1'..='9' => {
            return Ok((format!(r"\{letter}"), rest));
        }
        other => (other.into(), rest),
    };
    if (0xd800..0xe000).contains(&code) {
        return Err(PatternError::Unsupported("a single surrogate".to_owned()));
    }
    Ok((format!(r"\x{{{code:x}}}"), rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use regex::Regex;

    use super::*;

    /// Java rejects each of these patterns.
    #[test]
    fn translated_patterns_match_what_javascript_matches() {
        for (pattern, text, expected) in [
            (r"^[^[\]]+$", "a-b", true),
            (r"^[^[\]]+$", "a[b", false),
            (r"^{{\w+}}$", "{{name}}", true),
            (r"^{a{2}$", "{aa", true),
            (r"^[^]$", "\n", true),
            (r"a[]", "a", false),
            (r"^[.-\w]+$", "a-b.c", true),
            (r"^[\b]$", "\u{8}", true),
            (r"^\u{1F600}\ud83d\ude00$", "😀😀", true),
        ] {
            assert!(java_regex::translate(pattern).is_err(), "{pattern}");
            let regex = Regex::new(&translate(pattern).unwrap()).unwrap();
            assert_eq!(regex.is_match(text), expected, "{pattern} on {text}");
        }
        for pattern in ["(a", "[a", "[b-a]", "a\\"] {
            assert!(
                matches!(translate(pattern), Err(PatternError::Syntax(_))),
                "{pattern}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_pattern_panics(pattern in r"[\\\[\](){}^,&uxdb8ë0-]{0,16}") {
            let _ = translate(&pattern);
        }
    }
}
