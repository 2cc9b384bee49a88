//! Where a producer's transaction stands, and what may be done next.
//!
//! Decides only. Callers ask before they act; the actor tells what failed. Invariants: a transaction in
//! which anything failed is never committed, and one whose commit may have been sent is never aborted.

use super::super::queue::Identity;
use super::PreparedTxnState;
use crate::ClientError;

/// By which rules a transaction goes (KIP-890). They follow what the cluster has finalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Protocol {
    /// Partitions are named to the coordinator first, and the epoch stays (`transaction.version` 0 and 1).
    V1,
    /// Partitions are added by being written to, and each transaction has an epoch (`transaction.version` 2).
    V2,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// `init_transactions` comes first.
    New,
    Ready,
    Open,
    /// Everything is stored; the program's own store decides.
    Prepared,
    /// Its records are being sent, or its coordinator is being told.
    Ending {
        committed: bool,
        is_asked: bool,
    },
    MustAbort(ClientError),
    /// For good.
    Over(ClientError),
}

/// See the module.
pub(in super::super) struct Transaction {
    state: State,
    pub(in super::super) identity: Identity,
    pub(in super::super) protocol: Protocol,
    /// The coordinator may know of the transaction, so that it has to hear of its end.
    pub(in super::super) is_known: bool,
    /// By which the program's store knows the transaction, until it has ended.
    prepared: Option<PreparedTxnState>,
}

impl Transaction {
    pub(in super::super) fn new() -> Transaction {
        Transaction {
            state: State::New,
            identity: Identity::NONE,
            protocol: Protocol::V2,
            is_known: false,
            prepared: None,
        }
    }

    /// Why no record can be sent now, if none can.
    pub(super) fn refusal(&self) -> Option<ClientError> {
        let first = |what: &str| Some(ClientError::Invalid(format!("{what} first")));
        match &self.state {
            State::Open => None,
            State::New => first("init_transactions"),
            State::Ready => first("begin_transaction"),
            State::Prepared => first("commit_transaction or abort_transaction"),
            State::Ending { .. } => first("the transaction is ending: let it end"),
            State::MustAbort(error) | State::Over(error) => Some(error.clone()),
        }
    }

    fn wrong<T>(&self, what: &str) -> Result<T, ClientError> {
        Err(match &self.state {
            State::Over(error) => error.clone(),
            State::Open => ClientError::Invalid(format!("{what}: a transaction is open")),
            State::MustAbort(error) => error.clone(),
            _ => self.refusal().unwrap_or(ClientError::Closed),
        })
    }

    /// Whether `init_transactions` may be called.
    pub(super) fn may_initialise(&self) -> Result<(), ClientError> {
        match self.state {
            State::New | State::Ready => Ok(()),
            _ => self.wrong("init_transactions"),
        }
    }

    /// The coordinator has told who the producer is, and whether it has kept a transaction.
    pub(super) fn initialised(
        &mut self,
        identity: Identity,
        protocol: Protocol,
        kept: Option<PreparedTxnState>,
    ) {
        (self.identity, self.protocol, self.is_known) = (identity, protocol, kept.is_some());
        self.prepared = kept;
        self.state = kept.map_or(State::Ready, |_| State::Prepared);
    }

    pub(super) fn begin(&mut self) -> Result<(), ClientError> {
        match self.state {
            State::Ready => {
                self.state = State::Open;
                Ok(())
            }
            _ => self.wrong("begin_transaction"),
        }
    }

    /// Whether something can be added.
    pub(super) fn is_open(&self) -> Result<(), ClientError> {
        match self.state {
            State::Open => Ok(()),
            _ => self.wrong("it"),
        }
    }

    /// Everything is stored and nothing more may come.
    pub(super) fn prepare(&mut self) -> Result<PreparedTxnState, ClientError> {
        match self.state {
            State::Ending {
                committed: true,
                is_asked: false,
            } => {
                self.state = State::Prepared;
                let own = PreparedTxnState(self.identity);
                Ok(*self.prepared.get_or_insert(own))
            }
            _ => self.wrong("prepare_transaction"),
        }
    }

    /// The transaction that the program's store decides, if there is one, until its end is known.
    pub(super) fn prepared(&self) -> Option<PreparedTxnState> {
        self.prepared
    }

