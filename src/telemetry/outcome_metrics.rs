//! Counters of rebalances, ended transactions and failed requests.
//!
//! Part of [`Metrics`](super::metrics::Metrics). A successful Produce or Fetch updates none of them.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use milena_wire::model::ErrorCode;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    api: &'static str,
    error: String,
}

/// The counters. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct OutcomeMetrics {
    /// Generations that classic groups have stored.
    pub classic_rebalances: Counter,
    /// Target assignments that consumer groups have stored.
    pub consumer_rebalances: Counter,
    /// Target assignments that share groups have stored.
    pub share_rebalances: Counter,
    /// Target assignments that streams groups have stored.
    pub streams_rebalances: Counter,
    /// Successful EndTxn requests that commit.
    pub commits: Counter,
    /// Successful EndTxn requests that abort.
    pub aborts: Counter,
    errors: Family<ErrorLabels, Counter>,
}

impl OutcomeMetrics {
    /// Counts the error codes of a response.
    pub fn count_errors(&self, api: &'static str, codes: impl IntoIterator<Item = ErrorCode>) {
        // The partitions of a response tend to fail alike, so the last counter is reused.
        let mut last: Option<(ErrorCode, Counter)> = None;
        for code in codes.into_iter().filter(|code| code.is_error()) {
            last.take_if(|(known, _)| *known != code);
            let (_, counter) = last.get_or_insert_with(|| {
                let error = format!("{code:?}");
                (
                    code,
                    self.errors
                        .get_or_create(&ErrorLabels { api, error })
                        .clone(),
                )
            });
            counter.inc();
        }
    }

    pub(super) fn register(&self, to: &mut Registry) {
        for (name, help, counter) in [
            (
                "classic_group_rebalances",
                "Rebalances of classic groups",
                &self.classic_rebalances,
            ),
            (
                "consumer_group_rebalances",
                "Rebalances of consumer groups",
                &self.consumer_rebalances,
            ),
            (
                "share_group_rebalances",
                "Rebalances of share groups",
                &self.share_rebalances,
            ),
            (
                "streams_group_rebalances",
                "Rebalances of streams groups",
                &self.streams_rebalances,
            ),
            (
                "transactions_committed",
                "Transactions that producers committed",
                &self.commits,
            ),
            (
                "transactions_aborted",
                "Transactions that producers aborted",
                &self.aborts,
            ),
        ] {
            to.register(name, help, counter.clone());
        }
        let help =
            "Error codes in responses to Produce, Fetch, ShareFetch, ShareAcknowledge and EndTxn";
        to.register("request_errors", help, self.errors.clone());
    }
}
