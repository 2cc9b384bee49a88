//! Sends the letters of a dead-letter topic back to their topics and partitions, exactly once.
//!
//! Transactions cannot do that, because most groups also read aborted records. Letters are sent in
//! rounds instead, each with its own producer epoch. A journal stores the plan of a round before it
//! is sent. After an interruption, the next run looks for the planned batches, and repeats the others
//! with the same epoch, so that the leaders ignore those that they already have.
//!
//! Invariant: the journal calls a letter sent only if its partition has stored it.

mod journal;
mod letters;
mod reader;
mod rounds;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use self::journal::Journal;
use self::letters::{Letter, Letters};
use self::reader::Reader;
use self::rounds::{Outcome, Rounds};
use milena_client::{Client, ClientError};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The limits of a round. Its letters for one partition must fit into one batch.
const ROUND_LETTERS_MAX: usize = 1_000;
const ROUND_BYTES_MAX: usize = 512 << 10;
/// The number of rounds per second under a rate limit.
const ROUNDS_PER_SECOND: u32 = 5;
/// The time after which a step returns, so that its caller can show progress.
const STEP_TIME: Duration = Duration::from_millis(250);
const EXAMPLES_MAX: usize = 10;

/// What a user must know before a run.
pub const OTHER_GROUPS: &str = "Every group that reads the original topic receives these records again, also those that have processed them.";

/// Why a run cannot continue. It can be repeated without duplicates.
#[derive(Debug, thiserror::Error)]
pub enum RedriveError {
    #[error("another run on this topic has taken over")]
    TakenOver,
    #[error(
        "an interrupted run may have sent letters to {0}; a user with Read or Write on that topic must repeat it first"
    )]
    Unverifiable(TopicPartition),
    #[error("cannot use the journal {topic}: {cause}")]
    Journal { topic: String, cause: ClientError },
    #[error("the journal {0} has a record that this version cannot read")]
    InvalidJournal(String),
    #[error("{partition}: {cause}")]
    Partition {
        partition: TopicPartition,
        cause: ClientError,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// What a run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It only counts the letters, and writes nothing.
    Preview,
    /// It sends them, with a limit on the letters per second.
    Send(Option<NonZeroU32>),
}

/// How far a run is.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// The offsets of the dead-letter topic, and those that have been examined.
    pub offsets: u64,
    pub offsets_read: u64,
    /// The letters that this run has sent to each topic, or would send.
    pub sent: BTreeMap<String, u64>,
    /// The letters that an earlier run has sent, whether or not they match.
    pub sent_before: u64,
    /// The letters of an interrupted run, which are completed whether or not they match.
    pub interrupted: usize,
    /// The letters that did not match without their values, which cannot be read.
    pub unsearched: u64,
    /// The matching letters that cannot be sent, and the reasons of the first ones.
    pub failed: u64,
    pub failures: Vec<String>,
}

impl Summary {
    /// Returns the number of letters in [`Summary::sent`].
    pub fn total(&self) -> u64 {
        self.sent.values().sum()
    }

    /// Returns sentences about the letters that [`Summary::sent`] and [`Summary::failures`] omit.
    pub fn notes(&self, mode: Mode) -> Vec<String> {
        let completed = if mode == Mode::Preview {
            "would be"
        } else {
            "were"
        };
        let further = self.failed - self.failures.len() as u64;
        let counts = [
            (further, "Further letters that cannot be sent".to_owned()),
            (
                self.sent_before,
                "Letters that were sent before, and are left out".to_owned(),
            ),
            (
                self.interrupted as u64,
                format!("Letters of an interrupted run that {completed} completed first"),
            ),
            (
                self.unsearched,
                "Letters that were filtered without their values, which cannot be read".to_owned(),
            ),
        ];
        let nonzero = counts.into_iter().filter(|(count, _)| *count > 0);
        nonzero
            .map(|(count, text)| format!("{text}: {count}."))
            .collect()
    }

