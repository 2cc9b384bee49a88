//! Tests of the transaction state machine, and their harness.

mod end_txn;
mod history;
mod init_producer_id;
mod random;
mod two_phase_commit;

use std::sync::Arc;

use super::messages::*;
use super::*;
use milena_wire::protocol::transaction_state::Record;
use milena_wire::protocol::transaction_state::{decode, encode};

/// The transaction timeout, in milliseconds.
const TIMEOUT: i32 = 60_000;

/// Drives one transactional id as the shard does, and allocates producer ids.
#[derive(Default)]
pub(super) struct Harness {
    transaction: Transaction,
    records: usize,
    now: Timestamp,
    next_id: i64,
}

impl Harness {
    fn time_out(&self) -> Option<TransactionValue> {
        let left = self.transaction.time_left(self.now)?;
        self.transaction
            .time_out(self.now)
            .filter(|_| left.is_zero())
    }

    /// Replays a record after checking that it survives encoding and decoding.
    fn append(&mut self, value: Option<TransactionValue>) {
        let id = Arc::from("id");
        let record = Record { id, value };
        let encoded = encode(&record).unwrap();
        let read = decode(&encoded.key, encoded.value.as_deref()).unwrap();
        let read = read.unwrap();
        assert_eq!(read, record);
        self.transaction.replay(read.value);
        self.records += 1;
    }

    /// Retries a request until it has a reply. Returns `None` if it must wait for markers.
    fn try_send(&mut self, request: &Request) -> Option<Reply> {
        let mut fresh = None;
        loop {
            let decision = self.transaction.decide(request, self.now, fresh);
            self.transaction
                .record_decision(request, &decision, self.now);
            match decision {
                Decision::Reply(reply) => return Some(reply),
                Decision::Store(value, reply) => {
                    self.append(Some(*value));
                    return Some(reply);
                }
                Decision::StoreAndRetry(value) => self.append(Some(*value)),
                Decision::RetryWhenComplete => return None,
                Decision::NeedsProducerId => {
                    assert_eq!(fresh, None, "a request needs at most one new producer id");
                    self.next_id += 1;
                    fresh = Some(ProducerId(self.next_id));
                }
            }
        }
    }

    /// Sends a request, completing the current transaction first if the request has to wait for it.
    fn send(&mut self, request: Request) -> Reply {
        loop {
            match self.try_send(&request) {
                Some(reply) => return reply,
                None => assert!(self.complete()),
            }
        }
    }

    /// Simulates that all markers are written. Returns whether a transaction was completed.
    fn complete(&mut self) -> bool {
        let complete = self.transaction.complete(self.now);
        let is_completing = complete.is_some();
        if is_completing {
            self.append(complete);
        }
        is_completing
    }

    fn state(&self) -> TransactionState {
        self.transaction.value().unwrap().state
    }

    /// Initializes a new producer.
    fn begin(&mut self) -> Producer {
        self.init(None).unwrap()
    }

