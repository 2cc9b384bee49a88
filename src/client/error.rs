//! What a client tells when something did not work.
//!
//! Invariant: an error that says "nothing has changed" is right; whoever cannot know says so.

use milena_net::connector::CallError;
use milena_wire::model::ErrorCode;

/// Why a request of a client did not work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The cluster refused it, and nothing has changed.
    #[error("{}", refusal(*code, message.as_deref()))]
    Refused {
        /// Kafka's error.
        code: ErrorCode,
        /// What the broker says about it.
        message: Option<String>,
    },
    /// Nobody who could do it was reached in time, and nothing has changed.
    #[error("{0}")]
    Unreachable(String),
    /// It was sent, and nobody knows whether it took effect.
    #[error("it was sent, and what became of it is unknown: {0}")]
    Undecided(String),
    /// The transaction cannot be committed: `abort_transaction`, then begin another (Kafka's
    /// `TransactionAbortableException`).
    #[error("the transaction has to be aborted: {0}")]
    MustAbort(String),
    /// Another producer with the same `transactional.id` has taken over, and this one is over (Kafka's
    /// `ProducerFencedException`).
    #[error("another producer has taken over: {0}")]
    Fenced(String),
    /// A setting or an argument cannot be; nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// The client was closed before, or its thread has ended.
    #[error("the client is closed")]
    Closed,
}

impl ClientError {
    /// The error of an answer, unless it has none.
    pub(crate) fn of_answer(code: i16, message: Option<&str>) -> Result<(), ClientError> {
        if code == 0 {
            return Ok(());
        }
        let unknown = || format!("the broker answered with error {code}, which is not known here");
        let known = ErrorCode::from_code(code);
        let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
        Err(ClientError::Refused {
            code: known.unwrap_or(ErrorCode::UnknownServerError),
            message: message.or_else(|| known.is_none().then(unknown)),
        })
    }

    /// The error of an answer to a change, unless it has none. Some of Kafka's errors do not say whether it
    /// took effect.
    pub(crate) fn of_change(code: i16, message: Option<&str>) -> Result<(), ClientError> {
        let answer = ClientError::of_answer(code, message);
        answer.map_err(|error| match error.code() {
            Some(
                ErrorCode::RequestTimedOut
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::UnknownServerError,
            ) => ClientError::Undecided(error.to_string()),
            _ => error,
        })
    }

    /// Kafka's error, if the cluster gave one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the same may work later, and does no harm twice (Kafka's `RetriableException`).
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Refused { code, .. } => is_retriable(*code),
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

/// Whether an error of Kafka's passes by itself.
pub(crate) fn is_retriable(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        CorruptMessage
            | UnknownTopicOrPartition
            | LeaderNotAvailable
            | NotLeaderOrFollower
            | RequestTimedOut
            | BrokerNotAvailable
            | ReplicaNotAvailable
            | NetworkException
            | CoordinatorLoadInProgress
            | CoordinatorNotAvailable
            | NotCoordinator
            | NotEnoughReplicas
            | NotEnoughReplicasAfterAppend
            | NotController
            | ConcurrentTransactions
            | KafkaStorageError
            | FetchSessionIdNotFound
            | InvalidFetchSessionEpoch
            | ListenerNotFound
            | FencedLeaderEpoch
            | UnknownLeaderEpoch
            | OffsetNotAvailable
            | PreferredLeaderNotAvailable
            | EligibleLeadersNotAvailable
            | UnstableOffsetCommit
            | ThrottlingQuotaExceeded
            | UnknownTopicId
            | InconsistentTopicId
            | FetchSessionTopicIdError
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_without_an_error_is_none() {
        assert_eq!(ClientError::of_answer(0, Some("fine")), Ok(()));
    }

    #[test]
    fn a_person_reads_the_brokers_words_and_the_name_of_the_error() {
        let told = |code, message| {
            ClientError::of_answer(code, message)
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            told(36, Some("Topic 'a' already exists.")),
            "Topic 'a' already exists. (TopicAlreadyExists)"
        );
        assert_eq!(
            told(5, None),
            "the partition has no leader at the moment (LeaderNotAvailable)"
        );
        assert_eq!(
            told(3000, Some("")),
            "the broker answered with error 3000, which is not known here (UnknownServerError)"
        );
    }

    #[test]
    fn what_may_have_happened_is_not_tried_again() {
        let timed_out = ClientError::of_change(7, None).unwrap_err();
        assert!(matches!(timed_out, ClientError::Undecided(_)));
        assert!(!timed_out.is_retriable());
        let unavailable = ClientError::of_change(15, None).unwrap_err();
        assert!(matches!(unavailable, ClientError::Undecided(_)));
        let refused = ClientError::of_change(41, None).unwrap_err();
        assert!(refused.is_retriable());
        let of = |error: CallError| ClientError::from(error).is_retriable();
        assert!(of(CallError::NotSent("no route".to_owned())));
        assert!(!of(CallError::OutcomeUnknown(
            "the connection broke".to_owned()
        )));
        assert!(!of(CallError::UnsupportedVersion { api_key: 7 }));
    }
}
