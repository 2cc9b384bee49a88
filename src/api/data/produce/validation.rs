//! Authorizes and validates the batches of a Produce request.
//!
//! Invariants: an arbiter spends at most a few milliseconds on the codecs of one request. A request
//! that needs more is validated on a compute thread, with the same result. If recompression enlarges
//! its batches, they are validated in slices, each of which waits for memory.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use super::schema_ids::{self, Rejection, Uses};
use crate::data::partition_queries::find_permitted;
use crate::data_path::{DataPath, find_led_partition};
use crate::errors;
use crate::gateway::Gateway;
use crate::growth_memory::Reserved;
use crate::request_context::{Operation, RequestContext};
use milena_actors::partition::messages::PartitionKey;
use milena_metadata::internal_topics::is_owned_by_registry;
use milena_metadata::{Image, TopicImage};
use milena_wire::model::ErrorCode;
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::produce::{PartitionResult, ProduceRequest, RecordError};
use milena_wire::record::{
    BatchHeader, Codec, InvalidBatch, ProduceRules, Scratch, ValidBatch, validate_produce_within,
};

/// Clients that may write to internal topics (Kafka's `AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// The most codec work for one request on an arbiter. The unit is a byte that LZ4 decompresses.
const QUICK_WORK_MAX: usize = 4 << 20;
/// Compressed batches are tried on the arbiter if they would fit its limit at this ratio.
const USUAL_COMPRESSION_RATIO: usize = 8;
/// The batches of a request share this many record errors, and each may report at least one. An
/// error takes far more memory than its record, and request memory does not cover it.
const RECORD_ERRORS_MAX: usize = 1_000;

/// The facts about a request that decide which of its partitions accept a batch.
pub(super) struct Admission<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) context: &'a RequestContext,
    pub(super) has_valid_acks: bool,
    pub(super) correlation_id: i32,
    pub(super) api_version: i16,
    /// Whether the request has a transactional id, or the error from authorizing it.
    pub(super) in_transaction: Result<bool, ErrorCode>,
}

/// For each partition in request order: its batch, or the reason why it accepts none.
pub(super) struct Batches(Vec<Result<Batch, PartitionResult>>);

struct Batch {
    key: PartitionKey,
    bytes: Bytes,
    rules: ProduceRules,
    record_bytes_max: usize,
    record_errors_max: usize,
    in_transaction: bool,
    follows_unconfirmed: bool,
    schemas: Option<Arc<schema_ids::Rules>>,
}

/// A batch that may be sent to its partition.
pub(super) struct Accepted {
    pub(super) batch: ValidBatch,
    /// Whether it follows a batch that the log may lack.
    pub(super) follows_unconfirmed: bool,
}

/// The result of a validation.
pub(super) struct Validated {
    pub(super) valid: Vec<(PartitionKey, Accepted)>,
    /// For each partition in request order: its error, or `None` if its batch is valid.
    pub(super) rejections: Vec<Option<PartitionResult>>,
    /// The index in `valid` of each batch that was rewritten, and the batch as it was received.
    sources: Vec<(usize, Bytes)>,
    /// The bytes that recompression has added.
    growth: usize,
    /// The schema ids of the batches in `valid`, up to the last one that has any.
    schema_uses: Vec<Uses>,
}

/// Why a slice was not validated. Earlier slices may have been written.
#[derive(Debug, thiserror::Error)]
pub(super) enum SliceError {
    #[error(
        "its batches found no memory for their recompression; a disk or a transaction coordinator may be too slow"
    )]
    NoMemory,
    #[error("a compute thread failed to validate its batches")]
    Failed,
}

impl Validated {
    /// Turns the batches of `valid` that have a verdict into rejections.
    fn reject(&mut self, verdicts: Vec<Option<Rejection>>) {
        let results = self.rejections.iter_mut().filter(|it| it.is_none());
        let mut verdicts = results.zip(verdicts);
        self.valid.retain(|((_, index), _)| {
            let Some((result, Some(verdict))) = verdicts.next() else {
                return true;
            };
            *result = Some(match verdict {
                Rejection::Invalid(invalid) => refuse(*index, &invalid, 1),
                // Clients retry this code without refreshing their metadata.
                Rejection::RegistryUnavailable => {
                    let message =
                        "the schema registry is unavailable, so a schema id cannot be validated";
                    PartitionResult::failed(
                        *index,
                        ErrorCode::NotEnoughReplicas,
                        Some(message.to_owned()),
                    )
                }
            });
            false
        });
    }

    /// Passes `memory` to the rewritten batches, which hold it until the logs drop them. Like the
    /// memory of a frame, it does not wait for replicas.
    fn charge(&mut self, mut memory: Reserved) {
        for (index, source) in self.sources.drain(..) {
            memory.pass_to(&mut self.valid[index].1.batch.bytes, source);
        }
    }
}

