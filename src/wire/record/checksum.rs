//! Incremental verification of a batch's checksum.
//!
//! Used to check segments without holding a whole batch in memory. The result equals that of
//! `verify_crc`.

use super::batch_header::{BatchHeader, CRC_COVERS_FROM};

/// Returns the CRC-32C of some bytes.
#[doc(hidden)]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// A running CRC-32C over the bytes of one batch.
pub struct BatchChecksum {
    digest: crc_fast::Digest,
}

impl std::fmt::Debug for BatchChecksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BatchChecksum")
    }
}

impl Default for BatchChecksum {
    fn default() -> BatchChecksum {
        BatchChecksum::new()
    }
}

impl BatchChecksum {
    /// The position in a batch of the first byte that the checksum covers.
    pub const COVERS_FROM: usize = CRC_COVERS_FROM;

    /// Creates a checksum over no bytes.
    pub fn new() -> BatchChecksum {
        BatchChecksum {
            digest: crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi),
        }
    }

    /// Adds the next bytes of the batch, starting at [`Self::COVERS_FROM`].
    pub fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    /// Whether the checksum of the bytes so far equals the one in `header`.
    pub fn fits(&self, header: &BatchHeader) -> bool {
        self.digest.finalize() == u64::from(header.crc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Timestamp;
    use crate::record::{BatchBuilder, verify_crc};

    #[test]
    fn incremental_checksum_agrees_with_verify_crc() {
        let mut builder = BatchBuilder::new();
        builder.append(Timestamp(7), Some(b"key"), Some(&[5; 300]), &[]);
        let mut batch = builder.build().unwrap().to_vec();
        let header = BatchHeader::parse(&batch).unwrap();
        let fits = |batch: &[u8]| {
            let mut checksum = BatchChecksum::new();
            for piece in batch[BatchChecksum::COVERS_FROM..].chunks(13) {
                checksum.update(piece);
            }
            checksum.fits(&header)
        };
        assert!(fits(&batch) && verify_crc(&batch));
        batch[200] ^= 4;
        assert!(!fits(&batch) && !verify_crc(&batch));
    }
}
