//! What follows from a broker's answer to a batch.
//!
//! Decides only. Invariant: an error that says "nothing has changed" is given only where the broker has
//! said so, or the batch has never left.

use super::delivery::Written;
use super::queue::Rules;
use crate::ClientError;
use crate::error::is_retriable;
use milena_wire::model::{ErrorCode, Offset, Timestamp};

/// What became of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// It is stored.
    Written(Written),
    /// The broker gave an error.
    Refused {
        code: ErrorCode,
        message: Option<String>,
        /// Whether another leader is known already.
        knows_leader: bool,
    },
    /// It did not leave.
    NotSent(String),
    /// Nobody knows.
    Unknown(String),
}

impl Answer {
    pub(super) fn knows_leader(&self) -> bool {
        matches!(
            self,
            Answer::Refused {
                knows_leader: true,
                ..
            }
        )
    }
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Done(Result<Written, ClientError>),
    /// It was not stored: to be sent again.
    Again(ClientError),
    /// It may have been stored: the same, and the broker knows the sequence if there is one.
    AgainUncertain(ClientError),
    /// A batch before it is missing, which is sent first.
    AfterOthers,
    /// The broker misses batches that are done: a new sequence begins.
    Anew,
}

/// Judges an answer. `is_first` says that no batch before it waits for an answer or for being sent again.
pub(super) fn judge(answer: Answer, is_first: bool, rules: &Rules) -> Verdict {
    use ErrorCode::*;
    let (code, message) = match answer {
        Answer::Written(written) => return Verdict::Done(Ok(written)),
        Answer::NotSent(why) => return Verdict::Again(ClientError::Unreachable(why)),
        Answer::Unknown(why) => return Verdict::AgainUncertain(ClientError::Undecided(why)),
        Answer::Refused { code, message, .. } => (code, message),
    };
    let refused = || ClientError::Refused {
        code,
        message: message.clone(),
    };
    match code {
        // It was stored by an earlier attempt, longer ago than the broker remembers where.
        DuplicateSequenceNumber if rules.is_idempotent => Verdict::Done(Ok(Written {
            base_offset: Offset::NONE,
            log_append_time: Timestamp::NONE,
        })),
        OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch
            if rules.is_idempotent && !is_first =>
        {
            Verdict::AfterOthers
        }
        OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch
            if rules.is_idempotent && !rules.is_transactional =>
        {
            Verdict::Anew
        }
        // The records are in the leader's log; whether they stay there is not known.
        RequestTimedOut | NotEnoughReplicasAfterAppend | KafkaStorageError | NetworkException => {
            Verdict::AgainUncertain(uncertain(code, message))
        }
        UnknownServerError => Verdict::Done(Err(uncertain(code, message))),
        _ if is_retriable(code) => Verdict::Again(refused()),
        _ => Verdict::Done(Err(refused())),
    }
}

fn uncertain(code: ErrorCode, message: Option<String>) -> ClientError {
    let message = message.unwrap_or_else(|| code.message().to_owned());
    ClientError::Undecided(format!("{message} ({code:?})"))
}
