//! The loop of `milena consume`, which polls a consumer and prints the records that match.

use std::cell::Cell;
use std::io::{BufWriter, Write as _};
use std::time::Duration;

use super::bounds::{self, END_CHECK_INTERVAL, Ends, Offsets};
use super::search::{KEYS_MAX, Search};
use super::watchdog::{Interruption, Watchdog, partitions_of};
use super::{ConsumeArguments, Formatter, is_still_open};
use crate::session::{Done, Failure, Session};
use crate::signals::StopSignals;
use crate::warn;
use milena_client::{ClientError, Consumer, IsolationLevel, OffsetSpec, TopicDescription};
use milena_toolkit::latest::{KeyIndex, OPEN_TRANSACTION};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The poll timeout without `--timeout-ms`. When it expires, the command prints its notes and polls
/// again.
const POLL: Duration = Duration::from_secs(2);

/// Polls a consumer and prints its records.
pub(super) struct Reader<'a> {
    pub(super) arguments: &'a ConsumeArguments,
    pub(super) consumer: &'a Consumer,
    pub(super) formatter: &'a Formatter,
    pub(super) has_group: bool,
    pub(super) topics: &'a [TopicDescription],
    pub(super) search: &'a Search,
    /// Whether polled records are still unprinted, which the group must not commit.
    pub(super) is_printing: Cell<bool>,
    /// The number of printed records.
    pub(super) count: Cell<u64>,
    /// The position after the last corrupt offset that was skipped.
    pub(super) next_corrupt: Cell<Option<(TopicPartition, Offset)>>,
}

