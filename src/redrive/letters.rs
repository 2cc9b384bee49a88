//! Finds where a dead letter belongs, and restores the record that it stands for.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::RedriveError;
use crate::reader::Reader;
use milena_client::{Admin, Client, ClientError, TopicDescription};
use milena_toolkit::dead_letter::{self, describes_failure};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition, is_internal, shown};
use milena_wire::record::{BatchBuilder, ConsumerRecord};

/// The header in which a returned record names its letter.
pub(crate) const SOURCE_HEADER: &str = "__redrive.source";
/// How much later than its letter an original may be stamped, because clocks differ.
const CLOCK_DIFFERENCE_MS: i64 = 60_000;
/// The number of topics whose sizes are remembered. Anyone can write any name into a header.
const TOPICS_MAX: usize = 10_000;

/// The partition and the offset of a letter.
pub(crate) type Position = (i32, Offset);

/// Why a letter cannot be sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("its headers name no original topic and partition")]
    NoOrigin,
    #[error("its headers name the topic {}, which takes no letters", shown(.0))]
    Forbidden(String),
    #[error("its topic {} cannot be used: {}", shown(.0), .1)]
    Topic(String, ClientError),
    #[error("its partition {0} does not exist")]
    Partition(TopicPartition),
    #[error("it has no key or value, and its original in {0} cannot be read: {1}")]
    NoOriginal(TopicPartition, String),
}

impl Obstacle {
    pub(crate) fn hides_value(&self) -> bool {
        matches!(self, Obstacle::NoOriginal(..))
    }
}

/// A letter that can be sent.
pub(crate) struct Letter {
    /// The letter, with the contents of its original.
    pub(crate) record: ConsumerRecord,
    pub(crate) destination: TopicPartition,
}

impl Letter {
    pub(crate) fn position(&self) -> Position {
        (self.record.partition, self.record.offset)
    }

    /// Copies the contents, so that a few letters do not keep many fetched batches in memory.
    pub(crate) fn detached(mut self) -> Letter {
        let ConsumerRecord {
            key,
            value,
            headers,
            ..
        } = &mut self.record;
        let header_values = headers.iter_mut().map(|(_, value)| value);
        for bytes in header_values.chain([key, value]).flatten() {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self
    }

    /// Appends the record without the headers of its failure, which would misdirect its next letter.
    pub(crate) fn append_to(&self, batch: &mut BatchBuilder, now: Timestamp) {
        let ConsumerRecord {
            topic,
            key,
            value,
            headers,
            ..
        } = &self.record;
        let source = source_name(topic, self.position());
        let kept = headers
            .iter()
            .filter(|(name, _)| !describes_failure(name) && name != SOURCE_HEADER);
        let kept = kept.map(|(name, value)| (name.as_bytes(), value.as_deref()));
        let headers =
            Vec::from_iter(kept.chain([(SOURCE_HEADER.as_bytes(), Some(source.as_bytes()))]));
        batch.append(now, key.as_deref(), value.as_deref(), &headers);
    }
}

/// Returns the value of [`SOURCE_HEADER`].
pub(crate) fn source_name(topic: &str, (partition, offset): Position) -> String {
    format!("{topic}-{partition}@{offset}")
}

pub(crate) async fn describe(admin: &Admin, topic: &str) -> Result<TopicDescription, ClientError> {
    let described = admin
        .describe_topics(vec![topic.to_owned()])
        .await?
        .pop_first();
    described.map_or(Err(ClientError::Closed), |(_, description)| description)
}

/// Whether a failure concerns one topic, and will not end by itself.
pub(crate) fn is_lasting(error: &ClientError) -> bool {
    use ErrorCode::{InvalidTopicException, TopicAuthorizationFailed, UnknownTopicOrPartition};
    matches!(
        error.code(),
        Some(InvalidTopicException | TopicAuthorizationFailed | UnknownTopicOrPartition)
    )
}

/// Looks up the origins of letters.
pub(crate) struct Letters {
    admin: Admin,
    originals: Reader,
    partition_counts: BTreeMap<String, Result<usize, ClientError>>,
}

impl Letters {
    pub(crate) fn new(client: &Client, admin: Admin) -> Result<Letters, ClientError> {
        Ok(Letters {
            admin,
            originals: Reader::new(client, "read_uncommitted")?,
            partition_counts: BTreeMap::new(),
        })
    }

    /// The outer error ends the run, and the inner one concerns only this letter.
    pub(crate) async fn restore(
        &mut self,
        mut record: ConsumerRecord,
    ) -> Result<Result<Letter, (ConsumerRecord, Obstacle)>, RedriveError> {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (&**name, value.as_deref()));
        let origin = dead_letter::origin(headers);
        let Some((index, origin)) = origin.and_then(|origin| Some((origin.partition?, origin)))
        else {
            return Ok(Err((record, Obstacle::NoOrigin)));
        };
        let destination = TopicPartition::new(&*origin.topic, index);
        let obstacle = if origin.topic == *record.topic || is_internal(&origin.topic) {
            Some(Obstacle::Forbidden(origin.topic))
        } else {
            match self.partition_count(&origin.topic).await? {
                Err(cause) => Some(Obstacle::Topic(origin.topic, cause)),
                Ok(count) if index as usize >= count => {
                    Some(Obstacle::Partition(destination.clone()))
                }
                Ok(_) if record.key.is_some() || record.value.is_some() => None,
                Ok(_) => {
                    let missing = self
                        .copy_original(&mut record, &destination, origin.offset)
                        .await?;
                    missing.map(|reason| Obstacle::NoOriginal(destination.clone(), reason))
                }
            }
        };
        Ok(match obstacle {
            Some(obstacle) => Err((record, obstacle)),
            None => Ok(Letter {
                record,
                destination,
            }),
        })
    }

    async fn partition_count(
        &mut self,
        topic: &str,
    ) -> Result<Result<usize, ClientError>, ClientError> {
        if let Some(known) = self.partition_counts.get(topic) {
            return Ok(known.clone());
        }
        let count = match describe(&self.admin, topic).await {
            Err(error) if !is_lasting(&error) => return Err(error),
            described => described.map(|description| description.partitions.len()),
        };
        if self.partition_counts.len() < TOPICS_MAX && topic.len() < 256 {
            self.partition_counts
                .insert(topic.to_owned(), count.clone());
        }
        Ok(count)
    }

    /// Gives a letter the contents of its original, or returns why that is impossible.
    async fn copy_original(
        &mut self,
        letter: &mut ConsumerRecord,
        partition: &TopicPartition,
        offset: Option<i64>,
    ) -> Result<Option<String>, RedriveError> {
        let Some(offset) = offset else {
            return Ok(Some("the letter names no offset".to_owned()));
        };
        let original = match self.originals.record_at(partition, Offset(offset)).await {
            Err(RedriveError::Partition { cause, .. }) if is_lasting(&cause) => {
                return Ok(Some(cause.to_string()));
            }
            original => original?,
        };
        Ok(match original {
            None => Some(format!("offset {offset} has been deleted")),
            Some(original)
                if original.timestamp.0
                    > letter.timestamp.0.saturating_add(CLOCK_DIFFERENCE_MS) =>
            {
                Some(format!(
                    "the record at offset {offset} is over a minute newer than the letter, so the topic was recreated or a clock was ahead"
                ))
            }
            Some(original) => {
                letter.key = original.key;
                letter.value = original.value;
                letter.headers.retain(|(name, _)| describes_failure(name));
                letter.headers.splice(..0, original.headers);
                None
            }
        })
    }
}
