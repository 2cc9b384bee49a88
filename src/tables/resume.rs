//! Decides where a table continues in its topic.
//!
//! Invariant: no offset is passed over or read twice unless the user has accepted gaps.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::digests::{Windows, offset_limit};
use crate::error::{Result, TableError};
use crate::metadata::Metadata;
use crate::progress::{Position, Progress, fingerprint, history};
use crate::table::Table;
use crate::worker::{POLL_TIME, STALL_TIME, Source, Worker, stalled};
use milena_client::{Consumer, IsolationLevel, OffsetSpec};
use milena_registry::client::Transport;
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The first offset and the last stable offset of each partition.
pub(crate) type Bounds = BTreeMap<i32, (i64, i64)>;

/// What a partition has in the place of the table's last row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastRow {
    Equal,
    Different,
    /// No record, as after compaction, or the table knows no last row. Only its rows can then show a gap.
    Absent,
}

pub(crate) type LastRows = BTreeMap<i32, LastRow>;

/// The offsets and last records of a topic, with which a table's positions are compared.
pub(crate) struct Comparison<'a> {
    pub bounds: &'a Bounds,
    pub last_rows: &'a LastRows,
}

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

fn has_equal(last_rows: &LastRows) -> bool {
    last_rows.values().any(|row| *row == LastRow::Equal)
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
            && (has_equal(&last_rows)
                || self
                    .has_earlier_rows(source, bounds, table.metadata())
                    .await?);
        let continues = !is_new && (is_same || is_copy);
        if continues && !has_partitions {
            return Err(TableError::Unavailable(
                "the source lists fewer partitions than the table has; after a restore, add them again".to_owned(),
            ));
        }
        if !(is_new || continues) {
            let (cluster, id) = &committed.source;
            accept(format!(
                "the table is from the topic with id {id} in the cluster {cluster}, and the present topic, with id {}, does not have its last records, so it would be copied from its start",
                source.ids.1
            ))?;
        }
        let position = |(index, (start, _)): (&i32, &(i64, i64))| {
            let known = committed.partitions.get(index).copied();
            let position = if continues {
                known.unwrap_or(Position::at(0))
            } else {
                Position::at(*start)
            };
            (*index, position)
        };
        let mut progress = Progress {
            source: source.ids.clone(),
            partitions: bounds.iter().map(position).collect(),
        };
        let comparison = Comparison {
            bounds,
            last_rows: &if continues {
                last_rows
            } else {
                LastRows::new()
            },
        };
        self.pass_gaps(source, comparison, (&mut progress, table), accept)
            .await?;
        Ok(progress)
    }

    /// Gives each gap to `accept`, and moves its partition to the first record that the table lacks.
    pub(crate) async fn pass_gaps(
        &self,
        source: &Source,
        Comparison { bounds, last_rows }: Comparison<'_>,
        (progress, table): (&mut Progress, &Table<'_>),
        accept: &dyn Fn(String) -> Result<()>,
    ) -> Result<()> {
        let Some(first) = source.partitions.first() else {
            return Ok(());
        };
        let mut truncated = Windows::new();
        let mut doubtful = Windows::new();
        for (index, position) in &mut progress.partitions {
            let Some(&(start, end)) = bounds.get(index) else {
                continue;
            };
            let next = position.next_offset;
            if next > end {
                let name = TopicPartition::new(&*first.topic, *index);
                self.require_stable(name).await?;
            }
            let last_row = last_rows.get(index);
            // A log that has returned from a backup can reuse its leader epochs.
            let replaced = position
                .last_row
                .filter(|_| last_row == Some(&LastRow::Different));
            let replaced = replaced.map(|(offset, _)| format!("partition {index} was truncated: it has another record at offset {offset} than the table, or one after it that the table lacks"));
            if let Some(gap) = gap(*index, next, (start, end)).or(replaced) {
                accept(gap)?;
                *position = Position::at(start);
                truncated.extend((next >= start).then_some(((*index).into(), start..end)));
            } else if last_row == Some(&LastRow::Absent) {
                doubtful.insert((*index).into(), start..next);
            }
        }
        if !truncated.is_empty() {
            // After an earlier gap, the table can have rows beyond its position.
            let limit = offset_limit(table).await?;
            for offsets in truncated.values_mut() {
                offsets.end = limit.clamp(offsets.start, offsets.end.max(offsets.start));
            }
        }
        truncated.extend(doubtful.clone());
        let search = Box::pin(self.first_uncopied(&first.topic, table, truncated));
        for (index, offset) in search.await? {
            match doubtful.get(&index.into()) {
                Some(offsets) if offset == offsets.end => continue,
                Some(_) => accept(format!(
                    "partition {index} was truncated: the table lacks its record at offset {offset}"
                ))?,
                None => {}
            }
            progress.partitions.insert(index, Position::at(offset));
        }
        Ok(())
    }

    /// Fails while an open transaction hides records of a partition, which the table may have.
    async fn require_stable(&self, name: TopicPartition) -> Result<()> {
        let end = async |isolation| {
            let wanted = BTreeMap::from([(name.clone(), OffsetSpec::Latest)]);
            let mut listed = self.admin().list_offsets(wanted, isolation).await?;
            let listed = listed.remove(&name).transpose()?;
            Ok::<_, TableError>(listed.and_then(|listed| listed.offset))
        };
        // In this order, records that are appended in between do not look like a transaction.
        let all = end(IsolationLevel::ReadUncommitted).await?;
        if end(IsolationLevel::ReadCommitted).await? < all {
            return Err(TableError::Unavailable(format!(
                "partition {} cannot be compared with the table until its open transaction has ended",
                name.partition
            )));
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
            if has_equal(&last_rows) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Compares each partition's last record before the position with the table's last row. Omits the
    /// partitions that have no offset from that row on, as after retention.
    pub(crate) async fn compare_last_rows(
        &self,
        source: &Source,
        bounds: &Bounds,
        progress: &Progress,
    ) -> Result<LastRows> {
        // The offsets after the row had only markers and aborted records when they were read.
        let last_row = |name: &TopicPartition| {
            let position = progress.partitions.get(&name.partition)?;
            let row = position.last_row?;
            let (start, end) = bounds.get(&name.partition)?;
            let offsets = row.0.max(*start)..position.next_offset.min(*end);
            (!offsets.is_empty()).then(|| (name.clone(), (offsets, row)))
        };
        let mut pending = BTreeMap::from_iter(source.partitions.iter().filter_map(last_row));
        let is_comparable = |(index, position): &(&i32, &Position)| {
            let first = position
                .last_row
                .map_or(position.next_offset - 1, |row| row.0);
            bounds
                .get(index)
                .is_some_and(|(start, end)| (*start..*end).contains(&first))
        };
        let comparable = progress.partitions.iter().filter(is_comparable);
        let mut results: LastRows = comparable
            .map(|(index, _)| (*index, LastRow::Absent))
            .collect();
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
                    let found = if fingerprint(&record) == *row {
                        LastRow::Equal
                    } else {
                        LastRow::Different
                    };
                    results.insert(record.partition, found);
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
