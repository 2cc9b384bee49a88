//! Encodes the Fetch response.
//!
//! Large ranges are left to sendfile. Small ones are read into the response buffer, so that it
//! needs only one write, until the response has copied as much as it may ([`CopyBudget`]).

use std::io;

use bytes::BytesMut;

use super::reader::{FetchReader, PartitionRead};
use crate::data::leader_hints::endpoints;
use crate::data_path::CopyBudget;
use crate::fetch_session::{FetchContext, PartitionOutcome};
use crate::gateway::Gateway;
use milena_net::Reply;
use milena_storage::{ReadPlan, StorageError};
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::fetch::{FetchEncoder, PartitionHead};
use milena_wire::protocol::{ProtocolError, TopicKey};
use milena_wire::record::batches;

/// The first version whose clients know KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERROR_FROM: i16 = 6;
/// The usual size of the fields of a response, or of one of its partitions.
const HEADER_BYTES: usize = 64;
/// The largest encoding of an aborted transaction.
const ABORTED_BYTES: usize = 17;

/// The header fields of the request that the response depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity {
    pub(super) correlation_id: i32,
    pub(super) api_version: i16,
}

impl Identity {
    /// Adapts an error to the client's version. Old clients treat KAFKA_STORAGE_ERROR as fatal, but
    /// retry on NOT_LEADER_OR_FOLLOWER.
    fn client_error(self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::KafkaStorageError if self.api_version < STORAGE_ERROR_FROM => {
                ErrorCode::NotLeaderOrFollower
            }
            other => other,
        }
    }
}

/// Encodes a response with only a top-level error.
pub(super) fn refuse(
    gateway: &Gateway,
    identity: Identity,
    error: ErrorCode,
) -> Result<Reply, ProtocolError> {
    gateway.outcomes.count_errors("Fetch", [error]);
    let mut scratch = gateway.data.scratch.borrow_mut();
    let Identity {
        correlation_id,
        api_version,
    } = identity;
    let encoder = FetchEncoder::new(&mut scratch, correlation_id, api_version, (error, 0), 0, 0)?;
    Ok(Reply::Respond(encoder.finish(&[])?))
}

/// Updates the session, metrics and quotas, and encodes the response for the partitions in `found`.
pub(super) fn encode(
    reader: &FetchReader<'_>,
    context: &FetchContext,
    found: &[PartitionRead],
    identity: Identity,
) -> Result<Reply, ProtocolError> {
    let outcomes: Vec<PartitionOutcome> = found.iter().map(outcome).collect();
    let data = &reader.gateway.data;
    let finished =
        data.sessions
            .borrow_mut()
            .finish(context, &outcomes, data.clock.now(), &mut || {
                data.random_u32()
            });
    if finished.error != ErrorCode::None {
        return refuse(reader.gateway, identity, finished.error);
    }
    if finished.session_id != 0 {
        reader
            .context
            .connection
            .fetch_session
            .set(finished.session_id);
    }
    let included: Vec<(&TopicKey, i32, &PartitionRead)> = context
        .partitions
        .iter()
        .zip(found)
        .zip(&finished.include)
        .filter(|(_, include)| **include)
        .map(|(((key, _), found), _)| (&key.topic, key.partition, found))
        .collect();
    let plans = included.iter().filter_map(|(.., it)| it.plan.as_ref());
    let bytes: usize = plans.map(ReadPlan::length).sum();
    reader.gateway.records.fetched_bytes.inc_by(bytes as u64);
    let codes = included.iter().map(|(_, _, found)| found.error);
    reader.gateway.outcomes.count_errors("Fetch", codes);
    let given = match reader.replica {
        Some(_) => TopicCount::ReplicationBytesOut,
        None => TopicCount::BytesOut,
    };
    for (_, _, found) in &included {
        found.count(given);
    }
    let leaders = included
        .iter()
        .filter_map(|(_, _, found)| found.current_leader);
    let endpoints = endpoints(reader.gateway, &reader.context.connection.listener, leaders);
    let throttle_time_ms = charge_quotas(reader, &included);
    let topics = runs(&included);
    let mut copies = data.copy_budget();
    let mut scratch = data.scratch.borrow_mut();
    // Growing the buffer in steps would leave up to twice the memory that the response is charged.
    scratch.reserve(buffer_bytes(&included, copies.clone()));
    let mut encoder = FetchEncoder::new(
        &mut scratch,
        identity.correlation_id,
        identity.api_version,
        (ErrorCode::None, finished.session_id),
        throttle_time_ms,
        topics.len(),
    )?;
    for run in topics {
        encoder.topic(run[0].0, run.len())?;
        for (_, index, found) in run {
            write(&mut encoder, identity, *index, found, &mut copies)?;
        }
    }
    Ok(Reply::Respond(encoder.finish(&endpoints)?))
}

/// Estimates the size of the response without its file ranges.
fn buffer_bytes(included: &[(&TopicKey, i32, &PartitionRead)], mut copies: CopyBudget) -> usize {
    let lengths = included.iter().map(|(_, _, found)| found.bytes());
    let copied: usize = lengths.filter(|length| copies.take(*length)).sum();
    let lists = included.iter().filter_map(|(.., it)| it.aborted.as_ref());
    let aborted: usize = lists.map(Vec::len).sum();
    let names: usize = included
        .chunk_by(|a, b| a.0 == b.0)
        .map(|run| match run[0].0 {
            TopicKey::Name(name) => name.as_str().len(),
            TopicKey::Id(_) => 0,
        })
        .sum();
    copied + names + ABORTED_BYTES * aborted + HEADER_BYTES * (included.len() + 2)
}

