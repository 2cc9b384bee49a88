//! The errors of the API. A code is its HTTP status followed by two digits, as in Confluent's proxy.

use std::time::Duration;

use serde_json::{Map, Value};

use milena_client::ClientError;
use milena_net::http::header::{HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use milena_net::http::{self, Body, Response, StatusCode};
use milena_registry::client::Error as RegistryError;
use milena_wire::model::ErrorCode;

pub(crate) const JSON: &str = "application/json";

pub(crate) type Result<T> = std::result::Result<T, ApiError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 40_001,
    Unauthenticated = 40_101,
    Denied = 40_301,
    NotFound = 40_400,
    UnknownTopic = 40_401,
    UnknownPartition = 40_402,
    MethodNotAllowed = 40_501,
    NotAcceptable = 40_601,
    SlowUpload = 40_801,
    GroupInUse = 40_903,
    TooLarge = 41_301,
    UnsupportedMediaType = 41_501,
    OutOfRange = 41_601,
    KeySchemaMissing = 42_201,
    ValueSchemaMissing = 42_202,
    SchemaMismatch = 42_203,
    InvalidSchema = 42_205,
    InvalidPayload = 42_206,
    /// By the topic's rules, or by a broker.
    Rejected = 42_209,
    Overloaded = 42_901,
    Unreadable = 50_002,
    NotImplemented = 50_101,
    Unavailable = 50_301,
    UnknownOutcome = 50_401,
    PartlyStored = 50_402,
}

impl Code {
    pub(crate) fn because(self, message: impl Into<String>) -> ApiError {
        ApiError {
            code: self,
            message: message.into(),
            extras: None,
        }
    }

    pub(crate) fn status(self) -> StatusCode {
        StatusCode::from_u16((self as u32 / 100) as u16).expect("each code begins with a status")
    }
}

#[derive(Debug, Clone)]
pub struct ApiError {
    pub(crate) code: Code,
    pub(crate) message: String,
    extras: Option<Box<Extras>>,
}

#[derive(Debug, Clone, Default)]
struct Extras {
    members: Map<String, Value>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl ApiError {
    /// Describes a caller that is not admitted, with the status 401, 403 or 429.
    pub fn of_caller(status: StatusCode, message: String) -> ApiError {
        match status {
            StatusCode::UNAUTHORIZED => Code::Unauthenticated.because(message).with_header(
                WWW_AUTHENTICATE,
                HeaderValue::from_static(r#"Basic realm="Milena""#),
            ),
            StatusCode::TOO_MANY_REQUESTS => ApiError::overloaded(message, Duration::from_secs(5)),
            _ => Code::Denied.because(message),
        }
    }

    pub(crate) fn overloaded(message: impl Into<String>, wait: Duration) -> ApiError {
        let seconds = (wait.as_millis().div_ceil(1_000) as u64).max(1);
        Code::Overloaded
            .because(message)
            .with_header(RETRY_AFTER, seconds.into())
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> ApiError {
        self.extras
            .get_or_insert_default()
            .headers
            .push((name, value));
        self
    }

    /// Adds a member to the body.
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> ApiError {
        self.extras
            .get_or_insert_default()
            .members
            .insert(name.to_owned(), value.into());
        self
    }

    /// Puts the place of the fault before the message.
    pub(crate) fn at(mut self, place: &str) -> ApiError {
        self.message = format!("{place}: {}", self.message);
        self
    }

    /// Puts advice after the message.
    pub(crate) fn advising(mut self, advice: &str) -> ApiError {
        self.message = format!("{}; {advice}", self.message);
        self
    }

    pub fn into_response(self) -> Response {
        let Extras {
            mut members,
            headers,
        } = *self.extras.unwrap_or_default();
        members.insert("error_code".to_owned(), (self.code as u32).into());
        members.insert("message".to_owned(), self.message.into());
        let body = Body::Full(format!("{}\n", Value::Object(members)).into());
        let mut response = http::response(self.code.status(), JSON, body);
        response.headers_mut().extend(headers);
        response
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> ApiError {
        use ErrorCode::*;
        let code = match error.code() {
            Some(
                TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed,
            ) => Code::Denied,
            Some(UnknownTopicOrPartition | UnknownTopicId) => Code::UnknownTopic,
            Some(MessageTooLarge | RecordListTooLarge) => Code::TooLarge,
            Some(UnknownMemberId | IllegalGeneration | RebalanceInProgress | StaleMemberEpoch) => {
                Code::GroupInUse
            }
            Some(ThrottlingQuotaExceeded) => {
                return ApiError::overloaded(error.to_string(), Duration::ZERO);
            }
            Some(UnknownServerError) => Code::Unavailable,
            _ if error.is_retriable() => Code::Unavailable,
            Some(_) => Code::Rejected,
            Option::None if matches!(error, ClientError::Invalid(_)) => Code::Rejected,
            Option::None => Code::UnknownOutcome,
        };
        code.because(describe(&error))
    }
}

/// The address of a broker inside the process means nothing to a caller.
fn describe(error: &ClientError) -> String {
    error.to_string().replace(".in-process.invalid:9092", "")
}

/// The API only reads the registry, so no outcome is unknown.
impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> ApiError {
        match (&error, error.status()) {
            (RegistryError::Absent(_), _) => Code::InvalidSchema
                .because("the cluster has no schema registry; start the brokers with --registry"),
            (_, Some(401 | 403)) => Code::Denied.because(error.to_string()),
            (_, Some(_)) => Code::InvalidSchema.because(error.to_string()),
            (_, None) => Code::Unavailable.because(error.to_string()),
        }
    }
}

/// Returns the error of a write with these results, unless all have succeeded. `items` is their noun.
pub(crate) fn of_write<'a, T: 'a>(
    results: impl Iterator<Item = &'a std::result::Result<T, ClientError>> + Clone,
    items: &str,
) -> Option<ApiError> {
    let mut errors = results.clone().filter_map(|result| result.as_ref().err());
    let first = errors.clone().next()?;
    let stored = results.clone().filter(|result| result.is_ok()).count();
    let is_unknown =
        |error: &&ClientError| matches!(error, ClientError::Undecided(_) | ClientError::Closed);
    Some(match errors.find(is_unknown) {
        Some(error) => {
            Code::UnknownOutcome.because(format!("the {items} may be stored: {}", describe(error)))
        }
        None if stored > 0 => Code::PartlyStored.because(format!(
            "only {stored} of {} {items} are stored: {}",
            results.count(),
            describe(first)
        )),
        None => first.clone().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_fails_definitely_only_if_nothing_can_be_stored() {
        let unknown = || Err(ClientError::Undecided("timed out".to_owned()));
        let failed = || Err(ClientError::Unreachable("no leader".to_owned()));
        for (results, expected) in [
            (vec![Ok(()), Ok(())], None),
            (vec![failed(), failed()], Some(Code::Unavailable)),
            (vec![failed(), Ok(())], Some(Code::PartlyStored)),
            (vec![failed(), unknown()], Some(Code::UnknownOutcome)),
            (
                vec![Ok(()), failed(), unknown()],
                Some(Code::UnknownOutcome),
            ),
            (vec![Err(ClientError::Closed)], Some(Code::UnknownOutcome)),
        ] {
            assert_eq!(
                of_write(results.iter(), "records").map(|error| error.code),
                expected,
                "{results:?}"
            );
        }
    }
}