    fn count(&mut self, letter: &Letter) {
        *self
            .sent
            .entry(letter.destination.topic.to_string())
            .or_default() += 1;
    }

    fn fail(&mut self, record: &ConsumerRecord, reason: &dyn std::fmt::Display) {
        self.failed += 1;
        if self.failures.len() < EXAMPLES_MAX {
            let ConsumerRecord {
                partition, offset, ..
            } = record;
            self.failures
                .push(format!("partition {partition}, offset {offset}: {reason}"));
        }
    }
}

/// One run over the letters that a dead-letter topic has at its start.
pub struct Redrive {
    mode: Mode,
    unread: VecDeque<(TopicPartition, Range<Offset>)>,
    reader: Reader,
    letters: Letters,
    journal: Journal,
    rounds: Rounds,
    /// The letters for the next round, and their size.
    selected: Vec<Letter>,
    selected_bytes: usize,
    next_round_at: Instant,
    summary: Summary,
}

impl Redrive {
    /// Starts a run. Unless it is a preview, it stops any other run on the topic, and completes the
    /// round that such a run has begun. `now` is the clock for the timestamps.
    ///
    /// # Errors
    /// If the topic or its journal cannot be used.
    pub async fn start(
        client: &Client,
        topic: &str,
        mode: Mode,
        now: Box<dyn Fn() -> Timestamp>,
    ) -> Result<Redrive, RedriveError> {
        let admin = client.admin()?;
        let described = letters::describe(&admin, topic).await?;
        let mut reader = Reader::new(client, "read_committed")?;
        let unread = reader.ranges(&described).await?;
        let journal = Journal::open(client, &described, &mut reader, mode != Mode::Preview).await?;
        let mut run = Redrive {
            summary: Summary {
                offsets: unread.iter().map(|(_, range)| length(range)).sum(),
                interrupted: journal.plan().map_or(0, |plan| plan.letters()),
                ..Summary::default()
            },
            letters: Letters::new(client, admin.clone())?,
            rounds: Rounds::new(admin, now),
            selected: Vec::new(),
            selected_bytes: 0,
            next_round_at: Instant::now(),
            mode,
            unread,
            reader,
            journal,
        };
        if mode != Mode::Preview {
            run.complete_interrupted(client, topic).await?;
        } else if let Some(plan) = run.journal.plan().cloned() {
            let planned = plan.batches.into_iter().flat_map(|batch| batch.letters);
            planned.for_each(|position| run.journal.mark_sent(position));
        }
        Ok(run)
    }

    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    async fn complete_interrupted(
        &mut self,
        client: &Client,
        topic: &str,
    ) -> Result<(), RedriveError> {
        let Some(plan) = self.journal.plan().cloned() else {
            return Ok(());
        };
        let mut destinations = Reader::new(client, "read_uncommitted")?;
        for batch in &plan.batches {
            let mut stored = batch.letters.clone();
            let is_stored = rounds::is_stored(&mut destinations, &plan, batch, topic).await?;
            if is_stored != Some(true) {
                let mut letters = Vec::new();
                for (index, offset) in &batch.letters {
                    let partition = TopicPartition::new(topic, *index);
                    if let Some(record) = self.reader.record_at(&partition, *offset).await? {
                        letters.extend(self.letters.restore(record).await?.ok());
                    }
                }
                stored = self
                    .rounds
                    .repeat(&plan, batch, &letters, is_stored.is_some())
                    .await?;
            }
            stored
                .into_iter()
                .for_each(|position| self.journal.mark_sent(position));
        }
        self.journal.store(None).await
    }