    fn init(&mut self, producer: Option<Producer>) -> Result<Producer, TransactionError> {
        match self.send(init(producer)) {
            Reply::InitProducerId(id, epoch) => Ok((id, epoch)),
            Reply::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, version: ClientVersion) -> Result<(), TransactionError> {
        match self.send(add(producer, version, false)) {
            Reply::AddPartitions(results) => results.into_iter().collect(),
            Reply::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    fn end(
        &mut self,
        producer: Producer,
        committed: bool,
        version: ClientVersion,
    ) -> Result<Producer, TransactionError> {
        match self.send(end(producer, committed, version)) {
            Reply::End(id, epoch) => Ok((id, epoch)),
            Reply::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }
}

fn init(producer: Option<Producer>) -> Request {
    Request::InitProducerId(InitProducerId {
        timeout_ms: TIMEOUT,
        keeps_open: false,
        producer,
    })
}

fn add(producer: Producer, version: ClientVersion, verify_only: bool) -> Request {
    Request::AddPartitions(AddPartitions {
        producer_id: producer.0,
        producer_epoch: producer.1,
        partitions: vec![(Arc::from("t"), 0), (Arc::from("t"), 1)],
        verify_only,
        version,
    })
}

fn end(producer: Producer, committed: bool, version: ClientVersion) -> Request {
    Request::End(End {
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed,
        version,
    })
}

fn after((id, epoch): Producer) -> Producer {
    (id, next_epoch(epoch))
}

#[test]
fn verification_succeeds_only_between_add_partitions_and_end_txn() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    let verify = |harness: &mut Harness| harness.send(add(producer, ClientVersion::V1, true));
    let stranger = Err(TransactionError::TransactionAbortable);
    let unknown = Reply::AddPartitions(vec![stranger, stranger]);
    assert_eq!(verify(&mut harness), unknown);
    harness.add(producer, ClientVersion::V1).unwrap();
    let records = harness.records;
    harness.add(producer, ClientVersion::V1).unwrap();
    assert_eq!(harness.records, records, "a repeated add writes no record");
    assert_eq!(verify(&mut harness), Reply::AddPartitions(vec![Ok(()); 2]));
    harness.end(producer, true, ClientVersion::V1).unwrap();
    let waits = harness.try_send(&add(producer, ClientVersion::V1, true));
    assert_eq!(waits, None, "until the markers are written");
    assert_eq!(verify(&mut harness), unknown);
}

#[test]
fn idle_id_expires_unless_its_transaction_is_open() {
    let mut harness = Harness::default();
    let week = Duration::from_secs(7 * 24 * 3_600);
    let producer = harness.begin();
    harness.now = Timestamp(7 * 24 * 3_600_000);
    assert!(harness.transaction.is_expired(harness.now, week));
    harness.add(producer, ClientVersion::V1).unwrap();
    harness.now.0 *= 3;
    assert!(!harness.transaction.is_expired(harness.now, week));
    harness.append(None);
    assert!(harness.transaction.is_gone());
    let refused = harness.add(producer, ClientVersion::V1);
    assert_eq!(refused, Err(TransactionError::InvalidProducerIdMapping));
    let described = harness.send(Request::Describe);
    let unknown = Reply::Failed(TransactionError::TransactionalIdNotFound);
    assert_eq!(described, unknown);
    let again = harness.init(Some(producer)).unwrap();
    assert_ne!(again.0, producer.0);
}

#[test]
fn list_transactions_applies_every_filter() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    harness.now = Timestamp(1_000);
    harness.add(producer, ClientVersion::V1).unwrap();
    let found = |filter: Filter, now| {
        let id = Arc::from("orders-7");
        filter.summary(&id, &harness.transaction, Timestamp(now))
    };
    let all = || Filter {
        duration_ms: -1,
        ..Filter::default()
    };
    let summary = found(all(), 1_000).unwrap();
    assert_eq!(summary.state, TransactionState::Ongoing);
    let states = |state| Filter {
        states: Some(vec![state]),
        ..all()
    };
    assert!(found(states(TransactionState::Ongoing), 0).is_some());
    assert!(found(states(TransactionState::Empty), 0).is_none());
    let longer = |duration_ms| Filter {
        duration_ms,
        ..all()
    };
    assert!(found(longer(500), 1_501).is_some());
    assert!(found(longer(500), 1_500).is_none());
    let named = |text: &str| Filter {
        pattern: Filter::pattern(text).unwrap(),
        ..all()
    };
    assert!(found(named("orders-.*"), 0).is_some());
    assert!(
        found(named("orders"), 0).is_none(),
        "the whole id must match"
    );
    assert!(found(named(""), 0).is_some());
    assert!(Filter::pattern("(").is_err());
    // The comment adds nothing to the compiled size.
    let padded = |length: usize| format!("(?x)a#{}", "x".repeat(length - 6));
    assert!(Filter::pattern(&padded(32_767)).is_ok());
    assert!(Filter::pattern(&padded(32_768)).is_err());
    let producer_ids = [ProducerId(99)].into();
    let other = Filter {
        producer_ids,
        ..all()
    };
    assert!(found(other, 0).is_none());
}
