//! Starts the background tasks that use the object store, once the broker is registered.

use std::sync::Arc;

use super::tier_guard::TierGuard;
use crate::backup::snapshot_writer::SnapshotWriter;
use crate::backup::writer::BackupWriter;
use crate::handles::Handles;
use crate::monitoring::spawn_until;
use milena_actors::tiering::Tiering;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;
use milena_tier::Tier;

/// Spawns the tasks that guard the store, and write backups and snapshots. They run until the broker stops.
pub(crate) fn start_tasks(
    handles: &Handles,
    config: &ServerConfig,
    tier: Option<Tier>,
    tiering: Option<Arc<Tiering>>,
) {
    let Some(tier) = tier.filter(|_| handles.is_broker) else {
        return;
    };
    if tier.is_read_only() {
        log::warn!(
            "{} is read-only for this broker, so it uploads no segments and writes no backups",
            tier.location()
        );
        return;
    }
    let guard = TierGuard::new(tier.clone(), handles, config);
    milena_net::spawn(guard.run(handles.shutdown.clone()));
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let interval = file.millis(key!("milena.tier.backup.interval.ms"));
    let snapshot_interval = file.millis(key!("milena.tier.snapshot.interval.ms"));
    if let Some(tiering) = tiering
        && !interval.is_zero()
        && !snapshot_interval.is_zero()
    {
        let writer = SnapshotWriter {
            tier: tier.clone(),
            tiering,
            broker: config.node.id,
            image: Arc::clone(&handles.image),
            tables: tables.clone(),
            router: handles.routers.partitions.clone(),
            clock: handles.clock,
            metrics: handles.metrics.tier.clone(),
            problems: handles.metrics.problems.clone(),
            interval: snapshot_interval,
            delete_delay: file.millis(key!("milena.tier.delete.delay.ms")),
        };
        spawn_until(&handles.shutdown, writer.run());
    }
    let writer = BackupWriter {
        tier,
        cluster_id: handles.facts.cluster_id.clone(),
        broker: config.node.id,
        image: Arc::clone(&handles.image),
        tables,
        groups: handles.routers.groups.clone(),
        clock: handles.clock,
        metrics: handles.metrics.tier.clone(),
        problems: handles.metrics.problems.clone(),
        interval: Some(interval).filter(|interval| !interval.is_zero()),
    };
    spawn_until(&handles.shutdown, writer.run());
}
