//! A path into a JSON document, such as `items[0].sku`.
//!
//! The document stays text, so its numbers keep their digits. Invariant: the time and the recursion
//! depend on the number of steps, and not on how deeply the document is nested.

use milena_client::record_json::parts;
use milena_wire::model::shown;

const STEPS_MAX: usize = 16;

/// Text that is not a path.
#[derive(Debug, thiserror::Error)]
#[error(
    "“{}” is not a path of up to {STEPS_MAX} steps, such as items[0].sku or \"service.name\".",
    shown(.0)
)]
pub struct InvalidPath(String);

pub(crate) struct JsonPath(Vec<Step>);

enum Step {
    /// A member of an object, or of each object in an array.
    Member(String),
    Element(usize),
    AllElements,
}

impl JsonPath {
    pub(crate) fn parse(text: &str) -> Result<JsonPath, InvalidPath> {
        let is_root = |rest: &&str| rest.is_empty() || rest.starts_with(['.', '[']);
        let mut rest = text.strip_prefix('$').filter(is_root).unwrap_or(text);
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let Some((step, after)) = Step::parse(rest).filter(|_| steps.len() < STEPS_MAX) else {
                return Err(InvalidPath(text.to_owned()));
            };
            steps.push(step);
            rest = after;
        }
        Ok(JsonPath(steps))
    }

    /// Whether `accepts` the text of a value at this path in valid JSON.
    pub(crate) fn any(&self, json: &[u8], accepts: &mut dyn FnMut(&[u8]) -> bool) -> bool {
        any(&self.0, json, accepts)
    }

    /// Whether valid JSON has the first step of this path.
    pub(crate) fn starts_in(&self, json: &[u8]) -> bool {
        any(&self.0[..self.0.len().min(1)], json, &mut |_| true)
    }

    /// Returns the names of the steps, if all of them are members.
    pub(crate) fn into_names(self) -> Option<Vec<String>> {
        let name = |step| match step {
            Step::Member(name) => Some(name),
            Step::Element(_) | Step::AllElements => None,
        };
        self.0.into_iter().map(name).collect()
    }
}

/// Returns the JSON of the member that has this name, or else of the first value at this path.
pub fn find(json: &[u8], name: &str) -> Option<Vec<u8>> {
    let paths = [
        Some(JsonPath(vec![Step::Member(name.to_owned())])),
        JsonPath::parse(name).ok(),
    ];
    let mut found = None;
    paths.iter().flatten().any(|path| {
        path.any(json, &mut |value| {
            found = Some(value.to_vec());
            true
        })
    });
    found
}

/// Splits before the first of `separators` that is outside double quotes.
pub(crate) fn split_unquoted<'a>(text: &'a str, separators: &[char]) -> (&'a str, &'a str) {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let end = text.find(|character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = is_quoted && character == '\\' && !is_escaped;
        !is_quoted && separators.contains(&character)
    });
    text.split_at(end.unwrap_or(text.len()))
}

/// Removes the quotes of a JSON string, or single quotes.
pub(crate) fn unquote(text: &str) -> String {
    let single = text
        .strip_prefix('\'')
        .and_then(|rest| rest.strip_suffix('\''));
    serde_json::from_str(text).unwrap_or_else(|_| single.unwrap_or(text).to_owned())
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

/// Whether a JSON string has this content. Most names have no escapes, and need no copy.
fn is_name(string: &[u8], wanted: &str) -> bool {
    if string.contains(&b'\\') {
        return serde_json::from_slice(string).is_ok_and(|name: String| name == wanted);
    }
    string[1..string.len() - 1] == *wanted.as_bytes()
}

fn any(steps: &[Step], json: &[u8], accepts: &mut dyn FnMut(&[u8]) -> bool) -> bool {
    let Some((step, rest)) = steps.split_first() else {
        return accepts(json);
    };
    let mut descend = |value: &[u8]| any(rest, value, accepts);
    match (step, json.first()) {
        (Step::Member(wanted), Some(b'{')) => {
            let mut parts = parts(json);
            std::iter::from_fn(|| Some((parts.next()?, parts.next()?)))
                .any(|(name, value)| is_name(name, wanted) && descend(value))
        }
        (Step::Member(_), Some(b'[')) => {
            parts(json).any(|element| element.starts_with(b"{") && any(steps, element, accepts))
        }
        (Step::Element(index), Some(b'[')) => parts(json).nth(*index).is_some_and(descend),
        (Step::AllElements, Some(b'[')) => parts(json).any(descend),
        _ => false,
    }
}
