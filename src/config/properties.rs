//! Reads `.properties` files as `java.util.Properties` does, and reports errors as [`ConfigError`].

use super::error::ConfigError;
use milena_settings::properties::parser;
pub use milena_settings::properties::parser::Property;

/// Parses the bytes of a file: UTF-8, UTF-16 with a byte-order mark, or ISO 8859-1, which Java assumes.
///
/// # Errors
/// [`ConfigError::Syntax`] for bytes that are not text, an invalid `\u` escape, or a PEM block whose lines are not
/// continued with backslashes.
pub fn parse(file: &str, bytes: &[u8]) -> Result<Vec<Property>, ConfigError> {
    parser::parse(bytes).map_err(|error| ConfigError::Syntax {
        file: file.to_owned(),
        line: error.line,
        problem: error.problem.to_owned(),
    })
}
