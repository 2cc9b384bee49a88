//! Sends rounds of letters, with one batch for each partition, and repeats an interrupted one.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::journal::{Journal, Plan, PlannedBatch};
use crate::letters::{Letter, Position, SOURCE_HEADER, is_lasting, source_name};
use crate::reader::{Reader, failure};
use crate::{ROUND_BYTES_MAX, RedriveError};
use milena_client::{Admin, ClientError, IsolationLevel, OffsetSpec};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use milena_wire::record::{BatchBuilder, Codec};

/// What has become of a batch.
pub(crate) enum Outcome {
    Stored,
    /// The topic does not accept at least one of its records.
    RecordsRejected(ClientError),
    /// The topic accepts no records from this user.
    Denied(ClientError),
}

impl Outcome {
    /// Fails if the outcome is unknown.
    fn of(
        partition: &TopicPartition,
        result: Result<(), ClientError>,
    ) -> Result<Outcome, RedriveError> {
        use ErrorCode::{
            InvalidRecord, InvalidTopicException, MessageTooLarge, PolicyViolation,
            RecordListTooLarge, TopicAuthorizationFailed,
        };
        match result {
            Ok(()) => Ok(Outcome::Stored),
            Err(cause)
                if matches!(
                    cause.code(),
                    Some(InvalidRecord | MessageTooLarge | RecordListTooLarge)
                ) =>
            {
                Ok(Outcome::RecordsRejected(cause))
            }
            Err(cause)
                if matches!(
                    cause.code(),
                    Some(InvalidTopicException | PolicyViolation | TopicAuthorizationFailed)
                ) =>
            {
                Ok(Outcome::Denied(cause))
            }
            Err(cause) => Err(failure(partition, cause)),
        }
    }
}

pub(crate) struct Rounds {
    admin: Admin,
    now: Box<dyn Fn() -> Timestamp>,
    /// The producer id and the epoch of the latest round.
    producer: Option<(i64, i16)>,
}

impl Rounds {
    pub(crate) fn new(admin: Admin, now: Box<dyn Fn() -> Timestamp>) -> Rounds {
        Rounds {
            admin,
            now,
            producer: None,
        }
    }

    /// Plans and sends a round. Returns the letters of each batch with its outcome.
    pub(crate) async fn send(
        &mut self,
        journal: &mut Journal,
        letters: Vec<Letter>,
    ) -> Result<Vec<(Vec<Letter>, Outcome)>, RedriveError> {
        let mut batches: BTreeMap<TopicPartition, Vec<Letter>> = BTreeMap::new();
        for letter in letters {
            batches
                .entry(letter.destination.clone())
                .or_default()
                .push(letter);
        }
        let plan = self.plan(&batches).await?;
        let encoded = batches
            .iter()
            .map(|(partition, letters)| (partition.clone(), self.encode(&plan, letters)));
        let encoded = encoded.collect_tree();
        journal.store(Some(plan)).await?;
        let mut outcomes = Vec::new();
        for (partition, result) in self.admin.append_batches(encoded).await? {
            let letters = batches.remove(&partition).unwrap_or_default();
            let outcome = Outcome::of(&partition, result)?;
            if matches!(outcome, Outcome::Stored) {
                letters
                    .iter()
                    .for_each(|letter| journal.mark_sent(letter.position()));
            }
            outcomes.push((letters, outcome));
        }
        Ok(outcomes)
    }

