//! Reads a topic from the offsets in its table, and notices gaps and stalls.
//!
//! Invariants: the consumer never resets a position by itself. Records from a new connection are
//! returned only after the source has shown that it still has the last rows that were read.

use tokio::time::Instant;

use crate::error::{Result, TableError};
use crate::last_rows::{LastRow, LastRows};
use crate::progress::{Offsets, Position, Progress};
use crate::resume::{Bounds, Comparison, bounds, gap};
use crate::table::Table;
use crate::worker::{FETCH_BYTES, POLL_TIME, STALL_TIME, Source, Worker};
use milena_client::{Consumer, IsolationLevel, OffsetSpec};
use milena_registry::client::Transport;
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// Why a reader cannot continue at its positions.
pub(crate) enum Rejection {
    Deleted(String),
    Truncated(String),
    /// Only the rows can show whether the source still has the records that were read.
    Compacted,
}

type Polled = std::result::Result<Vec<ConsumerRecord>, Rejection>;

pub(crate) struct Reader {
    source: Source,
    /// Those at its start.
    bounds: Bounds,
    consumer: Consumer,
    /// The connections that the consumer had made when the last rows were compared.
    compared_connections: u64,
    /// The results at its start, which the table has confirmed or the user has accepted.
    accepted: LastRows,
    /// The positions after the records that have been noted.
    pub read: Progress,
    /// The positions that were not at the end at the last check for a stall, and the time of the next.
    waiting: (Offsets, Instant),
}

