//! Batches whose records are final but whose producer fields can still change.
//!
//! A producer assigns the producer id, epoch and sequence only when it sends a batch, and may have
//! to resend the batch with a bumped epoch (KIP-360). Invariant: the returned bytes have a valid
//! checksum.

use bytes::Bytes;

use super::batch_header::{BatchHeader, seal};
use crate::model::{ProducerEpoch, ProducerId};

/// A compressed batch whose header has not been written yet. Created by `BatchBuilder::close`.
#[derive(Debug, Clone)]
pub struct ClosedBatch {
    header: BatchHeader,
    /// Space for the header, followed by the compressed records.
    batch: Vec<u8>,
}

impl ClosedBatch {
    pub(super) fn new(header: BatchHeader, batch: Vec<u8>) -> ClosedBatch {
        ClosedBatch { header, batch }
    }

    /// Returns the number of records.
    pub fn records(&self) -> i32 {
        self.header.records_count
    }

    /// Returns the compressed size of the batch, including the header.
    pub fn size(&self) -> usize {
        self.batch.len()
    }

    /// Writes the header with these producer fields and returns the batch.
    pub fn seal_for(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Bytes {
        self.header = produced_by(self.header, id, epoch, base_sequence);
        self.seal()
    }

    /// Writes the header with the builder's producer fields and returns the batch.
    pub fn seal(mut self) -> Bytes {
        seal(self.header, &mut self.batch);
        self.batch.into()
    }
}

/// Returns a copy of `batch` with new producer fields, or `None` if its header is invalid.
pub fn with_producer_fields(
    batch: &[u8],
    id: ProducerId,
    epoch: ProducerEpoch,
    base_sequence: i32,
) -> Option<Bytes> {
    let header = BatchHeader::parse(batch).ok()?;
    let mut batch = batch.to_vec();
    seal(produced_by(header, id, epoch, base_sequence), &mut batch);
    Some(batch.into())
}

/// Appends a batch as if a producer without an id had written it outside a transaction.
pub fn append_without_producer(header: BatchHeader, batch: &[u8], output: &mut Vec<u8>) {
    let header = BatchHeader {
        attributes: header.attributes.with_transactional(false),
        ..produced_by(header, ProducerId::NONE, ProducerEpoch::NONE, -1)
    };
    let start = output.len();
    output.extend_from_slice(batch);
    seal(header, &mut output[start..]);
}

fn produced_by(
    header: BatchHeader,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
) -> BatchHeader {
    BatchHeader {
        producer_id,
        producer_epoch,
        base_sequence,
        ..header
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Timestamp;
    use crate::record::{BatchBuilder, Codec, verify_crc};

    #[test]
    fn producer_fields_can_be_set_late_and_replaced() {
        let mut builder = BatchBuilder::new().codec(Codec::Lz4).transactional();
        builder.append(Timestamp(7), Some(b"key"), Some(&[5; 300]), &[]);
        let closed = builder.clone().close().unwrap();
        let known = builder.producer(ProducerId(3), ProducerEpoch(1), 40);
        let first = closed.seal_for(ProducerId(3), ProducerEpoch(1), 40);
        assert_eq!(first, known.build().unwrap());
        let again = with_producer_fields(&first, ProducerId(3), ProducerEpoch(2), 0).unwrap();
        assert!(verify_crc(&again));
        let header = BatchHeader::parse(&again).unwrap();
        assert_eq!(
            (header.producer_epoch, header.base_sequence),
            (ProducerEpoch(2), 0)
        );
        assert!(header.is_transactional());
    }
}
