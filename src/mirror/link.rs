//! What the other threads of a broker share with its mirrors: calls, progress and memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, mpsc, oneshot};

use crate::MirrorError;
use crate::board::Board;
use crate::leader::Pool;
use crate::status::{self, BrokerReport};
use milena_metadata::Image;
use milena_telemetry::exposition::Exposition;
use milena_wire::model::mirror::{MirrorResponse, Operation};

const QUEUED_CALLS_MAX: usize = 16;

/// An operation for the [service](crate::service).
pub struct Call {
    pub(crate) operation: Operation,
    pub(crate) reply: oneshot::Sender<Result<MirrorResponse, MirrorError>>,
}

pub struct MirrorLink {
    calls: mpsc::Sender<Call>,
    /// Notified by each call, so that the service can be started for the first one.
    pub wanted: Notify,
    boards: Mutex<BTreeMap<String, Arc<Board>>>,
    pub(crate) pool: Arc<Pool>,
}

impl MirrorLink {
    /// Returns the link, and the calls for the service.
    pub fn new(memory_bytes: usize) -> (Arc<MirrorLink>, mpsc::Receiver<Call>) {
        let (calls, received) = mpsc::channel(QUEUED_CALLS_MAX);
        let link = MirrorLink {
            calls,
            wanted: Notify::new(),
            boards: Mutex::default(),
            pool: Arc::new(Pool::new(memory_bytes)),
        };
        (Arc::new(link), received)
    }

    /// Executes an operation that the caller has authorized.
    ///
    /// # Errors
    /// If it fails, or its outcome is unknown.
    pub async fn execute(&self, operation: Operation) -> Result<MirrorResponse, MirrorError> {
        let (reply, response) = oneshot::channel();
        let sent = self.calls.try_send(Call { operation, reply });
        sent.or(Err(MirrorError::Unavailable(
            "the broker is stopping, or has too many mirror requests",
        )))?;
        self.wanted.notify_one();
        response.await.unwrap_or(Err(MirrorError::Undecided))
    }

    pub(crate) fn boards(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Board>>> {
        self.boards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what this broker knows about the progress of all mirrors.
    pub fn report(&self) -> BrokerReport {
        let boards = self.boards().clone();
        let reports = boards
            .into_iter()
            .map(|(name, board)| (name, board.report()));
        BrokerReport(reports.collect())
    }

    /// Writes the metrics of the partitions that `broker` leads, with at most `topics_max` topics.
    pub fn write_metrics(
        &self,
        text: &mut Exposition,
        image: &Image,
        broker: milena_wire::model::BrokerId,
        topics_max: usize,
    ) {
        status::write_metrics(text, image, (broker, self.report()), topics_max);
    }

    /// Returns the memory that fetched records occupy.
    pub fn held_bytes(&self) -> u64 {
        self.pool.held() as u64
    }
}
