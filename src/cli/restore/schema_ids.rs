//! Chooses `milena.registry.id.min` for a restored cluster, whose records may use lost schema ids.
//!
//! Invariant: a later restore of the same backup starts higher, by one id per second.

use super::records::configs;
use super::{Contents, RestoreError};
use milena_config::registry::ID_MIN;
use milena_metadata::internal_topics::SCHEMAS;
use milena_metadata::recovery::seconds_since_2026;
use milena_metadata::{MetadataRecord, ResourceKind};
use milena_registry::Registry;
use milena_tier::Tier;
use milena_wire::model::{Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecords;

/// It must cover the gap that the registry itself leaves, which is the same for every restore.
const MARGIN: i64 = 100_000;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// Returns the records that raise the lowest new schema id.
pub(super) async fn skip(
    tier: &Tier,
    contents: &Contents,
    now: Timestamp,
) -> Result<Vec<MetadataRecord>, RestoreError> {
    let backup = &contents.backup;
    let configured: i32 = backup
        .broker_defaults
        .get(ID_MIN)
        .and_then(|it| it.trim().parse().ok())
        .unwrap_or(0);
    let highest = configured.max(highest_stored(tier, contents).await?);
    let id = first_id(highest, Timestamp(backup.time_ms), now);
    let values = [(ID_MIN.to_owned(), id.to_string())].into();
    Ok(configs(ResourceKind::Broker, "", &values).collect())
}

fn first_id(highest: i32, backup_time: Timestamp, now: Timestamp) -> i64 {
    let age = (seconds_since_2026(now) - seconds_since_2026(backup_time)).max(0);
    seconds_since_2026(now)
        .max(i64::from(highest) + 1 + MARGIN + age)
        .min(i32::MAX.into())
}

/// Returns the highest id in the snapshot of `_schemas`, or 0.
async fn highest_stored(tier: &Tier, contents: &Contents) -> Result<i32, RestoreError> {
    let topic = contents.topics.iter().find(|it| it.topic.name == SCHEMAS);
    let Some((topic_id, snapshot)) =
        topic.and_then(|it| Some((it.topic.id, it.snapshots.get(&0)?)))
    else {
        return Ok(0);
    };
    let stored = tier.partition(topic_id, 0);
    let partition = TopicPartition::new(SCHEMAS, 0);
    let mut highest = 0;
    for part in &snapshot.parts {
        let bytes = stored
            .read_snapshot_part(part)
            .await
            .map_err(RestoreError::Snapshot)?;
        let offsets = snapshot.start..snapshot.end;
        // An unreadable record must not prevent the restore. The running registry reports it.
        for record in
            ConsumerRecords::new(&partition, bytes, offsets, DECOMPRESSED_BYTES_MAX).flatten()
        {
            // Each record is replayed alone, so that the schemas do not stay in memory.
            let mut registry = Registry::default();
            let key = record.key.unwrap_or_default();
            let _ = registry.replay(record.offset.0, &key, record.value.as_deref());
            highest = registry.highest_id().max(highest);
        }
    }
    Ok(highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_starts_higher_whatever_the_ids_in_the_backup() {
        let time = |seconds: i64| Timestamp((1_797_225_600 + seconds) * 1_000);
        for highest in [0, 7, 29_999_000, 1_000_000_000] {
            let first = first_id(highest, time(0), time(10));
            assert!(first > i64::from(highest) + MARGIN);
            assert_eq!(first_id(highest, time(0), time(70)), first + 60);
        }
        assert_eq!(first_id(i32::MAX, time(0), time(0)), i64::from(i32::MAX));
    }
}
