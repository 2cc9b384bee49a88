//! Per-module log levels that can be changed at runtime.
//!
//! `log_setup` checks them for every line, and `api` exposes them as the `BROKER_LOGGER` config
//! resource. A logger without its own level inherits that of its nearest ancestor; the root always
//! has one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use log::LevelFilter;

/// Kafka's name for the root logger.
pub const ROOT: &str = "root";

/// The loggers that are listed even without an explicit level.
const MODULES: &[&str] = &[
    "milena",
    "milena::actors",
    "milena::api",
    "milena::broker",
    "milena::cli",
    "milena::metadata",
    "milena::net",
    "milena::storage",
    "openraft",
];

/// The modules whose logger has another name than their path. Users configure these names, so they
/// do not change when code moves. The first matching prefix applies.
pub(crate) const RENAMED: &[(&str, &str)] = &[
    ("milena_cli::import", "milena::broker::import"),
    ("milena_cli::restore", "milena::restore"),
    ("milena_quorum::cluster", "milena::broker::cluster"),
    (
        "milena_quorum::metadata::topic_changes",
        "milena::actors::quorum::topic_changes",
    ),
    (
        "milena_quorum::raft::request_handler",
        "milena::actors::quorum::peer_server",
    ),
    ("milena_quorum::raft", "milena::actors::quorum"),
    ("milena_quorum", "milena::actors::quorum"),
    ("milena_server::embedding", "milena::broker::embedding"),
    ("milena_server::monitoring", "milena::broker::monitoring"),
    ("milena_server", "milena"),
    ("milena_wire", "milena"),
    ("milena_", "milena::"),
];

/// Converts a log target, which starts with the name of a crate, to the logger name that users see
/// and configure: `milena_net::tls` becomes `milena::net::tls`.
pub(crate) fn logger_name(target: &str) -> Cow<'_, str> {
    RENAMED
        .iter()
        .find_map(|(module, logger)| Some(format!("{logger}{}", target.strip_prefix(module)?)))
        .map_or(Cow::Borrowed(target), Cow::Owned)
}

/// The levels of all loggers. Shared by all threads, and read without a lock.
#[derive(Debug)]
pub struct LogLevels {
    levels: ArcSwap<BTreeMap<String, LevelFilter>>,
    installed: AtomicBool,
}

impl LogLevels {
    /// Creates levels in which every logger inherits `root`.
    pub fn new(root: LevelFilter) -> LogLevels {
        LogLevels {
            levels: ArcSwap::from_pointee(BTreeMap::from([(ROOT.to_owned(), root)])),
            installed: AtomicBool::new(false),
        }
    }

    /// Parses `RUST_LOG` syntax, such as `info,milena::net=debug`. A bare level applies to the
    /// root, and a bare logger name enables all its levels. The error is a message for the user.
    pub fn of_directives(text: &str) -> Result<LogLevels, String> {
        let levels = LogLevels::new(LevelFilter::Info);
        for directive in text
            .split(',')
            .map(str::trim)
            .filter(|text| !text.is_empty())
        {
            let (name, level) = match directive.split_once('=') {
                Some((name, level)) => (name.trim(), level.trim().parse()),
                None => match directive.parse() {
                    Ok(level) => (ROOT, Ok(level)),
                    Err(_) => (directive, Ok(LevelFilter::Trace)),
                },
            };
            let level = level.map_err(|_| no_level(directive))?;
            levels.set(name, level);
        }
        Ok(levels)
    }

    /// Like [`LogLevels::of_directives`], for a command-line argument: a bare word that is neither
    /// a level nor a module is an error, not a logger name.
    pub fn of_argument(text: &str) -> Result<LogLevels, String> {
        let mut bare = text
            .split(',')
            .map(str::trim)
            .filter(|word| !word.is_empty() && !word.contains('='));
        let is_known = |word: &str| {
            word.parse::<LevelFilter>().is_ok() || word.contains("::") || MODULES.contains(&word)
        };
        match bare.find(|word| !is_known(word)) {
            Some(word) => Err(no_level(word)),
            None => LogLevels::of_directives(text),
        }
    }

    /// Returns the effective level of a log target: its own, or that of its nearest ancestor.
    pub fn level(&self, target: &str) -> LevelFilter {
        let levels = self.levels.load();
        let target = logger_name(target);
        let mut name = &*target;
        loop {
            if let Some(level) = levels.get(name) {
                return *level;
            }
            match name.rsplit_once("::") {
                Some((above, _)) => name = above,
                None => return levels.get(ROOT).copied().unwrap_or(LevelFilter::Info),
            }
        }
    }

    /// Returns the listed loggers with their effective levels, sorted by name.
    pub fn loggers(&self) -> Vec<(String, LevelFilter)> {
        let levels = self.levels.load();
        let mut names: Vec<&str> = levels
            .keys()
            .map(String::as_str)
            .chain(MODULES.iter().copied())
            .collect();
        names.sort_unstable();
        names.dedup();
        names
            .into_iter()
            .map(|name| (name.to_owned(), self.level(name)))
            .collect()
    }

