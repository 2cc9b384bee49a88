//! Stores the records of a request.
//!
//! An envelope (`v2`, `v3` or `raw`) parses the body into records, and `prepare` encodes and checks them.
//! Invariant: no record is sent before all have passed every check that their leaders will make. A
//! leader rejects whole batches, which also have the records of other requests.

mod prepare;
mod raw;
mod record;
mod v2;
mod v3;

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use self::record::{RECORD_BYTES, Record};
use crate::Api;
use crate::error::{self, ApiError, Code, JSON, Result};
use crate::json::{write_number, write_string};
use crate::request::{V2, gunzip, gzip_size, parameters};
use crate::sessions::{Session, check_throttle};
use crate::topics::Topic;
use milena_client::{ClientError, Delivery, Destination, RecordMetadata};
use milena_net::http::{self, Body, Request, Response, StatusCode};
use milena_security::acl::AclOperation;
use milena_security::identity::Identity;
use milena_wire::model::{Offset, shown};
use milena_wire::record::HEADER_SIZE;

/// The room that the batches of a request leave for the records of the next ones.
const SPARE_BYTES: usize = 16 << 10;
const BATCH_BYTES_MAX: usize = 1 << 20;
const PREPARATION_TIME_MAX: Duration = Duration::from_secs(15);

type Outcome = std::result::Result<RecordMetadata, ClientError>;

/// The form of a request and of its response.
#[derive(Clone, Copy)]
pub(crate) enum Envelope {
    /// With the partition in the path.
    V2(Option<i32>),
    V3,
    Raw,
}

impl Envelope {
    /// Names a field of a record in a message.
    fn place(self, index: usize, field: &str) -> String {
        let dot = if field.is_empty() { "" } else { "." };
        match self {
            Envelope::V2(_) | Envelope::V3 => format!("records[{index}]{dot}{field}"),
            Envelope::Raw => format!("record{dot}{field}"),
        }
    }
}

pub(crate) async fn handle(
    api: &Api,
    caller: &Identity,
    request: &Request,
    name: &str,
    envelope: Envelope,
) -> Result<Response> {
    let memory = &api.parts.memory;
    api.authorize(caller, AclOperation::Write, name)?;
    let session = api.shared_session(caller)?;
    check_throttle(session.producer.throttle_time())?;
    let gzip_size = gzip_size(request, memory.body_bytes_max)?;
    let mut held = memory
        .writes
        .take(estimate(request, envelope, gzip_size, memory.records_max))
        .await?;
    let plain = gzip_size
        .map(|size| gunzip(request.body(), size))
        .transpose()?;
    let body = plain.as_deref().unwrap_or(request.body());
    let mut records = match envelope {
        Envelope::V2(partition) => v2::parse(request, body, partition, memory.records_max)?,
        Envelope::V3 => v3::parse(body, memory.records_max)?,
        Envelope::Raw => vec![raw::parse(request, body)?],
    };
    let preparation = prepare::Preparation {
        api,
        caller,
        session: &session,
        envelope,
        name,
    };
    let prepared = tokio::time::timeout(
        PREPARATION_TIME_MAX,
        preparation.run(&mut records, &mut held),
    )
    .await;
    let topic = prepared.map_err(|_| {
        Code::Unavailable.because("the topic or the schemas were not ready in time")
    })??;
    if api.parts.shutdown.is_begun() {
        return Err(Code::Unavailable.because("the broker is stopping"));
    }
    let deliveries = send(api, &session, &topic, &records);
    let (outcomes, held) = await_outcomes(deliveries, session, held).await?;
    respond(api, request, envelope, &records, &outcomes, held)
}

/// Returns the memory that a request will probably need. It waits for memory only once, so with too
/// little it can fail later.
fn estimate(
    request: &Request,
    envelope: Envelope,
    gzip_size: Option<usize>,
    records_max: usize,
) -> usize {
    let count = match (envelope, gzip_size) {
        (Envelope::Raw, _) => 1,
        (_, Some(size)) => size / 16,
        (_, None) => count_objects(request.body()),
    };
    let bytes = gzip_size.unwrap_or(request.body().len());
    SPARE_BYTES + 2 * bytes + RECORD_BYTES * count.min(records_max)
}

