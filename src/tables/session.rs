//! Reads a topic from the offsets in its table, and commits the rows, until anything fails.
//!
//! Invariant: between polls, the buffer has exactly the records from `committed` up to `read`.

use std::time::Duration;

use tokio::time::Instant;

use crate::buffer::Buffer;
use crate::error::{Result, TableError};
use crate::maintenance::ORPHAN_AGE_MS;
use crate::progress::{Position, Progress};
use crate::resume::{Bounds, bounds, gap};
use crate::rows::{self, RowBuilder};
use crate::sync::{Event, SyncOptions};
use crate::table::Table;
use crate::worker::{POLL_TIME, STALL_TIME, Source, Worker, stalled};
use milena_client::{Consumer, OffsetAndMetadata};
use milena_registry::client::Transport;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The number of files from which they are committed early.
const FILES_MAX: usize = 128;
const ORPHAN_INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub(crate) struct Session<'a, T> {
    worker: &'a Worker<T>,
    topic: &'a str,
    options: &'a SyncOptions,
    report: &'a dyn Fn(Event<'_>),
    table: Table<'a>,
    source: Source,
    /// Those at the start of the session.
    bounds: Bounds,
    consumer: Consumer,
    rows: RowBuilder<'a, T>,
    committed: Progress,
    read: Progress,
    buffer: Buffer<'a>,
    undecodable: u64,
    next_orphan_removal: Instant,
}

