//! How handlers see and change the levels of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use log::Level;

use milena_telemetry::kafka_loggers::{KAFKA_LOGGERS, module_of};
use milena_telemetry::log_levels::LogLevels;

/// The loggers whose levels BROKER_LOGGER resources show and change. The root is called `root`.
pub trait Loggers {
    /// Every logger with its effective level.
    fn levels(&self) -> BTreeMap<String, Level>;
    /// Gives a logger a level, or with `None` the root's again. Unknown loggers never get here.
    fn set(&self, logger: &str, level: Option<Level>);
}

/// The levels of the host's logger, if it follows them, by the names of our modules and by Kafka's.
/// Names are shown with dots, as Kafka's are: its tools take no others.
pub struct Levels(pub Option<Arc<LogLevels>>);

impl Loggers for Levels {
    fn levels(&self) -> BTreeMap<String, Level> {
        let Some(levels) = &self.0 else {
            return BTreeMap::new();
        };
        let ours = levels.loggers().into_iter();
        let ours = ours.map(|(name, level)| (name.replace("::", "."), level));
        let kafkas = KAFKA_LOGGERS.iter();
        let kafkas = kafkas.map(|(name, module)| ((*name).to_owned(), levels.level(module)));
        let all = kafkas.chain(ours);
        // What is off is shown as saying the least: Kafka's tools know no silence.
        all.map(|(name, level)| (name, level.to_level().unwrap_or(Level::Error)))
            .collect()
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
