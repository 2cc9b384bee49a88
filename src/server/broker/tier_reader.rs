//! Starts the reader of the remote tier with its settings from the broker's configuration.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::Environment;
use super::disks::Disks;
use milena_config::ServerConfig;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_settings::key;
use milena_tier::reader::{CacheSettings, LimitsSource, ReadLimits, TierReader};
use milena_wire::model::BrokerId;

/// The cache size for a value of -1, with which Aiven's plugin does not limit its cache.
const CACHE_BYTES_DEFAULT: u64 = 1 << 30;

/// Starts the reader's downloader on the current thread. Returns `None` without tiered storage.
pub(super) fn start(
    config: &ServerConfig,
    environment: &Environment,
    disks: &Disks,
    image: &Arc<ArcSwap<Image>>,
) -> Option<TierReader> {
    let tier = disks.tier.get()?;
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let directory = match file.get::<PathBuf>(key!("milena.tier.cache.dir")) {
        Some(directory) if !directory.as_os_str().is_empty() => {
            if let Err(error) = environment.disk.create_dir_all(&directory) {
                log::error!("milena.tier.cache.dir is unusable: {error}");
            }
            directory
        }
        _ => disks.log_dirs.all().first()?.device.path().to_owned(),
    };
    let bytes = file.limit(key!("milena.tier.cache.bytes"));
    let settings = CacheSettings {
        directory,
        index_bytes: config.memory().tier_index_bytes(),
        bytes: bytes.map_or(CACHE_BYTES_DEFAULT, i64::cast_unsigned),
        read_ahead_bytes: file.read(key!("milena.tier.read.ahead.bytes")),
        pending_max: file.read(key!("remote.log.reader.max.pending.tasks")),
    };
    let (reader, downloader) = TierReader::new(
        tier,
        Arc::clone(&environment.disk),
        settings,
        limits(tables, config.node.id, Arc::clone(image)),
        environment.metrics.tier.clone(),
    );
    milena_net::spawn(downloader.run());
    Some(reader)
}

fn limits(tables: ConfigTables, node: BrokerId, image: Arc<ArcSwap<Image>>) -> LimitsSource {
    Arc::new(move || {
        let image = image.load();
        let config = EffectiveConfig::of_broker(&image, &tables, node);
        ReadLimits {
            concurrency: config.read(key!("remote.log.reader.threads")),
            bytes_per_second: config.read(key!("remote.log.manager.fetch.max.bytes.per.second")),
            fetch_wait: config.millis(key!("remote.fetch.max.wait.ms")),
            list_offsets_timeout: config.millis(key!("remote.list.offsets.request.timeout.ms")),
        }
    })
}