    /// Whether a logger of this name is listed.
    pub fn knows(&self, name: &str) -> bool {
        MODULES.contains(&name) || self.levels.load().contains_key(name)
    }

    /// Sets a logger's level.
    pub fn set(&self, name: &str, level: LevelFilter) {
        self.levels.rcu(|levels| {
            let mut levels = BTreeMap::clone(levels);
            levels.insert(logger_name(name).into_owned(), level);
            levels
        });
        self.update_max_level();
    }

    /// Removes a logger's own level. Has no effect on the root.
    pub fn unset(&self, name: &str) {
        if name == ROOT {
            return;
        }
        self.levels.rcu(|levels| {
            let mut levels = BTreeMap::clone(levels);
            levels.remove(&*logger_name(name));
            levels
        });
        self.update_max_level();
    }

    /// Marks these levels as those of the process's logger.
    pub(super) fn follow(self: &Arc<Self>) {
        self.installed.store(true, Ordering::Relaxed);
        self.update_max_level();
    }

    /// Updates the `log` crate's global maximum level, which makes disabled lines free.
    fn update_max_level(&self) {
        if self.installed.load(Ordering::Relaxed) {
            let levels = self.levels.load();
            log::set_max_level(levels.values().copied().max().unwrap_or(LevelFilter::Info));
        }
    }
}

fn no_level(word: &str) -> String {
    format!("{word} is not a log level; use error, warn, info, debug, trace or off")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_inherits_the_level_of_its_nearest_ancestor() {
        let levels =
            LogLevels::of_directives("warn, milena::net=debug,milena::net::tls=off").unwrap();
        let level = |name| levels.level(name);
        assert_eq!(level("milena::api"), LevelFilter::Warn);
        assert_eq!(level("milena::net"), LevelFilter::Debug);
        assert_eq!(level("milena::net::frame::reader"), LevelFilter::Debug);
        assert_eq!(level("milena::network"), LevelFilter::Warn);
        assert_eq!(level("milena::net::tls"), LevelFilter::Off);
    }

    #[test]
    fn a_logger_name_applies_to_the_targets_of_its_crate() {
        let levels =
            LogLevels::of_directives("warn,milena=info,milena::net=debug,milena::record=off")
                .unwrap();
        assert_eq!(levels.level("milena_net"), LevelFilter::Debug);
        assert_eq!(levels.level("milena_net::listener"), LevelFilter::Debug);
        assert_eq!(levels.level("milena_api::fetch"), LevelFilter::Info);
        assert_eq!(levels.level("milena_wire::record"), LevelFilter::Off);
        assert_eq!(levels.level("openraft"), LevelFilter::Warn);
        levels.set("milena::broker", LevelFilter::Trace);
        assert_eq!(
            levels.level("milena_quorum::cluster::node"),
            LevelFilter::Trace
        );
    }

    #[test]
    fn a_level_can_be_set_and_unset() {
        let levels = LogLevels::new(LevelFilter::Info);
        levels.set("milena::api", LevelFilter::Trace);
        assert_eq!(levels.level("milena::api::fetch"), LevelFilter::Trace);
        levels.unset("milena::api");
        levels.unset(ROOT);
        assert_eq!(levels.level("milena::api::fetch"), LevelFilter::Info);
    }

    #[test]
    fn modules_are_listed_with_their_inherited_levels() {
        let levels = LogLevels::of_directives("error,elsewhere").unwrap();
        let loggers = levels.loggers();
        assert!(loggers.contains(&("root".to_owned(), LevelFilter::Error)));
        assert!(loggers.contains(&("milena::net".to_owned(), LevelFilter::Error)));
        assert!(loggers.contains(&("elsewhere".to_owned(), LevelFilter::Trace)));
        assert!(levels.knows("milena::net") && !levels.knows("milena::nowhere"));
    }

    #[test]
    fn an_argument_names_levels_and_modules_and_nothing_else() {
        for known in [
            "debug",
            "WARN,milena=trace",
            "info,milena::net",
            "milena",
            "off",
        ] {
            assert!(LogLevels::of_argument(known).is_ok(), "{known}");
        }
        for mistaken in ["loud", "inof", "info,verbose", "milena=loud"] {
            let error = LogLevels::of_argument(mistaken).unwrap_err();
            assert!(error.ends_with("debug, trace or off"), "{error}");
        }
    }

    #[test]
    fn a_level_that_does_not_exist_is_refused() {
        assert_eq!(
            LogLevels::of_directives("milena=loud").unwrap_err(),
            "milena=loud is not a log level; use error, warn, info, debug, trace or off"
        );
    }
}