    /// Begins an end, or goes on with one whose outcome was not heard.
    pub(super) fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        let next = State::Ending {
            committed,
            is_asked: false,
        };
        match &self.state {
            State::Open | State::Prepared => self.state = next,
            State::MustAbort(_) if !committed => self.state = next,
            State::Ending {
                committed: before,
                is_asked,
            } => {
                if *before != committed && *is_asked {
                    let method = if *before { "commit" } else { "abort" };
                    let error =
                        format!("the transaction is ending: call {method}_transaction again");
                    return Err(ClientError::Invalid(error));
                }
                if !is_asked {
                    self.state = next;
                }
            }
            _ => return self.wrong("it"),
        }
        Ok(())
    }

    /// Whether the coordinator may have been told of the end already.
    pub(super) fn is_end_asked(&self) -> bool {
        matches!(self.state, State::Ending { is_asked: true, .. })
    }

    /// All records have their outcome. Whether the coordinator has to be asked: also about nothing, if that
    /// was prepared, so that no other transaction has the name that the program's store knows.
    pub(super) fn ask_end(&mut self) -> Result<bool, ClientError> {
        match &mut self.state {
            State::Ending { is_asked, .. } => {
                *is_asked = self.is_known || self.prepared.is_some();
                Ok(*is_asked)
            }
            _ => self.wrong("it"),
        }
    }

    /// The end is decided.
    pub(super) fn ended(&mut self, identity: Identity) {
        (self.identity, self.is_known) = (identity, false);
        (self.state, self.prepared) = (State::Ready, None);
    }

    /// A record has failed that never had a batch. Once a transaction is prepared, or its end asked for, all
    /// its records are stored, and this is none of them.
    pub(super) fn lost(&mut self, error: &ClientError) {
        if self.prepared.is_none() && !self.is_end_asked() {
            self.failed(error);
        }
    }

    /// Something did not work that belongs to the transaction.
    pub(in super::super) fn failed(&mut self, error: &ClientError) {
        match (&self.state, error) {
            (State::New | State::Over(_), _) => {}
            (_, ClientError::Fenced(_)) => self.state = State::Over(error.clone()),
            // An abort goes on whatever became of the records.
            (
                State::Ending {
                    committed: false, ..
                }
                | State::Ready
                | State::MustAbort(_),
                _,
            ) => {}
            // To be asked again, and nothing else.
            (State::Ending { is_asked: true, .. }, error)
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
    fn a_transaction_in_which_something_failed_can_only_be_aborted() {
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
        assert_eq!(transaction.ask_end(), Ok(true));
        transaction.ended(PRODUCER);
        transaction.begin().unwrap();
    }

    #[test]
    fn a_record_that_fails_while_the_commit_waits_for_it_prevents_the_commit() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert!(matches!(
            transaction.ask_end(),
            Err(ClientError::MustAbort(_))
        ));
    }

    #[test]
    fn a_commit_whose_answer_is_missing_can_be_repeated_and_not_turned_round() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(true));
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert!(matches!(
            transaction.end(false),
            Err(ClientError::Invalid(_))
        ));
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(true));
        transaction.ended(PRODUCER);
    }

    #[test]
    fn a_commit_that_a_coordinator_cannot_take_now_is_not_given_up() {
        let mut transaction = open();
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(true));
        transaction.failed(&ClientError::Refused {
            code: ErrorCode::CoordinatorNotAvailable,
            message: None,
        });
        assert!(transaction.is_end_asked());
        transaction.lost(&ClientError::Closed);
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(true));
    }

    #[test]
    fn what_is_prepared_is_known_until_it_has_ended_and_its_coordinator_hears_of_it() {
        let mut transaction = open();
        transaction.is_known = false;
        transaction.end(true).unwrap();
        let prepared = transaction.prepare().unwrap();
        transaction.lost(&ClientError::Closed);
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(true), "also of nothing");
        transaction.failed(&ClientError::Undecided("timeout".to_owned()));
        assert_eq!(transaction.prepared(), Some(prepared));
        transaction.ended(PRODUCER);
        assert_eq!(transaction.prepared(), None);
    }

    #[test]
    fn a_fenced_producer_is_over() {
        let mut transaction = open();
        let fenced = ClientError::Fenced("another one".to_owned());
        transaction.failed(&fenced);
        assert_eq!(transaction.end(false), Err(fenced.clone()));
        assert_eq!(transaction.may_initialise(), Err(fenced));
    }

    #[test]
    fn each_step_names_the_one_that_comes_first() {
        let mut transaction = Transaction::new();
        let error = transaction.begin().unwrap_err().to_string();
        assert_eq!(error, "init_transactions first");
        transaction.initialised(PRODUCER, Protocol::V1, None);
        let error = transaction.refusal().unwrap().to_string();
        assert_eq!(error, "begin_transaction first");
        transaction.begin().unwrap();
        transaction.end(true).unwrap();
        assert_eq!(transaction.ask_end(), Ok(false), "nobody knows of it");
    }
}