impl Admission<'_> {
    pub(super) fn take_batches(&self, request: &mut ProduceRequest) -> Batches {
        let image = self.gateway.image.load();
        let data = &self.gateway.data;
        let mut pipeline = self.context.connection.pipeline.borrow_mut();
        let mut records = Vec::from_iter(request.take_records()).into_iter();
        let mut batches = Vec::with_capacity(records.len());
        let record_errors_max = RECORD_ERRORS_MAX.div_ceil(records.len().max(1));
        for (key, partitions) in request.topics() {
            let topic = self.topic(&image, key).map(|topic| {
                let settings = data.settings(&image, topic);
                let rules = data.produce_rules(&settings, self.api_version);
                (
                    topic,
                    rules,
                    settings.record_bytes_max(),
                    schema_ids::Rules::of(&topic.name, &settings),
                )
            });
            batches.extend(
                partitions
                    .iter()
                    .zip(&mut records)
                    .map(|(partition, bytes)| {
                        let bytes = bytes.unwrap_or_default();
                        let follows_unconfirmed =
                            pipeline.enter(self.correlation_id, (key, partition.index), &bytes);
                        let failed = |(error, current_leader)| PartitionResult {
                            current_leader,
                            ..PartitionResult::failed(partition.index, error, None)
                        };
                        let (topic, rules, record_bytes_max, schemas) =
                            topic.clone().map_err(|error| failed((error, None)))?;
                        find_led_partition(topic, partition.index, self.gateway.config.broker_id)
                            .map_err(failed)?;
                        Ok(Batch {
                            key: (topic.id, partition.index),
                            bytes,
                            rules,
                            record_bytes_max,
                            record_errors_max,
                            in_transaction: self.in_transaction == Ok(true),
                            follows_unconfirmed,
                            schemas,
                        })
                    }),
            );
        }
        Batches(batches)
    }

    fn topic<'a>(&self, image: &'a Image, key: &TopicKey) -> Result<&'a TopicImage, ErrorCode> {
        self.in_transaction?;
        let topic = find_permitted(image, self.context, Operation::Write, key)?;
        if let TopicKey::Id(id) = key {
            self.context.connection.version_offer.admit(image, id)?;
        }
        let admin = self.context.client_id.as_deref() == Some(ADMIN_CLIENT_ID);
        if (topic.is_internal() && !admin) || is_owned_by_registry(image, &topic.name) {
            return Err(ErrorCode::InvalidTopicException);
        }
        if !self.has_valid_acks {
            return Err(ErrorCode::InvalidRequiredAcks);
        }
        Ok(topic)
    }
}

impl Batches {
    /// Validates the batches on this thread. Returns `None` if that would take too long, if a
    /// schema id needs a lookup, or if there is no memory for their growth.
    pub(super) fn validate_if_quick(&self, gateway: &Gateway) -> Option<Validated> {
        let data = &gateway.data;
        let work = self.0.iter().flatten().map(Batch::usual_work);
        let work = work.fold(0, usize::saturating_add);
        if work > QUICK_WORK_MAX {
            return None;
        }
        // Only decompression shows the real ratio, so it stops where the work would be too much.
        let ratio_max = USUAL_COMPRESSION_RATIO * QUICK_WORK_MAX / work.max(1);
        let mut validated =
            self.validate(ratio_max, &mut data.codec_scratch.borrow_mut(), |_| false);
        if work > 0 && validated.valid.len() < self.0.iter().flatten().count() {
            return None;
        }
        if validated.rejections.len() < self.0.len()
            || schema_ids::unconfirmed(gateway.registry.as_deref(), &validated.schema_uses)
                .next()
                .is_some()
        {
            return None;
        }
        if !validated.sources.is_empty() {
            validated.charge(data.growth.try_reserve(validated.growth)?);
        }
        Some(validated)
    }

    /// Validates the next slice, and reserves the memory for its growth. Also returns the batches
    /// that remain, if any.
    pub(super) async fn validate_slice(
        mut self,
        gateway: &Gateway,
        context: &RequestContext,
    ) -> Result<(Validated, Option<Batches>), SliceError> {
        let data = &gateway.data;
        let mut reserved = None;
        let (mut validated, memory) = loop {
            let validated;
            (validated, self) = self.compute_slice(data, context).await?;
            if let Some(memory) = reserved.or_else(|| data.growth.try_reserve(validated.growth)) {
                break (validated, memory);
            }
            // A request waits without the enlarged batches, and then builds them again.
            let growth = validated.growth;
            drop(validated);
            reserved = Some(
                data.growth
                    .reserve(growth)
                    .await
                    .ok_or(SliceError::NoMemory)?,
            );
        };
        self.0.drain(..validated.rejections.len());
        let verdicts = schema_ids::check(gateway.registry.as_deref(), &validated.schema_uses).await;
        // Other batches may have been appended meanwhile, with later times.
        let now = data.majority_time.stamp(data.clock);
        for (_, accepted) in &mut validated.valid {
            accepted.batch.renew_log_append_time(now);
        }
        validated.charge(memory);
        validated.reject(verdicts);
        Ok((validated, Some(self).filter(|rest| !rest.0.is_empty())))
    }

