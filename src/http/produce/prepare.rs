//! Encodes the records of a request, finds or creates their topic, checks them against its rules, and
//! chooses their partitions.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::record::{Encoding, Record};
use super::{Envelope, SPARE_BYTES};
use crate::Api;
use crate::error::{Code, Result};
use crate::schemas::PartEncoder;
use crate::sessions::Session;
use crate::topics::{self, Topic};
use milena_api::schema_ids::{Rejection, check_records};
use milena_client::KeyHash;
use milena_security::identity::Identity;
use milena_wire::model::Timestamp;
use milena_wire::record::HEADER_SIZE;
use milena_wire::record::schema_id::Part;

const CREATION_TIME_MAX: Duration = Duration::from_secs(10);
/// After encoding for this long, a request lets the others run.
const SLICE: Duration = Duration::from_millis(2);
/// What the producer may add to its estimate of a record.
const PRODUCER_MARGIN: usize = 64;

pub(super) struct Preparation<'a> {
    pub api: &'a Api,
    pub caller: &'a Identity,
    pub session: &'a Session,
    pub envelope: Envelope,
    pub name: &'a str,
}

pub(super) fn batch_bytes_max(api: &Api, topic: &Topic) -> usize {
    let of_topic = usize::try_from(topic.settings.max_message_bytes).unwrap_or(0);
    of_topic.min(
        api.parts
            .produce_bytes_max()
            .saturating_sub(PRODUCER_MARGIN),
    )
}

