//! Errors in the TLS configuration.

/// Why TLS settings cannot be used. The message never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// An invalid value, or a conflict between values.
    #[error("{0}")]
    Setting(String),
    /// An unusable keystore, truststore or revocation list.
    #[error("{key}={file}: {reason}")]
    File {
        /// The configuration key that names the file.
        key: &'static str,
        /// The path, or a note that the content is inline.
        file: String,
        /// Why the file is unusable.
        reason: String,
    },
}

impl TlsError {
    pub(super) fn setting(message: impl Into<String>) -> TlsError {
        TlsError::Setting(message.into())
    }
}
