//! Decides where a table continues in its topic.
//!
//! Invariant: no offset is passed over or read twice unless the user has accepted gaps.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::digests::Windows;
use crate::error::{Result, TableError};
use crate::metadata::Metadata;
use crate::progress::{Position, Progress, fingerprint, history};
use crate::table::Table;
use crate::worker::{POLL_TIME, STALL_TIME, Source, Worker, stalled};
use milena_client::Consumer;
use milena_registry::client::Transport;
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The first offset and the last stable offset of each partition.
pub(crate) type Bounds = BTreeMap<i32, (i64, i64)>;

pub(crate) async fn bounds(consumer: &Consumer, partitions: &[TopicPartition]) -> Result<Bounds> {
    let starts = consumer.beginning_offsets(partitions).await?;
    let ends = consumer.end_offsets(partitions).await?;
    let pair = |(name, start): (&TopicPartition, &Offset)| {
        Some((name.partition, (start.0, ends.get(name)?.0)))
    };
    Ok(starts.iter().filter_map(pair).collect())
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

/// Compares pairs of a cluster id and a topic id. A topic keeps its id in a restored cluster, and old
/// brokers report the id zero.
fn is_same_topic(table: &(String, String), source: &(String, String)) -> bool {
    table == source || table.1 == source.1 && source.1 != TopicId::default().to_string()
}

impl<T: Transport> Worker<T> {
    /// Returns the positions from which to read. `accept` gets each gap, and fails to refuse it.
    pub(crate) async fn resume(
        &self,
        source: &Source,
        bounds: &Bounds,
        (committed, table): (&Progress, &Table<'_>),
        accept: &dyn Fn(String) -> Result<()>,
    ) -> Result<Progress> {
        let is_new = committed.partitions.is_empty();
        let has_partitions = committed
            .partitions
            .keys()
            .all(|index| bounds.contains_key(index));
        let last_rows = self.compare_last_rows(source, bounds, committed).await?;
        let is_same = is_same_topic(&committed.source, &source.ids);
        // A mirror has another id.
        let is_copy = !is_same
            && has_partitions
            && (last_rows.values().any(|is_equal| *is_equal)
                || self
                    .has_earlier_rows(source, bounds, table.metadata())
                    .await?);
        let continues = !is_new && (is_same || is_copy);
        if continues && !has_partitions {
            return Err(TableError::Unavailable(
                "the source lists fewer partitions than the table has".to_owned(),
            ));
        }
        if !(is_new || continues) {
            let (cluster, id) = &committed.source;
            accept(format!(
                "the table is from the topic with id {id} in the cluster {cluster}, and the present topic, with id {}, does not have its last records, so it would be copied from its start",
                source.ids.1
            ))?;
        }
        let mut partitions = BTreeMap::new();
        let mut interrupted = Vec::new();
        for (index, (start, end)) in bounds {
            let mut position = Position::at(*start);
            if continues {
                position = committed
                    .partitions
                    .get(index)
                    .copied()
                    .unwrap_or(Position::at(0));
            }
            // A log that has returned from a backup can reuse its leader epochs.
            let replaced = position
                .last_row
                .filter(|_| last_rows.get(index) == Some(&false));
            let replaced = replaced.map(|(offset, _)| format!("partition {index} was truncated: it has another record at offset {offset} than the table, or one after it that the table lacks"));
            if let Some(gap) = gap(*index, position.next_offset, (*start, *end)).or(replaced) {
                accept(gap)?;
                interrupted.push(*index);
            }
            partitions.insert(*index, position);
        }
        let mut progress = Progress {
            source: source.ids.clone(),
            partitions,
        };
        self.pass_gaps(source, bounds, (&mut progress, table), &interrupted)
            .await?;
        Ok(progress)
    }

    /// Moves the `interrupted` partitions to the first of their records that the table lacks.
    pub(crate) async fn pass_gaps(
        &self,
        source: &Source,
        bounds: &Bounds,
        (progress, table): (&mut Progress, &Table<'_>),
        interrupted: &[i32],
    ) -> Result<()> {
        let Some(name) = source.partitions.first() else {
            return Ok(());
        };
        let mut suspects = Windows::new();
        for index in interrupted {
            if let Some(((start, end), position)) =
                bounds.get(index).zip(progress.partitions.get(index))
            {
                let next = position.next_offset.min(*end).max(*start);
                suspects.insert((*index).into(), *start..next);
            }
        }
        let search = Box::pin(self.first_uncopied(&name.topic, table, suspects));
        for (index, offset) in search.await? {
            progress.partitions.insert(index, Position::at(offset));
        }
        Ok(())
    }

    /// Whether the topic has a last row of an earlier snapshot, as a mirror that was behind does.
    async fn has_earlier_rows(
        &self,
        source: &Source,
        bounds: &Bounds,
        metadata: &Metadata,
    ) -> Result<bool> {
        for earlier in history(metadata) {
            let last_rows = self.compare_last_rows(source, bounds, &earlier).await?;
            if last_rows.values().any(|is_equal| *is_equal) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns for each partition whether its last record before the position equals the table's last
    /// row. Omits those that have no record from that row on, as after retention or compaction.
    pub(crate) async fn compare_last_rows(
        &self,
        source: &Source,
        bounds: &Bounds,
        progress: &Progress,
    ) -> Result<BTreeMap<i32, bool>> {
        // The offsets after the row had only markers and aborted records when they were read.
        let last_row = |name: &TopicPartition| {
            let position = progress.partitions.get(&name.partition)?;
            let row = position.last_row?;
            let (start, end) = bounds.get(&name.partition)?;
            let offsets = row.0.max(*start)..position.next_offset.min(*end);
            (!offsets.is_empty()).then(|| (name.clone(), (offsets, row)))
        };
        let mut pending = BTreeMap::from_iter(source.partitions.iter().filter_map(last_row));
        let mut results = BTreeMap::new();
        let consumer = self.consumer("earliest", 16 << 10)?;
        consumer.assign(pending.keys().cloned()).await?;
        for (name, (offsets, _)) in &pending {
            consumer.seek(name, Offset(offsets.start)).await?;
        }
        let mut deadline = Instant::now() + STALL_TIME;
        while !pending.is_empty() {
            for record in consumer.poll(POLL_TIME).await? {
                let name = TopicPartition::new(&*record.topic, record.partition);
                let expected = pending.get(&name);
                if let Some((_, row)) =
                    expected.filter(|(offsets, _)| offsets.contains(&record.offset.0))
                {
                    results.insert(record.partition, fingerprint(&record) == *row);
                }
            }
            for (name, (position, _)) in consumer.positions().await? {
                let Some((offsets, _)) = pending.get_mut(&name) else {
                    continue;
                };
                if position.0 > offsets.start {
                    offsets.start = position.0;
                    deadline = Instant::now() + STALL_TIME;
                }
                if offsets.is_empty() {
                    pending.remove(&name);
                    consumer.pause(&[name]).await?;
                }
            }
            if Instant::now() > deadline {
                return Err(stalled());
            }
        }
        Ok(results)
    }
}
