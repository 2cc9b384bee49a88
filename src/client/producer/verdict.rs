//! Classifies the result of a Produce attempt as final, retriable or uncertain.
//!
//! An error claims that a batch was not stored only if the broker rejected it or it was never sent.

use std::time::Duration;

use super::outcome::Written;
use crate::ClientError;
use milena_wire::model::{ErrorCode, Offset, Timestamp};

/// The retry and idempotence settings shared by all partitions.
#[derive(Debug, Clone)]
pub(super) struct SendPolicy {
    /// The maximum number of retries per batch.
    pub(super) retries: u32,
    /// The backoff before the first retry.
    pub(super) backoff: Duration,
    /// The maximum backoff.
    pub(super) backoff_max: Duration,
    /// Whether batches carry sequence numbers.
    pub(super) is_idempotent: bool,
    /// Whether batches are transactional, in which case only the coordinator may bump the epoch.
    pub(super) is_transactional: bool,
}

/// The result of one attempt to send a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AttemptResult {
    /// The batch was stored.
    Written(Written),
    /// The broker returned an error.
    Refused {
        code: ErrorCode,
        message: Option<String>,
        /// Whether the response named a new leader, so that the retry needs no backoff.
        knows_leader: bool,
    },
    /// The request was not sent.
    NotSent(String),
    /// The request was sent, but no usable response arrived.
    Unknown(String),
}

impl AttemptResult {
    pub(super) fn knows_leader(&self) -> bool {
        matches!(
            self,
            AttemptResult::Refused {
                knows_leader: true,
                ..
            }
        )
    }
}

/// What the queue does with a batch after an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Done(Result<Written, ClientError>),
    /// Retry: the batch was not stored.
    Retry(ClientError),
    /// Retry: the batch may have been stored. With idempotence, the broker deduplicates it.
    RetryUncertain(ClientError),
    /// Retry after an earlier batch, which the broker is missing.
    RetryAfterEarlier,
    /// Bump the epoch and restart the sequence, because the broker is missing a batch that has
    /// already completed.
    BumpEpoch,
}

/// Classifies the result of an attempt. `is_first` means that no earlier batch is in flight or
/// waiting for a retry.
pub(super) fn classify(attempt: AttemptResult, is_first: bool, policy: &SendPolicy) -> Verdict {
    use ErrorCode::*;
    let (code, message) = match attempt {
        AttemptResult::Written(written) => return Verdict::Done(Ok(written)),
        AttemptResult::NotSent(why) => return Verdict::Retry(ClientError::Unreachable(why)),
        AttemptResult::Unknown(why) => return Verdict::RetryUncertain(ClientError::Undecided(why)),
        AttemptResult::Refused { code, message, .. } => (code, message),
    };
    let refused = || ClientError::Refused {
        code,
        message: message.clone(),
    };
    match code {
        // An earlier attempt was stored, but the broker no longer has its offset.
        DuplicateSequenceNumber if policy.is_idempotent => Verdict::Done(Ok(Written {
            base_offset: Offset::NONE,
            log_append_time: Timestamp::NONE,
        })),
        OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch
            if policy.is_idempotent && !is_first =>
        {
            Verdict::RetryAfterEarlier
        }
        OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch
            if policy.is_idempotent && !policy.is_transactional =>
        {
            Verdict::BumpEpoch
        }
        // The records may be in the leader's log, but it is unknown whether they will be committed.
        RequestTimedOut | NotEnoughReplicasAfterAppend | KafkaStorageError | NetworkException => {
            Verdict::RetryUncertain(uncertain(code, message))
        }
        UnknownServerError => Verdict::Done(Err(uncertain(code, message))),
        _ if code.is_retriable() => Verdict::Retry(refused()),
        _ => Verdict::Done(Err(refused())),
    }
}

fn uncertain(code: ErrorCode, message: Option<String>) -> ClientError {
    let message = message.unwrap_or_else(|| code.message().to_owned());
    ClientError::Undecided(format!("{message} ({code:?})"))
}
