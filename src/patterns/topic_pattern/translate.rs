//! Translates RE2/J syntax to that of the `regex` crate in one pass.
//!
//! Only whole names are matched, and names have no line breaks, so greediness and all flags except
//! `i` are irrelevant. `i` is applied to the classes during translation. The output has no flags,
//! no group names and no escapes except those written by [`Characters`]. Invariant: the translator
//! rejects the same patterns as RE2/J.

use std::collections::BTreeSet;

use super::PatternError;
use super::characters::Characters;
use super::escape::escaped;

/// The maximum repeat count that RE2/J accepts.
const REPEATS_MAX: u32 = 1_000;
/// Repeat counts are clamped to this value. A name has at most 249 characters, so any further
/// repetition must match the empty string. A count of 1,000 would give the same result with four
/// times the memory.
const EFFECTIVE_REPEATS_MAX: u32 = 250;

/// Translates a pattern, or returns its syntax error.
pub(super) fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut translator = Translator {
        rest: pattern,
        out: String::with_capacity(2 * pattern.len()),
        ignore_case: false,
        groups: Vec::new(),
        names: BTreeSet::new(),
        last: None,
        repetition_is_last: false,
    };
    while let Some(character) = translator.rest.chars().next() {
        translator.repetition_is_last = translator.step(character)?;
    }
    if translator.groups.is_empty() {
        Ok(translator.out)
    } else {
        Err(PatternError::OpenGroup)
    }
}

struct Translator<'p> {
    rest: &'p str,
    out: String,
    ignore_case: bool,
    /// The open groups, innermost last.
    groups: Vec<Group>,
    /// The group names seen so far.
    names: BTreeSet<&'p str>,
    /// The operand of a following repetition operator; `None` at the start of a group or branch.
    last: Option<Repeatable>,
    /// Whether the previous token was a repetition, which must not be repeated directly.
    repetition_is_last: bool,
}

struct Group {
    /// The group's start position in the output.
    start: usize,
    /// The flag to restore when the group closes.
    ignore_case: bool,
}

struct Repeatable {
    /// The operand's start position in the output.
    start: usize,
    is_repeated: bool,
}

impl<'p> Translator<'p> {
    /// Translates the token that starts with `character`. Returns whether it counts as a
    /// repetition.
    fn step(&mut self, character: char) -> Result<bool, PatternError> {
        match character {
            '(' => self.open()?,
            ')' => self.close()?,
            '|' => {
                self.skip(1);
                self.out.push('|');
                self.last = None;
            }
            '*' | '+' | '?' => {
                self.skip(1);
                self.repeat(&character.to_string())?;
                return Ok(true);
            }
            '{' => {
                match self.counts()? {
                    Some(counts) => self.repeat(&counts)?,
                    None => self.literal(character),
                }
                // RE2/J treats a brace as a repetition here, even if it is a literal.
                return Ok(true);
            }
            '^' => self.token(1, r"\A"),
            '$' => self.token(1, r"\z"),
            '.' => self.token(1, "."),
            '[' => {
                self.skip(1);
                let characters = self.class()?;
                self.push(characters);
            }
            '\\' => self.backslash()?,
            _ => self.literal(character),
        }
        Ok(false)
    }

    fn skip(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
    }

