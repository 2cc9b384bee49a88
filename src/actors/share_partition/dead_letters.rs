//! Writes rejected and exhausted records to their group's dead-letter topic (KIP-1191).
//!
//! The records stay in the Archiving state meanwhile, so a new leader writes them again: a dead
//! letter can be duplicated. An unavailable topic is retried without limit. If the topic can never
//! take the letters, they are dropped, as in Kafka, and the health check says so. A letter that it
//! rejects does not affect the others.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use bytes::{Bytes, BytesMut};
use tokio::time::timeout;

use super::context::{Identity, RETRY_BACKOFF, ShareContext};
use super::log_reads::{self, Found, LogRead};
use super::messages::ShareFailure;
use crate::control_plane::ControllerRequest;
use crate::partition::messages::{Append, PartitionKey, ReadFailure};
use crate::runtime::gather::gather;
use milena_coordination::share_partition::{DeadLetterCause, DeadLetters};
use milena_metadata::controller::{NewTopic, Reply, Request};
use milena_metadata::share_settings::{ENABLE_KEY, UnusableTopic, check_dead_letter_topic};
use milena_metadata::{Refusal, TopicSettings};
use milena_replication::Acks;
use milena_settings::key;
use milena_storage::ReadError;
use milena_wire::message;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, ErrorCode, Offset, shown};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{ProduceRequest, wire_uuid};
use milena_wire::record::{
    BatchBuilder, ConsumerRecord, ConsumerRecords, ProduceRules, Scratch, validate_produce,
};

/// The size of one read of the original records, and of a batch with several dead letters.
const BATCH_BYTES: usize = 512 << 10;
/// The timeout of each step: creating the topic, waiting for a download, and producing.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long dropped letters remain a problem, if the settings do not explain them.
const PROBLEM_TIME: Duration = Duration::from_secs(600);

