//! What is shown of clients that use more than their quotas.
//!
//! Part of [`Metrics`](super::metrics::Metrics); `api::throttling` counts. Not by user or client id: clients
//! choose those, and there is no end to them.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QuotaLabel {
    quota: &'static str,
}

/// See the module. Clones count together.
#[derive(Debug, Clone, Default)]
pub struct QuotaMetrics {
    throttled_seconds: Family<QuotaLabel, Counter<f64, AtomicU64>>,
}

impl QuotaMetrics {
    /// A connection is silent for so much longer, because of the quota of this name.
    pub fn throttled(&self, quota: &'static str, time: Duration) {
        let seconds = self.throttled_seconds.get_or_create(&QuotaLabel { quota });
        seconds.inc_by(time.as_secs_f64());
    }

    pub(super) fn register(&self, to: &mut Registry) {
        let help = "Time for which connections were kept silent, by the quota that they exceeded";
        to.register("throttled_seconds", help, self.throttled_seconds.clone());
    }
}
