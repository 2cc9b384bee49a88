//! Starts the group coordinator's hosts with their settings from the broker's configuration.

use std::sync::Arc;

use crate::broker::Environment;
use crate::broker::disks::Disks;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::groups::context::{CoordinatorSettings, GroupQuota};
use milena_actors::groups::host::GroupHost;
use milena_actors::groups::memory::GroupMemory;
use milena_actors::groups::router::GroupRouter;
use milena_actors::groups::settings::group_settings;
use milena_actors::partition::host::{HostIndex, PartitionRouter};
use milena_actors::partition::opener::PartitionOpener;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::placement::Placement;
use milena_actors::share_state::ShareStateClient;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;
use milena_wire::model::Uuid;
use milena_wire::record::Codec;

/// The group hosts of all arbiters, by host index, and the router to their shards.
pub(super) struct GroupHosts {
    pub(super) listeners: Vec<actix::Recipient<MetadataChanged>>,
    pub(super) router: GroupRouter,
}

pub(super) fn start_hosts(
    threads: &[Placement],
    clock: Clock,
    partitions: &PartitionRouter,
    settings: &CoordinatorSettings,
) -> GroupHosts {
    let router = GroupRouter::default();
    let count = threads.len();
    let hosts = threads.iter().enumerate().map(|(index, place)| {
        let host_index = HostIndex { index, count };
        let partitions = partitions.clone();
        let settings = settings.clone();
        let router = router.clone();
        let host =
            place.start(move |_| GroupHost::new(host_index, clock, partitions, settings, router));
        host.recipient()
    });
    GroupHosts {
        listeners: hosts.collect(),
        router,
    }
}

/// Reads the group coordinator's settings.
pub(super) fn settings(
    config: &ServerConfig,
    environment: &Environment,
    incarnation: Uuid,
    disks: &Disks,
    opening: &PartitionOpener,
) -> CoordinatorSettings {
    let tables = &config.tables();
    let topics = &opening.settings;
    let file = EffectiveConfig::of_file(tables);
    let metrics = environment.metrics.clone();
    let codec: usize = file.read(key!("offsets.topic.compression.codec"));
    CoordinatorSettings {
        broker: config.node.id,
        incarnation,
        groups: group_settings(tables.clone(), config.node.id, Arc::clone(topics)),
        topics: Arc::clone(topics),
        codec: Codec::ALL.get(codec).copied().unwrap_or_default(),
        commit_timeout: file.millis(key!("offsets.commit.timeout.ms")),
        load_bytes: file.read(key!("offsets.load.buffer.size")),
        expiry_interval: file.millis(key!("offsets.retention.check.interval.ms")),
        decompressed_bytes_max: usize::try_from(config.limits.decompressed_bytes_max)
            .unwrap_or(usize::MAX),
        quota: GroupQuota::new(file.read(key!("milena.groups.max"))),
        memory: GroupMemory::new(file.read(key!("milena.group.state.bytes.max"))),
        hold: disks.hold.clone(),
        verifier: opening.verifier.clone(),
        share_state: ShareStateClient::default(),
        on_panic: Arc::new(move |_| metrics.actor_panicked("group")),
        metrics: environment.metrics.clone(),
    }
}
