//! Starts the actors that manage the log directories: the reporters, which inform the controller,
//! the mover, which moves replicas between directories, and the keeper of deleted topics' copies.

use std::path::PathBuf;
use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::disks::Disks;
use super::quorum::Quorum;
use super::{Environment, Fatal, fatal};
use milena_actors::control_plane::MetadataChanged;
use milena_actors::log_dir::copies::keeper::CopyKeeper;
use milena_actors::log_dir::log_end_reporter::LogEndReporter;
use milena_actors::log_dir::reporter::{
    CordonedSource, Failures, LogDirReporter, SetController, SetHosts, StopReporting,
};
use milena_actors::mover::{Mover, MoverParts, RateSource};
use milena_actors::partition::host::PartitionRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_config::ServerConfig;
use milena_metadata::config_check::CORDONED_LOG_DIRS;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::BrokerId;

/// The value of `cordoned.log.dirs` that selects all directories.
const ALL: &str = "*";
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The reporters and the mover of a broker. Dropping this stops the reporters, also after a failed
/// start: they are part of reference cycles, and would never stop by themselves.
pub(super) struct DirectoryServices {
    pub(super) reporter: Addr<LogDirReporter>,
    pub(super) mover: Addr<Mover>,
    log_ends: Addr<LogEndReporter>,
    copies: Addr<CopyKeeper>,
}

impl DirectoryServices {
    /// Starts the actors. Must be called before any partition is opened.
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        disks: &Disks,
        clock: Clock,
        image: &Arc<ArcSwap<Image>>,
        fatal_tx: watch::Sender<Option<Fatal>>,
        on_panic: &OnPanic,
    ) -> DirectoryServices {
        let dirs = Arc::clone(&disks.log_dirs);
        let tables = config.tables();
        let node = config.node.id;
        let watch = |what: &str| PanicWatch::new(what.to_owned(), Arc::clone(on_panic));
        let reporter = LogDirReporter::new(
            node,
            Arc::clone(&dirs),
            cordoned(tables.clone(), node, config.log_dirs.absolute()),
            failures(config, &tables, fatal_tx),
            watch("log directories"),
        )
        .start();
        dirs.report_to(reporter.clone().recipient(), &reporter.clone().recipient());
        let log_ends = LogEndReporter::new(node, Arc::clone(&dirs), watch("log ends")).start();
        let random = Arc::clone(&environment.random);
        let copies = CopyKeeper::new(
            node,
            Arc::clone(&dirs),
            clock,
            random,
            watch("deleted topics"),
        );
        let threads =
            EffectiveConfig::of_file(&tables).get(key!("num.replica.alter.log.dirs.threads"));
        let mover = Mover::new(MoverParts {
            threads: threads.unwrap_or(dirs.all().len()),
            dirs,
            clock,
            random: Arc::clone(&environment.random),
            rate: rate(tables, node, Arc::clone(image)),
            assign: reporter.clone().recipient(),
            watch: watch("mover"),
        });
        DirectoryServices {
            reporter,
            mover: mover.start(),
            log_ends,
            copies: copies.start(),
        }
    }

    /// Returns the first stage of metadata listeners.
    pub(super) fn stage(&self) -> Vec<Recipient<MetadataChanged>> {
        vec![
            self.reporter.clone().recipient(),
            self.log_ends.clone().recipient(),
            self.copies.clone().recipient(),
        ]
    }

    /// Connects the reporters to the controller and to the partition hosts.
    pub(super) fn connect(&self, quorum: &Quorum, router: &PartitionRouter) {
        self.reporter
            .do_send(SetController(quorum.controller.clone()));
        self.log_ends
            .do_send(SetController(quorum.controller.clone()));
        let hosts = router.hosts().iter().map(|host| host.clone().recipient());
        self.reporter.do_send(SetHosts(hosts.collect()));
    }
}

impl Drop for DirectoryServices {
    fn drop(&mut self) {
        self.reporter.do_send(StopReporting);
        self.log_ends.do_send(StopReporting);
        self.copies.do_send(StopReporting);
    }
}

fn failures(
    config: &ServerConfig,
    tables: &ConfigTables,
    fatal_tx: watch::Sender<Option<Fatal>>,
) -> Failures {
    Failures {
        metadata: config.log_dirs.absolute_metadata(),
        timeout: EffectiveConfig::of_file(tables).millis(key!("log.dir.failure.timeout.ms")),
        end: Box::new(move |reason| fatal::report(&fatal_tx, reason)),
    }
}

fn cordoned(tables: ConfigTables, node: BrokerId, all: Vec<PathBuf>) -> CordonedSource {
    Arc::new(move |image| {
        let listed = EffectiveConfig::of_broker(image, &tables, node).list(key!(CORDONED_LOG_DIRS));
        if listed == [ALL] {
            return all.clone();
        }
        let absolute = |path: String| std::path::absolute(&path).unwrap_or_else(|_| path.into());
        listed.into_iter().map(absolute).collect()
    })
}

fn rate(tables: ConfigTables, node: BrokerId, image: Arc<ArcSwap<Image>>) -> RateSource {
    Arc::new(move || {
        match EffectiveConfig::of_broker(&image.load(), &tables, node).read(key!(RATE)) {
            i64::MAX => u64::MAX,
            rate => u64::try_from(rate).unwrap_or(0),
        }
    })
}
