//! Verifies the small files whose formats have no checksum, such as Kafka's checkpoints.
//!
//! The checksum is an extended attribute, so the formats stay, and a rename replaces both at once.
//! It covers the length that the file had when it was set. Invariant: a file without one, as from
//! Kafka, an earlier release or an archive, is accepted.

use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};

use crate::StorageError;
use crate::disk::{Attribute, Disk, OpenMode, read_whole};
use milena_wire::codec::digest;
use milena_wire::model::shown_path;

/// The largest file in which a flipped bit is searched. The search takes quadratic time.
const CORRECTED_BYTES_MAX: usize = 8 << 10;

/// The content of a file, and the checksum that it should have.
pub(crate) struct CheckedFile {
    pub(crate) bytes: Vec<u8>,
    pub(crate) checksum: Option<u64>,
}

/// Whether `bytes` start with the content from which `checksum` was computed.
pub(crate) fn matches(bytes: &[u8], checksum: u64) -> bool {
    let covered = bytes.get(..(checksum >> 32) as usize);
    covered.is_some_and(|covered| digest(covered) == checksum)
}

/// Returns the checksum of a content after `appended` was added to it. That of no content is 0.
pub(crate) fn extend(checksum: u64, appended: &[u8]) -> u64 {
    let state = u64::from(!(checksum as u32));
    let mut crc = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, state);
    crc.update(appended);
    let length = (checksum >> 32) + appended.len() as u64;
    (length << 32) | u64::from(crc.finalize() as u32)
}

impl CheckedFile {
    /// Returns `None` if the file does not exist.
    pub(crate) fn read(
        disk: &dyn Disk,
        path: &Path,
        length_max: usize,
    ) -> Result<Option<CheckedFile>, StorageError> {
        let file = match disk.open(path, OpenMode::Read) {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        // In this order, a concurrent append cannot look like damage.
        let checksum = Attribute::Checksum.get(&*file);
        let bytes = read_whole(&*file, length_max)?;
        Ok(Some(CheckedFile { bytes, checksum }))
    }

    /// Returns the checksum if the content does not match it.
    pub(crate) fn mismatch(&self) -> Option<u64> {
        self.checksum.filter(|it| !matches(&self.bytes, *it))
    }

    /// Undoes the flip of one bit, if that explains the mismatch.
    fn correct_bit(&mut self) -> bool {
        let is_small = self.bytes.len() <= CORRECTED_BYTES_MAX;
        for bit in (0..self.bytes.len() * 8).take_while(|_| is_small) {
            self.bytes[bit / 8] ^= 1 << (bit % 8);
            if self.mismatch().is_none() {
                return true;
            }
            self.bytes[bit / 8] ^= 1 << (bit % 8);
        }
        false
    }
}

/// Reads a file that only the broker writes. Returns `None` if it does not exist, and
/// [`StorageError::Corrupt`] if its content has changed. Damage never makes a file longer, so a
/// longer one has been rewritten by another program, and is left to its parser.
pub(crate) fn read(
    disk: &dyn Disk,
    path: &Path,
    length_max: usize,
) -> Result<Option<Vec<u8>>, StorageError> {
    match CheckedFile::read(disk, path, length_max)? {
        Some(file)
            if file
                .mismatch()
                .is_some_and(|it| file.bytes.len() as u64 <= it >> 32) =>
        {
            Err(StorageError::corrupt(path, "its checksum is wrong"))
        }
        file => Ok(file.map(|file| file.bytes)),
    }
}

/// Reads a file that operators may edit, and from which nothing can be rebuilt. One flipped bit is
/// corrected, and any other change counts as an edit.
pub(crate) fn read_editable(
    disk: &dyn Disk,
    path: &Path,
    length_max: usize,
) -> Result<Option<Vec<u8>>, StorageError> {
    let Some(mut file) = CheckedFile::read(disk, path, length_max)? else {
        return Ok(None);
    };
    if file.mismatch().is_some() && file.correct_bit() {
        log::warn!(
            "{} differs by one bit from what was written, and that change is ignored; if it is an edit, replace the file with a copy of it",
            shown_path(path)
        );
    }
    Ok(Some(file.bytes))
}

/// Returns the correct content of a file that has one flipped bit.
pub(crate) fn corrected(disk: &dyn Disk, path: &Path) -> Option<Vec<u8>> {
    let mut file = CheckedFile::read(disk, path, CORRECTED_BYTES_MAX).ok()??;
    (file.mismatch().is_some() && file.correct_bit()).then_some(file.bytes)
}

/// Replaces a file that has one flipped bit with its correct content.
pub(crate) fn restore_bit(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    corrected(disk, path).map_or(Ok(()), |bytes| disk.write_file_atomically(path, &bytes))
}

/// Converts the result of a read into text.
pub(crate) fn to_text(path: &Path, bytes: Option<Vec<u8>>) -> Result<Option<String>, StorageError> {
    let text = bytes.map(String::from_utf8).transpose();
    text.map_err(|_| StorageError::corrupt(path, "it is not UTF-8 text"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::seeded::SeededDisk;

    const TEXT: &[u8] = b"0\n1\norders 0 100\n";

    #[test]
    fn an_extended_checksum_equals_that_of_the_whole_content() {
        for at in 0..TEXT.len() {
            assert_eq!(extend(digest(&TEXT[..at]), &TEXT[at..]), digest(TEXT));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected_and_an_editable_file_is_restored() {
        let disk = SeededDisk::new(1);
        let path = Path::new("/file");
        disk.write_file_atomically(path, TEXT).unwrap();
        for bit in 0..TEXT.len() * 8 {
            disk.flip_bit(path, bit / 8, (bit % 8) as u8);
            assert!(read(&disk, path, 100).is_err());
            assert_eq!(read_editable(&disk, path, 100).unwrap().unwrap(), TEXT);
            restore_bit(&disk, path).unwrap();
            assert_eq!(read(&disk, path, 100).unwrap().unwrap(), TEXT);
        }
    }

    #[test]
    fn an_edit_and_a_copy_without_a_checksum_are_accepted() {
        let disk = SeededDisk::new(1);
        let path = Path::new("/file");
        disk.write_file_atomically(path, TEXT).unwrap();
        disk.open(path, OpenMode::Write)
            .unwrap()
            .truncate(2)
            .unwrap();
        assert!(read(&disk, path, 100).is_err());
        assert_eq!(read_editable(&disk, path, 100).unwrap().unwrap(), b"0\n");
        assert_eq!(
            read(&disk.copy(|_| true), path, 100).unwrap().unwrap(),
            b"0\n"
        );
    }
}
