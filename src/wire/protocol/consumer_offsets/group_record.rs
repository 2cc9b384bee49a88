//! [`GroupRecord`]: a record of any group type.
//!
//! [`Record`] is exhaustive and cannot gain variants, so each newer group type has a record type of
//! its own, and a variant here.

use std::sync::Arc;

use super::Record;
use super::key::Key;
use super::share::ShareRecord;
use super::streams::StreamsRecord;

/// A record of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum GroupRecord {
    /// A committed offset, or a record of a classic or consumer group.
    Base(Record),
    /// A record of a share group.
    Share(ShareRecord),
    /// A record of a streams group.
    Streams(StreamsRecord),
}

impl GroupRecord {
    /// Whether the record deletes its key.
    pub fn is_tombstone(&self) -> bool {
        match self {
            GroupRecord::Base(record) => record.is_tombstone(),
            GroupRecord::Share(record) => record.is_tombstone(),
            GroupRecord::Streams(record) => record.is_tombstone(),
        }
    }

    /// Returns the group id in the record's key.
    pub fn group(&self) -> &Arc<str> {
        match self {
            GroupRecord::Base(record) => record.group(),
            GroupRecord::Share(record) => record.group(),
            GroupRecord::Streams(record) => record.group(),
        }
    }

    /// Returns a close upper bound for the size of the encoded key, in bytes.
    pub fn key_bytes_max(&self) -> usize {
        self.key().bytes_max()
    }

    pub(super) fn key(&self) -> Key<'_> {
        match self {
            GroupRecord::Base(record) => Key::of(record),
            GroupRecord::Share(record) => record.key(),
            GroupRecord::Streams(record) => record.key(),
        }
    }
}

impl From<Record> for GroupRecord {
    fn from(record: Record) -> GroupRecord {
        GroupRecord::Base(record)
    }
}

impl From<ShareRecord> for GroupRecord {
    fn from(record: ShareRecord) -> GroupRecord {
        GroupRecord::Share(record)
    }
}

impl From<StreamsRecord> for GroupRecord {
    fn from(record: StreamsRecord) -> GroupRecord {
        GroupRecord::Streams(record)
    }
}
