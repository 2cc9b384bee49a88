//! The state machine of the producer's transaction.
//!
//! The `Producer` methods check it before they act, and the actor reports failures to it. A
//! transaction with a failed record is never committed, and one whose commit may have been sent is
//! never aborted.

use super::super::queue::Identity;
use super::PreparedTxnState;
use crate::ClientError;

/// The transaction protocol (KIP-890), selected by the cluster's finalized `transaction.version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Partitions are added explicitly, and the epoch stays the same across commits
    /// (`transaction.version` 0 and 1).
    V1,
    /// Partitions are added implicitly by Produce, and every transaction bumps the epoch
    /// (`transaction.version` 2).
    V2,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// `init_transactions` has not completed.
    New,
    Ready,
    Open,
    /// All records are stored, and the application decides the outcome.
    Prepared,
    /// Records are being flushed or, with `is_sent`, EndTxn may have been sent.
    Ending {
        committed: bool,
        is_sent: bool,
    },
    MustAbort(ClientError),
    /// A fatal error: the producer can no longer be used.
    Fatal(ClientError),
}

/// The transaction state of one producer.
pub(crate) struct Transaction {
    state: State,
    pub(crate) identity: Identity,
    pub(crate) protocol: Protocol,
    /// The coordinator may know about the transaction, so EndTxn is required.
    pub(crate) is_known: bool,
    /// The identifier of the prepared transaction, kept until it has ended.
    prepared: Option<PreparedTxnState>,
}

impl Transaction {
    pub(crate) fn new() -> Transaction {
        Transaction {
            state: State::New,
            identity: Identity::NONE,
            protocol: Protocol::V2,
            is_known: false,
            prepared: None,
        }
    }

    /// Returns the error for sending a record in the current state, or `None` if sending is
    /// allowed.
    pub(crate) fn refusal(&self) -> Option<ClientError> {
        let first = |method: &str| Some(ClientError::Invalid(format!("call {method} first")));
        match &self.state {
            State::Open => None,
            State::New => first("init_transactions"),
            State::Ready => first("begin_transaction"),
            State::Prepared => first("commit_transaction or abort_transaction"),
            State::Ending { .. } => Some(ClientError::Invalid(
                "the transaction is ending; wait for the commit or abort to complete".to_owned(),
            )),
            State::MustAbort(error) | State::Fatal(error) => Some(error.clone()),
        }
    }

    fn invalid_call<T>(&self, method: &str) -> Result<T, ClientError> {
        Err(match &self.state {
            State::Fatal(error) => error.clone(),
            State::Open => ClientError::Invalid(format!("{method}: a transaction is open")),
            State::MustAbort(error) => error.clone(),
            _ => self.refusal().unwrap_or(ClientError::Closed),
        })
    }

    /// Checks that `init_transactions` is allowed.
    pub(crate) fn may_initialise(&self) -> Result<(), ClientError> {
        match self.state {
            State::New | State::Ready => Ok(()),
            _ => self.invalid_call("init_transactions"),
        }
    }

    /// Applies the result of InitProducerId. `kept` is the prepared transaction that is still open,
    /// if any.
    pub(crate) fn initialised(
        &mut self,
        identity: Identity,
        protocol: Protocol,
        kept: Option<PreparedTxnState>,
    ) {
        self.identity = identity;
        self.protocol = protocol;
        self.is_known = kept.is_some();
        self.prepared = kept;
        self.state = kept.map_or(State::Ready, |_| State::Prepared);
    }

    pub(crate) fn begin(&mut self) -> Result<(), ClientError> {
        match self.state {
            State::Ready => {
                self.state = State::Open;
                Ok(())
            }
            _ => self.invalid_call("begin_transaction"),
        }
    }

    /// Checks that a transaction is open.
    pub(crate) fn is_open(&self) -> Result<(), ClientError> {
        match self.state {
            State::Open => Ok(()),
            _ => self.invalid_call("send_offsets_to_transaction"),
        }
    }

    /// Marks the flushed transaction as prepared.
    pub(crate) fn prepare(&mut self) -> Result<PreparedTxnState, ClientError> {
        match self.state {
            State::Ending {
                committed: true,
                is_sent: false,
            } => {
                self.state = State::Prepared;
                let own = PreparedTxnState(self.identity);
                Ok(*self.prepared.get_or_insert(own))
            }
            _ => self.invalid_call("prepare_transaction"),
        }
    }

    /// Returns the prepared transaction, if there is one that has not ended.
    pub(crate) fn prepared(&self) -> Option<PreparedTxnState> {
        self.prepared
    }

