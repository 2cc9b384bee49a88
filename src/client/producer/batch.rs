//! Open and closed record batches. A batch is compressed once, by the thread that closes it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tokio::time::Instant;

use super::outcome::{Outcome, RecordMetadata, Ticket, Written};
use crate::ClientError;
use milena_wire::model::Timestamp;
use milena_wire::record::{BatchBuilder, ClosedBatch};

/// Called with the outcome of a record, on the producer's thread.
pub(super) type Callback = Box<dyn FnOnce(Result<RecordMetadata, ClientError>) + Send>;

/// Runs a callback. A panic is caught so that it does not affect other records; the panic hook has
/// already reported it.
pub(super) fn call(callback: Callback, result: Result<RecordMetadata, ClientError>) {
    let _ = catch_unwind(AssertUnwindSafe(|| callback(result)));
}

/// The borrowed contents of a record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) timestamp: Timestamp,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [(&'a [u8], Option<&'a [u8]>)],
    /// Replaces `batch.size` if the record begins a batch.
    pub(super) batch_size: Option<usize>,
}

/// An upper bound on a record's overhead: seven varints of at most ten bytes each.
const NUMBERS_BYTES_MAX: usize = 70;
/// An upper bound on the two length varints of a header.
const HEADER_NUMBERS_BYTES_MAX: usize = 10;

impl Fields<'_> {
    /// Returns an upper bound on the size of a batch that contains only this record.
    pub(super) fn bytes_max(&self) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self
            .headers
            .iter()
            .map(|(key, value)| key.len() + length(*value) + HEADER_NUMBERS_BYTES_MAX);
        let fields = length(self.key) + length(self.value);
        milena_wire::record::HEADER_SIZE + NUMBERS_BYTES_MAX + fields + headers.sum::<usize>()
    }
}

/// The futures and callbacks to complete, and the memory to release, when a batch finishes.
pub(super) struct Completion {
    outcome: Arc<Outcome>,
    callbacks: Vec<(Ticket, Callback)>,
    /// The bytes of `buffer.memory` that the batch holds.
    pub(super) reserved: usize,
}

impl Completion {
    /// Completes every record of the batch.
    pub(super) fn complete(self, result: Result<Written, ClientError>) {
        self.outcome.complete(result);
        for (ticket, callback) in self.callbacks {
            if let Some(result) = ticket.result() {
                call(callback, result);
            }
        }
    }
}

/// A batch that still accepts records.
pub(super) struct OpenBatch {
    pub(super) number: u64,
    builder: BatchBuilder,
    bytes_max: usize,
    /// The delivery deadline (`delivery.timeout.ms`).
    expires: Instant,
    completion: Completion,
}

impl OpenBatch {
    pub(super) fn new(
        number: u64,
        (builder, bytes_max): (BatchBuilder, usize),
        reserved: usize,
        expires: Instant,
        outcome: Outcome,
    ) -> OpenBatch {
        OpenBatch {
            number,
            builder,
            bytes_max,
            expires,
            completion: Completion {
                outcome: Arc::new(outcome),
                callbacks: Vec::new(),
                reserved,
            },
        }
    }

    /// Appends a record and takes its callback. Returns `None` if the record does not fit.
    pub(super) fn append(
        &mut self,
        record: &Fields<'_>,
        callback: &mut Option<Callback>,
    ) -> Option<Ticket> {
        let index = i32::try_from(self.builder.records()).ok()?;
        let Fields {
            timestamp,
            key,
            value,
            headers,
            ..
        } = *record;
        let fits = self
            .builder
            .append_within(self.bytes_max, timestamp, key, value, headers);
        if !fits {
            return None;
        }
        let ticket = || Ticket {
            outcome: Arc::clone(&self.completion.outcome),
            index,
            timestamp,
        };
        let own = ticket();
        if let Some(callback) = callback.take() {
            let called = ticket();
            self.completion.callbacks.push((called, callback));
        }
        Some(own)
    }

    /// Closes and compresses the batch.
    pub(super) fn close(self) -> Batch {
        let invalid =
            |error: milena_wire::record::BuildError| ClientError::Invalid(error.to_string());
        Batch {
            number: self.number,
            records: self.builder.close().map_err(invalid),
            expires: self.expires,
            completion: self.completion,
        }
    }
}

/// A closed batch, ready to be sent.
pub(super) struct Batch {
    pub(super) number: u64,
    /// An error if the batch could not be built.
    pub(super) records: Result<ClosedBatch, ClientError>,
    pub(super) expires: Instant,
    pub(super) completion: Completion,
}
