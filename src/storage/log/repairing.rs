//! Putting the right bytes in the place of damaged ones.
//!
//! Another replica has them, byte for byte; whoever asked it calls this on a disk thread. Invariant: only bytes
//! that are known to be damaged are ever written over, and only by whole and right batches that fill
//! their place exactly. A range that a recovery met stays: producers and transactions were read without
//! it.

use std::io::IoSlice;

use crate::StorageError;
use crate::disk::OpenMode;
use crate::scrub::damage::Damage;
use crate::segment::names::{FileKind, FileName};
use milena_wire::record::{BatchHeader, batches, verify_crc};

use super::{Log, LogReader, Suspect};

impl Log {
    /// Writes batches over a damaged range and puts them on the device; whether they fit. The range is
    /// served again once its segment was inspected.
    ///
    /// # Errors
    /// When the file cannot be written. Then the range is as damaged as before.
    pub fn repair(&self, damage: &Damage, batches: &[u8]) -> Result<bool, StorageError> {
        let may_be = self.shared.view().damages.may_be_repaired(damage);
        if !may_be || !fits(damage, batches) {
            return Ok(false);
        }
        let name = FileName::live(damage.segment, FileKind::Log).to_string();
        let path = self.directory().join(name);
        let file = self.shared.disk.open(&path, OpenMode::Write)?;
        file.write_at(&[IoSlice::new(batches)], damage.position)?;
        file.sync_data()?;
        Ok(true)
    }
}

impl LogReader {
    /// A segment of this log, to have it inspected.
    pub fn suspect_of(&self, damage: &Damage) -> Suspect {
        Suspect {
            log: std::sync::Arc::downgrade(&self.pinned().shared),
            segment: damage.segment,
        }
    }
}

/// Whether these are right batches, in order, that can have been in the range and fill it.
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
    let are_right = found.all(|batch| batch.is_ok_and(&mut follows));
    are_right && found.rest().is_empty() && next <= damage.next_offset
}
