//! Applies the batches of a log to its producer state.

use crate::StorageError;
use crate::disk::DiskFile;
use crate::segment::scan::Located;
use crate::transaction_index::AbortedTransaction;
use milena_wire::record::{BatchHeader, EndTransactionMarker, ProducerReset, Scratch, records};

use super::{CompletedTransaction, ProducerBatch, ProducerStates, TransactionMarker};

/// The size limit for a marker batch. A marker from Milena or Kafka is one small record.
const MARKER_BYTES_MAX: usize = 4096;

/// Parses the transaction marker in a control batch. Returns `None` for any other batch.
pub fn marker_of(header: &BatchHeader, bytes: &[u8]) -> Option<TransactionMarker> {
    // Redpanda starts a transaction with a control batch that lacks the transactional flag.
    if !header.is_control() || !header.is_transactional() || !header.has_producer_id() {
        return None;
    }
    let mut scratch = Scratch::new();
    let mut reader = records(header, bytes, MARKER_BYTES_MAX, &mut scratch).ok()?;
    let record = reader.next().ok()??;
    let marker = EndTransactionMarker::parse(&record).ok()?;
    Some(TransactionMarker {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        coordinator_epoch: marker.coordinator_epoch,
        aborted: !marker.committed,
        timestamp: header.max_timestamp,
    })
}

fn reset_of(header: &BatchHeader, bytes: &[u8]) -> Option<ProducerReset> {
    let mut scratch = Scratch::new();
    let mut reader = records(header, bytes, MARKER_BYTES_MAX, &mut scratch).ok()?;
    ProducerReset::parse(&reader.next().ok()??)
}

/// Applies a batch to the producer state and returns the transaction it completes, if any.
pub(crate) fn note(
    states: &mut ProducerStates,
    header: &BatchHeader,
    bytes: &[u8],
) -> Option<CompletedTransaction> {
    states.enter_epoch(header.partition_leader_epoch);
    let completed = if header.is_control() {
        if !header.has_producer_id()
            && let Some(reset) = reset_of(header, bytes)
        {
            states.remove_if(|id, _| !reset.kept.contains(&id.0));
        }
        marker_of(header, bytes)
            .and_then(|marker| states.update_marker(&marker, header.base_offset))
    } else {
        if let Some(batch) = ProducerBatch::of(header) {
            states.update(&batch, header.base_offset);
        }
        None
    };
    states.set_end_offset(header.next_offset());
    completed
}

/// Like [`note`], for a batch in a segment file. Only a marker's body is read.
pub(crate) fn note_batch(
    states: &mut ProducerStates,
    located: &Located,
    file: &dyn DiskFile,
) -> Result<Option<CompletedTransaction>, StorageError> {
    Ok(note(states, &located.header, &read_marker(located, file)?))
}

/// Like [`note_batch`], and returns the index entry of the transaction that the batch aborts.
pub(crate) fn replay_batch(
    states: &mut ProducerStates,
    located: &Located,
    file: &dyn DiskFile,
) -> Result<Option<AbortedTransaction>, StorageError> {
    let aborted = note_batch(states, located, file)?.filter(|it| it.aborted);
    Ok(aborted.map(|it| AbortedTransaction::new(&it, states.last_stable_offset(&it))))
}

/// Returns the bytes of a batch that may be a marker, and none for any other batch.
pub(crate) fn read_marker(located: &Located, file: &dyn DiskFile) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    if located.header.is_control() && located.header.size() <= MARKER_BYTES_MAX {
        bytes.resize(located.header.size(), 0);
        file.read_exact_at(&mut bytes, located.position)?;
    }
    Ok(bytes)
}
