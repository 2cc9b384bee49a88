//! How far a table has copied its topic.
//!
//! It is stored twice. A rollback restores only the snapshot's summary, and the expiry by another
//! engine can leave only the table's property.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{Result, TableError, unreadable};
use crate::metadata::Metadata;
use milena_wire::model::{LeaderEpoch, Timestamp};
use milena_wire::record::ConsumerRecord;

pub(crate) const KEY: &str = "milena.progress";
/// The sequence number of the snapshot that the property describes.
pub(crate) const SEQUENCE_KEY: &str = "milena.progress.sequence";

/// The next offset of each partition.
pub type Offsets = BTreeMap<i32, i64>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The ids of the source's cluster and topic.
    pub source: (String, String),
    pub partitions: BTreeMap<i32, Position>,
}

/// A tuple, because each snapshot has one for each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct Position {
    pub next_offset: i64,
    /// The leader epoch of the previous offset, by which the source detects a truncation.
    pub leader_epoch: i32,
    /// The offset and the checksum of the last row, by which a copy of the topic is recognized.
    pub last_row: Option<(i64, u32)>,
    /// The latest timestamp of the rows, by which replaced records are recognized after compaction.
    pub timestamp_max: i64,
}

#[derive(Serialize, Deserialize)]
struct Stored(
    i64,
    i32,
    Option<(i64, u32)>,
    #[serde(default = "unknown_timestamp")] i64,
);

/// No record is later than this, so none counts as replaced.
fn unknown_timestamp() -> i64 {
    i64::MAX
}

impl From<Stored> for Position {
    fn from(Stored(next_offset, leader_epoch, last_row, timestamp_max): Stored) -> Position {
        Position {
            next_offset,
            leader_epoch,
            last_row,
            timestamp_max,
        }
    }
}

impl From<Position> for Stored {
    fn from(position: Position) -> Stored {
        Stored(
            position.next_offset,
            position.leader_epoch,
            position.last_row,
            position.timestamp_max,
        )
    }
}

impl Progress {
    pub(crate) fn offsets(&self) -> Offsets {
        self.partitions
            .iter()
            .map(|(index, position)| (*index, position.next_offset))
            .collect()
    }

    /// Returns the default if the table has no records from a worker.
    pub(crate) fn of(metadata: &Metadata) -> Result<Progress> {
        let summary = metadata
            .ancestors()
            .find_map(|snapshot| snapshot.summary.get(KEY));
        let property = metadata
            .properties
            .get(KEY)
            .filter(|_| metadata.current().is_some());
        let sequence_number = metadata.current().map(|snapshot| snapshot.sequence_number);
        if summary.is_none()
            && property.is_some()
            && sequence_number < metadata.number(SEQUENCE_KEY)
        {
            let reason = "the table was rolled back to a snapshot whose offsets have expired; undo that, or drop the table";
            return Err(TableError::Invalid(reason.to_owned()));
        }
        summary
            .or(property)
            .map_or(Ok(Progress::default()), |json| {
                serde_json::from_str(json).map_err(|error| unreadable(KEY, error))
            })
    }
}

/// Returns the progress of earlier snapshots, at distances that double.
pub(crate) fn history(metadata: &Metadata) -> Vec<Progress> {
    let summaries = metadata
        .ancestors()
        .filter_map(|snapshot| snapshot.summary.get(KEY));
    let sample = summaries
        .enumerate()
        .filter(|(age, _)| age.is_power_of_two());
    Vec::from_iter(sample.filter_map(|(_, json)| serde_json::from_str(json).ok()))
}

impl Position {
    /// Returns a position with no record before it.
    pub(crate) fn at(next_offset: i64) -> Position {
        Position {
            next_offset,
            leader_epoch: LeaderEpoch::NONE.0,
            last_row: None,
            timestamp_max: Timestamp::NONE.0,
        }
    }

    pub(crate) fn after(record: &ConsumerRecord) -> Position {
        Position {
            next_offset: record.offset.0 + 1,
            leader_epoch: record.leader_epoch.0,
            last_row: Some((record.offset.0, record.fingerprint())),
            timestamp_max: record.timestamp.0,
        }
    }

    /// Whether the table's records are known to be from earlier leader epochs than this one.
    pub(crate) fn precedes(&self, leader_epoch: i32) -> bool {
        (0..leader_epoch).contains(&self.leader_epoch)
    }

    /// Moves past the next records of the partition.
    pub(crate) fn advance(&mut self, run: &[ConsumerRecord]) {
        if let Some(last) = run.last() {
            let timestamps = run.iter().map(|record| record.timestamp.0);
            *self = Position {
                timestamp_max: timestamps.fold(self.timestamp_max, i64::max),
                ..Position::after(last)
            };
        }
    }
}
