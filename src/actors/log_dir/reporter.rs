//! Handles log directory failures, and reports directory state to the controller.
//!
//! It reports replica placements and failed directories (KIP-858) and cordoned directories
//! (KIP-1066). Failures come from the devices, placements from [`LogDirs`] and from moves, and
//! `cordoned.log.dirs` from the metadata. Requests start after the broker has registered, run one
//! at a time and are retried until the controller responds.
//!
//! Invariants: a move completes only after the controller knows the new directory, and no partition
//! of a failed directory is served.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::assignment::{LogDirs, ReplicasPlaced};
use crate::control_plane::ControllerRequest;
use crate::control_plane::MetadataChanged;
use crate::log::device::{DirectoryFailed, lock};
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::probe::{self, Point};
use milena_metadata::Image;
use milena_metadata::ResourceKind;
use milena_metadata::controller::{Assignments, Reply, Request};
use milena_replication::PartitionKey;
use milena_storage::log_dir::KnownDirectories;
use milena_wire::model::{BrokerId, DirectoryId, TopicId};

/// The delay before a failed request is retried.
const RETRY: Duration = Duration::from_secs(1);
const REPLICAS_PER_REQUEST_MAX: usize = 10_000;

/// Returns the paths in `cordoned.log.dirs` for an image, with `*` expanded.
pub type CordonedSource = Arc<dyn Fn(&Image) -> Vec<PathBuf> + Send + Sync>;

/// The broker has registered, or registered again, with this epoch.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Registered(pub i64);

/// Reports that a replica is about to move to a directory. Replies once the controller has recorded
/// it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Assign {
    pub key: PartitionKey,
    pub directory: DirectoryId,
}

/// The conditions under which a directory failure shuts the broker down.
pub struct Failures {
    /// The metadata directory, without which the broker cannot run.
    pub metadata: PathBuf,
    /// `log.dir.failure.timeout.ms`: the time allowed for reporting a failure to the controller.
    pub timeout: Duration,
    /// Shuts the broker down with the given reason.
    pub end: Box<dyn Fn(String)>,
}

/// The actor that reports directory state to the controller.
pub struct LogDirReporter {
    broker: BrokerId,
    dirs: Arc<LogDirs>,
    cordoned: CordonedSource,
    failures: Failures,
    /// The partition hosts, which drop the partitions of a failed directory.
    hosts: Vec<Recipient<DirectoryFailed>>,
    controller: Option<Recipient<ControllerRequest>>,
    broker_epoch: Option<i64>,
    placed: BTreeMap<PartitionKey, DirectoryId>,
    waiting: Vec<oneshot::Sender<()>>,
    failed: BTreeSet<DirectoryId>,
    /// The failed directories that the controller has acknowledged.
    known_failed: BTreeSet<DirectoryId>,
    /// Held while `milena-log-dirs` is updated.
    known_file: Arc<Mutex<()>>,
    /// Whether the failed and cordoned directories must be reported again.
    directories_changed: bool,
    in_flight: bool,
    _watch: PanicWatch,
}

/// The contents of the request in flight, kept for a retry.
enum Report {
    /// A directory state report with these failed directories.
    Directories(BTreeSet<DirectoryId>),
    Placed(
        BTreeMap<PartitionKey, DirectoryId>,
        Vec<oneshot::Sender<()>>,
    ),
}

impl LogDirReporter {
    /// Creates a reporter, which is idle until it has a controller and a broker epoch.
    pub fn new(
        broker: BrokerId,
        dirs: Arc<LogDirs>,
        cordoned: CordonedSource,
        failures: Failures,
        watch: PanicWatch,
    ) -> LogDirReporter {
        cordon(&dirs, &cordoned(&Image::default()));
        LogDirReporter {
            broker,
            dirs,
            cordoned,
            failures,
            hosts: Vec::new(),
            controller: None,
            broker_epoch: None,
            placed: BTreeMap::new(),
            waiting: Vec::new(),
            failed: BTreeSet::new(),
            known_failed: BTreeSet::new(),
            known_file: Arc::default(),
            directories_changed: false,
            in_flight: false,
            _watch: watch,
        }
    }

    fn cordoned_ids(&self) -> Vec<DirectoryId> {
        self.dirs
            .all()
            .iter()
            .filter(|dir| dir.device.is_cordoned())
            .map(|dir| dir.device.id())
            .collect()
    }

