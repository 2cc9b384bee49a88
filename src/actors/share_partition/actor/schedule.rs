//! Divides the batches of a scheduled topic into runs of records that are due at about the same time.
//!
//! Only a batch with a timestamp in the future is decoded. Invariant: records that cannot be decoded
//! wait for the largest timestamp of their batch, so none is delivered early.

use std::cell::Cell;
use std::iter::once;

use bytes::BytesMut;

use milena_coordination::share_partition::{LogBatch, wake_time};
use milena_storage::ReadPlan;
use milena_wire::model::{Moment, Offset, Timestamp, TopicPartition};
use milena_wire::record::{BatchHeader, ConsumerRecords};

/// The limit of a decompressed batch. An acquisition starts no further batch after this much.
const DECODED_BYTES_MAX: usize = 16 << 20;

/// The time and the work of one acquisition.
pub(super) struct Schedule<'a> {
    pub(super) name: &'a TopicPartition,
    /// The offset at which the acquisition starts.
    pub(super) from: Offset,
    pub(super) wall: Timestamp,
    pub(super) now: Moment,
    pub(super) decoded_bytes: Cell<usize>,
}

impl Schedule<'_> {
    /// Whether the acquisition must end, to let the other actors of its thread run.
    pub(super) fn is_exhausted(&self) -> bool {
        self.decoded_bytes.get() >= DECODED_BYTES_MAX
    }

    /// Returns when a timestamp is due, if that is in the future.
    pub(super) fn due(&self, timestamp: Timestamp) -> Option<Moment> {
        // The two clocks count their milliseconds from different instants.
        let delay_ms = || timestamp.0.abs_diff(self.wall.0).saturating_add(1);
        (timestamp > self.wall).then(|| Moment(self.now.0.saturating_add(delay_ms())))
    }

    /// Returns runs that cover the batch in `plan`.
    pub(super) fn runs(
        &self,
        header: BatchHeader,
        plan: &ReadPlan,
    ) -> impl Iterator<Item = LogBatch> + use<'_> {
        let mut position = self.from.max(header.base_offset);
        let end = header.next_offset();
        let mut bytes = BytesMut::new();
        let records = match plan.read(&mut bytes) {
            Ok(()) => {
                ConsumerRecords::new(self.name, bytes.freeze(), position..end, DECODED_BYTES_MAX)
            }
            Err(_) => ConsumerRecords::default(),
        };
        let mut times = records
            .map_while(Result::ok)
            .map(move |record| {
                let size = size_of_val(&record) + record.memory_bytes();
                self.decoded_bytes.update(|bytes| bytes + size);
                (record.offset + 1, self.due(record.timestamp))
            })
            .chain(once((end, self.due(header.max_timestamp))))
            .peekable();
        let wake = move |due: Option<Moment>| due.map(|due| wake_time(due, self.now));
        std::iter::from_fn(move || {
            let (mut run_end, mut due) = times.next().filter(|_| position < end)?;
            while let Some(next) = times.next_if(|(_, other)| wake(*other) == wake(due)) {
                (run_end, due) = (next.0, due.min(next.1));
            }
            Some(LogBatch {
                offsets: std::mem::replace(&mut position, run_end)..run_end,
                is_deliverable: true,
                due,
            })
        })
    }
}
