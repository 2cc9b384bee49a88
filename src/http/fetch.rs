//! Returns the committed records of a partition from an offset, and waits for them if there are none.
//!
//! A fetch reads with memory but without waiting, and waits without memory. Invariants: the next offset
//! of a response passes no record that it lacks, and an empty response that passes nothing is at the end.

mod page;

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use self::page::Page;
use crate::error::{ApiError, Code, Result};
use crate::request::{Format, MEDIA_TYPES, count, media_types, parameters};
use crate::sessions::{Session, check_throttle};
use crate::{Api, describe, offsets, topics};
use milena_client::ClientError;
use milena_client::partition_reader::Position;
use milena_net::http::header::ACCEPT;
use milena_net::http::{Request, Response};
use milena_security::acl::AclOperation;
use milena_security::identity::Identity;
use milena_wire::model::{ErrorCode, Offset, TopicPartition, shown};

const WAIT_MAX: Duration = Duration::from_secs(30);
/// One wait ends after this time, so that a silent leader is noticed.
const WAIT_STEP: Duration = Duration::from_secs(5);
/// How long a fetch tries to get records that exist. It covers the failover from a silent leader.
const RETRY_TIME: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
const BYTES_DEFAULT: usize = 1 << 20;
const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy)]
enum Start {
    Earliest,
    Latest,
    At(Offset),
}

struct Query {
    start: Start,
    group: Option<String>,
    wait: Duration,
    bytes_max: usize,
    /// `None` is Milena's own, which can show every record.
    format: Option<Format>,
}

impl Query {
    fn of(request: &Request) -> Result<Query> {
        let mut query = Query {
            start: Start::Earliest,
            group: None,
            wait: Duration::ZERO,
            bytes_max: BYTES_DEFAULT,
            format: accepted_format(request)?,
        };
        for (name, text) in parameters(request) {
            match (&*name, &*text) {
                ("offset", "earliest") => query.start = Start::Earliest,
                ("offset", "latest") => query.start = Start::Latest,
                ("offset", _) => {
                    let offset = count(&name, &text)
                        .map_err(|error| error.advising("use an offset, earliest or latest"))?;
                    query.start = Start::At(Offset(offset));
                }
                ("group", _) => query.group = Some(text.into_owned()),
                ("timeout", _) => {
                    query.wait = Duration::from_millis(count(&name, &text)?).min(WAIT_MAX)
                }
                ("max_bytes", _) => query.bytes_max = count(&name, &text)?,
                _ => {
                    let message = format!(
                        "the parameter {} is unknown; the parameters are offset, group, timeout and max_bytes",
                        shown(name).up_to(60)
                    );
                    return Err(Code::BadRequest.because(message));
                }
            }
        }
        Ok(query)
    }
}

fn accepted_format(request: &Request) -> Result<Option<Format>> {
    let accepted = || media_types(request, ACCEPT);
    let format = accepted().find_map(Format::of_media_type);
    let is_general =
        |media_type| matches!(media_type, "*/*" | "application/*" | "application/json");
    if format.is_none() && accepted().next().is_some() && !accepted().any(is_general) {
        let unacceptable = || {
            Code::NotAcceptable.because(format!(
                "Accept must have application/json or {MEDIA_TYPES}"
            ))
        };
        return accepted()
            .find_map(Format::of_any_media_type)
            .map(Some)
            .ok_or_else(unacceptable);
    }
    Ok(format)
}

struct Fetch<'a> {
    api: &'a Api,
    session: Rc<Session>,
    partition: TopicPartition,
    query: Query,
    /// The memory for one read, whose first batch can exceed `max_bytes`, and grows in Base64.
    read_bytes: usize,
}

pub(crate) async fn handle(
    api: &Api,
    caller: &Identity,
    request: &Request,
    name: &str,
    index: i32,
) -> Result<Response> {
    let mut query = Query::of(request)?;
    let topic = api.topic(caller, AclOperation::Read, name, index).await?;
    let session = api.shared_session(caller)?;
    session.note_topic(&topic);
    let pool_bytes = api.parts.memory.reads.bytes_max;
    query.bytes_max = query.bytes_max.clamp(1, BYTES_MAX.min(pool_bytes / 6));
    let batch_bytes = usize::try_from(topic.settings.max_message_bytes).unwrap_or(0);
    let fetch = Fetch {
        api,
        session,
        partition: TopicPartition::new(topic.name.clone(), index),
        read_bytes: query.bytes_max.max(batch_bytes / 2 * 3).min(pool_bytes / 2),
        query,
    };
    let began = Instant::now();
    let committed = fetch.committed_offset().await?;
    let offset = match committed {
        Some(offset) => offset,
        None => fetch.requested_offset().await?,
    };
    let response = tokio::select! {
        biased;
        () = api.parts.shutdown.begun() => Err(Code::Unavailable.because("the broker is stopping")),
        response = fetch.run(offset, began) => response,
    };
    response.map_err(|error| match error.code {
        Code::OutOfRange if committed.is_some() => error.advising(
            "this is the group's committed offset, so commit one in that range to continue",
        ),
        _ => error,
    })
}