    /// Validates the next slice on a compute thread, whose time counts towards the client's quota.
    async fn compute_slice(
        self,
        data: &DataPath,
        context: &RequestContext,
    ) -> Result<(Validated, Batches), SliceError> {
        let window_bytes_max = data.limits.buffer_bytes_max;
        let slice_bytes = data.growth.slice_bytes();
        let quotas = context.quotas.clone();
        // The job ends early if its request is dropped, so that it does not delay a shutdown.
        let request = Arc::new(());
        let awaited = Arc::downgrade(&request);
        let job = move || {
            let begun = Instant::now();
            let validated = self.validate(
                usize::MAX,
                &mut Scratch::with_window_limit(window_bytes_max),
                |growth| growth >= slice_bytes || awaited.strong_count() == 0,
            );
            if let Some(quotas) = quotas {
                quotas.work.add(begun.elapsed());
            }
            (validated, self)
        };
        let result = data.compute.for_batches().run(job).await;
        result.map_err(|_| SliceError::Failed)
    }

    /// Stops after a batch if `is_enough` accepts the bytes that recompression has added so far.
    fn validate(
        &self,
        ratio_max: usize,
        scratch: &mut Scratch,
        is_enough: impl Fn(usize) -> bool,
    ) -> Validated {
        let mut valid = Vec::with_capacity(self.0.len());
        let mut rejections = Vec::with_capacity(self.0.len());
        let mut sources = Vec::new();
        let mut growth = 0;
        let mut schema_uses = Vec::new();
        let mut id_count = 0;
        for batch in &self.0 {
            let result = batch.as_ref().map_err(Clone::clone).and_then(|batch| {
                let stored = batch.validate(ratio_max, scratch)?;
                if let Some(rules) = &batch.schemas {
                    let uses = rules
                        .collect(&stored, scratch)
                        .map_err(|invalid| refuse(batch.key.1, &invalid, 1))?;
                    id_count += uses.len();
                    schema_uses.resize_with(valid.len(), Uses::new);
                    schema_uses.push(uses);
                }
                if stored.bytes.as_ptr() != batch.bytes.as_ptr() {
                    sources.push((valid.len(), batch.bytes.clone()));
                    growth += stored.bytes.len().saturating_sub(batch.bytes.len());
                }
                let accepted = Accepted {
                    batch: stored,
                    follows_unconfirmed: batch.follows_unconfirmed,
                };
                valid.push((batch.key, accepted));
                Ok(())
            });
            rejections.push(result.err());
            if is_enough(growth) || id_count >= schema_ids::IDS_MAX {
                break;
            }
        }
        Validated {
            valid,
            rejections,
            sources,
            growth,
            schema_uses,
        }
    }
}

impl Batch {
    /// Estimates the codec work, in the unit of [`QUICK_WORK_MAX`].
    fn usual_work(&self) -> usize {
        let Ok(Ok(source)) = BatchHeader::parse(&self.bytes).map(|header| header.codec()) else {
            return 0;
        };
        let (ratio, decompression) = match source {
            Codec::None => (1, 0),
            Codec::Snappy | Codec::Lz4 => (USUAL_COMPRESSION_RATIO, 1),
            Codec::Zstd => (USUAL_COMPRESSION_RATIO, 2),
            Codec::Gzip => (USUAL_COMPRESSION_RATIO, 8),
        };
        let recompression = match self.rules.compression.target(source) {
            target if target == source => 0,
            Codec::None | Codec::Snappy | Codec::Lz4 => decompression + 8,
            // Their highest levels are this slow.
            Codec::Gzip | Codec::Zstd => 1024,
        };
        // Schema ids take another pass over the records.
        let schema_ids = self.schemas.as_ref().map_or(0, |_| decompression + 1);
        self.bytes
            .len()
            .saturating_mul(ratio * (decompression + recompression + schema_ids))
    }

    /// Also fails if the batch decompresses to more than `ratio_max` times its size.
    fn validate(
        &self,
        ratio_max: usize,
        scratch: &mut Scratch,
    ) -> Result<ValidBatch, PartitionResult> {
        let (_, index) = self.key;
        let bytes_max = self.bytes.len().saturating_mul(ratio_max);
        let rules = ProduceRules {
            decompressed_bytes_max: self.rules.decompressed_bytes_max.min(bytes_max),
            ..self.rules
        };
        let batch =
            validate_produce_within(self.bytes.clone(), &rules, self.record_bytes_max, scratch)
                .map_err(|invalid| refuse(index, &invalid, self.record_errors_max))?;
        if batch.header.is_transactional() && !self.in_transaction {
            let error = ErrorCode::TransactionalIdAuthorizationFailed;
            return Err(PartitionResult::failed(index, error, None));
        }
        Ok(batch)
    }
}

fn refuse(index: i32, invalid: &InvalidBatch, record_errors_max: usize) -> PartitionResult {
    let record_errors = invalid.record_errors().iter().map(|error| RecordError {
        batch_index: error.index,
        message: Some(error.message.clone()),
    });
    PartitionResult {
        record_errors: record_errors.take(record_errors_max).collect(),
        ..PartitionResult::failed(
            index,
            errors::batch_code(invalid),
            Some(invalid.to_string()),
        )
    }
}
