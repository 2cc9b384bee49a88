//! Divides `milena.http.api.memory.bytes` into pools, and derives the limits of a request from it.
//!
//! Uploads, writes and reads have separate pools, so that none can starve another. Invariant: a request
//! waits for a pool only while it holds nothing of that pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{ApiError, Code, Result};
use milena_client::ClientError;
use milena_net::http::{self, Body, Response, SMALL_BODY_BYTES, ServerOptions, StatusCode};
use milena_telemetry::limits::{Limit, LimitAlarm};
use milena_telemetry::metrics::Metrics;
use milena_wire::model::ledger::Level;

const KEY: &str = "milena.http.api.memory.bytes";
/// How long a request waits for memory before it gets the status 429.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The memory of a request of the admin client.
const QUERY_BYTES: usize = 32 << 10;
/// The memory of a session's clients and connections.
pub(crate) const SESSION_BYTES: usize = 96 << 10;

/// The limits of one API. Clones share their pools.
#[derive(Clone)]
pub struct Memory {
    bytes: usize,
    connections_max: usize,
    uploads: Pool,
    /// From the parsing of records until their response is read.
    pub(crate) writes: Pool,
    /// Fetched batches, and responses until they are read.
    pub(crate) reads: Pool,
    /// A permit for each fetch that may wait. The other connections remain for other requests.
    pub(crate) waiters: Arc<Semaphore>,
    /// A permit for each session with such fetches. The other sessions remain for other callers.
    pub(crate) waiting_sessions: Arc<Semaphore>,
    pub(crate) session_bytes: Arc<AtomicUsize>,
    pub(crate) session_bytes_max: usize,
    pub(crate) schema_bytes_max: usize,
    pub(crate) body_bytes_max: usize,
    pub(crate) records_max: usize,
    refusals: Arc<AtomicU64>,
}

#[derive(Clone)]
pub(crate) struct Pool {
    free: Arc<Semaphore>,
    pub bytes_max: usize,
    /// Each request that waits holds a weak reference.
    waiters: Arc<()>,
    refusals: Arc<AtomicU64>,
}

impl Memory {
    /// The connections have a quarter of `bytes`, which the configuration has turned into their number.
    pub fn new(bytes: usize, connections_max: usize) -> Memory {
        let refusals = Arc::default();
        let share = |of_32: usize| (bytes / 32 * of_32).min(i32::MAX as usize);
        let pool = |bytes_max| Pool {
            free: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
            waiters: Arc::default(),
            refusals: Arc::clone(&refusals),
        };
        Memory {
            bytes,
            connections_max,
            uploads: pool(share(6)),
            writes: pool(share(8)),
            reads: pool(share(6)),
            waiters: Arc::new(Semaphore::new(connections_max / 2)),
            waiting_sessions: Arc::new(Semaphore::new(share(3) / SESSION_BYTES / 2)),
            session_bytes: Arc::default(),
            session_bytes_max: share(3),
            schema_bytes_max: share(1),
            body_bytes_max: share(2).min(16 << 20),
            records_max: (bytes / 4_096).min(250_000),
            refusals,
        }
    }

    pub fn server_options(&self) -> ServerOptions {
        ServerOptions {
            head_bytes_max: 16 << 10,
            buffer_bytes_max: 32 << 10,
            body_bytes_max: self.body_bytes_max,
            body_memory: Arc::clone(&self.uploads.free),
            memory_timeout: WAIT_MAX,
            body_timeout: Duration::from_secs(30),
            // Longer than the minute for which load balancers reuse an idle connection.
            head_timeout: Duration::from_secs(75),
            stop_timeout: Duration::from_secs(2),
            connections_max: self.connections_max,
            keep_alive: true,
            ..ServerOptions::default()
        }
    }

