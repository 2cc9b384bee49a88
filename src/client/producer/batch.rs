//! A batch while records come into it, and when it is closed.
//!
//! Invariant: a batch is compressed once, by whoever closes it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tokio::time::Instant;

use super::delivery::{Outcome, RecordMetadata, Ticket, Written};
use crate::ClientError;
use milena_wire::model::Timestamp;
use milena_wire::record::{BatchBuilder, ClosedBatch};

/// Called with the outcome of a record, on the producer's thread.
pub(super) type Callback = Box<dyn FnOnce(Result<RecordMetadata, ClientError>) + Send>;

/// Calls back. A panic there has been reported by its hook, and takes nothing from other records.
pub(super) fn call(callback: Callback, result: Result<RecordMetadata, ClientError>) {
    let _ = catch_unwind(AssertUnwindSafe(|| callback(result)));
}

/// A record, lent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) timestamp: Timestamp,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

/// What a record's numbers may take in a batch: seven of them, ten bytes each at the most.
const NUMBERS_BYTES_MAX: usize = 70;
/// What the two lengths of a header may take.
const HEADER_NUMBERS_BYTES_MAX: usize = 10;

impl Fields<'_> {
    /// Bytes of a batch with this record alone, at the most.
    pub(super) fn bytes_max(&self) -> usize {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self.headers.iter();
        let headers =
            headers.map(|(key, value)| key.len() + length(*value) + HEADER_NUMBERS_BYTES_MAX);
        let fields = length(self.key) + length(self.value);
        milena_wire::record::HEADER_SIZE + NUMBERS_BYTES_MAX + fields + headers.sum::<usize>()
    }
}

/// Who is told, and what is given back then.
pub(super) struct Reports {
    outcome: Arc<Outcome>,
    callbacks: Vec<(Ticket, Callback)>,
    /// What the batch holds of `buffer.memory`.
    pub(super) reserved: usize,
}

impl Reports {
    /// Tells every record of the batch.
    pub(super) fn tell(self, result: Result<Written, ClientError>) {
        self.outcome.tell(result);
        for (ticket, callback) in self.callbacks {
            if let Some(result) = ticket.result() {
                call(callback, result);
            }
        }
    }
}

/// See the module.
pub(super) struct OpenBatch {
    pub(super) number: u64,
    builder: BatchBuilder,
    bytes_max: usize,
    /// When its records are given up.
    expires: Instant,
    reports: Reports,
}

impl OpenBatch {
    pub(super) fn new(
        number: u64,
        (builder, bytes_max): (BatchBuilder, usize),
        expires: Instant,
        outcome: Outcome,
    ) -> OpenBatch {
        OpenBatch {
            number,
            builder,
            bytes_max,
            expires,
            reports: Reports {
                outcome: Arc::new(outcome),
                callbacks: Vec::new(),
                reserved: bytes_max,
            },
        }
    }

    /// Takes a record, and who is to be called about it; None if it does not fit.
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
        } = *record;
        let fits = self
            .builder
            .append_within(self.bytes_max, timestamp, key, value, headers);
        if !fits {
            return None;
        }
        let ticket = || Ticket {
            outcome: Arc::clone(&self.reports.outcome),
            index,
            timestamp,
        };
        let own = ticket();
        if let Some(callback) = callback.take() {
            let called = ticket();
            self.reports.callbacks.push((called, callback));
        }
        Some(own)
    }

    /// No more records.
    pub(super) fn close(self) -> Batch {
        let wrong =
            |error: milena_wire::record::BuildError| ClientError::Invalid(error.to_string());
        Batch {
            number: self.number,
            records: self.builder.close().map_err(wrong),
            expires: self.expires,
            reports: self.reports,
        }
    }
}

/// See the module.
pub(super) struct Batch {
    pub(super) number: u64,
    /// An error if they cannot be a batch.
    pub(super) records: Result<ClosedBatch, ClientError>,
    pub(super) expires: Instant,
    pub(super) reports: Reports,
}