/// The reason why dead letters were not written.
#[derive(Debug, thiserror::Error)]
enum LetterError {
    #[error("the original records cannot be read at the moment")]
    SourceUnavailable,
    #[error("the topic is not available at the moment")]
    TopicUnavailable,
    #[error("the group has no dead-letter topic any more")]
    NotConfigured,
    #[error(transparent)]
    Unusable(#[from] UnusableTopic),
    #[error("it cannot be created: {0}")]
    NotCreated(Refusal),
    #[error("it denies Write to the brokers' principal")]
    Denied,
    #[error("it rejects the records: {0}")]
    Rejected(String),
}

impl LetterError {
    fn is_retriable(&self) -> bool {
        matches!(
            self,
            LetterError::SourceUnavailable | LetterError::TopicUnavailable
        )
    }
}

/// The dead letter of one record.
struct Letter {
    offset: Offset,
    delivery_count: i16,
    cause: DeadLetterCause,
}

/// The partition of the dead-letter topic that receives the letters of a share-partition.
struct Destination {
    topic: Arc<str>,
    partition: PartitionKey,
    leader: BrokerId,
    rules: ProduceRules,
}

/// Writes or drops all letters. The caller must cancel it when the leader epoch ends.
pub(super) async fn write(context: &ShareContext, identity: &Identity, letters: &[DeadLetters]) {
    let letters = letters.iter().flat_map(|range| {
        (range.offsets.start.0..range.offsets.end.0).map(|offset| Letter {
            offset: Offset(offset),
            delivery_count: range.delivery_count,
            cause: range.cause,
        })
    });
    let mut letters: Vec<Letter> = letters.collect();
    let metrics = &context.parts.metrics;
    // A rejected batch is halved until one letter remains, which is then tried without its record.
    let mut count_max = letters.len();
    let mut uncopied: Option<Offset> = None;
    while !letters.is_empty() {
        let image = context.image();
        let config = context.group_config(&image, &identity.key.group);
        let topic: String = config.read(key!("errors.deadletterqueue.topic.name"));
        let copies = config.read::<bool>(key!("errors.deadletterqueue.copy.record.enable"))
            && uncopied != Some(letters[0].offset);
        let count = count_max.min(letters.len());
        match write_batch(context, identity, &topic, copies, &letters[..count]).await {
            Ok(written) => {
                metrics.dead_letters.inc_by(written as u64);
                letters.drain(..written);
                count_max = 2 * count;
            }
            Err(LetterError::Rejected(_)) if count > 1 => count_max = count / 2,
            Err(LetterError::Rejected(_)) if copies => uncopied = Some(letters[0].offset),
            Err(error) if error.is_retriable() => {
                context.warnings.warn(format_args!(
                    "cannot write the dead letters of {identity} to {}: {error}; retrying",
                    shown(&topic)
                ));
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Err(error) => {
                let dropped = match error {
                    LetterError::Rejected(_) => 1,
                    _ => letters.len(),
                };
                metrics.dead_letters_dropped.inc_by(dropped as u64);
                context.warnings.warn(format_args!(
                    "{dropped} records of {identity} from offset {} on are archived without dead letters, \
                     because the topic '{}' cannot be used: {error}",
                    letters[0].offset,
                    shown(&topic)
                ));
                raise_problem(context, identity, &topic, &error);
                letters.drain(..dropped);
            }
        }
    }
}

/// Reports dropped letters, unless the health check finds their cause in the metadata.
fn raise_problem(context: &ShareContext, identity: &Identity, topic: &str, error: &LetterError) {
    if matches!(error, LetterError::Unusable(_) | LetterError::NotConfigured) {
        return;
    }
    let group = shown(&identity.key.group);
    let message = format!(
        "the share group {group} has dropped dead letters, because the topic {} cannot be used: {error}",
        shown(topic)
    );
    let advice = "correct the topic; the broker's log has the offsets of the records";
    let problem = Problem::new(Severity::Warning, Kind::DeadLetters, message, advice);
    context
        .parts
        .problems
        .raise_for(PROBLEM_TIME, problem.about(group));
}

/// Writes one batch with the first letters, and returns their number, which is at least 1.
async fn write_batch(
    context: &ShareContext,
    identity: &Identity,
    topic: &str,
    copies: bool,
    letters: &[Letter],
) -> Result<usize, LetterError> {
    let destination = destination(context, identity, topic).await?;
    let rules = &destination.rules;
    let (originals, end) = match letters.first().filter(|_| copies) {
        Some(first) => read_originals(context, identity, first.offset, rules).await?,
        None => (ConsumerRecords::default(), Offset(i64::MAX)),
    };
    let mut originals = originals.flatten().peekable();
    let mut builder = BatchBuilder::new();
    for letter in letters.iter().take_while(|letter| letter.offset < end) {
        while originals.next_if(|it| it.offset < letter.offset).is_some() {}
        let original = originals.next_if(|it| it.offset == letter.offset);
        if !append(&mut builder, identity, letter, original.as_ref(), rules) {
            break;
        }
    }
    let written = builder.records();
    let batch = builder.build();
    let batch = batch.map_err(|error| LetterError::Rejected(error.to_string()))?;
    if destination.leader == context.parts.broker {
        produce_locally(context, &destination, batch).await?;
    } else {
        produce_remotely(context, &destination, batch).await?;
    }
    Ok(written)
}

/// Checks that the topic may receive dead letters, and selects its partition.
async fn destination(
    context: &ShareContext,
    identity: &Identity,
    name: &str,
) -> Result<Destination, LetterError> {
    let parts = &context.parts;
    let image = context.image();
    if name.is_empty() {
        return Err(LetterError::NotConfigured);
    }
    check_dead_letter_topic(&image, &parts.tables, parts.broker, name)?;
    if image.topic(name).is_none() {
        create_topic(context, name).await?;
    }
    let image = context.image();
    let topic = image.topic(name).ok_or(LetterError::TopicUnavailable)?;
    let settings = TopicSettings::resolve(&image, &parts.tables, parts.broker, name);
    // Someone else may have created it meanwhile.
    if !settings.errors_deadletterqueue_group_enable {
        return Err(UnusableTopic::NotEnabled.into());
    }
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let index = identity.key.partition % partitions.max(1);
    let partition = topic.partition(index);
    Ok(Destination {
        topic: Arc::clone(&topic.name),
        partition: (topic.id, index),
        leader: partition.ok_or(LetterError::TopicUnavailable)?.leader,
        rules: (parts.produce_rules)(&settings),
    })
}

async fn create_topic(context: &ShareContext, name: &str) -> Result<(), LetterError> {
    let config = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: vec![
            config(ENABLE_KEY, "true"),
            config("message.timestamp.type", "CreateTime"),
        ],
    };
    let request = ControllerRequest(Request::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    });
    let controller = context.parts.controller.get();
    let controller = controller.and_then(WeakRecipient::upgrade);
    let sent = controller
        .ok_or(LetterError::TopicUnavailable)?
        .send(request);
    let Ok(Ok(Ok(Reply::CreateTopics(mut results)))) = timeout(TIMEOUT, sent).await else {
        return Err(LetterError::TopicUnavailable);
    };
    match results.pop() {
        Some(Ok(_) | Err(Refusal::TopicAlreadyExists(_))) => Ok(()),
        // Too few brokers are available at the moment.
        Some(Err(Refusal::InvalidReplicationFactor(_))) | None => {
            Err(LetterError::TopicUnavailable)
        }
        Some(Err(refusal)) => Err(LetterError::NotCreated(refusal)),
    }
}

