//! Finds the latest record of each key, in a first pass over the records.
//!
//! Within a partition, the highest offset is the latest. If a key is in several partitions, the
//! timestamps of those records decide. Invariant: the memory depends only on the number of keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::ConsumerRecord;

/// The note for a search of committed records that has ended before the end of a partition.
pub const OPEN_TRANSACTION: &str = "A transaction is open, so the records from its start on are left out. A key may have a newer record there.";

/// The records have more keys than a search may remember.
#[derive(Debug, thiserror::Error)]
#[error("The records have more than {0} different keys. Select a partition or a shorter time.")]
pub struct TooManyKeys(usize);

/// The state of the first pass.
pub struct KeyIndex {
    keys_max: usize,
    topics: Topics,
    /// The last record of each key in each partition, by the digest of its topic and key.
    last: BTreeMap<([u64; 2], i32), (Timestamp, u32, Offset)>,
    keyless: u64,
}

/// A number for each topic.
type Topics = BTreeMap<Arc<str>, u32>;

/// The positions of the latest records.
pub struct LatestRecords {
    topics: Topics,
    /// The topic, partition and offset of each, in that order.
    positions: Vec<(u32, i32, Offset)>,
    keyless: u64,
}

impl KeyIndex {
    pub fn new(keys_max: usize) -> KeyIndex {
        KeyIndex {
            keys_max,
            topics: Topics::new(),
            last: BTreeMap::new(),
            keyless: 0,
        }
    }

    /// Adds a record. Those of each partition must be added in the order of their offsets.
    pub fn add(&mut self, record: &ConsumerRecord) -> Result<(), TooManyKeys> {
        let Some(key) = &record.key else {
            self.keyless += 1;
            return Ok(());
        };
        let unused = self.topics.len() as u32;
        let topic = *self
            .topics
            .entry(Arc::clone(&record.topic))
            .or_insert(unused);
        let digest = [0_u8, 1].map(|half| {
            let mut hasher = DefaultHasher::new();
            (half, topic, key).hash(&mut hasher);
            hasher.finish()
        });
        self.last.insert(
            (digest, record.partition),
            (record.timestamp, topic, record.offset),
        );
        if self.last.len() > self.keys_max {
            return Err(TooManyKeys(self.keys_max));
        }
        Ok(())
    }

    pub fn finish(self) -> LatestRecords {
        let mut positions = Vec::new();
        let mut newest = None;
        for ((digest, partition), (time, topic, offset)) in self.last {
            match newest {
                Some((other, later)) if other == digest && later > time => continue,
                Some((other, _)) if other == digest => drop(positions.pop()),
                _ => {}
            }
            newest = Some((digest, time));
            positions.push((topic, partition, offset));
        }
        positions.sort_unstable();
        LatestRecords {
            topics: self.topics,
            positions,
            keyless: self.keyless,
        }
    }
}

impl LatestRecords {
    pub fn contains(&self, record: &ConsumerRecord) -> bool {
        self.topics.get(&record.topic).is_some_and(|topic| {
            let position = (*topic, record.partition, record.offset);
            self.positions.binary_search(&position).is_ok()
        })
    }

    /// Returns the number of keys.
    pub fn count(&self) -> usize {
        self.positions.len()
    }

    /// Returns a sentence about the records without a key, if there were any.
    pub fn note(&self) -> Option<String> {
        (self.keyless > 0).then(|| format!("Records without a key are left out: {}.", self.keyless))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_view::record;

    #[test]
    fn offsets_decide_within_a_partition_and_timestamps_between_partitions() {
        let records = [
            ("a", 0, 9, false),
            ("a", 0, 1, false),
            ("a", 1, 5, true),
            ("a", 2, 4, false),
            ("b", 0, 7, false),
            ("b", 0, 3, true),
        ];
        let records = (0..)
            .zip(records)
            .map(|(offset, (key, partition, time, is_latest))| {
                let mut record = record(Some(key), None);
                record.partition = partition;
                record.offset = Offset(offset);
                record.timestamp = Timestamp(time);
                (record, is_latest)
            });
        let mut index = KeyIndex::new(4);
        for (record, _) in records.clone() {
            index.add(&record).unwrap();
        }
        index.add(&record(None, None)).unwrap();
        let latest = index.finish();
        for (record, is_latest) in records {
            assert_eq!(latest.contains(&record), is_latest, "{}", record.offset);
        }
        assert!(latest.note().is_some());
        assert!(KeyIndex::new(0).add(&record(Some("a"), None)).is_err());
    }
}
