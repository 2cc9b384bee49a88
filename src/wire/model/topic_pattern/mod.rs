//! Patterns of topic names: the syntax of RE2/J, which Kafka's brokers use (KIP-848), over what a
//! topic may be called.
//!
//! Called by consumer groups, whose members subscribe by pattern, and by consumers that look for the topics themselves. A pattern is translated in one pass
//! ([`translate`]) and matched by the `regex` crate, in time linear in the name. Invariant: a topic's
//! name is made of 65 characters of ASCII, so a class is a set of these ([`characters`]), however large
//! it would be in Unicode.

mod characters;
mod escape;
mod translate;

#[cfg(test)]
mod tests;

use regex::bytes::{Regex, RegexBuilder};

/// How long a pattern may be, in bytes: what the key of its record can say.
const BYTES_MAX: usize = i16::MAX as usize;
/// How large a pattern may become when it is compiled, in bytes: so much for each byte of it, as a long
/// list of names needs, and so much for what its repetitions stand for.
const COMPILED_BYTES_PER_BYTE: usize = 80;
const REPEATED_BYTES_MAX: usize = 256 << 10;
/// What matching may keep of the states it has met, in bytes: with less, names take a thousand times
/// as long as soon as a pattern has more of them.
const KEPT_STATES_BYTES_MAX: usize = 32 << 20;
/// How deep groups and repetitions may nest.
const NESTING_MAX: u32 = 250;

/// Why a text is no pattern, in the words in which RE2/J says it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// `[b-a]`, `[[:letter:]]`, `\p{Letter}`.
    #[error("invalid character class range")]
    CharacterRange,
    /// `\Z`, `\1`.
    #[error("invalid escape sequence")]
    Escape,
    /// `(?<a-b>c)`.
    #[error("invalid named capture")]
    NamedCapture,
    /// `(?<a>b)(?<a>c)`.
    #[error("duplicate capture group name")]
    DuplicateName,
    /// `(?=a)`.
    #[error("invalid or unsupported Perl syntax")]
    PerlSyntax,
    /// `a**`.
    #[error("invalid nested repetition operator")]
    NestedRepetition,
    /// `a{2,1}`, `a{1001}`.
    #[error("invalid repeat count")]
    RepeatCount,
    /// `*a`.
    #[error("missing argument to repetition operator")]
    RepetitionOfNothing,
    /// `[a`.
    #[error("missing closing ]")]
    OpenClass,
    /// `(a`.
    #[error("missing closing )")]
    OpenGroup,
    /// `a)`, which RE2/J calls an internal error.
    #[error("missing opening (")]
    ClosedTwice,
    /// `a\`.
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    /// Longer than [`BYTES_MAX`].
    #[error("it is longer than {BYTES_MAX} bytes")]
    TooLong,
    /// Beyond [`REPEATED_BYTES_MAX`] or [`NESTING_MAX`].
    #[error("it has too many repetitions or nested groups to be matched; simplify it")]
    TooLarge,
}

/// A pattern, ready to match.
#[derive(Debug)]
pub struct TopicPattern(Regex);

impl TopicPattern {
    /// Compiles a pattern.
    pub fn new(pattern: &str) -> Result<TopicPattern, PatternError> {
        if pattern.len() > BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        let translated = translate::translate(pattern)?;
        RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .unicode(false)
            .size_limit(REPEATED_BYTES_MAX + COMPILED_BYTES_PER_BYTE * pattern.len())
            .dfa_size_limit(KEPT_STATES_BYTES_MAX)
            .nest_limit(NESTING_MAX)
            .build()
            .map(TopicPattern)
            // The translation is always valid: what is left is its size.
            .map_err(|_| PatternError::TooLarge)
    }

    /// Whether the pattern matches the whole name.
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}
