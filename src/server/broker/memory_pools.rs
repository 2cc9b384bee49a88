//! Reports how the memory budget is divided: in the log at startup, and as metrics.

use std::sync::{Arc, Weak};

use prometheus_client::metrics::gauge::Gauge;

use super::disks::Disks;
use milena_actors::groups::memory::GroupMemory;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_net::ConnectionContext;
use milena_settings::key;
use milena_telemetry::memory_metrics::MemoryMetrics;

/// The pools that the components have created.
pub(super) struct Pools<'a> {
    pub(super) connections: &'a ConnectionContext,
    pub(super) groups: &'a GroupMemory,
    /// The memory of the cleaner's offset maps.
    pub(super) cleaner: &'a Gauge,
    pub(super) disks: &'a Disks,
    pub(super) mirrors: &'a Arc<milena_mirror::MirrorLink>,
}

/// Registers the pools' metrics, and logs their limits.
pub(super) fn report(config: &ServerConfig, pools: &Pools<'_>, metrics: &MemoryMetrics) {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let mut division = Vec::new();
    let mut add = |name, limit: Option<u64>, used: Box<dyn Fn() -> u64 + Send + Sync>| {
        metrics.add_pool(name, limit, used);
        division.push(match limit {
            Some(bytes) => format!("{name} {} MiB", bytes.div_ceil(1 << 20)),
            None => format!("{name} unlimited"),
        });
    };
    let requests = config.limits.queued_request_bytes_max;
    let credits = pools.connections.credits.clone();
    add(
        "requests",
        requests,
        Box::new(move || credits.held() as u64),
    );
    let waiting = pools.connections.waiting.clone();
    add(
        "responses",
        requests,
        Box::new(move || waiting.bytes() as u64),
    );
    let groups = pools.groups.clone();
    let limit = groups.level().setting as u64;
    add(
        "groups",
        Some(limit),
        Box::new(move || groups.held() as u64),
    );
    let producers = Arc::clone(&pools.disks.producer_memory);
    let limit = producers.ledger().level().max as u64;
    add(
        "producers",
        Some(limit),
        Box::new(move || producers.held_bytes()),
    );
    let maps = pools.cleaner.clone();
    let limit = file.read(key!("log.cleaner.dedupe.buffer.size"));
    add(
        "cleaner",
        Some(limit),
        Box::new(move || maps.get().unsigned_abs()),
    );
    let devices: Vec<_> = pools.disks.watch_gone();
    let limit = config
        .engine
        .unflushed_bytes_max
        .saturating_mul(devices.len() as u64);
    let unflushed = move || {
        let devices = devices.iter().filter_map(Weak::upgrade);
        devices.map(|device| device.unflushed_bytes()).sum()
    };
    add("unflushed", Some(limit), Box::new(unflushed));
    let mirrors = Arc::downgrade(pools.mirrors);
    let held = move || mirrors.upgrade().map_or(0, |it| it.held_bytes());
    add(
        "mirrors",
        Some(file.read(key!("milena.mirror.memory.bytes"))),
        Box::new(held),
    );
    log::info!(
        "the memory budget is {}: {}; up to {} connections and {} open segment files",
        config.memory(),
        division.join(", "),
        config.limits.connections_max,
        config.limits.open_files_max
    );
}
