//! Writes one table, and reports its lag and its problems.
//!
//! The lag is measured beside the writing, so that it also grows while the store hangs.

use std::cell::RefCell;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::monitoring::Reporter;
use milena_actors::runtime::clock::Clock;
use milena_client::registry_transports::BrokerTransport;
use milena_tables::{Backlog, Event, Offsets, SyncOptions, TableError, Worker};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::problems::Alarm;
use milena_telemetry::table_metrics::TableStatus;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{Timestamp, TopicId, TopicPartition};

const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(5);
/// How long failures that a retry may end are no problem.
const FAILURE_DELAY: Duration = Duration::from_secs(30);
/// How often a table that has stopped is tried again, because an operator may have repaired it.
const RESTART_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Shared {
    pub(super) worker: Worker<BrokerTransport>,
    pub(super) metrics: Metrics,
    pub(super) reporter: Reporter,
    pub(super) clock: Clock,
}

/// The settings of a table. Its task is replaced when they change.
#[derive(Clone, PartialEq)]
pub(super) struct Assignment {
    pub(super) topic_id: TopicId,
    pub(super) retention_ms: Option<i64>,
    pub(super) retention_bytes: Option<i64>,
    pub(super) options: SyncOptions,
}

struct Task {
    shared: Rc<Shared>,
    topic: String,
    assignment: Assignment,
    /// The offsets in the table, once it has been opened.
    offsets: RefCell<Option<Offsets>>,
    failure: RefCell<Alarm>,
}

/// Runs until it is cancelled.
pub(super) async fn run(shared: Rc<Shared>, topic: String, assignment: Assignment) {
    let failure = RefCell::new(shared.metrics.problems.alarm());
    let task = Task {
        shared,
        topic,
        assignment,
        offsets: RefCell::default(),
        failure,
    };
    task.update(|_| {});
    tokio::join!(task.write(), task.measure());
}

impl Drop for Task {
    fn drop(&mut self) {
        self.shared.metrics.tables.lock().remove(&self.topic);
    }
}

impl Task {
    fn update(&self, change: impl FnOnce(&mut TableStatus)) {
        change(
            self.shared
                .metrics
                .tables
                .lock()
                .entry(self.topic.clone())
                .or_default(),
        );
    }

    fn problem(&self, state: &str, cause: &str, advice: &str) -> Problem {
        let message = format!("the table of {} {state}: {cause}", self.topic);
        Problem::new(Severity::Warning, Kind::Table, message, advice)
            .about(format_args!("{} {state}", self.topic))
    }

    async fn write(&self) {
        loop {
            let report = |event: Event<'_>| self.handle(event);
            let sync =
                self.shared
                    .worker
                    .sync(&self.topic, &self.assignment.options, &|| false, &report);
            // The libraries read files that other programs have written.
            let error = AssertUnwindSafe(sync).catch_unwind().await.map_or_else(
                |_| {
                    Some(TableError::Invalid(
                        "its task has panicked; the broker's log has the details".to_owned(),
                    ))
                },
                Result::err,
            );
            if let Some(error) = error {
                let advice = match error {
                    TableError::Gap(_) => {
                        "set milena.table.skip.gaps=true on the topic to accept that, or drop the table to start anew"
                    }
                    TableError::Schema(_) => {
                        "remove the cause, or set milena.table.raw=true on the topic to store such records as they are"
                    }
                    _ => "remove the cause, and the broker continues within a minute",
                };
                self.failure.borrow_mut().raise(self.problem(
                    "has stopped",
                    &error.to_string(),
                    advice,
                ));
                self.update(|status| status.failure = Some(error.to_string()));
            }
            tokio::time::sleep(RESTART_INTERVAL).await;
        }
    }

    fn handle(&self, event: Event<'_>) {
        match event {
            Event::Opened {
                location,
                offsets,
                committed_at,
            } => {
                self.offsets.replace(Some(offsets));
                self.update(|status| {
                    status.location = Some(location.to_owned());
                    status.committed_at = committed_at;
                });
            }
            Event::Committed {
                rows, lag, offsets, ..
            } => {
                self.offsets.replace(Some(offsets));
                self.update(|status| {
                    status.rows += rows;
                    status.lag = lag;
                    status.committed_at = Some(self.shared.clock.wall());
                });
            }
            Event::Settled => {
                self.failure.borrow_mut().clear();
                self.update(|status| status.failure = None);
            }
            Event::Skipped(gap) => log::warn!("the table of {} skips a gap: {gap}", self.topic),
            Event::Retrying(TableError::Overtaken) => {}
            Event::Retrying(error) => {
                let advice =
                    "check the warehouse, its catalog and the schema registry; the broker retries";
                let problem = self.problem("is delayed", &error.to_string(), advice);
                self.failure
                    .borrow_mut()
                    .raise_after(FAILURE_DELAY, problem);
                self.update(|status| status.failure = Some(error.to_string()));
            }
            _ => {}
        }
    }

    async fn measure(&self) {
        let Assignment {
            retention_ms,
            options,
            ..
        } = &self.assignment;
        let mut alarm = self.shared.metrics.problems.alarm();
        // Old records that the next commit takes are not at risk.
        let quarter = retention_ms.map_or(Duration::MAX, |millis| {
            Duration::from_millis(millis.unsigned_abs() / 4)
        });
        let delay = quarter.min(2 * options.commit_interval);
        loop {
            tokio::time::sleep(MEASUREMENT_INTERVAL).await;
            let Some(offsets) = self.offsets.borrow().clone() else {
                continue;
            };
            let horizon = retention_ms
                .map(|millis| Timestamp((self.shared.clock.wall().0 - millis / 2).max(0)));
            let backlog = self
                .shared
                .worker
                .backlog(&self.topic, &offsets, horizon)
                .await
                .ok();
            self.update(|status| status.lag = backlog.as_ref().map(|backlog| backlog.offsets));
            match backlog.map(|backlog| self.risk(&backlog)) {
                Some(Some(cause)) => {
                    let advice = "raise the topic's retention until the table has caught up";
                    alarm.raise_after(
                        delay,
                        self.problem("may be overtaken by retention", cause, advice),
                    );
                }
                Some(None) => alarm.clear(),
                None => {}
            }
        }
    }

    fn risk(&self, backlog: &Backlog) -> Option<&'static str> {
        if backlog.has_old_records {
            return Some("it lacks records that are older than half of retention.ms");
        }
        let size = self
            .shared
            .reporter
            .bytes_per_offset(&TopicPartition::new(&*self.topic, 0))?;
        let is_large = backlog.partition_offsets_max as f64 * size
            > self.assignment.retention_bytes? as f64 / 2.0;
        is_large.then_some("it lacks more than half of retention.bytes in a partition")
    }
}