impl Fetch<'_> {
    async fn committed_offset(&self) -> Result<Option<Offset>> {
        let Some(group) = &self.query.group else {
            return Ok(None);
        };
        let offsets = offsets::committed(self.api, &self.session, group).await?;
        Ok(offsets
            .get(&self.partition)
            .map(|committed| committed.offset))
    }

    async fn requested_offset(&self) -> Result<Offset> {
        let bounds = || describe::bounds(self.api, &self.session, &self.partition);
        Ok(match self.query.start {
            Start::Earliest => bounds().await?.0,
            Start::Latest => bounds().await?.1,
            Start::At(offset) => offset,
        })
    }

    async fn run(&self, mut offset: Offset, began: Instant) -> Result<Response> {
        let reader = &self.session.reader;
        let memory = &self.api.parts.memory;
        let wait_until = began + self.query.wait;
        let retry_until = wait_until.max(began + RETRY_TIME);
        let mut waiter = None;
        let mut waited_at = None;
        loop {
            check_throttle(reader.throttle_time())?;
            let deadline = retry_until.max(Instant::now() + WAIT_STEP);
            let position = tokio::select! {
                biased;
                position = reader.locate(&self.partition, offset, deadline) => position?,
                error = self.deletion() => return Err(error),
            };
            let result = self.read(&position).await?;
            let now = Instant::now();
            let failure = match result {
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    return Err(self.out_of_range(offset).await);
                }
                Err(error) if error.code() == Some(ErrorCode::RecordListTooLarge) => {
                    let message = format!(
                        "the batch with offset {offset} is larger than the {} bytes that milena.http.api.memory.bytes allows",
                        memory.reads.bytes_max
                    );
                    return Err(Code::NotAcceptable.because(message).with("offset", offset.0));
                }
                Err(error) if error.is_retriable() => error.into(),
                Err(error) => return Err(error.into()),
                Ok(page) if page.has_records() || page.is_at_end() && now >= wait_until => {
                    return page.into_response(memory);
                }
                // It has only markers or aborted records.
                Ok(page) if page.next > offset && now >= retry_until => return page.into_response(memory),
                Ok(page) if page.next > offset => {
                    offset = page.next;
                    continue;
                }
                Ok(page) if page.is_at_end() => {
                    drop(page);
                    if waiter.is_none() {
                        waiter = Some(self.session.admit_waiter(memory)?);
                    }
                    // The previous wait may have ended at once, with an error.
                    if waited_at.replace(offset) == Some(offset) {
                        sleep(RETRY_BACKOFF.min(wait_until - now)).await;
                    }
                    self.wait(&position, wait_until).await;
                    continue;
                }
                Ok(_) => Code::Unavailable.because(
                    "the leader has not returned the records in time; they may be in tiered storage",
                ),
            };
            if now >= retry_until {
                return Err(failure);
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// The inner error is that of the leader.
    async fn read(
        &self,
        position: &Position<'_>,
    ) -> Result<std::result::Result<Page, ClientError>> {
        let pool = &self.api.parts.memory.reads;
        let mut bytes = self.read_bytes;
        loop {
            let held = pool.take(bytes).await?;
            let read = match self
                .session
                .reader
                .read(position, self.query.bytes_max as i32)
                .await
            {
                Ok(read) => read,
                Err(error) => return Ok(Err(error)),
            };
            let mut page = Page::render(self, read, held).await?;
            // A request may wait for more memory only without any, so it reads again.
            match page.reserve(pool) {
                Ok(()) => return Ok(Ok(page)),
                Err(needed) => bytes = needed,
            }
        }
    }

    /// Completes when the topic has been deleted.
    async fn deletion(&self) -> ApiError {
        let name = &self.partition.topic;
        while self.api.known_topic(name).is_some() {
            sleep(RETRY_BACKOFF).await;
        }
        topics::unknown(name)
    }

    /// The next read reports any error.
    async fn wait(&self, position: &Position<'_>, until: Instant) {
        let remaining = until.saturating_duration_since(Instant::now());
        // Rounded up, so that the wait does not end just before its time.
        let time = remaining.min(WAIT_STEP) + Duration::from_millis(2);
        let _ = self.session.reader.wait(position, time).await;
    }

    async fn out_of_range(&self, offset: Offset) -> ApiError {
        match describe::bounds(self.api, &self.session, &self.partition).await {
            Ok((start, end)) => Code::OutOfRange
                .because(format!(
                    "the offset {offset} is out of range: {} begins at {start} and ends at {end}",
                    self.partition
                ))
                .with("beginning_offset", start.0)
                .with("end_offset", end.0),
            Err(error) => error,
        }
    }
}