    /// Works for a short time, and returns whether letters remain. `matches` selects letters, with
    /// the key, value and headers of their original records.
    ///
    /// # Errors
    /// If the cluster or `matches` fails.
    pub async fn step<E: From<RedriveError>>(
        &mut self,
        matches: &impl AsyncFn(&ConsumerRecord) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let deadline = Instant::now() + STEP_TIME;
        while let Some(record) = self.next_record().await? {
            self.journal.note_read(&record);
            if self.journal.is_sent((record.partition, record.offset)) {
                self.summary.sent_before += 1;
            } else {
                match self.letters.restore(record).await? {
                    Ok(letter) if matches(&letter.record).await? => self.select(letter).await?,
                    Ok(_) => {}
                    Err((record, reason)) if matches(&record).await? => {
                        self.summary.fail(&record, &reason)
                    }
                    Err((_, reason)) => self.summary.unsearched += u64::from(reason.hides_value()),
                }
            }
            if Instant::now() >= deadline {
                return Ok(true);
            }
        }
        self.send_selected().await?;
        self.store_outcome().await?;
        Ok(false)
    }

    /// Stores which letters were sent. It must follow a step that has succeeded. A run that is dropped
    /// without it leaves its last round to the next run.
    ///
    /// # Errors
    /// If the journal cannot be written.
    pub async fn store_outcome(&mut self) -> Result<(), RedriveError> {
        if self.mode == Mode::Preview || self.journal.plan().is_none() {
            return Ok(());
        }
        self.journal.store(None).await
    }

    async fn next_record(&mut self) -> Result<Option<ConsumerRecord>, RedriveError> {
        while let Some((partition, range)) = self.unread.front_mut() {
            let record = self.reader.first_in(partition, range.clone()).await?;
            let next = record
                .as_ref()
                .map_or(range.end, |record| record.offset + 1);
            self.summary.offsets_read += length(&(range.start..next));
            range.start = next;
            if record.is_some() {
                return Ok(record);
            }
            self.unread.pop_front();
        }
        Ok(None)
    }

    async fn select(&mut self, letter: Letter) -> Result<(), RedriveError> {
        let Mode::Send(rate) = self.mode else {
            self.summary.count(&letter);
            return Ok(());
        };
        let bytes = letter.record.memory_bytes();
        if self.selected_bytes + bytes > ROUND_BYTES_MAX {
            self.send_selected().await?;
        }
        self.selected.push(letter.detached());
        self.selected_bytes += bytes;
        let per_round = rate.map_or(usize::MAX, |rate| (rate.get() / ROUNDS_PER_SECOND) as usize);
        if self.selected.len() >= per_round.min(ROUND_LETTERS_MAX) {
            self.send_selected().await?;
        }
        Ok(())
    }

    /// Sends the selected letters. A batch whose records are rejected is halved, until the letters
    /// that cause that are alone.
    async fn send_selected(&mut self) -> Result<(), RedriveError> {
        self.selected_bytes = 0;
        let mut rounds = vec![std::mem::take(&mut self.selected)];
        while let Some(letters) = rounds.pop().filter(|letters| !letters.is_empty()) {
            if let Mode::Send(Some(rate)) = self.mode {
                sleep_until(self.next_round_at).await;
                let pause = Duration::from_secs(letters.len() as u64) / rate.get();
                self.next_round_at = Instant::now() + pause;
            }
            for (mut letters, outcome) in self.rounds.send(&mut self.journal, letters).await? {
                match outcome {
                    Outcome::Stored => letters.iter().for_each(|letter| self.summary.count(letter)),
                    Outcome::RecordsRejected(_) if letters.len() > 1 => {
                        rounds.push(letters.split_off(letters.len() / 2));
                        rounds.push(letters);
                    }
                    Outcome::RecordsRejected(cause) | Outcome::Denied(cause) => {
                        let reason = format!("{} rejects it: {cause}", letters[0].destination);
                        letters
                            .iter()
                            .for_each(|letter| self.summary.fail(&letter.record, &reason));
                        // The next run might be unable to find out that nothing was stored.
                        self.store_outcome().await?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn length(range: &Range<Offset>) -> u64 {
    u64::try_from(range.end - range.start).unwrap_or(0)
}