impl Preparation<'_> {
    /// Afterwards, each record has a partition and a timestamp, and `held` is their memory.
    pub(super) async fn run(
        &self,
        records: &mut [Record<'_>],
        held: &mut OwnedSemaphorePermit,
    ) -> Result<Rc<Topic>> {
        let is_pending = |record: &Record<'_>| {
            [&record.key, &record.value]
                .iter()
                .any(|field| matches!(field.encoding, Encoding::Pending(_)))
        };
        if records.iter().any(is_pending) {
            Box::pin(self.encode(records, held)).await?;
        }
        let bytes = SPARE_BYTES + records.iter().map(Record::memory).sum::<usize>();
        self.api.parts.memory.writes.resize(held, bytes)?;
        let last_partition = records.iter().filter_map(|record| record.partition).max();
        let topic = match self
            .api
            .find_topic(self.name, last_partition.unwrap_or(0))
            .await?
        {
            Some(topic) => topic,
            None => Box::pin(self.create_topic()).await?,
        };
        let now = self.api.parts.time.now(self.api.parts.clock);
        let bytes_max = batch_bytes_max(self.api, &topic);
        for (index, record) in records.iter().enumerate() {
            self.check(&topic, record, bytes_max, now)
                .map_err(|(field, error)| error.at(&self.envelope.place(index, field)))?;
        }
        if topic.settings.validates_schemas() {
            Box::pin(self.check_schema_ids(&topic, records)).await?;
        }
        assign(&topic, records, now);
        for partition in records.iter().filter_map(|record| record.partition) {
            topic.check_writable(partition)?;
        }
        Ok(topic)
    }

    async fn encode(
        &self,
        records: &mut [Record<'_>],
        held: &mut OwnedSemaphorePermit,
    ) -> Result<()> {
        let encoders = Part::BOTH.map(|part| {
            let encoder = PartEncoder {
                schemas: &self.api.schemas,
                session: self.session,
                default_subject: part.subject(self.name),
                started: Instant::now(),
            };
            (part, encoder)
        });
        let mut bytes = 0;
        let mut pause_at = Instant::now() + SLICE;
        for (index, record) in records.iter_mut().enumerate() {
            for (part, encoder) in &encoders {
                let field = part.select(&mut record.key, &mut record.value);
                if let (Encoding::Pending(selector), Some(json)) =
                    (&field.encoding, field.bytes.as_bytes())
                {
                    let encoded = encoder.encode(selector, json).await;
                    let (encoded, name) = encoded
                        .map_err(|error| error.at(&self.envelope.place(index, part.name())))?;
                    field.bytes = encoded.into();
                    field.encoding = Encoding::Encoded(name);
                }
            }
            // The defaults of a schema can make a record far larger than its JSON.
            bytes += record.memory();
            if bytes > held.num_permits() {
                self.api.parts.memory.writes.resize(held, bytes)?;
            }
            if Instant::now() >= pause_at {
                tokio::task::yield_now().await;
                pause_at = Instant::now() + SLICE;
            }
        }
        Ok(())
    }

    async fn create_topic(&self) -> Result<Rc<Topic>> {
        let Preparation { api, name, .. } = *self;
        if !api.parts.facts.creates_topics {
            return Err(topics::unknown(name));
        }
        let session = api.session(self.caller)?;
        let created = session
            .reader
            .auto_create(name, Instant::now() + CREATION_TIME_MAX)
            .await;
        created.map_err(|error| {
            crate::ApiError::from(error).at(&format!(
                "the topic {name} does not exist, and was not created"
            ))
        })?;
        let message = || {
            format!(
                "the topic {name} does not exist, and could not be created; `milena topics create {name}` shows why"
            )
        };
        api.find_topic(name, 0)
            .await?
            .ok_or_else(|| Code::Unavailable.because(message()))
    }

    /// An error comes with the name of its field.
    fn check(
        &self,
        topic: &Topic,
        record: &Record<'_>,
        bytes_max: usize,
        now: Timestamp,
    ) -> std::result::Result<(), (&'static str, crate::ApiError)> {
        let settings = &topic.settings;
        if let Some(partition) = record
            .partition
            .filter(|index| *index as usize >= topic.partitions())
        {
            let field = if matches!(self.envelope, Envelope::V3) {
                "partition_id"
            } else {
                "partition"
            };
            return Err((field, topic.lacks(partition)));
        }
        if settings.compacts && record.key.bytes.as_bytes().is_none() {
            return Err((
                "key",
                Code::Rejected.because("the topic is compacted, so each record needs a key"),
            ));
        }
        let size = HEADER_SIZE + record.size();
        if size > bytes_max {
            let message = format!(
                "it needs {size} bytes, and the limit is {bytes_max} (max.message.bytes={})",
                settings.max_message_bytes
            );
            return Err(("", Code::TooLarge.because(message)));
        }
        let earliest = now
            .0
            .saturating_sub(settings.message_timestamp_before_max_ms);
        let latest = now
            .0
            .saturating_add(settings.message_timestamp_after_max_ms);
        match record.timestamp.filter(|_| !settings.log_append_time) {
            Some(at) if at.0 < earliest => Err((
                "timestamp",
                Code::Rejected.because("it is older than message.timestamp.before.max.ms allows"),
            )),
            Some(at) if at.0 > latest => Err((
                "timestamp",
                Code::Rejected
                    .because("it is further ahead than message.timestamp.after.max.ms allows"),
            )),
            _ => Ok(()),
        }
    }

    async fn check_schema_ids(&self, topic: &Topic, records: &[Record<'_>]) -> Result<()> {
        let registry = self.api.parts.registry.as_deref();
        let mut records = records.iter().map(Record::borrowed);
        match check_records(registry, (&topic.name, &topic.settings), &mut records).await {
            None => Ok(()),
            Some(Rejection::RegistryUnavailable) => Err(Code::Unavailable
                .because("the topic validates schema ids, and the schema registry is unavailable")),
            Some(Rejection::Invalid(batch)) => Err(match batch.record_errors().first() {
                Some(error) => Code::Rejected
                    .because(&error.message)
                    .at(&self.envelope.place(error.index as usize, "")),
                None => Code::Rejected.because(batch.to_string()),
            }),
        }
    }
}

/// Keys are hashed as in Java's producer. The other records of a request stay together, and in order.
fn assign(topic: &Topic, records: &mut [Record<'_>], now: Timestamp) {
    let is_free =
        |record: &&Record<'_>| record.partition.is_none() && record.key.bytes.as_bytes().is_none();
    let sticky = topic.sticky_partition(records.iter().filter(is_free).map(Record::size).sum());
    for record in records {
        let key = record.key.bytes.as_bytes();
        let choose = || {
            key.map_or(sticky, |key| {
                KeyHash::Murmur2.partition(key, topic.partitions())
            }) as i32
        };
        record.partition.get_or_insert_with(choose);
        record.timestamp.get_or_insert(now);
    }
}
