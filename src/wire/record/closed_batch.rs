//! A batch whose records are final, while who produces them may still change.
//!
//! Made by the builder. A producer learns its id, epoch and sequence only when a batch is sent, and may
//! have to send it again under another epoch (KIP-360). Invariant: what is given out has the checksum of
//! its bytes.

use bytes::Bytes;

use super::batch_header::{BatchHeader, seal};
use crate::model::{ProducerEpoch, ProducerId};

/// See the module.
#[derive(Debug, Clone)]
pub struct ClosedBatch {
    header: BatchHeader,
    /// Room for the header, then the records, compressed.
    batch: Vec<u8>,
}

impl ClosedBatch {
    pub(super) fn new(header: BatchHeader, batch: Vec<u8>) -> ClosedBatch {
        ClosedBatch { header, batch }
    }

    /// How many records it has.
    pub fn records(&self) -> i32 {
        self.header.records_count
    }

    /// Bytes of the whole batch, compressed.
    pub fn size(&self) -> usize {
        self.batch.len()
    }

    /// The batch of an idempotent producer.
    pub fn seal_for(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Bytes {
        self.header = produced_by(self.header, id, epoch, base_sequence);
        self.seal()
    }

    /// The batch of whoever the builder was told.
    pub fn seal(mut self) -> Bytes {
        seal(self.header, &mut self.batch);
        self.batch.into()
    }
}

/// The same batch, of another producer or in another place of its sequence. None if the bytes are no
/// batch.
pub fn produced_again(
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
    fn a_batch_gets_its_producer_last_and_can_get_another_one() {
        let mut builder = BatchBuilder::new().codec(Codec::Lz4).transactional();
        builder.append(Timestamp(7), Some(b"key"), Some(&[5; 300]), &[]);
        let closed = builder.clone().close().unwrap();
        let known = builder.producer(ProducerId(3), ProducerEpoch(1), 40);
        let first = closed.seal_for(ProducerId(3), ProducerEpoch(1), 40);
        assert_eq!(first, known.build().unwrap());
        let again = produced_again(&first, ProducerId(3), ProducerEpoch(2), 0).unwrap();
        assert!(verify_crc(&again));
        let header = BatchHeader::parse(&again).unwrap();
        assert_eq!(
            (header.producer_epoch, header.base_sequence),
            (ProducerEpoch(2), 0)
        );
        assert!(header.is_transactional());
    }
}
