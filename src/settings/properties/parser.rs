//! Reads `.properties` files as `java.util.Properties` does: comments, continued lines, escapes,
//! three kinds of separators.
//!
//! Called by `config` and `providers`. Invariant: any input yields properties or an error with a
//! line number. Order and duplicates are preserved, so that the caller can report which line took
//! effect.

use std::iter::Peekable;
use std::str::Chars;

use super::encoding::decode;

/// One `name=value`, with the line on which it began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The name, without escapes.
    pub name: String,
    /// The value, without escapes and without blanks around it.
    pub value: String,
    /// The line, counted from 1.
    pub line: usize,
}

/// A syntax error. It does not quote the line, which may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct SyntaxError {
    /// The line, counted from 1.
    pub line: usize,
    /// The problem and its remedy.
    pub problem: &'static str,
}

const BROKEN_PEM: &str = r"a PEM block must be one value; end every line from its key to the one before the last -----END with a backslash (\)";

/// Parses the bytes of a file: UTF-8, UTF-16 with a byte-order mark, or ISO 8859-1, which Java assumes.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, SyntaxError> {
    let text = decode(bytes).map_err(|(line, problem)| SyntaxError { line, problem })?;
    logical_lines(&text)
        .into_iter()
        .map(|(line, text)| {
            let error = |problem| SyntaxError { line, problem };
            if has_broken_pem(&text) {
                return Err(error(BROKEN_PEM));
            }
            property(&text, line).map_err(error)
        })
        .collect()
}

/// Returns whether a PEM block was pasted without line continuations. Its other lines would be parsed as keys.
fn has_broken_pem(line: &str) -> bool {
    const BEGIN: &str = "-----BEGIN ";
    line.starts_with(BEGIN) || line.matches(BEGIN).count() > line.matches("-----END").count()
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

/// Natural lines end with `\n`, `\r` or both.
fn natural_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n')
        .map(|line| line.strip_suffix('\r').unwrap_or(line))
        .flat_map(|line| line.split('\r'))
}

/// Joins continued lines, and leaves out comments and blank lines.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (index, natural) in natural_lines(text).enumerate() {
        let content = natural.trim_start_matches(is_blank);
        let fresh = open.is_none();
        if fresh && (content.is_empty() || content.starts_with(['#', '!'])) {
            continue;
        }
        let (line, mut joined) = open.take().unwrap_or((index + 1, String::new()));
        match continued(content) {
            Some(part) => {
                joined.push_str(part);
                open = Some((line, joined));
            }
            None => {
                joined.push_str(content);
                lines.push((line, joined));
            }
        }
    }
    lines.extend(open);
    lines.retain(|(_, text)| !text.is_empty());
    lines
}

/// Returns the line without its trailing backslash, if that is a line continuation.
fn continued(line: &str) -> Option<&str> {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    if backslashes % 2 == 1 {
        line.strip_suffix('\\')
    } else {
        None
    }
}

fn property(text: &str, line: usize) -> Result<Property, &'static str> {
    let mut chars = text.chars().peekable();
    let mut name = Units::default();
    while let Some(&character) = chars.peek() {
        if is_blank(character) || character == '=' || character == ':' {
            break;
        }
        chars.next();
        name.take(character, &mut chars)?;
    }
    skip_blanks(&mut chars);
    if chars
        .next_if(|character| matches!(character, '=' | ':'))
        .is_some()
    {
        skip_blanks(&mut chars);
    }
    let mut value = Units::default();
    while let Some(character) = chars.next() {
        value.take(character, &mut chars)?;
    }
    Ok(Property {
        name: name.finish()?,
        value: value.finish()?.trim().to_owned(),
        line,
    })
}

fn skip_blanks(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|character| is_blank(*character)).is_some() {}
}

/// A string under construction, in UTF-16 because `\u` escapes are UTF-16 code units.
#[derive(Default)]
struct Units(Vec<u16>);

