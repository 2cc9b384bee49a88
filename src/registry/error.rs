//! The errors of the REST API, with Confluent's codes.

use crate::format::SchemaError;
use crate::json::Quoted;

pub(crate) type Result<T> = std::result::Result<T, ApiError>;

/// A message can quote a request, so its length is limited.
const MESSAGE_CHARS_MAX: usize = 8_000;

/// The `error_code` of a response. Its first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    Unauthenticated = 401,
    NoRoute = 404,
    MethodNotAllowed = 405,
    Incompatible = 409,
    TooManyRequests = 429,
    Denied = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    IdMismatch = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    /// The change may or may not have taken effect.
    UnknownOutcome = 50002,
    /// Nothing was changed.
    Unavailable = 50004,
    /// The plan has used its slice of time. The next attempt continues it.
    Unfinished = 50301,
}

impl Code {
    pub fn because(self, message: impl AsRef<str>) -> ApiError {
        let message = message.as_ref().chars().take(MESSAGE_CHARS_MAX).collect();
        ApiError {
            code: self,
            message,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub code: Code,
    pub message: String,
}

impl ApiError {
    pub fn status(&self) -> u16 {
        let code = self.code as u16;
        if code < 1_000 { code } else { code / 100 }
    }

    pub fn body(&self) -> String {
        format!(
            r#"{{"error_code":{},"message":{}}}"#,
            self.code as u16,
            Quoted(&self.message)
        )
    }
}

impl From<SchemaError> for ApiError {
    fn from(error: SchemaError) -> ApiError {
        let code = match error {
            SchemaError::Invalid(_) => Code::InvalidSchema,
            SchemaError::TooComplex(_) => Code::TooLarge,
        };
        code.because(format!("Invalid schema: {error}"))
    }
}
