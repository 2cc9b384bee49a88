//! Applies the limits on groups, transactional ids and producer state whenever the configuration
//! changes, and reports their use to the table of problems.
//!
//! Invariant: it receives a metadata change before the partitions do, so that logs recover their
//! producers under a limit that was raised dynamically.

use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;

use milena_actors::control_plane::MetadataChanged;
use milena_actors::coordinator::quota::EntryQuota;
use milena_actors::groups::context::CoordinatorSettings;
use milena_actors::groups::memory::GroupMemory;
use milena_metadata::{ConfigTables, EffectiveConfig, Image, ResourceKind};
use milena_settings::key;
use milena_storage::ProducerMemory;
use milena_telemetry::limits::Limit;
use milena_telemetry::memory_metrics::MemoryMetrics;
use milena_telemetry::problems::Problems;
use milena_wire::model::BrokerId;

const GROUPS: &str = "milena.groups.max";
const GROUP_BYTES: &str = "milena.group.state.bytes.max";
const IDS: &str = "milena.transactional.ids.max";
const PRODUCER_BYTES: &str = "milena.producer.state.bytes.max";

/// The limits on the state that clients create on one broker.
pub(super) struct StateLimits {
    broker: BrokerId,
    tables: ConfigTables,
    groups: EntryQuota,
    group_memory: GroupMemory,
    ids: EntryQuota,
    producers: Arc<ProducerMemory>,
    metrics: MemoryMetrics,
}

impl StateLimits {
    /// Starts the actor and the checks, and returns its metadata listener.
    pub(super) fn watch(
        tables: &ConfigTables,
        groups: &CoordinatorSettings,
        ids: EntryQuota,
        producers: &Arc<ProducerMemory>,
        image: &Arc<ArcSwap<Image>>,
    ) -> Recipient<MetadataChanged> {
        let limits = StateLimits {
            broker: groups.broker,
            tables: tables.clone(),
            groups: groups.quota.clone(),
            group_memory: groups.memory.clone(),
            ids,
            producers: Arc::clone(producers),
            metrics: groups.metrics.memory.clone(),
        };
        limits.watch_coordinators(&groups.metrics.problems);
        limits.watch_producers(&groups.metrics.problems, image);
        limits.start().recipient()
    }

    fn watch_coordinators(&self, problems: &Problems) {
        let delete = "delete unused groups with milena groups --delete --group GROUP";
        let reuse = "make the application reuse its transactional ids";
        for (limit, quota) in [
            (Limit::new(GROUPS, "groups", delete), &self.groups),
            (Limit::new(IDS, "entries", reuse), &self.ids),
        ] {
            let total = quota.clone();
            let holders = quota.clone();
            limit.watch(problems, move || total.level(), move || holders.largest());
        }
        let total = self.group_memory.clone();
        let holders = self.group_memory.clone();
        let limit = Limit::new(GROUP_BYTES, "unreserved bytes", delete);
        limit.watch(problems, move || total.level(), move || holders.largest());
    }

    fn watch_producers(&self, problems: &Problems, image: &Arc<ArcSwap<Image>>) {
        let image = Arc::downgrade(image);
        let total = self.producers.ledger().clone();
        let holders = total.clone();
        let largest = move || {
            let (id, bytes) = holders.largest()?;
            let image = image.upgrade()?.load_full();
            Some((format!("topic {}", image.topic_by_id(&id)?.name), bytes))
        };
        let reuse = "make the topic's applications reuse their producers";
        Limit::new(PRODUCER_BYTES, "bytes", reuse).watch(problems, move || total.level(), largest);
    }
}

impl Actor for StateLimits {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for StateLimits {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        let mut resources = changed.delta.configs_changed.iter();
        if !resources.any(|resource| resource.kind == ResourceKind::Broker) {
            return;
        }
        let config = EffectiveConfig::of_broker(&changed.image, &self.tables, self.broker);
        self.groups.set_max(config.read(key!(GROUPS)));
        self.ids.set_max(config.read(key!(IDS)));
        let bytes = config.read(key!(GROUP_BYTES));
        self.group_memory.set_max(bytes);
        self.metrics.set_limit("groups", bytes as u64);
        let bytes = config.read(key!(PRODUCER_BYTES));
        self.producers.ledger().set_max(bytes);
        self.metrics.set_limit("producers", bytes as u64);
    }
}