impl Reader<'_> {
    /// Prints records until a limit is reached or a signal arrives. Returns `false` if standard
    /// output was closed.
    pub(super) async fn print(&self, session: &Session) -> Result<bool, Failure> {
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let watchdog = Watchdog {
            session,
            consumer: self.consumer,
            topics: self.topics,
            is_bounded: self.arguments.has_end(),
            count: &self.count,
        };
        tokio::select! {
            biased;
            (_, status) = signals.next() => Err(Failure::stopped(status)),
            result = self.print_all(session) => result,
            interruption = watchdog.run() => match interruption? {
                Interruption::OutputClosed => Ok(false),
                Interruption::NothingAssigned => {
                    session.note("the group has given all partitions to its other members");
                    Ok(true)
                }
            },
        }
    }

    /// Invariant: between a poll and the printing of its records, only [`Reader::write`] waits.
    async fn print_all(&self, session: &Session) -> Result<bool, Failure> {
        let Reader {
            arguments,
            consumer,
            ..
        } = self;
        let partitions = partitions_of(self.topics);
        arguments
            .begin(consumer, &partitions, self.has_group)
            .await?;
        if let Some(last) = arguments.last {
            return self
                .write(
                    &bounds::last_records(consumer, last, async || self.poll_briefly().await)
                        .await?,
                )
                .await;
        }
        let mut ends = None;
        let timeout = arguments.timeout_ms.map(Duration::from_millis);
        let mut wait = timeout.unwrap_or(POLL);
        if arguments.has_end() {
            let until = arguments.until.flatten();
            let offsets = bounds::offsets_at(consumer, &partitions, until).await?;
            if arguments.search.is_selective() {
                self.prepare_search(session, &offsets).await?;
            }
            ends = Some(Ends(offsets));
            wait = wait.min(END_CHECK_INTERVAL);
        }
        let mut idle = Duration::ZERO;
        while self.count.get() < arguments.max_messages.unwrap_or(u64::MAX) {
            let Some(mut records) = self.poll(wait).await? else {
                idle = Duration::ZERO;
                continue;
            };
            idle = if records.is_empty() {
                idle + wait
            } else {
                Duration::ZERO
            };
            if records.is_empty() && ends.is_none() {
                self.search.explain(session, self.formatter.notes());
            }
            let is_timed_out = records.is_empty() && timeout.is_some_and(|timeout| idle >= timeout);
            let may_be_at_end = ends
                .as_ref()
                .is_some_and(|ends| ends.may_be_reached(&records));
            if let Some(ends) = ends.as_ref().filter(|_| !self.has_group) {
                records.retain(|record| ends.admit(record));
            }
            if !self.write(&records).await? {
                return Ok(false);
            }
            let is_at_end = match &mut ends {
                Some(ends) => may_be_at_end && ends.are_reached(self.consumer).await?,
                None => false,
            };
            if is_at_end && Some(self.count.get()) != arguments.max_messages {
                self.search.check_complete()?;
            }
            if is_at_end || is_timed_out {
                break;
            }
        }
        Ok(true)
    }

    /// Sizes the progress bar, and makes the first pass of `--latest`.
    async fn prepare_search(&self, session: &Session, ends: &Offsets) -> Done {
        let mut starts = Offsets::new();
        for partition in ends.keys() {
            starts.insert(partition.clone(), self.consumer.position(partition).await?);
        }
        let lengths = starts
            .values()
            .zip(ends.values())
            .map(|(start, end)| (end.0 - start.0).max(0));
        let passes = 1 + u64::from(self.arguments.search.latest);
        self.search
            .expect(passes * lengths.sum::<i64>().unsigned_abs());
        if !self.arguments.search.latest {
            return Ok(());
        }
        if self.is_held_back(session, ends).await? {
            session.note(&format!("note: {OPEN_TRANSACTION}"));
        }
        let mut index = KeyIndex::new(KEYS_MAX);
        let mut add = |records: Vec<ConsumerRecord>| {
            self.search.advance(records.len(), 0);
            let added = records.iter().try_for_each(|record| index.add(record));
            added.map_err(|error| error.to_string().into())
        };
        let poll = async || self.poll_briefly().await;
        bounds::read_to(self.consumer, Ends(ends.clone()), &poll, &mut add).await?;
        self.search.latest.get_or_init(|| index.finish());
        for (partition, start) in starts {
            self.consumer.seek(&partition, start).await?;
            self.consumer.resume(&[partition]).await?;
        }
        Ok(())
    }

    /// Whether an open transaction ends the search of a partition early.
    async fn is_held_back(&self, session: &Session, ends: &Offsets) -> Result<bool, ClientError> {
        let latest = ends
            .keys()
            .map(|partition| (partition.clone(), OffsetSpec::Latest));
        let all = session
            .admin
            .list_offsets(latest.collect_tree(), IsolationLevel::ReadUncommitted)
            .await?;
        let visible = self
            .consumer
            .end_offsets(&Vec::from_iter(ends.keys().cloned()))
            .await?;
        Ok(visible.iter().any(|(partition, visible)| {
            let end = all
                .get(partition)
                .and_then(|listed| listed.as_ref().ok()?.offset);
            end > Some(*visible) && ends.get(partition) == Some(visible)
        }))
    }

    async fn poll_briefly(&self) -> Result<Vec<ConsumerRecord>, ClientError> {
        Ok(self.poll(END_CHECK_INTERVAL).await?.unwrap_or_default())
    }

    /// Returns `None` after an error that is skipped.
    async fn poll(&self, wait: Duration) -> Result<Option<Vec<ConsumerRecord>>, ClientError> {
        match self.consumer.poll(wait).await {
            Err(error) if self.arguments.skip_message_on_error => {
                self.skip(&error).await.map(|()| None)
            }
            records => records.map(Some),
        }
    }

    /// Writes records up to `--max-messages`. Returns `false` if standard output was closed.
    async fn write(&self, records: &[ConsumerRecord]) -> Result<bool, Failure> {
        self.is_printing.set(true);
        let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
        for record in records {
            if Some(self.count.get()) == self.arguments.max_messages {
                break;
            }
            if !self.search.is_candidate(record) {
                continue;
            }
            let is_searched = self.search.filter.reads_content();
            let readable = self.formatter.decode(record, is_searched).await?;
            if !self.search.matches(&readable.view()) {
                continue;
            }
            if !self.arguments.search.count {
                if output.buffer().is_empty() {
                    self.search.hide_progress();
                }
                if !is_still_open(self.formatter.write(&readable, None, &mut output))? {
                    return Ok(false);
                }
            }
            self.count.set(self.count.get() + 1);
        }
        // A group commits these records, and without an end no further ones may arrive.
        let must_flush = self.count.get() > 0 && (self.has_group || !self.arguments.has_end());
        if must_flush && !is_still_open(self.formatter.flush(&mut output))? {
            return Ok(false);
        }
        self.is_printing.set(false);
        let is_open = is_still_open(output.flush())?;
        self.search.advance(records.len(), self.count.get());
        Ok(is_open)
    }

    /// Reports an error, or moves past a corrupt offset. Adjacent corrupt offsets get one warning.
    async fn skip(&self, error: &ClientError) -> Result<(), ClientError> {
        let ClientError::Refused {
            code: ErrorCode::CorruptMessage,
            message: Some(message),
        } = error
        else {
            warn(&error.to_string());
            return Ok(());
        };
        let assigned = self.consumer.assignment().await?.into_iter();
        for partition in assigned.filter(|it| message.starts_with(&format!("{it}: "))) {
            let position = self.consumer.position(&partition).await?;
            // An error that was queued before the last seek names an earlier offset.
            if !message.contains(&format!(" offset {position}: ")) {
                continue;
            }
            self.consumer.seek(&partition, position + 1).await?;
            let next = Some((partition.clone(), position + 1));
            if self.next_corrupt.replace(next) != Some((partition.clone(), position)) {
                warn(&format!(
                    "{partition}: skipping corrupt records from offset {position}"
                ));
            }
        }
        Ok(())
    }
}
