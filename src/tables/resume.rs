//! Decides where a table continues in its topic.
//!
//! Invariant: no offset is passed over or read twice unless the user has accepted gaps.

use std::collections::BTreeMap;

use crate::error::{Result, TableError};
use crate::last_rows::{LastRow, LastRows};
use crate::metadata::Metadata;
use crate::progress::{Position, Progress, history};
use crate::table::Table;
use crate::windows::Windows;
use crate::worker::{Source, Worker};
use milena_client::{Consumer, IsolationLevel, OffsetSpec};
use milena_registry::client::Transport;
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The first offset and the last stable offset of each partition.
pub(crate) type Bounds = BTreeMap<i32, (i64, i64)>;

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

fn has_last_row(last_rows: &LastRows) -> bool {
    last_rows
        .values()
        .any(|row| matches!(row, LastRow::Equal | LastRow::Repeated))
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
        Comparison { bounds, last_rows }: Comparison<'_>,
        (committed, table): (&Progress, &Table<'_>),
        accept: &dyn Fn(String) -> Result<()>,
    ) -> Result<Progress> {
        let is_new = committed.partitions.is_empty();
        let has_partitions = committed
            .partitions
            .keys()
            .all(|index| bounds.contains_key(index));
        let last_rows = Box::pin(self.compare_older_rows(source, last_rows.clone(), table)).await?;
        let is_same = is_same_topic(&committed.source, &source.ids);
        // A mirror has another id.
        let is_copy = !is_same
            && has_partitions
            && (has_last_row(&last_rows)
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
        for (index, position) in &mut progress.partitions {
            let Some(&(start, end)) = bounds.get(index) else {
                continue;
            };
            let next = position.next_offset;
            if next > end {
                let name = TopicPartition::new(&*first.topic, *index);
                self.require_stable(name).await?;
            }
            // A log that has returned from a backup can reuse its leader epochs.
            let replaced = match last_rows.get(index) {
                None | Some(LastRow::Equal) => None,
                // Another engine is the likelier cause, so the position stays, and no row is copied again.
                Some(LastRow::Unknown(reason)) => {
                    accept(format!(
                        "partition {index} cannot be compared with the table after its compaction: {reason}; records before offset {next} can be missing only if the source has returned from a backup"
                    ))?;
                    None
                }
                Some(_) => Some(format!(
                    "partition {index} was truncated: it has other records before offset {next} than the table"
                )),
            };
            if let Some(gap) = gap(*index, next, (start, end)).or(replaced) {
                accept(gap)?;
                if next < start {
                    *position = Position::at(start);
                } else {
                    truncated.insert((*index).into(), start..end);
                }
            }
        }
        if truncated.is_empty() {
            return Ok(());
        }
        Box::pin(self.pass_truncations(&first.topic, truncated, (progress, table))).await
    }

    /// Moves each of these partitions to the first of its offsets that follows the table's records.
    async fn pass_truncations(
        &self,
        topic: &str,
        mut truncated: Windows,
        (progress, table): (&mut Progress, &Table<'_>),
    ) -> Result<()> {
        // After an earlier gap, the table can have rows beyond its position.
        let limit = table.offset_limit().await?;
        for offsets in truncated.values_mut() {
            offsets.end = limit.clamp(offsets.start, offsets.end.max(offsets.start));
        }
        let uncopied = self
            .first_uncopied(topic, (progress, table), truncated.clone())
            .await?;
        for (index, offsets) in &mut truncated {
            offsets.end = uncopied[&(*index as i32)];
        }
        let newest = self
            .newest_records(topic, Windows::new(), truncated)
            .await?;
        for (index, offset) in uncopied {
            let position = match (newest.get(&index), progress.partitions.get(&index)) {
                // Not `offset`, because the markers before that can be of a later leader epoch.
                (Some(newest), Some(before)) => Position {
                    timestamp_max: newest.timestamp_max.max(before.timestamp_max),
                    ..*newest
                },
                _ => Position::at(offset),
            };
            progress.partitions.insert(index, position);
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
            if has_last_row(&last_rows) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