    /// Marks the failed directories as stale, because their partitions may be replicated to others
    /// before they return. A failed write is retried.
    fn mark_stale(&self, ctx: &mut Context<Self>) {
        let Some(dir) = self.dirs.all().iter().find(|dir| !dir.device.is_offline()) else {
            return;
        };
        let disk = Arc::clone(dir.device.disk());
        let metadata = self.failures.metadata.clone();
        let file = Arc::clone(&self.known_file);
        let stale = self.dirs.stale() | &self.failed;
        let mark = move || {
            let _held = lock(&file);
            // The operator may have edited the file.
            let mut known = KnownDirectories::read(disk.as_ref(), &metadata)?;
            if known.stale.is_superset(&stale) {
                return Ok(());
            }
            known.stale.extend(stale);
            known.write(disk.as_ref(), &metadata)
        };
        let threads = dir.device.threads().clone();
        let marked = async move { threads.run(mark).await }.into_actor(self);
        ctx.spawn(marked.map(|result, reporter, ctx| {
            let is_retry = reporter
                .dirs
                .set_marks_missing(!matches!(result, Ok(Ok(()))));
            if let Ok(Err(error)) = result {
                if !is_retry {
                    log::warn!("could not mark a log directory as stale, retrying: {error}");
                }
                ctx.run_later(RETRY, |reporter, ctx| reporter.mark_stale(ctx));
            }
        }));
    }

    /// Sends the next request, if there is something to report and none is in flight.
    fn send_next_report(&mut self, ctx: &mut Context<Self>) {
        let (Some(controller), Some(broker_epoch)) = (&self.controller, self.broker_epoch) else {
            return;
        };
        if self.in_flight {
            return;
        }
        let (request, report) = if std::mem::take(&mut self.directories_changed) {
            let request = Request::ChangeDirectories {
                broker: self.broker,
                broker_epoch,
                offline: self.failed.iter().copied().collect(),
                cordoned: self.cordoned_ids(),
            };
            (request, Report::Directories(self.failed.clone()))
        } else if !self.placed.is_empty() {
            let rest = self.placed.keys().nth(REPLICAS_PER_REQUEST_MAX).copied();
            let rest = rest.map(|first| self.placed.split_off(&first));
            let batch = std::mem::replace(&mut self.placed, rest.unwrap_or_default());
            let waiting = if self.placed.is_empty() {
                std::mem::take(&mut self.waiting)
            } else {
                Vec::new()
            };
            let request = Request::AssignDirectories {
                broker: self.broker,
                broker_epoch,
                assignments: assignments(&batch),
            };
            (request, Report::Placed(batch, waiting))
        } else {
            return;
        };
        self.in_flight = true;
        let controller = controller.clone();
        let sent = async move {
            probe::stall(Point::DirectoryUnassigned).await;
            controller.send(ControllerRequest(request)).await
        };
        ctx.spawn(sent.into_actor(self).map(|response, reporter, ctx| {
            reporter.in_flight = false;
            reporter.handle_response(report, response, ctx);
        }));
    }

    fn handle_response(
        &mut self,
        report: Report,
        response: Result<Result<Reply, crate::control_plane::ControllerUnavailable>, MailboxError>,
        ctx: &mut Context<Self>,
    ) {
        match response {
            Ok(Ok(Reply::ChangeDirectories(result) | Reply::AssignDirectories(result))) => {
                if let Err(refusal) = result {
                    // A newer incarnation of this broker has registered, so a retry cannot succeed.
                    log::warn!("the controller rejected the log directory report: {refusal}");
                }
                match report {
                    Report::Directories(failed) => self.known_failed.extend(failed),
                    Report::Placed(_, waiting) => {
                        for waiter in waiting {
                            // The caller may have stopped waiting.
                            let _ = waiter.send(());
                        }
                    }
                }
                self.send_next_report(ctx);
            }
            // The controller actor has stopped, so the broker is shutting down.
            Err(_) => {}
            Ok(_) => {
                match report {
                    Report::Directories(_) => self.directories_changed = true,
                    Report::Placed(batch, waiting) => {
                        for (key, directory) in batch {
                            self.placed.entry(key).or_insert(directory);
                        }
                        self.waiting.extend(waiting);
                    }
                }
                ctx.run_later(RETRY, LogDirReporter::send_next_report);
            }
        }
    }
}

fn cordon(dirs: &LogDirs, cordoned: &[PathBuf]) {
    for dir in dirs.all() {
        dir.device
            .set_cordoned(cordoned.contains(dir.device.path()));
    }
}

