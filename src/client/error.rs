//! The error type of all clients.
//!
//! `Refused` and `Unreachable` guarantee that the request had no effect. If that is uncertain, the
//! error is `Undecided`.

use milena_net::connector::CallError;
use milena_wire::model::{ErrorCode, Offset, TopicPartition};

/// An error returned by a producer, consumer or admin client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The cluster rejected the request, which had no effect.
    #[error("{}", refusal(*code, message.as_deref()))]
    Refused {
        /// The Kafka error code.
        code: ErrorCode,
        /// The error message from the broker, if any.
        message: Option<String>,
    },
    /// No suitable broker could be reached in time. The request had no effect.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent, but it is unknown whether it took effect.
    #[error("the request was sent, but its outcome is unknown: {0}")]
    Undecided(String),
    /// The transaction cannot be committed. Call `abort_transaction` and begin a new one (Kafka's
    /// `TransactionAbortableException`).
    #[error("the transaction must be aborted: {0}")]
    MustAbort(String),
    /// Another producer with the same `transactional.id` has fenced this one, which can no longer
    /// be used (Kafka's `ProducerFencedException`).
    #[error("fenced by another producer: {0}")]
    Fenced(String),
    /// A setting or an argument is invalid. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// The client has been closed, or its thread has stopped.
    #[error("the client is closed")]
    Closed,
}

impl ClientError {
    /// Converts the error code and message of a response into a `Result`.
    pub(crate) fn check_response(code: i16, message: Option<&str>) -> Result<(), ClientError> {
        if code == 0 {
            return Ok(());
        }
        let unknown = || format!("the broker returned unknown error code {code}");
        let known = ErrorCode::from_code(code);
        let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
        Err(ClientError::Refused {
            code: known.unwrap_or(ErrorCode::UnknownServerError),
            message: message.or_else(|| known.is_none().then(unknown)),
        })
    }

    /// Like [`ClientError::check_response`], for a mutating request. Codes that leave its outcome
    /// unknown become `Undecided`.
    pub(crate) fn check_mutation(code: i16, message: Option<&str>) -> Result<(), ClientError> {
        let result = ClientError::check_response(code, message);
        result.map_err(|error| match error.code() {
            Some(
                ErrorCode::RequestTimedOut
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::UnknownServerError,
            ) => ClientError::Undecided(error.to_string()),
            _ => error,
        })
    }

    /// Returns the Kafka error code if the cluster rejected the request.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether the operation is safe to retry and may succeed later (Kafka's
    /// `RetriableException`).
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Refused { code, .. } => code.is_retriable(),
            ClientError::Unreachable(_) => true,
            ClientError::Undecided(_)
            | ClientError::MustAbort(_)
            | ClientError::Fenced(_)
            | ClientError::Invalid(_)
            | ClientError::Closed => false,
        }
    }
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> ClientError {
        match error {
            CallError::NotSent(reason) => ClientError::Unreachable(reason),
            CallError::OutcomeUnknown(reason) => ClientError::Undecided(reason),
            CallError::UnsupportedVersion { .. } => ClientError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some(error.to_string()),
            },
            CallError::Unencodable(error) => ClientError::Invalid(error.to_string()),
        }
    }
}

fn refusal(code: ErrorCode, message: Option<&str>) -> String {
    match message {
        Some(message) => format!("{message} ({code:?})"),
        None => format!("{} ({code:?})", code.message()),
    }
}

/// Returns the error for corrupt records at a consumer's position.
pub(crate) fn corrupt_records(
    partition: &TopicPartition,
    offset: Offset,
    cause: &dyn std::fmt::Display,
) -> ClientError {
    let message = format!(
        "{partition}: cannot read records at offset {offset}: {cause}; seek past them to continue"
    );
    ClientError::Refused {
        code: ErrorCode::CorruptMessage,
        message: Some(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_code_zero_is_ok() {
        assert_eq!(ClientError::check_response(0, Some("fine")), Ok(()));
    }

    #[test]
    fn display_shows_the_broker_message_and_the_error_name() {
        let display = |code, message| {
            ClientError::check_response(code, message)
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            display(36, Some("Topic 'a' already exists.")),
            "Topic 'a' already exists. (TopicAlreadyExists)"
        );
        assert_eq!(
            display(5, None),
            "the partition has no leader at the moment (LeaderNotAvailable)"
        );
        assert_eq!(
            display(3000, Some("")),
            "the broker returned unknown error code 3000 (UnknownServerError)"
        );
    }

    #[test]
    fn unknown_outcome_is_not_retriable() {
        let timed_out = ClientError::check_mutation(7, None).unwrap_err();
        assert!(matches!(timed_out, ClientError::Undecided(_)));
        assert!(!timed_out.is_retriable());
        let unavailable = ClientError::check_mutation(15, None).unwrap_err();
        assert!(matches!(unavailable, ClientError::Undecided(_)));
        let refused = ClientError::check_mutation(41, None).unwrap_err();
        assert!(refused.is_retriable());
        let of = |error: CallError| ClientError::from(error).is_retriable();
        assert!(of(CallError::NotSent("no route".to_owned())));
        assert!(!of(CallError::OutcomeUnknown(
            "the connection broke".to_owned()
        )));
        assert!(!of(CallError::UnsupportedVersion { api_key: 7 }));
    }
}
