//! Combines the subscriptions in the metadata image into the subscription of one client.
//!
//! Invariant: a subscription id depends only on the requested metrics and the interval, so every
//! broker accepts an id that another has issued.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::series::Identity;
use milena_metadata::client_metrics::{ClientProperty, INTERVAL_MS_DEFAULT, Subscription};
use milena_metadata::{ConfigResource, ConfigValues, Image, ResourceKind};
use milena_random::SplitMix64;
use milena_wire::model::shown;

/// The entry of `metrics` that requests all metrics.
const ALL_METRICS: &str = "*";

/// The union of the subscriptions that match one client.
#[derive(Debug)]
pub(super) struct ClientSubscription {
    /// The name prefixes of the requested metrics, or only [`ALL_METRICS`].
    pub(super) metrics: BTreeSet<String>,
    pub(super) interval_ms: u32,
}

impl ClientSubscription {
    pub(super) fn id(&self) -> i32 {
        let prefixes = self.metrics.iter();
        let bytes = prefixes.flat_map(|prefix| prefix.bytes().chain(*b","));
        let hash = bytes.fold(u64::from(self.interval_ms), |hash, byte| {
            SplitMix64::value_at(hash, u64::from(byte))
        });
        (hash >> 33) as i32
    }

    pub(super) fn requests(&self, metric: &str) -> bool {
        self.metrics
            .iter()
            .any(|prefix| prefix == ALL_METRICS || metric.starts_with(prefix))
    }
}

/// A subscription's configuration, and its parsed form if it is valid.
type Parsed = (Arc<ConfigValues>, Option<Subscription>);

/// The parsed subscriptions of the latest image that a request has seen.
#[derive(Debug, Default)]
pub(super) struct Subscriptions(ArcSwap<Vec<Parsed>>);

impl Subscriptions {
    pub(super) fn of_client(&self, image: &Image, client: &Identity) -> ClientSubscription {
        let value_of = |property| match property {
            ClientProperty::ClientId => client.client_id.clone(),
            ClientProperty::InstanceId => Some(client.instance_id.clone()),
            ClientProperty::SoftwareName => client.software_name.clone(),
            ClientProperty::SoftwareVersion => client.software_version.clone(),
            ClientProperty::SourceAddress => Some(client.address.clone()),
            ClientProperty::SourcePort => client.port.map(|port| port.to_string()),
        };
        let mut metrics = BTreeSet::new();
        let mut interval_ms = INTERVAL_MS_DEFAULT;
        let current = self.current(image);
        for subscription in current.iter().filter_map(|(_, parsed)| parsed.as_ref()) {
            if subscription.matches(value_of) {
                metrics.extend(subscription.metrics.iter().cloned());
                interval_ms = interval_ms.min(subscription.interval_ms);
            }
        }
        if metrics.contains(ALL_METRICS) {
            metrics.retain(|prefix| prefix == ALL_METRICS);
        }
        ClientSubscription {
            metrics,
            interval_ms,
        }
    }

    /// Returns the subscriptions of `image`, and parses them if they have changed.
    fn current(&self, image: &Image) -> Arc<Vec<Parsed>> {
        let stored = || {
            let kind = ResourceKind::ClientMetrics;
            let name = String::new();
            image
                .configs
                .range(ConfigResource { kind, name }..)
                .take_while(move |(resource, _)| resource.kind == kind)
        };
        let cached = self.0.load_full();
        let cached_values = cached.iter().map(|(values, _)| values);
        if stored().map(|(_, values)| values).eq(cached_values) {
            return cached;
        }
        let parse = |(resource, values): (&ConfigResource, &Arc<ConfigValues>)| {
            // Earlier releases stored `match` without validating it.
            let parsed = Subscription::parse(values).inspect_err(|error| {
                let name = shown(&resource.name);
                log::warn!("the client metrics subscription {name} is ignored: {error}");
            });
            (Arc::clone(values), parsed.ok())
        };
        let parsed = Arc::new(stored().map(parse).collect());
        self.0.store(Arc::clone(&parsed));
        parsed
    }
}
