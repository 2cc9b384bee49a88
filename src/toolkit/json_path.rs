//! A path into a JSON document, such as `items[0].sku`.
//!
//! The document stays text, so its numbers keep their digits. Invariant: the time and the recursion
//! depend on the number of steps, and not on how deeply the document is nested.

use serde::de::IgnoredAny;

use super::condition::{split_unquoted, unquote};
use crate::error::{PageError, Result};
use milena_client::record_json::{members, parts};
use milena_wire::model::shown;

const STEPS_MAX: usize = 16;

pub(super) struct JsonPath(Vec<Step>);

enum Step {
    /// A member of an object, or of each object in an array.
    Member(String),
    Element(usize),
    AllElements,
}

impl JsonPath {
    pub(super) fn parse(text: &str) -> Result<JsonPath> {
        let is_root = |rest: &&str| rest.is_empty() || rest.starts_with(['.', '[']);
        let mut rest = text.strip_prefix('$').filter(is_root).unwrap_or(text);
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let Some((step, after)) = Step::parse(rest).filter(|_| steps.len() < STEPS_MAX) else {
                return Err(PageError::invalid(format!(
                    "“{}” is not a path of up to {STEPS_MAX} steps, such as items[0].sku or \"service.name\".",
                    shown(text)
                )));
            };
            steps.push(step);
            rest = after;
        }
        Ok(JsonPath(steps))
    }

    /// Whether `document` is JSON, and `accepts` the text of a value at this path.
    pub(super) fn any(&self, document: &[u8], accepts: &dyn Fn(&[u8]) -> bool) -> bool {
        let json = document
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(document)
            .trim_ascii();
        serde_json::from_slice::<IgnoredAny>(json).is_ok() && any(&self.0, json, accepts)
    }
}

impl Step {
    /// Returns the first step of a path, and the rest.
    fn parse(text: &str) -> Option<(Step, &str)> {
        let text = text.strip_prefix('.').unwrap_or(text);
        let Some(text) = text.strip_prefix('[') else {
            let (name, rest) = split_unquoted(text, &['.', '[']);
            return (!name.is_empty()).then(|| (Step::Member(unquote(name)), rest));
        };
        let (inner, rest) = split_unquoted(text, &[']']);
        let step = match inner {
            "" | "*" => Step::AllElements,
            _ if inner.starts_with(['"', '\'']) => Step::Member(unquote(inner)),
            _ => Step::Element(inner.parse().ok()?),
        };
        Some((step, rest.strip_prefix(']')?))
    }
}

fn any(steps: &[Step], json: &[u8], accepts: &dyn Fn(&[u8]) -> bool) -> bool {
    let Some((step, rest)) = steps.split_first() else {
        return accepts(json);
    };
    let descend = |value: &[u8]| any(rest, value, accepts);
    match (step, json.first()) {
        (Step::Member(wanted), Some(b'{')) => {
            members(json).any(|(name, value)| name == *wanted && descend(value))
        }
        (Step::Member(_), Some(b'[')) => {
            parts(json).any(|element| element.starts_with(b"{") && any(steps, element, accepts))
        }
        (Step::Element(index), Some(b'[')) => parts(json).nth(*index).is_some_and(descend),
        (Step::AllElements, Some(b'[')) => parts(json).any(descend),
        _ => false,
    }
}
