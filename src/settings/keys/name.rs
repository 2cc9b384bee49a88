//! Key names that the compiler has checked against the key tables.

use std::fmt;
use std::ops::Deref;

use super::{BROKER_CHAPTERS, Chapter, OTHER_CHAPTERS};

/// Returns the [`KeyName`] of a constant string. A name that no table defines is a compile error.
///
/// ```
/// assert_eq!(&*milena_settings::key!("retention.ms"), "retention.ms");
/// ```
///
/// ```compile_fail
/// milena_settings::key!("retension.ms");
/// ```
#[macro_export]
macro_rules! key {
    ($name:expr) => {{
        const CHECKED: $crate::keys::KeyName =
            $crate::keys::KeyName::new($name).expect("no key table defines this name");
        CHECKED
    }};
}

/// The name of a key that is defined in a table. Code gets one from [`key!`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyName(&'static str);

impl KeyName {
    /// Returns `None` if no table defines the name.
    pub const fn new(name: &str) -> Option<KeyName> {
        match find(BROKER_CHAPTERS, name) {
            None => find(OTHER_CHAPTERS, name),
            found => found,
        }
    }
}

impl Deref for KeyName {
    type Target = str;

    fn deref(&self) -> &str {
        self.0
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// Iterators and `==` on strings are not available in constant functions.
const fn find(mut chapters: &[Chapter], name: &str) -> Option<KeyName> {
    while let [chapter, later_chapters @ ..] = chapters {
        let mut keys = chapter.1;
        while let [key, later_keys @ ..] = keys {
            if is_equal(key.name.as_bytes(), name.as_bytes()) {
                return Some(KeyName(key.name));
            }
            keys = later_keys;
        }
        chapters = later_chapters;
    }
    None
}

const fn is_equal(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let mut index = 0;
    while index < left.len() && left[index] == right[index] {
        index += 1;
    }
    index == left.len()
}
