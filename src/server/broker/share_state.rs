//! Starts the share coordinator's hosts and its client with their settings from the broker's
//! configuration, and creates `__share_group_state` when the client first needs it.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::mpsc;

use super::world::World;
use super::{Environment, upgrade_epochs};
use milena_actors::control_plane::ControllerRequest;
use milena_actors::control_plane::MetadataChanged;
use milena_actors::coordinator::peers::PeerSettings;
use milena_actors::groups::context::CoordinatorSettings;
use milena_actors::partition::host::{HostIndex, PartitionRouter};
use milena_actors::runtime::placement::Placement;
use milena_actors::share_state::host::{ShareStateHost, ShareStateSettings};
use milena_actors::share_state::{ClientParts, ShareStateClient, ShareStateRouter};
use milena_api::gateway::{Controller, ShareStateAccess};
use milena_api::internal_topics;
use milena_config::ServerConfig;
use milena_coordination::share_state::truncation::UpgradeEpochs;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::SHARE_GROUP_STATE;
use milena_wire::record::Codec;

/// How much longer than the coordinator's write timeout another broker waits for its response.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);
/// How long the coordinator waits for the leader of a partition.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after the topic could not be created, which also limits the warnings.
const CREATION_BACKOFF: Duration = Duration::from_secs(5);

/// Creates `__share_group_state` at the client's request, once the controller can be reached.
pub(super) struct TopicCreator {
    requests: mpsc::Receiver<()>,
    tables: ConfigTables,
    image: Arc<ArcSwap<Image>>,
}

impl TopicCreator {
    /// Serves requests until the client or the controller has stopped.
    pub(super) async fn run(mut self, controller: WeakRecipient<ControllerRequest>) {
        while self.requests.recv().await.is_some() {
            let image = self.image.load_full();
            if image.topic(SHARE_GROUP_STATE).is_some() {
                continue;
            }
            let Some(controller) = controller.upgrade() else {
                return;
            };
            let topic = internal_topics::definition(SHARE_GROUP_STATE, &self.tables, &image);
            let created = internal_topics::create(&Controller(controller), topic).await;
            if let Err(error) = created {
                log::warn!(
                    "share groups are unavailable because {SHARE_GROUP_STATE} could not be created: {error}"
                );
                tokio::time::sleep(CREATION_BACKOFF).await;
            }
        }
    }
}

/// Starts the client on the data arbiters. Its router is empty until [`start_hosts`] has run.
pub(super) fn start_client(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    cluster_id: &str,
    latest_image: &Arc<ArcSwap<Image>>,
    threads: &[Placement],
) -> (ShareStateAccess, TopicCreator) {
    let tables = config.tables();
    let write_timeout =
        EffectiveConfig::of_file(&tables).millis(key!("share.coordinator.write.timeout.ms"));
    let timeout = write_timeout + RESPONSE_MARGIN;
    let (create_topic, requests) = mpsc::channel(1);
    let parts = ClientParts {
        broker: config.node.id,
        image: Arc::clone(latest_image),
        router: ShareStateRouter::default(),
        clock: world.clock,
        peers: world.peers(config, environment, cluster_id, timeout),
        create_topic,
        metrics: environment.metrics.share_state.clone(),
    };
    let access = ShareStateAccess {
        client: ShareStateClient::start(&parts, threads),
        router: parts.router,
    };
    let creator = TopicCreator {
        requests,
        tables,
        image: parts.image,
    };
    (access, creator)
}

/// Starts one host per arbiter, with the same incarnation as the group coordinator. Returns their
/// metadata listeners.
pub(super) fn start_hosts(
    config: &ServerConfig,
    environment: &Environment,
    world: &World,
    cluster_id: &str,
    groups: &CoordinatorSettings,
    (partitions, router): (&PartitionRouter, &ShareStateRouter),
    threads: &[Placement],
) -> Vec<Recipient<MetadataChanged>> {
    let peers = world.peers(config, environment, cluster_id, LEADER_TIMEOUT);
    let directory = config.log_dirs.absolute_metadata();
    let epochs = upgrade_epochs::load(&environment.disk, &directory, &world.first_records);
    let settings = settings(config, groups, peers, epochs);
    let clock = world.clock;
    let count = threads.len();
    threads
        .iter()
        .enumerate()
        .map(|(index, place)| {
            let host_index = HostIndex { index, count };
            let settings = settings.clone();
            let partitions = partitions.clone();
            let router = router.clone();
            place
                .start(move |_| {
                    ShareStateHost::new(host_index, clock, partitions, settings, router)
                })
                .recipient()
        })
        .collect()
}

fn settings(
    config: &ServerConfig,
    groups: &CoordinatorSettings,
    peers: PeerSettings,
    upgrade_epochs: UpgradeEpochs,
) -> ShareStateSettings {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let metrics = groups.metrics.clone();
    let codec: usize = file.read(key!("share.coordinator.state.topic.compression.codec"));
    let shards: usize = file.read(key!("share.coordinator.state.topic.num.partitions"));
    ShareStateSettings {
        broker: groups.broker,
        incarnation: groups.incarnation,
        peers,
        upgrade_epochs,
        topics: Arc::clone(&groups.topics),
        codec: Codec::ALL.get(codec).copied().unwrap_or_default(),
        load_bytes: file.read(key!("share.coordinator.load.buffer.size")),
        decompressed_bytes_max: groups.decompressed_bytes_max,
        updates_per_snapshot: file.read(key!(
            "share.coordinator.snapshot.update.records.per.snapshot"
        )),
        group_memory: groups.memory.clone(),
        shards,
        problems: metrics.problems.clone(),
        write_timeout: file.millis(key!("share.coordinator.write.timeout.ms")),
        prune_interval: file.millis(key!("milena.share.state.prune.interval.ms")),
        metrics: metrics.share_state.clone(),
        on_panic: Arc::new(move |_| metrics.actor_panicked("share_state")),
    }
}
