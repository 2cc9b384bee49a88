//! Matches text against `pattern` and `patternProperties`, in Java's dialect as Confluent's registry
//! does, or else in that of ECMA-262 as the standard says. A pattern is compiled only when a check needs it.
//!
//! Invariant: the budget is charged for the worst case before compiling or matching.

use std::collections::BTreeMap;

use milena_patterns::ecma_regex;
use milena_patterns::java_regex::{self, PatternError};
use regex::{Regex, RegexBuilder};

use crate::format::{Budget, SchemaError};

const PATTERN_BYTES_MAX: usize = 1_000;
/// The size limits to try. The `regex` crate does not report sizes, so the limit is the estimate.
const PROGRAM_BYTES: [usize; 3] = [8 << 10, 64 << 10, 512 << 10];
/// The memory of a pattern besides its program, such as the state of its searches.
const OVERHEAD_BYTES: usize = 24 << 10;
const CACHE_BYTES_MAX: usize = 12 << 20;

fn translate(pattern: &str) -> Result<String, PatternError> {
    match java_regex::translate(pattern) {
        Err(PatternError::Syntax(_)) => ecma_regex::translate(pattern),
        result => result,
    }
}

/// Returns why both dialects reject a pattern, as far as that is known without compiling it.
pub(super) fn syntax_error(pattern: &str) -> Option<&'static str> {
    match (pattern.len() <= PATTERN_BYTES_MAX).then(|| translate(pattern))? {
        Err(PatternError::Syntax(cause)) => Some(cause),
        _ => None,
    }
}

/// The compiled patterns of one check or validator, with their estimated sizes.
#[derive(Default)]
pub(super) struct PatternCache {
    programs: BTreeMap<Box<str>, (Regex, usize)>,
    bytes: usize,
}

impl PatternCache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns `None` if the pattern is too large or uses a feature such as look-ahead.
    pub(super) fn is_match(
        &mut self,
        pattern: &str,
        name: &str,
        budget: &Budget,
    ) -> Result<Option<bool>, SchemaError> {
        if !self.programs.contains_key(pattern) {
            let Some((regex, bytes)) = compile(pattern, budget)? else {
                return Ok(None);
            };
            if self.bytes + bytes + OVERHEAD_BYTES > CACHE_BYTES_MAX {
                *self = PatternCache::default();
            }
            self.bytes += bytes + OVERHEAD_BYTES;
            self.programs.insert(pattern.into(), (regex, bytes));
        }
        let (regex, bytes) = &self.programs[pattern];
        budget.spend((name.len() + 1).saturating_mul(bytes / 256))?;
        Ok(Some(regex.is_match(name)))
    }
}

fn compile(pattern: &str, budget: &Budget) -> Result<Option<(Regex, usize)>, SchemaError> {
    budget.spend(pattern.len())?;
    let Some(Ok(source)) = (pattern.len() <= PATTERN_BYTES_MAX).then(|| translate(pattern)) else {
        return Ok(None);
    };
    for bytes in PROGRAM_BYTES {
        budget.spend(bytes / 2 + source.len() * 10)?;
        match RegexBuilder::new(&source)
            .size_limit(bytes)
            .dfa_size_limit(bytes)
            .nest_limit(32)
            .build()
        {
            Ok(regex) => return Ok(Some((regex, bytes))),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(_) => break,
        }
    }
    Ok(None)
}
