//! Metrics of client quota throttling.
//!
//! Part of [`Metrics`](super::metrics::Metrics); updated by `api`. There is no label for the user
//! or client id, because clients choose those and their number is unbounded.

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

/// Throttle time per quota. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct QuotaMetrics {
    throttled_seconds: Family<QuotaLabel, Counter<f64, AtomicU64>>,
}

impl QuotaMetrics {
    /// Adds `time` for which a connection is muted because it exceeded `quota`.
    pub fn throttled(&self, quota: &'static str, time: Duration) {
        let seconds = self.throttled_seconds.get_or_create(&QuotaLabel { quota });
        seconds.inc_by(time.as_secs_f64());
    }

    pub(super) fn register(&self, to: &mut Registry) {
        let help = "Time for which connections were throttled, by the quota that they exceeded";
        to.register("throttled_seconds", help, self.throttled_seconds.clone());
    }
}
