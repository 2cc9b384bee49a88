//! Repairs a damaged range with the identical bytes fetched from another replica.
//!
//! Called on a disk thread. Only known damaged ranges are overwritten, and only with valid batches
//! that fill the range exactly. A range that recovery skipped or misread is not repaired, because
//! the producer and transaction state would stay wrong.

use std::io::IoSlice;

use crate::StorageError;
use crate::disk::{DiskFile, OpenMode};
use crate::scrub::damage::Damage;
use crate::segment::names::{FileKind, FileName};
use milena_wire::record::{BatchHeader, HEADER_SIZE, batches, verify_crc};

use super::{Log, LogReader, Suspect};

impl Log {
    /// Overwrites a damaged range with `batches` and flushes it. Returns `false` if the range
    /// cannot be repaired or the batches do not fit. Reads resume after the segment's next
    /// inspection.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The range then remains damaged.
    pub fn repair(&self, damage: &Damage, batches: &[u8]) -> Result<bool, StorageError> {
        let may_be = self.shared.view().damages.may_be_repaired(damage);
        if !may_be || !fits(damage, batches) {
            return Ok(false);
        }
        let name = FileName::live(damage.segment, FileKind::Log).to_string();
        let path = self.directory().join(name);
        let file = self.shared.disk.open(&path, OpenMode::Write)?;
        let was_replayed = self
            .shared
            .view()
            .damages
            .replayed
            .contains(&damage.first_offset);
        if was_replayed && !has_same_headers(&*file, damage.position, batches) {
            return Ok(false);
        }
        // The range is unreadable, and the batches are valid and fill it exactly, so no intact byte
        // changes.
        file.write_at(&[IoSlice::new(batches)], damage.position)?;
        self.flush_guard.run(&path, || file.sync_data())?;
        Ok(true)
    }
}

impl LogReader {
    /// Returns the inspection request for the segment that contains `damage`.
    pub fn suspect_of(&self, damage: &Damage) -> Suspect {
        Suspect {
            log: std::sync::Arc::downgrade(&self.pinned().shared),
            segment: damage.segment,
        }
    }
}

/// Whether the file has the headers and markers of `intact`, from which producer state follows.
fn has_same_headers(file: &dyn DiskFile, mut position: u64, intact: &[u8]) -> bool {
    batches(intact).flatten().all(|(header, batch)| {
        let expected = if header.is_control() {
            batch
        } else {
            &batch[..HEADER_SIZE]
        };
        let mut found = vec![0; expected.len()];
        let read = file.read_exact_at(&mut found, position);
        position += batch.len() as u64;
        read.is_ok() && found == expected
    })
}

/// Returns whether `bytes` are valid, ordered batches that match the range's size and offsets.
fn fits(damage: &Damage, bytes: &[u8]) -> bool {
    if u64::try_from(bytes.len()).ok() != damage.end.checked_sub(damage.position) {
        return false;
    }
    let mut next = damage.first_offset;
    let mut follows = |(header, batch): (BatchHeader, &[u8])| {
        let is_next = header.base_offset >= next && verify_crc(batch);
        next = header.next_offset();
        is_next
    };
    let mut found = batches(bytes);
    let are_valid = found.all(|batch| batch.is_ok_and(&mut follows));
    are_valid && found.rest().is_empty() && next <= damage.next_offset
}
