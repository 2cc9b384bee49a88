//! A client of the REST API, for the console and the commands. Its [`Transport`] does the I/O.

mod copy;
mod decoder;
mod encoder;
mod rehearsal;
mod schemas;
mod submission;
#[cfg(test)]
mod tests;
mod windows;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::copy::{Contents, Copied};
pub use self::decoder::{CodecCache, Decoded, Decoder, Editable, Typed};
pub use self::encoder::Encoder;
pub use self::submission::Verdict;
use crate::error::{ApiError, Code};
pub use crate::payload::PayloadError;
pub use crate::records::SchemaFields as Schema;
use crate::records::{parse_guid, to_json};
pub use crate::schema::{Reference, SchemaType};
use milena_wire::record::schema_id::SchemaId;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub type Result<T> = std::result::Result<T, Error>;
/// The body of a successful response, or that of an error.
pub type Response = std::result::Result<Vec<u8>, Vec<u8>>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Repeating the request would not help.
    #[error("{message}")]
    Rejected { code: u32, message: String },
    /// The cluster has no registry.
    #[error("{0}")]
    Absent(String),
    /// Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    UnknownOutcome(String),
}

impl Error {
    /// Returns the HTTP status of a rejection.
    pub fn status(&self) -> Option<u32> {
        match self {
            Error::Rejected { code, .. } => Some(if *code < 1_000 { *code } else { code / 100 }),
            _ => None,
        }
    }
}

impl From<ApiError> for Error {
    fn from(ApiError { code, message }: ApiError) -> Error {
        Error::Rejected {
            code: code as u32,
            message,
        }
    }
}

/// Turns a 404 into `None`.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

/// Parses a number or a GUID.
pub fn parse_id(text: &str) -> Option<SchemaId> {
    text.parse()
        .ok()
        .map(SchemaId::Number)
        .or_else(|| parse_guid(text).map(SchemaId::Guid))
}

/// Appends a subject to a path.
pub fn path(prefix: &str, subject: &str) -> String {
    format!("{prefix}{}", utf8_percent_encode(subject, ESCAPED))
        .trim_end_matches('/')
        .to_owned()
}

pub trait Transport {
    /// Sends a request within a deadline. `line` is a method and a target.
    fn send(
        &self,
        line: &str,
        body: &str,
        may_change: bool,
    ) -> impl Future<Output = Result<Response>>;
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    #[serde(default)]
    message: String,
}

#[derive(Clone)]
pub struct Client<T>(pub T);

impl<T: Transport> Client<T> {
    async fn exchange<R: DeserializeOwned>(&self, line: &str, body: &str) -> Result<R> {
        let may_change = !line.starts_with("GET ") && !line.starts_with("POST /compatibility/");
        let unknown = if may_change {
            Error::UnknownOutcome
        } else {
            Error::Unavailable
        };
        let invalid = |error| {
            unknown(format!(
                "the response is not that of a schema registry: {error}"
            ))
        };
        let ErrorBody {
            error_code: code,
            message,
        } = match self.0.send(line, body, may_change).await? {
            Ok(body) => return serde_json::from_slice(&body).map_err(invalid),
            Err(body) => serde_json::from_slice(&body).map_err(invalid)?,
        };
        let error = Error::Rejected { code, message };
        Err(match error.status() {
            _ if code == Code::Unavailable as u32 || code == Code::Unfinished as u32 => {
                Error::Unavailable(error.to_string())
            }
            Some(429) => Error::Unavailable(error.to_string()),
            Some(408 | 500..) => unknown(error.to_string()),
            _ => error,
        })
    }

    /// Sends a request without a body.
    pub async fn call<R: DeserializeOwned>(&self, line: &str) -> Result<R> {
        self.exchange(line, "").await
    }

    pub async fn send(&self, line: &str, body: impl Serialize) -> Result<Value> {
        self.exchange(line, &to_json(body)).await
    }

    /// Returns the subjects in alphabetical order.
    pub async fn subjects(&self, with_deleted: bool) -> Result<Vec<String>> {
        let mut subjects: Vec<String> = self
            .call(&format!("GET /subjects?deleted={with_deleted}"))
            .await?;
        subjects.sort_unstable();
        Ok(subjects)
    }

    pub async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<i32>> {
        self.call(&format!(
            "{}/versions?deleted={with_deleted}",
            path("GET /subjects/", subject)
        ))
        .await
    }

    /// Returns the version with a number, which may be soft-deleted, or else the latest one.
    pub async fn version(&self, subject: &str, number: Option<i32>) -> Result<Schema> {
        let selector = number.map_or("latest".to_owned(), |it| format!("{it}?deleted=true"));
        self.call(&format!(
            "{}/versions/{selector}",
            path("GET /subjects/", subject)
        ))
        .await
    }

    pub async fn register(&self, subject: &str, schema: &Schema) -> Result<Value> {
        self.send(&(path("POST /subjects/", subject) + "/versions"), schema)
            .await
    }

    /// Deletes one version or all, and returns their numbers.
    pub async fn delete(
        &self,
        subject: &str,
        number: Option<i32>,
        is_permanent: bool,
    ) -> Result<Value> {
        let version = number
            .map(|it| format!("/versions/{it}"))
            .unwrap_or_default();
        self.call(&format!(
            "{}{version}?permanent={is_permanent}",
            path("DELETE /subjects/", subject)
        ))
        .await
    }

    /// Returns the compatibility level and the mode that apply to a subject, or globally.
    pub async fn settings(&self, subject: &str) -> Result<[String; 2]> {
        Ok([
            self.level(subject).await?,
            self.setting("GET /mode/", subject, "mode").await?,
        ])
    }

    /// Returns the configuration that applies to a subject, or globally.
    pub async fn config(&self, subject: &str) -> Result<Value> {
        self.effective("GET /config/", subject).await
    }

    pub async fn level(&self, subject: &str) -> Result<String> {
        self.setting("GET /config/", subject, "compatibilityLevel")
            .await
    }

    /// Some registries have no settings for an unknown subject.
    async fn effective(&self, prefix: &str, subject: &str) -> Result<Value> {
        let line = path(prefix, subject) + "?defaultToGlobal=true";
        match optional(self.call(&line).await)? {
            Some(values) => Ok(values),
            None => self.call(&path(prefix, "")).await,
        }
    }

    async fn setting(&self, prefix: &str, subject: &str, field: &str) -> Result<String> {
        let values = self.effective(prefix, subject).await?;
        Ok(values[field].as_str().unwrap_or("unknown").to_owned())
    }
}
