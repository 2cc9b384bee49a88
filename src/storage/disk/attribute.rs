//! The meanings of the one extended attribute that a file can have.
//!
//! The kind of file determines the meaning. Invariant: a missing attribute only omits a check, because
//! a copy, an earlier release or the file system may not keep it.

use super::DiskFile;

/// What the attribute of a file stands for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Attribute {
    /// Of a small file or a `.txnindex`: the length and CRC of its content (`checked_file`).
    Checksum,
    /// Of a compacted segment's `.index`: the first batch's offset and the CRC of the entries
    /// (`offset_index`).
    IndexChecksum,
    /// Of a `.timeindex`: the first offset of an accepted gap before its segment.
    AcceptedGapStart,
    /// Of a `.log` file: which segments have aborted transactions (`transaction_index::mark`).
    AbortMark,
    /// Of the journal: the length that the broker has given it.
    JournalLength,
}

impl Attribute {
    pub(crate) fn get(self, file: &dyn DiskFile) -> Option<u64> {
        debug_assert!(self.suits(file), "{self:?} of {}", file.path().display());
        file.attribute()
    }

    pub(crate) fn set(self, file: &dyn DiskFile, value: u64) {
        debug_assert!(self.suits(file), "{self:?} of {}", file.path().display());
        file.set_attribute(value);
    }

    /// Whether the file's name, which may have a further suffix, is of this kind.
    fn suits(self, file: &dyn DiskFile) -> bool {
        let part = match self {
            Attribute::Checksum => "",
            Attribute::IndexChecksum => ".index",
            Attribute::AcceptedGapStart => ".timeindex",
            Attribute::AbortMark => ".log",
            Attribute::JournalLength => crate::journal::JOURNAL_FILE,
        };
        let name = file.path().file_name();
        name.is_some_and(|name| name.to_string_lossy().contains(part))
    }
}
