//! Turns the records of a reader into rows and commits them, until anything fails.
//!
//! Invariant: between polls, the buffer has exactly the records from `committed` up to the reader's
//! positions.

use std::time::Duration;

use tokio::time::Instant;

use crate::buffer::Buffer;
use crate::error::{Result, TableError};
use crate::maintenance::ORPHAN_AGE_MS;
use crate::progress::Progress;
use crate::reader::{Reader, Rejection};
use crate::rows::{self, RowBuilder};
use crate::sync::{Event, SyncOptions};
use crate::table::Table;
use crate::worker::{Worker, stalled};
use milena_client::OffsetAndMetadata;
use milena_registry::client::Transport;
use milena_wire::model::{Offset, Timestamp, TopicPartition};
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
    reader: Reader,
    rows: RowBuilder<'a, T>,
    committed: Progress,
    buffer: Buffer<'a>,
    undecodable: u64,
    /// Also set at first, because an earlier worker may have stopped right after a commit.
    is_maintenance_due: bool,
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
        let mut table = worker.lake.table_for_writing(topic).await?;
        let mapping = table.adopt_mapping(&options.mapping).await?;
        let committed = Progress::of(table.metadata())?;
        let accept = |gap: String| {
            if !options.skips_gaps {
                return Err(TableError::Gap(gap));
            }
            report(Event::Skipped(&gap));
            Ok(())
        };
        let reader = Reader::open(worker, source, (&committed, &table), &accept).await?;
        let metadata = table.metadata();
        let committed_at = metadata
            .current()
            .map(|snapshot| Timestamp(snapshot.timestamp_ms));
        report(Event::Opened {
            location: &metadata.location,
            offsets: reader.read.offsets(),
            committed_at,
        });
        Ok(Session {
            rows: mapping.builder(&worker.decoder)?,
            buffer: Buffer::new(&worker.memory),
            worker,
            topic,
            options,
            report,
            table,
            reader,
            committed,
            undecodable: 0,
            is_maintenance_due: true,
            next_orphan_removal: Instant::now(),
        })
    }

    pub(crate) async fn run(&mut self, is_stopping: &dyn Fn() -> bool) -> Result<()> {
        let SyncOptions {
            commit_interval,
            until_end,
            ..
        } = *self.options;
        let mut commit_at = Instant::now() + commit_interval;
        let mut remaining = u64::MAX;
        loop {
            match self.reader.poll(self.worker).await? {
                Ok(records) => self.add_all(&records).await?,
                Err(rejection) => self.handle_gap(rejection).await?,
            }
            let mut has_caught_up = false;
            if remaining > 0 {
                remaining = self.reader.remaining().await?;
                (self.report)(Event::Reading { remaining });
                has_caught_up = remaining == 0;
            }
            let is_last = is_stopping() || until_end && has_caught_up;
            let is_stalled = !is_last && self.reader.is_stalled(self.worker, until_end).await?;
            let is_due = Instant::now() >= commit_at || self.buffer.files.len() >= FILES_MAX;
            if is_last || is_stalled || has_caught_up || is_due {
                self.reader.note_positions().await?;
                self.commit().await?;
                commit_at = Instant::now() + commit_interval;
            }
            if is_last {
                return Ok(());
            }
            if is_stalled && until_end {
                return Err(TableError::Invalid(stalled().to_string()));
            } else if is_stalled {
                return Err(stalled());
            }
            // A poll with buffered records does not wait, and the other tables share this thread.
            tokio::task::yield_now().await;
        }
    }

    async fn add_all(&mut self, records: &[ConsumerRecord]) -> Result<()> {
        for run in records.chunk_by(|one, next| one.partition == next.partition) {
            for (count, record) in run.iter().enumerate() {
                if let Err(error) = self.add(record).await {
                    if matches!(error, TableError::Schema(_)) {
                        // The records before it keep their typed columns if the user then chooses raw ones.
                        self.reader.note(&run[..count]);
                        self.commit().await?;
                    }
                    return Err(error);
                }
            }
            self.reader.note(run);
        }
        Ok(())
    }

    async fn handle_gap(&mut self, rejection: Rejection) -> Result<()> {
        self.reader.check_source(self.worker, self.topic).await?;
        match rejection {
            // A new table starts wherever its topic does.
            Rejection::Deleted(_) if self.committed.partitions.is_empty() => {
                Err(TableError::Overtaken)
            }
            Rejection::Deleted(gap) | Rejection::Truncated(gap) if self.options.skips_gaps => {
                (self.report)(Event::Skipped(&gap));
                self.commit().await?;
                self.reader.skip_gaps(self.worker, &self.table).await
            }
            // The buffer has the only copy of its records.
            Rejection::Deleted(gap) => self.commit().await.and(Err(TableError::Gap(gap))),
            Rejection::Truncated(gap) => Err(TableError::Gap(gap)),
            // The next session compares the topic with the rows, so it needs those of the buffer too.
            Rejection::Compacted => self.commit().await.and(Err(TableError::Overtaken)),
        }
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
        let (binding, tape, start) = self.rows.bind(layout).ok_or_else(rows::unbound)?;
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

    async fn commit(&mut self) -> Result<()> {
        let has_grown = self.reader.check_source(self.worker, self.topic).await?;
        if self.reader.read != self.committed {
            self.append().await?;
            self.publish().await;
            self.is_maintenance_due = true;
        }
        (self.report)(Event::Settled);
        if std::mem::take(&mut self.is_maintenance_due) && self.options.maintains {
            match self.maintain().await {
                Ok(()) | Err(TableError::Overtaken) => {}
                Err(error) => (self.report)(Event::Retrying(&TableError::Unavailable(format!(
                    "its maintenance has failed: {error}"
                )))),
            }
        }
        if has_grown {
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
            .append(&self.buffer.files, &self.committed, &self.reader.read)
            .await?;
        self.rows.unbind();
        self.committed = self.reader.read.clone();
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
                .admin()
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