/// Groups placements by directory and topic.
fn assignments(placed: &BTreeMap<PartitionKey, DirectoryId>) -> Assignments {
    let mut by_directory: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<i32>>> = BTreeMap::new();
    for ((topic, partition), directory) in placed {
        let topics = by_directory.entry(*directory).or_default();
        topics.entry(*topic).or_default().push(*partition);
    }
    by_directory
        .into_iter()
        .map(|(directory, topics)| (directory, topics.into_iter().collect()))
        .collect()
}

impl Actor for LogDirReporter {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // The disk may have been too full for the marks of this start.
        if !self.dirs.stale().is_empty() {
            self.mark_stale(ctx);
        }
    }
}

/// Sets the controller to report to.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetController(pub Recipient<ControllerRequest>);

impl Handler<SetController> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, SetController(controller): SetController, ctx: &mut Context<Self>) {
        self.controller = Some(controller);
        self.send_next_report(ctx);
    }
}

impl Handler<Registered> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, Registered(epoch): Registered, ctx: &mut Context<Self>) {
        self.broker_epoch = Some(epoch);
        // A registration resets all directories to online and uncordoned.
        self.directories_changed = !self.failed.is_empty() || !self.cordoned_ids().is_empty();
        self.send_next_report(ctx);
    }
}

impl Handler<ReplicasPlaced> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, ReplicasPlaced(placed): ReplicasPlaced, ctx: &mut Context<Self>) {
        self.placed.extend(placed);
        self.send_next_report(ctx);
    }
}

impl Handler<Assign> for LogDirReporter {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        Assign { key, directory }: Assign,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        let (report, known) = oneshot::channel();
        self.placed.insert(key, directory);
        // Drop the waiters that gave up. They send a new request.
        self.waiting.retain(|waiter| !waiter.is_closed());
        self.waiting.push(report);
        self.send_next_report(ctx);
        Box::pin(async move {
            // The reporter stops only when the broker shuts down.
            let _ = known.await;
        })
    }
}

/// Sets the partition hosts to notify when a directory fails.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetHosts(pub Vec<Recipient<DirectoryFailed>>);

impl Handler<SetHosts> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, SetHosts(hosts): SetHosts, _: &mut Context<Self>) {
        for id in &self.failed {
            for host in &hosts {
                host.do_send(DirectoryFailed(*id));
            }
        }
        self.hosts = hosts;
    }
}

impl Handler<DirectoryFailed> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, DirectoryFailed(id): DirectoryFailed, ctx: &mut Context<Self>) {
        if !self.failed.insert(id) {
            return;
        }
        let dirs = self.dirs.all();
        if let Some(dir) = dirs.iter().find(|dir| dir.device.id() == id) {
            let count = dir.logs.vacate();
            let path = dir.device.path();
            log::error!("{count} partitions in {} are offline", path.display());
            if *path == self.failures.metadata {
                let path = path.display();
                (self.failures.end)(format!("the metadata directory {path} has failed"));
            } else {
                self.mark_stale(ctx);
            }
        }
        if dirs.iter().all(|dir| dir.device.is_offline()) {
            (self.failures.end)("all its log directories have failed".to_owned());
        }
        for host in &self.hosts {
            host.do_send(DirectoryFailed(id));
        }
        self.directories_changed = true;
        self.send_next_report(ctx);
        ctx.run_later(self.failures.timeout, move |reporter, _| {
            if !reporter.known_failed.contains(&id) {
                let why = "a failed log directory could not be reported to the controller within log.dir.failure.timeout.ms";
                (reporter.failures.end)(why.to_owned());
            }
        });
    }
}

impl Handler<MetadataChanged> for LogDirReporter {
    type Result = ();

    fn handle(
        &mut self,
        MetadataChanged { image, delta, .. }: MetadataChanged,
        ctx: &mut Context<Self>,
    ) {
        let of_brokers = |kind: ResourceKind| kind == ResourceKind::Broker;
        if !delta
            .configs_changed
            .iter()
            .any(|changed| of_brokers(changed.kind))
        {
            return;
        }
        let before = self.cordoned_ids();
        cordon(&self.dirs, &(self.cordoned)(&image));
        if self.cordoned_ids() != before {
            self.directories_changed = true;
            self.send_next_report(ctx);
        }
    }
}

/// Stops the reporter. It would never stop by itself, because it and the directories hold
/// references to each other.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopReporting;

impl Handler<StopReporting> for LogDirReporter {
    type Result = ();

    fn handle(&mut self, _: StopReporting, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

#[cfg(test)]
mod tests;
