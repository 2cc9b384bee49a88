//! Subject names and their contexts.
//!
//! A subject is stored as `name` in the default context, and otherwise as `:.context:name`. A context
//! is identified by that prefix, which is empty for the default one.

use crate::error::{Code, Result};

const BYTES_MAX: usize = 1_024;

/// Returns the context's prefix and the name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |end| end + ":.:".len()))
}

pub(crate) fn context(subject: &str) -> &str {
    split(subject).0
}

/// Returns the prefix for a context such as `.` or `.staging`.
pub(crate) fn prefix_of(context: &str) -> String {
    match context.trim_matches(':').trim_start_matches('.') {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// Returns the name of the context with this prefix.
pub(crate) fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() {
        "."
    } else {
        prefix.trim_matches(':')
    }
}

/// Returns the stored form of a subject. Unless it names a context, it is in that of `prefix`.
pub(crate) fn qualify(prefix: &str, subject: &str) -> String {
    match split(subject) {
        ("", context) if context.starts_with(":.") => prefix_of(context),
        ("", name) => format!("{prefix}{name}"),
        (context, name) => prefix_of(context) + name,
    }
}

/// Checks a subject or a context before anything is stored for it.
pub(crate) fn validate(subject: &str) -> Result<()> {
    let is_reserved =
        matches!(split(subject).1, "__GLOBAL" | "__EMPTY" | "*") || subject.starts_with(":*:");
    if subject.len() > BYTES_MAX || subject.contains(char::is_control) || is_reserved {
        return Err(Code::InvalidSubject.because(format!(
            "The subject {subject:?} is reserved, has control characters, or exceeds {BYTES_MAX} bytes."
        )));
    }
    Ok(())
}
