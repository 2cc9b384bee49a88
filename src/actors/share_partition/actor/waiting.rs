//! Publishes the waiting records of a share-partition, for the lag and the health check.

use std::sync::Arc;
use std::time::Duration;

use crate::runtime::clock::Clock;
use crate::share_partition::context::{Identity, ShareParts};
use milena_coordination::share_partition::SharePartition;
use milena_telemetry::problems::Alarm;
use milena_telemetry::share_metrics::WaitingTable;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{TopicPartition, shown};

/// How long the limit may be reached before that is a problem.
const FULL_TIME: Duration = Duration::from_secs(10);

/// The entry of a share-partition in the table. Dropping it removes the entry.
pub(super) struct WaitingReport {
    table: WaitingTable,
    group: Arc<str>,
    name: TopicPartition,
    has_entry: bool,
    alarm: Alarm,
}

impl WaitingReport {
    pub(super) fn new(parts: &ShareParts, identity: &Identity) -> WaitingReport {
        WaitingReport {
            table: parts.metrics.waiting.clone(),
            group: Arc::clone(&identity.key.group),
            name: identity.name.clone(),
            has_entry: false,
            alarm: parts.problems.alarm(),
        }
    }

    pub(super) fn update(&mut self, partition: &SharePartition, clock: Clock) {
        if !partition.has_delays() && !self.has_entry {
            return;
        }
        let waiting = partition
            .has_delays()
            .then(|| partition.waiting(clock.origin()));
        self.has_entry = waiting.is_some();
        self.table.set(&self.group, &self.name, waiting);
        // A full backoff means that the application is failing, which is no problem of the cluster.
        if !waiting.is_some_and(|waiting| {
            waiting.is_full && waiting.scheduled > 0 && waiting.in_backoff == 0
        }) {
            self.alarm.clear();
        } else if !self.alarm.is_raised() {
            self.alarm.raise_after(FULL_TIME, self.problem());
        }
    }

    fn problem(&self) -> Problem {
        let message = format!(
            "the records of {} alternate between too many different times, so the share group {} can receive later ones late",
            self.name.topic,
            shown(&self.group)
        );
        let advice = "use one topic for each delay and another for records without one, add partitions, or raise the group's share.partition.max.record.locks";
        Problem::new(Severity::Warning, Kind::Schedule, message, advice)
            .about(format_args!(
                "{} in {}",
                self.name.topic,
                shown(&self.group)
            ))
            .in_partition(&self.name)
    }
}

impl Drop for WaitingReport {
    fn drop(&mut self) {
        if self.has_entry {
            self.table.set(&self.group, &self.name, None);
        }
    }
}
