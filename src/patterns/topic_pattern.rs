//! Topic name patterns in the syntax of RE2/J, which Kafka's brokers use (KIP-848).
//!
//! Used by the group coordinator for regex subscriptions, and by consumers that resolve a pattern
//! themselves. A pattern is translated in one pass (`translate`) and matched by the `regex` crate
//! in time linear in the name. Topic names use only 65 ASCII characters, so every class is reduced
//! to a subset of these (`characters`), however large it is in Unicode.

mod characters;
mod escape;
mod translate;

#[cfg(test)]
mod tests;

use regex::bytes::{Regex, RegexBuilder};

/// The maximum length of a pattern in bytes: the string limit in the key of its record.
const BYTES_MAX: usize = i16::MAX as usize;
/// The size limit of a compiled pattern has two parts: this many bytes per byte of the pattern,
/// which a long list of names needs, plus [`REPEATED_BYTES_MAX`] for expanded repetitions.
const COMPILED_BYTES_PER_BYTE: usize = 80;
const REPEATED_BYTES_MAX: usize = 256 << 10;
/// The size of the lazy DFA's state cache, in bytes. Matching is about a thousand times slower for
/// a pattern whose states do not fit.
const DFA_CACHE_BYTES_MAX: usize = 32 << 20;
/// The size limit of a pattern from [`TopicPattern::compact`].
pub const COMPACT_BYTES_MAX: usize = 32 << 10;
/// The maximum nesting depth of groups and repetitions.
const NESTING_MAX: u32 = 250;

/// The reason why a pattern is invalid. The messages are RE2/J's.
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
    /// Longer than `BYTES_MAX`.
    #[error("it is longer than {BYTES_MAX} bytes")]
    TooLong,
    /// Beyond `REPEATED_BYTES_MAX` or `NESTING_MAX`.
    #[error("it has too many repetitions or nested groups to be matched; simplify it")]
    TooLarge,
}

/// A compiled pattern.
#[derive(Debug)]
pub struct TopicPattern(Regex);

impl TopicPattern {
    /// Compiles a pattern.
    pub fn new(pattern: &str) -> Result<TopicPattern, PatternError> {
        let bytes_max = REPEATED_BYTES_MAX + COMPILED_BYTES_PER_BYTE * pattern.len();
        TopicPattern::compile(pattern, bytes_max, DFA_CACHE_BYTES_MAX)
    }

    /// Compiles a small pattern that is kept for a long time. It has no cache that could grow, so it
    /// matches more slowly.
    pub fn compact(pattern: &str) -> Result<TopicPattern, PatternError> {
        TopicPattern::compile(pattern, COMPACT_BYTES_MAX, 0)
    }

    fn compile(
        pattern: &str,
        bytes_max: usize,
        cache_bytes_max: usize,
    ) -> Result<TopicPattern, PatternError> {
        if pattern.len() > BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        let translated = translate::translate(pattern)?;
        RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
            .unicode(false)
            .size_limit(bytes_max)
            .dfa_size_limit(cache_bytes_max)
            .nest_limit(NESTING_MAX)
            .build()
            .map(TopicPattern)
            // The translation is always valid syntax, so only a size limit can fail.
            .map_err(|_| PatternError::TooLarge)
    }

    /// Whether the pattern matches the whole name.
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}

/// Returns a text with which every name that matches a valid pattern starts. It may be empty.
pub fn literal_prefix(pattern: &str) -> &str {
    if pattern.contains('|') {
        return "";
    }
    // librdkafka puts its pattern in parentheses.
    let inner = pattern
        .strip_prefix('(')
        .and_then(|it| it.strip_suffix(')'));
    let pattern = inner
        .filter(|it| !it.contains(['(', ')']))
        .unwrap_or(pattern);
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    match pattern.find(|it: char| !it.is_ascii_alphanumeric() && it != '-' && it != '_') {
        None => pattern,
        Some(end) if pattern[end..].starts_with(['.', '[']) => &pattern[..end],
        // A repetition may apply to the last character.
        Some(end) => &pattern[..end.saturating_sub(1)],
    }
}
