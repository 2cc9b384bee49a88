//! The handlers' interface for reading and changing log levels.

use std::collections::BTreeMap;
use std::sync::Arc;

use log::Level;

use milena_telemetry::kafka_loggers::{KAFKA_LOGGERS, module_of};
use milena_telemetry::log_levels::LogLevels;
use milena_wire::CollectTree as _;

/// The loggers whose levels BROKER_LOGGER resources show and change. The root is called `root`.
pub trait Loggers {
    /// Every logger with its effective level.
    fn levels(&self) -> BTreeMap<String, Level>;
    /// Sets a logger's level; `None` resets it to the root level. The caller rejects unknown
    /// loggers.
    fn set(&self, logger: &str, level: Option<Level>);
}

/// The levels of the process's logger, if it supports run-time changes. Loggers are listed under
/// both Milena's module names and Kafka's logger names. Module names use dots, because Kafka's
/// tools accept no other separator.
pub struct Levels(pub Option<Arc<LogLevels>>);

impl Loggers for Levels {
    fn levels(&self) -> BTreeMap<String, Level> {
        let Some(levels) = &self.0 else {
            return BTreeMap::new();
        };
        let ours = levels
            .loggers()
            .into_iter()
            .map(|(name, level)| (name.replace("::", "."), level));
        let all = KAFKA_LOGGERS
            .iter()
            .map(|(name, module)| ((*name).to_owned(), levels.level(module)))
            .chain(ours);
        // A disabled logger is shown as ERROR, because Kafka's tools have no OFF level.
        all.map(|(name, level)| (name, level.to_level().unwrap_or(Level::Error)))
            .collect_tree()
    }

    fn set(&self, logger: &str, level: Option<Level>) {
        let Some(levels) = &self.0 else {
            return;
        };
        let module = module_of(logger);
        match level {
            Some(level) => levels.set(&module, level.to_level_filter()),
            None => levels.unset(&module),
        }
    }
}
