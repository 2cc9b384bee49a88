//! Replication metrics (Kafka's `ReplicaManager` and `ReplicaFetcherManager` MBeans).
//!
//! Part of [`Metrics`](super::metrics::Metrics). A partition is counted on its leader; a leaderless
//! one is counted on every broker that has a replica.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// ISR and replica lag metrics. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct ReplicationMetrics {
    /// `UnderReplicatedPartitions`: the ISR lacks a replica.
    pub under_replicated: Gauge,
    /// `UnderMinIsrPartitionCount`: the ISR is smaller than `min.insync.replicas`.
    pub under_min_isr: Gauge,
    /// `AtMinIsrPartitionCount`: the ISR has exactly `min.insync.replicas` members.
    pub at_min_isr: Gauge,
    /// `OfflinePartitionsCount`: partitions without a leader.
    pub without_leader: Gauge,
    /// Committed records that this broker's followers have not replicated yet.
    pub lag_records: Gauge,
    /// `IsrShrinksPerSec`.
    pub isr_shrinks: Counter,
    /// `IsrExpandsPerSec`.
    pub isr_expands: Counter,
    /// Leader epoch changes of partitions that have a replica on this broker.
    pub leader_changes: Counter,
}

impl ReplicationMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        let gauges = [
            (
                "partitions_under_replicated",
                "Partitions led by this broker with replicas outside the ISR",
                &self.under_replicated,
            ),
            (
                "partitions_under_min_isr",
                "Partitions led by this broker whose ISR is smaller than min.insync.replicas",
                &self.under_min_isr,
            ),
            (
                "partitions_at_min_isr",
                "Partitions led by this broker whose ISR size equals min.insync.replicas",
                &self.at_min_isr,
            ),
            (
                "partitions_without_leader",
                "Leaderless partitions with a replica on this broker",
                &self.without_leader,
            ),
            (
                "replica_lag_records",
                "Committed records that this broker's followers have not replicated yet",
                &self.lag_records,
            ),
        ];
        for (name, help, gauge) in gauges {
            to.register(name, help, gauge.clone());
        }
        let counters = [
            (
                "isr_shrinks",
                "ISR changes that removed replicas",
                &self.isr_shrinks,
            ),
            (
                "isr_expands",
                "ISR changes that added replicas",
                &self.isr_expands,
            ),
            (
                "leader_changes",
                "Leader epoch changes of partitions with a replica on this broker",
                &self.leader_changes,
            ),
        ];
        for (name, help, counter) in counters {
            to.register(name, help, counter.clone());
        }
    }
}
