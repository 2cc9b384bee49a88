//! Applies the connection limits of the broker's configuration, at startup and whenever they
//! change.
//!
//! Invariant: a changed `max.connections` never takes the file descriptors that the logs need.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::Duration;

use actix::prelude::*;
use rustix::process::{Resource, getrlimit};

use milena_actors::control_plane::MetadataChanged;
use milena_config::{LimitsConfig, ServerConfig};
use milena_metadata::dynamic_limits::parse_overrides;
use milena_metadata::listener_keys::LISTENER_PREFIX;
use milena_metadata::{ConfigLayers, ConfigTables, EffectiveConfig, Image, ResourceKind};
use milena_net::{ConnectionQuota, ListenerLimits, QuotaLimits, STANDBY_CONNECTIONS_MAX};
use milena_settings::key;
use milena_telemetry::metrics::Metrics;
use milena_wire::model::BrokerId;

/// File descriptors that are neither connections nor segments: listeners, runtimes, locks,
/// checkpoints.
const FILES_FOR_OTHERS: usize = 32;
const MAX_CONNECTIONS: &str = "max.connections";
const CREATION_RATE: &str = "max.connection.creation.rate";

/// How many connections fit under a limit of `files` descriptors. The logs get `open_files_max` of
/// them and half as many again for their readers, but at most half of all.
pub fn connections_beside_logs(files: u64, open_files_max: usize) -> usize {
    let files = usize::try_from(files).unwrap_or(usize::MAX);
    let logs = open_files_max
        .saturating_add(open_files_max / 2)
        .min(files / 2);
    files
        .saturating_sub(logs)
        .saturating_sub(FILES_FOR_OTHERS + STANDBY_CONNECTIONS_MAX)
        .max(1)
}

/// Updates a [`ConnectionQuota`] when the broker's configuration changes.
pub(super) struct ConnectionLimitUpdater {
    quota: ConnectionQuota,
    tables: ConfigTables,
    broker: BrokerId,
    /// The limits that the broker started with. The program may have adjusted them after reading
    /// the keys.
    initial: LimitsConfig,
    /// The values of the keys at startup. While a key has this value, its initial limit applies.
    initial_keys: QuotaLimits,
    /// The listener names, in lower case.
    listeners: Vec<String>,
    inter_broker: String,
}

impl ConnectionLimitUpdater {
    /// Creates the broker's quota, and starts its checks and its updater.
    pub(super) fn watch(
        config: &ServerConfig,
        metrics: &Metrics,
    ) -> (ConnectionQuota, Recipient<MetadataChanged>) {
        let quota = super::connection_acceptor::quota(config, metrics);
        let updater = ConnectionLimitUpdater::new(config, quota.clone());
        quota.watch(&metrics.problems, &updater.listeners);
        (quota, updater.start().recipient())
    }

    /// Creates the updater and applies the static configuration.
    pub(super) fn new(config: &ServerConfig, quota: ConnectionQuota) -> ConnectionLimitUpdater {
        let tables = config.tables();
        let updater = ConnectionLimitUpdater {
            quota,
            broker: config.node.id,
            initial: config.limits.clone(),
            initial_keys: read_limits(&EffectiveConfig::of_file(&tables)),
            listeners: config
                .listeners
                .open
                .iter()
                .map(|it| it.name.to_ascii_lowercase())
                .collect(),
            inter_broker: config.listeners.inter_broker.to_ascii_lowercase(),
            tables,
        };
        updater.apply(&Image::default());
        updater
    }

    fn apply(&self, image: &Image) {
        let config = EffectiveConfig::of_broker(image, &self.tables, self.broker);
        self.quota.set_limits(self.quota_limits(&config));
        let samples = config
            .read::<u32>(key!("quota.window.num"))
            .saturating_sub(1);
        let sample = Duration::from_secs(config.read(key!("quota.window.size.seconds")));
        let total_rate: u32 = config.read(key!(CREATION_RATE));
        self.quota.set_listener_limits(ListenerLimits {
            connections: self.by_listener(image, MAX_CONNECTIONS),
            rates: self.by_listener(image, CREATION_RATE),
            total_rate: (total_rate < i32::MAX.unsigned_abs()).then_some(total_rate),
            exempt: (self.listeners.len() > 1).then(|| self.inter_broker.clone()),
            burst: sample.saturating_mul(samples.max(1)),
        });
    }

    fn quota_limits(&self, config: &EffectiveConfig<'_>) -> QuotaLimits {
        let mut limits = read_limits(config);
        if limits.per_address == self.initial_keys.per_address {
            limits.per_address = self.initial.connections_per_ip_max;
        }
        if limits.overrides == self.initial_keys.overrides {
            let overrides = self.initial.connections_per_ip_overrides.clone();
            limits.overrides = overrides.into_iter().collect();
        }
        if limits.total == self.initial_keys.total {
            limits.total = self.initial.connections_max;
        } else if let Some(files) = getrlimit(Resource::Nofile).current {
            let room = connections_beside_logs(files, self.initial.open_files_max);
            if limits.total > room {
                log::warn!(
                    "max.connections={} is capped at {room}, because this process may open only {files} files; raise the limit (ulimit -n)",
                    limits.total
                );
                limits.total = room;
            }
        }
        limits
    }

    /// The values of `listener.name.NAME.key`, for the listeners that have one.
    fn by_listener<T: FromStr>(&self, image: &Image, key: &str) -> HashMap<String, T> {
        let layers = ConfigLayers::of_broker(image, &self.tables, self.broker);
        let value_of = |listener: &String| {
            let values = layers.values_named(&format!("{LISTENER_PREFIX}{listener}.{key}"));
            let value = values.first()?.0.trim().parse().ok()?;
            Some((listener.clone(), value))
        };
        self.listeners.iter().filter_map(value_of).collect()
    }
}

fn read_limits(config: &EffectiveConfig<'_>) -> QuotaLimits {
    let overrides: String = config.read(key!("max.connections.per.ip.overrides"));
    // Metadata imported from Kafka may contain host names.
    let overrides = parse_overrides(&overrides).unwrap_or_else(|error| {
        log::warn!("ignoring the connection limits of single addresses: {error}");
        Vec::new()
    });
    QuotaLimits {
        total: config.read(key!(MAX_CONNECTIONS)),
        per_address: config.read(key!("max.connections.per.ip")),
        overrides: overrides
            .into_iter()
            .map(|(address, count)| (address, count as usize))
            .collect(),
    }
}

impl Actor for ConnectionLimitUpdater {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for ConnectionLimitUpdater {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        let mut resources = changed.delta.configs_changed.iter();
        if resources.any(|resource| resource.kind == ResourceKind::Broker) {
            self.apply(&changed.image);
        }
    }
}