/// Charges the response to the client's quotas and returns its throttle time.
fn charge_quotas(reader: &FetchReader<'_>, included: &[(&TopicKey, i32, &PartitionRead)]) -> i32 {
    // Client quotas do not apply to followers, which have replication throttles.
    if reader.replica.is_some() {
        reader.context.forget_work();
        return 0;
    }
    let clock = reader.gateway.data.clock;
    let bytes = included.iter().map(|(_, _, found)| found.bytes()).sum();
    reader.context.charge_fetched(bytes, clock);
    reader.context.throttle_time_ms(clock)
}

fn outcome(found: &PartitionRead) -> PartitionOutcome {
    PartitionOutcome {
        records_bytes: found.bytes(),
        high_watermark: found.high_watermark,
        log_start_offset: found.log_start_offset,
        error: found.error,
        redirects: found.redirects(),
        is_watched: found.is_watched,
    }
}

/// Groups adjacent partitions of the same topic.
fn runs<'a, 'b>(
    included: &'b [(&'a TopicKey, i32, &'a PartitionRead)],
) -> Vec<&'b [(&'a TopicKey, i32, &'a PartitionRead)]> {
    included.chunk_by(|a, b| a.0 == b.0).collect()
}

fn write(
    encoder: &mut FetchEncoder<'_>,
    identity: Identity,
    index: i32,
    found: &PartitionRead,
    copies: &mut CopyBudget,
) -> Result<(), ProtocolError> {
    let head = PartitionHead {
        index,
        error_code: identity.client_error(found.error),
        high_watermark: found.high_watermark,
        last_stable_offset: found.last_stable_offset,
        log_start_offset: found.log_start_offset,
        diverging_epoch: found.diverging,
        current_leader: found.current_leader,
        snapshot_id: None,
        aborted_transactions: found.aborted.as_deref(),
        preferred_read_replica: found.nearest.unwrap_or(BrokerId::NONE),
    };
    let Some(plan) = &found.plan else {
        return encoder.partition_empty(&head);
    };
    let length = found.bytes();
    let cut = length < plan.length();
    if !copies.take(length)
        && let Some(mut range) = plan.file_range()
    {
        if cut {
            range.length = whole_batches_within(plan, length);
        }
        if let Some(loaded) = &found.loaded {
            loaded.attach_to(&mut range);
        }
        return encoder.partition_files(&head, [range]);
    }
    encoder.partition_read(
        &head,
        length,
        |buffer| read(plan, length, cut, buffer).map_err(io::Error::other),
        |error| {
            log::error!("cannot read records: {error}");
            PartitionHead::failed(index, identity.client_error(ErrorCode::KafkaStorageError))
        },
    )
}

/// Returns the size of the batches that end within the first `length` bytes of a plan.
fn whole_batches_within(plan: &ReadPlan, length: usize) -> usize {
    let headers = plan.headers().map_while(Result::ok);
    let ends = headers.map(|(position, header)| position + header.size());
    ends.take_while(|end| *end <= length).last().unwrap_or(0)
}

/// Reads the first `length` bytes of a plan. If `cut` is set, a trailing partial batch is dropped.
fn read(
    plan: &ReadPlan,
    length: usize,
    cut: bool,
    buffer: &mut BytesMut,
) -> Result<(), StorageError> {
    let start = buffer.len();
    buffer.resize(start + length, 0);
    plan.read_into(&mut buffer[start..])?;
    if cut {
        let whole: usize = batches(&buffer[start..])
            .map_while(Result::ok)
            .map(|(_, batch)| batch.len())
            .sum();
        buffer.truncate(start + whole);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::{Offset, ProducerId};
    use milena_wire::protocol::fetch::AbortedTransaction;

    #[test]
    fn the_buffer_has_room_for_topic_names_and_aborted_transactions() {
        let topic = TopicKey::Name("t".repeat(249).into());
        let aborted = AbortedTransaction {
            producer_id: ProducerId(7),
            first_offset: Offset(0),
        };
        let mut found = PartitionRead::failed(ErrorCode::None);
        found.aborted = Some(vec![aborted; 1_000]);
        let mut copies = CopyBudget::UNLIMITED;
        let estimate = buffer_bytes(&[(&topic, 0, &found)], copies.clone());
        let identity = Identity {
            correlation_id: 1,
            api_version: 12,
        };
        let mut buffer = BytesMut::new();
        let mut encoder =
            FetchEncoder::new(&mut buffer, 1, 12, (ErrorCode::None, 0), 0, 1).unwrap();
        encoder.topic(&topic, 1).unwrap();
        write(&mut encoder, identity, 0, &found, &mut copies).unwrap();
        let length = encoder.len();
        assert!((length..length + 3 * HEADER_BYTES).contains(&estimate));
    }

    #[test]
    fn old_clients_get_not_leader_in_place_of_a_storage_error() {
        let code = |api_version, error| {
            let correlation_id = 1;
            let identity = Identity {
                correlation_id,
                api_version,
            };
            identity.client_error(error)
        };
        let disk = ErrorCode::KafkaStorageError;
        let moved = ErrorCode::NotLeaderOrFollower;
        assert_eq!([5, 6].map(|version| code(version, disk)), [moved, disk]);
        let other = ErrorCode::OffsetOutOfRange;
        assert_eq!(code(5, other), other);
    }
}
