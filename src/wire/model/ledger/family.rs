//! Attributes groups, transactional ids and topics to applications by their names.
//!
//! An application that generates names appends a counter or a random part to a fixed prefix. The
//! name is the only stored attribute that identifies it, so a new coordinator finds the same
//! families. Invariant: a ledger has a bounded number of families, of bounded length.

use std::fmt;

use super::{Holding, Ledger};
use crate::model::truncate_utf8;

const NAME_BYTES_MAX: usize = 120;
/// From this many families, a name without a generated part joins those with the same first word.
const NAMES_MAX: usize = 512;
/// From this many families, further names share [`Family::Other`].
const FAMILIES_MAX: usize = 2048;
/// The length of the first word of a UUID, which may have no digit.
const UUID_WORD_BYTES: usize = 8;

/// The names that presumably belong to one application.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// The names that continue this prefix with a generated part.
    Prefix(Box<str>),
    /// One name without a generated part.
    Name(Box<str>),
    /// The names for which a ledger has no room.
    Other,
}

impl Family {
    pub fn of(name: &str) -> Family {
        let name = truncate_utf8(name, NAME_BYTES_MAX);
        match generated_prefix(name) {
            Some(prefix) => Family::Prefix(prefix.into()),
            None => Family::Name(name.into()),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Family::Prefix(prefix) if prefix.is_empty() => f.write_str("names without a prefix"),
            Family::Prefix(prefix) => write!(f, "{prefix}*"),
            Family::Name(name) => f.write_str(name),
            Family::Other => f.write_str("various names"),
        }
    }
}

fn is_separator(character: char) -> bool {
    character.is_ascii() && !character.is_ascii_alphanumeric()
}

/// Returns the text before the first number or random word of a name, if it has one. A word with
/// letters and a single digit, such as `k8s` or `v2`, is not generated. Neither is a single digit
/// before an ordinary word, as in `eu-west-1.billing`.
pub fn generated_prefix(name: &str) -> Option<&str> {
    let mut start = 0;
    // The start of the single digits that precede the current word.
    let mut digits_start = None;
    for word in name.split(is_separator) {
        let digits = word.bytes().filter(u8::is_ascii_digit).count();
        let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if digits >= 2 || (is_hex && word.len() >= UUID_WORD_BYTES) {
            let stem = word.trim_end_matches(|it: char| it.is_ascii_digit());
            let ends_with_counter = !is_hex && stem.len() + digits == word.len();
            return Some(if ends_with_counter {
                &name[..start + stem.len()]
            } else {
                &name[..digits_start.unwrap_or(start)]
            });
        }
        if digits == 1 && word.len() == 1 {
            digits_start.get_or_insert(start);
        } else if !word.is_empty() {
            digits_start = None;
        }
        start += word.len() + 1;
    }
    digits_start.map(|end| &name[..end])
}

impl Ledger<Family> {
    /// Returns an empty holding of the family of `name`.
    pub fn open_named(&self, name: &str) -> Holding<Family> {
        let mut family = Family::of(name);
        let accounts = self.accounts();
        let exceeds =
            |family: &Family, max| accounts.len() >= max && !accounts.contains_key(family);
        if let Family::Name(name) = &family
            && exceeds(&family, NAMES_MAX)
        {
            let end = name.find(is_separator).map_or(0, |index| index + 1);
            family = Family::Prefix(name[..end].into());
        }
        if exceeds(&family, FAMILIES_MAX) {
            family = Family::Other;
        }
        drop(accounts);
        self.open(family)
    }
}
