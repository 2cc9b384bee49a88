//! Metrics of the delivery of records to share groups.
//!
//! Part of [`Metrics`](super::metrics::Metrics). The share-partitions update them once per request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use milena_wire::model::TopicPartition;
use milena_wire::model::share::Waiting;

type WaitingByGroup = BTreeMap<Arc<str>, BTreeMap<TopicPartition, Waiting>>;

/// The records that wait in each share-partition with delays. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct WaitingTable(Arc<Mutex<WaitingByGroup>>);

impl WaitingTable {
    /// Replaces or removes the entry of a share-partition.
    pub fn set(&self, group: &Arc<str>, partition: &TopicPartition, waiting: Option<Waiting>) {
        let mut groups = self.groups();
        let partitions = groups.entry(Arc::clone(group)).or_default();
        match waiting {
            Some(waiting) => partitions.insert(partition.clone(), waiting),
            None => partitions.remove(partition),
        };
        if partitions.is_empty() {
            groups.remove(group);
        }
    }

    pub fn of_group(&self, group: &str) -> BTreeMap<TopicPartition, Waiting> {
        self.groups().get(group).cloned().unwrap_or_default()
    }

    /// Returns the entry of each group that has one for the partition.
    pub fn of_partition(&self, partition: &TopicPartition) -> Vec<(Arc<str>, Waiting)> {
        let groups = self.groups();
        let entries = groups.iter().filter_map(|(group, partitions)| {
            Some((Arc::clone(group), *partitions.get(partition)?))
        });
        entries.collect()
    }

    fn groups(&self) -> MutexGuard<'_, WaitingByGroup> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The metrics of the share-partitions that a broker leads. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct ShareMetrics {
    /// Open share sessions.
    pub sessions: Gauge,
    /// Share-partitions in memory.
    pub partitions: Gauge,
    /// Deliveries of records, including redeliveries.
    pub delivered: Counter,
    /// Deliveries of records after their first.
    pub redelivered: Counter,
    /// Records that consumers accepted.
    pub accepted: Counter,
    /// Records that consumers released.
    pub released: Counter,
    /// Records that consumers rejected.
    pub rejected: Counter,
    /// Records whose lock consumers renewed.
    pub renewed: Counter,
    /// Records whose lock expired.
    pub expired: Counter,
    /// Records that reached the delivery count limit.
    pub exhausted: Counter,
    /// Records that were deleted before their group had finished them.
    pub deleted: Counter,
    /// Records written to dead-letter topics.
    pub dead_letters: Counter,
    /// Records archived without a dead letter, because the topic cannot be used.
    pub dead_letters_dropped: Counter,
    /// Writes to the share coordinator that failed or timed out.
    pub failed_writes: Counter,
    /// The coordinators of the groups export these records, with the lag.
    pub waiting: WaitingTable,
}

impl ShareMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        let to = to.sub_registry_with_prefix("share");
        to.register("sessions", "Open share sessions", self.sessions.clone());
        let help = "Share-partitions in memory";
        to.register("partitions", help, self.partitions.clone());
        let mut add = |name: &str, help: &str, counter: &Counter| {
            to.register(name, help, counter.clone());
        };
        let help = "Deliveries of records to share groups";
        add("records_delivered", help, &self.delivered);
        let help = "Deliveries of records after their first";
        add("records_redelivered", help, &self.redelivered);
        add("records_accepted", "Records accepted", &self.accepted);
        add("records_released", "Records released", &self.released);
        add("records_rejected", "Records rejected", &self.rejected);
        add("locks_renewed", "Record locks renewed", &self.renewed);
        add("locks_expired", "Record locks that expired", &self.expired);
        let help = "Records that reached the delivery count limit";
        add("records_exhausted", help, &self.exhausted);
        let help = "Records that were deleted before their group had finished them";
        add("records_deleted_unread", help, &self.deleted);
        let help = "Records written to dead-letter topics";
        add("dead_letters", help, &self.dead_letters);
        let help = "Records archived without a dead letter because the topic cannot be used";
        add("dead_letters_dropped", help, &self.dead_letters_dropped);
        let help = "Writes to the share coordinator that failed or timed out";
        add("failed_state_writes", help, &self.failed_writes);
    }
}