impl Units {
    /// Appends a character, or the escape sequence that it starts.
    fn take(
        &mut self,
        character: char,
        rest: &mut Peekable<Chars<'_>>,
    ) -> Result<(), &'static str> {
        if character != '\\' {
            self.push(character);
            return Ok(());
        }
        match rest.next() {
            Some('t') => self.push('\t'),
            Some('n') => self.push('\n'),
            Some('r') => self.push('\r'),
            Some('f') => self.push('\u{c}'),
            Some('u') => {
                let digits: String = rest.take(4).collect();
                let whole =
                    digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
                let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| whole);
                let problem =
                    r"\u must be followed by four hexadecimal digits; write a backslash as \\";
                self.0.push(unit.ok_or(problem)?);
            }
            Some(other) => self.push(other),
            None => {}
        }
        Ok(())
    }

    fn push(&mut self, character: char) {
        self.0
            .extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }

    fn finish(self) -> Result<String, &'static str> {
        String::from_utf16(&self.0).map_err(|_| "a \\u escape is an unpaired surrogate")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(String, String)> {
        parse(text.as_bytes())
            .unwrap()
            .into_iter()
            .map(|property| (property.name, property.value))
            .collect()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn names_end_at_an_equals_sign_a_colon_or_a_blank() {
        let text = "a=1\nb:2\nc 3\nd = 4\ne\t:\t5\nf\ng==6\nh:=7\n  i=8";
        let expected = [
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("d", "4"),
            ("e", "5"),
            ("f", ""),
            ("g", "=6"),
            ("h", "=7"),
            ("i", "8"),
        ];
        assert_eq!(read(text), expected.map(|(name, value)| pair(name, value)));
    }

    #[test]
    fn comments_and_blank_lines_are_left_out() {
        assert_eq!(
            read("# a=1\n  ! b=2\n\n \t\nc=3 # not a comment\n"),
            [pair("c", "3 # not a comment")]
        );
    }

    #[test]
    fn a_backslash_at_the_end_continues_the_line_and_two_do_not() {
        assert_eq!(
            read("a=1,\\\n   2,\\\r\n\t3\nb=4\\\\\nc=5"),
            [pair("a", "1,2,3"), pair("b", "4\\"), pair("c", "5")]
        );
    }

    #[test]
    fn a_comment_is_not_continued_and_a_continuation_is_not_a_comment() {
        assert_eq!(read("# a \\\nb=1,\\\n#2"), [pair("b", "1,#2")]);
    }

    #[test]
    fn escapes_are_those_of_java() {
        assert_eq!(
            read(r"a\ b\=c=x\ty\nz\u00e9\uD83D\uDE00\q"),
            [pair("a b=c", "x\ty\nz\u{e9}\u{1f600}q")]
        );
    }

    #[test]
    fn a_windows_path_needs_its_backslashes_doubled() {
        assert_eq!(
            read(r"log.dirs=C:\\milena"),
            [pair("log.dirs", r"C:\milena")]
        );
    }

    #[test]
    fn a_broken_escape_is_an_error_with_its_line() {
        let error = parse(b"a=1\n\nb=\\u12g4\n").unwrap_err();
        assert_eq!(
            error.to_string(),
            r"line 3: \u must be followed by four hexadecimal digits; write a backslash as \\"
        );
        assert!(parse(b"a=\\ud83d").is_err());
    }

    #[test]
    fn a_pem_block_must_be_one_logical_line() {
        let begin = "-----BEGIN PRIVATE KEY-----";
        let end = "-----END PRIVATE KEY-----";
        for (text, line) in [
            (format!("a=1\nk={begin}\nSECRET\n{end}"), 2),
            (format!("k={begin} \\\nSECRET\n{end}"), 1),
            (format!("k=\n{begin}\nSECRET\n{end}"), 2),
            (format!("k=\n{begin} \\\nSECRET \\\n{end}"), 2),
            (format!("k={begin} A {end} {begin}\nSECRET\n{end}"), 1),
        ] {
            let problem = BROKEN_PEM;
            assert_eq!(parse(text.as_bytes()), Err(SyntaxError { line, problem }));
        }
        assert_eq!(
            read(&format!("k=\\\n{begin} \\\nSECRET \\\n{end}")).len(),
            1
        );
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_latin_1() {
        let properties = parse(b"a=caf\xe9").unwrap();
        assert_eq!(properties[0].value, "caf\u{e9}");
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(64))]
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }
    }
}
