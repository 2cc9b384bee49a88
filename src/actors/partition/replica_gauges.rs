//! A host's contribution to the ISR and leadership metrics.
//!
//! Each partition keeps the state in which it was last counted. Invariant: its contribution is
//! subtracted when the partition is removed or the host stops.

use prometheus_client::metrics::gauge::Gauge;

use milena_metadata::PartitionImage;
use milena_replication::PartitionConfig;
use milena_telemetry::replication_metrics::ReplicationMetrics;
use milena_wire::model::BrokerId;

/// The state in which one partition is counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ReplicaState {
    leader_epoch: i32,
    /// The ISR size, on the leader only.
    in_sync: Option<u16>,
    is_under_replicated: bool,
    is_under_min_isr: bool,
    is_at_min_isr: bool,
    has_no_leader: bool,
}

impl ReplicaState {
    /// Computes the state of a partition as seen by one of its replicas.
    pub(super) fn of(
        broker: BrokerId,
        partition: &PartitionImage,
        rules: PartitionConfig,
    ) -> ReplicaState {
        let in_sync = partition.isr.len();
        let replicas = partition.replicas.len();
        let needed = partition.required_isr(rules.min_insync_replicas);
        let leads = partition.leader == broker;
        ReplicaState {
            leader_epoch: partition.leader_epoch.0,
            in_sync: leads.then(|| u16::try_from(in_sync).unwrap_or(u16::MAX)),
            // Replicas that a reassignment is still adding do not count as missing.
            is_under_replicated: leads && in_sync + partition.special().adding.len() < replicas,
            is_under_min_isr: leads && in_sync < needed,
            is_at_min_isr: leads && in_sync == needed,
            has_no_leader: partition.leader == BrokerId::NONE,
        }
    }
}

/// Maintains one host's part of the replication gauges.
pub(super) struct ReplicaGauges {
    metrics: ReplicationMetrics,
    /// This host's part of each gauge.
    parts: [i64; 4],
}

impl ReplicaGauges {
    pub(super) fn new(metrics: &ReplicationMetrics) -> ReplicaGauges {
        ReplicaGauges {
            metrics: metrics.clone(),
            parts: [0; 4],
        }
    }

    /// Replaces a partition's counted state. The default state stands for a partition that is not
    /// hosted.
    pub(super) fn change(&mut self, before: &mut ReplicaState, after: ReplicaState) {
        let before = std::mem::replace(before, after);
        let flags = |counted: ReplicaState| {
            [
                counted.is_under_replicated,
                counted.is_under_min_isr,
                counted.is_at_min_isr,
                counted.has_no_leader,
            ]
        };
        let changes = flags(before).into_iter().zip(flags(after));
        for (part, (before, after)) in self.parts.iter_mut().zip(changes) {
            *part += i64::from(after) - i64::from(before);
        }
        self.publish(flags(before), flags(after));
        if before == ReplicaState::default() || after == ReplicaState::default() {
            return;
        }
        if after.leader_epoch != before.leader_epoch {
            self.metrics.leader_changes.inc();
        } else if after.in_sync < before.in_sync {
            self.metrics.isr_shrinks.inc();
        } else if after.in_sync > before.in_sync {
            self.metrics.isr_expands.inc();
        }
    }

    fn publish(&self, before: [bool; 4], after: [bool; 4]) {
        let changes = before.into_iter().zip(after);
        for (gauge, (before, after)) in self.gauges().into_iter().zip(changes) {
            if before != after {
                gauge.inc_by(i64::from(after) - i64::from(before));
            }
        }
    }

    fn gauges(&self) -> [&Gauge; 4] {
        let metrics = &self.metrics;
        [
            &metrics.under_replicated,
            &metrics.under_min_isr,
            &metrics.at_min_isr,
            &metrics.without_leader,
        ]
    }
}

impl Drop for ReplicaGauges {
    fn drop(&mut self) {
        for (gauge, part) in self.gauges().into_iter().zip(self.parts) {
            gauge.dec_by(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use milena_metadata::{Image, MetadataRecord};
    use milena_wire::model::{DirectoryId, TopicId};

    fn counted(leader: i32, epoch: i32, isr: &[i32]) -> ReplicaState {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        let topic_id = TopicId::ZERO;
        let mut image = Image::default();
        image.replay(&MetadataRecord::Topic {
            name: "t".to_owned(),
            id: topic_id,
        });
        image.replay(&MetadataRecord::Partition {
            topic_id,
            partition: 0,
            replicas: ids(&[1, 2, 3]),
            directories: vec![DirectoryId::ZERO; 3],
            isr: ids(isr),
            leader: BrokerId(leader),
            leader_epoch: epoch,
            partition_epoch: 0,
        });
        let partition = &image.topic("t").unwrap().partitions[0];
        let rules = PartitionConfig {
            min_insync_replicas: 2,
            replica_lag_time_max: Duration::ZERO,
        };
        ReplicaState::of(BrokerId(1), partition, rules)
    }

    #[test]
    fn gauges_follow_the_state_of_a_partition() {
        let metrics = ReplicationMetrics::default();
        let mut gauges = ReplicaGauges::new(&metrics);
        let shown = || {
            let gauges = [
                &metrics.under_replicated,
                &metrics.under_min_isr,
                &metrics.at_min_isr,
                &metrics.without_leader,
            ];
            gauges.map(|gauge| gauge.get())
        };
        let mut one = ReplicaState::default();
        let steps = [
            (counted(1, 0, &[1, 2, 3]), [0, 0, 0, 0]),
            (counted(1, 0, &[1, 2]), [1, 0, 1, 0]),
            (counted(1, 0, &[1]), [1, 1, 0, 0]),
            (counted(-1, 1, &[1]), [0, 0, 0, 1]),
            (counted(2, 2, &[2]), [0, 0, 0, 0]),
            (counted(1, 3, &[1]), [1, 1, 0, 0]),
            (counted(1, 3, &[1, 3]), [1, 0, 1, 0]),
        ];
        for (after, expected) in steps {
            gauges.change(&mut one, after);
            assert_eq!(shown(), expected);
        }
        let changes = [
            &metrics.isr_shrinks,
            &metrics.isr_expands,
            &metrics.leader_changes,
        ];
        assert_eq!(changes.map(|counter| counter.get()), [2, 1, 3]);
        drop(gauges);
        assert_eq!(shown(), [0; 4]);
    }
}
