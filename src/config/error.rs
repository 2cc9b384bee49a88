//! Configuration errors. `cli` prints them and exits with status 1.
//!
//! Every message names the key, its value and the remedy.

/// An invalid configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file is not a `.properties` file.
    #[error("{file}, line {line}: {problem}")]
    Syntax {
        /// The file's name.
        file: String,
        /// The line, counted from 1.
        line: usize,
        /// A description of the syntax error.
        problem: String,
    },
    /// A value that its key does not allow.
    #[error("{place}: {problem}")]
    Value {
        /// File and line, or the command line.
        place: String,
        /// A description of the error.
        problem: String,
    },
    /// Values that conflict with each other, or that select an unsupported feature.
    #[error("{0}")]
    Combination(String),
}

impl ConfigError {
    pub(super) fn combination(message: impl Into<String>) -> ConfigError {
        ConfigError::Combination(message.into())
    }
}
