//! Lists of names and patterns, as MirrorMaker takes them: `orders, jobs-.*`.
//!
//! A comma separates alternatives, unless it is escaped or inside brackets, braces or parentheses.

use regex::{Regex, RegexBuilder};

use crate::java_regex;
use crate::topic_pattern::{PatternError, TopicPattern};

const COMPILED_BYTES_MAX: usize = 4 << 20;

/// Splits a list at its commas and bars. The items are trimmed, and none is empty.
pub fn alternatives(list: &str) -> Vec<&str> {
    let mut depth = 0_usize;
    let mut is_in_class = false;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |character| {
        match character {
            _ if std::mem::take(&mut is_escaped) => {
                is_quoted = character == 'Q' || is_quoted && character != 'E';
            }
            '\\' => is_escaped = true,
            _ if is_quoted => {}
            '[' | ']' => is_in_class = character == '[',
            _ if is_in_class => {}
            '(' | '{' => depth += 1,
            ')' | '}' => depth = depth.saturating_sub(1),
            ',' | '|' => return depth == 0,
            _ => {}
        }
        false
    };
    let items = list.split(is_separator).map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}

/// Returns the regular expression that matches any item of a list.
pub fn to_pattern(list: &str) -> String {
    alternatives(list).join("|")
}

/// A compiled list for names that may have any characters, such as those of groups.
#[derive(Debug)]
pub struct NameList {
    /// Matches only names that a topic could have.
    plain: TopicPattern,
    /// `None` if the list uses syntax that Java lacks.
    any: Option<Regex>,
}

impl NameList {
    /// Compiles a list.
    ///
    /// # Errors
    /// If an item is not a regular expression.
    pub fn new(list: &str) -> Result<NameList, PatternError> {
        let pattern = to_pattern(list);
        let plain = TopicPattern::new(&pattern)?;
        let translated = java_regex::translate(&format!("(?s){pattern}"));
        let any = translated.ok().and_then(|translated| {
            RegexBuilder::new(&format!(r"\A(?:{translated})\z"))
                .size_limit(COMPILED_BYTES_MAX)
                .build()
                .ok()
        });
        Ok(NameList { plain, any })
    }

    /// Whether an item matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.plain.matches(name) || self.any.as_ref().is_some_and(|any| any.is_match(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commas_between_items_separate_them() {
        assert_eq!(
            alternatives(r"a, b{1,2}|[,(]x ,(c|d),e\,f,\Q(,\E,g,"),
            ["a", "b{1,2}", "[,(]x", "(c|d)", r"e\,f", r"\Q(,\E", "g"]
        );
    }

    #[test]
    fn a_name_may_have_characters_that_no_topic_has() {
        let matches = |list, name| NameList::new(list).unwrap().matches(name);
        for name in ["team:billing", "Büro 1", "a/b\nc"] {
            assert!(matches(".*", name), "{name}");
        }
        assert!(matches("shipping, team:.*", "team:billing"));
        assert!(!matches("shipping, team:.*", "teams"));
        assert!(!matches("", "billing"));
    }
}