    /// Skips `text` if it comes next.
    fn skip_text(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes `bytes` of the pattern and writes `translated` as a repeatable operand.
    fn token(&mut self, bytes: usize, translated: &str) {
        self.skip(bytes);
        self.last = Some(Repeatable {
            start: self.out.len(),
            is_repeated: false,
        });
        self.out.push_str(translated);
    }

    fn push(&mut self, characters: Characters) {
        self.token(0, &characters.to_string());
    }

    fn literal(&mut self, character: char) {
        self.skip(character.len_utf8());
        self.code_point(character.into());
    }

    fn code_point(&mut self, code_point: u32) {
        self.push(Characters::range(code_point, code_point, self.ignore_case));
    }

    fn open(&mut self) -> Result<(), PatternError> {
        let ignore_case = self.ignore_case;
        self.skip(1);
        if self.skip_text("?P<") || self.skip_text("?<") {
            self.name()?;
        } else if self.skip_text("?") && !self.flags()? {
            return Ok(());
        }
        self.groups.push(Group {
            start: self.out.len(),
            ignore_case,
        });
        self.out.push_str("(?:");
        self.last = None;
        Ok(())
    }

    fn name(&mut self) -> Result<(), PatternError> {
        let is_word = |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        match self.rest.split_once('>') {
            Some((name, rest)) if !name.is_empty() && is_word(name) => {
                self.rest = rest;
                if self.names.insert(name) {
                    Ok(())
                } else {
                    Err(PatternError::DuplicateName)
                }
            }
            _ => Err(PatternError::NamedCapture),
        }
    }

    /// Parses flags, as in `(?i-s)` and `(?i:`. Returns whether they open a group.
    fn flags(&mut self) -> Result<bool, PatternError> {
        let mut ignore_case = self.ignore_case;
        let mut is_on = true;
        let mut is_dangling = false;
        while let Some(flag) = self.rest.bytes().next().filter(u8::is_ascii) {
            self.skip(1);
            match flag {
                b'i' => ignore_case = is_on,
                // These only affect line breaks and greediness.
                b'm' | b's' | b'U' => {}
                b'-' if is_on => {
                    is_on = false;
                    is_dangling = true;
                    continue;
                }
                b':' | b')' if !is_dangling => {
                    self.ignore_case = ignore_case;
                    return Ok(flag == b':');
                }
                _ => break,
            }
            is_dangling = false;
        }
        Err(PatternError::PerlSyntax)
    }

    fn close(&mut self) -> Result<(), PatternError> {
        self.skip(1);
        let group = self.groups.pop().ok_or(PatternError::ClosedTwice)?;
        self.out.push(')');
        self.ignore_case = group.ignore_case;
        self.last = Some(Repeatable {
            start: group.start,
            is_repeated: false,
        });
        Ok(())
    }

    /// Parses and translates a `{min,max}` repetition. Returns `None` if the brace is a literal.
    fn counts(&mut self) -> Result<Option<String>, PatternError> {
        let Some((counts, rest)) = self.rest[1..].split_once('}') else {
            return Ok(None);
        };
        let (min, max) = match counts.split_once(',') {
            Some((min, "")) => (number(min), Some(u32::MAX)),
            Some((min, max)) => (number(min), number(max)),
            None => (number(counts), number(counts)),
        };
        let (Some(min), Some(max)) = (min, max) else {
            return Ok(None);
        };
        let is_open = counts.ends_with(',');
        if min > REPEATS_MAX || max < min || max > REPEATS_MAX && !is_open {
            return Err(PatternError::RepeatCount);
        }
        self.rest = rest;
        let min = min.min(EFFECTIVE_REPEATS_MAX);
        let max = max.min(EFFECTIVE_REPEATS_MAX);
        Ok(Some(if is_open {
            format!("{{{min},}}")
        } else {
            format!("{{{min},{max}}}")
        }))
    }

    fn repeat(&mut self, operator: &str) -> Result<(), PatternError> {
        // Skip the non-greedy marker.
        self.skip_text("?");
        if self.repetition_is_last {
            return Err(PatternError::NestedRepetition);
        }
        let last = self
            .last
            .as_mut()
            .ok_or(PatternError::RepetitionOfNothing)?;
        if last.is_repeated {
            // Two repetitions separated by a token without output, as in `a*(?i)*`.
            self.out.insert_str(last.start, "(?:");
            self.out.push(')');
        }
        last.is_repeated = true;
        self.out.push_str(operator);
        Ok(())
    }

    fn backslash(&mut self) -> Result<(), PatternError> {
        match self.rest.as_bytes().get(1) {
            Some(b'A') => self.token(2, r"\A"),
            Some(b'z') => self.token(2, r"\z"),
            Some(b'b') => self.token(2, r"\b"),
            Some(b'B') => self.token(2, r"\B"),
            Some(b'Q') => self.quoted(),
            _ => match self.named_class()? {
                Some(characters) => self.push(characters),
                None => {
                    let (code_point, rest) = escaped(&self.rest[1..])?;
                    self.rest = rest;
                    self.code_point(code_point);
                }
            },
        }
        Ok(())
    }

    /// Translates the literals up to `\E` or the end of the pattern.
    fn quoted(&mut self) {
        self.skip(2);
        let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        for character in quoted.chars() {
            self.code_point(character.into());
        }
        self.rest = rest;
    }

    /// Parses a class such as `\w`, `\pL` or `\p{Greek}`, if one comes next.
    fn named_class(&mut self) -> Result<Option<Characters>, PatternError> {
        let mut rest = self.rest.chars();
        if rest.next() != Some('\\') {
            return Ok(None);
        }
        let (class, rest) = match rest.next() {
            Some('p') => self.unicode_class(rest.as_str())?,
            Some('P') => {
                let (class, rest) = self.unicode_class(rest.as_str())?;
                (!class, rest)
            }
            Some(letter) => match Characters::perl(letter) {
                Some(class) => (class, rest.as_str()),
                None => return Ok(None),
            },
            None => return Ok(None),
        };
        self.rest = rest;
        Ok(Some(class))
    }

    /// Parses a Unicode class name such as `L` or `{^Greek}`. Returns the class and the remaining
    /// text.
    fn unicode_class(&self, text: &'p str) -> Result<(Characters, &'p str), PatternError> {
        let length = text.chars().next().map_or(0, char::len_utf8);
        let (name, rest) = match text.strip_prefix('{') {
            Some(braced) => braced.split_once('}').ok_or(PatternError::CharacterRange)?,
            None => text.split_at(length),
        };
        let negated = name.strip_prefix('^');
        let class = Characters::unicode(negated.unwrap_or(name), self.ignore_case)
            .ok_or(PatternError::CharacterRange)?;
        Ok((if negated.is_some() { !class } else { class }, rest))
    }

    /// Parses a bracketed class after its `[`.
    fn class(&mut self) -> Result<Characters, PatternError> {
        let is_negated = self.skip_text("^");
        let mut class = Characters::NONE;
        // A leading `]` is a literal.
        let mut is_first = true;
        while is_first || !self.skip_text("]") {
            is_first = false;
            class |= match self.posix_class()? {
                Some(named) => named,
                None => match self.named_class()? {
                    Some(named) => named,
                    None => self.range()?,
                },
            };
        }
        Ok(if is_negated { !class } else { class })
    }

    /// Parses a POSIX class such as `[:alpha:]`, if one comes next.
    fn posix_class(&mut self) -> Result<Option<Characters>, PatternError> {
        let text = self.rest.strip_prefix("[:");
        // `[:]` is treated as a class with an empty name.
        let Some(end) = text.and_then(|_| self.rest.find(":]")) else {
            return Ok(None);
        };
        let name = self.rest.get(2..end).unwrap_or_default();
        let class = Characters::posix(name, self.ignore_case);
        self.skip(end + 2);
        class.ok_or(PatternError::CharacterRange).map(Some)
    }

    /// Parses a single character or a range such as `a-z`.
    fn range(&mut self) -> Result<Characters, PatternError> {
        let first = self.class_character()?;
        let is_range = self.rest.starts_with('-') && !self.rest.starts_with("-]");
        let last = if is_range {
            self.skip(1);
            self.class_character()?
        } else {
            first
        };
        if last < first {
            return Err(PatternError::CharacterRange);
        }
        Ok(Characters::range(first, last, self.ignore_case))
    }

    fn class_character(&mut self) -> Result<u32, PatternError> {
        if self.skip_text("\\") {
            let (code_point, rest) = escaped(self.rest)?;
            self.rest = rest;
            return Ok(code_point);
        }
        let character = self.rest.chars().next().ok_or(PatternError::OpenClass)?;
        self.skip(character.len_utf8());
        Ok(character.into())
    }
}

/// Parses a repeat count without leading zeros, saturating at `u32::MAX`.
fn number(digits: &str) -> Option<u32> {
    let is_number = digits.bytes().all(|digit| digit.is_ascii_digit())
        && !digits.is_empty()
        && (digits.len() == 1 || !digits.starts_with('0'));
    is_number.then(|| digits.parse().unwrap_or(u32::MAX))
}
