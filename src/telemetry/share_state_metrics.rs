//! Metrics of the share coordinator and of this broker's requests to it.
//!
//! Part of [`Metrics`](super::metrics::Metrics).

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct ShareStateMetrics {
    /// Share-partitions whose state this broker coordinates.
    pub partitions: Gauge,
    /// Records appended to `__share_group_state`.
    pub writes: Counter,
    /// Advances of the log start offset of a partition of `__share_group_state`.
    pub prunes: Counter,
    /// Requests to a share coordinator that still failed at their deadline.
    pub timeouts: Counter,
    /// Share-partitions that moved back because their log had lost records.
    pub truncations: Counter,
}

impl ShareStateMetrics {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "share_coordinator_partitions",
            "Share-partitions whose state this broker coordinates",
            self.partitions.clone(),
        );
        to.register(
            "share_coordinator_writes",
            "Records appended to __share_group_state",
            self.writes.clone(),
        );
        to.register(
            "share_coordinator_prunes",
            "Deletions of obsolete records from __share_group_state",
            self.prunes.clone(),
        );
        to.register(
            "share_state_request_timeouts",
            "Requests of this broker for which no share coordinator was available in time",
            self.timeouts.clone(),
        );
        to.register(
            "share_truncations",
            "Share-partitions that moved back because their log had lost records",
            self.truncations.clone(),
        );
    }
}
