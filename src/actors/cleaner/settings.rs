//! The log cleaner's settings.
//!
//! They are resolved at startup and whenever a broker configuration changes. As in Kafka, all but
//! `log.cleaner.enable` are dynamic.

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::BrokerId;

/// Resolves the cleaner's settings under an image.
pub type CleanerSettingsSource = Arc<dyn Fn(&Image) -> CleanerSettings + Send + Sync>;

/// The effective `log.cleaner.*` settings (Kafka's `CleanerConfig`).
#[derive(Debug, Clone, PartialEq)]
pub struct CleanerSettings {
    /// `log.cleaner.enable`.
    pub enabled: bool,
    /// `log.cleaner.threads`.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`, of all threads together.
    pub dedupe_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`.
    pub load_factor: f64,
    /// `log.cleaner.io.max.bytes.per.second`, of all threads together.
    pub bytes_per_second_max: f64,
    /// `log.cleaner.backoff.ms`: the delay after a scan that found nothing, and the initial backoff
    /// of a failing log.
    pub backoff: Duration,
}

impl CleanerSettings {
    /// The settings of `broker` under an image.
    pub fn resolve(image: &Image, tables: &ConfigTables, broker: BrokerId) -> CleanerSettings {
        let config = EffectiveConfig::of_broker(image, tables, broker);
        CleanerSettings {
            enabled: config.read(key!("log.cleaner.enable")),
            threads: config.read::<usize>(key!("log.cleaner.threads")).max(1),
            dedupe_bytes: config.read(key!("log.cleaner.dedupe.buffer.size")),
            load_factor: config.read(key!("log.cleaner.io.buffer.load.factor")),
            bytes_per_second_max: config.read(key!("log.cleaner.io.max.bytes.per.second")),
            backoff: config.millis(key!("log.cleaner.backoff.ms")),
        }
    }

    /// The size of one thread's offset map.
    pub fn dedupe_bytes_per_thread(&self) -> usize {
        self.dedupe_bytes / self.threads.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests of the cleaner change a few of the defaults.
    impl Default for CleanerSettings {
        fn default() -> CleanerSettings {
            let tables = ConfigTables {
                broker: Arc::new(milena_settings::keys::broker_table()),
                ..ConfigTables::default()
            };
            CleanerSettings::resolve(&Image::default(), &tables, BrokerId(1))
        }
    }
}