    /// Starts a commit or abort, or resumes one whose outcome is unknown.
    pub(crate) fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        let next = State::Ending {
            committed,
            is_sent: false,
        };
        match &self.state {
            State::Open | State::Prepared => self.state = next,
            State::MustAbort(_) if !committed => self.state = next,
            State::Ending {
                committed: before,
                is_sent,
            } => {
                if *before != committed && *is_sent {
                    let method = if *before { "commit" } else { "abort" };
                    let error =
                        format!("the transaction is ending: call {method}_transaction again");
                    return Err(ClientError::Invalid(error));
                }
                if !is_sent {
                    self.state = next;
                }
            }
            _ => return self.invalid_call("ending the transaction"),
        }
        Ok(())
    }

    /// Returns whether EndTxn may already have been sent.
    pub(crate) fn is_end_txn_sent(&self) -> bool {
        matches!(self.state, State::Ending { is_sent: true, .. })
    }

    /// Returns whether EndTxn must be sent, once all records have an outcome. It is also required
    /// for an empty prepared transaction, so that no later transaction gets the identifier that the
    /// application has stored.
    pub(crate) fn begin_end_txn(&mut self) -> Result<bool, ClientError> {
        match &mut self.state {
            State::Ending { is_sent, .. } => {
                *is_sent = self.is_known || self.prepared.is_some();
                Ok(*is_sent)
            }
            _ => self.invalid_call("ending the transaction"),
        }
    }

    /// Completes the commit or abort.
    pub(crate) fn ended(&mut self, identity: Identity) {
        self.identity = identity;
        self.is_known = false;
        self.state = State::Ready;
        self.prepared = None;
    }

    /// Handles the failure of a record that never joined a batch. It is ignored once the
    /// transaction is prepared or EndTxn was sent, because all records of the transaction are
    /// stored by then.
    pub(crate) fn lost(&mut self, error: &ClientError) {
        if self.prepared.is_none() && !self.is_end_txn_sent() {
            self.failed(error);
        }
    }

    /// Handles a failure within the transaction.
    pub(crate) fn failed(&mut self, error: &ClientError) {
        match (&self.state, error) {
            (State::New | State::Fatal(_), _) => {}
            (_, ClientError::Fenced(_)) => self.state = State::Fatal(error.clone()),
            // An abort proceeds regardless of failed records.
            (
                State::Ending {
                    committed: false, ..
                }
                | State::Ready
                | State::MustAbort(_),
                _,
            ) => {}
            // The only valid next step is to retry EndTxn.
            (State::Ending { is_sent: true, .. }, error)
                if error.is_retriable() || matches!(error, ClientError::Undecided(_)) => {}
            _ => self.state = State::MustAbort(must_abort(error)),
        }
    }
}

fn must_abort(error: &ClientError) -> ClientError {
    match error {
        ClientError::MustAbort(_) => error.clone(),
        _ => ClientError::MustAbort(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};

    const PRODUCER: Identity = Identity {
        id: ProducerId(4),
        epoch: ProducerEpoch(0),
    };

    fn open() -> Transaction {
        let mut transaction = Transaction::new();
        transaction.initialised(PRODUCER, Protocol::V2, None);
        transaction.begin().unwrap();
        transaction.is_known = true;
        transaction
    }

    #[test]
    fn failed_transaction_can_only_be_aborted() {
        let mut transaction = open();
        transaction.failed(&ClientError::Unreachable("no leader".to_owned()));
        for error in [
            transaction.end(true),
            transaction.is_open(),
            transaction.begin(),
        ] {
            assert!(matches!(error, Err(ClientError::MustAbort(_))), "{error:?}");
        }
        transaction.end(false).unwrap();
        assert_eq!(transaction.begin_end_txn(), Ok(true));
        transaction.ended(PRODUCER);
        transaction.begin().unwrap();
    }

    #[test]
    fn record_failure_during_the_flush_prevents_the_commit() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert!(matches!(
            transaction.begin_end_txn(),
            Err(ClientError::MustAbort(_))
        ));
    }

    #[test]
    fn commit_with_unknown_outcome_can_be_retried_but_not_aborted() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        assert_eq!(transaction.begin_end_txn(), Ok(true));
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert!(matches!(
            transaction.end(false),
            Err(ClientError::Invalid(_))
        ));
        transaction.end(true).unwrap();
        assert_eq!(transaction.begin_end_txn(), Ok(true));
        transaction.ended(PRODUCER);
    }

    #[test]
    fn commit_can_be_retried_after_a_retriable_error() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        assert_eq!(transaction.begin_end_txn(), Ok(true));
        transaction.failed(&ClientError::Refused {
            code: ErrorCode::CoordinatorNotAvailable,
            message: None,
        });
        assert!(transaction.is_end_txn_sent());
        transaction.lost(&ClientError::Closed);
        transaction.end(true).unwrap();
        assert_eq!(transaction.begin_end_txn(), Ok(true));
    }

    #[test]
    fn empty_prepared_transaction_sends_end_txn_and_is_kept_until_it_ends() {
        let mut transaction = open();
        transaction.is_known = false;
        transaction.end(true).unwrap();
        let prepared = transaction.prepare().unwrap();
        transaction.lost(&ClientError::Closed);
        transaction.end(true).unwrap();
        assert_eq!(
            transaction.begin_end_txn(),
            Ok(true),
            "even though it is empty"
        );
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert_eq!(transaction.prepared(), Some(prepared));
        transaction.ended(PRODUCER);
        assert_eq!(transaction.prepared(), None);
    }

    #[test]
    fn fenced_producer_rejects_every_call() {
        let mut transaction = open();
        let fenced = ClientError::Fenced("another one".to_owned());
        transaction.failed(&fenced);
        assert_eq!(transaction.end(false), Err(fenced.clone()));
        assert_eq!(transaction.may_initialise(), Err(fenced));
    }

    #[test]
    fn error_names_the_method_to_call_first() {
        let mut transaction = Transaction::new();
        let error = transaction.begin().unwrap_err().to_string();
        assert_eq!(error, "call init_transactions first");
        transaction.initialised(PRODUCER, Protocol::V1, None);
        let error = transaction.refusal().unwrap().to_string();
        assert_eq!(error, "call begin_transaction first");
        transaction.begin().unwrap();
        transaction.end(true).unwrap();
        assert_eq!(
            transaction.begin_end_txn(),
            Ok(false),
            "the coordinator has not seen it"
        );
    }
}
