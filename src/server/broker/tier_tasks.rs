//! Starts the background tasks that use the object store, once the broker is registered.

use std::sync::{Arc, Weak};

use super::Environment;
use super::running::Running;
use super::tier_guard::TierGuard;
use crate::backup::snapshot_writer::SnapshotWriter;
use crate::backup::writer::BackupWriter;
use crate::monitoring::spawn_until;
use milena_actors::runtime::clock::Clock;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;

/// Spawns the tasks that guard the store, and write backups and snapshots. They run until the broker stops.
pub(super) fn start_tasks(
    running: &Running,
    config: &ServerConfig,
    environment: &Environment,
    clock: Clock,
) {
    let Some(tier) = running.disks.tier.get().filter(|_| running.is_broker) else {
        return;
    };
    if tier.is_read_only() {
        log::warn!(
            "{} is read-only for this broker, so it uploads no segments and writes no backups",
            tier.location()
        );
        return;
    }
    let guard = TierGuard::new(tier.clone(), running, config, environment);
    milena_net::spawn(guard.run(running.shutdown.clone()));
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let interval = file.millis(key!("milena.tier.backup.interval.ms"));
    let snapshot_interval = file.millis(key!("milena.tier.snapshot.interval.ms"));
    if let Some(tiering) = running.disks.tier.tiering.get().and_then(Weak::upgrade)
        && !interval.is_zero()
        && !snapshot_interval.is_zero()
    {
        let writer = SnapshotWriter {
            tier: tier.clone(),
            tiering,
            broker: config.node.id,
            image: Arc::clone(&running.image),
            tables: tables.clone(),
            router: running.router.clone(),
            clock,
            metrics: environment.metrics.tier.clone(),
            problems: environment.metrics.problems.clone(),
            interval: snapshot_interval,
            delete_delay: file.millis(key!("milena.tier.delete.delay.ms")),
        };
        spawn_until(&running.shutdown, writer.run());
    }
    let writer = BackupWriter {
        tier,
        cluster_id: running.disks.cluster_id.clone(),
        broker: config.node.id,
        image: Arc::clone(&running.image),
        tables,
        groups: running.groups.clone(),
        clock,
        metrics: environment.metrics.tier.clone(),
        problems: environment.metrics.problems.clone(),
        interval: Some(interval).filter(|interval| !interval.is_zero()),
    };
    spawn_until(&running.shutdown, writer.run());
}
