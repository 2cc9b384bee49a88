//! An idempotent or transactional producer that writes its id, epoch and sequence into each batch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena::message;
use milena::protocol::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse,
};

use crate::Failure;
use crate::batch;
use crate::classic::expect;
use crate::gate::now_ns;
use crate::wire::{self, Connection, TIMEOUT};

/// Byte positions relative to the start of a batch.
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
const TRANSACTIONAL: u8 = 0x10;
/// The versions that Kafka 4 clients send. The producer epoch changes with each transaction.
pub(crate) const INIT: i16 = 5;
pub(crate) const END: i16 = 5;
/// `CONCURRENT_TRANSACTIONS`: the previous transaction is still completing.
pub(crate) const CONCURRENT: i16 = 51;
/// Retriable errors: a new topic whose metadata has not propagated, a coordinator that is loading,
/// unavailable or moved, and a transaction that is still completing.
const RETRIABLE: [i16; 6] = [3, 6, 14, 15, 16, CONCURRENT];
const PAUSE: Duration = Duration::from_millis(5);

/// An encoded Produce request whose producer id, epoch and sequences can be updated in place.
pub(crate) struct SignedFrame {
    pub(crate) frame: Vec<u8>,
    /// The partition, byte range in the frame and record count of each batch.
    batches: Vec<(i32, Range<usize>, i32)>,
}

impl SignedFrame {
    pub(crate) fn new(
        transactional_id: Option<&str>,
        topic: &str,
        batches: &[(i32, &[u8])],
    ) -> SignedFrame {
        let frame = wire::produce_frame_of(transactional_id, topic, batches);
        // Walk backwards: the frame ends with two empty tag sections, and each batch precedes its
        // partition's tags.
        let mut end = frame.len() - 2;
        let mut places = Vec::new();
        for (partition, batch) in batches.iter().rev() {
            let place = end - 1 - batch.len()..end - 1;
            let mut length = Vec::new();
            wire::put_compact(&mut length, batch.len());
            end = place.start - length.len() - size_of::<i32>();
            places.push((*partition, place, batch::count(batch)));
        }
        SignedFrame {
            frame,
            batches: places,
        }
    }

    pub(crate) fn records(&self) -> u64 {
        let counts = self.batches.iter().map(|(_, _, count)| *count as u64);
        counts.sum()
    }
}

/// A producer's id, epoch and sequence numbers.
#[derive(Clone)]
pub(crate) struct Producer {
    pub(crate) transactional_id: Option<String>,
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    /// The next sequence of each partition.
    sequences: BTreeMap<i32, i32>,
}

impl Producer {
    /// Retries InitProducerId until it succeeds. The first request creates the transaction topic.
    pub(crate) fn begin(
        connection: &mut Connection,
        transactional_id: Option<&str>,
    ) -> Result<Producer, Failure> {
        let request = message!(InitProducerIdRequest {
            transactional_id: transactional_id.map(Into::into),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let answer: InitProducerIdResponse = with_retries("InitProducerId", || {
            let answer: InitProducerIdResponse = connection.ask(INIT, &request)?;
            Ok((answer.error_code, answer))
        })?;
        Ok(Producer {
            transactional_id: transactional_id.map(str::to_owned),
            id: answer.producer_id,
            epoch: answer.producer_epoch,
            sequences: BTreeMap::new(),
        })
    }

    /// Writes id, epoch and next sequence into each batch.
    pub(crate) fn sign(&mut self, request: &mut SignedFrame) {
        for (partition, place, records) in &request.batches {
            let batch = &mut request.frame[place.clone()];
            if self.transactional_id.is_some() {
                batch[ATTRIBUTES_AT + 1] |= TRANSACTIONAL;
            }
            let sequence = self.sequences.entry(*partition).or_default();
            let said = &mut batch[PRODUCER_AT..];
            said[..8].copy_from_slice(&self.id.to_be_bytes());
            said[8..10].copy_from_slice(&self.epoch.to_be_bytes());
            said[10..14].copy_from_slice(&sequence.to_be_bytes());
            *sequence += records;
            batch::seal(batch);
        }
    }

    /// Resets the sequences after a signed request was discarded.
    pub(crate) fn forget(&mut self) {
        self.sequences.clear();
    }

    /// Builds the EndTxn request for the current transaction.
    pub(crate) fn ending(&self, committed: bool) -> EndTxnRequest {
        message!(EndTxnRequest {
            transactional_id: self.transactional_id.as_deref().unwrap_or_default().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: committed,
        })
    }

    /// Adopts the producer id and epoch of an EndTxn response.
    pub(crate) fn ended(&mut self, answer: &EndTxnResponse) -> Result<(), Failure> {
        expect("EndTxn", answer.error_code)?;
        (self.id, self.epoch) = (answer.producer_id, answer.producer_epoch);
        self.sequences.clear();
        Ok(())
    }

    /// Commits or aborts the current transaction.
    pub(crate) fn end(
        &mut self,
        coordinator: &mut Connection,
        committed: bool,
    ) -> Result<(), Failure> {
        let answer = coordinator.ask(END, &self.ending(committed))?;
        self.ended(&answer)
    }
}

/// Sends a Produce request, retrying while the previous transaction is still completing.
pub(crate) fn send_first(connection: &mut Connection, frame: &[u8]) -> Result<(), Failure> {
    connection.send(frame)?;
    answered_first(connection, frame)
}

/// Like [`send_first`], for a request that has already been sent once.
pub(crate) fn answered_first(connection: &mut Connection, frame: &[u8]) -> Result<(), Failure> {
    let mut is_sent = true;
    with_retries("Produce", || {
        if !std::mem::take(&mut is_sent) {
            connection.send(frame)?;
        }
        Ok((wire::produce_error(connection.receive()?)?, ()))
    })
}

/// Returns the address of the coordinator of a transactional id.
pub(crate) fn find_coordinator(
    connection: &mut Connection,
    transactional_id: &str,
) -> Result<std::net::SocketAddr, Failure> {
    let request = message!(FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec![transactional_id.into()],
    });
    let found = with_retries("FindCoordinator", || {
        let answer: FindCoordinatorResponse = connection.ask(4, &request)?;
        let found = answer
            .coordinators
            .into_iter()
            .next()
            .ok_or("no coordinator")?;
        Ok((found.error_code, found))
    })?;
    Ok(format!("{}:{}", found.host, found.port).parse()?)
}

/// Repeats a request while it fails with a retriable error, for at most `TIMEOUT`.
fn with_retries<T>(
    name: &str,
    mut ask: impl FnMut() -> Result<(i16, T), Failure>,
) -> Result<T, Failure> {
    let begun = now_ns();
    loop {
        let (error, answer) = ask()?;
        let is_over = now_ns() - begun > u64::try_from(TIMEOUT.as_nanos())?;
        if !RETRIABLE.contains(&error) || is_over {
            return expect(name, error).map(|()| answer);
        }
        std::thread::sleep(PAUSE);
    }
}