impl Reader {
    /// `accept` gets each gap, and fails to refuse it.
    pub(crate) async fn open<T: Transport>(
        worker: &Worker<T>,
        source: Source,
        committed: (&Progress, &Table<'_>),
        accept: &dyn Fn(String) -> Result<()>,
    ) -> Result<Reader> {
        let consumer = worker.consumer("none", FETCH_BYTES)?;
        // They must be newer than the table's offsets, which another worker may be raising.
        let bounds = bounds(&consumer, &source.partitions).await?;
        let accepted = worker
            .compare_last_rows(&source, &bounds, committed.0)
            .await?;
        let comparison = Comparison {
            bounds: &bounds,
            last_rows: &accepted,
        };
        let read = worker
            .resume(&source, comparison, committed, accept)
            .await?;
        consumer.assign(source.partitions.clone()).await?;
        let reader = Reader {
            source,
            bounds,
            consumer,
            compared_connections: 0,
            accepted,
            read,
            waiting: (Offsets::new(), Instant::now() + STALL_TIME / 2),
        };
        reader.seek().await.map(|()| reader)
    }

    async fn seek(&self) -> Result<()> {
        for name in &self.source.partitions {
            let unknown = || TableError::Unavailable(format!("the offsets of {name} are unknown"));
            let position = self
                .read
                .partitions
                .get(&name.partition)
                .ok_or_else(unknown)?;
            self.consumer
                .seek_with_epoch(
                    name,
                    Offset(position.next_offset),
                    LeaderEpoch(position.leader_epoch),
                )
                .await?;
        }
        Ok(())
    }

    /// The caller notes the records that it takes, and takes all before it calls another method.
    pub(crate) async fn poll<T: Transport>(&mut self, worker: &Worker<T>) -> Result<Polled> {
        let reason = match self
            .consumer
            .poll(POLL_TIME)
            .await
            .map_err(TableError::from)
        {
            Err(TableError::Gap(reason)) => reason,
            Ok(records) if !records.is_empty() => return self.admit(worker, records).await,
            result => return result.map(Ok),
        };
        let bounds = bounds(&self.consumer, &self.source.partitions).await?;
        let find = |limit: fn((i64, i64)) -> (i64, i64)| {
            let mut positions = self.read.partitions.iter();
            positions.find_map(|(index, position)| {
                gap(*index, position.next_offset, limit(*bounds.get(index)?))
            })
        };
        Ok(Err(
            match (
                find(|(_, end)| (0, end)),
                find(|(start, _)| (start, i64::MAX)),
            ) {
                (None, Some(deleted)) => Rejection::Deleted(deleted),
                (truncated, _) => Rejection::Truncated(truncated.unwrap_or(reason)),
            },
        ))
    }

    /// Returns the records, or none if they must be read again. A broker that has restarted can have
    /// returned from a backup, and reused its offsets, its leader epoch and its schema ids.
    async fn admit<T: Transport>(
        &mut self,
        worker: &Worker<T>,
        records: Vec<ConsumerRecord>,
    ) -> Result<Polled> {
        let connections = self.consumer.connections_made().await?;
        if connections == self.compared_connections {
            return Ok(Ok(records));
        }
        worker.decoder.forget_topic(&records[0].topic);
        // The consumer's buffer can have records from both connections.
        drop(records);
        let bounds = bounds(&self.consumer, &self.source.partitions).await?;
        let last_rows = worker
            .compare_last_rows(&self.source, &bounds, &self.read)
            .await?;
        let is_replaced = last_rows
            .values()
            .any(|row| matches!(row, LastRow::Repeated | LastRow::Different));
        let is_shorter = |(index, position): (&i32, &Position)| {
            bounds
                .get(index)
                .is_some_and(|(_, end)| *end < position.next_offset)
        };
        if self.read.partitions.iter().any(is_shorter) || is_replaced {
            // The next session discards the buffer, and finds the gap if the table has lost rows too.
            return Err(TableError::Unavailable(
                "the source no longer has records that were read from it".to_owned(),
            ));
        }
        if last_rows
            .iter()
            .any(|(index, row)| *row != LastRow::Equal && self.accepted.get(index) != Some(row))
        {
            return Ok(Err(Rejection::Compacted));
        }
        self.compared_connections = connections;
        self.seek().await.map(|()| Ok(Vec::new()))
    }

    /// Continues at the first records that the table lacks. It must have all that have been read.
    pub(crate) async fn skip_gaps<T: Transport>(
        &mut self,
        worker: &Worker<T>,
        table: &Table<'_>,
    ) -> Result<()> {
        let bounds = bounds(&self.consumer, &self.source.partitions).await?;
        let last_rows = worker
            .compare_last_rows(&self.source, &bounds, &self.read)
            .await?;
        let mut last_rows =
            Box::pin(worker.compare_older_rows(&self.source, last_rows, table)).await?;
        // The consumer drops a position that the source has rejected, perhaps only for its epoch.
        let mut rejected = self.read.partitions.clone();
        for name in self.consumer.positions().await?.keys() {
            rejected.remove(&name.partition);
        }
        last_rows.extend(rejected.keys().map(|index| (*index, LastRow::Different)));
        let comparison = Comparison {
            bounds: &bounds,
            last_rows: &last_rows,
        };
        worker
            .pass_gaps(&self.source, comparison, (&mut self.read, table), &|_| {
                Ok(())
            })
            .await?;
        for (index, position) in &mut self.read.partitions {
            // The source would reject it again.
            if rejected.get(index) == Some(position) {
                position.leader_epoch = LeaderEpoch::NONE.0;
            }
        }
        self.seek().await
    }

    /// Notes records of one partition.
    pub(crate) fn note(&mut self, run: &[ConsumerRecord]) {
        let partition = run.first().map(|first| first.partition);
        if let Some(position) = partition.and_then(|index| self.read.partitions.get_mut(&index)) {
            position.advance(run);
        }
    }

    /// Moves `read` past the markers and aborted records that the consumer has skipped.
    pub(crate) async fn note_positions(&mut self) -> Result<()> {
        for (name, (offset, epoch)) in self.consumer.positions().await? {
            if let Some(position) = self.read.partitions.get_mut(&name.partition) {
                position.next_offset = offset.0;
                position.leader_epoch = epoch.0;
            }
        }
        Ok(())
    }

    /// Returns how many of the offsets that the topic had at the start are yet to be read.
    pub(crate) async fn remaining(&mut self) -> Result<u64> {
        self.note_positions().await?;
        let positions = self.read.partitions.values().zip(self.bounds.values());
        Ok(positions
            .map(|(position, (_, end))| u64::try_from(end - position.next_offset).unwrap_or(0))
            .sum())
    }

    /// Whether a partition has stayed at a position other than its end for two checks. A consumer waits
    /// without an error for a leader whose epoch has gone back. With `needs_all`, so has a partition
    /// without a leader.
    pub(crate) async fn is_stalled<T: Transport>(
        &mut self,
        worker: &Worker<T>,
        needs_all: bool,
    ) -> Result<bool> {
        if Instant::now() < self.waiting.1 {
            return Ok(false);
        }
        self.note_positions().await?;
        let latest = |name: &TopicPartition| (name.clone(), OffsetSpec::Latest);
        let wanted = self.source.partitions.iter().map(latest).collect();
        let admin = worker.renew_admin()?;
        let ends = admin.list_offsets(wanted, IsolationLevel::ReadCommitted);
        let offsets = self.read.offsets();
        let mut behind = Offsets::new();
        for (name, end) in ends.await? {
            match (end, offsets.get(&name.partition)) {
                (Ok(end), Some(next)) if end.offset != Some(Offset(*next)) => {
                    behind.insert(name.partition, *next);
                }
                (Err(error), _) if needs_all => return Err(error.into()),
                _ => {}
            }
        }
        let is_stalled = behind
            .iter()
            .any(|(index, next)| self.waiting.0.get(index) == Some(next));
        self.waiting = (behind, Instant::now() + STALL_TIME / 2);
        Ok(is_stalled)
    }

    /// Records have no topic id, so only this shows that they are not from a successor. Returns whether
    /// the topic has new partitions.
    pub(crate) async fn check_source<T: Transport>(
        &self,
        worker: &Worker<T>,
        topic: &str,
    ) -> Result<bool> {
        let source = worker.describe(topic).await?;
        if source.ids != self.source.ids {
            return Err(TableError::Unavailable(
                "the topic has been replaced".to_owned(),
            ));
        }
        Ok(source.partitions.len() > self.source.partitions.len())
    }
}