fn respond(
    api: &Api,
    request: &Request,
    envelope: Envelope,
    records: &[Record<'_>],
    outcomes: &[Outcome],
    held: OwnedSemaphorePermit,
) -> Result<Response> {
    let error = error::of_write(outcomes.iter(), "records");
    let status = error
        .as_ref()
        .map_or(StatusCode::OK, |error| error.code.status());
    let (content_type, body) = match envelope {
        // Strimzi's callers expect this status, although the records have been awaited too.
        Envelope::V2(_)
            if error.is_none()
                && parameters(request).any(|(name, value)| name == "async" && value == "true") =>
        {
            return Ok(http::response(
                StatusCode::NO_CONTENT,
                V2,
                Body::Full("".into()),
            ));
        }
        Envelope::V2(_) => (V2, v2::response(records, outcomes, error.as_ref())),
        Envelope::V3 => (
            JSON,
            v3::response(&api.parts.facts.cluster_id, records, outcomes),
        ),
        Envelope::Raw => (JSON, raw::response(outcomes, error)?),
    };
    Ok(http::response(
        status,
        content_type,
        Body::Full(charge(body, held)),
    ))
}

/// Returns an upper bound on the number of JSON objects.
fn count_objects(body: &[u8]) -> usize {
    // A sum of bytes is vectorized.
    let count = |chunk: &[u8]| {
        chunk
            .iter()
            .fold(0_u8, |count, byte| count + u8::from(*byte == b'{'))
    };
    body.chunks(255)
        .map(|chunk| usize::from(count(chunk)))
        .sum()
}

fn charge(body: Vec<u8>, mut held: OwnedSemaphorePermit) -> bytes::Bytes {
    match held.split(body.len().min(held.num_permits())) {
        Some(memory) if body.len() > http::SMALL_BODY_BYTES => http::charged(body, memory),
        _ => body.into(),
    }
}

/// Each batch gets the size that its records need, so that a request takes little memory on many
/// partitions, and few batches on one.
fn send(api: &Api, session: &Session, topic: &Topic, records: &[Record<'_>]) -> Vec<Delivery> {
    let mut remaining = std::collections::BTreeMap::<i32, usize>::new();
    for record in records {
        *remaining.entry(record.partition.unwrap_or(0)).or_default() += record.size();
    }
    let spare = HEADER_SIZE + SPARE_BYTES / remaining.len().max(1);
    let bytes_max = prepare::batch_bytes_max(api, topic).min(BATCH_BYTES_MAX);
    session.note_topic(topic);
    let send = |record: &Record<'_>| {
        let partition = record
            .partition
            .expect("the preparation has chosen a partition");
        let remaining = remaining.entry(partition).or_default();
        let destination = Destination::from((&*topic.name, partition))
            .with_batch_size(bytes_max.min(*remaining + spare));
        *remaining -= record.size();
        session.producer.send(destination, record.borrowed())
    };
    records.iter().map(send).collect()
}

/// A disconnect cancels the handler but not the records, so a task holds their memory.
async fn await_outcomes(
    deliveries: Vec<Delivery>,
    session: Rc<Session>,
    held: OwnedSemaphorePermit,
) -> Result<(Vec<Outcome>, OwnedSemaphorePermit)> {
    let task = milena_net::spawn(async move {
        let _session = session;
        let mut outcomes = Vec::with_capacity(deliveries.len());
        for delivery in deliveries {
            outcomes.push(delivery.await);
        }
        (outcomes, held)
    });
    task.await.map_err(|_| {
        Code::UnknownOutcome.because("the records may be stored: the broker is stopping")
    })
}

/// Appends the text before an offset, and the offset. That of a duplicate can be unknown.
fn write_offset(out: &mut Vec<u8>, before: &str, offset: Offset) {
    if offset == Offset::NONE {
        out.extend([before, "null"].concat().as_bytes());
    } else {
        write_number(out, before, offset.0);
    }
}

/// Appends the members that describe the failure of one record. `field` is the name of the message.
fn write_error(out: &mut Vec<u8>, field: &str, error: &ApiError) {
    write_number(out, "\"error_code\":", error.code as u32);
    out.extend(format!(",\"{field}\":").as_bytes());
    write_string(out, &shown(&error.message).up_to(240).to_string());
}
