//! Creates the write side of tiered storage from the broker's configuration, and connects it to the
//! controller.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::Environment;
use super::disks::Disks;
use super::quorum::Quorum;
use milena_actors::deletion_hold::Cause;
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::runtime::clock::Clock;
use milena_actors::tiering::{Tiering, TieringParts, delete_topics};
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::BrokerId;

/// Returns the resources that the broker's tiered partitions share.
pub(super) fn create(
    (node, tables): (BrokerId, &ConfigTables),
    environment: &Environment,
    disks: &Disks,
    clock: Clock,
    image: &Arc<ArcSwap<Image>>,
) -> Arc<Tiering> {
    let file = EffectiveConfig::of_file(tables);
    if let Some(tier) = disks.tier.get() {
        let hold = disks.hold.clone();
        tier.hold_deletion_while(Box::new(move || {
            hold.permit(Cause::RemoteObjects, clock).is_err()
        }));
    }
    let image = Arc::clone(image);
    let dynamic = tables.clone();
    let copy_rate = move || {
        let image = image.load();
        let config = EffectiveConfig::of_broker(&image, &dynamic, node);
        match config.read(key!("remote.log.manager.copy.max.bytes.per.second")) {
            i64::MAX => u64::MAX,
            rate => rate.unsigned_abs(),
        }
    };
    let tiering = Arc::new(Tiering::new(TieringParts {
        tier: disks.tier.get(),
        clock,
        interval: file.millis(key!("remote.log.manager.task.interval.ms")),
        retention_delay: file
            .millis(key!("log.initial.task.delay.ms"))
            .min(file.millis(key!("log.retention.check.interval.ms"))),
        delete_delay: file.millis(key!("milena.tier.delete.delay.ms")),
        surveys: Arc::clone(&disks.tier.surveys),
        hold: disks.hold.clone(),
        problems: environment.metrics.problems.clone(),
        copiers: file.read(key!("remote.log.manager.copier.thread.pool.size")),
        copy_rate: Arc::new(copy_rate),
        metrics: environment.metrics.tier.clone(),
    }));
    disks.tier.tiering.get_or_init(|| Arc::downgrade(&tiering));
    tiering
}

/// Lets partitions commit to the controller, and starts the cleanup of deleted topics.
pub(super) fn connect(quorum: &Quorum, opener: &PartitionOpener) {
    let tiering = &opener.tiering;
    tiering.connect(quorum.controller.downgrade());
    if tiering.tier().is_some() {
        let image = Arc::clone(&opener.latest_image);
        milena_net::spawn(delete_topics(Arc::downgrade(tiering), opener.broker, image));
    }
}
