//! Follows `milena.registry.bytes.max`, and reports its use to the table of problems.

use std::sync::Arc;
use std::time::Duration;

use super::replica::Replica;
use crate::handles::Handles;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_settings::key;
use milena_telemetry::limits::Limit;
use milena_telemetry::problems::Problems;
use milena_wire::model::ledger::{Family, Level, largest_sum};

const KEY: &str = "milena.registry.bytes.max";
const INTERVAL: Duration = Duration::from_secs(5);

/// Returns a function that reads the current limit.
pub(super) fn source(config: &ServerConfig, handles: &Handles) -> Box<dyn Fn() -> usize + Send> {
    let image = Arc::clone(&handles.image);
    let tables = config.tables();
    let node = config.node.id;
    let default = config.registry().map_or(0, |it| it.state_bytes_max);
    Box::new(move || {
        match EffectiveConfig::of_broker(&image.load(), &tables, node).read(key!(KEY)) {
            0 => default,
            bytes => bytes,
        }
    })
}

/// Reports the use of the limit until it is dropped.
pub(super) async fn watch(replica: &Replica, problems: &Problems) {
    let mut alarm = Limit::new(KEY, "bytes", "delete subjects permanently").alarm(problems);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let registry = &replica.state().registry;
        let mut level = Level::new(registry.bytes(), (replica.state_bytes_max)());
        level.is_blocking = level.used > level.max;
        alarm.report(level, &|| {
            let sizes = registry
                .subject_bytes()
                .map(|(name, bytes)| (Family::of(name), bytes));
            largest_sum(sizes).map(|(family, bytes)| (family.to_string(), bytes))
        });
    }
}
