//! The errors that a page shows.

use hyper::StatusCode;

use milena_client::{ClientError, Each};
use milena_wire::model::ErrorCode;

pub(crate) type Result<T> = std::result::Result<T, PageError>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PageError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Throttled(&'static str),
    /// A change may or may not have taken effect.
    #[error("Check whether the change took effect before you repeat it: {0}")]
    UnknownOutcome(String),
    /// A change took effect for some partitions only.
    #[error("{0}")]
    Partial(String),
}

impl From<milena_toolkit::units::InvalidValue> for PageError {
    fn from(error: milena_toolkit::units::InvalidValue) -> PageError {
        PageError::from_input(error)
    }
}

impl PageError {
    pub(crate) fn invalid(message: impl Into<String>) -> PageError {
        PageError::Invalid(message.into())
    }

    /// Converts the error of a parser for what the user has typed.
    pub(crate) fn from_input(error: impl std::error::Error) -> PageError {
        PageError::Invalid(error.to_string())
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            PageError::Invalid(_) => StatusCode::BAD_REQUEST,
            PageError::NotFound(_) => StatusCode::NOT_FOUND,
            PageError::Denied(_) => StatusCode::FORBIDDEN,
            PageError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            PageError::Throttled(_) => StatusCode::TOO_MANY_REQUESTS,
            PageError::UnknownOutcome(_) => StatusCode::GATEWAY_TIMEOUT,
            PageError::Partial(_) => StatusCode::CONFLICT,
        }
    }

    pub(crate) fn title(&self) -> &'static str {
        match self {
            PageError::Invalid(_) => "Request rejected",
            PageError::NotFound(_) => "Not found",
            PageError::Denied(_) => "Not authorized",
            PageError::Unavailable(_) => "The cluster did not respond",
            PageError::Throttled(_) => "Too many requests",
            PageError::UnknownOutcome(_) => "The outcome is unknown",
            PageError::Partial(_) => "Partly applied",
        }
    }
}

impl From<ClientError> for PageError {
    fn from(error: ClientError) -> PageError {
        let message = error.to_string();
        match error {
            ClientError::Refused { code, .. } => match code {
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed => PageError::Denied(message),
                ErrorCode::UnknownTopicOrPartition => {
                    PageError::NotFound("The topic or partition does not exist.".to_owned())
                }
                ErrorCode::GroupIdNotFound | ErrorCode::TransactionalIdNotFound => {
                    PageError::NotFound(message)
                }
                _ if error.is_retriable() => PageError::Unavailable(message),
                _ => PageError::Invalid(message),
            },
            ClientError::Undecided(_) => PageError::UnknownOutcome(message),
            ClientError::Invalid(_) => PageError::Invalid(message),
            _ => PageError::Unavailable(message),
        }
    }
}

/// Returns the result of a batch operation on one item.
pub(crate) fn single<K, T>(results: Each<K, T>) -> Result<T> {
    let absent = || PageError::UnknownOutcome("the response contains no result".to_owned());
    Ok(results.into_values().next().ok_or_else(absent)??)
}

/// Checks the results of a change to several partitions.
pub(crate) fn all_applied<K: std::fmt::Display, T>(results: Each<K, T>) -> Result<()> {
    let total = results.len();
    let applied = results.values().filter(|result| result.is_ok()).count();
    let failure = results
        .into_iter()
        .filter_map(|(key, result)| Some((key, result.err()?)))
        .min_by_key(|(_, error)| !matches!(error, ClientError::Undecided(_)));
    match failure {
        None => Ok(()),
        Some((_, error)) if applied == 0 => Err(error.into()),
        Some((key, error)) => Err(PageError::Partial(format!(
            "The change is confirmed for {applied} of {total} partitions. {key}: {error}"
        ))),
    }
}