    /// Adds the memory to the metrics, and returns the alarm for [`Memory::level`].
    pub(crate) fn register(&self, metrics: &Metrics) -> LimitAlarm {
        let memory = self.clone();
        let used = move || {
            let pools = [&memory.uploads, &memory.writes, &memory.reads].map(Pool::used);
            (pools.iter().sum::<usize>() + memory.session_bytes.load(Relaxed)) as u64
        };
        metrics
            .memory
            .add_pool("http", Some(self.bytes as u64), used);
        let limit = Limit::new(KEY, "bytes", "spread the HTTP callers over more brokers");
        limit.needing_restart().quota().alarm(&metrics.problems)
    }

    /// Returns the level of the fullest pool.
    pub(crate) fn level(&self) -> Level {
        let levels = [&self.uploads, &self.writes, &self.reads]
            .map(|pool| Level::new(pool.used(), pool.bytes_max));
        Level {
            setting: self.bytes,
            refusals: self.refusals.load(Relaxed),
            ..levels
                .into_iter()
                .max_by_key(Level::percent)
                .unwrap_or_default()
        }
    }

    pub(crate) fn exhausted(&self, holders: &str) -> ApiError {
        exhausted(&self.refusals, holders)
    }

    /// Runs a request of the admin client. That continues after the caller has disconnected, and keeps
    /// its memory until then.
    pub(crate) async fn query<T: 'static>(
        &self,
        bytes: usize,
        call: impl Future<Output = std::result::Result<T, ClientError>> + 'static,
    ) -> Result<T> {
        let memory = self.reads.take(QUERY_BYTES + bytes).await?;
        let task = milena_net::spawn(async move {
            let _memory = memory;
            call.await
        });
        Ok(task.await.unwrap_or(Err(ClientError::Closed))?)
    }

    /// Returns the response to a request that has changed nothing.
    pub(crate) fn respond(
        &self,
        content_type: &'static str,
        body: Vec<u8>,
        held: Option<OwnedSemaphorePermit>,
    ) -> Result<Response> {
        let body = if body.len() <= SMALL_BODY_BYTES {
            body.into()
        } else {
            let mut memory = held.map_or_else(|| self.reads.try_take(0), Ok)?;
            self.reads
                .resize(&mut memory, body.len().min(self.reads.bytes_max))?;
            http::charged(body, memory)
        };
        Ok(http::response(
            StatusCode::OK,
            content_type,
            Body::Full(body),
        ))
    }
}

fn exhausted(refusals: &AtomicU64, holders: &str) -> ApiError {
    refusals.fetch_add(1, Relaxed);
    let message =
        format!("the HTTP API's memory ({KEY}) is used up by {holders}; repeat the request");
    ApiError::overloaded(message, Duration::ZERO)
}

impl Pool {
    fn used(&self) -> usize {
        self.bytes_max - self.free.available_permits()
    }

    pub(crate) fn has_waiters(&self) -> bool {
        Arc::weak_count(&self.waiters) > 0
    }

    fn permits(&self, bytes: usize) -> Result<u32> {
        if bytes > self.bytes_max {
            return Err(Code::TooLarge.because(format!(
                "the request needs more memory than {KEY} allows; divide it"
            )));
        }
        Ok(bytes as u32)
    }

    fn try_take(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        let taken = Arc::clone(&self.free).try_acquire_many_owned(self.permits(bytes)?);
        taken.map_err(|_| exhausted(&self.refusals, "other requests"))
    }

    /// Waits briefly, in the order of arrival.
    pub(crate) async fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        let taking = Arc::clone(&self.free).acquire_many_owned(self.permits(bytes)?);
        let _waiting = Arc::downgrade(&self.waiters);
        let taken = tokio::time::timeout(WAIT_MAX, taking).await.ok();
        taken
            .and_then(std::result::Result::ok)
            .ok_or_else(|| exhausted(&self.refusals, "other requests"))
    }

    /// Changes the size of `held` without waiting.
    pub(crate) fn resize(&self, held: &mut OwnedSemaphorePermit, bytes: usize) -> Result<()> {
        self.permits(bytes)?;
        match held.num_permits().checked_sub(bytes) {
            Some(excess) => drop(held.split(excess)),
            None => held.merge(self.try_take(bytes - held.num_permits())?),
        }
        Ok(())
    }
}