/// Returns the records from `from` on, and the offset up to which they are complete. Records that
/// are deleted or damaged are missing, and their letters have only headers.
async fn read_originals(
    context: &ShareContext,
    identity: &Identity,
    from: Offset,
    rules: &ProduceRules,
) -> Result<(ConsumerRecords, Offset), LetterError> {
    let read = LogRead {
        from,
        bytes_min: 1,
        bytes_max: BATCH_BYTES,
        committed_only: false,
    };
    let mut found = log_reads::read(context, identity, read).await;
    if let Ok(Found::NothingUntil(download)) = found {
        let _ = timeout(TIMEOUT, download).await;
        found = log_reads::read(context, identity, read).await;
    }
    match found {
        Ok(Found::Batches(batches)) => {
            let mut bytes = BytesMut::new();
            let result = batches.plan.read(&mut bytes);
            result.map_err(|_| LetterError::SourceUnavailable)?;
            let end = batches.plan.next_offset().max(from + 1);
            let bytes_max = rules.decompressed_bytes_max;
            let records =
                ConsumerRecords::new(&identity.name, bytes.freeze(), from..end, bytes_max);
            Ok((records, end))
        }
        Ok(Found::RemovedUpTo(end)) => Ok((ConsumerRecords::default(), end)),
        Err(
            ShareFailure::Read(ReadFailure::Log(ReadError::Damaged(_))) | ShareFailure::Tier(_),
        ) => Ok((ConsumerRecords::default(), from + 1)),
        Ok(Found::NothingUntil(_)) | Err(_) => Err(LetterError::SourceUnavailable),
    }
}

/// Appends a letter, unless the batch is full. An original record that is too large for the topic
/// is left out of its letter.
fn append(
    builder: &mut BatchBuilder,
    identity: &Identity,
    letter: &Letter,
    original: Option<&ConsumerRecord>,
    rules: &ProduceRules,
) -> bool {
    let partition = identity.key.partition.to_string();
    let offset = letter.offset.to_string();
    let delivery_count = letter.delivery_count.to_string();
    let message = match letter.cause {
        DeadLetterCause::Rejected => "Offset rejected by client.",
        DeadLetterCause::Exhausted => "Offset delivery count exceeded the threshold.",
    };
    let headers = [
        ("__dlq.errors.topic", &*identity.name.topic),
        ("__dlq.errors.partition", partition.as_str()),
        ("__dlq.errors.offset", offset.as_str()),
        ("__dlq.errors.group", &*identity.key.group),
        ("__dlq.errors.delivery.count", delivery_count.as_str()),
        ("__dlq.errors.message", message),
    ];
    let headers = headers.map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
    let copy = original.map(|record| {
        let kept = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_bytes(), value.as_deref()));
        // As in Kafka, the letter's own headers replace those of an earlier failure.
        let kept = kept.filter(|(name, _)| headers.iter().all(|(own, _)| own != name));
        (
            record.key.as_deref(),
            record.value.as_deref(),
            Vec::from_iter(kept.chain(headers)),
        )
    });
    let (key, value, headers) = copy
        .filter(|(key, value, headers)| {
            BatchBuilder::new().size_with(rules.now, *key, *value, headers)
                <= rules.max_message_bytes
        })
        .unwrap_or_else(|| (None, None, headers.to_vec()));
    let bytes_max = rules.max_message_bytes.min(BATCH_BYTES);
    builder.append_within(bytes_max, rules.now, key, value, &headers)
}

async fn produce_locally(
    context: &ShareContext,
    destination: &Destination,
    batch: Bytes,
) -> Result<(), LetterError> {
    let batch = validate_produce(batch, &destination.rules, &mut Scratch::new())
        .map_err(|invalid| LetterError::Rejected(invalid.to_string()))?;
    let (mut slots, gathered) = gather(1);
    let append = slots.pop().map(|slot| Append {
        batch,
        transaction: None,
        acks: Acks::All,
        current_epoch: None,
        may_add_producer: true,
        follows_unconfirmed: false,
        deadline: context.parts.clock.now() + TIMEOUT,
        slot,
    });
    let requests = append.map(|append| (destination.partition, append));
    context.parts.partitions.send(Vec::from_iter(requests));
    match gathered.all().await.pop() {
        Some(Some(Ok(_))) => Ok(()),
        _ => Err(LetterError::TopicUnavailable),
    }
}

async fn produce_remotely(
    context: &ShareContext,
    destination: &Destination,
    batch: Bytes,
) -> Result<(), LetterError> {
    let (topic_id, index) = destination.partition;
    let request = message!(ProduceRequest {
        acks: -1,
        timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX),
        topic_data: vec![message!(TopicProduceData {
            name: (&*destination.topic).into(),
            topic_id: wire_uuid(topic_id),
            partition_data: vec![message!(PartitionProduceData {
                index: index,
                records: Some(batch),
            })],
        })],
    });
    let image = context.image();
    let response = context
        .peers
        .call(&image, destination.leader, request)
        .await;
    let code = response.and_then(|response| {
        let partition = response.responses.first()?.partition_responses.first()?;
        ErrorCode::from_code(partition.error_code)
    });
    match code {
        Some(ErrorCode::None) => Ok(()),
        Some(ErrorCode::TopicAuthorizationFailed) => Err(LetterError::Denied),
        Some(
            code @ (ErrorCode::CorruptMessage
            | ErrorCode::InvalidRecord
            | ErrorCode::MessageTooLarge),
        ) => Err(LetterError::Rejected(code.to_string())),
        _ => Err(LetterError::TopicUnavailable),
    }
}
