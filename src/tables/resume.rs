//! Decides where a table continues in its topic.
//!
//! Invariant: no offset is passed over or read twice unless the user has accepted gaps.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::error::{Result, TableError};
use crate::progress::{Position, Progress, fingerprint};
use crate::worker::{POLL_TIME, STALL_TIME, Source, Worker, stalled};
use milena_client::Consumer;
use milena_registry::client::Transport;
use milena_wire::model::{Offset, TopicPartition};

/// The first offset and the last stable offset of each partition.
pub(crate) type Bounds = BTreeMap<i32, (i64, i64)>;

pub(crate) async fn bounds(consumer: &Consumer, partitions: &[TopicPartition]) -> Result<Bounds> {
    let starts = consumer.beginning_offsets(partitions).await?;
    let ends = consumer.end_offsets(partitions).await?;
    // Retention may have moved the start since, but never beyond the end.
    Ok(starts
        .iter()
        .filter_map(|(name, start)| Some((name.partition, (start.0, ends.get(name)?.0))))
        .collect())
}

/// Describes why a partition with these bounds cannot continue at `next`.
pub(crate) fn gap(index: i32, next: i64, (start, end): (i64, i64)) -> Option<String> {
    if next < start {
        Some(format!(
            "the offsets {next} to {} of partition {index} were deleted before they were copied",
            start - 1
        ))
    } else if next > end {
        Some(format!(
            "partition {index} was truncated: it ends at offset {end}, and the table at offset {next}"
        ))
    } else {
        None
    }
}

impl<T: Transport> Worker<T> {
    /// Returns the positions from which to read. `accept` gets each gap, and fails to refuse it.
    pub(crate) async fn resume(
        &self,
        source: &Source,
        bounds: &Bounds,
        committed: &Progress,
        accept: &dyn Fn(String) -> Result<()>,
    ) -> Result<Progress> {
        let is_new = committed.partitions.is_empty();
        let continues = !is_new
            && (committed.source == source.ids || self.is_copy(source, bounds, committed).await?);
        if !(is_new || continues) {
            let (cluster, id) = &committed.source;
            accept(format!(
                "the table is from the topic with id {id} in the cluster {cluster}, and the present topic, with id {}, does not have its last records",
                source.ids.1
            ))?;
        }
        let mut partitions = BTreeMap::new();
        for (index, (start, end)) in bounds {
            let mut position = Position::at(*start);
            if continues {
                position = committed
                    .partitions
                    .get(index)
                    .copied()
                    .unwrap_or(Position::at(0));
            }
            if let Some(gap) = gap(*index, position.next_offset, (*start, *end)) {
                accept(gap)?;
                position = Position::at(position.next_offset.min(*end).max(*start));
            }
            partitions.insert(*index, position);
        }
        // A broker with old metadata would make the table forget a partition, and later copy it again.
        if continues
            && committed
                .partitions
                .keys()
                .any(|index| !partitions.contains_key(index))
        {
            return Err(TableError::Unavailable(
                "the source lists fewer partitions than the table has".to_owned(),
            ));
        }
        Ok(Progress {
            source: source.ids.clone(),
            partitions,
        })
    }

    /// Whether a topic with other ids is a copy of the table's source, such as a promoted mirror: it has
    /// the last row of some partition, and no other record in the place of one.
    async fn is_copy(&self, source: &Source, bounds: &Bounds, progress: &Progress) -> Result<bool> {
        let consumer = self.consumer(true)?;
        let mut has_match = false;
        for partition in &source.partitions {
            let row = progress
                .partitions
                .get(&partition.partition)
                .and_then(|position| position.last_row);
            let is_present = |(offset, _): &(i64, u32)| {
                bounds
                    .get(&partition.partition)
                    .is_some_and(|(start, end)| (start..end).contains(&offset))
            };
            let Some(row) = row.filter(is_present) else {
                continue;
            };
            consumer.assign([partition.clone()]).await?;
            consumer.seek(partition, Offset(row.0)).await?;
            let deadline = Instant::now() + STALL_TIME;
            // Retention or compaction may have removed it.
            while consumer.position(partition).await?.0 <= row.0 {
                match consumer
                    .poll(POLL_TIME)
                    .await?
                    .iter()
                    .find(|record| record.offset.0 == row.0)
                {
                    Some(record) if fingerprint(record) == row => has_match = true,
                    Some(_) => return Ok(false),
                    None if Instant::now() > deadline => return Err(stalled()),
                    None => {}
                }
            }
        }
        Ok(has_match
            && progress
                .partitions
                .keys()
                .all(|index| bounds.contains_key(index)))
    }
}
