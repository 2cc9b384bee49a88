//! Copies one topic to its table, in a new session after each failure.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use crate::buffer::Memory;
use crate::error::{Result, TableError};
use crate::mapping::Mapping;
use crate::progress::Offsets;
use crate::session::Session;
use crate::worker::Worker;
use milena_registry::client::Transport;
use milena_wire::model::Timestamp;

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A run that ends by itself gives up after this many failures without a commit between them.
const FAILURES_MAX: u32 = 6;

#[derive(Debug, Clone, PartialEq)]
pub struct SyncOptions {
    pub mapping: Mapping,
    /// At most an hour.
    pub commit_interval: Duration,
    /// Whether the run ends when the table has the records that the topic had at its start.
    pub until_end: bool,
    /// Whether a table continues although its topic lacks the next records.
    pub skips_gaps: bool,
    pub maintains: bool,
    /// The group in which the offsets are also committed, so that lag monitors see them.
    pub group: Option<String>,
}

/// What a run reports about its table.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    Opened {
        location: &'a str,
        offsets: Offsets,
        committed_at: Option<Timestamp>,
    },
    /// The offsets that are yet to be read, of those that the topic had when the table was opened.
    Reading {
        remaining: u64,
    },
    /// `lag` is the number of offsets that remain, if it is known.
    Committed {
        rows: u64,
        undecodable: u64,
        lag: Option<i64>,
        offsets: Offsets,
    },
    /// The table has all records that have been read.
    Settled,
    Skipped(&'a str),
    Retrying(&'a TableError),
}

/// Counts a table in its worker's memory.
struct Admission<'a>(&'a Memory);

impl<'a> Admission<'a> {
    /// With `waits`, the other tables end by themselves and make room.
    async fn new(memory: &'a Memory, waits: bool) -> Result<Admission<'a>> {
        let count_max = memory.bytes_max / Memory::TABLE_BYTES_MIN;
        while waits && memory.tables.get() >= count_max.max(1) {
            tokio::time::sleep(BACKOFF_MIN).await;
        }
        let count = memory.tables.get();
        if count >= count_max {
            return Err(TableError::Invalid(format!(
                "the memory for tables suffices for only {count}; raise it by 512 KiB for each further one"
            )));
        }
        memory.tables.set(count + 1);
        Ok(Admission(memory))
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.0.tables.update(|count| count - 1);
    }
}

impl<T: Transport> Worker<T> {
    /// Copies a topic, until it has reached its end if the options say so, or else until it is dropped.
    /// `is_stopping` makes it commit and return.
    ///
    /// # Errors
    /// Fails if the table needs a decision. A run that ends by itself also fails after several retries.
    pub async fn sync(
        &self,
        topic: &str,
        options: &SyncOptions,
        is_stopping: &dyn Fn() -> bool,
        report: &dyn Fn(Event<'_>),
    ) -> Result<()> {
        let _admission = Admission::new(&self.memory, options.until_end).await?;
        let failures = Cell::new(0);
        let report = |event: Event<'_>| {
            if matches!(event, Event::Settled) {
                failures.set(0);
            }
            report(event);
        };
        loop {
            let session = async {
                Session::open(self, topic, options, &report)
                    .await?
                    .run(is_stopping)
                    .await
            };
            let error = match Box::pin(session).await {
                Err(error @ TableError::Overtaken) => error,
                Err(error @ TableError::Unavailable(_))
                    if !options.until_end || failures.get() < FAILURES_MAX =>
                {
                    error
                }
                result => return result,
            };
            report(Event::Retrying(&error));
            let retry_at =
                Instant::now() + BACKOFF_MAX.min(BACKOFF_MIN * (1 << failures.get().min(10)));
            while Instant::now() < retry_at {
                if is_stopping() {
                    return if error == TableError::Overtaken {
                        Ok(())
                    } else {
                        Err(error)
                    };
                }
                tokio::time::sleep(BACKOFF_MIN).await;
            }
            failures.update(|count| count + u32::from(error != TableError::Overtaken));
        }
    }
}
