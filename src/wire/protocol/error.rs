//! Errors from decoding and encoding messages.

/// The reason why a frame could not be decoded or encoded. As in Kafka (`InvalidRequestException`
/// in `SocketServer`), an undecodable request gets no response and its connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The bytes are not a valid message of their version: truncated, too large, or with an invalid
    /// length, invalid UTF-8 or unordered tagged fields.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// The codec does not know this version of this request.
    #[error("version {api_version} of request {api_key} is not known")]
    UnsupportedVersion {
        /// The request's API key.
        api_key: i16,
        /// The request's version.
        api_version: i16,
    },
    /// A message has a value that its version cannot represent. This indicates a bug in the sender.
    #[error("the message cannot be encoded: {0}")]
    Unencodable(String),
}