    async fn plan(
        &mut self,
        batches: &BTreeMap<TopicPartition, Vec<Letter>>,
    ) -> Result<Plan, RedriveError> {
        let (producer_id, producer_epoch) = match self.producer {
            Some((id, epoch)) if epoch < i16::MAX - 1 => (id, epoch + 1),
            _ => (self.admin.new_producer_id().await?.0, 0),
        };
        self.producer = Some((producer_id, producer_epoch));
        let latest = batches
            .keys()
            .map(|partition| (partition.clone(), OffsetSpec::Latest));
        let ends = self
            .admin
            .list_offsets(latest.collect_tree(), IsolationLevel::ReadUncommitted)
            .await?;
        let planned = batches.iter().map(|(partition, letters)| {
            let end = ends
                .get(partition)
                .and_then(|listed| listed.as_ref().ok()?.offset);
            PlannedBatch {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                after: end.unwrap_or(Offset::ZERO),
                letters: letters.iter().map(Letter::position).collect(),
            }
        });
        Ok(Plan {
            producer_id,
            producer_epoch,
            batches: planned.collect(),
        })
    }

    fn encode(&self, plan: &Plan, letters: &[Letter]) -> Bytes {
        let (id, epoch) = (
            ProducerId(plan.producer_id),
            ProducerEpoch(plan.producer_epoch),
        );
        let mut batch = BatchBuilder::new().producer(id, epoch, 0);
        // Its producer may have compressed it to fit.
        if matches!(letters, [letter] if letter.record.memory_bytes() > ROUND_BYTES_MAX) {
            batch = batch.codec(Codec::Gzip);
        }
        let now = (self.now)();
        letters
            .iter()
            .for_each(|letter| letter.append_to(&mut batch, now));
        batch
            .build()
            .expect("the batch has records, and is about as small as a fetched one")
    }

    /// Sends the `letters` that remain of a planned batch again. Returns those that its partition has now.
    /// `is_absent` says that a search has not found the batch.
    pub(crate) async fn repeat(
        &self,
        plan: &Plan,
        planned: &PlannedBatch,
        letters: &[Letter],
        is_absent: bool,
    ) -> Result<Vec<Position>, RedriveError> {
        let Some(first) = letters.first() else {
            return Ok(Vec::new());
        };
        let batch = BTreeMap::from([(first.destination.clone(), self.encode(plan, letters))]);
        let result = self
            .admin
            .append_batches(batch)
            .await?
            .into_values()
            .collect::<Result<(), _>>();
        match result.as_ref().err().and_then(ClientError::code) {
            // The leader has the first batch, which was longer.
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::DuplicateSequenceNumber) => {
                Ok(planned.letters.clone())
            }
            _ => match Outcome::of(&first.destination, result)? {
                Outcome::Stored => Ok(letters.iter().map(Letter::position).collect()),
                // The interrupted run may have had other permissions.
                Outcome::Denied(cause)
                    if !is_absent && cause.code() == Some(ErrorCode::TopicAuthorizationFailed) =>
                {
                    Err(RedriveError::Unverifiable(first.destination.clone()))
                }
                Outcome::RecordsRejected(_) | Outcome::Denied(_) => Ok(Vec::new()),
            },
        }
    }
}

/// Searches the partition of a planned batch for it, because a leader forgets a producer after a day.
/// Returns `None` if the partition cannot be read.
pub(crate) async fn is_stored(
    reader: &mut Reader,
    plan: &Plan,
    batch: &PlannedBatch,
    topic: &str,
) -> Result<Option<bool>, RedriveError> {
    let partition = TopicPartition::new(&*batch.topic, batch.partition);
    let names = Vec::from_iter(
        batch
            .letters
            .iter()
            .map(|position| source_name(topic, *position)),
    );
    let search = async {
        let mut offsets = batch.after..reader.end_of(&partition).await?;
        while let Some(record) = reader.first_in(&partition, offsets.clone()).await? {
            let is_named = |source: &Bytes| names.iter().any(|name| name == source);
            if record.producer_id.0 == plan.producer_id
                && record.header(SOURCE_HEADER).is_some_and(is_named)
            {
                return Ok(true);
            }
            offsets.start = record.offset + 1;
        }
        Ok(false)
    };
    match search.await {
        Err(RedriveError::Partition { cause, .. }) if is_lasting(&cause) => Ok(None),
        result => result.map(Some),
    }
}
