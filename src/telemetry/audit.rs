//! The audit log: who has changed what, logged in, or been denied, as JSON lines.
//!
//! Any thread records an [`Event`] in a bounded queue, and one [`AuditWriter`] empties it.
//! Invariants: recording never waits for the output, no other event can displace a change that may
//! have taken effect, and every dropped event is counted.

mod event;
mod file;
mod queue;
#[cfg(test)]
mod tests;
mod writer;

use std::fmt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;

pub use self::event::{Event, EventType, Outcome};
pub use self::file::AuditFile;
use self::queue::Queue;
pub use self::writer::{AuditWriter, SUMMARY_INTERVAL};
use crate::metrics::Metrics;
use crate::problems::Problems;
use milena_wire::model::Timestamp;
use milena_wire::model::health::{Kind, Problem, Severity};

/// The logger that receives the lines if there is no file.
pub const LOGGER: &str = "milena::audit";
/// How long the health check reports a dropped change.
const PROBLEM_DURATION: Duration = Duration::from_secs(600);

/// The handle through which events are recorded. The default one records nothing.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<Shared>>);

struct Shared {
    types: Vec<EventType>,
    wall: Box<dyn Fn() -> Timestamp + Send + Sync>,
    queue: Mutex<Queue>,
    /// Signals a new line, or the end.
    changed: Condvar,
    dropped: Counter,
    problems: Problems,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog").finish_non_exhaustive()
    }
}

impl AuditLog {
    /// Creates a log of the `types` of events, and the writer that the caller must drive.
    pub fn new(
        node: i32,
        types: Vec<EventType>,
        file: Option<AuditFile>,
        metrics: &Metrics,
        wall: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> (AuditLog, AuditWriter) {
        let shared = Arc::new(Shared {
            types,
            wall: Box::new(wall),
            queue: Mutex::default(),
            changed: Condvar::new(),
            dropped: metrics.audit_events_dropped.clone(),
            problems: metrics.problems.clone(),
        });
        let writer = AuditWriter::new(Arc::clone(&shared), node, file);
        (AuditLog(Some(shared)), writer)
    }

    /// Whether events of this type are recorded.
    pub fn wants(&self, kind: EventType) -> bool {
        self.0.as_ref().is_some_and(|it| it.types.contains(&kind))
    }

    /// Records an event.
    pub fn record(&self, event: &Event) {
        let Some(shared) = self.0.as_ref().filter(|_| self.wants(event.kind)) else {
            return;
        };
        let entry = event.encode((shared.wall)());
        let mut queue = shared.queue();
        let was_empty = queue.is_empty();
        let is_kept = queue.add(event, entry);
        let wakes = was_empty && !queue.is_empty();
        drop(queue);
        if wakes {
            shared.changed.notify_one();
        }
        if is_kept {
            return;
        }
        shared.dropped.inc();
        if event.may_have_changed() {
            let message = "the audit log has dropped changes, because they came faster than it could write them";
            let advice = "check the disk of milena.audit.file, or the reader of standard error";
            let problem = Problem::new(
                Severity::Warning,
                Kind::AuditLog,
                message.to_owned(),
                advice,
            );
            shared.problems.raise_for(PROBLEM_DURATION, problem);
        }
    }

    /// Returns a guard that records `event` when it is dropped. A disconnect can cancel a request,
    /// but not the change that it has started, so the outcome is unknown until it is set.
    pub fn begin(&self, event: Event) -> PendingEvent {
        let log = self.clone();
        PendingEvent { log, event }
    }

    /// Makes the writer finish, after the events that were recorded so far.
    pub fn close(&self) {
        if let Some(shared) = &self.0 {
            shared.queue().is_closed = true;
            shared.changed.notify_one();
        }
    }
}

/// An event that is recorded when this is dropped.
pub struct PendingEvent {
    log: AuditLog,
    /// The event.
    pub event: Event,
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        self.log.record(&self.event);
    }
}