impl<'a, T: Transport> Session<'a, T> {
    pub(crate) async fn open(
        worker: &'a Worker<T>,
        topic: &'a str,
        options: &'a SyncOptions,
        report: &'a dyn Fn(Event<'_>),
    ) -> Result<Self> {
        let source = worker.describe(topic).await?;
        let consumer = worker.consumer(options.skips_gaps)?;
        let mut table = worker.lake.table_for_writing(topic).await?;
        let declared = table.declare(options.mapping.columns.as_deref()).await?;
        let committed = Progress::of(table.metadata())?;
        // They must be newer than the table's offsets, which another worker may be raising.
        let bounds = bounds(&consumer, &source.partitions).await?;
        let accept = |gap: String| {
            if !options.skips_gaps {
                return Err(TableError::Gap(gap));
            }
            report(Event::Skipped(&gap));
            Ok(())
        };
        let read = worker.resume(&source, &bounds, &committed, &accept).await?;
        consumer.assign(source.partitions.clone()).await?;
        for (index, position) in &read.partitions {
            let partition = TopicPartition::new(topic, *index);
            consumer
                .seek_with_epoch(
                    &partition,
                    Offset(position.next_offset),
                    LeaderEpoch(position.leader_epoch),
                )
                .await?;
        }
        let metadata = table.metadata();
        let committed_at = metadata
            .current()
            .map(|snapshot| Timestamp(snapshot.timestamp_ms));
        report(Event::Opened {
            location: &metadata.location,
            offsets: read.offsets(),
            committed_at,
        });
        Ok(Session {
            rows: RowBuilder::new(
                (!options.mapping.is_raw).then_some(&worker.decoder),
                declared,
            ),
            buffer: Buffer::new(&worker.memory),
            worker,
            topic,
            options,
            report,
            table,
            source,
            bounds,
            consumer,
            committed,
            read,
            undecodable: 0,
            next_orphan_removal: Instant::now(),
        })
    }

    pub(crate) async fn run(&mut self, is_stopping: &dyn Fn() -> bool) -> Result<()> {
        let mut commit_at = Instant::now() + self.options.commit_interval;
        let mut stalled_at = Instant::now() + STALL_TIME;
        let mut remaining = u64::MAX;
        loop {
            self.poll().await?;
            let mut has_caught_up = false;
            if remaining > 0 {
                let before = std::mem::replace(&mut remaining, self.remaining().await?);
                (self.report)(Event::Reading { remaining });
                has_caught_up = remaining == 0;
                if remaining < before {
                    stalled_at = Instant::now() + STALL_TIME;
                }
            }
            let is_stalled = self.options.until_end && Instant::now() > stalled_at;
            let is_last = is_stopping() || self.options.until_end && has_caught_up;
            if is_last
                || is_stalled
                || has_caught_up
                || Instant::now() >= commit_at
                || self.buffer.files.len() >= FILES_MAX
            {
                self.commit().await?;
                commit_at = Instant::now() + self.options.commit_interval;
            }
            if is_last {
                return Ok(());
            }
            if is_stalled {
                return Err(TableError::Invalid(stalled().to_string()));
            }
            // A poll with buffered records does not wait, and the other tables share this thread.
            tokio::task::yield_now().await;
        }
    }

    async fn poll(&mut self) -> Result<()> {
        let records = match self
            .consumer
            .poll(POLL_TIME)
            .await
            .map_err(TableError::from)
        {
            Err(TableError::Gap(reason)) => return Err(self.explain_gap(reason).await?),
            result => result?,
        };
        for run in records.chunk_by(|one, next| one.partition == next.partition) {
            for (count, record) in run.iter().enumerate() {
                if let Err(error) = self.add(record).await {
                    if matches!(error, TableError::Schema(_)) {
                        // The records before it keep their typed columns if the user then chooses raw ones.
                        self.note_read(&run[..count]);
                        self.commit_read().await?;
                    }
                    return Err(error);
                }
            }
            self.note_read(run);
        }
        Ok(())
    }

    fn note_read(&mut self, run: &[ConsumerRecord]) {
        self.read.partitions.extend(
            run.last()
                .map(|last| (last.partition, Position::after(last))),
        );
    }

    /// Returns the error for an offset that the source has rejected.
    async fn explain_gap(&mut self, reason: String) -> Result<TableError> {
        let bounds = bounds(&self.consumer, &self.source.partitions).await?;
        self.check_source().await?;
        let deleted = bounds.iter().find_map(|(index, (start, _))| {
            gap(
                *index,
                self.read.partitions.get(index)?.next_offset,
                (*start, i64::MAX),
            )
        });
        Ok(match deleted {
            // A new table starts wherever its topic does.
            Some(_) if self.committed.partitions.is_empty() => TableError::Overtaken,
            // The buffer has the only copy of its records.
            Some(gap) => self.commit_read().await.map(|()| TableError::Gap(gap))?,
            None => TableError::Gap(reason),
        })
    }

    /// Moves `read` past the markers and aborted records that the consumer has skipped.
    async fn note_positions(&mut self) -> Result<()> {
        for (name, (offset, epoch)) in self.consumer.positions().await? {
            if let Some(position) = self.read.partitions.get_mut(&name.partition) {
                position.next_offset = offset.0;
                position.leader_epoch = epoch.0;
            }
        }
        Ok(())
    }

    async fn remaining(&mut self) -> Result<u64> {
        self.note_positions().await?;
        let positions = self.read.partitions.values().zip(self.bounds.values());
        Ok(positions
            .map(|(position, (_, end))| u64::try_from(end - position.next_offset).unwrap_or(0))
            .sum())
    }

    async fn add(&mut self, record: &ConsumerRecord) -> Result<()> {
        self.rows
            .build(record, self.table.layout.leaves.len())
            .await?;
        if self.rows.known_binding().is_none() {
            Box::pin(self.extend_schema()).await?;
        }
        self.undecodable += u64::from(self.rows.has_error());
        let layout = &self.table.layout;
        let unbound = || {
            TableError::Invalid(
                "the table's schema has a column that Milena cannot write".to_owned(),
            )
        };
        let (binding, tape, start) = self.rows.bind(layout).ok_or_else(unbound)?;
        self.buffer.add(rows::day(record), layout, |batch| {
            batch.append(layout, binding, tape, start)
        });
        if self.buffer.is_full() {
            Box::pin(self.buffer.write_largest(&self.table)).await?;
        }
        Ok(())
    }

    /// Gives the table the columns of the latest row.
    async fn extend_schema(&mut self) -> Result<()> {
        let members = rows::members(self.rows.shape.as_deref());
        if self.table.extended_for(&members)?.is_some() {
            self.buffer.write_all(&self.table).await?;
            self.table.evolve(&members).await?;
            self.rows.unbind();
        }
        Ok(())
    }

    /// Records have no topic id, so only this shows that they are not from a successor. Returns the
    /// number of partitions.
    async fn check_source(&self) -> Result<usize> {
        let source = self.worker.describe(self.topic).await?;
        if source.ids != self.source.ids {
            return Err(TableError::Unavailable(
                "the topic has been replaced".to_owned(),
            ));
        }
        Ok(source.partitions.len())
    }

    async fn commit(&mut self) -> Result<()> {
        self.note_positions().await?;
        self.commit_read().await
    }

    async fn commit_read(&mut self) -> Result<()> {
        let partitions = self.check_source().await?;
        let has_changed = self.read != self.committed;
        if has_changed {
            self.append().await?;
            self.publish().await;
        }
        (self.report)(Event::Settled);
        if has_changed && self.options.maintains {
            match self.maintain().await {
                Ok(()) | Err(TableError::Overtaken) => {}
                Err(error) => (self.report)(Event::Retrying(&TableError::Unavailable(format!(
                    "its maintenance has failed: {error}"
                )))),
            }
        }
        if partitions > self.source.partitions.len() {
            return Err(TableError::Overtaken);
        }
        Ok(())
    }

    async fn append(&mut self) -> Result<()> {
        self.buffer.write_all(&self.table).await?;
        // Another worker could take them for orphans.
        let oldest = self
            .buffer
            .files
            .first()
            .and_then(|file| self.table.written_at(&file.file_path));
        if oldest.is_some_and(|at| self.table.now_ms() - at > ORPHAN_AGE_MS / 3) {
            return Err(TableError::Overtaken);
        }
        self.table
            .append(&self.buffer.files, &self.committed, &self.read)
            .await?;
        self.rows.unbind();
        self.committed = self.read.clone();
        self.worker.decoder.forget_failures();
        Ok(())
    }

    /// Reports a commit. Its offsets in the group are only informative.
    async fn publish(&mut self) {
        let offsets = self.committed.offsets();
        if let Some(group) = &self.options.group {
            let commit = |(index, next): (&i32, &i64)| {
                (
                    TopicPartition::new(self.topic, *index),
                    OffsetAndMetadata::from(Offset(*next)),
                )
            };
            let results = self
                .worker
                .admin
                .alter_consumer_group_offsets(group, offsets.iter().map(commit).collect())
                .await;
            if let Err(error) = results.and_then(|results| {
                results
                    .into_values()
                    .collect::<std::result::Result<(), _>>()
            }) {
                let message =
                    format!("its offsets were not committed in the group {group}: {error}");
                (self.report)(Event::Retrying(&TableError::Unavailable(message)));
            }
        }
        let lag = self
            .worker
            .backlog(self.topic, &offsets, None)
            .await
            .ok()
            .map(|backlog| backlog.offsets);
        let rows = std::mem::take(&mut self.buffer.files)
            .iter()
            .map(|file| file.record_count)
            .sum();
        (self.report)(Event::Committed {
            rows,
            undecodable: std::mem::take(&mut self.undecodable),
            lag,
            offsets,
        });
    }

    async fn maintain(&mut self) -> Result<()> {
        let _turn = self.worker.maintenance.lock().await;
        self.table.compact(self.worker.memory.file_bytes()).await?;
        if self.table.expired().is_empty() {
            return Ok(());
        }
        // In this order, a query on a snapshot that has just expired still finds its files.
        if Instant::now() >= self.next_orphan_removal {
            self.table.remove_orphans().await?;
            self.next_orphan_removal = Instant::now() + ORPHAN_INTERVAL;
        }
        self.table.expire().await
    }
}
